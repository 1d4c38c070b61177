"""Flushed locks and writes. If this fails, a large transaction loses a lock, commits in part, or holds others up."""

from __future__ import annotations

from functools import partial

import pytest
from tests.harness.seated import Seated, key, space
from tests.harness.virtual_ring import HOLD, LOSE, PASS, everything_passes
from tests.replication.kv.locking import (
    NEW,
    OLD,
    UPHEAVALS,
    A,
    B,
    C,
    D,
    ask_commit,
    ask_lock,
    depose,
    far_ranges,
    flush_single_intents,
    flushed,
    has_flushed,
    held_commit,
    holder,
    is_free,
    lock,
    many_ranges,
    once,
    silence,
    waits,
)
from tests.replication.kv.servers.serving import reader_of

from ourodb.backup.taking.copies import counts
from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    BACKWARD,
    FLUSH,
    GET,
    KEY_SHARE,
    MORE,
    NO_KEY_UPDATE,
    OK,
    SCAN,
    UNLOCK,
    UNSERIALIZABLE,
)
from ourodb.replication.kv.replica.flushed_reads import has_run_of_new_rows
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.storage.records.pieces import position_of

pytestmark = pytest.mark.slow


@pytest.fixture(params=["blocks", "single intents"])
def far(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Seated:
    """Machine 3 leads the status keys."""
    if request.param != "blocks":
        flush_single_intents(monkeypatch)
    return far_ranges()


def test_others_read_and_write_beside_flushed_writes(far: Seated) -> None:
    client, other = flushed(flushed(holder(far, A, C)), {A: NEW, C: None, D: NEW}), far.connect()
    assert far.replica(2, C).row_locks.count == len(far.replica(2, C).intents.by_position) == 0
    other.commit({B: OLD})
    before = other.moment()
    assert other.get(A, C, D) == [OLD, OLD, None]
    number = ask_lock(other, A)
    assert waits(far, other, number)
    client.commit({})
    assert other.wait(number).cells == [NEW]
    assert other.get(A, C, D) == [NEW, None, NEW]
    assert other.get(A, C, D, moment=before) == [OLD, OLD, None]
    far.until(lambda: not has_flushed(far))


@pytest.mark.parametrize("name", UPHEAVALS)
def test_flushed_intents_outlast(far: Seated, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    writes = {key(number): NEW for number in range(5_002, 5_009)}
    locker, writer = flushed(holder(far, C)), flushed(far.connect(), writes)
    UPHEAVALS[name](far)
    assert not is_free(far, C)
    writer.commit({})
    locker.commit({C: NEW})
    assert set(far.connect().get(C, *writes)) == {NEW}
    far.until(lambda: not has_flushed(far))


def test_a_transaction_that_has_lost_its_status_key_commits_nothing(far: Seated) -> None:
    client = flushed(far.connect(), {A: NEW})
    silence(far, CEILING_KEY, 3)
    far.until(lambda: not has_flushed(far))
    assert client.wait(ask_commit(client, {C: NEW})).status == ABORTED
    assert far.connect().get(A, C) == [OLD, OLD]


@pytest.mark.parametrize("commits", [False, True])
def test_the_replicas_end_a_transaction_without_its_gateway(far: Seated, commits: bool) -> None:
    client = flushed(far.connect(), {A: NEW, C: NEW})
    if commits:
        client.commit({})
    far.machines[0].kill()
    far.take_seat(1)
    far.until(lambda: not has_flushed(far))
    assert far.connect().get(A, C) == [NEW if commits else OLD] * 2


def test_a_read_waits_once_the_commit_has_its_time(far: Seated) -> None:
    held_commit(far, flushed(far.connect(), {A: NEW}), {})
    reader = far.connect()
    number = reader.send(GET, [A])
    assert waits(far, reader, number)
    far.let_in()
    assert reader.wait(number).cells == [NEW]


def test_a_read_does_not_share_an_earlier_question(far: Seated) -> None:
    client, early, late = flushed(far.connect(), {A: NEW}), far.connect(), far.connect()
    far.fate = lambda each: (
        HOLD
        if (each.verb, each.sender, each.receiver, each.is_reply) == (Verb.RANGE_WRITE, 3, 1, True)
        else PASS
    )
    early.send(GET, [A])
    far.until(lambda: far.held)
    client.commit({})
    number = late.send(GET, [A])
    far.run_for(0.05)
    far.let_all_pass()
    assert late.wait(number).cells == [NEW]


def test_a_void_grant_whose_commit_is_in_the_log_has_not_aborted(far: Seated) -> None:
    client = flushed(far.connect(), {A: NEW})
    (grant,) = [each for each in far.replica(3, CEILING_KEY).row_locks.grants.values() if each.modes]
    number = held_commit(far, client, {})
    grant.is_void = grant.is_writing = True
    far.run_for(0.6)
    grant.is_void = grant.is_writing = False
    far.let_in()
    assert (client.wait(number).status, client.get(A)) == (OK, [NEW])


def test_a_rollback_to_a_savepoint_frees_flushed_locks_and_upgrades(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 1)
    client = holder(far, A, mode=KEY_SHARE)
    lock(client, A, B, C, savepoint=2)
    lock(flushed(client), D, savepoint=3)
    client.send(UNLOCK, count=2)
    assert [is_free(far, row) for row in (A, B, C, D)] == [False, True, True, True]
    assert is_free(far, A, NO_KEY_UPDATE)
    client.commit({A: NEW})


def test_a_rollback_without_flushed_locks_goes_through_none(far: Seated) -> None:
    client = flushed(holder(far, A))
    lock(client, C, savepoint=2)
    once(far, steps.ROLL_BACK, HOLD)
    client.send(UNLOCK, count=2)
    client.commit({A: NEW})
    assert not far.held


def test_a_late_rollback_spares_later_locks(far: Seated) -> None:
    client = flushed(holder(far, A, savepoint=2))
    once(far, steps.ROLL_BACK, HOLD)
    client.send(UNLOCK, count=2)
    lock(client, A, savepoint=3)
    flushed(client)
    silence(far, A, 1)
    far.let_in()
    far.run_for(0.1)
    assert not is_free(far, A)


def test_a_cancel_during_a_flush_spares_the_transaction(far: Seated) -> None:
    client = holder(far, A)
    lock(client, C, savepoint=2)
    client.send(FLUSH)
    client.send(UNLOCK, count=2)
    lock(client, B, savepoint=3)
    assert is_free(far, C)
    client.commit({A: NEW})


def test_an_earlier_flush_does_not_excuse_a_lost_upgrade(far: Seated) -> None:
    client = flushed(holder(far, A, mode=KEY_SHARE))
    lock(client, A)
    depose(far, A, 1, 2)
    assert client.ask(FLUSH).status == ABORTED
    assert client.wait(ask_commit(client, {A: NEW})).status == ABORTED


def test_a_flush_whose_reply_is_lost_is_repeated(far: Seated) -> None:
    client = holder(far, A)
    far.fate = lambda each: (
        LOSE if (each.verb, each.sender, each.receiver) == (Verb.RANGE_WRITE, 1, 0) else PASS
    )
    number = client.send(FLUSH)
    far.run_for(0.2)
    far.fate = everything_passes
    assert client.wait(number).status == OK


def test_a_write_keeps_the_mode_of_its_flushed_lock(far: Seated) -> None:
    client = flushed(holder(far, A, C, mode=NO_KEY_UPDATE))
    holder(far, A, C, mode=KEY_SHARE)
    flushed(client, {A: NEW})
    assert lock(far.connect(), A, mode=KEY_SHARE) == [OLD]
    client.commit({C: NEW})
    assert lock(far.connect(), A, C, mode=KEY_SHARE) == [NEW, NEW]


def test_a_short_scan_resolves_only_the_piece_at_its_start(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    far.node(2).lock_server.shared.recovery.check_flushed = lambda replica: None
    rows = [key(number, 2) for number in range(20)]
    flushed(far.connect(), dict.fromkeys(rows, NEW)).commit({})
    for flags, row in ((0, rows[0]), (BACKWARD, rows[-1])):
        assert far.connect().ok(SCAN, [space(2), space(3)], count=1, flags=flags).cells[:2] == [row, NEW]
    assert far.stored(2, space(2)) == rows[:2] + rows[-2:]


@pytest.mark.parametrize("flags", [0, BACKWARD])
def test_each_request_of_a_scan_resolves_one_piece(
    far: Seated, monkeypatch: pytest.MonkeyPatch, flags: int
) -> None:
    """Otherwise the first request after a large deletion would have to resolve all of it, and would expire."""
    rows, client = [key(number, 2) for number in range(20)], far.connect()
    client.commit(dict.fromkeys(rows, OLD))
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    far.node(2).lock_server.shared.recovery.check_flushed = lambda replica: None
    flushed(client, dict.fromkeys(rows) | dict.fromkeys(rows[8:10], NEW)).commit({})
    span, pages = [space(2), space(3)], []
    while (answer := client.ok(SCAN, span, flags=flags)).flags & MORE:
        span[bool(flags)] = answer.cells[-1]
        pages.append(sorted(answer.cells[:-1:2]))
    assert sorted(pages) == [[]] * 9 + [rows[8:10]]
    assert not answer.cells


def test_a_scan_of_many_spans_resolves_them_together_and_nothing_between(far: Seated) -> None:
    """With a log entry for each span, ANALYZE after a large deletion would take minutes."""
    rows = [key(number, 2) for number in range(40)]
    far.node(2).lock_server.shared.recovery.check_flushed = lambda replica: None
    flushed(flushed(far.connect(), dict.fromkeys(rows[:20], NEW)), dict.fromkeys(rows[20:], NEW)).commit({})
    answer = far.connect().ok(SCAN, rows[::2])
    wanted = [row for at, row in enumerate(rows) if at % 4 < 2]
    assert answer.cells[: 2 * len(wanted) : 2] == far.stored(2, space(2)) == wanted


def test_resolution_in_the_background_rests_in_proportion_to_its_work(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    rows, recovery = [key(number, 2) for number in range(4)], far.node(2).lock_server.shared.recovery
    check, recovery.check_flushed = recovery.check_flushed, lambda replica: None
    flushed(far.connect(), dict.fromkeys(rows, NEW)).commit({})
    far.fate = lambda message: HOLD if message.verb == Verb.COPY else PASS
    (intents,) = far.replica(2, C).intents.flushed.values()
    intents.commit_us = far.replica(2, C).applied_us
    far.soon(2, partial(check, far.replica(2, C)))
    far.run_for(0.3)
    far.let_all_pass()
    far.run_for(0.4)
    assert far.stored(2, space(2)) == rows[:2]
    far.run_for(0.4)
    assert far.stored(2, space(2)) == rows


def test_only_a_run_of_new_rows_keeps_a_range_from_being_sampled(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows, client = [key(number, 2) for number in range(60)], far.connect()
    client.commit(dict.fromkeys(rows[:40:2], OLD))
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 4)
    span = far.node(2).ports.store, far.replica(2, C), position_of(space(2)), position_of(space(3))
    flushed(client, dict.fromkeys(rows[:10:2]) | dict.fromkeys(rows[10:40:3], NEW))
    assert not has_run_of_new_rows(*span)
    flushed(client, dict.fromkeys(rows[40:], NEW))
    assert has_run_of_new_rows(*span)


def test_a_backup_passes_an_open_transaction_and_waits_for_a_committed_one(far: Seated) -> None:
    def close_at(at_us: int) -> int:
        for index, row in ((1, A), (3, CEILING_KEY)):
            far.soon(index, partial(far.replica(index, row).advance, at_us, lambda error: None))
        far.until(lambda: far.replica(1, A).has_reached(at_us))
        return at_us

    client = flushed(far.connect(), {A: NEW})
    before = close_at(client.moment() + 10_000_000)
    far.until(lambda: counts(far.replica(1, A), before))
    far.node(1).lock_server.shared.recovery.check_flushed = lambda replica: None
    after = close_at(client.commit({}))
    assert after > before
    assert not counts(far.replica(1, A), after)


def test_flushed_writes_allow_no_write_skew() -> None:
    many = many_ranges()
    first = flushed(reader_of(many.at(0), C, A), {A: NEW})
    second = flushed(reader_of(many.at(4), A, C), {C: NEW})
    number = held_commit(many, first, {})
    other = ask_commit(second, {})
    many.run_for(0.1)
    many.let_in()
    assert (first.wait(number).status, second.wait(other).status) == (OK, UNSERIALIZABLE)
    # The check passes its own intents, but not those of a commit since its snapshot.
    outdated = reader_of(many, A, B)
    flushed(reader_of(many, A, A), {A: OLD}).commit({})
    assert outdated.wait(ask_commit(outdated, {B: NEW})).status == UNSERIALIZABLE
