"""What clients ask, counted by table. If this fails, counters go back when a table is dropped, which Prometheus takes
for a restart, thousands of tables make as many series, or quantiles are off.
"""

from __future__ import annotations

from typing import Any

import pytest

from ourodb.base.observe.metrics import READ, STEPS, Tallies, Tally
from ourodb.errors import Unavailable
from ourodb.server.admin.metrics import BOUNDS, sizes_of_tables

pytestmark = pytest.mark.slow


class Clock:
    """Stands still, but for what a test adds to ``ns``."""

    ns = 0

    def __call__(self) -> int:
        return self.ns


def reads(tallies: Tallies, *existing: str) -> dict[str, int]:
    """How many reads are counted for each table."""
    found = tallies.all(lambda keyspace, table: table in existing)
    return {table: sum(tally.counts) for (verb, _, table), tally in found.items() if verb == READ}


def test_tables_beyond_the_bound_and_those_that_are_gone_are_counted_together() -> None:
    tallies = Tallies(Clock(), 2)
    for number, table in enumerate("abc", start=1):
        for _ in range(number):
            tallies.of_read("ks", table, is_scan=False).add(0)
    assert reads(tallies, "a", "b", "c") == {"a": 1, "b": 2, "": 3}
    assert reads(tallies, "b", "c") == {"b": 2, "": 4}
    tallies.of_read("ks", "d", is_scan=False).add(0)
    assert reads(tallies, "b", "c", "d") == {"b": 2, "": 4, "d": 1}


def test_errors_are_of_those_who_are_gone_too() -> None:
    tallies = Tallies(Clock(), 2)
    tally = tallies.of_read("ks", "a", is_scan=False)
    tally.add_error(Unavailable(1, 2, 1))
    tallies.all(lambda keyspace, table: False)
    assert tallies.of_read("ks", "b", is_scan=False).errors == {}
    rest: Any = tallies.all(lambda keyspace, table: True)[READ, "", ""]
    assert rest.errors == {"unavailable": 1}


@pytest.mark.parametrize("took_us", [20, 1_000, 1_500, 3_000_000])
def test_a_step_ends_where_its_bound_says(took_us: int) -> None:
    tally = Tallies(Clock(), 0).other
    tally.add(took_us * 1000)
    (step,) = [step for step in range(STEPS) if tally.counts[step]]
    assert float(BOUNDS[step - 1]) <= took_us / 1_000_000 <= float(BOUNDS[step])


def test_a_file_of_several_tables_counts_for_each() -> None:
    def key(table: int) -> bytes:
        return table.to_bytes(4, "big") + b"rest"

    files: Any = [
        (key(1), key(1), 100, 9),
        (key(1), key(3), 30, 9),
        (key(3), key(9), 7, 9),
        (b"", b"", 5, 9),
    ]
    assert sizes_of_tables(files, [1, 2, 3]) == [110, 10, 17]
    assert sizes_of_tables(files, [1, 2, 3], [1, 0, 2]) == [110, 0, 27]


class Answer:
    """One that was sent, of a request that was begun at some time."""

    noted_ns = 5

    def __init__(self, tally: Tally, since_ns: int) -> None:
        self.tally = tally
        self.since_ns = since_ns
        self.notes: list[int] = []

    def note(self, took_ns: int) -> None:
        self.notes.append(took_ns)


def test_answers_of_one_pass_are_counted_each_for_itself() -> None:
    clock = Clock()
    tallies = Tallies(clock, 0)
    one, other = tallies.other, tallies.batch
    answers = [Answer(*each) for each in [(one, 1), (one, 1), (other, 1), (other, 8), (one, 8)]]
    for answer in answers:
        tallies.answered(answer)
    clock.ns = 10
    tallies.settle()
    tallies.settle()
    assert (one.total_ns, sum(one.counts)) == (9 + 9 + 2, 3)
    assert (other.total_ns, sum(other.counts)) == (9 + 2, 2)
    assert [answer.notes for answer in answers] == [[9], [9], [9], [], []]
