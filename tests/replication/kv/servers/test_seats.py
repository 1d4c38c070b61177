"""The seats of several nodes. If this fails, a node lacks its seat, or an ended seat goes on."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import pytest
from tests.harness.candidates import Candidates
from tests.harness.seated import Serving
from tests.harness.virtual_ring import HOLD, LOSE, everything_passes
from tests.replication.kv.locking import NEW, OLD, A, C, ask_commit, ask_lock, holder, waits
from tests.replication.kv.servers.serving import (
    ask_broadcast,
    befall,
    is_fence,
    is_from_oracle_to_follower,
    open_servers,
)

from ourodb.cluster.gossip.features import RELEASE_4, RELEASE_7
from ourodb.cluster.metadata import snapshot
from ourodb.cluster.metadata.commands import (
    ChooseServers,
    Command,
    ForceRanges,
    LeaveSeat,
    SplitRange,
    TakeSeat,
)
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.cluster.metadata.view import ClusterView
from ourodb.errors import InvalidRequest
from ourodb.replication.kv.messages.protocol import ENTRIES, MOMENT, OK
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.storage.records.pieces import position_of

pytestmark = pytest.mark.slow

TABLE = b"t" * 16


def three_seats() -> Candidates:
    ring = Candidates(3)
    assert ring.world.run_until(lambda: len(ring.holders()) == 3, 20)
    ring.run_for(1)
    return ring


def seats(ring: Candidates, index: int = 0) -> dict[int, int]:
    """By their machines."""
    return {ring.index(seat.node): seat.number for seat in ring.node(index).view.seats.values()}


def refusal(view: ClusterView, command: Command) -> str:
    try:
        carry_out(view, command)
    except InvalidRequest as error:
        return str(error)
    return ""


def test_a_choice_in_an_old_log_ends_all_seats_unless_it_changes_nothing() -> None:
    view = replace(three_seats().node(0).view, feature_level=RELEASE_7)
    assert len(view.seats) == 3
    assert carry_out(view, ChooseServers(True))[0].seats == view.seats
    after, _ = carry_out(view, ChooseServers(False))
    assert not after.seats
    assert after.seat.number > max(view.seats)


def test_a_snapshot_has_the_choice_and_the_seats() -> None:
    view = three_seats().node(0).view
    read = snapshot.decode_view(snapshot.encode_view(view))
    assert (read, read.all_serve, list(read.seats)) == (view, True, sorted(view.seats))


def test_a_server_that_ends_takes_a_new_seat_and_leaves_the_others() -> None:
    ring = three_seats()
    before = seats(ring)
    ring.soon(1, ring.node(1).seat.resign)
    ring.run_for(2)
    assert seats(ring) == {**before, 1: max(before.values()) + 1}
    ring.soon(1, ring.node(1).seat.withdraw)
    ring.run_for(2)
    assert seats(ring) == {0: before[0], 2: before[2]}


def test_a_node_that_stands_for_an_extra_seat_first_leaves_its_own() -> None:
    """New servers would wait for ever for the seat's gateway."""
    ring = three_seats()
    before, candidate = seats(ring), ring.node(1).seat

    def change_roles() -> None:
        candidate.resign()
        candidate.stand(lambda gateway: None, lambda: None, server=before[1])

    ring.soon(1, change_roles)
    ring.run_for(2)
    assert seats(ring) == {0: before[0], 2: before[2]}


@pytest.mark.parametrize("fault", ["kill", "pause", "lose_power"])
def test_the_others_end_the_seat_of_a_silent_node(fault: str) -> None:
    ring = three_seats()
    before = seats(ring)
    getattr(ring.machines[1], fault)()
    ring.run_for(10)
    assert seats(ring) == {0: before[0], 2: before[2]}
    if fault == "pause":
        ring.machines[1].resume()
    else:
        ring.start(1)
        ring.stand(1)
    ring.run_for(10)
    assert (seats(ring), ring.holders()) == ({**before, 1: max(before.values()) + 1}, [0, 1, 2])


def test_the_log_ends_and_refuses_seats() -> None:
    view = three_seats().node(0).view
    own, other, _ = view.seats.values()
    assert "taken over" in refusal(view, TakeSeat(own.node, other.number, 7, 1))
    assert "taken over" in refusal(view, TakeSeat(own.node, 0, 7, 1))
    left, _ = carry_out(view, LeaveSeat(own.number))
    assert [left.seat_has_ended(each) for each in (own.number, other.number, 99)] == [True, False, False]
    assert carry_out(left, LeaveSeat(own.number))[0] is left
    (range_,) = view.ranges.values()
    assert not carry_out(view, ForceRanges(((range_.id, range_.generation, 1),)))[0].seats
    assert "stay together" in refusal(view, SplitRange(range_.id, position_of(ENTRIES)))


def test_in_an_old_log_all_serve_only_after_the_upgrade() -> None:
    ring = Candidates(1)
    view = ring.node(ring.holder()).view
    assert "upgrade" in refusal(replace(view, feature_level=RELEASE_4), ChooseServers(True))
    assert not refusal(replace(view, feature_level=RELEASE_7), ChooseServers(True))


def test_an_ended_seat_commits_nothing_and_loses_its_locks(many: Serving) -> None:
    old = holder(many, A)
    new = many.at(4).connect()
    locking = ask_lock(new, A)
    assert waits(many, new, locking, 1)
    many.end_seat(0)
    assert not waits(many, new, locking, 1)
    committing = ask_commit(old, {A: NEW, C: NEW})
    many.run_for(1)
    assert old.is_closed or old.answers[committing].status != OK
    assert new.get(A, C) == [OLD, OLD]


def test_only_the_oracles_range_logs_a_fence(many: Serving) -> None:
    replicas = [many.replica(index, each) for index, each in enumerate((A, C, CEILING_KEY), 1)]
    before = [replica.applied for replica in replicas]
    many.at(4).end_seat(0)
    many.run_for(1)
    assert [replica.applied > last for replica, last in zip(replicas, before, strict=True)] == [
        False,
        False,
        True,
    ]
    assert list(many.gateway.servers.others.all) == [many.gateway.seat]


def test_the_locks_of_an_ended_seat_stand_until_its_fence(many: Serving) -> None:
    _, high = open_servers(many)
    origin = many.at(0).connect(10)
    origin.wait(ask_broadcast(origin, TABLE))
    befall(many, LOSE, is_fence)
    many.at(4).end_seat(0)
    many.run_for(3)
    assert high.stands_in(TABLE)
    many.fate = everything_passes
    many.run_for(5)
    assert not high.holders


def test_a_broadcast_passes_an_ended_seat_only_after_its_fence(many: Serving) -> None:
    """Until then that server's holder may commit."""
    _, high = open_servers(many)
    high.take(20, TABLE)
    befall(many, LOSE, is_fence)
    many.at(0).end_seat(4)
    origin = many.connect(10)
    number = ask_broadcast(origin, TABLE)
    assert waits(many, origin, number, 3)
    many.fate = everything_passes
    assert not waits(many, origin, number, 5)


def test_a_timestamp_request_that_waits_at_the_oracle_gives_an_ended_seat_no_moment(many: Serving) -> None:
    """Its own replica confirms the timestamp oracle, which has to store a ceiling."""
    many.add_seat(1)
    client = many.connect()
    many.run_for(2)
    befall(many, HOLD, partial(is_from_oracle_to_follower, many))
    number = client.send(MOMENT)
    assert waits(many, client, number, 0.02)
    many.at(4).end_seat(1)
    many.run_for(0.02)
    many.let_all_pass()
    many.run_for(0.5)
    assert (client.is_closed, number in client.answers) == (True, False)
