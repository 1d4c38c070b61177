"""Sets a schedule of backups, once the nodes have probed its target.

Any node may come to lead the metadata log, or to upload. So before the command sets a schedule, all live nodes prove
that the address means the same place to them: one writes a probe there, and then each lists and reads it, and writes
and deletes a file of its own.

Any node of a standby may come to replay. So before a restore with ``--follow``, all live nodes prove that they can read
its backup. They write nothing.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, Literal
from uuid import UUID

import msgspec

from ourodb.backup.clients import last_restored, lineage_of
from ourodb.backup.targets.encryption import Identities
from ourodb.backup.targets.ownership import Lineage, check_continues, note_owner, owner_of
from ourodb.backup.targets.publication import check_kind, check_may_take_over, check_owner, take_over
from ourodb.backup.targets.target import PROBES, Missing, Target, TargetError
from ourodb.base import limits
from ourodb.client.admin import AdminClient, AdminError
from ourodb.cluster.metadata.restore_state import Follow

POLL_SECONDS: Final = 0.2
SAME_PLACE: Final = (
    "a schedule needs a folder that all nodes share, such as one on NFS, or an address such as s3://..."
)


class Probe(msgspec.Struct, frozen=True):
    """The request of ``ouro backup-probe``.

    Attributes:
        path: of the probe in the target.
        lineage: the cluster's, for the steps ``write`` and ``claim``.
        takes_over: the operator gives the target to this cluster.
        encrypts: the schedule has public keys.
        restored: the names of the backups that the cluster's last restore has read.
        is_continuous: the schedule has a change log, which a node under ``periodic`` durability refuses.
        backup, key_file: the backup that a future standby has to open, and with which keys.
    """

    step: Literal["write", "check", "claim", "delete", "follow"]
    target: str
    path: str
    cluster_id: UUID
    lineage: Lineage | None = None
    takes_over: bool = False
    encrypts: bool = False
    restored: tuple[str, ...] = ()
    is_continuous: bool = False
    backup: str = ""
    key_file: str = ""


def set_schedule(
    client: AdminClient, target: Target, options: dict[str, Any], takes_over: bool
) -> dict[str, Any]:
    """Have the cluster back itself up, beginning now. Raises AdminError or OuroError, and then nothing has changed."""
    address = target.address if target.has_scheme else f"file://{target.address}"
    wanted = {"target": address, **options}
    client.call("/backup/schedule", {**wanted, "check_only": True})
    down = _prove(client, address, None if target.has_scheme else target, takes_over, options)
    return {"schedule": wanted, **client.call("/backup/schedule", wanted), "untried": down}


def _prove(
    client: AdminClient, address: str, here: Target | None, takes_over: bool, options: dict[str, Any]
) -> list[int]:
    """Have all live nodes try the target, and return those that are down. Raises AdminError or TargetError.

    Args:
        here: the folder of this machine that the operator has named, if so.
        options: of the schedule.
    """
    status = client.call("/status")
    members = status["members"]
    first = [one["id"] for one in members if one["is_this_node"]]
    path, cluster_id = f"{PROBES}/{secrets.token_hex(8)}", UUID(status["cluster_id"])
    restored = last_restored(client) if takes_over else ()
    encrypts, is_continuous = "recipients" in options, "is_continuous" in options
    probe = Probe("write", address, path, cluster_id, lineage_of(client), takes_over, encrypts, restored)
    _run_step(client, first, probe)
    try:
        if here is not None and path not in here.list(PROBES):
            raise TargetError(f"node {first[0]} has another {here.address} than this machine; {SAME_PLACE}")
        live = [one["id"] for one in members if one["state"] == "UP"]
        _run_step(client, live, Probe("check", address, path, cluster_id, is_continuous=is_continuous))
        if takes_over:
            _run_step(client, first, msgspec.structs.replace(probe, step="claim"))
    finally:
        with suppress(AdminError):
            _run_step(client, first, Probe("delete", address, path, cluster_id))
    return [one["id"] for one in members if one["state"] != "UP"]


def prove_readable(client: AdminClient, follow: Follow, backup: str) -> list[str]:
    """Have all live nodes open a backup as a standby would, and warn of those that are down. Raises AdminError."""
    status = client.call("/status")
    # A node answers the same probe from memory, so each has another path.
    probe = Probe("follow", follow.target, secrets.token_hex(8), UUID(status["cluster_id"]))
    live = [one["id"] for one in status["members"] if one["state"] == "UP"]
    _run_step(client, live, msgspec.structs.replace(probe, backup=backup, key_file=follow.key_file))
    return [
        f"node {one['id']} is down, so it hasn't tried to read {follow.target}"
        for one in status["members"]
        if one["id"] not in live
    ]


def _run_step(client: AdminClient, nodes: Sequence[int], probe: Probe) -> None:
    """Have these nodes take a step, all at a time. Raises AdminError with the first failure."""
    job, until = msgspec.to_builtins(probe), time.monotonic() + limits.BACKUP_PROBE_SECONDS_MAX
    while True:
        reports = {node: client.call("/backup/probe", {"node": node, "job": job}) for node in nodes}
        for node, report in reports.items():
            if report["state"] == "failed":
                raise AdminError(f"node {node} can't use the target: {report['error']}")
        nodes = [node for node, report in reports.items() if report["state"] == "running"]
        if not nodes:
            return
        if time.monotonic() > until:
            raise AdminError(f"{probe.target} doesn't answer node {nodes[0]}; check the network")
        time.sleep(POLL_SECONDS)


def take_step(probe: Probe, identities: Identities | None = None) -> None:
    """Take one step of the proof on this machine, with the keys of its ``key_file``. Raises TargetError."""
    target = Target(probe.target, identities)
    if probe.step == "follow":
        _check_opens(target, probe.backup)
    elif probe.step == "write":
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
        take_over(target, probe.cluster_id)
        note_owner(target, probe.lineage)
    else:
        target.delete(probe.path)


def _check_opens(target: Target, name: str) -> None:
    if name not in target.names():
        raise TargetError(
            f"it doesn't find backup {name} at {target.address}; --follow needs a folder that all nodes share with the"
            " primary, such as one on NFS, or an address such as s3://..."
        )
    if target.read(name).is_outline:
        raise TargetError(f"its copy of the file of --identity has no key that opens backup {name}")


def _check_may_write(target: Target, probe: Probe) -> None:
    """Refuse the target of another cluster or branch. The last run may be stale here; each backup checks it."""
    if probe.takes_over:
        check_may_take_over(target, probe.cluster_id, probe.restored)
    else:
        check_owner(target, probe.cluster_id)
    check_kind(target, encrypts=probe.encrypts)
    owner, lineage = owner_of(target), probe.lineage
    if lineage is not None and not probe.takes_over and lineage.branch != owner.branch:
        check_continues(target, owner, lineage)
