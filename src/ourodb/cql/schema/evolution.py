"""Applies one change to a schema.

``apply`` is a pure function: it uses no clock, no randomness and no set order. Every node that applies the same changes
to the same schema gets an equal schema, epoch and incarnations included.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from ourodb.cql.schema import changes
from ourodb.cql.schema.changes import Absent, Change, Outcome
from ourodb.cql.schema.definitions import restore_keyspace
from ourodb.cql.schema.difference import changed, difference
from ourodb.cql.schema.functions import create_aggregate, create_function, drop_aggregate, drop_function
from ourodb.cql.schema.indexes import create_index, drop_index
from ourodb.cql.schema.keyspaces import alter_keyspace, create_keyspace, drop_keyspace
from ourodb.cql.schema.model import Keyspace, Schema, with_entries
from ourodb.cql.schema.tables import (
    add_columns,
    alter_options,
    copy_table,
    create_table,
    drop_columns,
    drop_table,
    rename_columns,
    truncate_table,
)
from ourodb.cql.schema.user_types import add_field, create_type, drop_type, rename_fields
from ourodb.cql.schema.views import alter_view, create_view, drop_view
from ourodb.errors import InvalidRequest

_APPLIERS: dict[type[Change], Callable[[Schema, Any], Outcome]] = {
    changes.CreateKeyspace: create_keyspace,
    changes.CreateKeyspaceWithLeaders: create_keyspace,
    changes.AlterKeyspace: alter_keyspace,
    changes.DropKeyspace: drop_keyspace,
    changes.RestoreKeyspace: restore_keyspace,
    changes.CreateTable: create_table,
    changes.CopyTable: copy_table,
    changes.AddColumns: add_columns,
    changes.DropColumns: drop_columns,
    changes.RenameColumns: rename_columns,
    changes.AlterTableOptions: alter_options,
    changes.DropTable: drop_table,
    changes.TruncateTable: truncate_table,
    changes.CreateIndex: create_index,
    changes.DropIndex: drop_index,
    changes.CreateView: create_view,
    changes.AlterView: alter_view,
    changes.DropView: drop_view,
    changes.CreateType: create_type,
    changes.AddField: add_field,
    changes.RenameFields: rename_fields,
    changes.DropType: drop_type,
    changes.CreateFunction: create_function,
    changes.DropFunction: drop_function,
    changes.CreateAggregate: create_aggregate,
    changes.DropAggregate: drop_aggregate,
}


def apply(schema: Schema, change: Change) -> Outcome:
    """Return the schema after the change, and the events for clients, the statement's own event last.

    A change without effect (IF EXISTS, IF NOT EXISTS, unchanged options) returns ``schema`` itself and no events. Every
    other one increments the epoch.

    Raises:
        RequestError: the change doesn't fit the schema; with Cassandra's class and text.
    """
    try:
        after, events = _APPLIERS[type(change)](schema, change)
    except Absent as absent:
        if getattr(change, "if_exists", False):
            return schema, ()
        raise InvalidRequest(str(absent)) from None
    if after is schema:
        return schema, ()
    return replace(after, epoch=schema.epoch + 1), events


def with_redefinitions(before: Schema, after: Schema, epoch: int) -> Schema:
    """Return ``after`` with ``Keyspace.redefined_at`` set to ``epoch`` wherever something was changed or removed.

    Any keyspace can call a function, so a changed function counts for all keyspaces. A new keyspace counts as
    redefined: what was compiled earlier was meant for a dropped one of that name.
    """
    everywhere = not have_same_functions(before, after)
    found = changed(before, after)
    have_lost = {table.keyspace for table in found.old_tables}
    stamped = {}
    for new in after.keyspaces.values() if everywhere else found.new_keyspaces:
        old = before.keyspaces.get(new.name)
        at = epoch if everywhere or old is None or new.name in have_lost else old.redefined_at
        if new.redefined_at != at:
            stamped[new.name] = replace(new, redefined_at=at)
    return replace(after, keyspaces=with_entries(after.keyspaces, stamped)) if stamped else after


def have_same_functions(before: Schema, after: Schema) -> bool:
    """Whether all functions and aggregates that were there are still as they were."""
    for old in changed(before, after).old_keyspaces:
        new = after.keyspaces.get(old.name) or Keyspace(old.name, old.replication)
        if _has_lost(old.functions, new.functions) or _has_lost(old.aggregates, new.aggregates):
            return False
    return True


def _has_lost(old: Mapping[Any, object], new: Mapping[Any, object]) -> bool:
    """Whether any entry of ``old`` was removed or replaced in ``new``."""
    return old is not new and bool(difference(old.values(), new.values())[0])
