"""Turns an operator's requests for a restore into commands of the metadata log: its beginning, and its roles."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from ourodb.backup.load.messages import Begin, Begun, Roles, Wanted
from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.plan.locations import creation_of, options_of_backup, shards_of_backup
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.cluster.metadata import standby_rules
from ourodb.cluster.metadata.commands import (
    PROPOSAL_ID_BYTES,
    BeginRestore,
    ChangeAccess,
    Proposal,
    encode_proposal,
)
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.cluster.metadata.restore_rules import CANCEL
from ourodb.cluster.metadata.restore_state import Restore, Source
from ourodb.cluster.metadata.seat_rules import ONLY_WHOLE
from ourodb.cluster.metadata.submissions import Applied
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.auth.changes import RestoreRoles
from ourodb.cql.schema.changes import encode_change
from ourodb.cql.schema.definitions import keyspace_of
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member


def begin(node: Member, asked: Begin, done: Callable[[Begun | OuroError], None]) -> None:
    """Begin a restore, or join the same one, or only check that it could begin."""
    try:
        restored = [keyspace_of(wanted.definition) for wanted in asked.keyspaces]
        sources = tuple(map(_source, asked.keyspaces, restored))
        run = node.view.restores.run
        if run is not None:
            done(_joined(run, asked, sources))
            return
        _check(sources)
        _check_ring_is_past(node, asked, restored)
        command, warnings = _command(node, asked, sources, restored)
        warnings += _check_standby(node.view, sources)
        planned = carry_out(node.view, command)[0].restores.run
    except OuroError as error:
        done(error)
        return
    assert planned is not None
    created = tuple(one.name for one in restored if one.name not in node.view.schema.keyspaces)

    def applied(outcome: Applied | OuroError) -> None:
        if isinstance(outcome, OuroError):
            done(outcome)
            return
        # A small restore may be over by the time that all nodes have heard of it.
        for known in (outcome.view.restores.run, outcome.view.restores.last):
            if known is not None and known.id >= planned.id and known.keyspaces == sources:
                dropped = known.dropped if isinstance(known, Restore) else planned.dropped
                done(Begun(known.id, False, created, dropped, tuple(warnings)))
                return
        done(InvalidRequest("the restore ended as it began, and another one has taken its place"))

    if asked.check_only:
        done(Begun(0, False, created, planned.dropped, tuple(warnings)))
    else:
        node.metadata.submit_member(command, applied)


def _source(wanted: Wanted, keyspace: Keyspace) -> Source:
    tables = {name: wanted.tables.get(name, name) for name in sorted(keyspace.tables)}
    return Source(
        keyspace.name,
        wanted.source,
        wanted.backup,
        wanted.at_us,
        tables,
        wanted.is_whole,
        wanted.timeline,
        wanted.is_log_end,
        wanted.follow,
    )


def _joined(run: Restore, asked: Begin, sources: tuple[Source, ...]) -> Begun:
    """Raises InvalidRequest unless the request is that of the restore under way."""
    if (run.target, run.keyspaces, run.is_relayed, run.replaces) != (
        asked.target,
        sources,
        asked.is_relayed,
        asked.replace,
    ):
        names = ", ".join(source.keyspace for source in run.keyspaces)
        raise InvalidRequest(
            f"another restore is under way, of keyspace {names} from {run.target}; wait for its end, or {CANCEL}"
        )
    return Begun(run.id, is_joined=True, dropped=run.dropped)


def _check(sources: tuple[Source, ...]) -> None:
    if not sources:
        raise InvalidRequest("there is no keyspace to restore")
    name, count = Counter(source.keyspace for source in sources).most_common(1)[0]
    if count > 1:
        raise InvalidRequest(f"two keyspaces would be restored as {name}")


def _check_standby(view: ClusterView, sources: tuple[Source, ...]) -> list[str]:
    """Warn of what the restore does to a standby, or by making one. Raises InvalidRequest if it can't make one."""
    source = next((source for source in sources if source.keyspace == POSTGRES_KEYSPACE), None)
    if source is None:
        return []
    follow, standby, schedule = source.follow, view.standby, view.backups.schedule
    warnings = []
    if standby is not None and standby.is_fenced:
        warnings.append(
            "this cluster was the primary, and may have the only copy of commits that the new primary lacks; to keep"
            " them, run ouro restore --cancel before this ends, and then ouro snapshot"
        )
        if follow is None:
            warnings.append(
                "without --follow, this cluster takes writes again, beside the new primary, and loses its schedule of"
                " backups"
            )
    elif standby is not None and follow is None:
        warnings.append("without --follow, this cluster stops being a standby, and takes writes")
    if follow is None or schedule is None or not standby_rules.ends_schedule(view, follow.target):
        return warnings
    if standby is None and follow.timeline == timeline_of(view):
        raise InvalidRequest(
            f"this cluster is the primary that writes the change log in {follow.target}; name the cluster that is to"
            " be its standby with --into"
        )
    if standby is None and schedule.target != follow.target:
        raise InvalidRequest(
            f"this cluster writes a change log to {schedule.target}, which a standby cluster can't; end that first"
            " with ouro backup --every off"
        )
    return [*warnings, f"at its end this removes the cluster's schedule of backups to {schedule.target}"]


def _check_ring_is_past(node: Member, asked: Begin, restored: list[Keyspace]) -> None:
    """Raises InvalidRequest if restored rows would win over new writes.

    That can't happen with leaders, which stamp all writes after the restore's moment. On the ring the clocks decide. A
    backup's moment is no measure for these, since it is a timestamp of the ranges, and may be ahead by itself.
    """
    for wanted, keyspace in zip(asked.keyspaces, restored, strict=True):
        taken_us = min(wanted.at_us, wanted.ended_us or wanted.at_us)
        ahead_s = (taken_us - node.ports.clock.wall_us()) // MICROS
        present = node.view.schema.keyspaces.get(keyspace.name, keyspace)
        if ahead_s > limits.RESTORE_AHEAD_SECONDS_MAX and not present.has_leaders:
            raise InvalidRequest(
                f"the backup is from {ahead_s} seconds in the future by this cluster's clock, so the rows of keyspace"
                f" {keyspace.name} would win over new writes; set the clocks of all machines right, or wait, or name"
                " another backup with --backup, or only the other keyspaces with --keyspace"
            )


def _last_seat(node: Member, asked: Begin, sources: tuple[Source, ...]) -> int:
    """Return ``BeginRestore.seat``. Raises InvalidRequest if PostgreSQL's keyspace can't be restored so."""
    seat = 0
    for wanted, source in zip(asked.keyspaces, sources, strict=True):
        if POSTGRES_KEYSPACE not in (source.keyspace, source.source):
            continue
        if source.keyspace != source.source or not source.is_whole:
            raise InvalidRequest(ONLY_WHOLE)
        if node.view.schema.table(POSTGRES_KEYSPACE, POSTGRES_TABLE) is not None and not asked.replace:
            raise InvalidRequest(
                f"the cluster has PostgreSQL's data, in keyspace {POSTGRES_KEYSPACE}; put the backup's in their place"
                " with --replace, or name the other keyspaces with --keyspace"
            )
        seat = wanted.seat + limits.SEATS_UNKNOWN_MAX
    return seat


def _command(
    node: Member, asked: Begin, sources: tuple[Source, ...], restored: list[Keyspace]
) -> tuple[BeginRestore, list[str]]:
    """The command, and warnings. Raises what CREATE KEYSPACE would for a missing keyspace."""
    view, clock = node.view, node.ports.clock
    creations: list[bytes] = []
    warnings = []
    for wanted, keyspace in zip(asked.keyspaces, restored, strict=True):
        if keyspace.name in view.schema.keyspaces:
            if wanted.replication is not None:
                warnings.append(f"keyspace {keyspace.name} exists; its replication stays as it is")
            elif keyspace.name == POSTGRES_KEYSPACE and wanted.cluster_id not in (None, view.cluster_id):
                creations += map(encode_change, options_of_backup(keyspace, view))
            if keyspace.name != POSTGRES_KEYSPACE or not keyspace.spans:
                continue
            creation, remarks = shards_of_backup(keyspace, view)
        else:
            creation, remarks = creation_of(keyspace, wanted.replication, view, node.ports)
        warnings += remarks
        creations.append(encode_change(creation))
    definitions = tuple(wanted.definition for wanted in asked.keyspaces)
    command = BeginRestore(
        asked.target,
        clock.wall_us(),
        sources,
        definitions,
        tuple(creations),
        asked.is_relayed,
        asked.replace,
        _last_seat(node, asked, sources),
    )
    size = len(encode_proposal(Proposal(bytes(PROPOSAL_ID_BYTES), view.epoch, command)))
    if size > limits.RAFT_ENTRY_BYTES_MAX:
        raise InvalidRequest(
            f"the definitions of these tables take {size} bytes, and one restore can have"
            f" {limits.RAFT_ENTRY_BYTES_MAX}; restore fewer at a time, with --keyspace or --table"
        )
    return command, warnings


def bring_roles(node: Member, asked: Roles, done: Callable[[list[str] | OuroError], None]) -> None:
    """Create the roles that are missing, with their grants and memberships, all or none. ``done`` gets their names."""
    missing = tuple(role for role in asked.roles if role.name not in node.view.access.roles)
    names = [role.name for role in missing]
    new = frozenset(names)
    grants = tuple(grant for grant in asked.grants if grant[0] in new)
    node.metadata.submit_member(
        ChangeAccess(RestoreRoles(missing, grants)),
        lambda outcome: done(outcome if isinstance(outcome, OuroError) else names),
    )
