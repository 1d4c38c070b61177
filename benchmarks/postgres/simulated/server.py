"""Twins of a PostgreSQL server's cache and of its backends, which send the extension's requests and check nothing."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from benchmarks.postgres.simulated.loads import Action, Commit, Lock, NextValue, Query
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import SPACE_BYTES
from ourodb.sim.tasks import Promise, Script
from ourodb.sim.workloads.open_transactions.servers import Answer, Connection

COLUMN_BYTES: Final = 4
RISING: Final = protocol.COUNTING.pack(1, 1, 1 << 62, False, 1, 0, 0)


def accepted(answer: Answer) -> Answer:
    assert answer.status == protocol.OK, answer
    return answer


class Server:
    """What one machine's backends share. Its cache holds everything, except what an invalidation has named.

    Attributes:
        invalidations: how many it has applied.
    """

    def __init__(self, first: Connection) -> None:
        self.moment = self.era = self.head = self.invalidations = 0
        self._first = first
        self._waiting: list[Promise[None]] = []
        self._is_asking = False
        self._outdated: set[bytes] = set()
        self._kept_of_emptied: dict[bytes, set[bytes]] = defaultdict(set)
        """For each space that was invalidated as a whole, what has been read since."""

    def lacks(self, key: bytes) -> bool:
        kept = self._kept_of_emptied.get(key[:SPACE_BYTES])
        return key in self._outdated or (kept is not None and key not in kept)

    def keep(self, keys: Iterable[bytes]) -> None:
        for key in keys:
            self._outdated -= {key, key[:-COLUMN_BYTES]}
            self._kept_of_emptied.get(key[:SPACE_BYTES], set()).add(key)

    def take_moment(self) -> Script[None]:
        """One request is under way at a time, for all backends that have asked before it left."""
        self._waiting.append(promise := Promise[None]())
        if not self._is_asking:
            self._is_asking = True
            self._first.world.spawn(self._ask_for_moments())
        yield promise

    def _ask_for_moments(self) -> Script[None]:
        while self._waiting:
            asking, self._waiting = self._waiting, []
            answer = accepted((yield self._first.ask(protocol.MOMENT, [self.moment.to_bytes(8, "big")])))
            is_first, self.moment = not self.moment, answer.moment
            self.head, self.era = protocol.HEAD_AND_ERA.unpack(answer.cells[0] or b"")
            for invalidation in [] if is_first else answer.cells[2::2]:
                self._apply(protocol.decode_cells(invalidation or b""))
            for promise in asking:
                promise.keep(None)
        self._is_asking = False

    def _apply(self, cells: Sequence[bytes | None]) -> None:
        self.invalidations += 1
        for first, second in zip(cells[::2], cells[1::2], strict=True):
            if not first:
                self.keep(filter(None, protocol.decode_cells(second or b"", 8)[::2]))
            elif second is None:
                # A query by a prefix misses too.
                self._outdated |= {first, first[:-COLUMN_BYTES]}
            elif len(first) == SPACE_BYTES:
                self._kept_of_emptied[first] = set()


class Backend:
    """One client's backend, on one of its machine's gateways."""

    def __init__(self, server: Server, connection: Connection) -> None:
        self._server = server
        self._connection = connection
        self._named = 0

    def run(self, actions: Iterable[Action]) -> Script[None]:
        for action in actions:
            if isinstance(action, Query):
                yield from self._query(action.keys)
            elif isinstance(action, Lock):
                yield from self.lock([action.key], action.mode)
            elif isinstance(action, NextValue):
                yield from self._ask(protocol.COUNT, [action.sequence, RISING])
            elif isinstance(action, Commit):
                yield from self.commit({key: bytes(size) or None for key, size in action.sizes.items()})

    def _ask(self, verb: int, cells: Sequence[bytes | None], **fields: int) -> Script[Answer]:
        server, connection = self._server, self._connection
        if connection.extra_seat and self._named != server.moment:
            self._named = server.moment
            cell = protocol.HEAD_AND_ERA.pack(server.head, server.era)
            connection.tell(protocol.HEARD, [cell], moment=server.moment)
        return accepted((yield connection.ask(verb, cells, **fields)))

    def _query(self, keys: list[bytes]) -> Script[None]:
        """The first key names the others, which are read together."""
        server = self._server
        yield from server.take_moment()
        if server.lacks(keys[0]):
            yield from self._ask(protocol.SCAN, [keys[0], end_of(keys[0])], moment=server.moment, count=10)
        if missing := sorted(set(filter(server.lacks, keys[1:]))):
            yield from self._ask(protocol.GET, missing, moment=server.moment)
        server.keep(keys)

    def lock(self, keys: list[bytes], mode: int) -> Script[None]:
        answer = yield from self._ask(
            protocol.LOCK, keys, mode=mode, flags=protocol.WITH_HEAD, count=1, moment=7
        )
        if len(answer.cells) == len(keys) and answer.moment > self._server.moment:
            yield from self._server.take_moment()

    def commit(self, writes: dict[bytes, bytes | None]) -> Script[None]:
        yield from self._ask(protocol.COMMIT, [cell for key in sorted(writes) for cell in (key, writes[key])])
        self._server.keep(writes)

    def roll_back(self) -> None:
        self._connection.tell(protocol.UNLOCK)
