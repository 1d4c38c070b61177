"""Lets scans of PostgreSQL's keys cost by the live rows, although the history keeps a tombstone for each deleted one.

A node remembers *dead spans*: stretches of its store that hold mostly tombstones. A span lists the keys that may have
values. Every other record in it is a tombstone, and the span knows a time that none of those is later than. A scan as
of that time or a later one gets the listed keys singly, and gives the same rows as if it had read the whole stretch.

1. A *probe* finds spans by reading the store, without a pause. So does a write that deletes all that it has read.
2. A write lists its keys, whatever its time and kind. A key leaves the list only once its stored record is a tombstone:
   a deletion that comes late or twice changes no record, and must not hide the row that was inserted after it.
3. A snapshot from just before a deletion still needs that key. So a span keeps its latest deletions with their times,
   and its own time rises only when it lets them go.
4. Removing records leaves a span true, since a list holds no values.
5. A lost batch forgets all spans, since they may rest on its tombstones.

Nothing is stored or sent, so replays, fetches, scrubs and backups see the same records with and without spans. Spans
belong to the store and not to a range, so followers have them too, and splits and elections don't concern them.

Probes run in the background, at *leads*: a sample of the deleted keys. After a start the purge index gives the deleted
keys again. A scan that gets there first probes at once, so that the next scan doesn't pay too.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from operator import itemgetter
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Later, Pairs, Store, value_of
from ourodb.errors import OuroError
from ourodb.storage.engine.families import DATA, EXPIRY
from ourodb.storage.records.key_values import AFTER_PREFIX, space_prefix
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.pieces import positions_in, skip_tombstones

_AFTER_HOURS: Final = b"\xf0"
"""Where the purge index ends in EXPIRY."""
_SPAN_BYTES: Final = 400
_KEY_BYTES: Final = 48
_DELETION_BYTES: Final = 112
"""What a span, a listed key and a kept deletion take in memory, beside the bytes of their keys."""

_KEY_OF_DELETION: Final = itemgetter(1)

Part = tuple[bytes, bytes] | list[bytes]
"""What a scan has to read next: all stored keys [start, end), or only some keys, in the order of the scan."""


class DeadSpan:
    """The stored keys [start, end).

    Attributes:
        listed: the keys that may have values, ascending.
        deletions: (time, key), ascending by time. Unless the key is listed, its record is a tombstone that is no later.
        at_us: all other records are tombstones that are no later than this.
        joined_us: the earliest time of the spans that were joined into this one; ``at_us`` if there are none.
        tombstones: about how many a scan is spared. Purged ones count too: the engine steps over them for a while.
        size_bytes: the memory that the span takes.
    """

    __slots__ = (
        "_by_key",
        "at_us",
        "deletions",
        "end",
        "joined_us",
        "listed",
        "size_bytes",
        "start",
        "tombstones",
    )

    def __init__(self, start: bytes, end: bytes, at_us: int, tombstones: int, listed: list[bytes]) -> None:
        self.start = start
        self.end = end
        self.at_us = at_us
        self.joined_us = at_us
        self.tombstones = tombstones
        self.listed = listed
        self.deletions: list[tuple[int, bytes]] = []
        self._by_key: list[tuple[int, bytes]] | None = None
        """The deletions ascending by key, once an old snapshot has needed that."""
        self.size_bytes = _SPAN_BYTES + len(start) + len(end) + sum([_KEY_BYTES + len(key) for key in listed])

    @property
    def latest_us(self) -> int:
        return max(self.at_us, self.deletions[-1][0]) if self.deletions else self.at_us

    @property
    def is_crowded(self) -> bool:
        """Whether the gets cost more than a scan. A new span has half as many at most, so it doesn't end at once."""
        return len(self.listed) * limits.DEAD_KEYS_PER_ROW > 2 * (self.tombstones + limits.DEAD_SPAN_KEYS)

    def is_dead_at(self, at_us: int) -> bool:
        return self.at_us <= at_us

    def chunks_at(self, at_us: int, start: bytes, end: bytes, is_backward: bool) -> Iterator[list[bytes]]:
        """Yield at least those keys in [start, end) that have values or are later than a moment, in a scan's order.

        A span may list tens of thousands of keys, and a scan may want only the first. So the later deletions are merged
        into one chunk of the list at a time.
        """
        deleted = sorted(dict.fromkeys(self._deleted_after(at_us, start, end)))
        for chunk in _chunks(self.listed, start, end, is_backward):
            if deleted:
                low, high = (chunk[-1], end) if is_backward else (start, chunk[-1] + b"\x00")
                start, end = (start, low) if is_backward else (high, end)
                among = deleted[bisect_left(deleted, low) : bisect_left(deleted, high)]
                chunk = sorted(dict.fromkeys(chunk + among), reverse=is_backward)
            yield chunk
        yield from _chunks(deleted, start, end, is_backward)

    def _deleted_after(self, at_us: int, start: bytes, end: bytes) -> list[bytes]:
        """Return the keys in [start, end) of the deletions after a moment.

        One request may read hundreds of single keys, as a serializable check does. If thousands of deletions are later
        than its snapshot, it must not look through all of them for each key.
        """
        first: int = bisect_left(self.deletions, (at_us + 1, b""))
        if len(self.deletions) - first <= limits.DEAD_SPAN_KEYS:
            return [key for _, key in self.deletions[first:] if start <= key < end]
        if self._by_key is None:
            self._by_key = sorted(self.deletions, key=_KEY_OF_DELETION)
        first = bisect_left(self._by_key, start, key=_KEY_OF_DELETION)
        last: int = bisect_left(self._by_key, end, first, key=_KEY_OF_DELETION)
        return [key for deleted_us, key in self._by_key[first:last] if deleted_us > at_us]

    def add_key(self, key: bytes) -> bool:
        """List a key; return False if it is listed already."""
        at: int = bisect_left(self.listed, key)
        if at < len(self.listed) and self.listed[at] == key:
            return False
        self.listed.insert(at, key)
        self.size_bytes += _KEY_BYTES + len(key)
        return True

    def note_tombstone(self, key: bytes, at_us: int) -> None:
        """Take a key off the list, since the store has a tombstone of this time for it."""
        at: int = bisect_left(self.listed, key)
        if at < len(self.listed) and self.listed[at] == key:
            del self.listed[at]
            self.size_bytes -= _KEY_BYTES + len(key)
            self.tombstones = min(self.tombstones + 1, limits.DEAD_SPAN_KEYS_MAX)
        if at_us > self.at_us:
            # Commits are resolved out of order. A time that is too late only costs some scans a needless get.
            self.deletions.append((max(at_us, self.latest_us), key))
            if self._by_key is not None:
                insort(self._by_key, self.deletions[-1], key=_KEY_OF_DELETION)
            self.size_bytes += _DELETION_BYTES + _KEY_BYTES + len(key)
            if len(self.deletions) > limits.DEAD_DELETIONS_MAX:
                self.drop_deletions(len(self.deletions) // 2)

    def drop_deletions(self, count: int) -> None:
        """Let the earliest deletions go. Snapshots from before them can no longer use the span."""
        for at_us, key in self.deletions[:count]:
            if at_us > self.at_us:
                self.at_us = self.joined_us = at_us
            self.size_bytes -= _DELETION_BYTES + _KEY_BYTES + len(key)
        del self.deletions[:count]
        self._by_key = None

    def is_about_as_old_as(self, other: DeadSpan, now_us: int) -> bool:
        """Whether the times of both spans lie no further apart than the later time lies back.

        A joined span has the later time, so a snapshot from between both times has to pass the earlier span's
        tombstones again. If keys are deleted at a steady rate, those are then no more than the snapshot passes anyway:
        the keys that were deleted after it.
        """
        at_us = max(self.at_us, other.at_us)
        return self.at_us == other.at_us or at_us - min(self.joined_us, other.joined_us) <= now_us - at_us

    def may_join(self, following: DeadSpan, settled_us: int) -> bool:
        """Most snapshots are from after ``settled_us``, and must lose nothing by a join."""
        return (
            self.end == following.start
            and (self.at_us == following.at_us or max(self.at_us, following.at_us) <= settled_us)
            and self.tombstones + following.tombstones <= limits.DEAD_SPAN_KEYS_MAX
        )

    def join(self, following: DeadSpan) -> None:
        """Take over the span that begins at this one's end. The caller has to sort the deletions."""
        self.size_bytes += following.size_bytes - _SPAN_BYTES - 2 * len(self.end)
        self.end = following.end
        self.at_us = max(self.at_us, following.at_us)
        self.joined_us = min(self.joined_us, following.joined_us)
        self.tombstones += following.tombstones
        self.listed.extend(following.listed)
        self.deletions.extend(following.deletions)
        self._by_key = None

    def before_crowd(self) -> DeadSpan:
        """Return the span's beginning, with a few listed keys. It claims all tombstones, as is true in a queue."""
        count = min(limits.DEAD_SPAN_KEYS // 8, len(self.listed) - 1)
        span = DeadSpan(self.start, self.listed[count], self.at_us, self.tombstones, self.listed[:count])
        span.deletions = [deletion for deletion in self.deletions if deletion[1] < span.end]
        span.size_bytes += sum([_DELETION_BYTES + _KEY_BYTES + len(key) for _, key in span.deletions])
        return span


class _Walk:
    """One side of a probe: reads from the lead on, for as long as tombstones outweigh the rows between them.

    Its *gain* counts one for each tombstone, less a price for each row. The walk gives up once the gain has fallen well
    below its peak, and then keeps only what it had passed at the peak.

    Attributes:
        edge: the last key that it keeps; None if there is none.
        rows: the keys without tombstones that it keeps, in the order of the walk.
        is_whole: it has read the scan to its end, and keeps all of it.
        is_cut_short: it has read as many keys as it may, and more tombstones may follow.
        cost: in keys.
    """

    def __init__(self, pairs: Pairs, row_price: int, may_keep_all: bool) -> None:
        """
        Args:
            may_keep_all: if the walk reaches the scan's end, it also keeps what follows the peak.
        """
        self.edge: bytes | None = None
        self.tombstones = 0
        self.at_us = 0
        self.rows: list[bytes] = []
        self.is_cut_short = False
        has_ended = False
        tombstones = kept_rows = peak = gain = 0
        while not (has_ended or self.is_cut_short) and gain >= peak - limits.DEAD_SPAN_KEYS:
            keys_left = limits.DEAD_PROBE_KEYS_MAX - tombstones - len(self.rows)
            count, at_us, last, following = skip_tombstones(pairs, keys_left)
            tombstones, gain, self.at_us = tombstones + count, gain + count, max(self.at_us, at_us)
            if gain > peak:
                self.edge, self.tombstones, kept_rows, peak = last, tombstones, len(self.rows), gain
            if following is None:
                has_ended = True
            elif count == keys_left:
                self.is_cut_short = True
            else:
                self.rows.append(following)
                gain -= row_price
        self.cost: int = limits.DEAD_SEEK_KEYS + tombstones + limits.DEAD_LISTED_KEYS * len(self.rows)
        self.is_whole: bool = has_ended and may_keep_all
        if self.is_whole:
            self.tombstones = tombstones
        else:
            del self.rows[kept_rows:]


class DeadSpans:
    """Those of one store.

    Attributes:
        spans: ascending, without overlaps.
        size_bytes: the memory that they take.
        cold_gets: how many listed keys ``pairs_of`` has had to read from the disk.
        wake: asks for a call of ``work``.
    """

    def __init__(self, store: Store) -> None:
        self.spans: list[DeadSpan] = []
        self.size_bytes = 0
        self.cold_gets = 0
        self.wake: Callable[[], None] = lambda: None
        self._store = store
        self._ends: list[bytes] = []
        self._settled_us = 0
        """The latest time in any span at the last ``tidy``."""
        self._scarcity = 1
        """Multiplies what probes charge for a row, so that they don't find again what the memory had no room for."""
        self._leads: deque[bytes] = deque(maxlen=limits.DEAD_LEADS_MAX)
        self._uncounted: deque[bytes] = deque(maxlen=limits.DEAD_LEADS_MAX)
        """The starts of the spans that have lost their crowd, and may have lost their tombstones with it."""
        self._next_lead = 0
        """So many deleted keys come before it."""
        self._surveys: dict[bytes, bytes] = {}
        """By incarnation, where the reading of the purge index goes on."""

    # Reading

    def around(self, start: bytes, end: bytes, at_us: int, is_backward: bool) -> Iterator[Part]:
        """Yield the parts of [start, end) that may have values as of a moment, or later records, in a scan's order.

        A write or a probe makes the iterator void.
        """
        spans = self.spans
        first: int = bisect_right(self._ends, start)
        last: int = bisect_left(self._ends, end, first)
        if last < len(spans) and spans[last].start < end:
            last += 1
        for step in range(last - first):
            span = spans[last - 1 - step if is_backward else first + step]
            if not span.is_dead_at(at_us):
                continue
            if is_backward and span.end < end:
                yield span.end, end
            elif not is_backward and start < span.start:
                yield start, span.start
            if span.listed or span.latest_us > at_us:
                yield from span.chunks_at(at_us, start, end, is_backward)
            if is_backward:
                end = span.start
            else:
                start = span.end
        if start < end:
            yield start, end

    def pairs_of(self, keys: list[bytes]) -> Pairs:
        """Yield the stored ones of some listed keys, with their records.

        Single gets fill the store's cache of records, so a table that is scanned again costs no more for having many
        files. A scan can't wait for a reader thread, so it reads a cold key itself.
        """
        for key in keys:
            record = self._store.get(DATA, key)
            if isinstance(record, Later):
                self.cold_gets += 1
                record = value_of(self._store, DATA, key)
            if record is not None:
                yield key, record

    # Writes

    def note_written(self, keys: list[bytes], replaced: Sequence[bytes]) -> None:
        """List some ascending keys. No probe or scan may come between this call and their write.

        Args:
            replaced: those of them that are known to have records, ascending.
        """
        for place, first, last in self._places_of(keys):
            span = self.spans[place]
            self.size_bytes -= span.size_bytes
            for key in keys[first:last]:
                if span.add_key(key) and _contains(replaced, key):
                    span.tombstones = max(span.tombstones - 1, 0)
            self.size_bytes += span.size_bytes
            if span.is_crowded:
                self._cut_off_crowd(place)
        self._make_room()

    def note_deleted(self, keys: list[bytes], at_us: int) -> None:
        """Take ascending keys whose stored records have just become tombstones of a time."""
        for place, first, last in self._places_of(keys):
            span = self.spans[place]
            self.size_bytes -= span.size_bytes
            for key in keys[first:last]:
                span.note_tombstone(key, at_us)
            self.size_bytes += span.size_bytes
        self._make_room()
        self._take_leads(keys)

    def note_merged_tombstone(self, key: bytes) -> None:
        """Take a key into whose record a tombstone was merged. Only the store knows whether a later value has won."""
        # The caller has further written keys to list, so no error may stop it. A key that stays listed does no harm.
        with suppress(OuroError):
            record = self._store.get(DATA, key)
            if isinstance(record, bytes):
                count, at_us, _, _ = skip_tombstones(iter([(key, record)]), 1)
                if count:
                    self.note_deleted([key], at_us)

    def note_run(self, keys: list[bytes], at_us: int) -> None:
        """``note_deleted`` for keys with no other record between them. Probes link both ends to their neighbours."""
        place = bisect_right(self._ends, keys[0])
        if len(keys) < limits.DEAD_SPAN_KEYS + 2 or (
            place < len(self.spans) and self.spans[place].start <= keys[-1]
        ):
            self.note_deleted(keys, at_us)
            return
        self._insert(place, DeadSpan(keys[1], keys[-1], at_us, len(keys) - 2, []))
        self._add_lead(keys[0])
        self._add_lead(keys[-1])

    def note_lost_batch(self) -> None:
        for span in self.spans:
            self.survey(span.start[:4])
        self._keep([])

    def _places_of(self, keys: list[bytes]) -> Iterator[tuple[int, int, int]]:
        """Yield the place of each span with some of these ascending keys, and their slice. The span may then change."""
        last = 0
        while last < len(keys):
            place: int = bisect_right(self._ends, keys[last])
            if place == len(self.spans):
                return
            first: int = bisect_left(keys, self.spans[place].start, last)
            last = bisect_left(keys, self._ends[place], first)
            if first < last:
                yield place, first, last

    def _cut_off_crowd(self, place: int) -> None:
        """End a span that lists too many keys, except for its beginning. Probes look at the rest anew."""
        span = self._remove(place)
        kept = span.before_crowd()
        if kept.start < kept.end and kept.tombstones >= limits.DEAD_SPAN_KEYS:
            self._put(place, kept)
            self._uncounted.append(kept.start)
        self._add_lead(kept.end)
        self._add_lead(span.listed[-1])

    # Memory

    def tidy(self) -> None:
        """Let most deletions go that were there at the last call, and join spans whose times are as old."""
        self._settle(True)
        if 2 * self.size_bytes < limits.DEAD_SPANS_BYTES_MAX:
            self._scarcity = max(self._scarcity // 2, 1)

    def forget_up_to(self, at_us: int) -> None:
        self._keep([span for span in self.spans if span.latest_us > at_us])

    def _settle(self, spares_old_snapshots: bool) -> None:
        """Drop the settled deletions, and join the settled spans.

        Args:
            spares_old_snapshots: join only spans of about the same age, and keep a few deletions of any age. Else one
                late job of a queue would cost each older snapshot all the finished jobs around it.
        """
        settled_us = self._settled_us
        now_us = self._settled_us = max([settled_us] + [span.latest_us for span in self.spans])
        joined: list[DeadSpan] = []
        for span in self.spans:
            kept = span.tombstones // (2 * limits.DEAD_SPAN_KEYS) if spares_old_snapshots else 0
            if len(span.deletions) > kept:
                settled: int = bisect_left(span.deletions, (settled_us + 1, b""))
                span.drop_deletions(min(settled, len(span.deletions) - kept))
            if (
                joined
                and joined[-1].may_join(span, settled_us)
                and (not spares_old_snapshots or joined[-1].is_about_as_old_as(span, now_us))
            ):
                joined[-1].join(span)
            else:
                joined.append(span)
        for span in joined:
            span.deletions.sort()
            span.drop_deletions(max(len(span.deletions) - limits.DEAD_DELETIONS_MAX, 0))
        self._keep(joined)

    def _make_room(self) -> None:
        """Free a quarter of a full memory. Settling costs only older snapshots something, so it comes first."""
        if self.size_bytes <= limits.DEAD_SPANS_BYTES_MAX:
            return
        room = limits.DEAD_SPANS_BYTES_MAX * 3 // 4
        # The second time takes all that the first has left.
        for _ in range(2):
            self._settle(False)
            if self.size_bytes <= room:
                return
        kept: list[DeadSpan] = []
        for span in sorted(self.spans, key=_bytes_per_tombstone):
            if span.size_bytes <= room:
                room -= span.size_bytes
                kept.append(span)
        self._keep(sorted(kept, key=_start_of))
        # Probes that go on from a span's ends would find again what has just gone, and so for ever.
        self._leads.clear()
        self._scarcity = min(2 * self._scarcity, limits.DEAD_PROBE_KEYS_MAX)

    def _keep(self, spans: list[DeadSpan]) -> None:
        self.spans = spans
        self._ends = [span.end for span in spans]
        self.size_bytes = sum([span.size_bytes for span in spans])

    def _insert(self, place: int, span: DeadSpan) -> None:
        self._put(place, span)
        self._make_room()

    def _put(self, place: int, span: DeadSpan) -> None:
        self.spans.insert(place, span)
        self._ends.insert(place, span.end)
        self.size_bytes += span.size_bytes

    def _remove(self, place: int) -> DeadSpan:
        span = self.spans.pop(place)
        del self._ends[place]
        self.size_bytes -= span.size_bytes
        return span

    # Leads

    def _take_leads(self, keys: list[bytes]) -> None:
        """Take some deleted keys. Their distances are prime, so that a table and its indexes take turns."""
        distance = max(limits.DEAD_SPAN_KEYS - 1, 1)
        if len(keys) >= 2 * limits.DEAD_SPAN_KEYS:
            self._add_lead(keys[0])
            distance = 4 * distance + 1
        while self._next_lead < len(keys):
            self._add_lead(keys[self._next_lead])
            self._next_lead += distance
        self._next_lead -= len(keys)

    def _add_lead(self, key: bytes) -> None:
        self._leads.append(key)
        self.wake()

    def survey(self, incarnation: bytes) -> None:
        """Look for the spans among a table's stored tombstones."""
        self._surveys[incarnation] = b""
        self.wake()

    def _survey_on(self) -> int:
        """Read some entries of one hour of the purge index; return the cost in keys."""
        incarnation, start = self._surveys.popitem()
        cost = limits.DEAD_SEEK_KEYS
        for name, piece in self._store.scan(EXPIRY, start, _AFTER_HOURS):
            if name[4:8] != incarnation:
                hour = name[:4] if name[4:8] < incarnation else _successor(name)
                self._surveys[incarnation] = hour + incarnation
                break
            keys = positions_in(piece, incarnation, ROW_BYTE) if piece else [name[4:] + ROW_BYTE]
            self._take_leads(keys)
            cost += len(keys)
            if cost >= limits.DEAD_SLICE_KEYS:
                self._surveys[incarnation] = name + b"\x00"
                break
        return cost

    # Probes

    @property
    def has_work(self) -> bool:
        return bool(self._uncounted) or bool(self._leads) or bool(self._surveys)

    def work(self) -> None:
        """Do one slice. Raises the store's errors, and doesn't try that part again."""
        cost = 0
        while self.has_work and cost < limits.DEAD_SLICE_KEYS:
            if self._uncounted:
                cost += self._recount(self._uncounted.popleft())
            elif self._leads:
                cost += self._probe(self._leads.popleft())
            else:
                cost += self._survey_on()

    def _recount(self, start: bytes) -> int:
        """Count the tombstones that a cut has left a span, and drop it unless they pay; return the cost in keys.

        If a table is emptied and filled again, a span's beginning has only rows. It would never seem crowded, and each
        refill would leave more such spans, until scans got the whole table key by key.
        """
        place = bisect_right(self._ends, start)
        if place == len(self.spans) or self.spans[place].start != start:
            return 1
        span = self.spans[place]
        walk = _Walk(self._store.scan(DATA, start, span.end), 0, True)
        if walk.is_whole:
            span.tombstones = walk.tombstones
            if span.tombstones - limits.DEAD_KEYS_PER_ROW * len(span.listed) < limits.DEAD_SPAN_KEYS:
                self._remove(place)
        return walk.cost

    def note_full_page(self, last_key: bytes) -> None:
        """Probe where a scan has passed as many keys as it may, perhaps mostly tombstones."""
        # The probe reads beyond the scan's bounds, and damage there must not fail the scan.
        with suppress(OuroError):
            self._probe(last_key)

    def _probe(self, lead: bytes) -> int:
        """Make a span of the keys on both sides of a stored key, if that pays; return the cost in keys."""
        place = bisect_right(self._ends, lead)
        low = space_prefix(lead)
        high = low + AFTER_PREFIX
        follows_span = place > 0 and self._ends[place - 1] >= low
        precedes_span = place < len(self.spans) and self.spans[place].start <= high
        low = self._ends[place - 1] if follows_span else low
        high = self.spans[place].start if precedes_span else high
        if high < lead or high == low:
            return 1
        price = limits.DEAD_KEYS_PER_ROW * self._scarcity
        # Spans that touch can be joined. A span also reaches back to the start of its space if it can: purged keys lie
        # before a queue's first tombstone, and the engine steps over each, although no walk sees them.
        before = _Walk(self._store.scan(DATA, low, lead, reverse=True), price, True)
        after = _Walk(self._store.scan(DATA, lead, high), price, precedes_span)
        start = low if before.is_whole else before.edge or lead
        end = high if after.is_whole else after.edge + b"\x00" if after.edge else lead
        tombstones, listed = before.tombstones + after.tombstones, before.rows[::-1] + after.rows
        fills_gap = follows_span and before.is_whole and after.is_whole
        if fills_gap or tombstones - price * len(listed) >= limits.DEAD_SPAN_KEYS:
            if before.is_cut_short:
                self._add_lead(start)
            if after.is_cut_short:
                self._add_lead(end)
            self._insert(place, DeadSpan(start, end, max(before.at_us, after.at_us), tombstones, listed))
        return before.cost + after.cost


def _chunks(keys: list[bytes], start: bytes, end: bytes, is_backward: bool) -> Iterator[list[bytes]]:
    """Yield the keys in [start, end) a few at a time, so that a scan for the first rows doesn't copy them all."""
    first: int = bisect_left(keys, start)
    last: int = bisect_left(keys, end, first)
    size = limits.DEAD_SPAN_KEYS
    for done in range(0, last - first, size):
        if is_backward:
            yield keys[max(last - done - size, first) : last - done][::-1]
        else:
            yield keys[first + done : min(first + done + size, last)]


def _contains(keys: Sequence[bytes], key: bytes) -> bool:
    at: int = bisect_left(keys, key)
    return at < len(keys) and keys[at] == key


def _bytes_per_tombstone(span: DeadSpan) -> float:
    return span.size_bytes / (span.tombstones + 1)


def _start_of(span: DeadSpan) -> bytes:
    return span.start


def _successor(key: bytes) -> bytes:
    """The incarnation or hour after the one with which a key begins."""
    return (int.from_bytes(key[:4], "big") + 1).to_bytes(4, "big")
