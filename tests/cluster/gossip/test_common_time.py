"""The time as most members have it.

If this fails, a node whose clock is wrong decides alone what has expired, or one whose clock is right follows it.
"""

from __future__ import annotations

from ourodb.cluster.gossip.common_time import CommonTime

S = 1_000_000


class Clock:
    def __init__(self) -> None:
        self.now_us, self.ran_us = 1_000 * S, 0

    def wall_us(self) -> int:
        return self.now_us

    def monotonic_ns(self) -> int:
        return self.ran_us * 1_000

    def run(self, us: int) -> None:
        self.now_us += us
        self.ran_us += us


def test_alone_it_is_the_own_clock() -> None:
    clock = Clock()
    time = CommonTime(clock)
    clock.now_us += 3_600 * S
    assert time.wall_us() == clock.now_us


def test_most_are_right_whoever_is_wrong() -> None:
    clock = Clock()
    time = CommonTime(clock)
    time.heard(2, 60 * S)
    time.heard(3, -1_000)
    assert time.wall_us() == clock.now_us
    time.heard(3, 61 * S)
    clock.run(5 * S)
    assert time.wall_us() == clock.now_us + 60 * S


def test_a_step_of_the_own_clock_makes_no_difference() -> None:
    clock = Clock()
    time = CommonTime(clock)
    time.heard(2, 0)
    time.heard(3, 10)
    right_us = clock.now_us
    clock.now_us += 86_400 * S
    clock.run(S)
    assert abs(time.wall_us() - right_us - S) <= 10


def test_two_take_the_earlier_time() -> None:
    behind, ahead = CommonTime(Clock()), CommonTime(Clock())
    behind.heard(2, 60 * S)
    ahead.heard(1, -60 * S)
    assert (behind.wall_us(), ahead.wall_us()) == (1_000 * S, 940 * S)


def test_small_differences_are_left_alone_and_former_members_forgotten() -> None:
    clock = Clock()
    time = CommonTime(clock)
    time.heard(2, 400_000)
    time.heard(3, 400_000)
    assert time.wall_us() == clock.now_us
    time.heard(2, 60 * S)
    time.heard(3, 60 * S)
    assert time.wall_us() == clock.now_us + 60 * S
    time.keep({1: "a"}, 1)
    assert time.wall_us() == clock.now_us


def test_a_machine_that_has_slept_has_had_no_step() -> None:
    clock, asleep_us = Clock(), [0]
    time = CommonTime(clock, lambda: asleep_us[0])
    time.may_hold = True
    time.keep({1: "a"}, 1)
    clock.now_us += 3_600 * S
    asleep_us[0] += 3_600 * S
    assert (time.wall_us(), time.doubted_since_us()) == (clock.now_us, None)
    clock.now_us += 60 * S
    time.tick()
    assert (time.wall_us(), time.step_us) == (clock.now_us - 60 * S, 60 * S)


def test_a_member_that_joins_during_a_step_doesnt_make_it_right() -> None:
    clock = Clock()
    time = CommonTime(clock)
    time.may_hold = True
    time.keep({1: "a", 2: "b"}, 1)
    time.heard(2, 0)
    time.keep({1: "a", 2: "b", 3: "c"}, 1)
    clock.now_us += 3_600 * S
    time.heard(3, 0)
    assert (time.step_us, time.is_moved_by_newcomer) == (3_600 * S, False)
