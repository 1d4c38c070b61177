"""Restores a keyspace's definition from a snapshot.

``restore_keyspace`` applies the change (see ``evolution``), which recreates a keyspace with its types and tables as
they were. Column ids, the next column id and dropped columns are kept, so the old rows keep their meaning. Each table
gets a new incarnation, so that no write addressed to an earlier one can reach it. Table ids are kept too, by which a
later restore recognizes its tables (``check_same``). Under another name the keyspace is a copy, and its tables get ids
derived from the old ones.

The definition travels as the deflated encoding of a schema that holds only this keyspace: uncompressed, the maximum
number of tables wouldn't fit into an entry of the metadata log.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection
from dataclasses import replace
from types import MappingProxyType
from uuid import uuid5

from ourodb.base import limits
from ourodb.cql.schema.changes import Outcome, RestoreKeyspace, SchemaChangeEvent
from ourodb.cql.schema.indexes import with_new_incarnations
from ourodb.cql.schema.keyspaces import LOCAL, check_room_for_keyspace
from ourodb.cql.schema.model import Column, Keyspace, Schema, Table, frozen_map
from ourodb.cql.schema.names import check_keyspace_name, is_system_keyspace, qualified
from ourodb.cql.schema.snapshot import decode_schema, encode_schema
from ourodb.cql.schema.types import fields_in_keys, fields_of
from ourodb.errors import AlreadyExists, ConfigurationException, InvalidRequest, StoreDamaged


def definition_of(keyspace: Keyspace, name: str | None = None) -> bytes:
    """A keyspace as ``RestoreKeyspace`` and ``keyspace_of`` take it.

    Args:
        name: another one than it has.
    """
    if name is not None and name != keyspace.name:
        tables = {table.name: _copied(table, name) for table in keyspace.tables.values()}
        keyspace = replace(keyspace, name=name, tables=frozen_map(tables))
    return zlib.compress(encode_schema(Schema(keyspaces=frozen_map({keyspace.name: keyspace}))))


def only_tables(keyspace: Keyspace, names: Collection[str]) -> Keyspace:
    """Return the keyspace with only these tables, their indexes and views, and the types that they use."""
    tables = {name: table for name, table in keyspace.tables.items() if name in names}
    used = [column.type for table in tables.values() for column in table.columns.values()]
    types = {
        name: user_type
        for name, user_type in keyspace.types.items()
        if any(part.references_udt(keyspace.name, name) for part in used)
    }
    return replace(
        keyspace,
        tables=frozen_map(tables),
        types=frozen_map(types),
        functions=MappingProxyType({}),
        aggregates=MappingProxyType({}),
    )


def _copied(table: Table, keyspace: str) -> Table:
    """Return a table and its views with ids derived for a copy of their keyspace."""
    views = {
        name: replace(view, table=replace(view.table, id=uuid5(view.table.id, keyspace)))
        for name, view in table.views.items()
    }
    return replace(table, id=uuid5(table.id, keyspace), views=frozen_map(views))


def keyspace_of(definition: bytes) -> Keyspace:
    """Inverse of ``definition_of``.

    Raises:
        StoreDamaged: the bytes are no definition, or one that a newer version of OuroDB made.
    """
    schema = decode_schema(_inflated(definition))
    found = [one for one in schema.keyspaces.values() if not is_system_keyspace(one.name)]
    if len(found) != 1:
        raise StoreDamaged(f"A definition of a keyspace holds {len(found)} of them")
    return found[0]


def _inflated(definition: bytes) -> bytes:
    """The encoding of the schema."""
    inflater = zlib.decompressobj()
    try:
        encoded = inflater.decompress(definition, limits.RESTORE_UPLOAD_BYTES_MAX)
    except zlib.error as error:
        raise StoreDamaged(f"A definition of a keyspace can't be read: {error}") from error
    if not inflater.eof:
        raise StoreDamaged("A definition of a keyspace ends too early, or is too large")
    return encoded


def restore_keyspace(schema: Schema, change: RestoreKeyspace) -> Outcome:
    """Add the keyspace to the schema. Raises StoreDamaged if its definition can't be read."""
    keyspace = keyspace_of(change.definition)
    if keyspace.name != change.keyspace:
        raise InvalidRequest(f"The definition of keyspace '{change.keyspace}' is that of '{keyspace.name}'")
    check_keyspace_name(keyspace.name, InvalidRequest)
    if keyspace.name in schema.keyspaces:
        raise AlreadyExists(keyspace.name)
    if keyspace.replication.strategy == LOCAL:
        raise InvalidRequest(
            "Unable to use given strategy class: LocalStrategy is reserved for internal use."
        )
    if keyspace.has_leaders:
        raise InvalidRequest(
            f"Keyspace '{keyspace.name}' has leaders, and can't come back as one of the ring; ouro restore makes it"
            " anew"
        )
    _check_room(schema, keyspace)
    incarnation = schema.next_incarnation
    tables = {}
    for table in keyspace.tables.values():
        _check_numbers(table)
        tables[table.name], incarnation = with_new_incarnations(table, incarnation)
    events = [SchemaChangeEvent("CREATED", "KEYSPACE", keyspace.name)]
    events += [SchemaChangeEvent("CREATED", "TYPE", keyspace.name, name) for name in keyspace.types]
    events += [SchemaChangeEvent("CREATED", "TABLE", keyspace.name, name) for name in sorted(tables)]
    grown = replace(schema, next_incarnation=incarnation)
    return grown.with_keyspace(replace(keyspace, tables=frozen_map(tables))), tuple(events)


def check_same(present: Keyspace, restored: Keyspace) -> None:
    """Whether rows written under ``restored`` mean the same under ``present``, which may have been altered since.

    Raises:
        InvalidRequest: they don't; the message says where.
    """
    for name, user_type in restored.types.items():
        current = present.types.get(name)
        if current is None:
            continue  # Dropped since, with all that used it.
        fields = fields_of(user_type)
        if fields_of(current)[: len(fields)] != fields:
            raise InvalidRequest(
                f"the user type {qualified(present.name, name)} isn't that of the snapshot: its fields have other"
                " names or types, or it has fewer"
            )
    for name, table in restored.tables.items():
        shown = qualified(present.name, name)
        there = present.tables.get(name)
        if there is None:
            raise InvalidRequest(f"the snapshot has a table {shown}, the cluster hasn't")
        if there.id != table.id:
            raise InvalidRequest(
                f"the table {shown} isn't the one of the snapshot, it was created by itself: its id is {there.id},"
                f" not {table.id}"
            )
        if there.next_column_id < table.next_column_id:
            raise InvalidRequest(
                f"the snapshot's table {shown} had columns added that the cluster's doesn't know; restore the newest"
                " snapshot first, or all of them in one command"
            )
        if _layout(there) != _layout(table):
            raise InvalidRequest(f"the table {shown} has columns of other types than the one of the snapshot")
        _check_columns(there, table, shown)
        if table.key_fields:
            here = fields_in_keys(there)
            if any(here.get(type_, count) != count for type_, count in fields_in_keys(table).items()):
                raise InvalidRequest(
                    f"the keys of the table {shown} spell user types with other fields than those of the snapshot"
                )


def _check_columns(there: Table, table: Table, shown: str) -> None:
    """Refuse rows of ``table`` if a column id may mean another column in ``there``: two tables of one origin may have
    given the same id to different columns.
    """
    for id, column in table.by_id.items():
        current = there.by_id.get(id)
        if current is None:
            # Dropped since: its cells aren't seen, as those that were here.
            if column.name not in there.dropped:
                raise InvalidRequest(
                    f"the snapshot's table {shown} has a column {column.name}, the cluster's never had it"
                )
        elif _meaning(current) != _meaning(column):
            raise InvalidRequest(
                f"the table {shown} has {current.name} {current.type.cql_name} where that of the snapshot has"
                f" {column.name} {column.type.cql_name}: columns of other names or types"
            )
    for id, column in there.by_id.items():
        # The snapshot may still hold cells of what was dropped, and doesn't say what that was.
        was = table.dropped.get(column.name)
        is_back = was is not None and was.keeps_later and was.id == id
        if id < table.next_column_id and id not in table.by_id and not is_back:
            raise InvalidRequest(
                f"the table {shown} has a column {column.name} in the place of one that the snapshot's has dropped;"
                " restore the newest snapshot first, or all of them in one command"
            )


def _meaning(column: Column) -> object:
    """Return what two columns must share for their cells to be interchangeable."""
    return column.name, column.kind, column.type.cql_name


def _layout(table: Table) -> object:
    """Return what two tables must share for their rows to be interchangeable: key columns, and being a counter."""
    keys = [(column.kind, column.type.cql_name, column.descending) for column in table.partition_key]
    keys += [(column.kind, column.type.cql_name, column.descending) for column in table.clustering]
    return keys, table.is_counter


def _check_room(schema: Schema, keyspace: Keyspace) -> None:
    users = [one for one in schema.keyspaces.values() if not is_system_keyspace(one.name)]
    check_room_for_keyspace(schema, keyspace.name)
    count = sum(len(one.tables) for one in users) + len(keyspace.tables)
    if count > limits.TABLES_MAX:
        raise InvalidRequest(
            f"Cannot have more than {limits.TABLES_MAX} tables, keyspace {keyspace.name} would make it {count}"
        )
    owners = {table.id: table for one in schema.keyspaces.values() for table in one.tables.values()}
    for table in keyspace.tables.values():
        owner = owners.setdefault(table.id, table)
        if owner is not table:
            raise ConfigurationException(
                f"Table id {table.id} is already that of {qualified(owner.keyspace, owner.name)}"
            )


def _check_numbers(table: Table) -> None:
    """Refuse a table without a partition key or with inconsistent column ids; no later step would notice."""
    ids = [column.id for column in table.statics + table.regulars]
    fits = table.partition_key and len(set(ids)) == len(ids)
    if not fits or any(not 0 < id < table.next_column_id for id in ids):
        raise InvalidRequest(
            f"The definition of table {qualified(table.keyspace, table.name)} is inconsistent"
        )
