"""Clients on virtual time that write at a rate, or wait for their responses, on nodes with narrow links."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import combinations, permutations

from tests.harness.distant import MBIT
from tests.harness.virtual_ring import Ring

from ourodb.cluster.gossip import features
from ourodb.cql.wire.codes import Consistency
from ourodb.sim.tasks import Script, Task

RATE = 8 * MBIT
INSERT = "INSERT INTO ks.t (k, v) VALUES (?, ?)"


@dataclass
class Write:
    key: int
    size: int
    sent_s: float
    answered_s: float = 0
    error: object = None

    @property
    def outcome(self) -> str:
        return "open" if not self.answered_s else "ok" if self.error is None else type(self.error).__name__


class Flooded(Ring):
    """Three data centres of one node, each with a replica of ``ks.t (k, v)``."""

    def __init__(self, options: str = "", round_trip_ms: int = 40, rate: int | None = RATE) -> None:
        super().__init__(3, data_centers=3)
        self._keys = 0
        assert self.world.run_until(lambda: self.node(0).view.feature_level == features.NEWEST, 30)
        replication = "{'class': 'NetworkTopologyStrategy', 'replication_factor': 1}"
        self.done(0, f"CREATE KEYSPACE ks WITH replication = {replication}{options}")
        self.done(0, "CREATE TABLE ks.t (k int PRIMARY KEY, v blob)")
        self.set_links(round_trip_ms, rate)
        self.run_for(8)
        for index in range(3):
            self.node(index).peers.gathers_ms = 0
            self.done(index, "DELETE FROM ks.t WHERE k = 0", Consistency.ALL)

    @property
    def now_s(self) -> float:
        return self.world.loop.now_ns / 1e9

    def set_links(self, round_trip_ms: int, rate: int | None) -> None:
        for one, other in combinations(range(3), 2):
            self.world.network.set_link(one, other, round_trip_ms, rate)

    def set_rate(self, rate: int) -> None:
        """Change the rate of narrow links, also for the bytes that wait."""
        for one, other in permutations(range(3), 2):
            link = self.world.network.channel(one, other).bottleneck
            if link is None:
                continue
            for backlog in link._backlogs.values():
                for at, (needed_ns, segment) in enumerate(list(backlog)):
                    backlog[at] = needed_ns * link._bytes_per_second // rate, segment
            link._bytes_per_second = rate

    def offer(
        self,
        rate: float,
        seconds: float,
        level: int = Consistency.QUORUM,
        *,
        size: int = 20_000,
        through: Sequence[int] = (0,),
        together: int = 1,
        statement: str = INSERT,
    ) -> list[Write]:
        """Send so many bytes a second through each of these machines. The last writes are still open afterwards."""
        writes = []
        for index in through:
            self._clients[index].wire.gather_ns = together - 1
        for _ in range(round(rate * seconds / size / together)):
            for index in [*through] * together:
                self._keys += 1
                writes.append(Write(self._keys, size, self.now_s))
                Task(self._writing(index, statement, level, writes[-1]))
            self.run_for(size * together / rate)
            self.seen.clear()
        return writes

    def load(self, in_flight: int, seconds: float) -> list[Write]:
        """Start a client that waits for its responses, and stops at an error. The list grows as time runs."""
        writes: list[Write] = []
        end_s = self.now_s + seconds

        def loading() -> Script[None]:
            while self.now_s < end_s:
                self._keys += 1
                writes.append(write := Write(self._keys, 20_000, self.now_s))
                yield from self._writing(0, INSERT, Consistency.QUORUM, write)
                if write.error is not None:
                    return

        for _ in range(in_flight):
            Task(loading())
        return writes

    def _writing(self, index: int, statement: str, level: int, write: Write) -> Script[None]:
        values = [write.key.to_bytes(4, "big"), bytes(write.size)]
        reply = yield self.ask(index, statement, level, values=values, is_prepared=True)
        write.answered_s, write.error = self.now_s, reply.error

    def outcomes(self, writes: list[Write]) -> Counter[str]:
        """Wait for the responses, and count them by kind."""
        while not all(write.answered_s for write in writes):
            self.run_for(0.1)
        return Counter(write.outcome for write in writes)
