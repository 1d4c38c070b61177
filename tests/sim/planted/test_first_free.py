"""One mistake for each rule of locking the first free rows, which the simulator's queue has to find.

If this fails, its workers no longer meet the situation that the rule is for.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from tests.sim.planted.open_cases import BANK, Case, around, hunt_case, setting_first
from tests.sim.planted.test_open_transactions import STUCK

from ourodb.replication.kv.gateway.step_sender import StepSender

QUEUE = replace(BANK, applications=(), has_queue=True)
WRONG_JOBS = "other jobs than the first free ones"


def asks_for_one(right: Any, self: StepSender, *given: Any) -> None:
    self.free_count = min(self.free_count, 1)
    right(self, *given)


CASES = {
    "the gateway forgets the count": Case(
        around(StepSender, "_send", asks_for_one), (WRONG_JOBS, STUCK), QUEUE
    ),
    "all ranges lock at once": Case(
        setting_first(StepSender, "send_more", _keys_left=0), (WRONG_JOBS, STUCK), QUEUE
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_the_queue_finds(name: str) -> None:
    hunt_case(CASES[name])
