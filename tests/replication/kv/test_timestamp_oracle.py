"""The timestamp oracle's times. If this fails, a commit lands before an earlier one, or gets no time."""

from __future__ import annotations

import pytest
from tests.backup.restores import Backup, Loader
from tests.harness.seated import Seated, key
from tests.harness.virtual_ring import HOLD, LOSE, PASS, everything_passes
from tests.replication.kv.locking import (
    NEW,
    OLD,
    A,
    B,
    C,
    ask_commit,
    depose,
    far_ranges,
    held_commit,
    holder,
    is_timestamp_request,
    lock,
    waits,
)

from ourodb.backup.load.requests import begin
from ourodb.base import limits
from ourodb.base.ports import DiskRoom
from ourodb.cluster.metadata import ranges
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.replication.kv.messages.protocol import (
    DISK_FULL,
    GET,
    GIVE_UP,
    LASTING,
    MOMENT,
    NEWEST,
    OK,
    UNLOCK,
)
from ourodb.replication.kv.messages.read_messages import NEW_TIME, Question, TimestampRequest
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY

pytestmark = pytest.mark.slow

AHEAD_US = 10_000_000


@pytest.fixture
def far() -> Seated:
    return far_ranges()


def ask_oracle(ring: Seated, index: int, flags: int = NEW_TIME, voter: int = 0) -> int:
    """The time that a machine gives to a gateway which has heard nothing; 0: none."""
    range_, own, answers = ring.range_of(CEILING_KEY), ring.replica(voter, CEILING_KEY), []
    item = TimestampRequest(0, flags, ring.id(voter), 0 if own is None else own.term)
    question = Question(ring.gateway.seat, range_.id, range_.since, 0, 0, item)
    ring.soon(index, lambda: ring.node(index).open_transactions.read_server.serve(question, answers.append))
    ring.until(lambda: answers)
    return answers[0].last_us


def first_time(ring: Seated, index: int, flags: int = NEW_TIME) -> int:
    """A new oracle may first wait for its clock."""
    ask_oracle(ring, index, 0)
    ring.run_for(limits.ORACLE_CEILING_US / 1e6)
    return ask_oracle(ring, index, flags)


def test_each_oracle_goes_on_after_the_last_whatever_the_clocks_say(far: Seated) -> None:
    last = 3
    for index in (1, 3, 2):
        far.machines[last].jump(AHEAD_US + ask_oracle(far, last) - far.machines[last].clock.wall_us())
        given_us = ask_oracle(far, last)
        far.machines[last].jump(-2 * AHEAD_US)
        assert given_us < (given_us := ask_oracle(far, last))
        far.lead(CEILING_KEY, last := index)
        assert given_us <= first_time(far, index, 0) < ask_oracle(far, index)


def restart(ring: Seated, jump_us: int = 0) -> None:
    """After a power failure of the only machine."""
    ring.machines[0].lose_power()
    ring.machines[0].jump(jump_us)
    ring.start(0)
    ring.take_seat(0)


def test_a_time_outlasts_a_power_failure_right_after_its_timestamp_request() -> None:
    ring = Seated(1)
    ring.machines[0].jump(AHEAD_US)
    given_us = ask_oracle(ring, 0)
    restart(ring, -AHEAD_US)
    assert first_time(ring, 0) > given_us


def backed_up() -> tuple[Seated, Backup]:
    """One machine, and a backup with its first ceiling."""
    ring = Seated(1)
    ring.connect().commit({A: OLD})
    return ring, Backup(ring.node(0), POSTGRES_KEYSPACE, "0")


def restore(ring: Seated, backup: Backup) -> None:
    """Replace the table under its oracle, and take the next seat."""
    node = ring.node(0)
    Loader(node, {backup.name: backup})
    ring.soon(0, lambda: begin(node, backup.request(), lambda outcome: None))
    ring.until(lambda: node.view.restores.last)
    ring.take_seat(0)


def test_a_time_after_a_restore_outlasts_its_oracle() -> None:
    ring, backup = backed_up()
    restore(ring, backup)
    ring.machines[0].jump(AHEAD_US)
    given_us = ask_oracle(ring, 0)
    (ceiling,) = ring.connect().get(CEILING_KEY, moment=NEWEST)
    assert int.from_bytes(ceiling) >= given_us
    restart(ring, -AHEAD_US)
    assert first_time(ring, 0) > given_us


@pytest.mark.parametrize("flags", [0, NEW_TIME], ids=["moment", "commit"])
def test_a_restored_ceiling_takes_no_time_back(flags: int) -> None:
    ring, backup = backed_up()
    ring.machines[0].jump(AHEAD_US)
    before_us = ask_oracle(ring, 0)
    ring.machines[0].jump(-AHEAD_US)
    restore(ring, backup)
    given_us = ask_oracle(ring, 0, flags)
    restart(ring)
    assert before_us <= given_us <= first_time(ring, 0, 0)


def test_commits_rise_though_the_oracle_dies_between_a_restore_and_its_next_timestamp_request() -> None:
    """Its successor finds only the backup's ceiling, but the fence tells the gateway the ranges' stamps."""
    ring, backup = backed_up()
    ring.machines[0].jump(AHEAD_US)
    before_us = ring.connect().commit({A: NEW})
    ring.machines[0].jump(-AHEAD_US)
    restore(ring, backup)
    restart(ring)
    client = ring.connect()
    assert client.get(A) == [OLD]
    assert client.commit({A: NEW}) > before_us


def test_an_oracle_goes_on_after_that_of_a_range_which_it_has_absorbed(far: Seated) -> None:
    """The oracle doesn't count on the metadata log, which refuses this split."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ranges, "ORACLE_KEYS_END", b"")
        far.split(CEILING_KEY)
    far.lead(CEILING_KEY, 1)
    far.machines[1].jump(AHEAD_US)
    given_us = first_time(far, 1)
    far.merge(CEILING_KEY)
    far.lead(CEILING_KEY, 3)
    assert first_time(far, 3) > given_us


def test_a_new_oracle_does_not_run_ahead_of_the_clocks(far: Seated) -> None:
    far.run_for(1)
    ask_oracle(far, 3)
    far.until(lambda: far.replica(1, CEILING_KEY).last == far.replica(3, CEILING_KEY).last)
    depose(far, CEILING_KEY, 3, 1)
    assert far.connect().commit({A: NEW}) <= max(machine.clock.wall_us() for machine in far.machines)


@pytest.mark.parametrize("voter", [0, 2, 3], ids=["no voter", "a voter", "itself"])
def test_a_deposed_oracle_gives_no_time(far: Seated, voter: int) -> None:
    depose(far, CEILING_KEY, 3, 1)
    assert far.replica(3, CEILING_KEY).may_grant
    assert not ask_oracle(far, 3, 0, voter)


def test_one_voter_of_five_confirms_no_oracle() -> None:
    ring = Seated(5)
    replication = "{'class': 'SimpleStrategy', 'replication_factor': 5}"
    ring.trust_clients()
    ring.done(0, f'ALTER KEYSPACE "{ring.range_of(A).keyspace}" WITH replication = {replication}')
    ring.until(lambda: len(ring.range_of(A).nodes) == 5)
    ring.lead(A, 1)
    assert first_time(ring, 1)
    ring.fate = lambda message: LOSE if message.verb == Verb.COPY else PASS
    assert not ask_oracle(ring, 1, 0)


def test_a_commit_is_later_than_a_moment_of_a_clock_that_stands(far: Seated) -> None:
    client = holder(far, A)
    far.machines[0].jump(AHEAD_US)
    moment = client.ok(MOMENT, flags=LASTING).moment
    far.machines[0].jump(-AHEAD_US)
    at_us = client.commit({A: NEW})
    assert client.get(A, moment=moment) + client.get(A, moment=at_us) == [OLD, NEW]


def test_a_commit_takes_no_timestamp_request_that_left_before_its_intents(far: Seated) -> None:
    """Another server may have read the second key as of the first commit's time."""
    first, second = holder(far, A), holder(far, C)
    far.fate = lambda message: HOLD if (message.verb, message.sender) == (Verb.SEAT_READ, 3) else PASS
    assert waits(far, first, earlier := ask_commit(first, {A: NEW}))
    far.fate = everything_passes
    assert waits(far, second, number := ask_commit(second, {C: NEW}))
    far.let_in()
    assert second.wait(number).moment > first.wait(earlier).moment


def test_ceilings_cost_entries_by_the_time_and_moments_below_one_cost_none(far: Seated) -> None:
    client, oracle = far.connect(), far.replica(3, CEILING_KEY)
    far.run_for(1)
    client.moment()
    before = oracle.applied
    client.moment()
    assert oracle.applied == before
    times = [client.commit({A: NEW}) for _ in range(30)]
    assert oracle.applied - before <= 1 + 2 * (times[-1] - times[0]) / limits.ORACLE_CEILING_US


def test_a_commit_gets_its_time_though_each_ceiling_is_past_once_it_is_stored() -> None:
    ring = Seated(1)
    client = holder(ring, A)
    ring.machines[0].disk.conditions.sync_us = limits.ORACLE_CEILING_US + 100_000
    assert client.wait(ask_commit(client, {A: NEW})).status == OK


def test_full_disks_take_a_ceiling_for_a_change_of_the_catalog(far: Seated) -> None:
    for machine in far.machines:
        machine.disk.conditions.space = DiskRoom.CRITICAL
    far.run_for(2)
    client = far.connect()
    assert client.wait(ask_commit(client, {key(1, in_space=0): NEW})).status == OK


def test_without_room_for_a_ceiling_only_commits_fail(far: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    far.split(B)
    far.run_for(1)
    disks, client = far.replica(3, CEILING_KEY).full_disks, far.connect()
    monkeypatch.setattr(disks, "successor", lambda voters, lag: None)
    far.machines[3].disk.conditions.space = DiskRoom.NONE
    assert client.wait(ask_commit(client, {A: NEW, C: NEW})).status == DISK_FULL
    assert client.get(A, C) + lock(client, B) == [OLD, OLD, None]
    far.machines[3].disk.conditions.space = DiskRoom.AMPLE
    client.commit({A: NEW})


def test_a_split_without_an_oracle_costs_no_leader_and_no_lock(far: Seated) -> None:
    client = holder(far, A, B)
    far.fate = lambda message: LOSE if is_timestamp_request(message) else PASS
    far.split(B)
    assert waits(far, client, number := ask_commit(client, {A: NEW, B: NEW}), 5)
    far.fate = everything_passes
    assert client.wait(number).status == OK


def test_a_client_that_gave_up_sees_its_commit_though_the_oracle_is_fast(far: Seated) -> None:
    client, again = holder(far, A), far.connect()
    far.machines[3].jump(AHEAD_US)
    number = held_commit(far, client, {A: NEW})
    client.send(UNLOCK, flags=GIVE_UP)
    reading = again.send(GET, [A])
    far.run_for(0.1)
    far.let_in()
    assert (client.wait(number).status, again.wait(reading).cells) == (OK, [NEW])
