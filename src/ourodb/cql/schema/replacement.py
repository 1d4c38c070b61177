"""Puts restored tables into a keyspace that exists, beside its tables or in their place.

The rows are stored already, as the restored definition spells them, so a table keeps its column ids and the encoding of
its keys. Its user types must be the keyspace's. These may have gained fields since: the table then gets them as if it
had been there. Indexes and views get new incarnations, so every node builds them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Any, Final
from uuid import uuid5

from ourodb.cql.schema.changes import SchemaChangeEvent, table_event
from ourodb.cql.schema.indexes import reindexed
from ourodb.cql.schema.model import Keyspace, Schema, Sharding, Table, frozen_map
from ourodb.cql.schema.names import qualified
from ourodb.cql.schema.types import fields_of, in_dependency_order
from ourodb.cql.schema.user_types import with_grown_type
from ourodb.errors import InvalidRequest

OTHER_NAME: Final = "restore under another name with --keyspace {}=NEW"


def displaced(present: Keyspace, restored: Keyspace, *, is_exact: bool) -> list[str]:
    """The names of the tables that ``combined`` replaces or drops."""
    return sorted(name for name in present.tables if is_exact or name in restored.tables)


def combined(present: Keyspace, restored: Keyspace, *, is_exact: bool) -> Keyspace:
    """Return the keyspace with the restored tables, and with the types and functions that it lacks.

    Args:
        is_exact: it keeps no table, type or function of its own.
    Raises:
        InvalidRequest: the restored rows would mean something else there, or two objects would have one name.
    """
    if _order_of(present) != _order_of(restored):
        raise InvalidRequest(
            f"keyspace {present.name} is of another kind or sharding than that of the backup; drop it, or add the rows"
            f" with --merge, or {OTHER_NAME.format(present.name)}"
        )
    if is_exact:
        nothing: Mapping[Any, Any] = MappingProxyType({})
        present = replace(present, tables=nothing, types=nothing, functions=nothing, aggregates=nothing)
    restored = _with_types_of(present, restored)
    both = replace(
        present,
        tables=frozen_map({**present.tables, **restored.tables}),
        types=frozen_map({**restored.types, **present.types}),
        functions=MappingProxyType({**restored.functions, **present.functions}),
        aggregates=MappingProxyType({**restored.aggregates, **present.aggregates}),
    )
    _check_names(both)
    return both


def _order_of(keyspace: Keyspace) -> object:
    """What decides the positions of a keyspace's rows, and the way they are written."""
    sharding = keyspace.sharding or Sharding()
    return keyspace.consistency, sharding.by, sharding.key


def _with_types_of(present: Keyspace, restored: Keyspace) -> Keyspace:
    for name in [user_type.name for user_type in in_dependency_order(restored.types)]:
        was, now = restored.types[name], present.types.get(name)
        if now is None or fields_of(now) == fields_of(was):
            continue
        is_in_positions = any(
            column.type.references_udt(restored.name, name)
            for table in restored.tables.values()
            for column in table.partition_key
        )
        if is_in_positions or fields_of(now)[: len(was.field_names)] != fields_of(was):
            fields = ", ".join(f"{field} {type_}" for field, type_ in fields_of(was))
            raise InvalidRequest(
                f"the user type {qualified(present.name, name)} isn't that of the backup, whose fields are {fields};"
                f" restore the whole keyspace with --replace, or {OTHER_NAME.format(present.name)}"
            )
        restored = with_grown_type(restored, now)
    return restored


def _check_names(keyspace: Keyspace) -> None:
    tables = keyspace.tables.values()
    for what, names in (
        ("tables or views", [name for table in tables for name in (table.name, *table.views)]),
        ("indexes", [name for table in tables for name in table.indexes]),
    ):
        for name, count in Counter(names).items():
            if count > 1:
                raise InvalidRequest(
                    f"two {what} would have the name {qualified(keyspace.name, name)}; drop the one that exists, or"
                    f" {OTHER_NAME.format(keyspace.name)}"
                )


def installed(
    schema: Schema, keyspace: Keyspace, incarnations: Mapping[str, int], epoch: int, at_us: int
) -> Schema:
    """Return the schema with a keyspace from ``combined``, whose restored tables get their numbers and new ids.

    Args:
        incarnations: of the restored tables, by name.
        epoch, at_us: see ``Table.restored_at``.
    """
    tables, following = dict(keyspace.tables), schema.next_incarnation
    for name, incarnation in incarnations.items():
        table, following = reindexed(tables[name], following)
        views = {
            view: replace(each, table=replace(each.table, id=uuid5(table.id, f"{incarnation} {view}")))
            for view, each in table.views.items()
        }
        tables[name] = replace(
            table,
            id=uuid5(table.id, str(incarnation)),
            incarnation=incarnation,
            views=frozen_map(views),
            truncated_at_us=0,
            restored_at=epoch,
            restored_at_us=at_us,
        )
    grown = replace(schema, next_incarnation=following)
    return grown.with_keyspace(replace(keyspace, tables=frozen_map(tables)))


def events_between(before: Keyspace, after: Keyspace) -> Iterator[SchemaChangeEvent]:
    """The events for clients. A table that is replaced is dropped and created."""
    yield from (table_event("DROPPED", table) for table in reversed(_tables_only_in(before, after)))
    for name in sorted(before.types.keys() | after.types.keys()):
        if change := _change(before.types.get(name), after.types.get(name)):
            yield SchemaChangeEvent(change, "TYPE", after.name, name)
    for signature in sorted(before.functions.keys() | after.functions.keys()):
        if change := _change(before.functions.get(signature), after.functions.get(signature)):
            yield SchemaChangeEvent(change, "FUNCTION", after.name, *signature)
    for signature in sorted(before.aggregates.keys() | after.aggregates.keys()):
        if change := _change(before.aggregates.get(signature), after.aggregates.get(signature)):
            yield SchemaChangeEvent(change, "AGGREGATE", after.name, *signature)
    yield from (table_event("CREATED", table) for table in _tables_only_in(after, before))


def _tables_only_in(keyspace: Keyspace, other: Keyspace) -> list[Table]:
    """The tables that the other version of a keyspace lacks, each followed by its views."""
    kept = {table.incarnation for table in other.tables.values()}
    return [
        each
        for _, table in sorted(keyspace.tables.items())
        if table.incarnation not in kept
        for each in (table, *(view.table for view in table.views.values()))
    ]


def _change(old: object, new: object) -> str:
    return "" if old == new else "CREATED" if old is None else "DROPPED" if new is None else "UPDATED"
