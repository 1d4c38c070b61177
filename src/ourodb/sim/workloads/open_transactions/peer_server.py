"""A twin of one PostgreSQL server: what its backends share, its launcher, and its applier."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ourodb.replication.kv.messages import protocol
from ourodb.sim.chance import Chance
from ourodb.sim.checkers.servers import Adoption, ServerLog
from ourodb.sim.tasks import Script
from ourodb.sim.workloads.open_transactions.cache import Cache
from ourodb.sim.workloads.open_transactions.servers import TIMED_OUT, Answer, Connection

START_MS: Final = (0, 0, 20, 500)
"""How long a server takes before it copies the catalog, and again before it starts its workers."""
IDLE_TIMESTAMP_MS: Final = 1_000
LOOK_MS_MAX: Final = 100


def number_in(cell: bytes | None) -> int:
    return int.from_bytes(cell or b"", "big")


class PeerServer:
    """The server of one seat.

    Attributes:
        applied_us: the cache has the invalidations up to this moment, the only kind that a backend uses.
        head, adopted: the last entry of the catalog's log that it has heard of, and the last that it has.
        last_commit_us: of its own backends, or of its applier.
        is_open: it takes logins.
        idles: its applier requests a timestamp while it has no entry.
    """

    def __init__(self, launcher: Connection, cache: Cache, log: ServerLog, chance: Chance) -> None:
        self.applied_us = self.head = self.adopted = self.last_commit_us = 0
        self.is_open = False
        self.idles = True
        self.log = log
        self._launcher = launcher
        self._world = launcher.world
        self._cache = cache
        self._chance = chance
        self._last_timestamp = 0, 0
        """Its moment and its era."""
        self._has_crashed = False

    def run(self) -> Script[None]:
        launcher = self._launcher
        yield self._world.sleep(self._chance.choice(START_MS) / 1000)
        while (copy := (yield launcher.ask(protocol.GET, [protocol.HEAD_KEY]))).status != protocol.OK:
            if launcher.is_closed:
                return
            yield self._world.sleep(LOOK_MS_MAX / 1000)
        self.adopted = number_in(copy.cells[0])
        self.log.heads.append((copy.moment, self.adopted))
        yield self._world.sleep(self._chance.choice(START_MS) / 1000)
        self._world.spawn(self._adopt(launcher.another()))
        if (yield launcher.ask(protocol.WATCH, ())).flags & protocol.MORE:
            self.is_open = True
            launcher.tell(protocol.WATCH, flags=protocol.IS_OPEN)

    def crash(self) -> None:
        self._has_crashed = True
        self._launcher.close()

    def name_last_timestamp(self, connection: Connection) -> None:
        """Before each request of a transaction."""
        if self._has_crashed and connection.extra_seat:
            # The backend is dead, though this gateway has yet to hear of its seat's end.
            connection.close()
        moment, era = self._last_timestamp if connection.extra_seat else (0, 0)
        head = max(self.head, self.adopted)
        if connection.named != (moment, head):
            connection.named = moment, head
            connection.tell(protocol.HEARD, [protocol.HEAD_AND_ERA.pack(head, era)], moment=moment)

    def wait_until(self, condition: Callable[[], bool]) -> Script[bool]:
        """Return False if the server has ended first."""
        pause_ms = 1
        while not condition() and not self._launcher.is_closed:
            yield self._world.sleep(pause_ms / 1000)
            pause_ms = min(2 * pause_ms, LOOK_MS_MAX)
        return condition()

    def await_entry(self, number: int) -> Script[bool]:
        return self.wait_until(lambda: self.adopted >= number)

    def ask_for_invalidations(self, connection: Connection, least_us: int) -> Script[Answer]:
        """Several backends may apply the same invalidations at once."""
        last = self.applied_us.to_bytes(8, "big")
        answer: Answer = yield connection.first.ask(protocol.MOMENT, [last], moment=least_us)
        if answer.status == protocol.OK:
            first, *cells = answer.cells
            head, era = protocol.HEAD_AND_ERA.unpack(first or b"")
            self.head = max(self.head, head)
            if answer.moment > self._last_timestamp[0]:
                self._last_timestamp = answer.moment, era
            self.log.heads.append((answer.moment, head))
            for at_us, invalidation in zip(cells[::2], cells[1::2], strict=True):
                if self._cache.parts_max and self._chance.one_in(10):
                    yield self._world.sleep(self._chance.below(10) / 1000)
                self._cache.forget(protocol.decode_cells(invalidation or b""), number_in(at_us))
            self.applied_us = max(self.applied_us, answer.moment)
        return answer

    def _adopt(self, connection: Connection) -> Script[None]:
        while not connection.is_closed:
            timeout_ms = IDLE_TIMESTAMP_MS * self.idles
            answer: Answer = yield connection.ask(protocol.ADOPT, (), timeout_ms, moment=self.adopted)
            if answer.status == TIMED_OUT and self.idles:
                yield from self.ask_for_invalidations(connection, protocol.NEW)
            elif answer.status == protocol.OK:
                number = number_in(answer.cells[0])
                self.log.adoptions.append(Adoption(connection.seat, number, answer.moment, answer.cells[1:]))
                # The entries before it may be this server's own, whose backends have yet to commit here.
                if not (yield from self.await_entry(number - 1)):
                    return
                yield self._world.sleep(self._chance.choice((0, 1, 20)) / 1000)
                self.last_commit_us = max(self.last_commit_us, answer.moment)
                self.adopted = max(self.adopted, number)
