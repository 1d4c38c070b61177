"""Paging states are refused unless they are this cluster's, of this table, untouched; and reads keep their bounds.

If this fails, a client can read where it shouldn't, or make the node run out of memory.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.query.plan.selecting import SEAL, Bench, int_bytes, ints, options, read_of
from tests.storage.tables import PLAIN, table

from ourodb.base import limits
from ourodb.cql.types.native import INT, TEXT
from ourodb.errors import InvalidRequest, ReadFailure
from ourodb.query.coordinator.paging import INVALID, PagingSeal, PagingState

BLOBS = table([("p", INT)], [("c", INT, False)], [], [("v", TEXT)], 1700)
TABLE = b"of table"

states = st.builds(
    PagingState,
    st.binary(max_size=60),
    st.none() | st.binary(max_size=40),
    st.booleans(),
    st.integers(0, 2**31 - 1),
    st.integers(0, 2**31 - 1),
    st.integers(0, 2**63 - 1),
    st.integers(0, 2**32 - 1),
)


@given(states)
def test_what_is_sealed_can_be_opened(state: PagingState) -> None:
    assert SEAL.open(SEAL.seal(state, TABLE), TABLE) == state


@given(states, st.data())
def test_a_changed_byte_is_seen(state: PagingState, data: st.DataObject) -> None:
    sealed = bytearray(SEAL.seal(state, TABLE))
    sealed[data.draw(st.integers(0, len(sealed) - 1))] ^= data.draw(st.integers(1, 255))
    with pytest.raises(InvalidRequest, match=INVALID):
        SEAL.open(bytes(sealed), TABLE)


@given(st.binary(max_size=200))
def test_noise_is_refused(noise: bytes) -> None:
    """Not as a breach of the protocol, upon which drivers close their connections."""
    with pytest.raises(InvalidRequest, match=INVALID):
        SEAL.open(noise, TABLE)


def test_other_tables_and_other_keys_are_refused() -> None:
    state = PagingState(b"position", b"row", False, 5, 5)
    with pytest.raises(InvalidRequest, match=INVALID):
        SEAL.open(SEAL.seal(state, TABLE), b"another!")
    with pytest.raises(InvalidRequest, match=INVALID):
        SEAL.open(PagingSeal(b"another key").seal(state, TABLE), TABLE)
    with pytest.raises(InvalidRequest, match=INVALID):
        SEAL.open(b"x" * (limits.PAGING_STATE_BYTES_MAX + 1), TABLE)


def filled(rows: int = 10) -> Bench:
    bench = Bench(PLAIN)
    for c in range(rows):
        bench.put([int_bytes(1)], [int_bytes(c)], {"v": int_bytes(c)})
    return bench


def test_a_state_of_another_partition_is_refused() -> None:
    """The statement is the same, its bound value isn't."""
    bench = filled()
    plan = bench.plan("SELECT c FROM t WHERE p = ?")
    _, state = bench.page(plan, [int_bytes(1)], 3)
    assert state is not None
    with pytest.raises(InvalidRequest, match=INVALID):
        bench.page(plan, [int_bytes(2)], 3, state)


FIRST = "SELECT c FROM t WHERE p = 1"


@pytest.mark.parametrize(
    ("first", "following", "found"),
    [
        (FIRST, "SELECT c, v, w FROM t WHERE p = 1", range(3, 10)),
        (FIRST, "SELECT * FROM t WHERE p = 1 /* request 7002 */", range(3, 10)),
        (FIRST, "SELECT c FROM t WHERE p = 1 LIMIT 100", range(3, 10)),
        (FIRST, "SELECT c FROM t WHERE p = 1 LIMIT 4", range(3, 7)),
        (FIRST + " LIMIT 8", FIRST, range(3, 8)),
        (FIRST, "SELECT c FROM t WHERE p = 1 AND c > 1 AND c < 6", range(3, 6)),
        (FIRST, "SELECT c FROM t WHERE p = 1 AND c < 2", ()),
        (FIRST, "SELECT c FROM t WHERE p = 1 ORDER BY c DESC", (1, 0)),
        (FIRST, "SELECT c FROM t WHERE p IN (1, 2)", range(3, 10)),
        (FIRST, "SELECT c FROM t", range(3, 10)),
        ("SELECT c FROM t", FIRST, range(3, 10)),
        (FIRST, "SELECT c FROM t PER PARTITION LIMIT 2", (3, 4)),
        ("SELECT c FROM t PER PARTITION LIMIT 4", FIRST, range(3, 10)),
        (
            "SELECT c FROM t PER PARTITION LIMIT 4",
            "SELECT c FROM t WHERE v >= 0 ALLOW FILTERING",
            range(3, 10),
        ),
        (FIRST, "SELECT count(*) FROM t WHERE p = 1", (7,)),
    ],
)
def test_another_statement_goes_on_from_there(first: str, following: str, found: Sequence[int]) -> None:
    """A new release of an application shows one more column, to a user in the midst of a list."""
    bench = filled()
    _, state = bench.page(bench.plan(first), [], 3)
    rows, state = bench.page(bench.plan(following), [], 100, state)
    where = 1 if "*" in following and "count" not in following else 0
    assert [ints(row)[where] for row in rows] == list(found)
    assert state is None


def test_what_is_sorted_as_a_whole_has_no_pages() -> None:
    bench = filled()
    _, state = bench.page(bench.plan(FIRST), [], 3)
    with pytest.raises(InvalidRequest, match="Cannot page queries with both ORDER BY and a IN restriction"):
        bench.page(bench.plan("SELECT c FROM t WHERE p IN (1, 2) ORDER BY c"), [], 0, state)


def test_a_table_whose_keys_are_written_in_another_way_is_another() -> None:
    """The same bytes would be other rows, or none."""
    _, state = filled().page(filled().plan(FIRST), [], 3)
    for kind, descending in ((TEXT, False), (INT, True)):
        bench = Bench(table([("p", INT)], [("c", kind, descending)], [], [("v", INT)]))
        with pytest.raises(InvalidRequest, match=INVALID):
            bench.page(bench.plan(FIRST), [], 3, state)
    emptied = Bench(replace(PLAIN, incarnation=PLAIN.incarnation + 9))
    assert emptied.page(emptied.plan(FIRST), [], 3, state) == ([], None)


STATE_OF_0_6_0 = bytes.fromhex(
    "01b3a3c7183a7481257ffffffc7fffffff010000000e478499982ae4e0cf000400000001000000052080"
    "0000024b76b548dea01f7cc4d2c234b6ee972e581ce4ab823677c2"
)
"""After the first page of ``FIRST``. It has a statement's hash in the bytes that are unused."""


def test_a_state_of_the_last_release_goes_on() -> None:
    """Applications keep states, for example in links, while their cluster is upgraded."""
    bench = filled()
    rows, _ = bench.page(bench.plan(FIRST), [], 100, STATE_OF_0_6_0)
    assert [ints(row) for row in rows] == [(c,) for c in range(3, 10)]


def test_pages_may_change_their_size() -> None:
    bench = filled()
    plan = bench.plan("SELECT c FROM t WHERE p = 1 LIMIT 8")
    first, state = bench.page(plan, [], 3)
    second, state = bench.page(plan, [], 1, state)
    rest, state = bench.page(plan, [], 100, state)
    assert [ints(row) for row in first + second + rest] == [(c,) for c in range(8)]
    assert state is None


def test_an_empty_page_follows_a_full_last_one() -> None:
    bench = filled(6)
    plan = bench.plan("SELECT c FROM t WHERE p = 1")
    _, state = bench.page(plan, [], 3)
    rows, state = bench.page(plan, [], 3, state)
    assert len(rows) == 3
    assert state is not None
    assert bench.page(plan, [], 3, state) == ([], None)


def test_a_long_scan_lets_others_go_on() -> None:
    bench = filled(limits.ROWS_PER_STEP * 3)
    plan = bench.plan("SELECT count(*) FROM t WHERE v = -1 ALLOW FILTERING")
    read = read_of(plan, [], options(), lambda command: bench.rows)
    pauses = 0
    while read.step() is not None:
        pauses += 1
    assert pauses >= 2


def test_a_page_ends_before_its_bytes_run_over() -> None:
    bench = Bench(BLOBS)
    megabyte = b"x" * limits.MIB
    for c in range(12):
        bench.put([int_bytes(1)], [int_bytes(c)], {"v": megabyte})
    plan = bench.plan("SELECT c, v FROM t WHERE p = 1")
    found, state, pages = [], None, 0
    while True:
        rows, state = bench.page(plan, [], 5000, state)
        found += [row[0] for row in rows]
        assert sum(len(row[1] or b"") for row in rows) <= limits.PAGE_BYTES_MAX + limits.MIB
        pages += 1
        if state is None:
            break
    assert found == [int_bytes(c) for c in range(12)]
    assert pages >= 3


@pytest.mark.parametrize(
    "text", ["SELECT v FROM t WHERE p = 1", "SELECT v FROM t WHERE p IN (1, 2) ORDER BY c"]
)
def test_a_result_that_is_not_paged_has_a_bound(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RESULT_BYTES_MAX", 1000)
    bench = Bench(BLOBS)
    for c in range(12):
        bench.put([int_bytes(1)], [int_bytes(c)], {"v": b"x" * 100})
    with pytest.raises(ReadFailure, match="isn't paged") as caught:
        bench.select(text)
    assert list(caught.value.reasons.values()) == [5]
