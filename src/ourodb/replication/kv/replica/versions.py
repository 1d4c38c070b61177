"""Reads one replica's keys as of a moment (a snapshot timestamp).

A key's record has the time of its last change, and a deleted key keeps a tombstone as long as history lasts. So a read
goes through the present records, and looks up an old value (``storage.write.old_records``) only for a record that is
newer than the moment. A replica that has fetched its rows after the moment can thus still give all that haven't
changed. Where earlier tombstones outnumber the rows, a scan gets only the rows (``storage.purge.dead_spans``).

A get of many keys may scan too (``sorted_reads``). It shows only its own keys, so the intents and the history of the
keys in between don't matter to it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import LATER, Later
from ourodb.replication.kv.messages.read_messages import Get, ReadReply, Scan
from ourodb.replication.kv.replica.sorted_reads import Records, read_sorted, scans_of
from ourodb.replication.messages import NotKept
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.storage.engine.families import DATA
from ourodb.storage.purge.dead_spans import DeadSpans, Part
from ourodb.storage.read.row import Wait
from ourodb.storage.records.key_values import VALUE_AT, value_of
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.pieces import copy_rows, encode_cells, key_of, position_of
from ourodb.storage.records.record import greatest_timestamp
from ourodb.storage.rows import TableRows
from ourodb.storage.write.apply import wait_for
from ourodb.storage.write.checked_spans import CheckedSpans
from ourodb.storage.write.old_records import OldRecords

EVER_US: Final = 1 << 61
_NO_SCAN: Final = (None, 1)


def is_long(item: Scan) -> bool:
    return item.rows_max * limits.LONG_SCAN_PARTS >= limits.GATEWAY_SCAN_KEYS_MAX and not item.spans


def is_long_get(item: Get) -> bool:
    """Whether it has so many keys that more such requests as of its moment are likely to follow."""
    return len(item.positions) * limits.LONG_SCAN_PARTS >= limits.GATEWAY_GET_KEYS_MAX and not item.is_newest


class Versions:
    """A replica's keys as of a snapshot timestamp. It is valid only until the caller waits, since writes then go on.

    Its reads raise ``NotKept`` if the replica lacks the old versions, or the store's errors.
    """

    __slots__ = ("_at_us", "_checked_keys", "_may_be_newer", "_old", "_replica", "_rows")

    def __init__(self, replica: RangeReplica, rows: TableRows, at_us: int, is_newest: bool) -> None:
        self._replica = replica
        self._rows = rows
        self._at_us = at_us
        self._checked_keys = 0
        self._old: OldRecords | None = None
        self._may_be_newer = not is_newest and at_us < replica.last_us

    def check_tombstones(self, wall_us: int, is_strict: bool) -> None:
        """Raise ``NotKept`` if the snapshot is so old that a key deleted since may have left no trace.

        A read finds an old value through the key's present record or tombstone. If the tombstone has been purged, here
        or at the replica from which this one copied its rows, the read would silently miss the key. With ``is_strict``,
        any snapshot from before this replica's own history begins is refused.
        """
        if is_strict and self._at_us < self._replica.past_since_us:
            raise NotKept
        if self._may_be_newer or is_strict:
            past = self._rows.use.past
            assert past is not None
            if self._at_us < max(past.forgotten_us, past.needed_since_us(wall_us)):
                raise NotKept
            # This node may keep history beyond the retention period, for a long snapshot. But if it has copied its rows
            # from another replica since the snapshot, that source may have purged older tombstones already.
            if self._at_us < past.retained_since_us(wall_us) and self._at_us < self._replica.past_since_us:
                raise NotKept

    def get(self, item: Get, answer: ReadReply) -> Wait | None:
        """Fill in the values of the requested keys as of the snapshot; of only the first keys if the answer gets full.

        The first few keys are read singly, which shows what a key costs in bytes and in work on the history. The others
        follow in sorted batches, each of as many keys as the answer should have room for.

        If some keys aren't in memory, return what to wait for. The caller then discards the answer, and reads again.
        """
        positions, values = item.positions, answer.values
        cold: dict[bytes, None] = {}
        room = self._get_singly(positions[: limits.GATEWAY_SINGLE_GETS], item.bytes_max, values, cold)
        while len(values) < len(positions) and not cold and not self._is_full(room):
            done, work = len(values), self._group_work()
            by_bytes = done * room // (item.bytes_max - room + 1)
            by_work = done * (limits.GATEWAY_SCAN_KEYS_MAX - work) // (work + 1)
            batch = positions[done : done + min(by_bytes, by_work) + 1]
            room = self._get_sorted(batch, room, values, cold)
            if len(values) < done + len(batch):
                break
        return wait_for(self._rows.store, cold) if cold else None

    def _is_full(self, room: int) -> bool:
        return room <= 0 or self._group_work() >= limits.GATEWAY_SCAN_KEYS_MAX

    def _get_singly(
        self, positions: list[bytes], room: int, values: list[bytes | None], cold: dict[bytes, None]
    ) -> int:
        """Add the values of the first positions, and the stored keys that aren't in memory. Return the room left."""
        store, prefix = self._rows.store, self._rows.use.incarnation
        for position in positions:
            stored_key = prefix + position + ROW_BYTE
            record = store.get(DATA, stored_key)
            if isinstance(record, Later):
                cold[stored_key] = None
                continue
            if record is not None and self._is_newer(record) and not cold:
                record = self._old_record(stored_key, record)
            value = None if record is None else value_of(record)
            values.append(value or None)
            room -= len(value or b"")
            if self._is_full(room):
                break
        return room

    def _get_sorted(
        self, positions: list[bytes], room: int, values: list[bytes | None], cold: dict[bytes, None]
    ) -> int:
        """As ``_get_singly``, but read the keys in ascending order.

        The batch may cost far more than the first keys have suggested. The read then stops at twice the answer's
        limits, which leaves gaps in the caller's order. An answer has only leading keys, so it ends at the first gap.
        """
        prefix, dead_spans = self._rows.use.incarnation, self._rows.use.dead_spans
        assert dead_spans is not None
        places = sorted(range(len(positions)), key=positions.__getitem__)
        keys = [prefix + positions[place] + ROW_BYTE for place in places]
        at_us = self._at_us if self._may_be_newer else EVER_US
        # A record is a little longer than its value, which alone counts in an answer.
        records = read_sorted(self._rows.store, dead_spans, at_us, keys, 2 * room + VALUE_AT * len(keys))
        found: Records = [LATER] * len(positions)
        for at, record in enumerate(records):
            if isinstance(record, Later):
                if len(cold) < limits.FETCHES_AT_ONCE_MAX:
                    cold[keys[at]] = None
                continue
            if record is not None and self._is_newer(record) and not cold:
                if self._group_work() >= 2 * limits.GATEWAY_SCAN_KEYS_MAX:
                    break
                record = self._old_record(keys[at], record)
            found[places[at]] = value_of(record) or None
        for value in found:
            if isinstance(value, Later) or room <= 0:
                break
            values.append(value)
            room -= 0 if value is None else len(value)
        return room

    def scan(self, item: Scan, answer: ReadReply) -> None:
        """Fill in the answer's rows as of the snapshot.

        If a limit on rows, bytes or visited keys ends the scan, ``answer.last_key`` is the last key that it has
        covered.
        """
        room, rows_max, has_times = item.bytes_max, item.rows_max, item.has_times
        rows, keys_left = 0, limits.GATEWAY_SCAN_KEYS_MAX
        cells: list[bytes] = []
        at_us = self._at_us if self._may_be_newer else EVER_US
        dead_spans = self._rows.use.dead_spans
        assert dead_spans is not None
        parts = self._parts(item, dead_spans, at_us)
        scans = scans_of(self._rows.store, dead_spans, parts, is_long(item), item.is_backward)
        pairs, key_cost = next(scans, _NO_SCAN)
        copied_up_to_us = 0 if has_times else at_us
        is_changed = False
        while pairs is not None:
            if is_changed:
                # Changed rows mostly come in runs, and ``copy_rows`` would stop at once at each of them.
                passed, pair = 0, next(pairs, None)
            else:
                keys_max = (keys_left + key_cost - 1) // key_cost
                piece, copied, passed, pair = copy_rows(
                    pairs, copied_up_to_us, rows_max - rows, keys_max, room
                )
                cells.append(piece)
                rows, room = rows + copied, room - len(piece) + 8 * copied
                keys_left -= passed * key_cost
            if pair is None:
                pairs, key_cost = next(scans, _NO_SCAN)
                continue
            stored_key, record = pair
            if not passed or (rows < rows_max and room > 0 and keys_left > 0):
                keys_left -= key_cost
                is_changed = self._is_newer(record)
                if is_changed:
                    work = self.history_work()
                    record = self._old_record(stored_key, record, item.is_backward) or b""
                    keys_left -= self.history_work() - work
                if value := value_of(record):
                    key = key_of(stored_key)
                    if has_times:
                        value += greatest_timestamp(record).to_bytes(8, "big")
                    cells.append(encode_cells([key, value]))
                    room -= len(key) + len(value)
                    rows += 1
            if rows == rows_max or room <= 0 or keys_left <= 0:
                answer.last_key = key_of(stored_key)
                if keys_left <= 0 and rows * limits.DEAD_KEYS_PER_ROW < limits.GATEWAY_SCAN_KEYS_MAX:
                    dead_spans.note_full_page(stored_key)
                break
        answer.cells, answer.rows = b"".join(cells), rows

    def has_changed(self, item: Scan, answer: ReadReply, checked: CheckedSpans) -> bool:
        """Whether a key in the scan's spans was written after the snapshot, which fails a serializable transaction.

        One call visits a limited number of keys. If it stops early without a find, it returns False and sets
        ``answer.last_key``, after which the gateway goes on.

        Args:
            checked: the spans that earlier calls have found unchanged. This call skips them, and adds its own.
        """
        if checked.has_changed:
            return True
        prefix = self._rows.use.incarnation
        for first, last in item.spans or [(item.start, item.end)]:
            for start, end in checked.gaps(prefix + first, prefix + last):
                if self._may_be_newer and self._has_later_record(start, end, answer):
                    return True
                if answer.last_key is not None:
                    checked.add(start, prefix + position_of(answer.last_key + b"\0"))
                    return False
                checked.add(start, end)
        return False

    def _has_later_record(self, start: bytes, end: bytes, answer: ReadReply) -> bool:
        dead_spans = self._rows.use.dead_spans
        assert dead_spans is not None
        parts = dead_spans.around(start, end, self._at_us, False)
        for pairs, key_cost in scans_of(self._rows.store, dead_spans, parts, False):
            for stored_key, record in pairs:
                if self._is_newer(record):
                    return True
                self._checked_keys += key_cost
                if self._checked_keys >= limits.GATEWAY_SCAN_KEYS_MAX:
                    answer.last_key = key_of(stored_key)
                    dead_spans.note_full_page(stored_key)
                    return False
        return False

    def _parts(self, item: Scan, dead_spans: DeadSpans, at_us: int) -> Iterator[Part]:
        prefix = self._rows.use.incarnation
        for first, last in item.spans or [(item.start, item.end)]:
            yield from dead_spans.around(prefix + first, prefix + last, at_us, item.is_backward)

    def record_of(self, stored_key: bytes, present: bytes) -> bytes | None:
        """Return a key's record as of the snapshot, which may be a tombstone, given a later one or the same."""
        return self._old_record(stored_key, present) if self._is_newer(present) else present

    def _is_newer(self, record: bytes) -> bool:
        return self._may_be_newer and greatest_timestamp(record) > self._at_us

    def _old_record(self, stored_key: bytes, present: bytes, is_backward: bool = False) -> bytes | None:
        if self._old is None:
            past = self._rows.use.past
            if past is None or self._at_us < self._replica.past_since_us:
                raise NotKept
            self._old = OldRecords(self._rows.store, past, self._at_us, is_backward)
        return self._old.find(stored_key, present)

    def history_work(self) -> int:
        """Return what the old versions have cost so far, in keys of a scan."""
        return 0 if self._old is None else self._old.work

    def _group_work(self) -> int:
        return 0 if self._old is None else self._old.group_work
