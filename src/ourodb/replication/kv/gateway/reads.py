"""Carries out GET and SCAN at the gateway: divides their keys among the ranges, and joins the answers."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, NamedTuple

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork, drive, sleeping, waiting
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.kv.gateway.read_requests import SeatRanges, within
from ourodb.replication.kv.gateway.timeouts import timeout_of_read
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    BUSY,
    FAILED,
    HISTORY_GONE,
    MORE,
    OK,
    ClientStatus,
    decode_cells,
    encode_cells,
)
from ourodb.replication.kv.messages.read_messages import (
    DONE,
    ELSEWHERE,
    HIDDEN,
    NOT_KEPT,
    Get,
    ReadReply,
    Scan,
)
from ourodb.storage.records.pieces import position_of

OnRead = Callable[[ClientStatus, list[bytes], int], None]
"""Called with the status, the parts of the encoded cells and the flags of the answer, perhaps at once."""

NO_HISTORY: Final = (
    "no replica keeps these rows as they were when the snapshot was taken: it is older than the history, which a"
    " snapshot in use extends by up to a day unless a disk is full; run the transaction again"
)


class Read:
    """The moment, options and callback of a GET or a SCAN."""

    def __init__(self, ranges: SeatRanges, at_us: int, is_newest: bool, done: OnRead) -> None:
        """
        Args:
            at_us: the snapshot timestamp. For a read of the newest values, the gateway's clock when the read arrived.
        """
        self.ranges = ranges
        self.at_us = at_us
        self.is_newest = is_newest
        self.done = done
        self.is_optional = self.is_strict = False
        self.is_wanted: Callable[[], bool] | None = None
        """Whether its client still waits, and so whether the read may outwait a long commit."""

    def may_retry(self, range_: Range, answer: ReadReply) -> bool:
        """Handle a range's refusal of the read. Return True if it has only split or merged, so the caller should retry.

        In every other case, end the read by calling ``done`` with the failure, and return False.
        """
        if answer.outcome == HIDDEN:
            self.done(BUSY, [], 0)
            return False
        if answer.outcome == ELSEWHERE:
            present = self.ranges.at(range_.start)
            if present.id != range_.id or present.since != range_.since:
                return True
            self.done(ABORTED, [encode_cells(timeout_of_read(self.ranges.client, present).cells())], 0)
            return False
        if answer.outcome == NOT_KEPT:
            status, text = HISTORY_GONE, NO_HISTORY
        else:
            status, text = FAILED, f"no replica of range {range_.id} can read its rows: {answer.reason}"
        self.done(status, [encode_cells([text.encode()])], 0)
        return False


class KeysRead:
    """A GET, which asks all its ranges at once."""

    def __init__(self, read: Read, keys: list[bytes], wanted: int) -> None:
        """
        Args:
            wanted: how many keys the client has asked for. ``keys`` may be only the first of those, and the answer
                then has the flag ``MORE``.
        """
        self._read = read
        self._keys = keys
        self._wanted = wanted
        self._values: list[bytes | None] = []
        self._known = 0
        """The place of the first key that an answer has left out."""
        self._awaited = 0
        self._refusal: tuple[Range, ReadReply] | None = None

    def start(self) -> None:
        read, keys = self._read, self._keys
        parts = _divide(read.ranges, [position_of(key) for key in keys])
        self._values = [None] * len(keys)
        self._known, self._awaited, self._refusal = len(keys), len(parts), None
        for range_, places, positions in parts:
            share = limits.GATEWAY_ANSWER_BYTES_MAX * len(places) // len(keys)
            item = Get(positions, read.at_us, read.is_newest, share, read.is_strict)
            read.ranges.ask(
                range_,
                item,
                limits.GATEWAY_READ_MS_MAX,
                partial(self._on_answer, range_, places),
                read.is_wanted,
            )

    def _on_answer(self, range_: Range, places: list[int], answer: ReadReply) -> None:
        values = answer.values
        for at, value in enumerate(values):
            self._values[places[at]] = value
        if answer.outcome != DONE:
            self._refusal = range_, answer
        elif len(values) < len(places):
            self._known = min(self._known, places[len(values)])
        self._awaited -= 1
        if self._awaited:
            return
        if self._refusal is None:
            self._finish()
        elif self._read.may_retry(self._refusal[0], self._refusal[1]):
            self.start()

    def _finish(self) -> None:
        count, room = 0, limits.GATEWAY_ANSWER_BYTES_MAX
        while count < self._known and room > 0:
            room -= len(self._values[count] or b"")
            count += 1
        self._read.done(OK, [encode_cells(self._values[:count])], MORE if count < self._wanted else 0)


def _divide(ranges: SeatRanges, positions: list[bytes]) -> list[tuple[Range, list[int], list[bytes]]]:
    """Return each range that has some of the positions, with their places in the list and the positions themselves."""
    lowest = ranges.at(min(positions))
    if lowest.end is None or max(positions) < lowest.end:
        return [(lowest, list(range(len(positions))), positions)]
    parts: dict[int, tuple[Range, list[int], list[bytes]]] = {}
    for place, position in enumerate(positions):
        range_ = ranges.at(position)
        part = parts.get(range_.id)
        if part is None:
            parts[range_.id] = range_, [place], [position]
        else:
            part[1].append(place)
            part[2].append(position)
    return list(parts.values())


class SpanRead:
    """A SCAN, which asks one range after the other. It stops only at a stored key, since a range's bound is no key."""

    def __init__(
        self, read: Read, bounds: list[bytes], rows_max: int, is_backward: bool, has_times: bool = False
    ) -> None:
        """
        Args:
            bounds: the first key and the end of each span, ascending.
        """
        self._read = read
        self._spans = [
            (position_of(bounds[at]), position_of(bounds[at + 1]))
            for at in range(0, len(bounds), 2)
            if bounds[at] < bounds[at + 1]
        ]
        """The positions that are left, in the order of the read."""
        if is_backward:
            self._spans.reverse()
        self._rows_left = rows_max
        self._is_backward = is_backward
        self._has_times = has_times
        self._cells: list[bytes] = []
        self.bytes_max = limits.GATEWAY_ANSWER_BYTES_MAX

    def start(self) -> None:
        if self._spans:
            self._ask()
        else:
            self._read.done(OK, [], 0)

    def _ask(self) -> None:
        read, spans = self._read, []
        start, end = self._spans[0]
        range_ = read.ranges.before(end) if self._is_backward else read.ranges.at(start)
        for start, end in self._spans:
            span = within(range_, start, end)
            if span[0] >= span[1]:
                break
            spans.append(span)
        start, end = min(spans[0][0], spans[-1][0]), max(spans[0][1], spans[-1][1])
        room = self.bytes_max - sum(map(len, self._cells))
        item = Scan(
            start, end, read.at_us, read.is_newest, room, self._rows_left, self._is_backward, self._has_times
        )
        item.is_optional, item.is_strict = read.is_optional, read.is_strict
        if len(spans) > 1:
            item.spans = spans
        read.ranges.ask(
            range_, item, limits.GATEWAY_READ_MS_MAX, partial(self._on_answer, range_, item), read.is_wanted
        )

    def _on_answer(self, range_: Range, item: Scan, answer: ReadReply) -> None:
        read, last_key = self._read, answer.last_key
        if answer.outcome != DONE:
            if read.may_retry(range_, answer):
                self._ask()
            return
        if answer.cells:
            self._cells.append(answer.cells)
        self._rows_left -= answer.rows
        count = len(item.spans) if item.spans else 1
        start, end = self._spans[count - 1]
        rest = (start, item.start) if self._is_backward else (item.end, end)
        self._spans[:count] = [rest] if rest[0] < rest[1] else []
        if last_key is not None:
            bound = last_key if self._is_backward else last_key + b"\x00"
            read.done(OK, [*self._cells, encode_cells([bound])], MORE)
        elif self._spans:
            read.ranges.client.scheduler.soon(self._ask)
        else:
            read.done(OK, self._cells, 0)


class EachRead:
    """A GET or a SCAN with ``EACH``, which asks for all parts at once. One that fails leaves the others theirs."""

    def __init__(self, read: Read, parts: list[list[bytes]]) -> None:
        """
        Args:
            parts: the keys, or the bounds of the spans, of each part.
        """
        self._read = read
        self._parts = parts
        self._awaited = len(parts)
        self._answers: list[bytes | None] = [None] * len(parts)
        # Each part's last row may exceed its share.
        self._room = 2 * limits.GATEWAY_EACH_BYTES_MAX

    def get(self) -> None:
        for read, keys in self._reads():
            KeysRead(read, keys[: limits.GATEWAY_GET_KEYS_MAX], len(keys)).start()

    def scan(self, rows_max: int, is_backward: bool) -> None:
        for read, bounds in self._reads():
            scan = SpanRead(read, bounds, rows_max, is_backward)
            scan.bytes_max = min(scan.bytes_max, limits.GATEWAY_EACH_BYTES_MAX // len(self._parts))
            scan.start()

    def _reads(self) -> Iterator[tuple[Read, list[bytes]]]:
        """Yield a read for each part, as long as the answer has room."""
        whole = self._read
        for place, cells in enumerate(self._parts):
            if self._room <= 0:
                self._on_answer(place, BUSY, [], 0)
                continue
            read = Read(whole.ranges, whole.at_us, whole.is_newest, partial(self._on_answer, place))
            read.is_strict = whole.is_strict
            yield read, cells

    def _on_answer(self, place: int, status: ClientStatus, body: list[bytes], flags: int) -> None:
        if status == OK and self._room > 0:
            answer = b"".join([bytes([flags]), *body])
            self._answers[place] = answer
            self._room -= len(answer)
        self._awaited -= 1
        if not self._awaited:
            self._read.done(OK, [encode_cells(self._answers)], 0)


class OptionalRead:
    """A SCAN with ``NO_WAIT``. Once it has answered ``BUSY``, its ranges' answers go nowhere."""

    def __init__(self, read: Read, is_patient: bool) -> None:
        self._read = read
        self._timeout_ms = (
            limits.GATEWAY_PATIENT_READ_MS_MAX if is_patient else limits.GATEWAY_OPTIONAL_READ_MS_MAX
        )
        self._is_answered = False

    def start(self, bounds: list[bytes], rows_max: int, is_backward: bool) -> None:
        ranges = self._read.ranges
        read = Read(ranges, self._read.at_us, self._read.is_newest, self._answer)
        read.is_optional = True
        SpanRead(read, bounds, rows_max, is_backward).start()
        if not self._is_answered:
            ranges.client.scheduler.after(self._timeout_ms, self._give_up)

    def _give_up(self) -> None:
        self._answer(BUSY, [], 0)

    def _answer(self, status: ClientStatus, cells: list[bytes], flags: int) -> None:
        if not self._is_answered:
            self._is_answered = True
            self._read.done(status, cells, flags)


class Stored(NamedTuple):
    key: bytes
    value: bytes
    at_us: int


def read_stored(
    ranges: SeatRanges, first: bytes, end: bytes, done: Callable[[list[Stored]], None], most: int = 1 << 31
) -> None:
    """Read the newest value and commit time of each key in [first, end), for the gateway's own use.

    It stops early once it has at least ``most`` keys. Failed reads are retried for as long as the gateway is open.
    """
    drive(_reading_stored(ranges, first, end, most), done)


def _reading_stored(ranges: SeatRanges, first: bytes, end: bytes, most: int) -> SlicedWork[list[Stored]]:
    scheduler = ranges.client.scheduler
    found: list[Stored] = []
    while True:
        page: _Page = yield from waiting(partial(_read_page, ranges, first, end, most))
        if page.status != OK:
            yield from sleeping(scheduler, limits.GATEWAY_RETRY_TIMEOUT_MS)
            continue
        cells = [cell or b"" for cell in decode_cells(b"".join(page.body))]
        found += [
            Stored(cells[at - 1], cells[at][:-8], int.from_bytes(cells[at][-8:], "big"))
            for at in range(1, len(cells), 2)
        ]
        if not page.flags & MORE or len(found) >= most:
            return found
        first = cells[-1]
        yield scheduler.soon


class _Page(NamedTuple):
    status: ClientStatus
    body: list[bytes]
    flags: int


def _read_page(
    ranges: SeatRanges, first: bytes, end: bytes, most: int, done: Callable[[_Page], None]
) -> None:
    read = Read(ranges, ranges.clock.now_us(), True, partial(_pass_page, done))
    SpanRead(read, [first, end], min(most, limits.GATEWAY_SCAN_KEYS_MAX), False, True).start()


def _pass_page(done: Callable[[_Page], None], status: ClientStatus, body: list[bytes], flags: int) -> None:
    done(_Page(status, body, flags))
