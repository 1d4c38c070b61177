"""Describes a SQL database with SQLAlchemy's reflection: tables, keys, indexes, and what has no counterpart.

Each database chooses the types of its columns, and adds what only its own catalog knows: rows, triggers and queries.
"""

from __future__ import annotations

import warnings
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, cast

import sqlalchemy
from sqlalchemy.engine.interfaces import (
    ReflectedCheckConstraint,
    ReflectedColumn,
    ReflectedForeignKeyConstraint,
    ReflectedIndex,
)
from sqlalchemy.exc import SAWarning, SQLAlchemyError
from sqlalchemy.types import NullType

from ourodb.connectors.importing.source import (
    ROW_NUMBER,
    Description,
    ForeignKey,
    Leftover,
    SourceColumn,
    SourceTable,
)
from ourodb.connectors.problems import ImportProblem

ColumnOf = Callable[[str, ReflectedColumn], SourceColumn]
"""(the table's name, a column of it) -> the column with its types."""

_MYSQL_INDEXES: Final = """
    SELECT TABLE_NAME, INDEX_NAME, NON_UNIQUE, INDEX_TYPE, COLUMN_NAME FROM information_schema.STATISTICS
    WHERE TABLE_SCHEMA = DATABASE() ORDER BY INDEX_NAME, SEQ_IN_INDEX
"""


def table_name(schema: str | None, name: str) -> str:
    """None is the schema that the connection uses by default."""
    return name if schema is None else f"{schema}.{name}"


def reflect(
    dialect: str,
    connect: Callable[[], Any],
    column_of: ColumnOf = lambda _, column: SourceColumn(column["name"], "", ""),
    *,
    name: str,
    schemas: Sequence[str | None] = (None,),
    skip: Collection[str] = frozenset(),
) -> Description:
    """Args:
    dialect: as SQLAlchemy's addresses begin, such as ``mysql+pymysql``.
    connect: opens a connection of that driver, which this function closes.
    skip: tables to leave out, by their ``table_name``.
    """
    engine = sqlalchemy.create_engine(f"{dialect}://", creator=connect, poolclass=sqlalchemy.NullPool)
    tables: list[SourceTable] = []
    leftovers: list[Leftover] = []
    try:
        with warnings.catch_warnings(), engine.connect() as connection:
            # It warns of each type that it doesn't know, and ``column_of`` decides about those.
            warnings.simplefilter("ignore", SAWarning)
            inspector = sqlalchemy.inspect(connection)
            for schema in schemas:
                for found in (_mysql_tables if dialect.startswith("mysql") else _tables)(
                    inspector, schema, skip
                ):
                    if any(column["name"] == ROW_NUMBER for column in found.columns):
                        leftovers.append(
                            Leftover("table", found.name, detail=f"rename its column {ROW_NUMBER}")
                        )
                        continue
                    tables.append(_described(found, column_of))
                    leftovers += _leftovers_of_table(found)
                leftovers += _leftovers_of_schema(inspector, schema, leftovers)
    except SQLAlchemyError as error:
        reason = " ".join(str(getattr(error, "orig", None) or error).split())
        raise ImportProblem(f"can't read the tables of {name}: {reason}") from None
    return Description(name, tuple(tables), leftovers=tuple(leftovers))


@dataclass(frozen=True)
class _Reflected:
    name: str
    columns: list[ReflectedColumn]
    primary_key: tuple[str, ...]
    foreign_keys: list[ReflectedForeignKeyConstraint]
    indexes: list[ReflectedIndex]
    checks: list[ReflectedCheckConstraint]


def _tables(
    inspector: sqlalchemy.Inspector, schema: str | None, skip: Collection[str]
) -> Iterator[_Reflected]:
    """PostgreSQL answers each of these questions for all tables at once."""
    columns = inspector.get_multi_columns(schema)
    primary_keys = inspector.get_multi_pk_constraint(schema)
    foreign_keys = inspector.get_multi_foreign_keys(schema)
    # With that option, SQLite too lists an index for each unique constraint.
    indexes = inspector.get_multi_indexes(schema, include_auto_indexes=True)
    checks = inspector.get_multi_check_constraints(schema)
    for key in sorted(columns, key=lambda key: key[1]):
        name = table_name(schema, key[1])
        if name not in skip:
            primary_key = tuple(primary_keys[key]["constrained_columns"]) if key in primary_keys else ()
            yield _Reflected(
                name,
                columns[key],
                primary_key,
                foreign_keys.get(key, []),
                indexes.get(key, []),
                checks.get(key, []),
            )


class _UnknownType(NullType):
    """SQLAlchemy's own stand-in fails at a type with arguments, such as ``vector(3)``."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__()


def _mysql_tables(
    inspector: sqlalchemy.Inspector, schema: str | None, skip: Collection[str]
) -> Iterator[_Reflected]:
    """The keys come from the catalog.

    SQLAlchemy parses SHOW CREATE TABLE and ends a key at an expression or a period, so a part would pass for unique.
    """
    dialect: Any = inspector.dialect
    dialect.ischema_names = defaultdict(lambda: _UnknownType, dialect.ischema_names)
    indexes: dict[str, dict[str, Any]] = defaultdict(dict)
    connection = cast(sqlalchemy.Connection, inspector.bind)
    for table, name, repeats, kind, column in connection.exec_driver_sql(_MYSQL_INDEXES):
        index = {
            "name": name,
            "unique": not int(repeats),
            "dialect_options": {"kind": kind},
            "column_names": [],
        }
        indexes[table].setdefault(name, index)["column_names"].append(column)
    for found in _tables(inspector, schema, skip):
        own = indexes[found.name]
        key = tuple(own.pop("PRIMARY")["column_names"]) if "PRIMARY" in own else ()
        yield replace(found, primary_key=key, indexes=list(own.values()))


def _described(table: _Reflected, column_of: ColumnOf) -> SourceTable:
    columns = [
        replace(
            column_of(table.name, one), is_nullable=one["nullable"] and one["name"] not in table.primary_key
        )
        for one in table.columns
    ]
    unique = dict.fromkeys(_columns_of(one) for one in table.indexes if one["unique"] and _is_plain(one))
    required = {one.name for one in columns if not one.is_nullable}
    key = table.primary_key or min(filter(required.issuperset, unique), key=len, default=())
    if not key:
        key = (ROW_NUMBER,)
        columns.append(SourceColumn(ROW_NUMBER, "", "bigint", is_nullable=False))
    indexes = dict.fromkeys(
        _columns_of(one) for one in table.indexes if not one["unique"] and _finds_values(one)
    )
    return SourceTable(
        table.name,
        tuple(columns),
        key,
        foreign_keys=tuple(map(_foreign_key, table.foreign_keys)),
        unique=tuple(one for one in unique if set(one) != set(key)),
        indexes=tuple(filter(None, indexes)),
    )


def _columns_of(index: ReflectedIndex) -> tuple[str, ...]:
    """Up to its first expression."""
    names = index["column_names"]
    return tuple(filter(None, names[: names.index(None)] if None in names else names))


def _is_plain(index: ReflectedIndex) -> bool:
    """Whether it has all rows, and only columns. Duplicates leave an index that is built CONCURRENTLY invalid."""
    is_partial = any(option.endswith(("_where", "_invalid")) for option in index.get("dialect_options", {}))
    return not is_partial and None not in index["column_names"]


def _finds_values(index: ReflectedIndex) -> bool:
    """Unlike the indexes of words, elements, shapes and vectors."""
    kinds = {str(value).lower() for value in index.get("dialect_options", {}).values()}
    return not kinds & {"gin", "gist", "spgist", "brin", "hnsw", "ivfflat", "fulltext", "spatial", "vector"}


def _foreign_key(found: ReflectedForeignKeyConstraint) -> ForeignKey:
    actions = [str(found.get("options", {}).get(event) or "").upper() for event in ("ondelete", "onupdate")]
    return ForeignKey(
        tuple(found["constrained_columns"]),
        table_name(found["referred_schema"], found["referred_table"]),
        tuple(found["referred_columns"]),
        cascades=any(action.startswith(("CASCADE", "SET")) for action in actions),
    )


def _leftovers_of_table(table: _Reflected) -> Iterator[Leftover]:
    for column in table.columns:
        name, default = column["name"], column.get("default")
        if "computed" in column:
            yield Leftover("generated", name, table.name, column["computed"]["sqltext"])
        elif "identity" in column or column.get("autoincrement") is True or "nextval(" in (default or ""):
            yield Leftover("sequence", name, table.name, default or "")
        elif default is not None and default.upper() != "NULL":
            yield Leftover("default", name, table.name, default)
    for check in table.checks:
        yield Leftover("check", check["name"] or "", table.name, check["sqltext"])
    for index in table.indexes:
        if index["unique"] and not _is_plain(index):
            yield Leftover("unique", index["name"] or "", table.name, "partial, invalid, or of an expression")


def _leftovers_of_schema(
    inspector: sqlalchemy.Inspector, schema: str | None, known: Sequence[Leftover]
) -> list[Leftover]:
    views = inspector.get_view_names(schema)
    sequences = inspector.get_sequence_names(schema) if inspector.dialect.supports_sequences else []
    if inspector.dialect.name == "postgresql":
        views = [*views, *inspector.get_materialized_view_names(schema)]
    # A sequence that fills a column is listed with that column.
    used = " ".join(f"{one.detail} {one.table}_{one.name}_seq" for one in known if one.kind == "sequence")
    return [
        *(Leftover("view", table_name(schema, name)) for name in sorted(views)),
        *(Leftover("sequence", table_name(schema, name)) for name in sorted(sequences) if name not in used),
    ]
