"""A standby cluster on virtual time, with a real replayer. The test writes the primary's segments into a folder."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.harness.seated import Client, Serving

from ourodb.backup.log import segments
from ourodb.backup.log.segments import Head
from ourodb.backup.standby.replayer import Progress, Replayer, Request
from ourodb.backup.targets.target import Target
from ourodb.base.ports import MICROS
from ourodb.client.key_client import Answer, GatewayError, KeyClient
from ourodb.cluster.metadata import evolution
from ourodb.cluster.metadata.commands import PauseHealing
from ourodb.cluster.metadata.standby_state import Standby
from ourodb.postgres.folder import FORMAT
from ourodb.replication.kv.gateway.servers.catalog_log import entry_prefix
from ourodb.replication.kv.gateway.spaces import state_key
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.change_pages import page_of
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import HEAD_KEY, OWN_SPACE, SPACE_BYTES, encode_cells

TIMELINE = "00ff00ff00ff00ff"
RESTORED_US = 1_600_000_000 * MICROS
Writes = dict[bytes, bytes | None]


class VirtualClient(KeyClient):
    """Asks the ring's latest gateway, and runs the ring until that answers. It has no server, so it needs no locks."""

    def __init__(self, ring: Following) -> None:
        self._ring, self.client = ring, Client(ring)
        self.ask(protocol.HELLO, moment=ring.gateway.seat, flags=protocol.REPLAYER)

    def close(self) -> None:
        self.client.close()

    def ask(self, verb: int, cells: Iterable[bytes | None] = (), **fields: int) -> Answer:
        if verb == protocol.BROADCAST_LOCKS:
            return Answer(protocol.OK, 0, 0, [])
        cells = list(cells)
        self._ring.on_request(self.client, verb, cells)
        answer = self.client.ask(verb, cells, **fields)
        if answer.status not in protocol.NO_ERRORS:
            raise GatewayError(answer.status, (answer.cells[0] or b"").decode())
        return answer


class Following(Serving):
    """The standby.

    Attributes:
        at_us: the end of the primary's last segment.
        on_request: called before each request of a replayer.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, folder: Path, nodes: int = 1) -> None:
        super().__init__(nodes)
        self.target, self.scratch = Target(str(folder / "target")), folder / "scratch"
        self.standby = Standby(7, self.target.address, TIMELINE, RESTORED_US)
        self.at_us, self.head = RESTORED_US, 0
        self.reports: list[Progress] = []
        self.on_request: Callable[[Client, int, list[bytes | None]], None] = lambda *request: None
        self._monkeypatch = monkeypatch
        self.become(self.standby)
        self.serve_on(*range(nodes))
        self.replayer = self.new_replayer()

    def become(self, standby: Standby | None) -> None:
        """Put a standby's state into all views, which otherwise takes a restore or a promotion."""
        self._monkeypatch.setitem(
            evolution._CARRIERS, PauseHealing, lambda view, command: (replace(view, standby=standby), ())
        )
        self.submit(PauseHealing(False))
        self.until(lambda: all(self.node(each.index).view.standby == standby for each in self.machines))

    def new_replayer(self) -> Replayer:
        request = Request(self.standby, str(self.scratch))
        return Replayer(request, lambda: VirtualClient(self), self.reports.append, FORMAT)

    def archive(self, *commits: Writes, after_us: int = 0, seconds: float = 0.5, **head: Any) -> str:
        """Write a segment with these commits, the last one first, and return its path."""
        pages = [
            page_of((self.at_us + 1 + at, *write) for write in writes.items())
            for at, writes in enumerate(commits)
        ]
        after_us, self.at_us = after_us or self.at_us, self.at_us + round(seconds * MICROS)
        head = {"timeline": TIMELINE, "all_serve": True, **head}
        return segments.write(
            self.target, None, Head(after_us=after_us, at_us=self.at_us, **head), pages[::-1]
        )

    def replay(self, *commits: Writes) -> None:
        self.archive(*commits)
        self.replayer.follow_forks()

    def ddl(self, states: Writes, seat: int = 99) -> Writes:
        """The writes of a commit that makes (None) or drops spaces. A small new table has no state key."""
        self.head += 1
        told = [cell for pair in states.items() for cell in pair]
        header = encode_cells([seat.to_bytes(8), bytes(4), seat.to_bytes(8), *told])
        stored = {state_key(space): state for space, state in states.items() if state}
        return {HEAD_KEY: self.head.to_bytes(8), entry_prefix(self.head) + bytes(4): header, **stored}

    def rows(self, prefix: bytes = b"\0\0\0\1") -> dict[bytes, bytes]:
        return dict(self.connect().scan(prefix, end_of(prefix)))

    def states(self) -> dict[bytes, bytes]:
        return {key[SPACE_BYTES:]: state for key, state in self.rows(OWN_SPACE).items()}

    def clean(self, after_s: int = 7_200) -> None:
        """Let the cleaner do all that is due after some time."""
        self.connect().moment()
        self.run_for(1.5)
        self.let_pass(after_s)
        self.run_for(3.5)
