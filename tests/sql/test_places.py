"""Which statements of SQL are carried out when.

If this fails, statements whose clients have given up keep all others waiting, or one that was put back is forgotten.
"""

from __future__ import annotations

import pytest

from ourodb.sql.engine.places import LONG_PLACES, LONG_S, SHORT_PLACES, Places

pytestmark = pytest.mark.slow

SHORT = 1_000


def go_on(places: Places, running: set[int], now_s: float) -> list[int]:
    """Carry out what it says; returns the statements that were begun."""
    changes = places.arrange(now_s)
    running.update(changes.begin)
    for number in changes.stop:
        running.remove(number)
        places.end(number, is_put_back=True)
    assert len(running) <= SHORT_PLACES + LONG_PLACES
    return changes.begin + (go_on(places, running, now_s) if changes.stop else [])


def test_short_ones_take_turns_as_they_came() -> None:
    places, running = Places(), set[int]()
    for number in range(20):
        places.add(number)
    begun = go_on(places, running, 0)
    assert len(begun) == SHORT_PLACES
    while running:
        places.end(running.pop())
        begun += go_on(places, running, 0)
    assert begun == list(range(20))


def test_a_short_one_passes_any_number_of_long_ones() -> None:
    places, running = Places(), set[int]()
    for number in range(40):
        places.add(number)
    go_on(places, running, 0)
    for turn in range(1, 20):
        places.add(SHORT)
        assert SHORT in go_on(places, running, turn * LONG_S)
        running.remove(SHORT)
        places.end(SHORT)
        go_on(places, running, turn * LONG_S)

    # None is lost, and none is put back twice.
    ended = []
    while running:
        ended.append(running.pop())
        places.end(ended[-1])
        go_on(places, running, 100 + len(ended) * LONG_S)
    assert sorted(ended) == list(range(40))


def test_long_ones_go_on_while_none_waits() -> None:
    places, running = Places(), set[int]()
    for number in range(SHORT_PLACES + LONG_PLACES):
        places.add(number)
    begun = [number for turn in range(10) for number in go_on(places, running, turn * LONG_S)]
    assert sorted(begun) == sorted(running) == list(range(SHORT_PLACES + LONG_PLACES))

    places.add(SHORT)
    assert not places.withdraw(0)
    assert places.withdraw(SHORT)
    assert places.arrange(100) == ([], [])
