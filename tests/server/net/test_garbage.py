"""When garbage is collected.

If this fails, a node grows with every client that comes and goes, or stops in the midst of large requests.
"""

from __future__ import annotations

import gc
import sys
import weakref
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from ourodb.server.net import garbage
from ourodb.server.net.garbage import EVERY_MS, RETRIES_MAX, RETRY_MS, Garbage

pytestmark = pytest.mark.slow


class Scheduler:
    """Keeps what is to run later, and after how long."""

    def __init__(self) -> None:
        self.later: list[tuple[int, Callable[[], None]]] = []

    def after(self, delay_ms: int, callback: Callable[[], None]) -> None:
        self.later.append((delay_ms, callback))

    def run(self) -> int:
        delay_ms, callback = self.later.pop()
        callback()
        return delay_ms


class Knot:
    """An object that refers to itself."""

    def __init__(self) -> None:
        self.me = self


@pytest.fixture(autouse=True)
def as_before() -> Iterator[None]:
    thresholds = gc.get_threshold()
    yield
    gc.unfreeze()
    gc.set_threshold(*thresholds)


def test_old_garbage_is_collected_when_there_is_time() -> None:
    scheduler = Scheduler()
    busy = False
    Garbage(scheduler, lambda: busy).start()  # type: ignore[arg-type]
    knot = Knot()
    seen = weakref.ref(knot)
    gc.collect(1)
    del knot
    gc.collect(1)
    assert seen() is not None
    busy = True
    assert scheduler.run() == EVERY_MS
    for _ in range(RETRIES_MAX - 1):
        assert scheduler.run() == RETRY_MS
    assert seen() is not None
    # It isn't put off for ever.
    scheduler.run()
    assert seen() is None
    assert scheduler.later[0][0] == EVERY_MS


def test_a_cache_is_not_scanned_while_it_fills_or_turns_over(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(garbage, "LOOK_S", 3_600)
    plans, cache = 0, deque(maxlen=100)
    collector = Garbage(Scheduler(), lambda: True, lambda: plans)
    collector.start()
    for _ in range(300):
        cache.append([[] for _ in range(2_000)])
        plans += 10
        collector.end_pass()
        assert len(gc.get_objects()) < 3 * garbage.SCANNED_MAX


def test_frozen_cycles_go_once_the_heap_has_grown(monkeypatch: pytest.MonkeyPatch) -> None:
    scheduler, knot = Scheduler(), Knot()
    locks = 0
    Garbage(scheduler, lambda: False, locks=lambda: locks).start()
    seen = weakref.ref(knot)
    del knot
    scheduler.run()
    assert seen() is not None
    locks = 1 << 40
    monkeypatch.setattr(sys, "getallocatedblocks", lambda: 1 << 40)
    scheduler.run()
    assert seen() is not None, "row locks explain the growth"
    locks = 0
    scheduler.run()
    assert seen() is None


@pytest.mark.parametrize("is_small", [False, True])
def test_a_small_heap_loses_its_frozen_cycles_in_time(
    monkeypatch: pytest.MonkeyPatch, is_small: bool
) -> None:
    scheduler, now_s = Scheduler(), 0
    monkeypatch.setattr(garbage, "monotonic", lambda: now_s)
    monkeypatch.setattr(sys, "getallocatedblocks", lambda: garbage.SMALL_HEAP_BLOCKS - is_small)
    collector = Garbage(scheduler, lambda: False)
    collector.start()
    knots = [Knot() for _ in range(garbage.SCANNED_MAX + 1)]
    seen = weakref.ref(knots[0])
    gc.collect(1)
    collector.end_pass()
    del knots
    now_s = garbage.THAW_AFTER_S - 1
    scheduler.run()
    assert seen() is not None
    now_s += 1
    scheduler.run()
    assert (seen() is None) == is_small


def test_counting_disturbs_no_thread_that_builds_a_tuple() -> None:
    gc.freeze()
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        with ThreadPoolExecutor(1) as pool:
            built = pool.submit(lambda: sum(len(tuple(n for n in range(50))) for _ in range(100_000)))
            while not built.done():
                garbage.count(0, 1, 2)
    finally:
        sys.setswitchinterval(interval)
    assert built.result() == 5_000_000
