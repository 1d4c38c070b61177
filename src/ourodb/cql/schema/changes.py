"""Schema changes as plain data.

A change is an entry of the metadata log. It holds everything that a statement said, with names and types resolved, and
every random or clock value (a table's id, the time of a DROP). So applying it is a pure function: every node that
applies the same changes to the same schema has the same schema.

``evolution.apply`` checks everything that depends on the schema, with the errors of Apache Cassandra 5. The coordinator
checks a statement by applying its change to its current schema before it appends it. If an earlier entry then makes the
change invalid, every node refuses it alike.

Encoding: msgpack maps, keys by name, defaults left out, so that fields can be added. Tags and field names must never
change.
"""

from __future__ import annotations

from typing import TypeAlias
from uuid import UUID

import msgspec

from ourodb.cql.schema.model import HISTORY_SECONDS, Schema, Sharding, Span, Table
from ourodb.cql.wire.responses import SchemaChange
from ourodb.errors import StoreDamaged

Properties: TypeAlias = dict[str, str | dict[str, str]]
"""The properties after WITH, as in ``cql.syntax.ast``."""


SchemaChangeEvent: TypeAlias = SchemaChange
"""The notification that clients get about a change."""


def table_event(change: str, table: Table) -> SchemaChangeEvent:
    """The notification about a table or a view."""
    return SchemaChangeEvent(change, "TABLE", table.keyspace, table.name)


class Absent(Exception):
    """A change's object doesn't exist. ``evolution.apply`` refuses the change, or skips it if it says IF EXISTS."""


class ColumnSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """A column to be made; type as in ``system_schema.columns``."""

    name: str
    type: str
    static: bool = False


class _Command(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="change"):
    """What the encodings of all changes have in common."""


class CreateKeyspace(_Command, frozen=True, tag="create_keyspace"):
    """CREATE KEYSPACE; the replication has its full class name, and its data centres expanded."""

    keyspace: str
    strategy: str
    replication: dict[str, str]
    durable_writes: bool = True
    if_not_exists: bool = False


class CreateKeyspaceWithLeaders(_Command, frozen=True, tag="create_keyspace_with_leaders"):
    """CREATE KEYSPACE with ``consistency = 'global'``.

    A change of its own: a node that doesn't know of leaders would take the keyspace for one of the ring, and stops at
    this entry instead.

    Attributes:
        by, key, at: as in ``cql.schema.model.Sharding``.
        bounds: the positions of ``at``.
    """

    keyspace: str
    strategy: str
    replication: dict[str, str]
    by: str
    key: str = ""
    at: tuple[str, ...] = ()
    bounds: tuple[bytes, ...] = ()
    durable_writes: bool = True
    history_seconds: int = HISTORY_SECONDS
    if_not_exists: bool = False
    takes_wishes: bool = False
    leaders: tuple[str, ...] = ()
    spans: tuple[Span, ...] = ()


class AlterKeyspace(_Command, frozen=True, tag="alter_keyspace"):
    """ALTER KEYSPACE; a field that is None stays unchanged. ``sharding`` is the one for which ``spans`` were made."""

    keyspace: str
    strategy: str | None = None
    replication: dict[str, str] | None = None
    durable_writes: bool | None = None
    if_exists: bool = False
    history_seconds: int | None = None
    takes_wishes: bool | None = None
    leaders: tuple[str, ...] | None = None
    spans: tuple[Span, ...] | None = None
    sharding: Sharding | None = None


class DropKeyspace(_Command, frozen=True, tag="drop_keyspace"):
    keyspace: str
    if_exists: bool = False


class RestoreKeyspace(_Command, frozen=True, tag="restore_keyspace"):
    """A keyspace comes back from a snapshot, with its types and tables.

    Attributes:
        definition: of this keyspace, under this name (``cql.schema.definitions``).
    """

    keyspace: str
    definition: bytes


class CreateTable(_Command, frozen=True, tag="create_table"):
    """CREATE TABLE.

    Attributes:
        columns: in the order of the statement.
        clustering_order: (column, ascending), as written.
        memtable: the option, in entries before 0.7.0; later ones have it among the properties.
        compact_storage: WITH COMPACT STORAGE.
    """

    keyspace: str
    table: str
    id: UUID
    columns: tuple[ColumnSpec, ...]
    partition_key: tuple[str, ...]
    clustering: tuple[str, ...] = ()
    clustering_order: tuple[tuple[str, bool], ...] = ()
    properties: Properties = {}
    if_not_exists: bool = False
    memtable: str | None = None
    compact_storage: bool = False


class CopyTable(_Command, frozen=True, tag="copy_table"):
    """CREATE TABLE ... LIKE: a table with the columns, types and options of another one, and none of its rows."""

    keyspace: str
    table: str
    source_keyspace: str
    source: str
    id: UUID
    with_indexes: bool = False
    properties: Properties = {}
    if_not_exists: bool = False


class AddColumns(_Command, frozen=True, tag="add_columns"):
    keyspace: str
    table: str
    columns: tuple[ColumnSpec, ...]
    if_exists: bool = False
    if_not_exists: bool = False


class DropColumns(_Command, frozen=True, tag="drop_columns"):
    """
    Attributes:
        dropped_at: microseconds since the epoch.
        if_column_exists: of each column.
        keeps_later: as of ``DroppedColumn``.
    """

    keyspace: str
    table: str
    columns: tuple[str, ...]
    dropped_at: int
    if_exists: bool = False
    if_column_exists: bool = False
    keeps_later: bool = False


class RenameColumns(_Command, frozen=True, tag="rename_columns"):
    """ALTER TABLE ... RENAME, with (old, new) pairs."""

    keyspace: str
    table: str
    renames: tuple[tuple[str, str], ...]
    if_exists: bool = False


class AlterTableOptions(_Command, frozen=True, tag="alter_table_options"):
    """ALTER TABLE ... WITH; ``memtable`` is as in ``CreateTable``."""

    keyspace: str
    table: str
    properties: Properties
    if_exists: bool = False
    memtable: str | None = None


class DropTable(_Command, frozen=True, tag="drop_table"):
    keyspace: str
    table: str
    if_exists: bool = False


class TruncateTable(_Command, frozen=True, tag="truncate_table"):
    """TRUNCATE.

    Attributes:
        at_us: when. 0: nothing that comes later is kept.
    """

    keyspace: str
    table: str
    at_us: int = 0


class CreateIndex(_Command, frozen=True, tag="create_index"):
    """CREATE INDEX.

    Attributes:
        index: its name; empty: one is found.
        part, class_name, options: as in ``cql.schema.model.Index``.
    """

    keyspace: str
    table: str
    index: str
    column: str
    part: str = "simple"
    class_name: str = ""
    options: dict[str, str] = {}
    if_not_exists: bool = False


class DropIndex(_Command, frozen=True, tag="drop_index"):
    keyspace: str
    index: str
    if_exists: bool = False


class CreateView(_Command, frozen=True, tag="create_view"):
    """CREATE MATERIALIZED VIEW.

    Attributes:
        columns: those that are named; none: all.
        where: as CQL has it.
    """

    keyspace: str
    view: str
    base: str
    id: UUID
    columns: tuple[str, ...]
    where: str
    partition_key: tuple[str, ...]
    clustering: tuple[str, ...] = ()
    clustering_order: tuple[tuple[str, bool], ...] = ()
    properties: Properties = {}
    if_not_exists: bool = False


class AlterView(_Command, frozen=True, tag="alter_view"):
    keyspace: str
    view: str
    properties: Properties
    if_exists: bool = False


class DropView(_Command, frozen=True, tag="drop_view"):
    keyspace: str
    view: str
    if_exists: bool = False


class CreateType(_Command, frozen=True, tag="create_type"):
    """CREATE TYPE, with (field, type) pairs; types as in ``system_schema.types``."""

    keyspace: str
    type: str
    fields: tuple[tuple[str, str], ...]
    if_not_exists: bool = False


class AddField(_Command, frozen=True, tag="add_field"):
    """ALTER TYPE ... ADD.

    Attributes:
        keeps_keys: tables remember how their keys spell the type (``Table.key_fields``). Entries of the first release
            lack it: nodes that applied them then have spelled the new field out ever since.
    """

    keyspace: str
    type: str
    field: str
    field_type: str
    if_exists: bool = False
    if_not_exists: bool = False
    keeps_keys: bool = False


class RenameFields(_Command, frozen=True, tag="rename_fields"):
    """ALTER TYPE ... RENAME, with (old, new) pairs."""

    keyspace: str
    type: str
    renames: tuple[tuple[str, str], ...]
    if_exists: bool = False
    if_field_exists: bool = False


class DropType(_Command, frozen=True, tag="drop_type"):
    keyspace: str
    type: str
    if_exists: bool = False


class CreateFunction(_Command, frozen=True, tag="create_function"):
    """CREATE FUNCTION; the fields are those of ``cql.schema.model.UserFunction``."""

    keyspace: str
    function: str
    argument_names: tuple[str, ...]
    argument_types: tuple[str, ...]
    return_type: str
    called_on_null: bool
    language: str
    body: str
    or_replace: bool = False
    if_not_exists: bool = False


class DropFunction(_Command, frozen=True, tag="drop_function"):
    """DROP FUNCTION; ``argument_types`` is None if the name alone must identify it."""

    keyspace: str
    function: str
    argument_types: tuple[str, ...] | None = None
    if_exists: bool = False


class CreateAggregate(_Command, frozen=True, tag="create_aggregate"):
    """CREATE AGGREGATE; the fields are those of ``cql.schema.model.UserAggregate``."""

    keyspace: str
    aggregate: str
    argument_types: tuple[str, ...]
    state_function: str
    state_type: str
    final_function: str = ""
    initial: str | None = None
    or_replace: bool = False
    if_not_exists: bool = False


class DropAggregate(_Command, frozen=True, tag="drop_aggregate"):
    """DROP AGGREGATE; ``argument_types`` is as in ``DropFunction``."""

    keyspace: str
    aggregate: str
    argument_types: tuple[str, ...] | None = None
    if_exists: bool = False


Change: TypeAlias = (
    CreateKeyspace
    | CreateKeyspaceWithLeaders
    | AlterKeyspace
    | DropKeyspace
    | RestoreKeyspace
    | CreateTable
    | CopyTable
    | AddColumns
    | DropColumns
    | RenameColumns
    | AlterTableOptions
    | DropTable
    | TruncateTable
    | CreateIndex
    | DropIndex
    | CreateView
    | AlterView
    | DropView
    | CreateType
    | AddField
    | RenameFields
    | DropType
    | CreateFunction
    | DropFunction
    | CreateAggregate
    | DropAggregate
)


Outcome: TypeAlias = tuple[Schema, tuple[SchemaChangeEvent, ...]]
"""The result of a change: the new schema, and the events for clients."""

_encoder = msgspec.msgpack.Encoder(order="deterministic")
_decoder = msgspec.msgpack.Decoder(Change)


def encode_change(change: Change) -> bytes:
    """The change as kept in the log: equal changes give equal bytes."""
    return _encoder.encode(change)


def decode_change(encoded: bytes) -> Change:
    """Inverse of ``encode_change``.

    Raises:
        StoreDamaged: the bytes are no change.
    """
    try:
        change: Change = _decoder.decode(encoded)
    except msgspec.DecodeError as error:
        raise StoreDamaged(f"An entry of the metadata log can't be read: {error}") from error
    return change
