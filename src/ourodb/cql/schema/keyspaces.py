"""Changes of keyspaces. Each function takes (schema, change) and gives (schema, events); see ``evolution``."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from ourodb.base import limits
from ourodb.cql.schema import model
from ourodb.cql.schema.changes import (
    Absent,
    AlterKeyspace,
    CreateKeyspace,
    CreateKeyspaceWithLeaders,
    DropKeyspace,
    Outcome,
    SchemaChangeEvent,
)
from ourodb.cql.schema.model import GLOBAL, Keyspace, Replication, Schema, Sharding, frozen_map, without_entry
from ourodb.cql.schema.names import SYSTEM_KEYSPACES, check_keyspace_name
from ourodb.errors import AlreadyExists, InvalidRequest

SIMPLE: Final = "org.apache.cassandra.locator.SimpleStrategy"
NETWORK_TOPOLOGY: Final = model.NETWORK_TOPOLOGY
LOCAL: Final = "org.apache.cassandra.locator.LocalStrategy"


def copies(text: str) -> int:
    """The number of copies that an option asks for; "3/1" is three, of which one may be transient.

    Raises:
        ValueError: it isn't a number.
    """
    return int(text.partition("/")[0])


def centers_with_replicas(replication: Replication) -> dict[str, int]:
    """The number of replicas in each data centre that is sure to have some."""
    if replication.strategy != NETWORK_TOPOLOGY:
        return {}
    return {center: copies(text) for center, text in replication.options.items() if copies(text)}


def existing_keyspace(schema: Schema, name: str) -> Keyspace:
    """The keyspace that a change is about. Raises Absent."""
    if name not in schema.keyspaces:
        raise Absent(f"Keyspace '{name}' doesn't exist")
    return schema.keyspaces[name]


def check_room_for_keyspace(schema: Schema, name: str) -> None:
    """Raise InvalidRequest if users have as many keyspaces as they may."""
    if (
        len(schema.keyspaces) - sum(other in schema.keyspaces for other in SYSTEM_KEYSPACES)
        >= limits.KEYSPACES_MAX
    ):
        raise InvalidRequest(
            f"Cannot have more than {limits.KEYSPACES_MAX} keyspaces, aborting the creation of keyspace {name}"
        )


def create_keyspace(schema: Schema, change: CreateKeyspace | CreateKeyspaceWithLeaders) -> Outcome:
    check_keyspace_name(change.keyspace, InvalidRequest)
    if change.keyspace in schema.keyspaces:
        if change.if_not_exists:
            return schema, ()
        raise AlreadyExists(change.keyspace)
    check_room_for_keyspace(schema, change.keyspace)
    replication = Replication(change.strategy, frozen_map(change.replication))
    created = Keyspace(change.keyspace, replication, durable_writes=change.durable_writes)
    if isinstance(change, CreateKeyspaceWithLeaders):
        sharding = Sharding(change.by, change.key, change.at)
        created = replace(
            created,
            consistency=GLOBAL,
            sharding=sharding,
            history_seconds=change.history_seconds,
            takes_wishes=change.takes_wishes,
            leaders=change.leaders,
            spans=change.spans,
        )
    return schema.with_keyspace(created), (SchemaChangeEvent("CREATED", "KEYSPACE", change.keyspace),)


def alter_keyspace(schema: Schema, change: AlterKeyspace) -> Outcome:
    keyspace = existing_keyspace(schema, change.keyspace)
    altered = keyspace
    if change.strategy is not None and change.replication is not None:
        replication = Replication(change.strategy, frozen_map(change.replication))
        altered = replace(altered, replication=replication)
    for option in ("durable_writes", "history_seconds", "takes_wishes", "leaders", "spans"):
        if (value := getattr(change, option)) is not None:
            altered = replace(altered, **{option: value})
    if (change.leaders and not keyspace.has_leaders) or (
        change.spans and change.sharding != keyspace.sharding
    ):
        raise InvalidRequest(f"Keyspace '{keyspace.name}' was dropped and created anew meanwhile; try again")
    if keyspace.takes_wishes and not altered.takes_wishes:
        # Statements are compiled anew when their tables are other objects, and refused then.
        tables = {name: replace(table) for name, table in keyspace.tables.items()}
        altered = replace(altered, tables=frozen_map(tables))
    if altered == keyspace:
        return schema, ()
    return schema.with_keyspace(altered), (SchemaChangeEvent("UPDATED", "KEYSPACE", change.keyspace),)


def drop_keyspace(schema: Schema, change: DropKeyspace) -> Outcome:
    keyspace = existing_keyspace(schema, change.keyspace)
    events = [SchemaChangeEvent("DROPPED", "TABLE", keyspace.name, name) for name in sorted(keyspace.tables)]
    events += [SchemaChangeEvent("DROPPED", "TYPE", keyspace.name, name) for name in sorted(keyspace.types)]
    events.append(SchemaChangeEvent("DROPPED", "KEYSPACE", keyspace.name))
    return replace(schema, keyspaces=without_entry(schema.keyspaces, keyspace.name)), tuple(events)
