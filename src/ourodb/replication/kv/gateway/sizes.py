"""The sizes of spaces: what ``SIZE`` answers, and what the admin port reports.

The asking node reads the rows with ordinary scans, so a size includes the latest commit, and has no deleted row. For
``SIZE`` it reads a sample of the blocks (``sampling``). For the admin port, and while replicas can't tell their blocks,
it weighs each range's part (``weighing``). An allowance of scans, which grows back with time, then decides how much it
counts. A server's first gateway hears of all writes, and keeps a size until they matter.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from itertools import pairwise

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork, waiting
from ourodb.cql.types.text import BLOB
from ourodb.replication.kv.gateway.oracle_client import OracleClient
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.reads import Read, SpanRead
from ourodb.replication.kv.gateway.requests import Refused
from ourodb.replication.kv.gateway.sampling import estimate_size
from ourodb.replication.kv.gateway.spaces import Spaces
from ourodb.replication.kv.gateway.weighing import Page, Scanner, Size, size_of, spread, total, weigh
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    MORE,
    OK,
    SPACE_BYTES,
    ClientStatus,
    decode_cells,
    is_catalog_key,
)
from ourodb.storage.records.pieces import position_of


def scan_newest(
    ranges: SeatRanges, is_wanted: Callable[[], bool], first: bytes, end: bytes, rows: int, is_backward: bool
) -> SlicedWork[Page]:
    """Read one page of the newest rows in [first, end). Raises ``Refused``.

    With its first two arguments bound by ``partial``, this is the ``Scanner`` with which the function
    ``weighing.weigh`` counts or estimates a span's keys and bytes.
    """
    return (yield from _scan_spans(ranges, is_wanted, rows, is_backward, [first, end]))


def _scan_spans(
    ranges: SeatRanges, is_wanted: Callable[[], bool], rows: int, is_backward: bool, bounds: list[bytes]
) -> SlicedWork[Page]:
    if not is_wanted():
        raise Refused("the request was cancelled", ABORTED)

    def begin(done: Callable[[tuple[ClientStatus, list[bytes], int] | Exception], None]) -> None:
        read = Read(
            ranges, ranges.clock.now_us(), True, lambda status, body, flags: done((status, body, flags))
        )
        SpanRead(read, bounds, rows, is_backward).start()

    status, body, flags = yield from waiting(begin)
    cells = [cell or b"" for cell in decode_cells(b"".join(body))]
    if status != OK:
        raise Refused(cells[0].decode(), status)
    bound = cells.pop() if flags & MORE else None
    return Page(cells, bound)


def parts_of(ranges: SeatRanges, space: bytes) -> list[tuple[bytes, bytes]]:
    """Divide the keys of a table or index at the ranges' bounds. Return the first key and the end of each part."""
    every, end = ranges.all(), end_of(space)
    low, high = (bisect_left(every, position_of(key), key=lambda one: one.start) for key in (space, end))
    bounds = [BLOB.decode_ordered(one.start, 0)[0] for one in every[low:high]]
    return list(pairwise(dict.fromkeys([space, *bounds, end])))


class Scales:
    """Estimates the sizes of spaces, within one allowance of scans."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._full_at_ms = 0
        """When the allowance will have grown back."""

    def weigh(self, scan: Scanner, parts: list[tuple[bytes, bytes]]) -> SlicedWork[list[Size]]:
        """Estimate the size of each part of a table or index, where a part is its keys in one range.

        The first and the last part are always measured. Of many parts in between only a sample is, and the others get
        the sample's mean. The more was scanned recently, the fewer pages are counted exactly.
        """
        inner = spread(parts[1:-1], limits.SIZE_RANGES_MAX, parts[0][0])
        sizes = dict.fromkeys([parts[0], *inner, parts[-1]], Size())
        owed = max(self._full_at_ms - self._now_ms(), 0) // limits.SIZE_PAGE_MS
        pages_max = max((limits.SIZE_PAGES_MAX - owed) // 2 // len(sizes), limits.SIZE_PAGES_MIN)
        for first, end in sizes:
            sizes[first, end] = yield from weigh(partial(self._scan_and_charge, scan), first, end, pages_max)
        keys, size, _ = total(sizes[part] for part in inner)
        mean = Size(keys // max(len(inner), 1), size // max(len(inner), 1), False)
        return [sizes.get(part, mean) for part in parts]

    def _scan_and_charge(
        self, scan: Scanner, first: bytes, end: bytes, rows: int, is_backward: bool
    ) -> SlicedWork[Page]:
        page = yield from scan(first, end, rows, is_backward)
        if page.bound is not None and rows == limits.GATEWAY_SCAN_KEYS_MAX:
            now_ms, most_ms = self._now_ms(), limits.SIZE_PAGES_MAX * limits.SIZE_PAGE_MS
            self._full_at_ms = min(max(self._full_at_ms, now_ms) + limits.SIZE_PAGE_MS, now_ms + most_ms)
        return page


@dataclass(slots=True)
class _Kept:
    """A space's size once it is known, and the keys that were written since the weighing began."""

    at_ms: int = 0
    size: Size | None = None
    written: int = 0

    def current(self, now_ms: int, summed_keys: int) -> Size | None:
        """Return the cached size if it is still accurate enough, or None if it must be measured again.

        Without writes since, it always is. Otherwise it must be recent, and the writes few compared with a large count
        of keys. If the size is only one term of a database's total, that count is the total's, ``summed_keys``.
        """
        if self.size is None or not self.written:
            return self.size
        age_ms, keys = now_ms - self.at_ms, max(self.size.keys, summed_keys)
        most_ms = limits.SIZE_SUM_KEPT_MS if summed_keys else keys // limits.SIZE_KEPT_KEYS_PER_MS
        is_small = keys <= limits.GATEWAY_SCAN_KEYS_MAX
        has_changed = self.written * limits.SIZE_CHANGE_PARTS > keys
        return self.size if age_ms < most_ms and not (is_small or has_changed) else None


class Sizes:
    """The sizes that one gateway knows. It notes writes from the first ``SIZE`` on."""

    def __init__(self, ranges: SeatRanges, spaces: Spaces, oracle: OracleClient) -> None:
        self._ranges = ranges
        self._spaces = spaces
        self._oracle = oracle
        self._is_noting = False
        self._now_ms = ranges.client.peers.now_ms
        self._scales = Scales(self._now_ms)
        self._kept: defaultdict[bytes, _Kept] = defaultdict(_Kept)
        self._listed_ms: dict[bytes, int] = {}
        """When the spaces under each prefix were listed. Since then ``_kept`` has all of them that have keys."""

    def note(self, keys: list[bytes], changed_spaces: Iterable[bytes]) -> None:
        """Update the cache of sizes after a commit: count its written keys, which ascend, for each table and index.

        The cached sizes of ``changed_spaces``, which the commit has created, dropped or changed in bulk, are discarded.
        """
        if not self._is_noting:
            return
        for space in changed_spaces:
            self._forget(space, end_of(space))
        at = 0
        while at < len(keys):
            space = keys[at][:SPACE_BYTES]
            after = bisect_left(keys, end_of(space), at)
            self._kept[space].written += after - at
            at = after

    def _on_invalidation(self, invalidation: bytes) -> None:
        cells = decode_cells(invalidation)
        for key, end in zip(cells[::2], cells[1::2], strict=True):
            if key and end is None:
                self._kept[key[:SPACE_BYTES]].written += 1
            elif key and end:
                self._forget(key[:SPACE_BYTES], end)

    def _forget(self, first: bytes, end: bytes) -> None:
        """Discard the cached sizes of the tables and indexes whose key prefixes lie in [first, end).

        ``first`` is the prefix of one of them, or a shorter prefix, such as a database's.
        """
        if len(self._kept) >= limits.SIZES_KEPT_MAX:
            self._kept.clear()
            self._listed_ms = {}
        if len(first) == SPACE_BYTES and end <= end_of(first):
            self._kept[first] = _Kept()
            return
        self._listed_ms = {}
        for space in [space for space in self._kept if first <= space < end]:
            del self._kept[space]

    def measure(self, prefix: bytes, unit: int, is_wanted: Callable[[], bool]) -> SlicedWork[int]:
        """Carry out ``SIZE``: return the bytes of one table or index, or of all live ones under a shorter key prefix.

        Each is rounded up to a multiple of ``unit``. Cached sizes are used while accurate enough. Raises ``Refused``.
        """
        self._is_noting = True
        self._oracle.moments.on_invalidation = self._on_invalidation
        # The oracle's next answer brings the invalidations of all commits that other servers have finished by now.
        yield from waiting(partial(self._oracle.ask, 0))
        # Don't trust a cached size if writes may have gone unnoticed. An extra gateway (a further one of a running
        # server) doesn't hear of other gateways' commits, and no gateway counts the rows of a bulk load in progress.
        if self._ranges.is_extra or not self._spaces.is_live(prefix):
            self._forget(prefix, end_of(prefix))
        spaces, summed_keys = [prefix], 0
        if len(prefix) < SPACE_BYTES:
            spaces = yield from self._live_spaces(prefix, is_wanted)
            summed_keys = sum(size.keys for space in spaces if (size := self._kept[space].size))
        units, now_ms = 0, self._now_ms()
        for space in spaces:
            size = self._kept[space].current(now_ms, summed_keys)
            if size is None:
                kept = self._kept[space] = _Kept(self._now_ms())
                size = yield from self._measure_space(space, is_wanted)
                kept.size = size
                yield 1
            units += (size.bytes + unit - 1) // unit
        return units * unit

    def _live_spaces(self, prefix: bytes, is_wanted: Callable[[], bool]) -> SlicedWork[list[bytes]]:
        listed_ms, now_ms, found = self._listed_ms, self._now_ms(), {}
        if prefix not in listed_ms or now_ms - listed_ms[prefix] >= limits.SIZE_SUM_KEPT_MS:
            first, end = prefix, end_of(prefix)
            while bound := (yield from scan_newest(self._ranges, is_wanted, first, end, 1, False)).bound:
                space = bound[:SPACE_BYTES]
                found[space], first = self._kept[space], end_of(space)
            # Discard a cached nonzero size if the listing found no keys for it. When another server abandons a bulk
            # load, the rows are deleted without any message to this gateway.
            for space, kept in self._kept.items():
                if space.startswith(prefix) and space not in found and kept.size and kept.size.bytes:
                    kept.size = None
            listed_ms[prefix] = now_ms
        spaces = [
            space for space in found | self._kept if space.startswith(prefix) and not is_catalog_key(space)
        ]
        return self._spaces.live_among(spaces)

    def _measure_space(self, space: bytes, is_wanted: Callable[[], bool]) -> SlicedWork[Size]:
        scan = partial(_scan_spans, self._ranges, is_wanted, limits.GATEWAY_SCAN_KEYS_MAX, False)
        page = yield from scan([space, end_of(space)])
        sizes = [size_of(page)]
        # The first page is counted exactly, and the rest is sampled. Large values that are stored apart from their
        # rows, like TOAST, sort before ``space + 0x01``. A few of them may outweigh all rows, so they get a sample of
        # their own.
        bounds = [page.bound, max(page.bound, space + b"\x01"), end_of(space)] if page.bound else []
        for first, end in pairwise(dict.fromkeys(bounds)):
            size = yield from estimate_size(self._ranges, scan, first, end)
            if size is None:
                by_span = partial(scan_newest, self._ranges, is_wanted)
                return total((yield from self._scales.weigh(by_span, parts_of(self._ranges, space))))
            sizes.append(size)
        return total(sizes)
