"""Shows and sets how the cluster stores PostgreSQL's data: the length of the history, and the number of copies.

Both are options of PostgreSQL's keyspace, so a change is the one that CQL's ``ALTER KEYSPACE`` makes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

from ourodb.backup.plan.locations import as_requested
from ourodb.base import limits
from ourodb.cluster.metadata.history import retention_s
from ourodb.cluster.metadata.submissions import Applied
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.model import Member as Located
from ourodb.cluster.topology.ranges import Range
from ourodb.cluster.topology.strategies import parts_of
from ourodb.cql.schema.changes import AlterKeyspace
from ourodb.cql.schema.keyspaces import NETWORK_TOPOLOGY, SIMPLE, centers_with_replicas, copies
from ourodb.cql.schema.model import Keyspace, Replication
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member
from ourodb.query.analysis.ddl_keyspaces import FACTOR
from ourodb.query.analysis.ddl_locations import check_leaders_have_replicas
from ourodb.query.analysis.ddl_sharding import HISTORY_MOST
from ourodb.server.admin import bodies
from ourodb.server.admin.answers import OnAnswer
from ourodb.server.admin.backups import duration_text

USUAL_COPIES: Final = 3
"""The default, and the fewest with which a range survives the loss of one."""


def storage_report(node: Member) -> dict[str, Any]:
    """Return the settings, and how many ranges are still to get their copies.

    ``kept_history_s`` exceeds ``history_s`` under a schedule of backups. ``down`` names the members that are down.
    """
    view = node.view
    keyspace = _keyspace(view)
    ranges = [one for one in view.ranges.values() if one.keyspace == POSTGRES_KEYSPACE]
    members = [member for member in view.members.values() if member.tokens]
    pending = [one for one in ranges if not _has_its_copies(one, keyspace, members)]
    return {
        "history_s": keyspace.history_seconds,
        "kept_history_s": retention_s(view, keyspace),
        "copies": _total(keyspace.replication),
        "data_centers": centers_with_replicas(keyspace.replication),
        "machines": len({member.host for member in members}),
        "ranges": len(ranges),
        "pending": len(pending),
        "moving": sum(bool(one.target_replicas) for one in pending),
        "down": [id for id in view.members if not node.peers.up.get(id)],
    }


def set_storage(node: Member, asked: bodies.Storage, done: OnAnswer) -> None:
    """Change one setting or both, and respond once the live members have the change. Replicas move afterwards."""
    keyspace = _keyspace(node.view)
    if asked.history_s is None and asked.copies is None:
        raise InvalidRequest('"history_s" or "copies" is required')
    if asked.history_s is not None and not limits.SEAT_HISTORY_S_MIN <= asked.history_s <= HISTORY_MOST:
        raise InvalidRequest(
            f"the history must be between {duration_text(limits.SEAT_HISTORY_S_MIN)} and {duration_text(HISTORY_MOST)}"
        )
    replication = None if asked.copies is None else _replication(node.view, keyspace, asked.copies)
    change = AlterKeyspace(
        POSTGRES_KEYSPACE,
        None if replication is None else replication.strategy,
        None if replication is None else dict(replication.options),
        history_seconds=asked.history_s,
    )

    def applied(outcome: Applied | OuroError) -> None:
        done(outcome if isinstance(outcome, OuroError) else storage_report(node))

    node.metadata.submit(change, applied)


def _keyspace(view: ClusterView) -> Keyspace:
    if POSTGRES_KEYSPACE not in view.schema.keyspaces:
        raise InvalidRequest("this cluster has no PostgreSQL yet; start a node with --postgres")
    return as_requested(view, POSTGRES_KEYSPACE)


def _total(replication: Replication) -> int:
    return sum(map(copies, replication.options.values()))


def _has_its_copies(one: Range, keyspace: Keyspace, members: Sequence[Located]) -> bool:
    """Whether each zone has as many replicas of the range as its rule asks for, or as the zone has members."""
    zones = parts_of(keyspace.rule_at(one.start).replication, members)
    wanted = [min(zone.copies, len(zone.members)) for zone in zones]
    held = [sum(member.id in one.nodes for member in zone.members) for zone in zones]
    return held == wanted and sum(held) == len(one.nodes)


def _replication(view: ClusterView, keyspace: Keyspace, wanted: int | Mapping[str, int]) -> Replication:
    """Return the replication for a number of copies in all, or for one in each data centre."""
    hosts = {(member.data_center, member.host) for member in view.members.values() if member.tokens}
    machines = Counter(center for center, _ in hosts)
    if isinstance(wanted, int):
        # One number would silently let the data leave the data centres that the operator has chosen.
        if centers := centers_with_replicas(keyspace.replication):
            if len(centers) > 1 or len(machines) > 1:
                present = ",".join(f"{center}={count}" for center, count in centers.items())
                raise InvalidRequest(f"the copies are set for each data centre; name them, as in {present}")
            return _replication(view, keyspace, dict.fromkeys(centers, wanted))
        _check_count(wanted, len(hosts), "the cluster")
        return Replication(SIMPLE, {FACTOR: str(wanted)})
    if not wanted:
        raise InvalidRequest('"copies" names no data centre')
    for center, count in wanted.items():
        if center not in machines:
            raise InvalidRequest(
                f"there is no data centre {center}; the cluster has {', '.join(sorted(machines))}"
            )
        _check_count(count, machines[center], center)
    replication = Replication(NETWORK_TOPOLOGY, {center: str(wanted[center]) for center in sorted(wanted)})
    check_leaders_have_replicas(replication, keyspace.leaders, keyspace.spans)
    return replication


def _check_count(count: int, machines: int, where: str) -> None:
    """Further copies would share a machine, and be lost together. The default passes, since clusters grow into it."""
    if count < 1:
        raise InvalidRequest(f"{where} needs at least one copy")
    if count > max(machines, USUAL_COPIES):
        raise InvalidRequest(
            f"{count} copies need {count} machines, and {where} has {machines}; add the others first"
        )
