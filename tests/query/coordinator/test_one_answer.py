"""If this fails, an index, a view or the size of a page changes what a query answers.

``python -m tests.query.coordinator.answers 1..500`` tries tables that nobody has tried.
"""

from __future__ import annotations

import pytest
from tests.harness.variants import sampled
from tests.query.coordinator.answers import run

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", sampled([3, 12, 17, 20], usual=[3, 12]))
def test_all_ways_to_find_rows_give_one_answer(seed: int) -> None:
    assert run(seed) > 200


def test_on_a_ring() -> None:
    assert run(1, nodes=3) > 200
