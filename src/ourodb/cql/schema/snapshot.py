"""A whole schema as bytes, for the metadata store and for snapshots of the database.

User keyspaces are written in full. System keyspaces belong to the version of OuroDB that reads the bytes; of them only
what users can change is kept: replication, ``durable_writes``, and the incarnations that TRUNCATE gave to their tables.

Format: one byte of version, then msgpack. Types are texts, as in ``system_schema``. Fields may be added with defaults;
anything else is a new version. A field that has the name of one in the model is copied from it, and back (``recast``).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import fields, replace
from functools import partial
from types import MappingProxyType
from typing import Any, Final
from uuid import UUID

import msgspec

from ourodb.cql.schema.model import (
    EVENTUAL,
    HISTORY_SECONDS,
    Column,
    ColumnKind,
    DroppedColumn,
    Index,
    Keyspace,
    Replication,
    Schema,
    Sharding,
    Span,
    Table,
    TableOptions,
    UserAggregate,
    UserFunction,
    View,
    frozen_map,
    recast,
)
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.cql.schema.system import initial_schema
from ourodb.cql.schema.types import fields_of
from ourodb.cql.types import CqlType, UserType, parse_type
from ourodb.errors import InvalidRequest, StoreDamaged

VERSION: Final = 1
VERSION_WITH_LEADERS: Final = 2
"""The same, with a keyspace in it that has leaders: a node that doesn't know of them would take it for one of the ring.
"""

_MAPS: Final = ("caching", "compaction", "compression", "extensions", "tombstone_gc")


class _Column(msgspec.Struct, array_like=True, frozen=True):
    name: str
    type: str
    kind: ColumnKind
    position: int
    id: int
    descending: bool


class _Dropped(msgspec.Struct, array_like=True, frozen=True):
    name: str
    type: str
    kind: ColumnKind
    dropped_at: int
    id: int = 0


class _Type(msgspec.Struct, array_like=True, frozen=True):
    name: str
    fields: list[tuple[str, str]]


class _Index(msgspec.Struct, array_like=True, frozen=True):
    name: str
    incarnation: int
    column: str
    part: str
    class_name: str
    options: dict[str, str]


class _View(msgspec.Struct, array_like=True, frozen=True):
    name: str
    id: UUID
    incarnation: int
    columns: list[_Column]
    options: dict[str, Any]
    where: str
    has_all: bool


class _Table(msgspec.Struct, frozen=True, omit_defaults=True):
    name: str
    id: UUID
    incarnation: int
    columns: list[_Column]
    options: dict[str, Any]
    dropped: list[_Dropped]
    next_column_id: int
    is_counter: bool
    key_fields: dict[str, int] = {}
    compact_storage: bool = False
    is_ordered: bool = False
    indexes: list[_Index] = []
    views: list[_View] = []
    keep_later: list[str] = []
    """Names of dropped columns."""
    truncated_at_us: int = 0
    restored_at: int = 0
    restored_at_us: int = 0


class _Keyspace(msgspec.Struct, frozen=True, omit_defaults=True):
    name: str
    strategy: str
    replication: dict[str, str]
    durable_writes: bool
    types: list[_Type]
    tables: list[_Table]
    consistency: str = EVENTUAL
    sharding: Sharding | None = None
    history_seconds: int = HISTORY_SECONDS
    functions: list[UserFunction] = []
    aggregates: list[UserAggregate] = []
    redefined_at: int = 0
    takes_wishes: bool = False
    leaders: tuple[str, ...] = ()
    spans: tuple[Span, ...] = ()


class _System(msgspec.Struct, frozen=True):
    """What differs from the system keyspace of this version."""

    name: str
    strategy: str
    replication: dict[str, str]
    durable_writes: bool
    incarnations: dict[str, int]


class _Schema(msgspec.Struct, frozen=True):
    epoch: int
    next_incarnation: int
    keyspaces: list[_Keyspace]
    system: list[_System] = []


_encoder = msgspec.msgpack.Encoder(order="deterministic")
_decoder = msgspec.msgpack.Decoder(_Schema)


def encode_schema(schema: Schema) -> bytes:
    """Encode a schema; schemas that result from the same changes give equal bytes."""
    users = [keyspace for keyspace in schema.keyspaces.values() if not is_system_keyspace(keyspace.name)]
    system = [
        _system(keyspace) for keyspace in schema.keyspaces.values() if is_system_keyspace(keyspace.name)
    ]
    written = _Schema(
        schema.epoch,
        schema.next_incarnation,
        [_once(_keyspace, keyspace) for keyspace in users],
        [changed for changed in system if changed is not None],
    )
    has_leaders = any(keyspace.has_leaders for keyspace in users)
    return bytes([VERSION_WITH_LEADERS if has_leaders else VERSION]) + _encoder.encode(written)


def decode_schema(encoded: bytes) -> Schema:
    """Inverse of ``encode_schema``. The system keyspaces are those of this version of OuroDB.

    Raises:
        StoreDamaged: the bytes are no schema, or one of a newer format.
    """
    if not encoded or encoded[0] not in (VERSION, VERSION_WITH_LEADERS):
        found = encoded[0] if encoded else "nothing"
        raise StoreDamaged(
            f"The schema on disk has format {found}; this version of OuroDB reads formats up to "
            f"{VERSION_WITH_LEADERS}. Start the version that wrote it, or restore a snapshot."
        )
    try:
        read = _decoder.decode(encoded[1:])
        keyspaces = dict(initial_schema().keyspaces)
        for changed in read.system:
            if changed.name in keyspaces:
                keyspaces[changed.name] = _with_changes(keyspaces[changed.name], changed)
        for written in read.keyspaces:
            keyspaces[written.name] = _built(written)
    except (msgspec.DecodeError, InvalidRequest, ValueError, KeyError, TypeError) as error:
        raise StoreDamaged(f"The schema on disk can't be read: {error}. Restore a snapshot.") from error
    return Schema(read.epoch, read.next_incarnation, frozen_map(keyspaces))


def _once(convert: Callable[[Any], object], model: Keyspace | Table) -> Any:
    """Encode an immutable object, and keep the bytes with it, as ``cached_property`` would."""
    cached = vars(model)
    if "encoded" not in cached:
        cached["encoded"] = msgspec.Raw(_encoder.encode(convert(model)))
    return cached["encoded"]


def _system(keyspace: Keyspace) -> _System | None:
    first = initial_schema().keyspaces[keyspace.name]
    incarnations = {
        name: table.incarnation
        for name, table in keyspace.tables.items()
        if table.incarnation != first.tables[name].incarnation
    }
    if (
        not incarnations
        and keyspace.replication == first.replication
        and keyspace.durable_writes == first.durable_writes
    ):
        return None
    return _System(
        keyspace.name,
        keyspace.replication.strategy,
        dict(keyspace.replication.options),
        keyspace.durable_writes,
        incarnations,
    )


def _with_changes(keyspace: Keyspace, changed: _System) -> Keyspace:
    tables = {
        name: replace(table, incarnation=changed.incarnations.get(name, table.incarnation))
        for name, table in keyspace.tables.items()
    }
    return replace(
        keyspace,
        replication=Replication(changed.strategy, frozen_map(changed.replication)),
        durable_writes=changed.durable_writes,
        tables=frozen_map(tables),
    )


def _keyspace(keyspace: Keyspace) -> _Keyspace:
    return recast(
        keyspace,
        _Keyspace,
        strategy=keyspace.replication.strategy,
        replication=dict(keyspace.replication.options),
        types=[_Type(name, fields_of(user_type)) for name, user_type in keyspace.types.items()],
        tables=[_once(_table, table) for table in keyspace.tables.values()],
        functions=list(keyspace.functions.values()),
        aggregates=list(keyspace.aggregates.values()),
    )


def _table(table: Table) -> _Table:
    return recast(
        table,
        _Table,
        columns=_columns(table),
        options=_options(table.options),
        dropped=[recast(column, _Dropped, type=column.type.cql_name) for column in table.dropped.values()],
        key_fields=dict(table.key_fields),
        indexes=[recast(index, _Index, options=dict(index.options)) for index in table.indexes.values()],
        views=[_view(view) for view in table.views.values()],
        keep_later=[column.name for column in table.dropped.values() if column.keeps_later],
    )


def _columns(table: Table) -> list[_Column]:
    return [
        _Column(column.name, column.type.cql_name, column.kind, column.position, column.id, column.descending)
        for column in table.columns.values()
    ]


def _view(view: View) -> _View:
    table = view.table
    options = _options(table.options)
    return _View(table.name, table.id, table.incarnation, _columns(table), options, view.where, view.has_all)


def _options(options: TableOptions) -> dict[str, Any]:
    values = {field.name: getattr(options, field.name) for field in fields(options)}
    values |= {name: dict(values[name]) for name in _MAPS}
    if not options.tombstone_gc:
        # As releases write it that don't know the option.
        del values["tombstone_gc"]
    return values


def _built(written: _Keyspace) -> Keyspace:
    types = _built_types(written)
    parse = partial(parse_type, udt_resolver=lambda _, name: types.get(name))
    return recast(
        written,
        Keyspace,
        replication=Replication(written.strategy, frozen_map(written.replication)),
        tables=frozen_map({table.name: _built_table(table, written.name, parse) for table in written.tables}),
        types=types,
        functions=MappingProxyType({function.signature: function for function in written.functions}),
        aggregates=MappingProxyType({aggregate.signature: aggregate for aggregate in written.aggregates}),
    )


def _built_table(written: _Table, keyspace: str, parse: Callable[[str], CqlType]) -> Table:
    dropped = {
        one.name: recast(one, DroppedColumn, type=parse(one.type), keeps_later=one.name in written.keep_later)
        for one in written.dropped
    }
    indexes = {one.name: recast(one, Index, options=frozen_map(one.options)) for one in written.indexes}
    views = {one.name: _built_view(one, keyspace, written.name, parse) for one in written.views}
    return recast(
        written,
        Table,
        keyspace=keyspace,
        columns=_built_columns(written.columns, parse),
        options=_built_options(written.options),
        dropped=frozen_map(dropped),
        key_fields=frozen_map(written.key_fields),
        indexes=frozen_map(indexes),
        views=frozen_map(views),
    )


def _built_columns(written: Iterable[_Column], parse: Callable[[str], CqlType]) -> Mapping[str, Column]:
    columns = (
        Column(one.name, parse(one.type), one.kind, one.position, one.id, one.descending) for one in written
    )
    return frozen_map({column.name: column for column in columns})


def _built_view(written: _View, keyspace: str, base: str, parse: Callable[[str], CqlType]) -> View:
    columns, options = _built_columns(written.columns, parse), _built_options(written.options)
    table = recast(written, Table, keyspace=keyspace, columns=columns, options=options, view_of=base)
    return View(table, written.where, written.has_all)


def _built_types(written: _Keyspace) -> Mapping[str, UserType]:
    """The user types, which may be written before those that they are made of."""
    waiting = {user_type.name: user_type for user_type in written.types}
    built: dict[str, UserType] = {}

    def resolve(_: str | None, name: str) -> UserType | None:
        if name not in built:
            # Taken out first, so that a type inside itself isn't found.
            user_type = waiting.pop(name, None)
            if user_type is None:
                return None
            names = tuple(field for field, _ in user_type.fields)
            parts = tuple(parse_type(text, resolve) for _, text in user_type.fields)
            built[name] = UserType(written.name, name, names, parts)
        return built[name]

    for user_type in written.types:
        resolve(None, user_type.name)
    return frozen_map({user_type.name: built[user_type.name] for user_type in written.types})


def _built_options(values: dict[str, Any]) -> TableOptions:
    known = {field.name for field in fields(TableOptions)}
    kept = {name: value for name, value in values.items() if name in known}
    kept.update({name: frozen_map(kept[name]) for name in _MAPS if name in kept})
    return TableOptions(**kept)
