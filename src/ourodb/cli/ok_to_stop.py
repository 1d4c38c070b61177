"""``ouro ok-to-stop``: says whether nodes can stop without an outage, and can wait for that."""

import math
import sys
import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Annotated

import typer

from ourodb.base import limits
from ourodb.cli.admin import client_of, names
from ourodb.cli.arguments import Admin, AsJson, Data
from ourodb.cli.output import say, say_result
from ourodb.client.admin import CHANGE_SECONDS_MAX, AdminClient, AdminError, Reply
from ourodb.client.stop_check import Obstacle, StopCheck, take_look


def ok_to_stop(
    nodes: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[NODE]...",
            help="Number, address, name or --host-id. Each stands for its whole machine.",
            show_default="the node that is asked, with all its cores",
        ),
    ] = None,
    wait: Annotated[bool, typer.Option("--wait", help="Wait until it is safe, if waiting can help.")] = False,
    timeout: Annotated[
        int | None,
        typer.Option(metavar="SECONDS", min=0, help="Wait, but at most this long.", show_default="no limit"),
    ] = None,
    ignore_permanent: Annotated[
        bool,
        typer.Option(
            "--ignore-permanent", help="Ignore obstacles that waiting can't remove, such as too few replicas."
        ),
    ] = False,
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Check that the cluster keeps serving if a node stops now; exits with 1 if it wouldn't."""
    client = client_of(admin, data)
    status, named = client.ask("/status"), names(admin, data)
    ids = _named_members(status, nodes, named) if nodes else _own_members(status, named)
    found = _wait_until_safe(client, ids, timeout if timeout is not None else math.inf if wait else 0)
    who = f"node{'s' if len(ids) > 1 else ''} {', '.join(map(str, ids))}"
    lines = [f"It is {'not ' if found else ''}safe to stop {who}{':' if found else '.'}"]
    lines += [f"  {one.text}" for one in found]
    if any(one.is_permanent for one in found) and not ignore_permanent:
        lines.append(
            "Waiting won't make it safe. Add nodes or replicas, or accept the outage: --ignore-permanent"
        )
    elif not all(one.is_permanent for one in found):
        lines.append("Start any node that is down, and wait: ouro ok-to-stop --wait")
    report = {"ok_to_stop": not found, "nodes": ids, "obstacles": [one._asdict() for one in found]}
    say_result(report, *lines, as_json=as_json)
    return 0 if all(ignore_permanent and one.is_permanent for one in found) else 1


def _own_members(status: Reply, named: Mapping[str, str]) -> list[int]:
    """Return the node that was asked, and its other cores."""
    if len({one["host"] for one in status["members"] if one["address"] in named}) > 1:
        raise AdminError("this folder has several nodes; say which one is to stop, as in: ouro ok-to-stop 2")
    return sorted(status["cores"])


def _named_members(status: Reply, nodes: Sequence[str], named: Mapping[str, str]) -> list[int]:
    """Return all members on the machines of these nodes."""

    def names_of(member: Reply) -> tuple[str | None, ...]:
        peer = member["address"]
        return (
            str(member["id"]),
            peer,
            peer.rpartition(":")[0],
            member["cql"],
            member["host"],
            named.get(peer),
        )

    machines = set()
    for node in nodes:
        found = {one["host"] for one in status["members"] if node in names_of(one)}
        if not found:
            raise AdminError(f"there is no node '{node}'; ouro status shows them")
        machines |= found
    return sorted(one["id"] for one in status["members"] if one["host"] in machines)


def _wait_until_safe(client: AdminClient, ids: Sequence[int], timeout_s: float) -> list[Obstacle]:
    """Check at least once, and return the obstacles when only permanent ones are left or the time is over."""
    until_s, shown = time.monotonic() + timeout_s, ""
    while True:
        found = _check(client, ids)
        awaited = next((one.text for one in found if not one.is_permanent), "")
        if not awaited or time.monotonic() >= until_s:
            return found
        if awaited != shown:
            say(f"waiting: {awaited}", sys.stderr)
            shown = awaited


def _check(client: AdminClient, ids: Sequence[int]) -> list[Obstacle]:
    """Return the obstacles, after giving the followers of busy ranges a moment to reach their leaders."""
    ask = partial(client.ask, timeout_s=CHANGE_SECONDS_MAX)
    first = take_look(ask)
    found = StopCheck(ids, first, first).obstacles()
    for _ in range(limits.STOP_CHECK_RETRIES):
        if all(one.is_permanent for one in found):
            break
        time.sleep(limits.STOP_CHECK_PAUSE_SECONDS)
        found = StopCheck(ids, first, take_look(ask)).obstacles()
    return found
