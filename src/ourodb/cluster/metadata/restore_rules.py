"""The part of the metadata state machine that restores tables from a backup.

``BeginRestore`` *reserves* an incarnation for each table. These are in no schema, so nothing reads, writes, streams or
repairs them. Each node loads the rows of the positions that it holds, and keeps whatever it has loaded until the end.
It then says so (``NodeLoaded``), with a digest of these positions. A split changes no digest, and a move only those of
the nodes that it concerns. ``FinishRestore`` is one schema change that puts all tables into their keyspaces. It is
accepted only if these hold:

- On the ring, no move is under way, and every replica has loaded what it holds now. A read at ONE may ask any of them.
- With leaders, a majority of each range's replicas has. Each of the others fetches the range before it serves the
  tables (``replication.replica.loaded``).

Meanwhile a schema change is refused if the restore couldn't end after it, or would drop a table that the operator
wasn't told of. DROP KEYSPACE cancels the restore.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Final

import msgspec

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata import rule_levels, standby_rules
from ourodb.cluster.metadata.commands import BeginRestore, CancelRestore, FinishRestore, NodeLoaded
from ourodb.cluster.metadata.restore_state import Ended, Restore, Restores, Source
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.raft.leadership import majority
from ourodb.cql.auth.changes import follow_schema, without_stray_grants
from ourodb.cql.schema.changes import SchemaChangeEvent
from ourodb.cql.schema.definitions import keyspace_of
from ourodb.cql.schema.evolution import with_redefinitions
from ourodb.cql.schema.model import Keyspace, Schema, frozen_map
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.cql.schema.replacement import OTHER_NAME, combined, displaced, events_between, installed
from ourodb.errors import InvalidRequest
from ourodb.storage.spans import joined
from ourodb.storage.tokens import PositionRange

Holdings = dict[str, list[PositionRange]]
"""The positions that one node holds, by keyspace."""

CANCEL: Final = "ouro restore --cancel gives it up"


def begun(view: ClusterView, command: BeginRestore) -> ClusterView:
    """The view with a new restore, whose keyspaces exist.

    Raises:
        InvalidRequest: another one is under way, or this one couldn't end.
    """
    if view.restores.run is not None:
        raise InvalidRequest(f"another restore is under way, from {view.restores.run.target}; {CANCEL}")
    schema, dropped = view.schema, []
    for source, definition in zip(command.keyspaces, command.definitions, strict=True):
        present, restored = schema.keyspaces.get(source.keyspace), keyspace_of(definition)
        if present is None:
            raise InvalidRequest(f"keyspace {source.keyspace} was dropped as the restore began; try again")
        is_exact = command.replaces and source.is_whole
        names = displaced(present, restored, is_exact=is_exact)
        if names and not command.replaces:
            beside = f"restore it beside that with --table {source.source}.{source.tables[names[0]]}=NEW"
            raise InvalidRequest(
                f"the cluster has a table {source.keyspace}.{names[0]}; put the backup's in its place with --replace,"
                f" or {OTHER_NAME.format(source.source) if source.is_whole else beside}, or add its rows with --merge"
            )
        combined(present, restored, is_exact=is_exact)
        dropped += [f"{source.keyspace}.{name}" for name in names]
    run = Restore(
        view.epoch + 1,
        command.target,
        command.at_us,
        command.keyspaces,
        command.definitions,
        schema.next_incarnation,
        command.is_relayed,
        command.replaces,
        tuple(dropped),
    )
    _check_room(schema, run)
    return replace(
        view,
        schema=replace(schema, next_incarnation=run.reserved.stop),
        restores=Restores(run, view.restores.last),
        feature_level=max(view.feature_level, rule_levels.BACKUPS),
    )


def loaded(view: ClusterView, command: NodeLoaded) -> ClusterView:
    """The view with what a node says it has loaded; unchanged if that restore is over."""
    run = view.restores.run
    if run is None or run.id != command.restore or dict(run.loaded).get(command.node, b"") == command.digest:
        return view
    said = {**dict(run.loaded), command.node: command.digest}
    run = msgspec.structs.replace(run, loaded=tuple(pair for pair in sorted(said.items()) if pair[1]))
    return replace(view, restores=Restores(run, view.restores.last))


def cancelled(view: ClusterView, command: CancelRestore) -> ClusterView:
    """The view without the restore. Its incarnations are never used, and the nodes delete their rows."""
    run = _running(view, command.restore)
    return replace(view, restores=_ended(run, command.at_us, command.reason))


def finished(view: ClusterView, command: FinishRestore) -> tuple[ClusterView, tuple[SchemaChangeEvent, ...]]:
    """The view with the restored tables, and the events for clients.

    Raises:
        InvalidRequest: the restore is over, or rows are missing.
    """
    run = _running(view, command.restore)
    if is_moving(view, run) or needed(view, run, lacking(view, run)):
        raise InvalidRequest("the restore can't end yet: not all nodes have loaded their rows")
    stamp_us = view.timeline.timestamp_at(command.at_us)
    if stamp_us <= run.at_us:
        # Ranges stamp their writes later than this entry (``history``), and so later than the restored rows.
        raise InvalidRequest("the restore can't end before its moment")
    epoch, at_us = view.epoch + 1, command.at_us
    incarnations: dict[str, dict[str, int]] = {source.keyspace: {} for source in run.keyspaces}
    for incarnation, (source, name) in run.tables():
        incarnations[source.keyspace][name] = incarnation
    schema = view.schema
    events: list[SchemaChangeEvent] = []
    for source, definition in zip(run.keyspaces, run.definitions, strict=True):
        before = schema.keyspaces[source.keyspace]
        both = _combined(before, run, source, definition)
        schema = installed(schema, both, incarnations[source.keyspace], epoch, stamp_us)
        events += events_between(before, schema.keyspaces[source.keyspace])
    schema = with_redefinitions(view.schema, replace(schema, epoch=schema.epoch + 1), epoch)
    access = follow_schema(view.access, view.schema, schema)
    view = replace(view, schema=schema, access=access, restores=_ended(run, at_us))
    return standby_rules.after_restore(view, run), tuple(events)


def after_change(view: ClusterView, schema: Schema) -> Restores:
    """The restores after a change of the view's schema.

    Raises:
        InvalidRequest: the restore under way couldn't end as it was begun.
    """
    run, last = view.restores.run, view.restores.last
    if run is None:
        if last is not None and not last.is_seen and _loses_rows(view.schema, schema, last):
            return view.restores.seen(last.id)
        return view.restores
    for source in run.keyspaces:
        if source.keyspace not in schema.keyspaces:
            return _ended(run, 0, f"keyspace {source.keyspace} was dropped")
    try:
        for source, definition in zip(run.keyspaces, run.definitions, strict=True):
            before, after = view.schema.keyspaces[source.keyspace], schema.keyspaces[source.keyspace]
            if after.tables is not before.tables or after.types is not before.types:
                _combined(after, run, source, definition)
        _check_room(schema, run)
    except InvalidRequest as error:
        reason = error.message.partition("; ")[0]
        raise InvalidRequest(
            f"This change has to wait for the restore that is under way: {reason}; {CANCEL}"
        ) from error
    return view.restores


def with_real_grants(view: ClusterView) -> ClusterView:
    """The view with only the grants on what exists, or comes with the restore under way."""
    run = view.restores.run
    coming = {one.name: one for one in map(keyspace_of, () if run is None else run.definitions)}
    access = without_stray_grants(view.access, (view.schema, Schema(keyspaces=frozen_map(coming))))
    return view if access is view.access else replace(view, access=access)


def _loses_rows(before: Schema, after: Schema, last: Ended) -> bool:
    """Whether a change drops or truncates a table that was restored."""
    for source in last.keyspaces:
        for name in source.tables:
            old, new = before.table(source.keyspace, name), after.table(source.keyspace, name)
            if old is None or new is None or old.incarnation != new.incarnation:
                return True
    return any(source.keyspace not in after.keyspaces for source in last.keyspaces)


def _combined(present: Keyspace, run: Restore, source: Source, definition: bytes) -> Keyspace:
    restored, is_exact = keyspace_of(definition), run.replaces and source.is_whole
    dropped = frozenset(run.dropped)
    for name in displaced(present, restored, is_exact=is_exact):
        if f"{present.name}.{name}" not in dropped:
            raise InvalidRequest(f"it would drop the table {present.name}.{name}")
    return combined(present, restored, is_exact=is_exact)


def _check_room(schema: Schema, run: Restore) -> None:
    dropped = frozenset(run.dropped)
    count = len(run.reserved) + sum(
        f"{keyspace.name}.{name}" not in dropped
        for keyspace in schema.keyspaces.values()
        if not is_system_keyspace(keyspace.name)
        for name in keyspace.tables
    )
    if count > limits.TABLES_MAX:
        raise InvalidRequest(
            f"there can't be more than {limits.TABLES_MAX} tables, and there would be {count}"
        )


def _running(view: ClusterView, number: int) -> Restore:
    run = view.restores.run
    if run is None or run.id != number:
        raise InvalidRequest("that restore is over")
    return run


def _ended(run: Restore, at_us: int, error: str = "") -> Restores:
    return Restores(None, Ended(run.id, run.target, run.keyspaces, at_us, error, run.replaces, run.dropped))


# Who has to load what


def holders(view: ClusterView, keyspace: Keyspace) -> dict[NodeId, list[PositionRange]]:
    """The positions of a keyspace that each node holds, or is about to hold."""
    spans: defaultdict[NodeId, list[PositionRange]] = defaultdict(list)
    if keyspace.has_leaders:
        for one in view.ranges.values():
            for node in one.holders if one.keyspace == keyspace.name else ():
                spans[node].append((one.start, one.end))
    else:
        for placement in view.placements(keyspace):
            for start, end, replicas in () if placement is None else placement.ranges():
                for node in replicas.nodes:
                    spans[node].append((start, end))
    return {node: joined(spans[node]) for node in sorted(spans)}


def holdings(view: ClusterView, run: Restore) -> dict[NodeId, Holdings]:
    """What each node has to load."""
    found: defaultdict[NodeId, Holdings] = defaultdict(dict)
    for source in run.keyspaces:
        if source.tables:
            for node, spans in holders(view, view.schema.keyspaces[source.keyspace]).items():
                found[node][source.keyspace] = spans
    return dict(sorted(found.items()))


def digest_of(held: Holdings) -> bytes:
    """What a node says once it has loaded these positions."""
    return hashlib.blake2b(msgspec.msgpack.encode(held), digest_size=16).digest()


def lacking(view: ClusterView, run: Restore, held: Mapping[NodeId, Holdings] | None = None) -> list[NodeId]:
    """The nodes that haven't said that they have loaded what they hold now.

    Args:
        held: the ``holdings``, if the caller has them.
    """
    held = holdings(view, run) if held is None else held
    said = dict(run.loaded)
    return [node for node, spans in held.items() if said.get(node) != digest_of(spans)]


def needed(view: ClusterView, run: Restore, absent: Collection[NodeId]) -> list[NodeId]:
    """Of some nodes that have loaded nothing, those without which the restore can't end."""
    found: set[NodeId] = set()
    for keyspace in _keyspaces(view, run) if absent else ():
        if not keyspace.has_leaders:
            found.update(node for node in holders(view, keyspace) if node in absent)
        for one in view.ranges.values():
            for nodes in (one.nodes, one.final_replicas) if one.keyspace == keyspace.name else ():
                if sum(node not in absent for node in nodes) < majority(nodes):
                    found.update(node for node in nodes if node in absent)
    return sorted(found)


def is_moving(view: ClusterView, run: Restore) -> bool:
    """Whether a move of the ring holds the restore up: its streams don't have the restored tables."""
    return view.move is not None and not all(keyspace.has_leaders for keyspace in _keyspaces(view, run))


def _keyspaces(view: ClusterView, run: Restore) -> list[Keyspace]:
    return [view.schema.keyspaces[source.keyspace] for source in run.keyspaces if source.tables]
