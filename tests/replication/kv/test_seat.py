"""A node's seat, on virtual time. If this fails, a seat serves twice, a node gets none, or seats flap."""

from __future__ import annotations

import zlib
from dataclasses import replace

import pytest
from msgspec import convert, structs, to_builtins
from tests.backup.restores import Backup, Loader
from tests.harness.candidates import Candidates

from ourodb.backup.load.requests import begin
from ourodb.cluster.gossip.features import RELEASE_3, RELEASE_7
from ourodb.cluster.metadata import seat_rules
from ourodb.cluster.metadata.commands import CancelRestore, ChooseServers, ForceRanges, LeaveSeat, TakeSeat
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.cluster.metadata.snapshot import decode_view, encode_view
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import InvalidRequest
from ourodb.replication.kv.gateway.requests import Refused

pytestmark = pytest.mark.slow


def test_a_cluster_without_candidates_stores_nothing_of_seats():
    ring = Candidates(1, standing=())
    ring.run_for(3)
    view = ring.node(0).view
    assert POSTGRES_KEYSPACE not in view.schema.keyspaces
    assert b"seat" not in zlib.decompress(encode_view(view)[1:])


def test_each_candidate_gets_a_seat_and_keeps_it():
    ring = Candidates(3)
    ring.run_for(10)
    assert sorted(ring.events) == [("seated", index) for index in range(3)]
    view = ring.node(0).view
    assert decode_view(encode_view(view)) == view


def seated(ring, index=0):
    """The machines with a seat, as this one knows them."""
    return sorted(ring.index(seat.node) for seat in ring.node(index).view.seats.values())


def three_seats():
    ring = Candidates(3)
    assert ring.world.run_until(lambda: len(ring.holders()) == 3, 20)
    ring.events.clear()
    return ring


def test_a_clean_stop_ends_the_seat_at_once():
    ring = three_seats()
    ring.soon(1, ring.node(1).hand_over)
    ring.run_for(0.05)
    ring.machines[1].stop()
    ring.run_for(1)
    assert (ring.events, seated(ring)) == ([("unseated", 1)], [0, 2])


def test_a_node_takes_no_seat_while_it_abstains():
    ring, reasons = Candidates(3, standing=()), ["it leaves"]
    ring.node(1).seat.stand(lambda gateway: None, lambda: None, lambda: bool(reasons))
    ring.run_for(10)
    assert not seated(ring)
    reasons.clear()
    assert ring.holder(5) == 1


def test_stalls_of_all_nodes_and_short_ones_of_one_end_no_seat():
    ring = three_seats()
    for machines, seconds in [(ring.machines, 20), (ring.machines[:1], 3)] * 3:
        for machine in machines:
            machine.pause()
        ring.run_for(seconds)
        for machine in machines:
            machine.resume()
            ring.run_for(0.5)
    assert not ring.events


def test_a_node_that_is_cut_off_gives_up_and_deposes_no_other():
    ring = three_seats()
    paths = [path for other in (1, 2) for path in ((0, other), (other, 0))]
    ring.world.network.cut(paths)
    ring.run_for(14)
    assert ring.holders() == seated(ring, 1) == [1, 2]
    assert "most voters" in ring.node(0).seat.obstacle
    ring.world.network.heal(paths)
    ring.run_for(15)
    assert ring.events == [("unseated", 0), ("seated", 0)]


def test_no_seat_serves_twice():
    ring = Candidates(1)
    first = ring.node(ring.holder()).seat.gateway.seat
    ring.soon(0, ring.node(0).seat.resign)
    ring.run_for(1)
    (second,) = ring.node(0).view.seats
    assert second > first
    ring.kill(0)
    ring.start(0)
    ring.stand(0)
    ring.holder()
    assert ring.node(0).seat.gateway.seat > second


def test_a_node_that_returns_without_standing_leaves_its_seat():
    ring = Candidates(3, standing=[0])
    ring.holder()
    ring.kill(0)
    ring.start(0)
    ring.run_for(5)
    assert not seated(ring)


def test_the_copies_follow_a_cluster_that_grows():
    ring = Candidates(1)
    ring.holder()
    ring.grow(3)
    assert ring.world.run_until(
        lambda: [len(one.nodes) for one in ring.node(0).view.ranges.values()] == [3], 60
    )
    assert ring.events == [("seated", 0)]


def test_a_longer_history_brings_no_moment_back():
    ring = Candidates(1)
    node = ring.node(ring.holder())
    ring.trust_clients()
    ring.done(0, f'ALTER KEYSPACE "{POSTGRES_KEYSPACE}" WITH history_seconds = 7200')
    spaces, now_us = node.seat.gateway.cleaner.spaces, node.ports.clock.wall_us()
    spaces.check_moment(b"any key", now_us - 3_590_000_000)
    with pytest.raises(Refused, match="older than the history"):
        spaces.check_moment(b"any key", now_us - 3_610_000_000)


def unseated_view():
    """That of a cluster of 0.6.0 that has never had a seat."""
    return replace(Candidates(1, standing=()).node(0).view, feature_level=RELEASE_7, all_serve=False)


def test_in_an_old_log_only_the_first_seat_chooses_that_all_serve():
    new, first = unseated_view(), TakeSeat(1, 0, 7, 1, all_serve=True)
    view, _ = carry_out(new, first)
    assert (view.all_serve, list(view.seats)) == (True, [1])
    view, _ = carry_out(view, ChooseServers(False))
    with pytest.raises(InvalidRequest, match="another node has taken over"):
        carry_out(view, first)
    assert not carry_out(view, structs.replace(first, after=view.seat.number))[0].all_serve
    of_0_4_0 = {"command": "take_seat", "node": 1, "after": 0, "claim": 7, "at_us": 1}
    assert to_builtins(TakeSeat(1, 0, 7, 1)) == of_0_4_0
    assert not carry_out(new, convert(of_0_4_0, TakeSeat))[0].all_serve


def test_the_only_seat_of_an_old_cluster_ends_and_its_number_is_not_used_again():
    old, _ = carry_out(unseated_view(), TakeSeat(1, 0, 7, 1))
    view = seat_rules.with_all_serving(old)
    assert view == seat_rules.chosen(old, ChooseServers(True))
    assert (old.seat_stands(1), view.seat_has_ended(1)) == (True, True)
    assert (seat_rules.had_one_server(old), seat_rules.had_one_server(view)) == (True, False)
    view, _ = carry_out(view, TakeSeat(1, 0, 8, 1, all_serve=True))
    assert list(view.seats) == [3]
    assert seat_rules.with_all_serving(view) is view


def test_an_old_cluster_without_seats_gets_no_number_and_all_serve_after_a_restore():
    view = seat_rules.with_all_serving(unseated_view())
    assert (view.seat.number, view.mode_epoch) == (0, 0)
    restored = decode_view(encode_view(seat_rules.ended(decode_view(encode_view(view)), above=50)))
    assert list(carry_out(restored, TakeSeat(1, 0, 7, 1, all_serve=True))[0].seats) == [52]


def test_the_log_ends_and_refuses_seats():
    ring = Candidates(1)
    view = ring.node(ring.holder()).view
    (range_,) = view.ranges.values()
    forced, _ = carry_out(view, ForceRanges(((range_.id, range_.generation, 1),)))
    assert (len(view.seats), len(forced.seats)) == (1, 0)
    assert carry_out(view, LeaveSeat(0))[0] is view
    with pytest.raises(InvalidRequest, match="another node has taken over"):
        carry_out(view, TakeSeat(1, 0, 7, 1))
    with pytest.raises(InvalidRequest, match="upgrade"):
        carry_out(replace(view, feature_level=RELEASE_3), TakeSeat(1, 1, 7, 1))


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_no_seat_exists_during_a_restore_and_the_next_is_above_the_backups(is_cancelled):
    ring = Candidates(1)
    node = ring.node(ring.holder())
    backup = Backup(node, POSTGRES_KEYSPACE, "0")
    loader = Loader(node, {"0": backup}, is_paused=True)
    request = backup.request()
    request = structs.replace(request, keyspaces=(structs.replace(request.keyspaces[0], seat=5_000),))
    ring.soon(0, lambda: begin(node, request, lambda outcome: None))
    ring.run_for(3)
    assert not ring.holders()
    assert "being restored" in node.seat.obstacle
    loader.is_paused = is_cancelled
    if is_cancelled:
        cancel = CancelRestore(node.view.restores.run.id, 1, "")
        ring.soon(0, lambda: node.metadata.submit_member(cancel, lambda outcome: None))
    ring.holder()
    assert node.view.seat.number > 5_000
