"""Asks the leader of each range that this node holds for the log's position, even if no client uses the range.

A replica answers reads at ONE only if it has all that its node has shown (``staleness``). After a start, a move of the
range or a restart of the replica, the node doesn't know how much that is until a leader responds. Without a majority no
leader will, so the node asks ahead of need.

It asks again, a few ranges at a time, when a keyspace's transactions over several ranges pause. An idle replica has no
other lasting proof that it had no part in them (``commit_marks``).

A node that stops cleanly notes which replicas have all that it has shown: ``u32 range | u32 generation | u64 index``
for each. After a crash there is no note, and reads at ONE wait for a leader.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from typing import Final

from ourodb.cql.wire.codes import Consistency
from ourodb.errors import OuroError
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.read_requests import MomentRequest
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.replica.commit_marks import CommitMark, joined
from ourodb.replication.ranges.routes import RangeRoute

LOOK_MS: Final = 250
ASKED_AT_ONCE: Final = 128
PAUSE_MS: Final = 500
"""The idle time that counts as a pause of transactions. While they go on, each outdates the leaders' responses."""
ASKED_AGAIN_AT_ONCE: Final = 8
"""How many ranges one check asks after a pause of transactions: each question wakes an idle range."""

_NOTED: Final = struct.Struct(">IIQ")


class Baselines:
    """Finds one node's ranges that lack a baseline, and asks their leaders."""

    def __init__(self, client: RangeClient, note: bytes) -> None:
        """Args:
        note: what ``note`` returned when the node last stopped.
        """
        client.staleness.noted = {
            (number, generation): index for number, generation, index in _NOTED.iter_unpack(note)
        }
        self._client = client
        self._epoch = 0
        """The epoch of the metadata log, at the last check."""
        self._lacking: list[int] = []
        self._asked: set[int] = set()
        self._marks: dict[str, CommitMark] = {}
        """The commit marks of all that this node may show, by keyspace; the empty name stands for all keyspaces."""
        self._uncovered: dict[str, None] = {}
        """The names of the marks that some replica may not cover."""

    def start(self) -> None:
        """Start the periodic check."""
        self._client.scheduler.after(LOOK_MS, self._tick)

    def note(self) -> bytes:
        """Encode the note for the node's next start. Its replicas will answer before they apply their logs again."""
        staleness, noted = self._client.staleness, []
        for replica in self._client.range_store.replicas.values():
            staleness.show_own(replica.range)
        for number, replica in self._client.range_store.replicas.items():
            if not replica.can_give:
                continue
            with suppress(OuroError):
                replica.machine.save_intents(replica.range)
                if staleness.has_shown(replica.range):
                    noted.append(
                        _NOTED.pack(number, replica.range.generation, staleness.shown(replica.range))
                    )
        return b"".join(noted)

    def _tick(self) -> None:
        self.start()
        client = self._client
        replicas, staleness, view = client.range_store.replicas, client.staleness, client.range_store.view
        numbers = [*self._lacking, *client.range_store.quiescence.awake()]
        if view.epoch != self._epoch:
            self._epoch, numbers = view.epoch, list(replicas)
        self._lacking = [
            number
            for number in dict.fromkeys(numbers)
            if number in replicas and not staleness.knows_shown(replicas[number].range)
        ]
        self._follow_marks()
        for number in [*self._lacking, *self._behind_marks()[:ASKED_AGAIN_AT_ONCE]]:
            if len(self._asked) < ASKED_AT_ONCE and number not in self._asked:
                self._ask(number)

    def _follow_marks(self) -> None:
        marks = self._client.staleness.marks()
        for replica in self._client.range_store.replicas.values():
            if replica.intents.mark is not None:
                marks.append((replica.range.keyspace, replica.intents.mark))
        for keyspace, mark in marks:
            name = "" if mark.spans_keyspaces else keyspace
            known = self._marks.get(name)
            if known is None or mark.by_ms > known.by_ms or mark.at_us > known.at_us:
                self._marks[name] = joined(known, mark)
                self._uncovered[name] = None

    def _behind_marks(self) -> list[int]:
        """The ranges with a reachable leader whose replicas don't cover transactions that have paused."""
        client = self._client
        numbers: list[int] = []
        for name in list(self._uncovered):
            mark = joined(self._marks.get(""), self._marks[name])
            if client.peers.now_ms() - mark.by_ms < PAUSE_MS:
                continue
            behind = [
                replica
                for replica in client.range_store.replicas.values()
                if name in ("", replica.range.keyspace)
                and not client.staleness.covers_for_good(replica.range, mark)
            ]
            if not behind:
                del self._uncovered[name]
            numbers += [replica.range.id for replica in behind if client.reaches(replica.leader)]
        return numbers

    def _ask(self, number: int) -> None:
        client = self._client
        replica = client.range_store.replicas[number]
        if not client.reaches(replica.leader):
            return
        route = client.fetches.routing.find(replica.range.keyspace, replica.range.start)
        assert isinstance(route, RangeRoute)
        self._asked.add(number)
        # The request notes the leader's position; without one the next check asks again.
        MomentRequest(
            client, route, (), Consistency.QUORUM, RequestClass.PAXOS, lambda _: self._asked.discard(number)
        ).start()
