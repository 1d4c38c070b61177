"""A commit between its timestamp request and its entry. If this fails, a read or a backup misses a commit up to its
moment.
"""

from __future__ import annotations

import pytest
from tests.harness.seated import Client, Seated, key
from tests.harness.virtual_ring import HOLD, LOSE, PASS, everything_passes
from tests.replication.kv.locking import (
    NEW,
    OLD,
    A,
    B,
    C,
    D,
    always,
    ask_commit,
    ask_lock,
    depose,
    end_leases,
    far_ranges,
    held_commit,
    holder,
    once,
    point_at,
    silence,
    waits,
)

from ourodb.backup.taking.copies import counts
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import (
    BUSY,
    GET,
    IF_PRESENT,
    NEWEST,
    NO_KEY_UPDATE,
    NO_WAIT,
    OK,
    SCAN,
)
from ourodb.replication.kv.messages.read_messages import ELSEWHERE, decode_question
from ourodb.replication.ranges.write_messages import decode_write

pytestmark = pytest.mark.slow

AHEAD_US = 10_000_000


@pytest.fixture
def far() -> Seated:
    return far_ranges()


@pytest.mark.parametrize("step", [steps.INTEND, steps.PREPARE])
def test_a_commit_is_later_than_a_read_that_came_before_its_intent(far: Seated, step: int) -> None:
    client = holder(far, A)
    number = held_commit(far, client, {A: NEW, C: NEW}, step)
    far.run_for(0.1)
    read = far.connect().ok(GET, [A if step == steps.INTEND else C])
    far.let_in()
    assert read.cells == [OLD]
    assert client.wait(number).moment > read.moment


@pytest.mark.parametrize("fast", [1, 3], ids=["leader", "oracle"])
def test_rows_have_exactly_the_time_of_the_timestamp_request(far: Seated, fast: int) -> None:
    client = holder(far, A)
    far.machines[fast].jump(AHEAD_US)
    at_us = client.commit({A: NEW, C: NEW})
    assert at_us <= far.machines[3].clock.wall_us()
    assert client.get(A, C, moment=at_us - 1) + client.get(A, C, moment=at_us) == [OLD, OLD, NEW, NEW]


def test_the_answer_with_a_newest_value_covers_its_commit(far: Seated) -> None:
    client = holder(far, A)
    far.machines[3].jump(AHEAD_US)
    at_us = client.commit({A: NEW})
    assert at_us <= far.connect().ok(GET, [A], moment=NEWEST).moment < NEWEST


def test_a_read_waits_for_a_slow_commit_and_does_not_undo_it(far: Seated) -> None:
    client, reader = holder(far, A), far.connect()
    committing = held_commit(far, client, {A: NEW})
    assert waits(far, reader, reading := reader.send(GET, [A]), 1.5)
    far.let_in()
    assert (reader.wait(reading).cells, client.wait(committing).status) == ([NEW], OK)


def test_neighbours_neither_pass_an_intent_nor_wait_for_it(far: Seated) -> None:
    held_commit(far, holder(far, A), {A: NEW, C: NEW})
    reader = far.connect()
    for span in ([A, B], [C, D]):
        assert reader.ask(SCAN, span, flags=NO_WAIT).status == BUSY
    assert reader.ok(SCAN, [B, C], flags=NO_WAIT).cells == []


@pytest.mark.parametrize("flags", [0, IF_PRESENT])
def test_no_wait_does_not_wait_for_a_holder_that_commits(far: Seated, flags: int) -> None:
    held_commit(far, holder(far, A, C, mode=NO_KEY_UPDATE), {A: NEW, C: NEW})
    other = far.connect()
    assert [other.wait(ask_lock(other, row, flags=NO_WAIT | flags)).status for row in (C, A)] == [BUSY] * 2


def intend_twice(ring: Seated, client: Client) -> tuple[int, list[object]]:
    """Return a commit of A whose deciding step is held, and a copy of its ``INTEND``."""
    number = held_commit(ring, client, {A: NEW}, steps.INTEND)
    copy = list(ring.held)
    once(ring, steps.COMMIT, HOLD)
    ring.let_in()
    ring.until(lambda: ring.held)
    return number, copy


def test_a_doubled_intend_keeps_its_stamp(far: Seated) -> None:
    client, reader = holder(far, A), far.connect()
    number, copy = intend_twice(far, client)
    moment = reader.moment()
    far.connect().commit({B: NEW})
    deciding, far.held = far.held, copy
    far.let_in()
    assert waits(far, reader, reading := reader.send(GET, [A], moment=moment))
    far.held = deciding
    far.let_in()
    assert (reader.wait(reading).cells, client.wait(number).status) == ([NEW], OK)


def test_a_doubled_intend_revives_no_old_time(far: Seated) -> None:
    client = far.connect()
    number, copy = intend_twice(far, client)
    silence(far, A, 1)
    read = far.connect().ok(GET, [A])
    far.held[:0] = copy
    far.let_in()
    assert read.cells == [OLD]
    assert client.wait(number).moment > read.moment


def test_a_read_ends_no_intent_that_a_doubled_intend_would_revive(far: Seated) -> None:
    client, reader = holder(far, A), far.connect()
    number, copy = intend_twice(far, client)
    reading = reader.send(GET, [A])
    far.run_for(0.1)
    far.held[:0] = copy
    far.let_in()
    read = reader.wait(reading)
    assert read.cells == [NEW if client.wait(number).moment <= read.moment else OLD]


def test_a_split_passes_the_intents_on_and_the_commit_takes_a_new_time(far: Seated) -> None:
    client, reader = holder(far, A), far.connect()
    committing = held_commit(far, client, {A: NEW, B: NEW})
    far.split(B)
    assert waits(far, reader, reading := reader.send(GET, [B]), 0.3)
    far.let_in()
    assert reader.wait(reading).cells == [None]
    assert client.wait(committing).moment > reader.answers[reading].moment


def send_anew(ring: Seated, row: bytes) -> None:
    """Give the held step to a key's present range, as a gateway does that has heard of it after its
    timestamp request.
    """
    (request,) = decode_write(ring.held[0][0].body).items
    server = ring.node(1).open_transactions.lock_server
    ring.soon(1, lambda: server.serve(ring.replica(1, row), request, lambda outcome: None))


def test_a_commit_that_has_lost_an_intent_in_a_merge_takes_a_new_time(far: Seated) -> None:
    """It has no lock of its own on that key, so only the missing intent tells."""
    client = holder(far, A)
    number = held_commit(far, client, {A: NEW, B: NEW})
    always(far, steps.ASK, LOSE)
    far.split(B)
    # A left range that is behind would close its time for the merge.
    far.machines[3].jump(AHEAD_US)
    far.connect().commit({key(0): NEW})
    far.run_for(1)
    far.merge(B)
    read = far.connect().ok(GET, [B])
    send_anew(far, A)
    far.fate = everything_passes
    assert read.cells == [None]
    assert client.wait(number).moment > read.moment


def test_a_deposed_leader_keeps_the_intents_of_an_entry_that_its_successor_commits(far: Seated) -> None:
    client, reader = holder(far, A), far.connect()
    held_commit(far, client, {A: NEW})
    far.fate = lambda message: LOSE if (message.verb, message.receiver) == (Verb.COPY, 1) else PASS
    far.let_in()
    far.run_for(0.01)
    far.until(lambda: far.replica(2, A).last == far.replica(1, A).last)
    depose(far, A, 1, 2)
    assert reader.get(A) == [NEW]
    far.replica(1, A).row_locks.expire(lambda transaction: False)
    point_at(far, A, 1)
    assert waits(far, reader, number := reader.send(GET, [A]))
    far.fate = everything_passes
    assert reader.wait(number).cells == [NEW]


def test_a_leader_that_has_stepped_down_answers_no_late_read_of_its_era(far: Seated) -> None:
    """It has dropped the intents of an entry that its successor has committed."""
    client, reader, answers = holder(far, A), far.connect(), []
    assert reader.get(A) == [OLD]
    number = held_commit(far, client, {A: NEW})
    moment = reader.moment()
    far.fate = lambda message: HOLD if (message.verb, message.receiver) == (Verb.SEAT_READ, 1) else PASS
    deciding, far.held = far.held, []
    reader.send(GET, [A], moment=moment)
    far.until(lambda: far.held)
    question, far.held = decode_question(far.held[0][0].body), deciding
    far.fate = lambda message: LOSE if (message.verb, message.receiver) == (Verb.COPY, 1) else PASS
    far.let_in()
    far.run_for(0.01)
    far.until(lambda: far.replica(2, A).last == far.replica(1, A).last)
    assert far.replica(1, A).row_locks.era == question.era
    depose(far, A, 1, 2)
    far.until(lambda: not far.replica(1, A).leads)
    assert client.wait(number).moment <= question.item.at_us
    far.soon(1, lambda: far.node(1).open_transactions.read_server.serve(question, answers.append))
    far.until(lambda: answers)
    assert (answers[0].outcome, answers[0].values) == (ELSEWHERE, [])


def test_a_leader_that_takes_a_commit_for_dead_leaves_no_half_of_it(far: Seated) -> None:
    client = far.connect()
    number = held_commit(far, client, {A: NEW, C: NEW}, steps.INTEND)
    for _ in range(600):
        end_leases(far, 2)
        far.run_for(0.001)
    far.let_in()
    assert (client.wait(number).status, client.get(A, C)) == (OK, [NEW, NEW])


def close(ring: Seated, moment: int) -> None:
    """Have the range of A and B count for a backup."""
    ring.soon(1, lambda: ring.replica(1, A).advance(moment, lambda error: None))
    ring.until(lambda: counts(ring.replica(2, A), moment))


@pytest.mark.parametrize("splits", [False, True])
def test_no_commit_lands_before_a_moment_that_a_backup_has_copied(far: Seated, splits: bool) -> None:
    client, other = holder(far, B), far.connect()
    number = held_commit(far, client, {B: NEW, C: NEW})
    moment = other.commit({A: NEW})
    assert not counts(far.replica(1, A), moment)
    close(far, moment)
    if splits:
        far.split(B)
        far.until(lambda: far.replica(1, B).may_grant)
        send_anew(far, B)
    far.let_in()
    assert client.wait(number).moment > moment


def test_a_busy_range_reaches_a_fast_backups_moment_and_fails_no_commit(far: Seated) -> None:
    clients = {key(at): far.connect() for at in range(10, 14)}
    numbers = [(one, ask_commit(one, {row: b"%d" % at})) for row, one in clients.items() for at in range(10)]
    far.run_for(0.01)
    moment = far.machines[0].clock.wall_us() + AHEAD_US
    close(far, moment)
    reader = holder(far, A)
    copied = reader.get(*clients, moment=moment)
    assert {client.wait(number).status for client, number in numbers} == {OK}
    assert reader.get(*clients, moment=moment) == copied != reader.get(*clients)
