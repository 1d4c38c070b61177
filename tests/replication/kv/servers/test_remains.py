"""Spaces and records of many seats. If this fails, one seat clears what another needs, or garbage stays for ever."""

from __future__ import annotations

import pytest
from tests.harness.seated import Serving, key, space
from tests.harness.virtual_ring import LOSE, everything_passes
from tests.replication.kv.locking import NEW, A, C, ask_commit, has_step, holder, is_clean
from tests.replication.kv.servers.serving import Server, befall, commit_fates, open_servers, told
from tests.replication.kv.test_spaces import HISTORY_S, clean, rows

from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import ABORTED, DROPPED, GET, MADE, OK
from ourodb.sim.knobs import applied

pytestmark = pytest.mark.slow


def test_a_space_under_construction_is_cleared_only_once_its_seat_is_fenced(many: Serving) -> None:
    many.add_seat(1)
    many.connect().load(rows(3, 2))
    maker = many.at(4).connect()
    maker.load(rows(3, 3))
    many.at(0).end_seat(1)
    clean(many, HISTORY_S)
    assert (len(many.stored(2, space(2))), len(many.stored(2, space(3)))) == (0, 3)
    commit_fates(maker, {space(3): MADE})
    assert dict(many.connect().scan(space(3), space(4))) == rows(3, 3)


def test_an_old_moment_does_not_read_the_new_space_of_another_seat(many: Serving) -> None:
    open_servers(many)
    maker, reader = many.at(0).connect(), many.at(4).connect()
    before_us = reader.moment()
    maker.load(rows(3, 2))
    commit_fates(maker, {space(2): MADE})
    told(reader)
    many.run_for(0.1)
    assert reader.ask(GET, [key(1, 2)], moment=before_us).status == ABORTED
    assert reader.get(key(1, 2)) == [b"value 1"]


@pytest.mark.parametrize("hears_by", ["entry", "copy", "fence"])
def test_the_lowest_seat_clears_a_space_that_another_has_dropped(many: Serving, hears_by: str) -> None:
    """The entry may be in the catalog that its server has copied, or the seat may become the lowest later."""
    dropper = many.at(4).connect()
    dropper.commit(rows(3, 2))
    if hears_by == "entry":
        open_servers(many)
    commit_fates(dropper, {space(2): DROPPED})
    if hears_by != "fence":
        told(many.at(0).connect())
    if hears_by == "copy":
        Server(many, 0, adopted=1)
    clean(many, HISTORY_S // 2)
    assert len(many.stored(2, space(2))) == 3
    clean(many, HISTORY_S)
    if hears_by == "fence":
        many.at(4).end_seat(0)
        clean(many, 0)
    assert many.stored(2, space(2)) == []


def test_a_sweep_leaves_the_records_of_a_seat_that_stands(many: Serving) -> None:
    client = holder(many, A)
    befall(many, LOSE, lambda each: has_step(each, steps.ASK) or has_step(each, steps.FORGET))
    number = ask_commit(client, {A: NEW})
    many.until(lambda: many.replica(1, A).intents.records)
    many.at(4).connect().commit({C: NEW})
    many.run_for(3)
    assert many.replica(1, A).intents.records
    many.fate = everything_passes
    assert client.wait(number).status == OK


def test_records_that_go_in_turns_all_go(many: Serving) -> None:
    """The first range always has new ones."""
    with applied((("FORGET_RANGES_MIN", 1),)):
        client = many.connect()
        client.commit({C: NEW})
        for _ in range(12):
            client.commit({A: NEW})
            many.run_for(0.1)
        assert not many.replica(2, C).intents.records
        many.run_for(1)
        assert is_clean(many)


def test_the_commit_of_a_dead_seat_is_completed_and_a_later_seat_sweeps_its_record(many: Serving) -> None:
    befall(many, LOSE, lambda each: has_step(each, steps.RESOLVE) and each.sender == 0)
    holder(many, A).commit({A: NEW, C: NEW})
    many.machines[0].kill()
    many.run_for(3)
    many.at(4).end_seat(0)
    assert many.connect().get(A, C) == [NEW, NEW]
    many.add_seat(1)
    many.connect().commit({C: None})
    many.run_for(5)
    assert is_clean(many)
