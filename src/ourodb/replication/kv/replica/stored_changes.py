"""Reads a page of a change scan from a replica's rows, where its log doesn't reach back far enough.

Each record has the time of its last change, and a deleted key keeps a tombstone as long as history lasts. So the scan
walks over all records of its span, and takes those that are later than its start. It gives only each key's last change.
"""

from __future__ import annotations

from collections.abc import Iterator

from ourodb.base import limits
from ourodb.errors import Overloaded
from ourodb.replication.kv.messages.change_pages import KeyChange, cleared_prefix, page_of
from ourodb.replication.kv.messages.protocol import MOVED
from ourodb.replication.kv.messages.read_messages import Changes, ReadReply
from ourodb.replication.kv.replica.sorted_reads import scans_of
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.replication.kv.replica.versions import Versions
from ourodb.replication.messages import NotKept
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.storage.records.key_values import value_of
from ourodb.storage.records.pieces import key_of
from ourodb.storage.records.record import greatest_timestamp
from ourodb.storage.rows import TableRows


def read_rows(replica: RangeReplica, rows: TableRows, item: Changes, answer: ReadReply) -> None:
    """Fill in a page, and ``answer.last_key`` if the span goes on. Raises ``NotKept``, or the store's errors."""
    # The purge goes on between two pages, and the deletions that it may take are those right after the scan's start.
    Versions(replica, rows, item.after_us, False).check_tombstones(replica.ports.clock.wall_us(), False)
    versions = Versions(replica, rows, item.at_us, False)
    changes: list[KeyChange] = []
    room, keys_left = limits.GATEWAY_ANSWER_BYTES_MAX, limits.GATEWAY_SCAN_KEYS_MAX
    for stored_key, present, key_cost in _records(rows, item):
        keys_left -= key_cost
        if greatest_timestamp(present) > item.after_us and (key := key_of(stored_key)) != CEILING_KEY:
            record = _record_at_end(versions, stored_key, present)
            if record and (at_us := greatest_timestamp(record)) > item.after_us:
                value = value_of(record)
                changes.append((at_us, key, value))
                room -= len(key) + len(value or b"")
                if value != MOVED and cleared_prefix(key, MOVED) is not None:
                    changes += _last_clearing(replica, rows, item, stored_key, record)
        if room <= 0 or keys_left <= versions.history_work():
            answer.last_key = key_of(stored_key)
            break
    answer.cells = page_of(changes)


def _record_at_end(versions: Versions, stored_key: bytes, present: bytes) -> bytes | None:
    """``NotKept`` would end the change log. But if only the scan's end is unknown here, a later end will do."""
    try:
        return versions.record_of(stored_key, present)
    except NotKept:
        raise Overloaded("its history begins after the end of the change scan") from None


def _records(rows: TableRows, item: Changes) -> Iterator[tuple[bytes, bytes, int]]:
    """Yield the stored keys of the span with their records and costs, except for tombstones from before the scan."""
    prefix, dead_spans = rows.use.incarnation, rows.use.dead_spans
    assert dead_spans is not None
    parts = dead_spans.around(prefix + item.start, prefix + item.end, item.after_us, False)
    for pairs, key_cost in scans_of(rows.store, dead_spans, parts, True):
        for stored_key, record in pairs:
            yield stored_key, record, key_cost


def _last_clearing(
    replica: RangeReplica, rows: TableRows, item: Changes, stored_key: bytes, record: bytes
) -> list[KeyChange]:
    """Return the last change within the scan, if any, by which the cleaner has marked this state key's space.

    The space may have been used again since. Its state then no longer shows that the earlier rows are gone.
    """
    while True:
        before = Versions(replica, rows, greatest_timestamp(record) - 1, False).record_of(stored_key, record)
        if not before or greatest_timestamp(before) <= item.after_us:
            return []
        if value_of(before) == MOVED:
            return [(greatest_timestamp(before), key_of(stored_key), MOVED)]
        record = before
