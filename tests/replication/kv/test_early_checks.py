"""Early checks of large read sets. If this fails, a serializable commit stalls readers, or misses a change."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.seated import Client, Seated, key
from tests.harness.virtual_ring import HOLD, PASS, Message, everything_passes
from tests.replication.kv.locking import (
    BORDER,
    NEW,
    OLD,
    UPHEAVALS,
    A,
    C,
    ask_commit,
    far_ranges,
    flushed,
    has_step,
    holder,
    is_clean,
    many_ranges,
    silence,
    waits,
)

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    EARLY,
    GET,
    OK,
    READ_SET,
    UNLOCK,
    UNSERIALIZABLE,
)
from ourodb.replication.kv.messages.read_messages import Scan, decode_question
from ourodb.storage.records.pieces import position_of

pytestmark = pytest.mark.slow

PAGE_KEYS = 4
ROWS = [key(number) for number in range(4_960, 5_040, 2)]
"""Five pages in each of two ranges."""
READ = [ROWS[0], key(5_040)]
BESIDE = [key(4_959), key(5_040), key(5_010, in_space=2)]


def filled(ring: Seated, patch: pytest.MonkeyPatch) -> Seated:
    patch.setattr(limits, "GATEWAY_SCAN_KEYS_MAX", PAGE_KEYS)
    ring.connect().commit(dict.fromkeys(ROWS, OLD))
    ring.until(lambda: is_clean(ring))
    return ring


@pytest.fixture
def far(monkeypatch: pytest.MonkeyPatch) -> Seated:
    return filled(far_ranges(), monkeypatch)


def check_in(message: Message) -> Scan | None:
    if message.verb != Verb.SEAT_READ or message.is_reply:
        return None
    item = decode_question(message.body).item
    return item if isinstance(item, Scan) and item.checker else None


class Job:
    """Has read ``READ``, and holds A. Others have since written around that span, so its ranges can't skip a scan."""

    def __init__(self, ring: Seated) -> None:
        self.ring, self.client = ring, holder(ring, A)
        self.moment = self.client.moment()
        self.write_beside()

    def write_beside(self) -> None:
        self.ring.connect().commit(dict.fromkeys(BESIDE, NEW))

    def ask_early(self) -> int:
        return self.client.send(READ_SET, READ, moment=self.moment, flags=EARLY)

    def check_early(self) -> int:
        return self.client.wait(self.ask_early()).status

    def commit(self) -> tuple[int, int]:
        """Return the commit's status, and the number of its check's requests to other nodes."""
        checks: list[Message] = []

        def count(message: Message) -> str:
            checks.extend([message] if check_in(message) else [])
            return PASS

        self.ring.fate = count
        self.client.send(READ_SET, READ, moment=self.moment)
        return self.client.wait(ask_commit(self.client, {A: NEW})).status, len(checks)


@pytest.mark.parametrize("make", [far_ranges, many_ranges])
def test_the_decisive_check_takes_one_request_for_each_range(
    monkeypatch: pytest.MonkeyPatch, make: Callable[[], Seated]
) -> None:
    job = Job(filled(make(), monkeypatch))
    assert job.check_early() == OK
    job.write_beside()
    assert job.commit() == (OK, 2)
    assert Job(job.ring).commit()[1] > len(ROWS) // 2 // PAGE_KEYS


def test_a_flushed_writer_skips_its_own_intents_and_readers_pass_them(far: Seated) -> None:
    job = Job(far)
    flushed(job.client, {ROWS[1]: NEW, ROWS[-1]: NEW})
    far.fate = lambda message: HOLD if check_in(message) else PASS
    number = job.ask_early()
    far.until(lambda: far.held)
    assert far.connect().get(A, ROWS[1]) == [OLD, OLD]
    far.let_all_pass()
    assert job.client.wait(number).status == OK
    assert job.commit() == (OK, 2)


CHANGES = {
    "update": {ROWS[0]: NEW},
    "deletion": {ROWS[-1]: None},
    "insertion": {key(5_039): NEW},
    "insertion behind a page": {ROWS[PAGE_KEYS - 1] + b"\0": NEW},
    "two ranges": {ROWS[3]: NEW, key(5_010, in_space=2): NEW},
}


@pytest.mark.parametrize("name", CHANGES)
def test_a_change_after_the_early_check_fails_the_commit(far: Seated, name: str) -> None:
    job = Job(far)
    assert job.check_early() == OK
    far.connect().commit(CHANGES[name])
    assert job.commit()[0] == UNSERIALIZABLE


def test_an_intent_that_aborts_does_not_fail_the_early_check(far: Seated) -> None:
    job, other = Job(far), holder(far, ROWS[-1])
    far.fate = lambda message: HOLD if has_step(message, steps.COMMIT) else PASS
    ask_commit(other, {ROWS[-1]: NEW})
    far.until(lambda: far.held)
    assert job.check_early() == OK
    far.held.clear()
    far.fate = everything_passes
    silence(far, C, 2)
    assert job.commit()[0] == OK


def test_an_earlier_change_fails_the_early_check(far: Seated) -> None:
    job = Job(far)
    far.connect().commit({ROWS[-1]: NEW})
    assert job.check_early() == UNSERIALIZABLE


def test_flushed_writes_that_commit_after_the_early_check_fail_the_commit(far: Seated) -> None:
    job, other = Job(far), flushed(far.connect(), {ROWS[-1]: NEW})
    assert job.check_early() == OK
    other.commit({})
    assert job.commit()[0] == UNSERIALIZABLE


@pytest.mark.parametrize("changes", [False, True])
@pytest.mark.parametrize("name", ["split", "merge", "move", "restart"])
def test_the_check_stays_exact_through(far: Seated, name: str, changes: bool) -> None:
    job = Job(far)
    assert job.check_early() == OK
    UPHEAVALS[name](far)
    if changes:
        far.connect().commit({ROWS[-1]: NEW})
    assert job.commit()[0] == (UNSERIALIZABLE if changes else OK)


def test_a_leader_that_comes_during_the_early_check_scans_before_the_commit(far: Seated) -> None:
    job = Job(far)
    far.fate = lambda message: (
        HOLD if (item := check_in(message)) and item.start < position_of(BORDER) else PASS
    )
    number = job.ask_early()
    far.run_for(0.5)
    far.lead(C, 3)
    far.let_all_pass()
    assert job.client.wait(number).status == OK
    assert job.commit() == (OK, 2)


def test_a_rollback_cancels_the_early_check(far: Seated) -> None:
    job = Job(far)
    far.fate = lambda message: HOLD if check_in(message) else PASS
    number = job.ask_early()
    far.until(lambda: far.held)
    job.client.send(UNLOCK)
    holder(far, A)
    far.let_in()
    assert waits(far, job.client, number)
    assert not far.held


def slow_commit(patch: pytest.MonkeyPatch, is_flushed: bool) -> tuple[Seated, Client, int]:
    """Return a ring, and a read that waits for another server's commit, whose check takes a page each second."""
    ring = filled(many_ranges(), patch)
    patch.setattr(limits, "GATEWAY_READ_MS_MAX", limits.READ_TIMEOUT_MS + 1_000)
    patch.setattr(limits, "GATEWAY_SCAN_KEYS_MAX", 1)
    job = Job(ring.at(0))
    if is_flushed:
        flushed(job.client, {A: NEW, key(3): NEW})
    ring.fate = lambda message: HOLD if check_in(message) else PASS
    job.client.send(READ_SET, READ, moment=job.moment)
    ask_commit(job.client, {} if is_flushed else {A: NEW})
    ring.until(lambda: ring.held)
    reader = ring.at(4).connect()
    return ring, reader, reader.send(GET, [A])


@pytest.mark.parametrize("is_flushed", [False, True])
def test_a_read_waits_for_as_long_as_a_commit_goes_on(
    monkeypatch: pytest.MonkeyPatch, is_flushed: bool
) -> None:
    ring, reader, number = slow_commit(monkeypatch, is_flushed)
    pages = 0
    while waits(ring, reader, number, 1):
        pages += 1
        ring.let_in()
    assert (reader.answers[number].status, reader.answers[number].cells) == (OK, [NEW])
    assert pages >= len(ROWS) // 2


def test_a_read_that_its_client_has_given_up_waits_no_further(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the client's rollback would wait behind it, and its locks with that."""
    ring, reader, number = slow_commit(monkeypatch, is_flushed=False)
    reader.send(UNLOCK)
    while waits(ring, reader, number, 1):
        ring.let_in()
    assert reader.answers[number].status == ABORTED
