"""Builds the virtual tables, so that the ordinary read path can read them.

The rows of ``system``, ``system_schema`` and ``system_views`` come from the schema and the node's state. For a SELECT
the node writes them into a store in memory, which the executor reads like a user table. The tables of ``system_schema``
are large, so a read only replaces the rows of what has changed since the last one, in slices. The small ones that
depend only on the schema are cached until it changes; the others are built for each read.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from ourodb.base.time_slices import SlicedWork
from ourodb.cql.auth.model import Access
from ourodb.cql.auth.tables import rows as auth_rows
from ourodb.cql.schema.difference import difference
from ourodb.cql.schema.model import Column, Keyspace, Schema, Table
from ourodb.cql.schema.system import NodeInfo
from ourodb.cql.schema.virtual import OF_BUILDS, ClientInfo, NodeState, Row, follows_schema_only, rows
from ourodb.cql.types import ListType, MapType, SetType
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.records.mutation import MutationBuilder, RowBuilder
from ourodb.storage.rows import Rows, TableRows

OF_TABLES: Final = ("columns", "dropped_columns", "indexes", "tables", "views")
"""The tables of ``system_schema`` whose first clustering column names a table or a view."""


class SchemaRows:
    """One table of ``system_schema``. Its rows belong to *parts*: tables with their views, or else whole keyspaces."""

    def __init__(self, table: Table, state: NodeState) -> None:
        self._store = MemoryStore()
        self.rows = Rows(self._store).of(table)
        self._state = state
        self._schema = Schema()
        self._steps: deque[tuple[Table | Keyspace | None, Table | Keyspace | None]] = deque()
        """Each part's old and new form, as far as the rows are still behind ``_schema``."""

    def shows(self, schema: Schema) -> bool:
        return self._schema is schema and not self._steps

    def frozen(self) -> TableRows:
        """The rows for one read, which may pause while another brings them to a newer schema."""
        return self.rows.frozen(self._store.frozen())

    def step(self, schema: Schema, now_s: int) -> int:
        """Bring the rows nearer to a schema, by at most one part; returns the number of rows written."""
        if not self._steps:
            gone, come = difference(self._parts(self._schema), self._parts(schema))
            before, after = ({_names(part)[:2]: part for part in parts} for parts in (gone, come))
            self._steps.extend((before.get(name), after.get(name)) for name in before | after)
            self._schema = schema
            return 0
        old, new = self._steps.popleft()
        if old is not None:
            self._delete(old, is_old=True)
        if new is None:
            return 0
        self._delete(new, is_old=False)
        if isinstance(new, Table):
            new = replace(self._schema.keyspaces[new.keyspace], tables={new.name: new})
        made = rows(self.rows.table, Schema(keyspaces={new.name: new}), self._state)
        put_rows(self.rows, made, now_s)
        return len(made)

    def _parts(self, schema: Schema) -> Sequence[Table | Keyspace]:
        return schema.tables if self.rows.table.name in OF_TABLES else tuple(schema.keyspaces.values())

    def _delete(self, part: Table | Keyspace, *, is_old: bool) -> None:
        """Delete the rows under a part's names. An old name that is still in use is left to its new part."""
        keys, (keyspace, *names) = self.rows.keys, _names(part)
        position = keys.position([keyspace.encode()])
        starts = (
            [keys.prefix(position)]
            if not names
            else [
                keys.row_key(position, keys.bound([name.encode()], False))
                for name in names
                if not is_old or self._schema.table(keyspace, name) is None
            ]
        )
        for start in starts:
            self._store.delete_range(DATA, start, start + b"\xff")


def _names(part: Table | Keyspace) -> tuple[str, ...]:
    return (part.keyspace, part.name, *part.views) if isinstance(part, Table) else (part.name,)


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
        is_built: Callable[[int], bool],
        monitored: Callable[[Table], Sequence[Row] | None],
    ) -> None:
        """Args:
        infos: describes this node and the others.
        clients: lists the connected clients.
        is_built: whether an index, by its incarnation, is complete on this node.
        monitored: the rows of a table that shows metrics, or None for other tables.
        """
        self.schema = schema
        self._infos = infos
        self._settings = settings
        self._clients = clients
        self._is_built = is_built
        self._monitored = monitored
        self._access = Access()
        self._kept: dict[int, TableRows] = {}
        self._of_schema: dict[str, SchemaRows] = {}

    def schema_changed(self, schema: Schema, access: Access) -> None:
        """Drop the cached tables that a change of the schema, the members or the roles outdates."""
        self.schema = schema
        self._access = access
        self._kept.clear()

    def keep(self, rows: TableRows) -> None:
        """Serve these rows for their table, until the schema changes or other rows replace them."""
        self._kept[rows.table.incarnation] = rows

    def rows_of(self, table: Table, now_s: int) -> TableRows:
        """The table's current rows. One that ``is_behind`` needs ``catching_up`` first."""
        if table.keyspace == "system_schema":
            return self._schema_rows(table).frozen()
        kept = self._kept.get(table.incarnation)
        if kept is not None and kept.table is table:
            return kept
        if table.keyspace == "system_auth":
            found = list(auth_rows(table.name, self._access))
        else:
            found = list(self._monitored(table) or rows(table, self.schema, self._state(table)))
        made = Rows(MemoryStore()).of(table)
        put_rows(made, found, now_s)
        if follows_schema_only(table):
            self._kept[table.incarnation] = made
        return made

    def is_behind(self, table: Table) -> bool:
        """Whether the table's rows don't show the current schema yet."""
        return table.keyspace == "system_schema" and not self._schema_rows(table).shows(self.schema)

    def catching_up(self, table: Table, now_s: int, then: Callable[[], None]) -> SlicedWork[None]:
        """Bring its rows up to date, and call ``then`` while they are. Several reads share the work."""
        while self.is_behind(table):
            yield 1 + self._schema_rows(table).step(self.schema, now_s)
        then()

    def _schema_rows(self, table: Table) -> SchemaRows:
        if table.name not in self._of_schema:
            self._of_schema[table.name] = SchemaRows(table, self._state(table))
        return self._of_schema[table.name]

    def _state(self, table: Table) -> NodeState:
        built = set(filter(self._is_built, self.schema.index_incarnations if table.name in OF_BUILDS else ()))
        return NodeState(*self._infos(), self._settings, tuple(self._clients()), built)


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
