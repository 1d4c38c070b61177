"""As of when positions were compared. If this fails, tombstones go before all replicas have them."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st
from tests.storage.tables import PLAIN

from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.purge.compared import Compared
from ourodb.storage.rows import Rows
from ourodb.storage.write.range_deletion import RangeDeletion

POSITIONS = [bytes([first, second]) for first in range(6) for second in range(2)]
POSITION = st.sampled_from(POSITIONS)
CHANGE = st.tuples(st.booleans(), st.just(b"") | POSITION, POSITION | st.none(), st.integers(1, 5))


@given(st.lists(CHANGE, max_size=12))
def test_a_position_has_what_was_noted_last_unless_it_was_forgotten(
    changes: list[tuple[bool, bytes, bytes | None, int]],
) -> None:
    store = MemoryStore()
    compared = Compared(store)
    compared.note(8, b"", None, 99)
    model = dict.fromkeys(POSITIONS, 0)
    for is_noted, start, end, since_s in changes:
        if end is not None and start >= end:
            continue
        within = [position for position in POSITIONS if position >= start and (end is None or position < end)]
        if is_noted:
            compared.note(7, start, end, since_s)
        else:
            clearing = RangeDeletion(store)
            compared.forget(clearing, 7, start, end)
            clearing.carry_out()
        model.update(dict.fromkeys(within, since_s if is_noted else 0))
        assert {position: compared.since(7, position) for position in POSITIONS} == model
        marks = list(compared.of(7))
        assert all(end is not None and end <= start for (_, end, _), (start, _, _) in pairwise(marks))
    assert list(compared.of(8)) == [(b"", None, 99)]
    assert compared.since(6, b"\x01") == compared.since(9, b"\x01") == 0


def test_marks_go_with_the_rows_of_which_they_speak() -> None:
    store = MemoryStore()
    rows = Rows(store)
    rows.register(PLAIN)
    rows.compared.note(PLAIN.incarnation, b"\x01", b"\x02", 10)
    rows.compared.note(PLAIN.incarnation, b"\x02", b"\x03", 10)
    clearing = RangeDeletion(store)
    assert rows.clear(clearing, PLAIN, b"\x00", b"\x01\x05")
    clearing.carry_out()
    assert list(rows.compared.of(PLAIN.incarnation)) == [(b"\x01\x05", b"\x02", 10), (b"\x02", b"\x03", 10)]
    rows.drop(PLAIN.incarnation)
    assert list(rows.compared.of(PLAIN.incarnation)) == []


def test_what_is_left_to_compare_is_found() -> None:
    compared = Compared(MemoryStore())
    for start, end, since_s in ((b"a", b"c", 5), (b"c", b"e", 9), (b"f", b"g", 99)):
        compared.note(7, start, end, since_s)
    assert compared.first_before(7, b"a", b"e", 5, 20) is None
    assert compared.first_before(7, b"a", b"e", 6, 20) == (b"a", b"c")
    assert compared.first_before(7, b"a", None, 5, 20) == (b"e", None), "a time to come"
    assert compared.first_before(7, b"a", None, 5, 99) == (b"e", b"f")
    assert [compared.least_since(7, b"a", end) for end in (b"d", b"e", b"f")] == [5, 5, 0]
