"""If these fail, timeouts are too short for a distant node, or one pause makes them long for a near one."""

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.gossip.round_trips import RoundTrips

NEAR, FAR = NodeId(2), NodeId(3)


def steady() -> RoundTrips:
    trips = RoundTrips()
    for asked_ms in range(0, 5_000, 1_000):
        trips.measured(NEAR, asked_ms, asked_ms + 2)
        trips.measured(FAR, asked_ms, asked_ms + 800)
    return trips


def test_a_timeout_follows_the_farthest_of_the_nodes_that_it_waits_for() -> None:
    trips = steady()
    assert trips.timeout_ms(1_000, 4) == trips.timeout_ms(1_000, 4, [NEAR, FAR]) == 3_200
    assert trips.timeout_ms(1_000, 4, [NEAR]) == trips.timeout_ms(1_000, 4, []) == 1_000
    trips.keep([NEAR])
    assert (trips.of_ms(FAR), trips.longest_ms) == (0, 2)


def test_the_questions_that_a_paused_node_answers_together_change_nothing() -> None:
    trips = steady()
    for asked_ms in range(5_000, 15_000, 1_000):
        trips.measured(NEAR, asked_ms, 15_000)
        assert trips.of_ms(NEAR) == 2


def test_a_lasting_change_shows_after_two_samples_up_to_the_limit() -> None:
    trips = steady()
    for asked_ms in (10_000, 100_000):
        trips.measured(NEAR, asked_ms, asked_ms + 60_000)
        trips.measured(FAR, asked_ms, asked_ms + 30)
    assert (trips.of_ms(NEAR), trips.of_ms(FAR)) == (limits.ROUND_TRIP_MS_MAX, 30)


def test_load_leaves_the_base_round_trip_alone() -> None:
    trips = steady()
    assert trips.longest_base_ms == 800
    trips.keep([NEAR])
    for asked_ms in range(10_000, 90_000, 1_000):
        trips.measured(NEAR, asked_ms, asked_ms + 300)
    assert (trips.longest_ms, trips.longest_base_ms) == (300, 2)
