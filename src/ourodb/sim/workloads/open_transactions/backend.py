"""One open transaction, as a backend of PostgreSQL runs it. Keys and values are tuples of numbers."""

from __future__ import annotations

import struct
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import Final

from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.protocol import ClientVerb
from ourodb.sim.chance import Chance
from ourodb.sim.checkers.constraints import Table
from ourodb.sim.checkers.servers import pieces_of
from ourodb.sim.checkers.transcripts import Hold, Look, Rows, Transcript
from ourodb.sim.history import Outcome
from ourodb.sim.tasks import MS, Promise, Script
from ourodb.sim.workloads.open_transactions.cache import AFTER_ALL, Cache, Span, span_of
from ourodb.sim.workloads.open_transactions.peer_server import PeerServer, number_in
from ourodb.sim.workloads.open_transactions.servers import CLOSED, TIMED_OUT, Answer, Connection

DATABASE: Final = 5
LOADED: Final = 100
"""The spaces from this number on are loaded, and their rows stay out of the transcript."""
CONFIRMED_NS: Final = 100 * MS
"""So long one confirmation serves the queries inside a statement."""
LAGS_ONE_IN: Final = 3

FAILURES: Final = {
    CLOSED: "closed",
    TIMED_OUT: "cancelled",
    protocol.BUSY: "busy",
    protocol.ABORTED: "aborted",
    protocol.HISTORY_GONE: "history gone",
    protocol.DISK_FULL: "disk full",
    protocol.FAILED: "failed",
}
"""The statuses that contention and faults explain."""

Columns = tuple[int, ...]


class Failed(Exception):
    """A request has failed; the text names its status."""


def key_of(space: int, *columns: int) -> bytes:
    return struct.pack(f">{2 + len(columns)}I", DATABASE, space, *columns)


def columns_of(value: bytes | None) -> Columns | None:
    """A value begins with the number of its writer."""
    return tuple(map(int, value.split()[1:])) if value else None


def accepted(answer: Answer) -> Answer:
    if answer.status != protocol.OK:
        assert answer.status in FAILURES, f"an error that no fault explains: {answer}"
        raise Failed(": ".join([FAILURES[answer.status], *[cell.decode() for cell in answer.cells if cell]]))
    return answer


class Backend:
    """One transaction on a connection. Its scripts raise ``Failed``."""

    def __init__(
        self,
        connection: Connection,
        servers: Mapping[int, PeerServer],
        cache: Cache,
        number: int,
        random: Chance,
    ) -> None:
        self.connection = connection
        self.cache = cache
        self.random = random
        self.transcript = Transcript(number, connection.seat)
        self.transcript.extra_seat = connection.extra_seat
        self.servers = servers
        """All that have run, by their seats."""
        self.server = servers[connection.seat]
        self.adds_entry = False
        """Its commit changes the catalog, even without a fate."""
        self.stalls = False
        """Its pauses may outlast an election."""
        self.leaves = False
        """It closes its connection right after it has sent its commit."""
        self.reads_neighbours = False
        self.flushes_one_in = 0
        """So rarely it flushes its locks after it has taken one, and each of its writes before its commit; 0: never."""
        self._loop = connection.world.loop
        self._savepoint = 1
        self._moment = protocol.NEW
        self._moment_ns = 0
        self._confirmed_until_ns = 0
        self._loaded: set[bytes] = set()

    def another(self) -> Backend:
        """Return a rival on the same server. No checker reads its transcript."""
        return Backend(
            self.connection.another(), self.servers, self.cache, self.transcript.number, self.random
        )

    def think(self) -> Promise[None]:
        """Pause between two statements."""
        most_ms = 2_000 if self.stalls and self.random.one_in(2) else self.random.choice((1, 1, 5, 20))
        return self.connection.world.sleep(self.random.below(most_ms) / 1000)

    def _lag(self) -> Script[None]:
        """A backend may lose its processor between the gateway and the cache."""
        if self.cache.parts_max and self.random.one_in(LAGS_ONE_IN):
            yield self.think()

    def _ask(self, verb: ClientVerb, cells: Sequence[bytes | None] = (), **fields: int) -> Script[Answer]:
        self.server.name_last_timestamp(self.connection)
        return accepted((yield self.connection.ask(verb, cells, **fields)))

    # The catalog, and sequences

    def log_in(self) -> Script[None]:
        if not (yield from self.server.wait_until(lambda: self.server.is_open)):
            raise Failed(FAILURES[CLOSED])

    def _await_entry(self, number: int) -> Script[None]:
        if not (yield from self.server.await_entry(number)):
            raise Failed(FAILURES[CLOSED])

    def _catch_up(self, least_us: int) -> Script[None]:
        if least_us > self.server.applied_us:
            accepted((yield from self.server.ask_for_invalidations(self.connection, least_us)))
        yield from self._await_entry(self.server.head)

    def _begin_entry(self) -> Script[Rows]:
        """Lock the catalog's head, and return the writes of the next entry."""
        answer = yield from self._lock(protocol.UPDATE, [protocol.HEAD_KEY])
        self.transcript.entry = 1 + number_in(answer.cells[0])
        yield from self._await_entry(self.transcript.entry - 1)
        head = self.transcript.entry.to_bytes(8, "big")
        writes: Rows = {protocol.HEAD_KEY: head}
        for place, piece in enumerate(pieces_of(self.transcript.number), 1):
            writes[protocol.ENTRIES + head + place.to_bytes(4, "big")] = piece
        return writes

    def _end_entry(self) -> Script[None]:
        """Commit locally, and wait for the other servers."""
        entry = self.transcript.entry
        self.server.adopted = max(self.server.adopted, entry)
        if (
            yield self.connection.first.ask(protocol.BROADCAST_LOCKS, (), moment=entry)
        ).status == protocol.OK:
            self.transcript.behind = [
                seat
                for seat, other in self.servers.items()
                if other.is_open and other.adopted < entry and self.connection.first.seat_stands(seat)
            ]

    def create_sequence(self, key: bytes) -> Script[None]:
        """Its key stays out of the transcript, since its leader writes it too."""
        if not (yield from self._lock(protocol.UPDATE, [key], protocol.IF_ABSENT)).cells[0]:
            yield from self._ask(protocol.COMMIT, [key, struct.pack(">q?", 1, False)])

    def count(self, key: bytes, wanted: int, ticket: int = 0, kept: int = 0) -> Script[tuple[int, int, int]]:
        """Return the first number, how many there are, and the ticket."""
        counting = protocol.COUNTING.pack(1, 1, 1 << 62, False, wanted, ticket, kept)
        (counted,) = (yield from self._ask(protocol.COUNT, [key, counting])).cells
        first, count, _, ticket = protocol.COUNTED.unpack(counted or b"")
        return first, count, ticket

    # Reading

    def take_moment(self) -> Script[None]:
        """Without this, the first read takes the moment."""
        self._moment_ns = self._loop.now_ns
        self._confirmed_until_ns = 0
        yield from self._fix_moment()
        self._note({})

    def nest(self) -> Script[None]:
        """Begin a statement. What follows runs inside it, with a moment of its own."""
        yield from self.take_moment()
        self._moment, self._confirmed_until_ns = protocol.NEW, self._loop.now_ns + CONFIRMED_NS
        yield self.think()

    def _fix_moment(self) -> Script[None]:
        server = self.server
        if self._loop.now_ns < self._confirmed_until_ns:
            yield from self._catch_up(server.last_commit_us)
        else:
            self._moment_ns = self._loop.now_ns
            accepted((yield from server.ask_for_invalidations(self.connection, protocol.NEW)))
        self._moment = server.applied_us
        yield from self._await_entry(server.head)

    def _look(self, spans: list[Span]) -> Script[tuple[Rows, list[Span]]]:
        """The cache's rows and holes. A hit counts only under a moment that was confirmed before the look."""
        if self._moment == protocol.NEW:
            if self.cache.read(spans[:1], self.server.applied_us)[1] == spans[:1]:
                return {}, spans
            yield from self._fix_moment()
            yield from self._lag()
        return self.cache.read(spans, self._moment)

    def _read(self, verb: ClientVerb, cells: Sequence[bytes], **fields: int) -> Script[Answer]:
        if self._moment == protocol.NEW:
            yield from self._fix_moment()
        return (yield from self._ask(verb, cells, moment=self._moment, **fields))

    def _note(self, rows: Rows, span: Span | None = None) -> None:
        self.transcript.looks.append(Look(rows, self._moment_ns, self._loop.now_ns, self._moment, span))

    def get(self, *keys: bytes) -> Script[list[Columns | None]]:
        rows, holes = yield from self._look(list(map(span_of, keys)))
        if holes and self.reads_neighbours and keys[0] < key_of(LOADED):
            with suppress(Failed):
                yield from self._fill_neighbours(holes[0][0][: protocol.SPACE_BYTES])
        while holes:
            answer = yield from self._read(protocol.GET, [key for key, _ in holes])
            yield from self._lag()
            for value in answer.cells:
                hole = holes.pop(0)
                rows[hole[0]] = value
                self.cache.fill(hole, {hole[0]: value}, self._moment)
        self._note({key: rows.get(key) for key in keys})
        return [columns_of(rows.get(key)) for key in keys]

    def _fill_neighbours(self, space: bytes) -> Script[None]:
        span = space, space + AFTER_ALL
        rows = yield from self.scan_store([span], protocol.NO_WAIT)
        self._note(rows, span)
        yield from self._lag()
        self.cache.fill(span, rows, self._moment)

    def get_newest(self, key: bytes) -> Script[Columns | None]:
        asked_ns = self._loop.now_ns
        (value,) = (yield from self._ask(protocol.GET, [key], moment=protocol.NEWEST)).cells
        self.transcript.looks.append(Look({key: value}, asked_ns, self._loop.now_ns))
        return columns_of(value)

    def scan(self, *prefix: int) -> Script[Table]:
        """The rows whose keys begin with a space and some columns."""
        span = key_of(*prefix), key_of(*prefix[:-1], prefix[-1] + 1)
        is_private = key_of(prefix[0]) in self._loaded
        rows = yield from (self.scan_store([span]) if is_private else self._scan_cache(span))
        if prefix[0] < LOADED:
            self._note(rows, span)
        return {
            struct.unpack(f">{len(key) // 4}I", key)[2:]: columns_of(value) or ()
            for key, value in rows.items()
        }

    def _scan_cache(self, span: Span) -> Script[Rows]:
        rows, holes = yield from self._look([span])
        if holes:
            stored = yield from self.scan_store(holes)
            yield from self._lag()
            for first, end in holes:
                inside = {key: value for key, value in stored.items() if first <= key < end}
                self.cache.fill((first, end), inside, self._moment)
                rows |= inside
        return rows

    def scan_store(self, spans: list[Span], flags: int = 0) -> Script[Rows]:
        """In pages of a random size, and in a random direction. Rows from between the spans may come along."""
        start, end = spans[0][0], spans[-1][1]
        bounds, is_backward, count = [start, end], self.random.one_in(2), self.random.choice((2, 100, 100))
        cells: list[bytes] = []
        flags |= protocol.BACKWARD if is_backward else 0
        while True:
            clipped = [(max(span[0], bounds[0]), min(span[1], bounds[1])) for span in spans]
            rest = [bound for span in clipped if span[0] < span[1] for bound in span]
            answer = yield from self._read(protocol.SCAN, rest or bounds, flags=flags, count=count)
            assert all(answer.cells), f"a scan shows a deletion: {answer}"
            assert len(answer.cells) // 2 <= count, f"a page is too long: {answer}"
            cells += filter(None, answer.cells)
            if not answer.flags & protocol.MORE:
                break
            bounds[is_backward] = cells.pop()
            yield self.think()
        inside = {key for key in cells[::2] if start <= key < end}
        assert cells[::2] == sorted(inside, reverse=is_backward), f"a scan is out of order: {cells}"
        return dict(zip(cells[::2], cells[1::2], strict=True))

    # Locking

    def lock(
        self, mode: int, *keys: bytes, flags: int = 0, may_deadlock: bool = False
    ) -> Script[list[Columns | None]]:
        """Wait for ever, so that a lock which stays stops the run; but cancel a wait that may be in a circle."""
        asked_ns = self._loop.now_ns
        timeout_ms = self.random.choice((1, 20, 200, 700)) if may_deadlock else 0
        answer = yield from self._lock(mode, keys, flags, timeout_ms)
        yield from self._note_locks(dict(zip(keys, answer.cells, strict=True)), mode, flags, asked_ns)
        return list(map(columns_of, answer.cells))

    def lock_first_free(self, mode: int, keys: Sequence[bytes], count: int) -> Script[list[bytes]]:
        """Lock the first ``count`` of these ascending keys that have a value and no holder, and return them."""
        asked_ns, flags = self._loop.now_ns, protocol.FIRST_FREE | protocol.NO_WAIT | protocol.IF_PRESENT
        answer = yield from self._lock(mode, keys, flags, free_count=count)
        rows: Rows = {key: value for key, value in zip(keys, answer.cells, strict=True) if value}
        yield from self._note_locks(rows, mode, flags, asked_ns)
        return list(rows)

    def _note_locks(self, rows: Rows, mode: int, flags: int, asked_ns: int) -> Script[None]:
        transcript = self.transcript
        for key, value in rows.items():
            look = Look({key: value}, asked_ns, self._loop.now_ns, is_lock=True)
            look.adopted = self.server.adopted
            transcript.looks.append(look)
            if not flags & (protocol.IF_ABSENT if value else protocol.IF_PRESENT):
                look.hold = Hold(key, mode, self._savepoint, self._loop.now_ns, value)
                transcript.holds.append(look.hold)
        if self._flushes():
            yield from self._ask(protocol.FLUSH)

    def _flushes(self) -> bool:
        return self.flushes_one_in > 0 and self.random.one_in(self.flushes_one_in)

    def _lock(
        self, mode: int, keys: Sequence[bytes], flags: int = 0, timeout_ms: int = 0, free_count: int = 0
    ) -> Script[Answer]:
        if not protocol.is_catalog_key(keys[0]):
            flags |= protocol.WITH_HEAD
        moment = free_count << protocol.XID_BITS | self.transcript.number
        fields = {"mode": mode, "flags": flags, "count": self._savepoint, "moment": moment}
        answer = yield from self._ask(protocol.LOCK, keys, timeout_ms=timeout_ms, **fields)
        # An earlier holder may have committed elsewhere, without a write here.
        self._confirmed_until_ns = 0
        answer, heads = answer._replace(cells=answer.cells[: len(keys)]), answer.cells[len(keys) :]
        has_head = bool(heads) and number_in(heads[-1]) <= self.server.adopted
        yield from self._catch_up(0 if has_head else answer.moment)
        return answer

    def savepoint(self) -> int:
        self._savepoint += 1
        return self._savepoint

    def roll_back(self, savepoint: int = 0) -> None:
        self.connection.tell(protocol.UNLOCK, count=savepoint)
        self.transcript.holds = [hold for hold in self.transcript.holds if hold.savepoint < savepoint]
        self._savepoint += 1

    # Writing

    def _encoded(self, columns: Columns | None) -> bytes | None:
        return None if columns is None else " ".join(map(str, (self.transcript.number, *columns))).encode()

    def write(self, key: bytes, *columns: int) -> None:
        self.transcript.writes[key] = self._encoded(columns)

    def delete(self, key: bytes) -> None:
        self.transcript.writes[key] = protocol.MOVED if self.random.one_in(3) else None

    def load(self, rows: Mapping[bytes, Columns | None]) -> Script[None]:
        self._loaded.update(key[: protocol.SPACE_BYTES] for key in rows)
        yield from self._ask(
            protocol.LOAD, [cell for key in rows for cell in (key, self._encoded(rows[key]))]
        )

    def _flush_writes(self) -> Script[Rows]:
        """Flush some writes, up to four at a time, and return the others."""
        writes = self.transcript.writes
        keys = [key for key in sorted(writes) if not protocol.is_catalog_key(key) and self._flushes()]
        if keys:
            writes = dict(writes)
        count = 1 + self.transcript.number // 4 % 4
        for at in range(0, len(keys), count):
            yield from self._ask(
                protocol.FLUSH, [cell for key in keys[at : at + count] for cell in (key, writes.pop(key))]
            )
            yield self.think()
        return writes

    def _flushed_spans(self) -> Script[list[Span]]:
        answer = yield from self._ask(protocol.FLUSH, flags=protocol.NO_WAIT)
        bounds = [cell or b"" for cell in answer.cells]
        return list(zip(bounds[::2], bounds[1::2], strict=True))

    def commit(self, *fates: tuple[bytes, bytes]) -> Script[None]:
        transcript, server = self.transcript, self.server
        writes = unflushed = yield from self._flush_writes()
        whole = [(space, space + AFTER_ALL) for space, _ in fates]
        if len(unflushed) < len(transcript.writes):
            whole += yield from self._flushed_spans()
        if fates or (transcript.writes and self.adds_entry):
            writes = writes | (yield from self._begin_entry())
        cells = list(chain[bytes | None](*fates, *sorted(writes.items())))
        timeout_ms = 1 if self.leaves else 0
        pending = self.cache.begin_commit(unflushed, whole)
        yield from self._lag()
        transcript.committing_ns = self._loop.now_ns
        try:
            answer = yield from self._ask(protocol.COMMIT, cells, count=len(fates), timeout_ms=timeout_ms)
        except Failed as failure:
            if failure.args[0] in ("closed", "cancelled"):
                transcript.outcome = Outcome.UNKNOWN
                self.connection.close()
                server.crash()
            else:
                self.cache.end_commit(pending, 0)
            raise
        finally:
            transcript.ended_ns = self._loop.now_ns
        transcript.outcome, transcript.at_us = Outcome.DONE, answer.moment if transcript.writes else 0
        yield from self._lag()
        self.cache.end_commit(pending, answer.moment)
        if writes or transcript.writes:
            server.last_commit_us = max(server.last_commit_us, answer.moment)
            if transcript.entry:
                yield from self._end_entry()
