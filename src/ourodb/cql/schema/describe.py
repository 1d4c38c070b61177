"""DESCRIBE, as the server answers it: rows of (keyspace_name, type, name, create_statement), or of the first three.

cqlsh prints what it gets here; drivers and migration tools read it to recreate a schema elsewhere. The answer is made
whole; the session cuts it into pages.

Source: Apache Cassandra 5, ``DescribeStatement``, ``SchemaElement``.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from ourodb.cql.schema import cql_text
from ourodb.cql.schema.model import Index, Keyspace, Schema, Table, View, without_entry
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, is_system_keyspace
from ourodb.cql.schema.system import PARTITIONER, NodeInfo
from ourodb.cql.schema.types import in_dependency_order
from ourodb.cql.syntax import ast
from ourodb.cql.types import TEXT, CqlType, ListType, MapType, UserType
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.errors import InvalidRequest

_LIST_COLUMNS: Final[tuple[tuple[str, CqlType], ...]] = (
    ("keyspace_name", TEXT),
    ("type", TEXT),
    ("name", TEXT),
)
_ELEMENT_COLUMNS: Final[tuple[tuple[str, CqlType], ...]] = (*_LIST_COLUMNS, ("create_statement", TEXT))
_CLUSTER_COLUMNS: Final[tuple[tuple[str, CqlType], ...]] = (
    ("cluster", TEXT),
    ("partitioner", TEXT),
    ("snitch", TEXT),
)
_LISTED: Final = {
    ast.DescribeKind.TABLES: "table",
    ast.DescribeKind.TYPES: "type",
    ast.DescribeKind.FUNCTIONS: "function",
    ast.DescribeKind.AGGREGATES: "aggregate",
}

_NOT_FOUND: Final = {
    ast.DescribeKind.TABLE: "Table '{}' not found in keyspace '{}'",
    ast.DescribeKind.INDEX: "Table for existing index '{}' not found in '{}'",
    ast.DescribeKind.VIEW: "Materialized view '{}' not found in '{}'",
    ast.DescribeKind.TYPE: "User defined type '{}' not found in '{}'",
    ast.DescribeKind.FUNCTION: "User defined function '{}' not found in '{}'",
    ast.DescribeKind.AGGREGATE: "User defined aggregate '{}' not found in '{}'",
}
SNITCH: Final = "DynamicEndpointSnitch"


@dataclass(frozen=True, slots=True)
class Description:
    """A result set, before it is cut into pages.

    Attributes:
        columns: (name, type) pairs; their table is ``system.describe``.
        rows: wire bytes, one value a column.
    """

    columns: tuple[tuple[str, CqlType], ...]
    rows: tuple[tuple[bytes | None, ...], ...]


class _Element(NamedTuple):
    keyspace: str
    type: str
    name: str
    create_statement: str = ""


def describe(statement: ast.Describe, schema: Schema, keyspace: str | None, node: NodeInfo) -> Description:
    """Return the result of a DESCRIBE.

    Args:
        keyspace: the session's current keyspace, or None.
    Raises:
        InvalidRequest: the object doesn't exist; with Cassandra's text.
    """
    schema = replace(schema, keyspaces=without_entry(schema.keyspaces, POSTGRES_KEYSPACE))
    kind = statement.kind
    if kind is ast.DescribeKind.CLUSTER:
        return _cluster(keyspace, node)
    if kind is ast.DescribeKind.KEYSPACES:
        return _description(
            _LIST_COLUMNS, (_Element(name, "keyspace", name) for name in _sorted(schema.keyspaces))
        )
    if kind in _LISTED:
        return _description(_LIST_COLUMNS, _listing(_LISTED[kind], schema, keyspace))
    return _description(_ELEMENT_COLUMNS, _elements(statement, schema, keyspace))


def schema_text(schema: Schema) -> str:
    """The statements of DESCRIBE SCHEMA, as a file."""
    names = [
        name
        for name in _sorted(schema.keyspaces)
        if not is_system_keyspace(name) and name != POSTGRES_KEYSPACE
    ]
    elements = (element for name in names for element in _all_of(schema.keyspaces[name], False))
    return "\n\n".join(element.create_statement for element in elements) + "\n"


def _elements(statement: ast.Describe, schema: Schema, in_use: str | None) -> Iterable[_Element]:
    kind, internals = statement.kind, statement.internals
    if kind in (ast.DescribeKind.SCHEMA, ast.DescribeKind.FULL_SCHEMA):
        full = kind is ast.DescribeKind.FULL_SCHEMA
        return [
            element
            for name in _sorted(schema.keyspaces)
            if full or not is_system_keyspace(name)
            for element in _all_of(schema.keyspaces[name], internals)
        ]
    name = statement.name or ""
    if kind is ast.DescribeKind.GENERIC:
        return _generic(statement.keyspace, name, schema, in_use, internals)
    holder = statement.keyspace or in_use
    if holder is None:
        raise InvalidRequest("No keyspace specified and no current keyspace")
    keyspace = _keyspace(schema, holder)
    if kind is ast.DescribeKind.KEYSPACE:
        return _all_of(keyspace, internals)
    if kind is ast.DescribeKind.ONLY_KEYSPACE:
        return [_Element(keyspace.name, "keyspace", keyspace.name, cql_text.create_keyspace(keyspace))]
    found = _named(keyspace, kind, name, internals)
    if not found:
        raise InvalidRequest(_NOT_FOUND[kind].format(name, keyspace.name))
    return found


def _named(keyspace: Keyspace, kind: ast.DescribeKind, name: str, internals: bool) -> list[_Element]:
    """Describe what has this kind and name; nothing if there is none."""
    tables = keyspace.tables
    if kind is ast.DescribeKind.TABLE:
        return _with_indexes(keyspace, tables[name], internals) if name in tables else []
    if kind is ast.DescribeKind.INDEX:
        return [_index(table, table.indexes[name]) for table in tables.values() if name in table.indexes][:1]
    if kind is ast.DescribeKind.VIEW:
        return [_view(keyspace.views[name])] if name in keyspace.views else []
    if kind is ast.DescribeKind.TYPE:
        return [_type(keyspace.types[name])] if name in keyspace.types else []
    wanted = "function" if kind is ast.DescribeKind.FUNCTION else "aggregate"
    return [each for each in _functions(keyspace) if each.type == wanted and each.name.startswith(f"{name}(")]


def _functions(keyspace: Keyspace) -> list[_Element]:
    """Functions, then aggregates, each by name."""
    holder, functions, aggregates = keyspace.name, keyspace.functions, keyspace.aggregates
    texts = [("function", key, cql_text.create_function(holder, functions[key])) for key in sorted(functions)]
    texts += [
        ("aggregate", key, cql_text.create_aggregate(holder, aggregates[key])) for key in sorted(aggregates)
    ]
    return [
        _Element(holder, kind, f"{name}({', '.join(types)})", text) for kind, (name, types), text in texts
    ]


def _generic(
    qualifier: str | None, name: str, schema: Schema, in_use: str | None, internals: bool
) -> Iterable[_Element]:
    """A bare name: a keyspace, else a table or an index of the keyspace in use."""
    if qualifier is None and name in schema.keyspaces:
        return _all_of(schema.keyspaces[name], internals)
    keyspace = _keyspace(schema, qualifier or in_use or name)
    for kind in (ast.DescribeKind.TABLE, ast.DescribeKind.VIEW, ast.DescribeKind.INDEX):
        if found := _named(keyspace, kind, name, internals):
            return found
    raise InvalidRequest(f"'{name}' not found in keyspace '{keyspace.name}'")


def _all_of(keyspace: Keyspace, internals: bool) -> list[_Element]:
    """The keyspace, its types, each after those that it is made of, and its tables."""
    elements = [_Element(keyspace.name, "keyspace", keyspace.name, cql_text.create_keyspace(keyspace))]
    elements += map(_type, in_dependency_order(keyspace.types))
    elements += _functions(keyspace)
    for name in _sorted(keyspace.tables):
        elements += _with_indexes(keyspace, keyspace.tables[name], internals)
    return elements


def _with_indexes(keyspace: Keyspace, table: Table, internals: bool) -> list[_Element]:
    """Describe a table with its indexes and views."""
    indexes = [_index(table, table.indexes[name]) for name in _sorted(table.indexes)]
    views = [_view(table.views[name]) for name in _sorted(table.views)]
    return [_table(keyspace, table, internals), *indexes, *views]


def _type(user_type: UserType) -> _Element:
    return _Element(user_type.keyspace, "type", user_type.name, cql_text.create_type(user_type))


def _view(view: View) -> _Element:
    table = view.table
    return _Element(table.keyspace, "materialized_view", table.name, cql_text.create_view(view))


def _index(table: Table, index: Index) -> _Element:
    return _Element(table.keyspace, "index", index.name, cql_text.create_index(table, index))


def _table(keyspace: Keyspace, table: Table, internals: bool) -> _Element:
    text = cql_text.create_table(table, virtual=keyspace.virtual, internals=internals)
    return _Element(keyspace.name, "table", table.name, text)


def _listing(type: str, schema: Schema, in_use: str | None) -> Iterable[_Element]:
    for holder in _sorted(schema.keyspaces) if in_use is None else [in_use]:
        keyspace = _keyspace(schema, holder)
        if type in ("function", "aggregate"):
            yield from (element for element in _functions(keyspace) if element.type == type)
        else:
            for name in _sorted(keyspace.tables if type == "table" else keyspace.types):
                yield _Element(holder, type, name)


def _cluster(in_use: str | None, node: NodeInfo) -> Description:
    partitioner = PARTITIONER.rpartition(".")[2]
    row = [node.cluster_name.encode(), partitioner.encode(), SNITCH.encode()]
    columns = _CLUSTER_COLUMNS
    if in_use is not None and not is_system_keyspace(in_use):
        ownership = MapType(TEXT, ListType(TEXT, frozen=True), frozen=True)
        columns = (*columns, ("range_ownership", ownership))
        endpoint = f"/{node.broadcast_address}:{node.broadcast_port}"
        row.append(ownership.encode([(token, [endpoint]) for token in sorted(node.tokens)]))
    return Description(columns, (tuple(row),))


def _keyspace(schema: Schema, name: str) -> Keyspace:
    found = schema.keyspaces.get(name)
    if found is None:
        raise InvalidRequest(f"'{name}' not found in keyspaces")
    return found


def _sorted(names: Iterable[str]) -> list[str]:
    """By name, whatever its case, as ``SchemaElement.NAME_COMPARATOR`` does."""
    return sorted(names, key=lambda name: (name.lower(), name))


def _description(columns: tuple[tuple[str, CqlType], ...], elements: Iterable[_Element]) -> Description:
    rows = []
    for keyspace, type, name, statement in elements:
        # A function's name includes its argument types, and isn't quoted.
        shown = name if type in ("function", "aggregate") else quote_identifier(name)
        texts = quote_identifier(keyspace), type, shown, statement
        rows.append(tuple(text.encode() for text in texts[: len(columns)]))
    return Description(columns, tuple(rows))
