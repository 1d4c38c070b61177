"""What the hunts for mistakes in open transactions share: settings of the workload, ways to patch, and schedules."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import cache, partial
from inspect import signature
from typing import Any, NamedTuple

import pytest
from tests.replication.kv.locking import far_ranges, many_ranges, trust_own_clocks, two_ranges
from tests.sim.planted.hunt import Mistake, Words, hunt

from ourodb.cql.schema.model import GLOBAL
from ourodb.sim import ouro, run
from ourodb.sim.workloads.open_transactions import servers, workload
from ourodb.sim.workloads.open_transactions.peer_server import PeerServer
from ourodb.sim.workloads.open_transactions.workload import Setting

STALE = ("is stale", "not of its moment", "a moment is before")
HELD_TWICE = "one lock at once"
OUT_OF_ORDER = "order of their locks"
MONEY = "money"
SHARED = (HELD_TWICE, OUT_OF_ORDER, MONEY)
INDEX = "an index differs"
LOADED = "differs from what was loaded"
BANK = Setting(("bank",), splits=5, races_clocks=True, pause_ms_max=20)
LISTS, NAMES, FAMILIES, SPACES = (
    replace(BANK, applications=(name,)) for name in ("append", "unique", "orphan", "spaces")
)
PLAN: dict[str, Any] = {"consistency": GLOBAL, "clients": 7, "quiet_seconds": 0, "gap_ms_max": 300}


def around(owner: object, name: str, wrong: Callable[..., Any]) -> Mistake:
    """The mistake that calls ``wrong`` with a function and its arguments, in place of that function."""

    def mistake(patch: pytest.MonkeyPatch) -> None:
        right = getattr(owner, name)
        patch.setattr(owner, name, lambda *given: wrong(right, *given))

    return mistake


def always(owner: object, name: str, result: object = None) -> Mistake:
    return around(owner, name, lambda *given: result)


def setting_first(owner: object, name: str, **fields: object) -> Mistake:
    """The mistake that sets attributes of an object before one of its methods runs."""
    return around(owner, name, lambda right, self, *given: vars(self).update(fields) or right(self, *given))


def with_short_delays(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(servers, "LATE_MS", (5, 30))


def with_servers_that_survive(patch: pytest.MonkeyPatch) -> None:
    """A server goes on after the death of a backend, unless its gateway ends the seat."""
    with_short_delays(patch)
    always(PeerServer, "crash")(patch)


class Case(NamedTuple):
    mistake: Mistake
    telling: Words
    setting: Setting
    circumstances: Mistake = with_short_delays
    seconds: float = 0.4
    faults: tuple[str, ...] = ()
    side_effects: Words = ()
    first: int = 0


def under(setting: Setting, *acts: str) -> Setting:
    return replace(setting, acts=acts, pause_ms_max=100)


@cache
def prepared(setting: Setting, circumstances: Mistake) -> Mistake:
    """Equal cases get the same function, and so share their clean run."""

    def prepare(patch: pytest.MonkeyPatch) -> None:
        patch.setattr(workload, "draw_setting", lambda chance: setting)
        patch.setattr(workload, "TIDY_SECONDS_MAX", 10)
        patch.setattr(workload, "TRIES_MAX", 40)
        patch.setattr(run, "FINISH_SECONDS_MAX", 30)
        patch.setattr(ouro, "GATHERS_MS", 0)
        circumstances(patch)

    return prepare


def fail_schedule(mistake: Mistake, schedule: Callable[..., None], monkeypatch: pytest.MonkeyPatch) -> None:
    trust_own_clocks(monkeypatch)
    fixtures = {
        "ring": two_ranges,
        "far": far_ranges,
        "many": many_ranges,
        "monkeypatch": lambda: monkeypatch,
    }
    for fixture in fixtures.keys() & signature(schedule).parameters:
        schedule = partial(schedule, **{fixture: fixtures[fixture]()})
    mistake(monkeypatch)
    with pytest.raises(AssertionError) as found:
        schedule()
    assert found.traceback[-1].name.startswith("test_"), "a step on the way has failed, not a check"


def hunt_case(case: Case) -> None:
    hunt(
        case.mistake,
        case.telling,
        "open",
        case.faults,
        circumstances=prepared(case.setting, case.circumstances),
        side_effects=case.side_effects,
        first=case.first,
        seconds=case.seconds,
        **PLAN,
    )
