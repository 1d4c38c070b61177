"""A node knows how late it is, and hears it from others.

If this fails, a ring begins more than it can do, or a node that stood still does for long what nobody waits for any
more.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.peer.messages import CONGESTED, REPLY, Verb
from ourodb.replication.congestion import Congestion


class Loop:
    """A clock, and a loop whose timers run when the test says so."""

    def __init__(self) -> None:
        self.now_ms = 1_000
        self.due: list[tuple[int, Callable[[], None]]] = []

    def wall_us(self) -> int:
        return self.now_ms * 1_000

    def monotonic_ns(self) -> int:
        return self.now_ms * 1_000_000

    def soon(self, callback: Callable[[], None]) -> None:
        self.after(0, callback)

    def after(self, delay_ms: int, callback: Callable[[], None]) -> Loop:
        self.due.append((self.now_ms + delay_ms, callback))
        return self

    def cancel(self) -> None: ...

    def come_round(self, late_ms: int = 0) -> None:
        """Time passes until the timers are due, and the loop comes to them so much later."""
        due, self.due = self.due, []
        for at_ms, callback in due:
            self.now_ms = at_ms + late_ms
            callback()


def test_who_is_late_says_so_until_it_isn_t_any_more() -> None:
    loop = Loop()
    congestion = Congestion(loop, loop, lambda: 3)
    assert not loop.due
    for _ in range(10):
        congestion.watch()
        loop.come_round(2 * limits.LATE_MS)
    assert congestion.is_near
    assert congestion.reply_flags == REPLY | CONGESTED
    for _ in range(20):
        loop.come_round()
    assert not congestion.is_near
    assert congestion.reply_flags == REPLY
    # Nobody asks for anything: nothing is measured.
    assert not loop.due


def test_one_of_two_others_that_is_late_holds_nobody_back_and_both_do() -> None:
    loop = Loop()
    congestion = Congestion(loop, loop, lambda: 3)
    for late, is_near in (((2,), False), ((2, 3), True)):
        congestion.watch()
        for node in late:
            congestion.heard(NodeId(node))
        loop.come_round()
        assert congestion.is_near == is_near
        while loop.due:
            loop.come_round()
        assert not congestion.is_near


def test_a_loop_that_stood_still_refuses_what_others_can_do_without() -> None:
    loop = Loop()
    congestion = Congestion(loop, loop, lambda: 3)
    congestion.watch()
    assert not congestion.must_refuse(Verb.WRITE)
    loop.now_ms += limits.STUCK_MS + limits.LATENESS_MS + 1
    assert congestion.must_refuse(Verb.WRITE)
    assert not congestion.must_refuse(Verb.PAXOS_COMMIT)
    loop.come_round(limits.STUCK_MS)
    assert not congestion.must_refuse(Verb.WRITE)
