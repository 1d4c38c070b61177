"""Mutations that take place at another time than they were made.

If this fails, writes of keyspaces with leaders take effect in another order than the one in their log, or lose parts of
themselves on the way.
"""

from __future__ import annotations

import pytest

from ourodb.cql.types.uuids import TIMEUUID
from ourodb.query.analysis.operations import BallotCellIds
from ourodb.storage.records.counter import increment, surviving, total
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import (
    COMPLEX_DELETION,
    COUNTER,
    EXPIRING,
    LIVE,
    TOMBSTONE,
    Header,
    Row,
    decode_element,
    decode_header,
    decode_range,
    decode_row,
    encode_element,
    encode_header,
    encode_range,
    encode_row,
)
from ourodb.storage.records.shift import UNNAMED_US, with_commit_time

AT_US = 1_700_000_000_000_000
ROW_SUFFIX = b"\x40row"


def moved(*writes: tuple[bytes, bytes]) -> list[tuple[bytes, bytes]]:
    return with_commit_time(Mutation(1, b"position", list(writes), 7), AT_US).writes


@pytest.mark.parametrize("ttl", [0, 60])
def test_a_plain_row_takes_place_when_it_is_told_to(ttl: int) -> None:
    kind, expires_at = (EXPIRING, 99) if ttl else (LIVE, 0)
    cells = {3: (5, kind, expires_at, b"value", ttl)}
    row = Row((5, kind, expires_at, ttl), None, cells)
    ((suffix, record),) = moved((ROW_SUFFIX, encode_row(row)))
    found = decode_row(record)
    assert suffix == ROW_SUFFIX
    assert found.marker == (AT_US, kind, expires_at, ttl)
    assert found.cells == {3: (AT_US, kind, expires_at, b"value", ttl)}
    assert record == encode_row(found)


def test_what_stands_between_the_times_of_a_statement_stays() -> None:
    """A collection that is overwritten is deleted just before its new elements."""
    row = Row(None, (3, 7), {1: (9, LIVE, 0, b"v", 0), 2: (8, COMPLEX_DELETION, 7, b"", 0)})
    element = encode_element((9, LIVE, 0, b"e", 0), b"as written")
    writes = dict(moved((ROW_SUFFIX, encode_row(row)), (ROW_SUFFIX + b"element", element)))
    found = decode_row(writes[ROW_SUFFIX])
    assert found.deletion == (AT_US - 6, 7)
    assert found.cells[1][0] == AT_US
    assert found.cells[2] == (AT_US - 1, COMPLEX_DELETION, 7, b"", 0)
    assert decode_element(writes[ROW_SUFFIX + b"element"]) == ((AT_US, LIVE, 0, b"e", 0), b"as written")


def test_deletions_of_partitions_and_ranges_take_place_too() -> None:
    static = Row(None, None, {4: (5, TOMBSTONE, 7, b"", 0)})
    ((_, header),) = moved((b"\x10", encode_header(Header((5, 7), True, static))))
    found = decode_header(header)
    assert found.deletion == (AT_US, 7)
    assert found.has_ranges
    assert found.static is not None
    assert found.static.cells[4][0] == AT_US
    ((_, fragment),) = moved((b"\x30start", encode_range(b"end", (5, 7))))
    assert decode_range(fragment) == (b"end", (AT_US, 7))


def test_a_partition_whose_header_has_no_time_takes_place_too() -> None:
    """That header only says that there are deletions of ranges."""
    row = encode_row(Row(None, None, {3: (UNNAMED_US, LIVE, 0, b"v", 0)}))
    deletion = encode_range(b"end", (UNNAMED_US, 7))
    header = encode_header(Header(None, True, None))
    found = dict(moved((b"\x10", header), (b"\x30start", deletion), (ROW_SUFFIX, row)))
    assert found[b"\x10"] == header
    assert decode_range(found[b"\x30start"]) == (b"end", (AT_US, 7))
    assert decode_row(found[ROW_SUFFIX]).cells[3][0] == AT_US


def test_new_elements_of_lists_are_in_the_order_of_the_log() -> None:
    """Each statement names its elements without a time; those that take place later stand behind, or before."""

    def added(at_us: int) -> tuple[list[bytes], list[bytes]]:
        ids = BallotCellIds(UNNAMED_US)
        parts = []
        for paths in (ids.appended(2), ids.prepended(2)):
            record = encode_element((5, LIVE, 0, b"", 0))
            writes = [(ROW_SUFFIX + TIMEUUID.encode_ordered(path), record) for path in paths]
            named = with_commit_time(Mutation(1, b"p", writes), at_us).writes
            assert named == sorted(named)
            parts.append([suffix for suffix, _ in named])
        return parts[0], parts[1]

    appended, prepended = added(AT_US)
    appended_later, prepended_later = added(AT_US + 1)
    assert prepended_later < prepended < appended < appended_later
    assert len({*appended, *appended_later, *prepended, *prepended_later}) == 8
    old = ROW_SUFFIX + TIMEUUID.encode_ordered(BallotCellIds(AT_US - 50).appended(1)[0])
    assert moved((old, encode_element((5, LIVE, 0, b"", 0))))[0][0] == old


def test_counters_are_counted_up_when_they_take_place() -> None:
    """Whatever the clock said where the statement came in: what is deleted later is gone, and what was before isn't."""
    for clock in (5, 2 * AT_US):
        shard = increment(None, bytes(16), 0, clock, 3)
        ((_, record),) = moved((ROW_SUFFIX, encode_row(Row(cells={1: (clock, COUNTER, 0, shard, 0)}))))
        timestamp, _, _, value, _ = decode_row(record).cells[1]
        assert timestamp == AT_US
        assert total(value) == total(shard)
        assert surviving(value, AT_US - 1) == value
        assert surviving(value, AT_US) == b""
