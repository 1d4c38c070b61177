"""Finds the latest timestamp of a mutation."""

from __future__ import annotations

from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import (
    ELEMENT_FORMAT,
    NEVER,
    RANGE_FORMAT,
    ROW_FORMAT,
    decode_element,
    decode_header,
    decode_range,
    encode_row,
    greatest_timestamp,
)


def latest_of(mutation: Mutation) -> int:
    """The latest timestamp in a mutation; 0 if there is none in it."""
    writes = mutation.writes
    if len(writes) == 1 and writes[0][1][0] == ROW_FORMAT:
        return greatest_timestamp(writes[0][1])
    latest = max(latest_in(record) for _, record in writes)
    return 0 if latest == NEVER else latest


def latest_in(record: bytes) -> int:
    """Return the latest timestamp in a record; ``NEVER`` for a header that only flags range tombstones.

    Timestamps before 1970 are valid: a mutation that awaits its commit time has one.
    """
    if record[0] == ROW_FORMAT:
        return greatest_timestamp(record)
    if record[0] == ELEMENT_FORMAT:
        return decode_element(record)[0][0]
    if record[0] == RANGE_FORMAT:
        return decode_range(record)[1][0]
    header = decode_header(record)
    times = [] if header.deletion is None else [header.deletion[0]]
    if header.static is not None:
        times.append(greatest_timestamp(encode_row(header.static)))
    return max(times, default=NEVER)
