"""Reads the tables that statements can use from the node's system tables, as any client would."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from ourodb.cql.types import CqlType, UserType, parse_type

Ask = Callable[[str], list[list[bytes | None]]]
"""Runs a statement; the cells are as on the wire."""

_KEYSPACES = "SELECT keyspace_name FROM system_schema.keyspaces"
_TYPES = "SELECT keyspace_name, type_name, field_names, field_types FROM system_schema.types"
_COLUMNS = (
    "SELECT keyspace_name, table_name, column_name, type, kind, position FROM system_schema.columns",
    "SELECT keyspace_name, table_name, column_name, type, kind, position FROM system_virtual_schema.columns",
)
_INDEXES = "SELECT keyspace_name, table_name, options FROM system_schema.indexes"
_TEXTS = parse_type("frozen<list<text>>")
_OPTIONS = parse_type("frozen<map<text, text>>")


@dataclass
class Table:
    """Attributes:
    columns: their types, by name, in the order of ``SELECT *``.
    partition_key, clustering: the names of their columns.
    indexed: columns with an index that finds equal values.
    analysed: columns with an index for which more or fewer values may be equal.
    """

    keyspace: str
    name: str
    columns: dict[str, CqlType] = field(default_factory=dict)
    partition_key: list[str] = field(default_factory=list)
    clustering: list[str] = field(default_factory=list)
    indexed: set[str] = field(default_factory=set)
    analysed: set[str] = field(default_factory=set)


_OF_EQUAL = {"target", "class_name"}
"""Options of indexes that find equal values."""

Catalog = dict[str, dict[str, Table]]
"""By keyspace, then by name."""


def read_catalog(ask: Ask) -> Catalog:
    """All tables."""
    types: dict[tuple[str, str], UserType] = {}
    left = ask(_TYPES)
    while left:
        # Types may be made of others, which may come later.
        waiting = []
        for row in left:
            keyspace, name = _text(row[0]), _text(row[1])
            try:
                found = [_type(text, keyspace, types) for text in _TEXTS.decode(row[3] or b"")]
            except LookupError:
                waiting.append(row)
                continue
            fields = _TEXTS.decode(row[2] or b"")
            types[keyspace, name] = UserType(keyspace, name, fields, found)
        if len(waiting) == len(left):
            break
        left = waiting
    catalog: Catalog = {_text(name): {} for (name,) in ask(_KEYSPACES)}
    for statement in _COLUMNS:
        ranked: dict[tuple[str, str], list[tuple[int, int, str, CqlType]]] = {}
        for row in ask(statement):
            keyspace, table, name, type_, kind = map(_text, row[:5])
            try:
                parsed = _type(type_, keyspace, types)
            except LookupError:
                continue
            rank = {"partition_key": 0, "clustering": 1, "static": 2}.get(kind, 3)
            position = int.from_bytes(row[5] or b"", "big", signed=True) if rank < 2 else 0
            ranked.setdefault((keyspace, table), []).append((rank, position, name, parsed))
        for (keyspace, name), columns in ranked.items():
            columns.sort(key=lambda column: column[:3])
            catalog.setdefault(keyspace, {})[name] = Table(
                keyspace,
                name,
                {column: type_ for _, _, column, type_ in columns},
                [column for rank, _, column, _ in columns if not rank],
                [column for rank, _, column, _ in columns if rank == 1],
            )
    for row in ask(_INDEXES):
        options = dict(_OPTIONS.decode(row[2] or b""))
        found_in = catalog.get(_text(row[0]), {}).get(_text(row[1]))
        column = options.get("target", "").strip('"').replace('""', '"')
        if found_in is None or column not in found_in.columns:
            continue
        if options.keys() - _OF_EQUAL:
            # It finds parts of collections, or words, or what is near.
            found_in.analysed.add(column)
        elif not found_in.columns[column].parts:
            found_in.indexed.add(column)
        found_in.indexed -= found_in.analysed
    return catalog


def _text(cell: bytes | None) -> str:
    return (cell or b"").decode()


def _type(text: str, keyspace: str, types: dict[tuple[str, str], UserType]) -> CqlType:
    """Raises LookupError if it has a type that isn't known yet."""
    return parse_type(text, lambda _, name: types[keyspace, name])
