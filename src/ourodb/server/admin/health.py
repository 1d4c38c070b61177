"""Lists what is wrong with the cluster, as one node knows it, for ``ouro status`` and the page."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ourodb.base.limits import CLOCK_SKEW_WARNING_MS
from ourodb.base.ports import DiskRoom
from ourodb.node.member import Member
from ourodb.postgres.option_warnings import warnings_of_options
from ourodb.postgres.report import warnings_of_postgres
from ourodb.replication.consistency import quorum
from ourodb.replication.detours import broken_links
from ourodb.replication.ranges.placement.slow_nodes import DISK
from ourodb.server.admin.backups import warnings_of_backups
from ourodb.server.admin.change_log import warnings_of_log
from ourodb.server.admin.clock import LEAD_REMEDY, STEP_REMEDY, warnings_of_lead, warnings_of_step
from ourodb.server.admin.down_nodes import remedy_for_down
from ourodb.server.admin.ranges import warnings_of_ranges, warnings_of_unequal_copies
from ourodb.server.admin.repair import warnings_of_copies
from ourodb.server.admin.standby import warnings_of_standby
from ourodb.server.admin.zones import warnings_of_zones

LINKS_NAMED_MAX: Final = 8
MORE_NODES: Final = "Let more nodes join, on other machines: `ouro serve --join`."


def problems(
    node: Member,
    outages: list[str],
    shortages: list[str],
    *,
    of_down: Sequence[str] = (),
    of_upgrade: Sequence[str] = (),
) -> list[tuple[Sequence[str], str]]:
    """Return all kinds of warnings, worst first, each with its remedy; the caller's own get their places among them."""
    down = [id for id in node.view.members if not node.peers.up.get(id)]
    return [
        (outages, "Start the nodes that are down." if down else MORE_NODES),
        (
            warnings_of_ranges(node),
            "A range has a leader again by itself soon after most of its replicas are up.",
        ),
        (
            _of_disks(node),
            "Make room on its disk. `ouro tables` shows what fills it; DROP, TRUNCATE and DELETE still work.",
        ),
        (_of_metadata(node), ""),
        warnings_of_postgres(node),
        warnings_of_standby(node),
        (of_down, remedy_for_down(node, down) if of_down else ""),
        (_of_links(node), "Check the routes and firewalls between these nodes' peer ports."),
        (_of_slow_nodes(node), "Look for a quota, another process or failing hardware there."),
        (warnings_of_unequal_copies(node), "If it happens again, replace the disk, or the node."),
        (
            warnings_of_copies(node),
            "Repair starts by itself as soon as all replicas are up; `ouro repair` shows how far it is.",
        ),
        warnings_of_zones(node.view),
        warnings_of_backups(node),
        warnings_of_log(node),
        warnings_of_options(node),
        (warnings_of_step(node), STEP_REMEDY),
        (warnings_of_lead(node), LEAD_REMEDY),
        (_of_clocks(node), "Have all machines take the time from the same servers (NTP)."),
        (of_upgrade, ""),
        (shortages, "Start the nodes that are down." if down else MORE_NODES),
    ]


def _of_links(node: Member) -> list[str]:
    """Return one warning for both directions of each broken link."""
    relays = {(min(ends), max(ends)): relay for ends, relay in broken_links(node.gossip).items()}
    found = [
        f"the link between node {one} and node {other} is broken: messages go through node {relay}"
        for (one, other), relay in sorted(relays.items())
    ]
    if len(found) > LINKS_NAMED_MAX + 1:
        found[LINKS_NAMED_MAX:] = [f"{len(found) - LINKS_NAMED_MAX} more links are broken"]
    return found


def _of_slow_nodes(node: Member) -> list[str]:
    return [
        f"node {id} is slow, and hands its ranges over until it is well: "
        + (
            "its disk takes much longer to sync than the others'"
            if cause == DISK
            else "it answers much later than the others; check its processor and its network"
        )
        for id, cause in node.peers.slow.items()
    ]


def _of_disks(node: Member) -> list[str]:
    """Name the live nodes that refuse writes."""
    read_only = node.ports.store.read_only
    warnings = [f"this node is read-only: {read_only}"] if read_only else []
    for id, space in node.peers.full_disks.items():
        if id in node.view.members and node.peers.up.get(id):
            cause = (
                "has failed, or is full to the last byte" if space is DiskRoom.NONE else "is full; make room"
            )
            warnings.append(f"node {id} at {node.view.members[id].peer[0]} is read-only: its disk {cause}")
    return warnings


def _of_clocks(node: Member) -> list[str]:
    return [
        f"the clock of node {id} is {offset.ahead_us / 1_000_000:+.1f} s off this node's, more than"
        f" {CLOCK_SKEW_WARNING_MS} ms: of two writes of a cell the newer one may lose"
        for id, offset in node.foundation.skews.warnings()
        if id in node.view.members
    ]


def _of_metadata(node: Member) -> list[str]:
    view, metadata = node.view, node.metadata
    if metadata.fault is not None:
        return [f"this node can't follow the metadata log any more, restart it: {metadata.fault}"]
    up = sum(bool(node.peers.up.get(voter)) for voter in view.voters)
    found = []
    if up < quorum(len(view.voters)):
        found.append(
            f"{up} of {len(view.voters)} voters are up, no majority: the schema can't change and no node can join."
            " Unless another machine still reaches them, and only if they are lost for good: ouro metadata recover"
        )
    elif not metadata.leader:
        found.append("no voter leads the metadata log at the moment")
    return found
