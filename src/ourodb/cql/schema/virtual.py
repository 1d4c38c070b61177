"""Generates the rows of virtual tables: ``system``, ``system_schema``, ``system_views`` and the like.

``rows`` makes all rows of one table from the schema and the node's state. They then go through the ordinary read path,
so nothing here knows of conditions, order or pages. What Cassandra leaves null unless it was set (cdc, memtable,
allow_auto_snapshot, incremental_backups) is null here too: drivers take it as the default.

For a table without a function in ``_MAKERS``, ``rows`` returns nothing.

Source: Apache Cassandra 5, ``SystemKeyspace``, ``SchemaKeyspace``, ``VirtualSchemaKeyspace``, ``ClientsTable``,
``SettingsTable``.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from typing import Any, Final

from ourodb.cql.schema.cql_text import map_text
from ourodb.cql.schema.indexes import target_of
from ourodb.cql.schema.model import EMPTY, Column, ColumnKind, Keyspace, Schema, Table
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.cql.schema.system import PARTITIONER, RELEASE_VERSION, NodeInfo
from ourodb.cql.types import BLOB, COUNTER, INET, TEXT, CqlType
from ourodb.cql.wire.codes import CQL_VERSION, VERSION_MAX

Row = dict[str, bytes | None]
"""Column name to wire bytes; a column that isn't there is null."""

Values = Mapping[str, Any]
"""The same with Python objects, addresses as text."""


OF_BUILDS: Final = ("IndexInfo", "built_views", "view_build_status")


@dataclass(frozen=True, slots=True)
class ClientInfo:
    """A connected client; the fields are the columns of ``system_views.clients``."""

    address: str
    port: int
    hostname: str
    username: str = "anonymous"
    connection_stage: str = "ready"
    protocol_version: int = 5
    driver_name: str | None = None
    driver_version: str | None = None
    keyspace_name: str | None = None
    request_count: int = 0
    client_options: Mapping[str, str] = field(default_factory=lambda: EMPTY)
    ssl_enabled: bool = False
    ssl_protocol: str | None = None
    ssl_cipher_suite: str | None = None


@dataclass(frozen=True, slots=True)
class NodeState:
    """What the rows are made from, beside the schema.

    Attributes:
        settings: the node's configuration, name to text.
        built: incarnations of indexes that are complete on this node.
    """

    node: NodeInfo
    peers: Sequence[NodeInfo] = ()
    settings: Mapping[str, str] = field(default_factory=lambda: EMPTY)
    clients: Sequence[ClientInfo] = ()
    built: Collection[int] = ()


def rows(table: Table, schema: Schema, state: NodeState) -> list[Row]:
    """All rows of a virtual table, in no particular order.

    Rows of ``system``, ``system_schema`` and ``system_virtual_schema`` depend on schema, node and peers only, and may
    be kept as long as those stay; those of ``system_views`` are of this moment.
    """
    maker = _MAKERS.get((table.keyspace, table.name))
    return [] if maker is None else [row_of(table, values) for values in maker(schema, state)]


def follows_schema_only(table: Table) -> bool:
    """Whether ``rows`` of the table may be kept until schema, node or peers change."""
    return table.keyspace != "system_views" and table.name not in OF_BUILDS


def row_of(table: Table, values: Values) -> Row:
    columns = table.columns
    return {
        name: None if value is None else _encoded(columns[name].type, value) for name, value in values.items()
    }


def _encoded(part: CqlType, value: Any) -> bytes:
    # Nodes and clients know addresses as text.
    return part.parse(value) if part is INET else part.encode(value)


# --- system --------------------------------------------------------------------------------------------------------


def _local(schema: Schema, state: NodeState) -> Iterator[Values]:
    node = state.node
    yield _node(schema, node) | {
        "key": "local",
        "bootstrapped": "COMPLETED",
        "broadcast_address": node.broadcast_address,
        "broadcast_port": node.broadcast_port,
        "cluster_name": node.cluster_name,
        "cql_version": CQL_VERSION,
        "gossip_generation": node.generation,
        "listen_address": node.broadcast_address,
        "listen_port": node.broadcast_port,
        "native_protocol_version": str(VERSION_MAX),
        "partitioner": PARTITIONER,
        "rpc_address": node.native_address,
        "rpc_port": node.native_port,
    }


def _peers_v2(schema: Schema, state: NodeState) -> Iterator[Values]:
    for peer in state.peers:
        yield _peer(schema, peer) | {
            "peer_port": peer.broadcast_port,
            "native_address": peer.native_address,
            "native_port": peer.native_port,
            "preferred_port": peer.broadcast_port,
        }


def _peers(schema: Schema, state: NodeState) -> Iterator[Values]:
    for peer in state.peers:
        yield _peer(schema, peer) | {"rpc_address": peer.native_address}


def _peer(schema: Schema, peer: NodeInfo) -> dict[str, Any]:
    return _node(schema, peer) | {"peer": peer.broadcast_address, "preferred_ip": peer.broadcast_address}


def _node(schema: Schema, node: NodeInfo) -> dict[str, Any]:
    """What the rows of this node and of its peers have in common."""
    return {
        "data_center": node.data_center,
        "host_id": node.host_id,
        "rack": node.rack,
        "release_version": RELEASE_VERSION,
        "schema_version": schema.version,
        "tokens": sorted(node.tokens),
    }


# --- system_schema and system_virtual_schema -----------------------------------------------------------------------


def _of_kind(schema: Schema, virtual: bool) -> Iterator[Keyspace]:
    for keyspace in schema.keyspaces.values():
        if keyspace.virtual is virtual and keyspace.name != POSTGRES_KEYSPACE:
            yield keyspace


def _keyspaces(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=False):
        replication = {"class": keyspace.replication.strategy, **keyspace.replication.options}
        yield {
            "keyspace_name": keyspace.name,
            "durable_writes": keyspace.durable_writes,
            "replication": replication,
        }


def _tables(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=False):
        for table in keyspace.tables.values():
            yield {"table_name": table.name, "flags": _flags(table), **_options(table)}


def _views(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=False):
        for view in keyspace.views.values():
            base = keyspace.tables[view.table.view_of]
            yield {
                "view_name": view.table.name,
                "base_table_id": base.id,
                "base_table_name": base.name,
                "include_all_columns": view.has_all,
                "where_clause": view.where,
                **_options(view.table),
            }


def _built_views(schema: Schema, state: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=False):
        for name, view in keyspace.views.items():
            if view.table.incarnation in state.built:
                yield {"keyspace_name": keyspace.name, "view_name": name}


def _view_builds(schema: Schema, state: NodeState) -> Iterator[Values]:
    """A row for each view and node, from the moment at which the view exists: tools wait until all say SUCCESS."""
    for keyspace in _of_kind(schema, virtual=False):
        for name, view in keyspace.views.items():
            number = view.table.incarnation
            for node in (state.node, *state.peers):
                is_built = number in state.built if node is state.node else number <= node.views_built
                status = "SUCCESS" if is_built else "STARTED"
                yield {
                    "keyspace_name": keyspace.name,
                    "view_name": name,
                    "host_id": node.host_id,
                    "status": status,
                }


def _options(table: Table) -> dict[str, Any]:
    """What tables and views have in common."""
    options = table.options
    values = {option.name: getattr(options, option.name) for option in fields(options)}
    extensions = dict(options.extensions)
    if values.pop("tombstone_gc"):
        extensions["tombstone_gc"] = map_text(options.tombstone_gc)
    return values | {
        "keyspace_name": table.keyspace,
        "allow_auto_snapshot": None if options.allow_auto_snapshot else False,
        "cdc": options.cdc or None,
        "dclocal_read_repair_chance": 0.0,
        "extensions": {name: text.encode() for name, text in extensions.items()},
        "id": table.id,
        "incremental_backups": None if options.incremental_backups else False,
        "memtable": None if options.memtable == "default" else options.memtable,
        "read_repair_chance": 0.0,
    }


def _flags(table: Table) -> list[str]:
    """Return the table's flags, by which drivers interpret its columns."""
    flags = ["counter"] if table.is_counter else []
    if not table.compact_storage:
        return ["compound", *flags]
    if table.clustering:
        flags.append("dense")
    if len(table.clustering) > 1:
        flags.append("compound")
    return sorted(flags)


def _shown_columns(table: Table) -> Iterator[Column]:
    """Yield the columns as drivers expect them.

    For a table WITH COMPACT STORAGE and no clustering column, drivers take the static columns for the real ones, and
    hide one clustering and one regular column that Cassandra adds.
    """
    if not table.compact_storage or table.clustering:
        yield from table.columns.values()
        return
    for column in table.columns.values():
        yield replace(column, kind=ColumnKind.STATIC) if column.kind is ColumnKind.REGULAR else column
    yield Column(_unused("column", table, 1), TEXT, ColumnKind.CLUSTERING, 0)
    yield Column(_unused("value", table), COUNTER if table.is_counter else BLOB, ColumnKind.REGULAR)


def _unused(name: str, table: Table, first: int | None = None) -> str:
    """``name``, with a number from ``first`` on (or with none) that no column has."""
    number = first
    while (found := f"{name}{'' if number is None else number}") in table.columns:
        number = 1 if number is None else number + 1
    return found


def _column(table: Table, column: Column) -> Values:
    order = "none"
    if column.kind is ColumnKind.CLUSTERING:
        order = "desc" if column.descending else "asc"
    return {
        "keyspace_name": table.keyspace,
        "table_name": table.name,
        "column_name": column.name,
        "clustering_order": order,
        "kind": column.kind.name.lower(),
        "position": column.position,
        "type": column.type.cql_name,
        "column_name_bytes": column.name.encode(),
    }


def _columns(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=False):
        for table in keyspace.tables.values():
            for column in _shown_columns(table):
                yield _column(table, column)
        for view in keyspace.views.values():
            for column in view.table.columns.values():
                yield _column(view.table, column)


def _dropped_columns(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=False):
        for table in keyspace.tables.values():
            for dropped in table.dropped.values():
                yield {
                    "keyspace_name": keyspace.name,
                    "table_name": table.name,
                    "column_name": dropped.name,
                    "kind": dropped.kind.name.lower(),
                    "type": dropped.type.cql_name,
                    "dropped_time": dropped.dropped_at // 1_000,
                }


def _functions(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=False):
        for function in keyspace.functions.values():
            yield {
                "keyspace_name": keyspace.name,
                "function_name": function.name,
                "argument_types": function.argument_types,
                "argument_names": function.argument_names,
                "body": function.body,
                "called_on_null_input": function.called_on_null,
                "language": function.language,
                "return_type": function.return_type,
            }


def _aggregates(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=False):
        for aggregate in keyspace.aggregates.values():
            final = keyspace.functions.get(aggregate.final_signature)
            yield {
                "keyspace_name": keyspace.name,
                "aggregate_name": aggregate.name,
                "argument_types": aggregate.argument_types,
                "final_func": aggregate.final_function or None,
                "initcond": aggregate.initial,
                "return_type": aggregate.state_type if final is None else final.return_type,
                "state_func": aggregate.state_function,
                "state_type": aggregate.state_type,
            }


def _indexes(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=False):
        for table in keyspace.tables.values():
            for index in table.indexes.values():
                named = {"class_name": index.class_name} if index.class_name else {}
                yield {
                    "keyspace_name": keyspace.name,
                    "table_name": table.name,
                    "index_name": index.name,
                    "kind": "CUSTOM" if index.class_name else "COMPOSITES",
                    "options": {**index.options, **named, "target": target_of(index)},
                }


def _built_indexes(schema: Schema, state: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=False):
        for table in keyspace.tables.values():
            for index in table.indexes.values():
                if index.incarnation in state.built:
                    yield {"table_name": keyspace.name, "index_name": index.name}


def _types(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=False):
        for user_type in keyspace.types.values():
            yield {
                "keyspace_name": keyspace.name,
                "type_name": user_type.name,
                "field_names": user_type.field_names,
                "field_types": [part.cql_name for part in user_type.components],
            }


def _virtual_keyspaces(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=True):
        yield {"keyspace_name": keyspace.name}


def _virtual_tables(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=True):
        for table in keyspace.tables.values():
            yield {"keyspace_name": keyspace.name, "table_name": table.name, "comment": table.options.comment}


def _virtual_columns(schema: Schema, _: NodeState) -> Iterator[Values]:
    for keyspace in _of_kind(schema, virtual=True):
        for table in keyspace.tables.values():
            for column in table.columns.values():
                yield _column(table, column)


# --- system_views --------------------------------------------------------------------------------------------------


def _clients(_: Schema, state: NodeState) -> Iterator[Values]:
    for client in state.clients:
        yield {column.name: getattr(client, column.name) for column in fields(client)}


def _settings(_: Schema, state: NodeState) -> Iterator[Values]:
    for name, value in state.settings.items():
        yield {"name": name, "value": value}


_MAKERS: Final[Mapping[tuple[str, str], Callable[[Schema, NodeState], Iterator[Values]]]] = {
    ("system", "IndexInfo"): _built_indexes,
    ("system", "built_views"): _built_views,
    ("system", "local"): _local,
    ("system", "peers"): _peers,
    ("system", "peers_v2"): _peers_v2,
    ("system_distributed", "view_build_status"): _view_builds,
    ("system_schema", "aggregates"): _aggregates,
    ("system_schema", "columns"): _columns,
    ("system_schema", "dropped_columns"): _dropped_columns,
    ("system_schema", "functions"): _functions,
    ("system_schema", "indexes"): _indexes,
    ("system_schema", "keyspaces"): _keyspaces,
    ("system_schema", "tables"): _tables,
    ("system_schema", "types"): _types,
    ("system_schema", "views"): _views,
    ("system_virtual_schema", "columns"): _virtual_columns,
    ("system_virtual_schema", "keyspaces"): _virtual_keyspaces,
    ("system_virtual_schema", "tables"): _virtual_tables,
    ("system_views", "clients"): _clients,
    ("system_views", "settings"): _settings,
}
