"""The table of the admin port's routes: for each its methods, path, required permissions, body and handler."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from ourodb.backup.load.messages import Begin, Roles
from ourodb.backup.merge.receiver import MergeReceiver
from ourodb.backup.taking.cut import CutRequest
from ourodb.backup.taking.schedule import Wanted
from ourodb.base.addresses import host_and_port
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.server.admin import bodies, clock, operations, ranges, repair, status, storage, upgrade
from ourodb.server.admin.backup_routes import BackupRoutes, NewRun, Probe, Run, RunEnd, RunFile, RunJob
from ourodb.server.admin.changes import changes
from ourodb.server.admin.handover import Handovers
from ourodb.server.admin.promotion_routes import Promote
from ourodb.server.admin.readiness import Readiness
from ourodb.server.admin.reports import Reports
from ourodb.server.admin.restore_routes import RestoreEnd, RestoreRoutes
from ourodb.server.admin.snapshot_routes import SnapshotRoutes
from ourodb.server.net import page
from ourodb.server.net.admin import Kind, Reply, Route, answered
from ourodb.server.net.gate import LOGIN, METRICS, MONITOR, NOTHING, OPERATE, READ, READY, RESTORE, SUPERUSER
from ourodb.server.net.peers import PeerTransport

PAGE: Final = [Route("GET", path, MONITOR, None, page.serve, Kind.RAW) for path in page.FILES]


def route_table(
    node: Member,
    transport: PeerTransport,
    reports: Reports,
    snapshots: SnapshotRoutes,
    backups: BackupRoutes,
    restores: RestoreRoutes,
    merges: MergeReceiver,
    handovers: Handovers,
    readiness: Readiness,
    *,
    report_status: Callable[[bodies.Scope], Reply],
    metrics: Callable[[], Callable[[], bytes]],
    on_leave: Callable[[], None],
) -> list[Route]:
    """Return all routes of a member. ``on_leave`` is called when an operator asks it to decommission itself."""

    def decommission(asked: bodies.Removal) -> Awaitable[Reply]:
        if node.peers.me in asked.numbers(node.peers.me):
            on_leave()
        return answered(partial(operations.remove, is_dead=False), node, asked)

    faults = partial(_make_faults, node, transport) if node.config.faults == "on" else None
    return [
        *PAGE,
        Route("GET", READY, NOTHING, None, readiness.respond, Kind.RAW),
        Route("GET", METRICS, MONITOR, None, metrics, Kind.METRICS),
        Route("GET POST", "/status", MONITOR, bodies.Scope, report_status),
        Route("GET POST", "/ring", MONITOR, bodies.Lookup, partial(status.ring_report, node)),
        Route("GET POST", "/ranges", MONITOR, bodies.Ranges, reports.ranges),
        Route("GET POST", "/tables", MONITOR, bodies.Scope, reports.tables),
        Route("GET", "/old-tables", MONITOR, None, reports.old_tables),
        Route("GET", "/uncompiled", MONITOR, None, reports.uncompiled),
        Route("GET POST", "/overview", MONITOR, bodies.Extras, reports.overview),
        Route("GET", "/gossip", MONITOR, None, partial(status.gossip_report, node)),
        Route("GET", "/metadata", MONITOR, None, partial(status.metadata_report, node)),
        Route("GET", "/moves", MONITOR, None, partial(status.moves_report, node)),
        Route("GET", "/operations", MONITOR, None, partial(operations.operations_report, node)),
        Route("GET", "/servers", MONITOR, None, handovers.report_servers),
        Route("GET", "/promote", MONITOR, None, backups.promotions.report),
        Route("GET", "/storage", MONITOR, None, partial(storage.storage_report, node)),
        Route("GET", "/stopping", MONITOR, None, readiness.report_stopping),
        Route("GET", "/heal", MONITOR, None, partial(operations.healing_report, node)),
        Route("GET", "/clock", MONITOR, None, partial(clock.clock_report, node)),
        Route("GET", "/upgrade", MONITOR, None, partial(upgrade.upgrade_report, node)),
        Route("GET", "/repair", MONITOR, None, partial(repair.repairs_report, node)),
        Route("GET", "/snapshots", MONITOR, None, snapshots.report),
        Route("GET", "/slow", READ, None, reports.slow),
        Route("GET", "/sessions", READ, None, reports.sessions.report),
        Route("GET", "/changes", LOGIN, None, partial(changes, node), Kind.STREAM),
        Route("POST", "/handover", OPERATE, bodies.Handover, handovers.begin),
        Route("POST", "/servers", OPERATE, bodies.Servers, handovers.choose_servers),
        Route("POST", "/lead", OPERATE, bodies.Lead, _awaited(ranges.lead, node)),
        Route("POST", "/move", OPERATE, bodies.Move, _awaited(ranges.move, node)),
        Route("POST", "/split", OPERATE, bodies.Split, _awaited(ranges.split, node)),
        Route("POST", "/merge", OPERATE, bodies.Merge, _awaited(ranges.merge, node)),
        Route("POST", "/metadata/recover", OPERATE, bodies.Recovery, partial(operations.recover, node)),
        Route("POST", "/decommission", OPERATE, bodies.Removal, decommission),
        Route("POST", "/remove", OPERATE, bodies.Removal, _awaited(operations.remove, node)),
        Route("POST", "/cancel", OPERATE, bodies.Removal, _awaited(operations.cancel, node)),
        Route("POST", "/heal", OPERATE, bodies.Healing, _awaited(operations.heal, node)),
        Route("POST", "/clock", OPERATE, bodies.Clock, _awaited(clock.accept_step, node)),
        Route("POST", "/upgrade", OPERATE, bodies.Upgrade, _awaited(upgrade.finish_upgrade, node)),
        Route("POST", "/repair", OPERATE, bodies.Scope, partial(repair.repair, node)),
        Route("POST", "/rebalance", OPERATE, None, _awaited(operations.rebalance, node)),
        Route("POST", "/views/verify", OPERATE, bodies.Scope, _awaited(operations.verify_views, node)),
        Route("POST", "/faults", OPERATE, bodies.Faults, faults),
        Route("POST", "/snapshot", OPERATE, bodies.Snapshot, snapshots.take),
        Route("POST", "/snapshots/delete", OPERATE, bodies.Snapshot, snapshots.delete),
        Route("POST", "/user", SUPERUSER, bodies.User, _awaited(operations.add_user, node)),
        # No permission of CQL covers PostgreSQL's rows.
        Route("POST", "/storage", SUPERUSER, bodies.Storage, _awaited(storage.set_storage, node)),
        Route("GET", "/hot-rows", SUPERUSER, None, reports.hot_rows),
        Route("GET", "/range-keys", SUPERUSER, None, reports.range_keys.report),
        # A backup is the right to read everything.
        Route("POST", "/backup/begin", SUPERUSER, NewRun, backups.begin),
        Route("POST", "/backup/cut", SUPERUSER, CutRequest, backups.cut),
        Route("POST", "/backup/job", SUPERUSER, RunJob, backups.relay_job, Kind.LARGE),
        Route("GET", "/backup/file", SUPERUSER, RunFile, backups.file, Kind.FILE),
        Route("POST", "/backup/current", SUPERUSER, Run, backups.current),
        Route("POST", "/backup/lineage", SUPERUSER, None, backups.lineage),
        Route("POST", "/backup/end", SUPERUSER, RunEnd, backups.end),
        Route("POST", "/backup/schedule", SUPERUSER, Wanted, backups.set_schedule),
        Route("POST", "/backup/alive", SUPERUSER, Run, backups.heartbeat),
        Route("POST", "/backup/probe", SUPERUSER, Probe, backups.probe),
        Route("POST", "/promote", SUPERUSER, Promote, backups.promotions.promote),
        Route("POST", "/restore/begin", SUPERUSER, Begin, restores.begin, Kind.UPLOAD),
        Route("POST", "/restore/state", SUPERUSER, None, restores.receiver.state),
        Route("POST", "/restore/work", SUPERUSER, None, restores.receiver.work),
        Route("POST", "/restore/piece", SUPERUSER, bytes, restores.piece, Kind.UPLOAD),
        Route("POST", "/restore/file", SUPERUSER, bytes, restores.file, Kind.UPLOAD),
        Route("POST", "/restore/access", SUPERUSER, Roles, restores.access, Kind.UPLOAD),
        Route("POST", "/restore/cancel", SUPERUSER, RestoreEnd, restores.cancel),
        Route("POST", "/restore/seen", SUPERUSER, RestoreEnd, restores.seen),
        Route("POST", "/restore/keyspace", RESTORE, bytes, _awaited(merges.bring_keyspace), Kind.UPLOAD),
        Route("POST", "/restore/rows", RESTORE, bytes, _awaited(merges.write_rows), Kind.UPLOAD),
    ]


def _awaited(handler: Callable[..., None], *first: object) -> Callable[..., Awaitable[Reply]]:
    """Adapt a handler that responds through a callback."""
    return lambda *body: answered(partial(handler, *first, *body))


def _make_faults(node: Member, transport: PeerTransport, asked: bodies.Faults) -> Reply:
    """Cut this node off from others; for tests and demonstrations."""
    try:
        transport.cut_off([host_and_port(text) for text in asked.cut])
    except ValueError as error:
        raise InvalidRequest(f"'{error}' isn't ADDRESS:PEER-PORT") from None
    node.foundation.detours.barred = frozenset(() if asked.detours else transport.cut)
    return {"cut": [f"{host}:{port}" for host, port in transport.cut]}
