"""The backends of driver.c, and a plain store with history that answers their requests and judges their reads.

An operation is a generator. It yields wherever another backend could come between, so a test chooses the schedule.
"""

from __future__ import annotations

import socket
import struct
import subprocess
from bisect import bisect_right
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from itertools import chain
from pathlib import Path
from typing import Any

from tests.postgres.differential.mistakes import SETTING

from ourodb.replication.kv.gateway.written_spans import WrittenSpans
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.invalidations import encode_spans, invalidation_of, values_of
from ourodb.replication.kv.messages.protocol import (
    COMMIT,
    FLUSH,
    GET,
    NEW,
    NEWEST,
    OK,
    REQUEST,
    SCAN,
)

PAUSED, DONE = 100, 101
AT_LOCK, ASKED, ANSWERED = "before the cache's lock", "the request travels", "the answer travels"

Operation = Generator[str, None, Any]
Span = tuple[bytes, bytes]
Rows = Mapping[bytes, bytes | None]


class WrongRead(AssertionError):
    """A client would have seen it. A crash is another error."""


def expect(is_right: bool, *shown: object) -> None:
    if not is_right:
        raise WrongRead(*shown)


def finish(operation: Operation) -> Any:
    try:
        while True:
            next(operation)
    except StopIteration as end:
        return end.value


def hold(operation: Operation, pause: str) -> Operation:
    while next(operation) != pause:
        pass
    return operation


def pairs_of(cells: Sequence[Any]) -> list[tuple[Any, Any]]:
    return list(zip(cells[::2], cells[1::2], strict=True))


class Store:
    """Each commit's time and state.

    Attributes:
        acknowledged_us: the latest commit of which a client knows.
        rows_max: of one answer.
        reads_between: a scan also gives the rows between its spans.
        neighbours_status: of the answers to scans with ``NO_WAIT``.
        neighbours_asked: the rows that each of these scans has asked for.
        invalidations: the time and the invalidation of each commit of another server.
        moments: those that reads have had. Only these are fit to be used again.
    """

    def __init__(self) -> None:
        self.now_us = self.acknowledged_us = 1
        self.times = [0]
        self.states: list[dict[bytes, bytes]] = [{}]
        self.rows_max = 100
        self.reads_between = False
        self.neighbours_status = protocol.BUSY
        self.neighbours_asked: list[int] = []
        self.invalidations: list[tuple[int, bytes]] = []
        self.moments = [NEW]

    def at(self, moment: int) -> dict[bytes, bytes]:
        return self.states[bisect_right(self.times, moment) - 1]

    def rows(self, spans: Sequence[Span], moment: int, is_backward: bool) -> list[tuple[bytes, bytes]]:
        state = self.at(moment)
        rows = (row for first, end in spans for row in state.items() if first <= row[0] < end)
        return sorted(rows, reverse=is_backward)

    def commit(self, writes: Rows, emptied: tuple[bytes, ...] = ()) -> int:
        kept = {key: value for key, value in self.states[-1].items() if not key.startswith(emptied)}
        self.now_us += 1
        self.times.append(self.now_us)
        self.states.append({key: value for key, value in {**kept, **writes}.items() if value})
        return self.now_us

    def commit_elsewhere(
        self, writes: Rows, emptied: tuple[bytes, ...] = (), invalidation: bytes = b""
    ) -> None:
        """An invalidation may name more keys than it must."""
        self.invalidations.append(
            (self.commit(writes, emptied), invalidation or invalidation_of(sorted(writes), emptied))
        )

    def send_values(self, at_us: int, writes: Rows) -> None:
        """Of an earlier commit elsewhere."""
        keys = sorted(writes)
        self.invalidations.append((self.commit({}), values_of(at_us, keys, [writes[key] for key in keys])))

    def read(
        self, verb: int, flags: int, count: int, moment: int, cells: list[Any]
    ) -> tuple[int, bytes, int]:
        """The answer's moment, cells and flags."""
        moment = self.now_us if moment == NEWEST else moment
        if verb == protocol.MOMENT:
            since_us = int.from_bytes(cells[0], "big")
            later = [
                (at_us.to_bytes(8, "big"), each) for at_us, each in self.invalidations if at_us > since_us
            ]
            return self.now_us, protocol.encode_cells(chain([bytes(protocol.HEAD_AND_ERA.size)], *later)), 0
        if verb != SCAN:
            return moment, protocol.encode_cells(map(self.at(moment).get, cells[: self.rows_max])), 0
        assert cells == sorted(cells)
        count, is_backward = min(count, self.rows_max), flags == protocol.BACKWARD
        spans = [(cells[0], cells[-1])] if self.reads_between else pairs_of(cells)
        rows = self.rows(spans, moment, is_backward)[:count]
        bound = [rows[-1][0] + (b"" if is_backward else b"\0")] if len(rows) == count else []
        return moment, protocol.encode_cells(chain(*rows, bound)), protocol.MORE if bound else 0


class Backend:
    """One process. Its reads raise ``WrongRead``.

    Attributes:
        asked: the verbs of its requests.
        statement_us: when the client's statement began. None: each order is a statement.
    """

    def __init__(self, store: Store, line: socket.socket) -> None:
        self.store = store
        self.asked: list[int] = []
        self.statement_us: int | None = None
        self._line = line

    def get(self, *keys: bytes, moment: int = NEW) -> Operation:
        while keys:
            moment, rows, _ = yield from self._read(GET, [(key, None) for key in keys], moment)
            assert rows, "the read makes no progress"
            right = [(key, self.store.at(moment).get(key)) for key in keys[: len(rows)]]
            expect(rows == right, moment, rows, right)
            keys = keys[len(rows) :]

    def scan(self, *spans: Span, moment: int = NEW, count: int = 7, is_backward: bool = False) -> Operation:
        """Returns how many pages it took."""
        left, pages = sorted(spans, reverse=is_backward), 0
        while left:
            moment, rows, bound = yield from self._read(SCAN, left, moment, count, is_backward)
            below = [(first, min(end, bound)) for first, end in left if first < bound]
            above = [(max(first, bound), end) for first, end in left if bound < end]
            passed, left = (above, below) if is_backward else (below, above)
            assert passed, "the read makes no progress"
            right = self.store.rows(passed, moment, is_backward)
            expect(rows == right, moment, passed, rows, right)
            pages += 1
        return pages

    def commit(
        self,
        writes: Rows,
        fates: Mapping[bytes, Rows] = {},
        *,
        is_refused: bool = False,
        flushed: Mapping[bytes, bytes | None] = {},
    ) -> Operation:
        """``fates`` has the loaded rows of each made space, and none for a dropped prefix. The writes ``flushed``
        go ahead of the commit. Returns the time.
        """
        store, written = self.store, WrittenSpans()
        if flushed:
            self._order(FLUSH, sorted(flushed.items()), NEW, 0)
            number, *_ = yield from self._receive()
            self._line.sendall(protocol.encode_answer(number, OK))
            yield from self._receive()
            written.add(sorted(flushed))
        named = [(prefix, protocol.MADE if rows else protocol.DROPPED) for prefix, rows in fates.items()]
        self._order(COMMIT, [*named, *sorted(writes.items())], NEW, len(named))
        number, verb, *_ = yield from self._receive()
        if verb == FLUSH:
            self._line.sendall(protocol.encode_answer(number, OK, 1, encode_spans(written.spans())))
            number, *_ = yield from self._receive()
        yield ASKED
        loaded = {key: value for rows in fates.values() for key, value in rows.items()}
        at_us = 0 if is_refused else store.commit({**loaded, **flushed, **writes}, tuple(fates))
        yield ANSWERED
        status = protocol.ABORTED if is_refused else OK
        self._line.sendall(protocol.encode_answer(number, status, at_us, protocol.encode_cells([None])))
        yield from self._receive()
        store.acknowledged_us = max(store.acknowledged_us, at_us)
        return at_us

    def _read(
        self, verb: int, pairs: Iterable[Any], moment: int, count: int = 0, flags: int = 0
    ) -> Operation:
        store, known_us = self.store, self.store.acknowledged_us
        begun_us = self.statement_us or store.now_us
        known_us = max([known_us, *(at_us for at_us, _ in store.invalidations if at_us <= begun_us)])
        self._order(verb, pairs, moment, count, flags)
        while (request := (yield from self._receive()))[1] != DONE:
            self.asked.append(request[1])
            yield ASKED
            answer = store.read(*request[1:])
            status = OK
            if request[2] & protocol.NO_WAIT:
                store.neighbours_asked.append(request[3])
                if (status := store.neighbours_status) != OK:
                    answer = 0, b"" if status == protocol.BUSY else protocol.encode_cells([b"refused"]), 0
            yield ANSWERED
            self._line.sendall(protocol.encode_answer(request[0], status, *answer))
        *_, closed, cells = request
        if moment == NEW:
            expect(known_us <= closed <= store.now_us, "the moment", known_us, closed)
        else:
            assert closed == moment
        store.moments.append(closed)
        return closed, pairs_of(cells[:-1]), cells[-1]

    def _order(self, verb: int, pairs: Iterable[Any], moment: int, count: int, flags: int = 0) -> None:
        self.store.now_us += 1
        head = struct.pack(">QQ", self.store.now_us, self.statement_us or self.store.now_us)
        body = head + protocol.encode_cells(chain(*pairs))
        self._line.sendall(protocol.encode_answer(count, verb, moment, body, flags))

    def _receive(self) -> Operation:
        while True:
            head = self._line.recv(REQUEST.size, socket.MSG_WAITALL)
            assert head, "the backend has crashed"
            size, number, verb, _, flags, count, moment = REQUEST.unpack(head)
            body = self._line.recv(size - REQUEST.size, socket.MSG_WAITALL)
            if verb != PAUSED:
                return number, verb, flags, count, moment, protocol.decode_cells(body)
            yield AT_LOCK
            self._line.sendall(protocol.encode_answer(0, OK))


@contextmanager
def started(driver: Path, count: int, mistake: str = "") -> Iterator[list[Backend]]:
    """So many backends with an empty cache, and a successor for the first."""
    store = Store()
    ours, theirs = zip(*(socket.socketpair() for _ in range(count + 1)), strict=True)
    numbers = [line.fileno() for line in theirs]
    variables = {SETTING: mistake, "ASAN_OPTIONS": "detect_leaks=0:detect_stack_use_after_return=0"}
    with (
        subprocess.Popen([driver, *map(str, numbers)], pass_fds=numbers, env=variables),
        ExitStack() as lines,
    ):
        for line in theirs:
            line.close()
        yield [Backend(store, lines.enter_context(line)) for line in ours]
