"""The immutable model of what the database holds: ``Schema`` > ``Keyspace`` > ``Table`` > ``Column``.

Every object here is frozen; a change of the schema builds new objects along the path that changed and shares the
rest, so a statement that was compiled against one ``Table`` can tell by identity (``is``) whether it's still current.

Two numbers tie a table to its rows. ``Table.incarnation`` begins each of its storage keys: DROP and TRUNCATE hand out
a new one, and whatever is addressed to the old one dies with it. ``Column.id`` names a cell inside a stored row: it is
never reused within a table, so DROP followed by ADD of the same name can't revive old cells. Only a column that was
dropped USING TIMESTAMP gets its id back, and ``Table.dead_up_to`` says which of its cells stay dead.

``cql.schema.snapshot`` stores the classes of msgspec here as they are, so the order of their fields never changes.
"""

from __future__ import annotations

import hashlib
from bisect import bisect_right
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum
from functools import cached_property
from itertools import chain, filterfalse
from operator import attrgetter
from types import MappingProxyType
from typing import Any, Final, NamedTuple, TypeVar
from uuid import UUID

import msgspec

from ourodb.cql.types import CqlType, UserType, parse_type

EMPTY: Mapping[str, str] = MappingProxyType({})

EVENTUAL: Final = "eventual"
GLOBAL: Final = "global"
HASH: Final = "hash"
KEY: Final = "key"
NETWORK_TOPOLOGY: Final = "org.apache.cassandra.locator.NetworkTopologyStrategy"

HISTORY_SECONDS: Final = 600
"""How long a keyspace with leaders keeps old row versions by default."""

K = TypeVar("K")
T = TypeVar("T")


def frozen_map(entries: Mapping[str, T]) -> Mapping[str, T]:
    """An unchangeable copy, in the same order."""
    return MappingProxyType(copy_of(entries))


def copy_of(entries: Mapping[K, T]) -> dict[K, T]:
    """As ``dict``, which would look up each key of a proxy."""
    return entries.copy() if isinstance(entries, MappingProxyType) else dict(entries)


def with_entries(entries: Mapping[K, T], more: Mapping[K, T]) -> Mapping[K, T]:
    """An unchangeable copy with entries added or replaced."""
    copy = copy_of(entries)
    copy.update(more)
    return MappingProxyType(copy)


def without_entry(entries: Mapping[K, T], key: K) -> Mapping[K, T]:
    """An unchangeable copy that lacks one entry."""
    return MappingProxyType({other: value for other, value in entries.items() if other != key})


def recast(source: object, kind: type[T], /, **given: Any) -> T:
    """Make a dataclass or struct of the given fields, and of those that ``source`` has under the same names."""
    names: tuple[str, ...] = kind.__match_args__  # type: ignore[attr-defined]
    return kind(**{name: getattr(source, name) for name in names if hasattr(source, name)} | given)


class ColumnKind(IntEnum):
    """What part of a row a column is."""

    PARTITION_KEY = 0
    CLUSTERING = 1
    STATIC = 2
    REGULAR = 3


@dataclass(frozen=True, slots=True)
class Column:
    """One column.

    Attributes:
        position: index within the partition key or the clustering key; -1 for the others.
        id: names the column's cells in stored rows; 1 and up for static and regular columns, 0 for key columns.
        descending: the clustering order (clustering columns only).
    """

    name: str
    type: CqlType
    kind: ColumnKind
    position: int = -1
    id: int = 0
    descending: bool = False

    @property
    def is_key(self) -> bool:
        """Whether it is part of the primary key."""
        return self.kind in (ColumnKind.PARTITION_KEY, ColumnKind.CLUSTERING)


@dataclass(frozen=True, slots=True)
class Index:
    """A secondary index of a table.

    Attributes:
        incarnation: the first four bytes of its entries' keys; new whenever the table gets a new one.
        column: name of the column.
        part: what of a collection is indexed: values, keys, entries, or full; simple: the column as it is.
        class_name: as written after USING; empty where there was none.
        options: those of the class.
    """

    name: str
    incarnation: int
    column: str
    part: str = "simple"
    class_name: str = ""
    options: Mapping[str, str] = field(default_factory=lambda: EMPTY)


@dataclass(frozen=True, slots=True)
class DroppedColumn:
    """A dropped column: system_schema.dropped_columns shows it, and ADD of the same name must be compatible with it.

    Attributes:
        dropped_at: microseconds since the epoch.
        id: its former id; 0 if the release that dropped it didn't record that.
        keeps_later: it was dropped USING TIMESTAMP, so cells newer than ``dropped_at`` return if it is added again.
    """

    name: str
    type: CqlType
    kind: ColumnKind
    dropped_at: int
    id: int = 0
    keeps_later: bool = False


@dataclass(frozen=True, slots=True)
class TableOptions:
    """The WITH options of a table, by Cassandra's names; those that OuroDB doesn't act on are kept and shown."""

    comment: str = ""
    default_time_to_live: int = 0
    gc_grace_seconds: int = 864000
    speculative_retry: str = "99p"
    additional_write_policy: str = "99p"
    read_repair: str = "BLOCKING"
    bloom_filter_fp_chance: float = 0.01
    crc_check_chance: float = 1.0
    memtable_flush_period_in_ms: int = 0
    min_index_interval: int = 128
    max_index_interval: int = 2048
    memtable: str = "default"
    cdc: bool = False
    incremental_backups: bool = True
    allow_auto_snapshot: bool = True
    caching: Mapping[str, str] = field(
        default_factory=lambda: MappingProxyType({"keys": "ALL", "rows_per_partition": "NONE"})
    )
    compaction: Mapping[str, str] = field(
        default_factory=lambda: MappingProxyType(
            {
                "class": "org.apache.cassandra.db.compaction.SizeTieredCompactionStrategy",
                "max_threshold": "32",
                "min_threshold": "4",
            }
        )
    )
    compression: Mapping[str, str] = field(
        default_factory=lambda: MappingProxyType(
            {"chunk_length_in_kb": "16", "class": "org.apache.cassandra.io.compress.LZ4Compressor"}
        )
    )
    extensions: Mapping[str, str] = field(default_factory=lambda: EMPTY)
    tombstone_gc: Mapping[str, str] = field(default_factory=lambda: EMPTY)
    """ScyllaDB's option (``cql.schema.tombstone_gc``); empty if it isn't set."""


@dataclass(frozen=True)
class Table:
    """One table, frozen; derived tuples are computed once.

    Attributes:
        id: what clients see as the table's id; kept by TRUNCATE.
        incarnation: first four bytes of each storage key (u32); new at DROP + CREATE and at TRUNCATE.
        columns: by name, in the order of ``select_order``: partition key, clustering, then the others by name.
        next_column_id: the id that the next added column gets; only grows.
        virtual: rows are made on the fly (system views); nothing is stored.
        key_fields: for each user type that gained fields after it was used in this table's keys, how many fields the
            keys encode (``storage.records.key_types``).
        compact_storage: created WITH COMPACT STORAGE: a row exists as long as its value does.
        indexes, views: the table's indexes and materialized views, by name.
        view_of: if this is a materialized view, its base table, from whose rows its own are derived when read. Its
            incarnation is that of the index entries which find them (``storage.indexes``).
        is_ordered: partitions are ordered by key instead of token, because the keyspace is sharded by KEY.
        truncated_at_us: when TRUNCATE created this incarnation; later writes to the previous one are salvaged
            (``replication.ring.streaming.salvage``). 0: never truncated, or by a version that didn't record the time.
        restored_at: index of the metadata log entry that gave this incarnation the rows of a backup; 0: it began empty.
        restored_at_us: when the table was restored from a backup; it has no past before then. 0: never.
    """

    keyspace: str
    name: str
    id: UUID
    incarnation: int
    columns: Mapping[str, Column]
    options: TableOptions = field(default_factory=TableOptions)
    dropped: Mapping[str, DroppedColumn] = field(default_factory=lambda: MappingProxyType({}))
    next_column_id: int = 1
    is_counter: bool = False
    virtual: bool = False
    key_fields: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    compact_storage: bool = False
    is_ordered: bool = False
    indexes: Mapping[str, Index] = field(default_factory=lambda: MappingProxyType({}))
    views: Mapping[str, View] = field(default_factory=lambda: MappingProxyType({}))
    view_of: str = ""
    truncated_at_us: int = 0
    restored_at: int = 0
    restored_at_us: int = 0

    @cached_property
    def partition_key(self) -> tuple[Column, ...]:
        """In order of position."""
        return self._of_kind(ColumnKind.PARTITION_KEY)

    @cached_property
    def clustering(self) -> tuple[Column, ...]:
        """In order of position."""
        return self._of_kind(ColumnKind.CLUSTERING)

    @cached_property
    def statics(self) -> tuple[Column, ...]:
        """In order of name (UTF-8 bytes), as Cassandra orders them."""
        return self._of_kind(ColumnKind.STATIC)

    @cached_property
    def regulars(self) -> tuple[Column, ...]:
        """In order of name (UTF-8 bytes), as Cassandra orders them."""
        return self._of_kind(ColumnKind.REGULAR)

    @cached_property
    def select_order(self) -> tuple[Column, ...]:
        """The columns of SELECT *: partition key, clustering, statics, regulars."""
        return self.partition_key + self.clustering + self.statics + self.regulars

    @cached_property
    def by_id(self) -> Mapping[int, Column]:
        """Static and regular columns by column id."""
        return {column.id: column for column in self.statics + self.regulars}

    def keeps(self, former: Table) -> bool:
        """Whether statements compiled for an earlier version of the table are still valid: it has only gained columns,
        indexes or views, or changed options that plans don't use.
        """
        return (
            all(self.columns.get(name) is column for name, column in former.columns.items())
            and all(self.indexes.get(name) is index for name, index in former.indexes.items())
            and all(self.views.get(name) is view for name, view in former.views.items())
            and self.key_fields == former.key_fields
            and self.options.default_time_to_live == former.options.default_time_to_live
        )

    def as_of(self, at_us: int) -> Table:
        """Return the table with the columns that were dropped after this time, replacing any of the same name."""
        gone = {
            column.name: Column(column.name, column.type, column.kind, id=column.id)
            for column in self.dropped.values()
            if column.id and column.dropped_at > at_us
        }
        if not gone:
            return self
        # Nothing of these columns was dead then.
        dropped = {
            name: replace(column, keeps_later=column.keeps_later and name not in gone)
            for name, column in self.dropped.items()
        }
        return replace(self, columns=frozen_map({**self.columns, **gone}), dropped=frozen_map(dropped))

    @cached_property
    def dead_up_to(self) -> Mapping[int, int]:
        """By column id, the timestamp up to which cells are dead, for columns that were dropped USING TIMESTAMP,
        whether or not they have been added again.
        """
        found = {}
        for dropped in self.dropped.values():
            if dropped.keeps_later:
                column = self.columns.get(dropped.name)
                found[dropped.id if column is None else column.id] = dropped.dropped_at
        return found

    @cached_property
    def has_multicell(self) -> bool:
        """Whether a regular column is a non-frozen collection or UDT: its rows then have element keys."""
        return any(column.type.is_multicell for column in self.regulars)

    @cached_property
    def has_static_multicell(self) -> bool:
        return any(column.type.is_multicell for column in self.statics)

    @cached_property
    def indexed_by(self) -> tuple[int, ...]:
        """The incarnations of its indexes and views."""
        indexes = [index.incarnation for index in self.indexes.values()]
        return (*indexes, *(view.table.incarnation for view in self.views.values()))

    def _of_kind(self, kind: ColumnKind) -> tuple[Column, ...]:
        chosen = [column for column in self.columns.values() if column.kind is kind]
        if kind in (ColumnKind.PARTITION_KEY, ColumnKind.CLUSTERING):
            chosen.sort(key=lambda column: column.position)
        else:
            chosen.sort(key=lambda column: column.name.encode())
        return tuple(chosen)


Signature = tuple[str, tuple[str, ...]]
"""Identifies a function: its name, and its argument types as in ``system_schema``."""


class UserFunction(msgspec.Struct, array_like=True, frozen=True):
    """A function that a user has written. Types are texts, as in ``system_schema``."""

    name: str
    argument_names: tuple[str, ...]
    argument_types: tuple[str, ...]
    return_type: str
    called_on_null: bool
    language: str
    body: str

    @property
    def signature(self) -> Signature:
        return self.name, self.argument_types


class UserAggregate(msgspec.Struct, array_like=True, frozen=True):
    """An aggregate that is made of functions of users.

    Attributes:
        final_function: empty: there is none.
        initial: the state to begin with, as CQL has it; None: null.
    """

    name: str
    argument_types: tuple[str, ...]
    state_function: str
    state_type: str
    final_function: str
    initial: str | None

    @property
    def signature(self) -> Signature:
        return self.name, self.argument_types

    @property
    def state_signature(self) -> Signature:
        return self.state_function, (self.state_type, *self.argument_types)

    @property
    def final_signature(self) -> Signature:
        return self.final_function, (self.state_type,)


@dataclass(frozen=True, slots=True)
class View:
    """A materialized view.

    Attributes:
        table: as clients see it. Columns that aren't in its primary key have the ids that they have in the base table.
        where: which rows are in it, as CQL has it.
        has_all: it has all columns, those that are added to the base table later as well.
    """

    table: Table
    where: str
    has_all: bool


@dataclass(frozen=True)
class Replication:
    """How a keyspace's replicas are placed.

    Attributes:
        strategy: the full class name, as system_schema.keyspaces shows it.
        options: without the class; e.g. replication_factor or DC names, values as strings.
    """

    strategy: str
    options: Mapping[str, str] = field(default_factory=lambda: EMPTY)


class Sharding(msgspec.Struct, array_like=True, frozen=True):
    """How a keyspace with leaders is cut into ranges.

    Attributes:
        by: HASH, the token of the partition key, or KEY, the first partition key column itself.
        key: the CQL name of that column's type, which all tables share; by KEY only.
        at: where the keyspace was cut when it was made, as literals of that type, ascending.
    """

    by: str = HASH
    key: str = ""
    at: tuple[str, ...] = ()


class Span(msgspec.Struct, array_like=True, frozen=True):
    """The positions ``[start, end)`` of a keyspace that is sharded by key, with their own replicas or leaders.

    Attributes:
        first, before: the keys of ``start`` and ``end`` as literals; empty for an open end.
        replicas: how many in each data centre, by name; (): as the keyspace says.
        leaders: as in ``Keyspace``; (): as the keyspace says.
    """

    start: bytes
    end: bytes | None
    first: str
    before: str
    replicas: tuple[tuple[str, int], ...] = ()
    leaders: tuple[str, ...] = ()

    @property
    def replication(self) -> Replication | None:
        """``replicas`` as a strategy, if the span has its own."""
        options = {center: str(count) for center, count in self.replicas}
        return Replication(NETWORK_TOPOLOGY, options) if options else None

    def __str__(self) -> str:
        return f"from {self.first or 'the start'} to {self.before or 'the end'}"


class Rule(NamedTuple):
    """Where a range is to have its replicas, and the data centres that it prefers for its leader, best first."""

    replication: Replication
    leaders: tuple[str, ...] = ()


@dataclass(frozen=True)
class Keyspace:
    """One keyspace, frozen. ``tables`` and ``types`` are in creation order; list them sorted by name to clients.

    Attributes:
        consistency: EVENTUAL (rows are on the ring) or GLOBAL (they are in ranges with leaders); never changes.
        sharding: how a keyspace with leaders is cut into ranges, None meaning by hash; never changes.
        history_seconds: how long a keyspace with leaders keeps old row versions.
        takes_wishes: a keyspace with leaders accepts USING TIMESTAMP, only to order the statements of a batch.
        leaders: the data centres in which its leaders prefer to be, best first.
        spans: ascending; they don't overlap.
        redefined_at: index of the last metadata log entry that created the keyspace, or changed or removed an object
            in it. Statements compiled earlier may mean something else now.
    """

    name: str
    replication: Replication
    durable_writes: bool = True
    tables: Mapping[str, Table] = field(default_factory=lambda: MappingProxyType({}))
    types: Mapping[str, UserType] = field(default_factory=lambda: MappingProxyType({}))
    virtual: bool = False
    consistency: str = EVENTUAL
    sharding: Sharding | None = None
    history_seconds: int = HISTORY_SECONDS
    functions: Mapping[Signature, UserFunction] = field(default_factory=lambda: MappingProxyType({}))
    aggregates: Mapping[Signature, UserAggregate] = field(default_factory=lambda: MappingProxyType({}))
    redefined_at: int = field(default=0, compare=False)
    takes_wishes: bool = False
    leaders: tuple[str, ...] = ()
    spans: tuple[Span, ...] = ()

    @property
    def has_leaders(self) -> bool:
        """Whether writes go through the leaders of its ranges, and not to replicas on the ring."""
        return self.consistency == GLOBAL

    @property
    def is_pinned(self) -> bool:
        """Whether it has ``leaders`` or ``spans``."""
        return bool(self.leaders or self.spans)

    @cached_property
    def borders(self) -> frozenset[bytes]:
        """The positions at which a range must begin, since a span begins or ends there."""
        return frozenset(at for span in self.spans for at in (span.start, span.end) if at)

    def rule_at(self, position: bytes) -> Rule:
        """The rule for the range that begins at a position."""
        index = bisect_right(self.spans, position, key=lambda span: span.start)
        span = self.spans[index - 1] if index else None
        if span is None or (span.end is not None and position >= span.end):
            return Rule(self.replication, self.leaders)
        own = span.replication
        inherited = tuple(center for center in self.leaders if own is None or center in own.options)
        return Rule(own or self.replication, span.leaders or inherited)

    @cached_property
    def views(self) -> Mapping[str, View]:
        """By name, in order of their base tables."""
        bases = filter(attrgetter("views"), self.listed)
        return {name: view for table in bases for name, view in table.views.items()}

    @cached_property
    def listed(self) -> tuple[Table, ...]:
        """The values of ``tables``."""
        return tuple(self.tables.values())

    def parse_type(self, text: str) -> CqlType:
        """The type of a text as in ``system_schema``, which may name this keyspace's user types."""
        return parse_type(text, lambda _, name: self.types.get(name))

    def with_table(self, table: Table) -> Keyspace:
        """Return the keyspace with this table added or replaced."""
        return replace(self, tables=with_entries(self.tables, {table.name: table}))

    def with_type(self, user_type: UserType) -> Keyspace:
        """Return the keyspace with this user type added or replaced; nothing that uses it is rebuilt."""
        return replace(self, types=with_entries(self.types, {user_type.name: user_type}))


@dataclass(frozen=True)
class Schema:
    """All user and system keyspaces at one epoch.

    Attributes:
        epoch: index of the last change applied; grows by one per change.
        next_incarnation: the u32 that the next table (or truncation) gets; only grows.
    """

    epoch: int = 0
    next_incarnation: int = 1024
    keyspaces: Mapping[str, Keyspace] = field(default_factory=lambda: MappingProxyType({}))

    def with_keyspace(self, keyspace: Keyspace) -> Schema:
        """Return the schema with this keyspace added or replaced, at the same epoch."""
        return replace(self, keyspaces=with_entries(self.keyspaces, {keyspace.name: keyspace}))

    def table(self, keyspace: str, name: str) -> Table | None:
        """The table or view, or None when the keyspace has none of that name, or doesn't exist."""
        found = self.keyspaces.get(keyspace)
        if found is None:
            return None
        table = found.tables.get(name)
        if table is None and name in found.views:
            return found.views[name].table
        return table

    @cached_property
    def tables(self) -> tuple[Table, ...]:
        """All tables, keyspace by keyspace."""
        return tuple(chain.from_iterable(map(attrgetter("listed"), self.keyspaces.values())))

    @cached_property
    def table_ids(self) -> list[int]:
        """Their ids."""
        return list(map(attrgetter("id.int"), self.tables))

    def stored_tables(self) -> list[Table]:
        """The tables whose rows are in the store, those of the system included."""
        return list(filterfalse(attrgetter("virtual"), self.tables))

    @cached_property
    def indexed_tables(self) -> tuple[Table, ...]:
        """The tables that have indexes or views."""
        return tuple(filter(attrgetter("indexed_by"), self.tables))

    @cached_property
    def index_incarnations(self) -> frozenset[int]:
        """The incarnations under which the entries of all indexes and views are stored."""
        return frozenset(chain.from_iterable(map(attrgetter("indexed_by"), self.indexed_tables)))

    @cached_property
    def version(self) -> UUID:
        """schema_version: equal on all nodes that have applied the same changes."""
        return UUID(bytes=hashlib.md5(f"ourodb schema {self.epoch}".encode()).digest(), version=3)


def key_columns(
    types: Mapping[str, CqlType],
    partition: Iterable[str],
    clustering: Iterable[str],
    ascending: Mapping[str, bool],
) -> list[Column]:
    """The columns of a primary key, from the names of its two parts and what CLUSTERING ORDER says."""
    return [Column(name, types[name], ColumnKind.PARTITION_KEY, at) for at, name in enumerate(partition)] + [
        Column(name, types[name], ColumnKind.CLUSTERING, at, descending=not ascending.get(name, True))
        for at, name in enumerate(clustering)
    ]


def arranged_columns(columns: Iterable[Column]) -> Mapping[str, Column]:
    """By name; partition key, clustering, statics, regulars, the last two by name."""
    ordered = sorted(columns, key=lambda column: (column.kind, column.position, column.name.encode()))
    return frozen_map({column.name: column for column in ordered})
