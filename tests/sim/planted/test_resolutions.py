"""One mistake for each rule on when a resolution is logged. They cost only entries or time, so seeds can't find them.

If this fails, that schedule no longer meets the situation that its rule is for.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any
from unittest.mock import patch

import pytest
from tests.replication.kv import test_resolutions as schedules
from tests.sim.planted.hunt import Mistake
from tests.sim.planted.open_cases import around, fail_schedule

from ourodb.base.alarm import Alarm
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.replica import resolution
from ourodb.replication.kv.replica.lock_server import LockServer
from ourodb.replication.kv.replica.read_server import SeatReadServer
from ourodb.replication.ranges.replica.deferred_changes import DeferredChanges
from ourodb.replication.ranges.replica.replica import RangeReplica

pytestmark = pytest.mark.slow


def within(owner: object, name: str, inner: type, method: str, wrong: Callable[..., None]) -> Mistake:
    """The mistake that replaces a method only while another function runs."""

    def outer(right: Any, *given: Any) -> Any:
        with patch.object(inner, method, wrong):
            return right(*given)

    return around(owner, name, outer)


def unhurried(owner: type, name: str) -> Mistake:
    return within(owner, name, DeferredChanges, "flush", lambda self: None)


always_deferred = within(
    resolution, "resolve", RangeReplica, "lead", lambda self, change, count: self.deferred.add(change)
)

CASES: dict[str, tuple[Mistake, Callable[..., None]]] = {
    "a resolution takes an entry of its own": (
        around(DeferredChanges, "add", lambda right, self, change: right(self, change) or self.flush()),
        schedules.test_a_resolution_rides_on_the_next_entry,
    ),
    "an entry leaves the resolutions behind": (
        unhurried(RangeReplica, "lead"),
        schedules.test_a_resolution_rides_on_the_next_entry,
    ),
    "a resolution never goes alone": (
        within(DeferredChanges, "add", Alarm, "arm", lambda self: None),
        schedules.test_a_resolution_goes_alone_after_its_delay,
    ),
    "a read waits out the delay": (
        unhurried(SeatReadServer, "serve"),
        partial(schedules.test_a_waiter_hurries_a_resolution, ask=schedules.ask_get),
    ),
    "a lock waits out the delay": (
        unhurried(LockServer, "serve"),
        partial(schedules.test_a_waiter_hurries_a_resolution, ask=schedules.ask_lock),
    ),
    "a resolution overlooks a waiting read": (
        always_deferred,
        partial(schedules.test_a_resolution_that_finds_a_waiter_goes_at_once, ask=schedules.ask_get),
    ),
    "a resolution overlooks a waiting lock": (
        always_deferred,
        partial(schedules.test_a_resolution_that_finds_a_waiter_goes_at_once, ask=schedules.ask_lock),
    ),
    "each piece of a resolution waits": (
        lambda patch: patch.setattr(steps, "AT_ONCE", 0),
        schedules.test_only_the_last_piece_of_a_resolution_waits,
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_schedules_find_mistakes(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_schedule(*CASES[name], monkeypatch)
