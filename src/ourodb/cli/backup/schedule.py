"""``ouro backup TARGET --every``, and the two jobs that nodes run for a schedule.

Any node may come to lead the metadata log, or to upload. So before the command sets a schedule, all live nodes prove
that the address means the same place to them: one writes a probe there, and then each lists and reads it, and writes
and deletes a file of its own.
"""

from __future__ import annotations

import secrets
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, Literal
from uuid import UUID

import msgspec

from ourodb.backup.runner.cluster import Cluster
from ourodb.backup.runner.runner import run_backup
from ourodb.backup.targets.ownership import Lineage, check_continues, note_owner, owner_of
from ourodb.backup.targets.publication import check_owner
from ourodb.backup.targets.target import Missing, Target, TargetError
from ourodb.base import limits
from ourodb.cli.backup.reports import last_copies
from ourodb.cli.output import nodes_are, say_json, say_result
from ourodb.client.admin import AdminError, call
from ourodb.client.credentials import current
from ourodb.cluster.metadata.backups import Schedule
from ourodb.errors import OuroError
from ourodb.server.admin.backups import duration_text

PROBES: Final = "probes"
"""Folder in the target."""
POLL_SECONDS: Final = 0.2
SAME_PLACE: Final = (
    "a schedule needs a folder that all nodes share, such as one on NFS, or an address such as s3://..."
)


class Probe(msgspec.Struct, frozen=True):
    """The request of ``ouro backup-probe``.

    Attributes:
        path: of the probe in the target.
        lineage: the cluster's; None from an older release.
        takes_over: the operator gives the target to this copy of the cluster.
    """

    step: Literal["write", "check", "claim", "delete"]
    target: str
    path: str
    cluster_id: UUID
    lineage: Lineage | None = None
    takes_over: bool = False


class Scheduled(msgspec.Struct, frozen=True):
    """The request of ``ouro backup-scheduled``.

    Attributes:
        admin, key: the way to the admin port of the job's node.
    """

    admin: str
    key: str
    run: int
    schedule: Schedule


def set_schedule(
    addresses: Sequence[str],
    target: str,
    every_s: int,
    keep_s: int,
    without: Sequence[str],
    rate: int,
    *,
    as_json: bool,
    takes_over: bool = False,
) -> None:
    """Have the cluster back itself up, beginning now. Raises AdminError or OuroError, and then nothing has changed."""
    place, cluster = Target(target), Cluster(addresses)
    address = place.address if place.has_scheme else f"file://{place.address}"
    wanted = {"target": address, "every_s": every_s, "keep_s": keep_s, "without": list(without), "rate": rate}
    cluster.ask("/backup/schedule", {**wanted, "check_only": True})
    down = _prove(cluster, address, None if place.has_scheme else place, takes_over)
    former = cluster.ask("/backup/schedule", wanted)["former"]
    kept = f"keeps each for {duration_text(keep_s)}" if keep_s else "prunes none, unless you add --keep"
    lines = [
        f"The cluster takes a backup to {address} every {duration_text(every_s)}, and {kept}.",
        "The first one begins now; ouro status shows how old the last one is.",
    ]
    if former not in (None, address):
        lines.append(f"It takes no more to {former}; those that are there stay.")
    if down:
        lines.append(f"! {nodes_are(down)} down, and couldn't try the target")
    say_result({"schedule": wanted, "former": former, "untried": down}, *lines, as_json=as_json)


def remove_schedule(addresses: Sequence[str], *, as_json: bool) -> None:
    """Stop the scheduled backups, and the one under way. Raises AdminError."""
    former = Cluster(addresses).ask("/backup/schedule", {"every_s": 0})["former"]
    text = f"The cluster takes no more backups to {former}; those that are there stay."
    if former is None:
        text = "The cluster had no schedule of backups."
    say_result({"schedule": None, "former": former}, text, as_json=as_json)


def _prove(cluster: Cluster, address: str, here: Target | None, takes_over: bool) -> list[int]:
    """Have all live nodes try the target, and return those that are down. Raises AdminError or TargetError.

    Args:
        here: the folder of this machine that the operator has named, if so.
    """
    status = call(cluster.address, "/status", who=cluster.who)
    members = status["members"]
    first = [one["id"] for one in members if one["is_this_node"]]
    path, cluster_id = f"{PROBES}/{secrets.token_hex(8)}", UUID(status["cluster_id"])
    probe = Probe("write", address, path, cluster_id, cluster.lineage(), takes_over)
    _have_run(cluster, first, probe)
    try:
        if here is not None and path not in here.list(PROBES):
            raise TargetError(f"node {first[0]} has another {here.address} than this machine; {SAME_PLACE}")
        live = [one["id"] for one in members if one["state"] == "UP"]
        _have_run(cluster, live, Probe("check", address, path, cluster_id))
        if probe.lineage is not None and takes_over:
            _have_run(cluster, first, msgspec.structs.replace(probe, step="claim"))
    finally:
        with suppress(AdminError):
            _have_run(cluster, first, Probe("delete", address, path, cluster_id))
    return [one["id"] for one in members if one["state"] != "UP"]


def _have_run(cluster: Cluster, nodes: Sequence[int], probe: Probe) -> None:
    """Have these nodes take a step, all at a time. Raises AdminError with the first failure."""
    job, until = msgspec.to_builtins(probe), time.monotonic() + limits.BACKUP_PROBE_SECONDS_MAX
    while True:
        reports = {node: cluster.ask("/backup/probe", {"node": node, "job": job}) for node in nodes}
        for node, report in reports.items():
            if report["state"] == "failed":
                raise AdminError(f"node {node} can't use the target: {report['error']}")
        nodes = [node for node, report in reports.items() if report["state"] == "running"]
        if not nodes:
            return
        if time.monotonic() > until:
            raise AdminError(f"{probe.target} doesn't answer node {nodes[0]}; check the network")
        time.sleep(POLL_SECONDS)


def run_probe() -> int:
    """Take the step that standard input describes, and return the exit code."""
    return _as_job(lambda request: take_step(msgspec.json.decode(request, type=Probe)))


def take_step(probe: Probe) -> dict[str, Any]:
    """Take one step of the proof on this machine. Raises TargetError."""
    target = Target(probe.target)
    if probe.step == "write":
        _check_may_write(target, probe)
        target.put(probe.path, probe.path.encode())
    elif probe.step == "check":
        try:
            is_there = probe.path in target.list(PROBES) and target.get(probe.path) == probe.path.encode()
        except Missing:
            is_there = False
        if not is_there:
            raise TargetError(
                f"it doesn't find at {target.address} what another node wrote there; {SAME_PLACE}"
            )
        own = f"{probe.path}-{secrets.token_hex(8)}"
        target.put(own, b"")
        target.delete(own)
    elif probe.step == "claim" and probe.lineage is not None:
        note_owner(target, probe.lineage)
    else:
        target.delete(probe.path)
    return {}


def _check_may_write(target: Target, probe: Probe) -> None:
    """Refuse the target of another cluster or branch. The last run may be stale here; each backup checks it."""
    check_owner(target, probe.cluster_id)
    owner, lineage = owner_of(target), probe.lineage
    if lineage is not None and not probe.takes_over and lineage.branch != owner.branch:
        check_continues(target, owner, lineage)


def run_scheduled() -> int:
    """Take the backup that standard input describes, and return the exit code."""
    return _as_job(lambda request: _back_up(msgspec.json.decode(request, type=Scheduled)))


def _back_up(request: Scheduled) -> dict[str, Any]:
    current.key, schedule = request.key, request.schedule
    outcome = run_backup(
        [request.admin],
        schedule.target,
        run=request.run,
        keep_s=schedule.keep_s,
        without=schedule.without,
        rate=schedule.rate,
    )
    return {"warnings": [*outcome.warnings, *(last_copies(outcome.pruned) if outcome.pruned else ())]}


def _as_job(work: Callable[[bytes], dict[str, Any]]) -> int:
    """Give the work its request, and print its result or its error as ``backup.jobs`` reads them."""
    try:
        say_json(work(sys.stdin.buffer.read()))
    except (OuroError, AdminError, msgspec.MsgspecError) as error:
        say_json({"error": str(error)})
        return 1
    return 0
