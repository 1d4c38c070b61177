"""The demo's ring: its ports, and the prompt's commands KILL, RESTART and STATUS."""

from __future__ import annotations

import secrets
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from ourodb.cli.shell.commands import CommandError, Controls
from ourodb.cli.status import status
from ourodb.cli.up import DOWN_SECONDS_MAX, UpError, bring_up
from ourodb.client.admin import AdminError
from ourodb.client.local.agreement import look
from ourodb.client.local.layout import LayoutError, NodePlan, RingPlan, spread
from ourodb.client.local.process import who_listens
from ourodb.client.local.ring import LocalRing
from ourodb.config import DEFAULT_POSTGRES_PORT
from ourodb.postgres.account import options_of_trial

OPTIONS: Final = ("--gossip-ms=200", "--memtable-mb=8", "--cache-mb=8")
"""Small nodes that notice a death within seconds."""

NODES_MAX: Final = 6
PORT_OFFSETS: Final = range(0, 2000, 100)

DETECTION_SECONDS_MAX: Final = 15.0
POLL_S: Final = 0.1


@contextmanager
def free_layout(*, postgres: bool = False) -> Iterator[RingPlan]:
    """Yield three nodes on the usual ports, or on higher ones if those are taken.

    Raises:
        LayoutError: no ports are free.
    """
    obstacles = []
    for offset in PORT_OFFSETS:
        ports = (9042 + offset, 7000 + offset, 7070 + offset)
        needed, options = list(ports), list(OPTIONS)
        if postgres:
            needed.append(DEFAULT_POSTGRES_PORT + offset)
            # Without a password, every user of the machine could run programs as this one.
            options += [f"--postgres={needed[-1]}", f"--postgres-password={secrets.token_hex(8)}"]
            options += options_of_trial()
        plan = spread(3, ports=ports, options=options)
        with socket.socket(socket.AF_UNIX) as claim:
            try:
                # This name keeps a second demo off the ports while no node listens yet. It leaves no file.
                claim.bind(f"\0ouro-demo-{offset}")
            except OSError:
                obstacles.append(f"another demo has port {ports[0]}")
                continue
            # The nodes that the user adds later need the same ports, on their own addresses.
            if obstacle := _taken_port(plan.grown(NODES_MAX - len(plan.nodes)), needed):
                obstacles.append(obstacle)
                continue
            yield plan
            return
    raise LayoutError(
        f"each of the {len(PORT_OFFSETS)} sets of ports that the demo tries is taken. For example, {obstacles[0]}."
        " End that program (`ouro down` stops a local cluster), and try again"
    )


def _taken_port(plan: RingPlan, ports: Sequence[int]) -> str:
    """Say who has one of these ports on a node's address; empty if all are free."""
    for node in plan.nodes:
        for port in ports:
            if holder := who_listens(node.address, port):
                return f"{holder} listens on {node.address}:{port}"
    return ""


class NodeCommands:
    """Commands for the shell. Each returns the text to print, or raises CommandError."""

    def __init__(self, ring: LocalRing) -> None:
        self._ring = ring
        self.by_name = {"KILL": self._kill, "RESTART": self._restart, "STATUS": self._status}

    def _kill(self, controls: Controls, words: Sequence[str]) -> str:
        number = "".join(words).lower().removeprefix("node")
        running = self._running()
        node = next((one for one in running if one.name == f"node{number}"), None)
        if len(running) < 2:
            raise CommandError("the prompt needs one node that runs; RESTART starts the others")
        if node is None:
            choices = ", ".join(f"KILL {one.name.removeprefix('node')}" for one in running)
            raise CommandError(f"name a node that runs: {choices}")
        controls.session.disconnect()
        self._ring.stop([node], kill=True, timeout_s=DOWN_SECONDS_MAX)
        running.remove(node)
        await_detection(node, running)
        effect = (
            "The other nodes are a majority, so reads, writes and payments go on."
            if len(running) > 1
            else "One node is no majority: payments stop, and shop answers only after CONSISTENCY ONE."
        )
        return f"Killed node {number} with SIGKILL. {effect} See http://{running[0].admin}/"

    def _restart(self, controls: Controls, words: Sequence[str]) -> str:
        try:
            bring_up(self._ring)
        except (LayoutError, UpError) as error:
            raise CommandError(str(error)) from error
        return "All nodes are up. A node that was down gets the writes that it missed."

    def _status(self, controls: Controls, words: Sequence[str]) -> str:
        try:
            status(data=str(self._ring.folder))
        except AdminError as error:
            raise CommandError(str(error)) from error
        is_whole = len(self._running()) == len(self._ring.nodes)
        return "" if is_whole else "\nIn this demo, RESTART starts the nodes that are down."

    def _running(self) -> list[NodePlan]:
        return [node for node in self._ring.nodes if self._ring.pid(node) is not None]


def await_detection(dead: NodePlan, others: Sequence[NodePlan]) -> None:
    """Wait until the other nodes take this one for down, so that the next statement shows what follows from that."""
    until = time.monotonic() + DETECTION_SECONDS_MAX
    while time.monotonic() < until:
        members = [member for report in look(others).values() if report for member in report["members"]]
        if not any(member["address"] == dead.peer and member["state"] == "UP" for member in members):
            return
        time.sleep(POLL_S)
