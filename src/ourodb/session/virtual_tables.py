"""Builds the virtual tables, so that the ordinary read path can read them.

The rows of ``system``, ``system_schema`` and ``system_views`` come from the schema and the node's state. For a SELECT
the node writes them into a store in memory, which the executor reads like a user table. Tables that depend only on the
schema are cached until it changes; the others are built for each read.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from ourodb.auth.model import Access
from ourodb.auth.tables import rows as auth_rows
from ourodb.cql.types import ListType, MapType, SetType
from ourodb.schema.model import Column, Schema, Table
from ourodb.schema.node_info import NodeInfo
from ourodb.schema.virtual import ClientInfo, NodeState, Row, follows_schema_only, rows
from ourodb.storage.memory import MemoryStore
from ourodb.storage.mutation import MutationBuilder, RowBuilder
from ourodb.storage.rows import Rows, TableRows


class VirtualTables:
    """The virtual tables of one node.

    Attributes:
        schema: the current schema.
    """

    def __init__(
        self,
        schema: Schema,
        settings: Mapping[str, str],
        infos: Callable[[], tuple[NodeInfo, list[NodeInfo]]],
        clients: Callable[[], Sequence[ClientInfo]],
    ) -> None:
        """Args:
        infos: describes this node and the others.
        clients: lists the connected clients.
        """
        self.schema = schema
        self._infos = infos
        self._settings = settings
        self._clients = clients
        self._access = Access()
        self._kept: dict[int, TableRows] = {}
        self.is_built: Callable[[int], bool] = lambda index: True
        """Whether an index, by its incarnation, is complete on this node. ``Reads`` sets it."""

        self.monitored: Callable[[Table], Sequence[Row] | None] = lambda table: None
        """The rows of a table that shows metrics, or None for other tables. ``Reads.monitor`` sets it."""

    def schema_changed(self, schema: Schema, access: Access) -> None:
        """Drop the cached tables that a change of the schema, the members or the roles outdates."""
        if schema is self.schema and access is self._access:
            # Ranges move, and members come: drivers needn't wait for the schema of a thousand tables each time.
            self._kept = {
                number: rows for number, rows in self._kept.items() if rows.table.keyspace == "system_schema"
            }
            return
        self.schema = schema
        self._access = access
        self._kept.clear()

    def keep(self, rows: TableRows) -> None:
        """Serve these rows for their table, until the schema changes or other rows replace them."""
        self._kept[rows.table.incarnation] = rows

    def rows_of(self, table: Table, now_s: int) -> TableRows:
        """The table's current rows."""
        kept = self._kept.get(table.incarnation)
        if kept is not None and kept.table is table:
            return kept
        if table.keyspace == "system_auth":
            found = list(auth_rows(table.name, self._access))
        else:
            node, peers = self._infos()
            built = [index for index in self.schema.index_incarnations if self.is_built(index)]
            state = NodeState(node, peers, self._settings, tuple(self._clients()), built)
            found = list(self.monitored(table) or rows(table, self.schema, state))
        made = Rows(MemoryStore()).of(table)
        put_rows(made, found, now_s)
        if follows_schema_only(table):
            self._kept[table.incarnation] = made
        return made


def put_rows(result: TableRows, made: Sequence[Row], now_s: int) -> None:
    """Add rows to a table in a store in memory."""
    table, keys = result.table, result.keys
    builders: dict[bytes, MutationBuilder] = {}
    for row in made:
        position = keys.position([row[column.name] or b"" for column in table.partition_key])
        builder = builders.get(position)
        if builder is None:
            builder = builders[position] = MutationBuilder(keys, position, 1, now_s)
        target = builder.row([row[column.name] or b"" for column in table.clustering])
        target.marker()
        for column in table.regulars:
            value = row.get(column.name)
            if value is not None:
                _put(target, column, value)
    for builder in builders.values():
        mutation = builder.build()
        if mutation is not None:
            result.apply(mutation, now_s)


def _put(row: RowBuilder, column: Column, value: bytes) -> None:
    kind = column.type
    if not kind.is_multicell:
        row.cell(column, value)
    elif isinstance(kind, MapType):
        for key, element in kind.split(value):
            row.element(column, key, element)
    elif isinstance(kind, SetType):
        for element in kind.split(value):
            row.element(column, element, b"")
    else:
        assert isinstance(kind, ListType)
        for index, element in enumerate(kind.split(value)):
            row.element(column, index.to_bytes(16, "big"), element)
