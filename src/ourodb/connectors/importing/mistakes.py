"""Finds the mistakes of an edited plan before anything is written: by itself, and against the source's description.

The one that matters most is a key under which two rows of the source become one row, since a write in CQL replaces a
row without an error. It can't happen if ``source_key`` names one row of the source, the primary key holds all of its
columns, and these convert one to one. Where the description leaves that open, ``among_rows`` reads the keys.
"""

from __future__ import annotations

import codecs
import re
import sqlite3
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from difflib import get_close_matches
from pathlib import Path
from typing import Final, NamedTuple

from ourodb.base import limits
from ourodb.connectors import addresses
from ourodb.connectors.importing.plan import Column, Plan, Table
from ourodb.connectors.importing.source import Description, Source, SourceTable, Unreadable
from ourodb.connectors.importing.values import Converter, as_text, zone_of
from ourodb.connectors.problems import ImportProblem, Unfit
from ourodb.cql.schema.names import KEYSPACE_NAME_MAX, TABLE_NAME_MAX, is_system_keyspace
from ourodb.cql.types import CqlType, UserType
from ourodb.cql.types.names import parse_type
from ourodb.cql.types.native import NATIVE_TYPES
from ourodb.errors import InvalidRequest

_CREATE_TYPE: Final = re.compile(
    r'\s*CREATE\s+TYPE\s+(?:IF\s+NOT\s+EXISTS\s+)?(?:(\w+)|"((?:[^"]|"")+)")\s*\(', re.IGNORECASE
)
_SHOWN_MAX: Final = 20


class Mistake(NamedTuple):
    """Attributes:
    section, key: as in the plan's file; the section is empty for the keys at its top.
    text: the cause and the remedy.
    """

    section: str
    key: str
    text: str

    def __str__(self) -> str:
        return f"{' '.join(filter(None, (self.section and f'[{self.section}]', self.key)))}: {self.text}"


def refuse_any(path: Path, mistakes: Sequence[Mistake]) -> None:
    if len(mistakes) == 1:
        raise ImportProblem(f"{path}: {mistakes[0]}")
    if mistakes:
        lines = "".join(f"\n  {mistake}" for mistake in mistakes[:_SHOWN_MAX])
        more = "\n  ..." if len(mistakes) > _SHOWN_MAX else ""
        raise ImportProblem(f"{path} has {len(mistakes)} mistakes:{lines}{more}")


def meant(word: str, known: Collection[str]) -> str:
    """Advice for a word that isn't among the known ones."""
    lowered = {one.lower(): one for one in known}
    if close := get_close_matches(word.lower(), lowered, n=1, cutoff=0.7):
        return f'did you mean "{lowered[close[0]]}"?'
    return f"there are {', '.join(list(known)[:_SHOWN_MAX]) or 'none'}{', ...' if len(known) > _SHOWN_MAX else ''}"


def type_of(text: str, statements: Sequence[str] = ()) -> CqlType:
    """A column's type; user types lack their fields. Raises InvalidRequest."""
    found = filter(None, map(_CREATE_TYPE.match, statements))
    names = {one[1].lower() if one[1] else one[2].replace('""', '"') for one in found}
    return parse_type(text, lambda _, name: UserType("", name, (), ()) if name in names else None)


# The plan by itself


def in_plan(plan: Plan) -> Iterator[Mistake]:
    if not re.fullmatch(rf"\w{{1,{KEYSPACE_NAME_MAX}}}", plan.keyspace, re.ASCII):
        yield Mistake(
            "", "keyspace", f"write up to {KEYSPACE_NAME_MAX} letters a to z, digits and underscores"
        )
    elif is_system_keyspace(plan.keyspace):
        yield Mistake("", "keyspace", f"{plan.keyspace} belongs to the cluster; choose another name")
    if not all(map(_CREATE_TYPE.match, plan.types)):
        yield Mistake("", "types", "write each as CREATE TYPE name (field type, ...), without a keyspace")
    if not plan.tables:
        yield Mistake("", "tables", "the plan has no table; delete the file, and make a new plan")
    for table in plan.tables:
        yield from _in_table(table, plan.types)
        if table.append and addresses.parse(plan.source).kind != "files":
            yield Mistake(f"tables.{table.name}", "append", "only files can be appended; delete this line")


def _in_table(table: Table, statements: Sequence[str]) -> list[Mistake]:
    where = f"tables.{table.name}"
    mistakes = []
    if not re.fullmatch(rf"\w{{1,{TABLE_NAME_MAX}}}", table.name, re.ASCII):
        mistakes.append(
            Mistake(where, "", f"name it with up to {TABLE_NAME_MAX} letters a to z, digits and underscores")
        )
    for column in table.columns:
        mistakes += (
            Mistake(f"{where}.columns", column.name, text) for text in _in_column(column, table, statements)
        )
    mistakes += (Mistake(where, key, text) for key, text in _in_lists(table))
    if mistakes:
        return mistakes
    types = {column.name: type_of(column.type, statements) for column in table.columns}
    return [Mistake(where, key, text) for key, text in (*_in_roles(table, types), *_merging(table))]


def _in_column(column: Column, table: Table, statements: Sequence[str]) -> Iterator[str]:
    if not column.name:
        yield "a column needs a name"
    try:
        type_ = type_of(column.type, statements)
    except InvalidRequest:
        yield f'"{column.type}" is no type of CQL; {meant(column.type, NATIVE_TYPES)}'
        return
    if column.holds == "microseconds":
        if type_.cql_name != "smallint":
            yield 'microseconds have the type "smallint"'
        if not any(one.source == column.source and _is_timestamp(one) for one in table.columns):
            yield f'no timestamp has the source "{column.source}" any more; delete this line too'
    try:
        zone_of(column.zone)
    except ValueError as error:
        yield str(error)
    try:
        codecs.lookup(column.encoding or "utf-8")
    except LookupError, ValueError:
        yield f'there is no encoding "{column.encoding}"; write one such as "latin-1" or "cp1252"'


def _is_timestamp(column: Column) -> bool:
    return column.holds == "value" and column.type.strip().lower() == "timestamp"


def _in_lists(table: Table) -> Iterator[tuple[str, str]]:
    names = [column.name for column in table.columns]
    for key in ("partition_key", "clustering_key", "indexes", "descending", "static"):
        for name, count in Counter(getattr(table, key)).items():
            if name not in names:
                yield key, f'the table has no column "{name}"; {meant(name, names)}'
            elif count > 1:
                yield key, f'"{name}" stands here twice; delete one'
    for name in table.source_key:
        if name not in table.source_columns:
            yield (
                "source_key",
                f'no column has the source "{name}", so rows would merge; put that column back',
            )
    for key in ("source_key", "partition_key"):
        if not getattr(table, key):
            yield key, "it is empty; name at least one column"


def _in_roles(table: Table, types: dict[str, CqlType]) -> Iterator[tuple[str, str]]:
    for key in ("partition_key", "clustering_key"):
        for name in getattr(table, key):
            if types[name].is_multicell:
                yield (
                    key,
                    f'"{name}" must be frozen to be in a key; give it the type "frozen<{types[name].cql_name}>"',
                )
            elif types[name].is_counter or types[name].references_duration:
                yield (
                    key,
                    f'"{name}" is a {types[name].cql_name}, which no key takes; give it the type "text"',
                )
    for name in table.clustering_key:
        if name in table.partition_key:
            yield "clustering_key", f'"{name}" is in partition_key too; delete it from one of them'
    for name in table.descending:
        if name not in table.clustering_key:
            yield "descending", f'"{name}" isn\'t in clustering_key; add it there, or delete it here'
    for name in table.indexes:
        if table.partition_key == (name,):
            yield "indexes", f'"{name}" is the partition key, and needs no index; delete it here'
        elif types[name].references_duration:
            yield "indexes", f'"{name}" is a duration, which no index takes; delete it here'
    for name in table.static:
        if name in table.primary_key or not table.clustering_key:
            yield (
                "static",
                f'"{name}" can be static only outside the key, and with a clustering_key; delete it here',
            )


def _merging(table: Table) -> Iterator[tuple[str, str]]:
    for source in table.source_key:
        columns = [column for column in table.columns if column.source == source]
        keyed = [column for column in columns if column.name in table.primary_key]
        values = [column for column in keyed if column.holds == "value"]
        if not values:
            lacking = [column for column in columns if column.holds == "value"]
        elif values == keyed and all(map(_is_timestamp, values)):
            lacking = [column for column in columns if column.holds == "microseconds"]
        else:
            continue
        for column in lacking[:1]:
            yield (
                "clustering_key",
                f'rows that differ only in "{column.name}" would merge into one; add it here',
            )


# The plan against its source


def against_source(plan: Plan, description: Description, *, is_file: bool) -> Iterator[Mistake]:
    """A database may get more rows, so it has to promise that a key is unique. A file's rows can be read."""
    sources = {table.name: table for table in description.tables}
    for table in plan.tables:
        where, source = f"tables.{table.name}", sources.get(table.source)
        if source is None:
            yield Mistake(
                where, "source", f'the source has no table "{table.source}"; {meant(table.source, sources)}'
            )
        elif strangers := list(_strangers(table, source)):
            yield from strangers
        else:
            if not is_file and not _is_promised(table, source):
                known = " or ".join(map(_as_list, _keys(source)))
                text = (
                    f"the source doesn't keep these unique and never null, so rows could merge; write {known}"
                )
                yield Mistake(where, "source_key", text)
            yield from _losses(table, source, description.dialect)


def _strangers(table: Table, source: SourceTable) -> Iterator[Mistake]:
    names = [column.name for column in source.columns]
    left_out = [name for name in names if name not in table.source_columns]
    for column in table.columns:
        if column.source not in names:
            old = get_close_matches(column.source, left_out, n=1, cutoff=0)
            remedy = f'to rename one, write {{type = "{column.type}", source = "{old[0]}"}}' if old else ""
            text = f'{source.name} has no column "{column.source}"; {remedy or "delete this line"}'
            yield Mistake(f"tables.{table.name}.columns", column.name, text)


def _keys(source: SourceTable) -> list[tuple[str, ...]]:
    required = {column.name for column in source.columns if not column.is_nullable}
    return [source.key, *filter(required.issuperset, source.unique)]


def _is_promised(table: Table, source: SourceTable) -> bool:
    return any(set(key) <= set(table.source_key) for key in _keys(source))


def _as_list(names: Sequence[str]) -> str:
    return "[" + ", ".join(f'"{name}"' for name in names) + "]"


def _losses(table: Table, source: SourceTable, dialect: str) -> Iterator[Mistake]:
    where = f"tables.{table.name}"
    for name in (one.name for one in source.columns if one.has_microseconds and one.name in table.source_key):
        keyed = [
            column for column in table.columns if column.source == name and column.name in table.primary_key
        ]
        takes_finer = any(one.source == name and one.holds == "microseconds" for one in table.columns)
        # Any time in SQLite may get microseconds. A table without a column for them rejects that row.
        if all(map(_is_timestamp, keyed)) and (takes_finer or dialect != "sqlite"):
            line = f'{keyed[0].name}_us = {{type = "smallint", source = "{name}", holds = "microseconds"}}'
            text = f"rows of one millisecond would merge; add {line}, and name it in clustering_key"
            yield Mistake(f"{where}.columns", keyed[0].name, text)
    static = source.layout.static if source.layout else ()
    for column in table.columns:
        if column.name in table.static and column.source not in static and not table.append:
            text = (
                f'the rows of a partition would share one "{column.name}", and lose their own; delete it here'
            )
            yield Mistake(where, "static", text)


def among_rows(plan: Plan, description: Description, source: Source) -> Iterator[Mistake]:
    """Read the keys that the source doesn't promise, and those of text in another type: "1" and "01" are one int."""
    sources = {table.name: table for table in description.tables}
    for table in plan.tables:
        texts = {column.name for column in sources[table.source].columns if column.cql_type == "text"}
        is_retyped = any(
            column.source in texts
            and column.source in table.source_key
            and column.type not in ("text", "blob")
            for column in table.columns
        )
        if (is_retyped or not _is_promised(table, sources[table.source])) and (
            twice := _key_twice(table, source)
        ):
            remedy = (
                'leave its type "text"' if is_retyped else "add a column that tells them apart to source_key"
            )
            yield Mistake(
                f"tables.{table.name}", "source_key", f"two rows have {twice}, and would merge; {remedy}"
            )


def _key_twice(table: Table, source: Source) -> str:
    """The first primary key that two rows have, or "". The keys wait in a temporary file."""
    converter = Converter(table)
    names = table.source_columns
    batches = (
        batch for part in source.parts(table, limits.IMPORT_PART_ROWS) for batch in source.read(table, part)
    )
    with closing(sqlite3.connect("")) as seen:
        seen.execute("CREATE TABLE keys (cells TEXT PRIMARY KEY) WITHOUT ROWID")
        for row in (row for batch in batches for row in batch if not isinstance(row, Unreadable)):
            values = dict(zip(names, row, strict=True))
            try:
                seen.execute("INSERT INTO keys VALUES (?)", (repr(converter.key(values)),))
            except Unfit:
                continue
            except sqlite3.OperationalError as error:
                raise ImportProblem(
                    f"can't sort the keys: {error}; set TMPDIR to a folder with room"
                ) from None
            except sqlite3.IntegrityError:
                return ", ".join(f"{name} = {as_text(values[name])[:60]}" for name in table.source_key)
    return ""
