"""Transactions that lock all their ranges at once, and the leases of both kinds, scripted message by message.

If this fails, a wide transaction takes place by half or on stale rows, two wait for each other, or a coordinator loses
its locks while it lives, or keeps them when it doesn't. ``tests/sim/planted/test_commit.py`` shows that these can fail.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.virtual_ring import HOLD, LOSE, PASS, Message, Ring, as_int
from tests.replication.ranges.transactions import test_commands as commands
from tests.replication.ranges.transactions.bank import (
    CENTS,
    CHAIN,
    OF_LOGS,
    TRANSFER,
    cents,
    go_on,
    hold_answers,
    leaders,
    make_bank,
    payments,
    replica,
)

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.raft.leadership import Leadership
from ourodb.errors import WriteTimeout
from ourodb.replication.ranges.transactions.parallel import Attempt
from ourodb.replication.ranges.write_messages import Lock, Prepare, Resolve, decode_write
from ourodb.server.admin import bodies
from ourodb.server.admin.ranges import split

WIDE = CHAIN
"""Over three ranges, which go in parallel here; ``TRANSFER`` has two."""
AUDIT = "BEGIN TRANSACTION SELECT cents FROM bank.accounts WHERE id IN (5, 15, 25); COMMIT TRANSACTION"
OVERWRITE = "UPDATE bank.accounts SET cents = 7 WHERE id = 15"


def make_ring(patch: pytest.MonkeyPatch) -> Ring:
    """The lowest range commits, as for a gateway that leads none."""
    patch.setattr(limits, "CHAIN_RANGES_MAX", 2)
    patch.setattr(Attempt, "_committer", lambda self: self._first)
    ring = make_bank()
    for at in range(3):
        ring.node(at).peers.gathers_ms = 0
    return ring


@pytest.fixture
def ring(monkeypatch: pytest.MonkeyPatch) -> Ring:
    return make_ring(monkeypatch)


def carries(message: Message, kind: type) -> bool:
    if message.verb != Verb.RANGE_WRITE or message.is_reply:
        return False
    return any(isinstance(item, kind) for item in decode_write(message.body).items)


def hold(ring: Ring, is_held: Callable[[Message], bool]) -> None:
    ring.fate = lambda message: HOLD if is_held(message) else PASS


def balances(ring: Ring, at: int) -> list[int | None]:
    return [as_int(row[0]) for row in ring.done(at, "SELECT cents FROM bank.accounts").rows]


def is_clean(ring: Ring) -> bool:
    """Whether no leader has a lock, an intent or a record."""
    nodes = [ring.node(machine.index) for machine in ring.machines if machine.is_ready]
    replicas = [each for node in nodes for each in node.range_store.replicas.values() if each.leads]
    return not any(each.locks or each.intents.records for each in replicas)


def test_the_commit_waits_for_each_vote(ring: Ring) -> None:
    """The second leader dies with its intent, which no other replica has."""
    first, second, third = leaders(ring)
    ring.fate = lambda message: LOSE if message.sender == second and message.verb == Verb.COPY else PASS
    paid = ring.ask(third, WIDE)
    ring.run_for(0.1)
    ring.machines[second].kill()
    assert ring.reply(paid).error is None
    assert balances(ring, first) == [CENTS - 2, CENTS + 1, CENTS + 1]


@pytest.mark.parametrize("number", [1, 2])
def test_intents_find_the_record_in_a_later_range(number: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The gateway commits in the range that it leads, and dies before it has resolved anything."""
    monkeypatch.setattr(limits, "CHAIN_RANGES_MAX", 2)
    ring = make_bank()
    led = leaders(ring)
    ring.fate = lambda message: LOSE if carries(message, Resolve) else PASS
    ring.done(led[number], WIDE)
    assert replica(ring, led[number], number).intents.records
    ring.machines[led[number]].kill()
    assert payments(ring, led[0]) == 1
    assert ring.world.run_until(lambda: is_clean(ring), 10)


def test_the_gateway_forwards_votes_that_were_lost(ring: Ring) -> None:
    first, second, third = leaders(ring)
    ring.fate = lambda message: LOSE if message[:3] == (second, first, Verb.NOTICES) else PASS
    paid = ring.ask(third, WIDE)
    assert ring.world.run_until(lambda: paid.is_kept, 0.2)
    assert payments(ring, first) == 1


def test_a_prepare_without_an_answer_may_have_voted(ring: Ring) -> None:
    """The gateway loses its connection to the second leader after the commit, and before it hears of that."""
    first, second, third = leaders(ring)
    records = replica(ring, first, 0).intents.records
    intents = replica(ring, second, 1).intents.by_position
    hold(ring, lambda message: message.verb == Verb.RANGE_WRITE and message.sender != third and bool(intents))
    paid = ring.ask(third, WIDE)
    assert ring.world.run_until(lambda: bool(records), 1)
    ring.node(third).peers.lost(ring.id(second))
    ring.run_for(0.2)
    go_on(ring)
    assert ring.reply(paid).error is None
    assert balances(ring, first) == [CENTS - 2, CENTS + 1, CENTS + 1]


def test_a_lock_that_has_expired_is_not_taken_again(ring: Ring) -> None:
    first, second, third = leaders(ring)
    hold(ring, lambda message: message.receiver == second and carries(message, Prepare))
    paid = ring.ask(third, WIDE)
    assert ring.world.run_until(lambda: bool(ring.held), 1)
    (lock,) = replica(ring, second, 1).locks.tentative.values()
    lock.until_ms = 0
    ring.done(second, OVERWRITE)
    go_on(ring)
    assert ring.reply(paid).error is None
    assert balances(ring, first) == [CENTS - 2, 8, CENTS + 1]


def test_a_split_ends_the_grants_of_its_range(ring: Ring) -> None:
    """The first leader waits for a vote meanwhile, and its partition goes to the new range."""
    first, second, third = leaders(ring)
    hold(ring, lambda message: message.receiver == second and carries(message, Prepare))
    paid = ring.ask(third, WIDE)
    assert ring.world.run_until(lambda: bool(ring.held), 1)
    split(
        ring.node(first), bodies.Split(range=replica(ring, first, 0).range.id, at="3"), lambda outcome: None
    )
    assert ring.world.run_until(lambda: len(ring.node(first).view.ranges) == 4, 1)
    ring.done(first, "UPDATE bank.accounts SET cents = 7 WHERE id = 5")
    go_on(ring)
    assert ring.reply(paid).error is None
    assert balances(ring, first) == [5, CENTS + 1, CENTS + 1]


def test_a_deposed_leader_does_not_confirm_its_rows(ring: Ring) -> None:
    first, second, third = leaders(ring)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Leadership, "hears_majority", lambda self, now_ms: True)
        ring.fate = lambda message: LOSE if second in message[:2] and message.verb in OF_LOGS else PASS
        assert ring.world.run_until(lambda: any(replica(ring, at, 1).leads for at in (first, third)), 30)
        ring.done(first if replica(ring, first, 1).leads else third, OVERWRITE)
        audit = ring.ask(second, AUDIT)
        ring.run_for(0.3)
    go_on(ring)
    assert [as_int(row[0]) for row in ring.reply(audit).rows] == [CENTS, 7, CENTS]


def test_the_commit_is_later_than_what_it_has_read(ring: Ring) -> None:
    """The clock of the second leader is ahead."""
    first, second, third = leaders(ring)
    ring.machines[second].jump(300_000)
    ring.done(second, OVERWRITE)
    ring.done(third, WIDE)
    assert cents(ring, first, 15) == 8


def test_transactions_that_hold_each_others_ranges_take_turns(ring: Ring) -> None:
    hold(ring, lambda message: carries(message, Lock))
    paid = [ring.ask(at, WIDE) for at in range(3)]
    ring.run_for(0.05)
    go_on(ring)
    assert ring.world.run_until(lambda: all(each.is_kept for each in paid), 0.3)
    assert balances(ring, 0) == [CENTS - 6, CENTS + 3, CENTS + 3]


def test_batches_and_transactions_have_one_order_in_all_ranges(ring: Ring) -> None:
    """A batch reads nothing, and gets its locks while earlier entries are in flight."""
    ring.machines[leaders(ring)[1]].jump(300_000)
    change = "UPDATE bank.accounts SET cents {} WHERE id IN (5, 15, 25);"
    asked, audits = [], []
    for number in range(12):
        asked.append(ring.ask(number % 3, f"BEGIN BATCH {change.format(f'= {number}00')} APPLY BATCH"))
        asked.append(ring.ask(number % 2, f"BEGIN TRANSACTION {change.format('+= 1')} COMMIT TRANSACTION"))
        audits.append(ring.ask(2, AUDIT))
        ring.run_for(0.002 * number)
    assert [ring.reply(each).error for each in asked] == [None] * len(asked)
    assert [len({row[0] for row in ring.reply(each).rows}) for each in audits] == [1] * len(audits)
    assert len(set(balances(ring, 0))) == 1


def test_a_chain_gives_way(ring: Ring) -> None:
    """It has the first range and wants the second, and a parallel transaction has it the other way round."""
    first, second, _ = leaders(ring)
    hold(ring, lambda message: message.verb == Verb.RANGE_WRITE)
    paid = [ring.ask(first, TRANSFER), ring.ask(second, WIDE)]
    ring.run_for(0.05)
    go_on(ring)
    assert ring.world.run_until(lambda: all(each.is_kept for each in paid), 0.3)
    assert balances(ring, 0) == [CENTS - 3, CENTS + 2, CENTS + 1]


def test_a_circle_through_a_plain_write_is_broken(ring: Ring) -> None:
    """The older transaction wants 16, behind a write of 15 and 16, which waits for the younger one."""
    first, second, third = leaders(ring)
    hold(ring, lambda message: carries(message, Lock))
    batch = "BEGIN BATCH UPDATE bank.accounts SET cents = 7 WHERE id IN (15, 16) APPLY BATCH"
    asked = []
    for at, text in (first, WIDE.replace("15", "16")), (second, WIDE), (third, batch):
        asked.append(ring.ask(at, text))
        ring.run_for(0.05)
    go_on(ring)
    assert ring.world.run_until(lambda: all(each.is_kept for each in asked), 0.3)
    assert balances(ring, 0) == [CENTS - 4, 8, 8, CENTS + 2]


def test_a_chain_that_gives_way_twice_gets_its_turn_by_age(ring: Ring) -> None:
    first, second, third = leaders(ring)
    hold(ring, lambda message: message[:2] == (second, first) and carries(message, Lock))
    paid = [ring.ask(second, WIDE)]
    ring.run_for(0.05)
    paid.append(ring.ask(third, TRANSFER))
    ring.run_for(0.3)
    assert sum(map(commands.is_onward, ring.seen)) == 2
    go_on(ring)
    assert [ring.reply(each).error for each in paid] == [None, None]
    assert balances(ring, 0) == [CENTS - 3, CENTS + 2, CENTS + 1]


@pytest.mark.parametrize("text", [TRANSFER, WIDE], ids=["chain", "parallel"])
def test_a_slow_transaction_keeps_its_locks_and_intents(ring: Ring, text: str) -> None:
    """A leader has its intent for three seconds, and a write waits for the first leader's lock."""
    first, second, third = leaders(ring)
    if text == WIDE:
        hold(ring, lambda message: message.receiver == second and carries(message, Prepare))
    else:
        hold_answers(ring, second, first)
    paid = ring.ask(third, text)
    ring.run_for(2.5)
    written = ring.ask(first, "UPDATE bank.accounts SET cents = 7 WHERE id = 5")
    ring.run_for(0.5)
    go_on(ring)
    assert (ring.reply(paid).error, ring.reply(written).error) == (None, None)
    assert balances(ring, first)[:2] == [7, CENTS + 1]


@pytest.mark.parametrize("fault", ["mute", "deaf"])
def test_a_gateway_that_is_cut_off_frees_its_locks(ring: Ring, fault: str) -> None:
    first, second, third = leaders(ring)
    hold_answers(ring, second, third)
    ring.ask(third, WIDE)
    ring.run_for(1)
    ring.fate = lambda message: LOSE if message[fault == "deaf"] == third else PASS
    written = ring.ask(first, "UPDATE bank.accounts SET cents = 7 WHERE id = 5 IF EXISTS")
    assert ring.world.run_until(lambda: written.is_kept, 2)
    assert written.value.error is None


def test_a_chain_does_not_keep_its_locks_for_a_silent_leader(ring: Ring) -> None:
    first, second, _ = leaders(ring)
    ring.fate = lambda message: LOSE if second in message[:2] else PASS
    ring.ask(first, TRANSFER)
    ring.run_for(0.05)
    ring.done(first, "UPDATE bank.accounts SET cents = 7 WHERE id = 5")


@pytest.mark.slow
@pytest.mark.parametrize(("victim", "messages"), [(0, 4), (1, 4), (2, 6)])
def test_each_node_dies_at_each_message(ring: Ring, victim: int, messages: int) -> None:
    """The third leader is the gateway."""
    for step in range(messages):
        led = leaders(ring)
        dead, other = led[victim], led[victim - 1]
        before, sent = payments(ring, other), []

        def fate(message: Message, dead: int = dead, step: int = step, sent: list[Message] = sent) -> str:
            if message.sender != dead or message.verb not in (Verb.RANGE_WRITE, Verb.NOTICES):
                return PASS
            sent.append(message)
            return LOSE if len(sent) > step else PASS

        ring.fate = fate
        paid = ring.ask(led[2], WIDE)
        assert ring.world.run_until(lambda step=step, sent=sent: len(sent) > step, 2), f"no message {step}"
        ring.machines[dead].kill()
        assert ring.world.run_until(lambda: is_clean(ring), 10), f"at message {step}"
        error = ring.reply(paid).error
        possible = (
            (1,) if error is None else (0, 1) if victim == 2 or isinstance(error, WriteTimeout) else (0,)
        )
        assert payments(ring, other) - before in possible, f"at message {step}: {error}"
        go_on(ring)
        ring.start(dead)
        assert ring.world.run_until(lambda: len(set(leaders(ring)) - {-1}) == 3, 60)


@pytest.mark.slow
def test_statements_mean_what_they_do_in_a_chain(ring: Ring, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CHAIN_RANGES_MAX", 1)
    ring.done(0, commands.HASHED)
    commands.test_a_transaction_over_two_keyspaces_and_all_ranges(ring)
    commands.test_intents_that_fit_no_entry_are_refused(ring)
    assert "out of bound" in str(ring.run(0, bad_index(ring)).error)
    assert ring.world.run_until(lambda: is_clean(ring), 2)
    assert not any(map(commands.is_onward, ring.seen))


def bad_index(ring: Ring) -> str:
    lists = commands.table(ring, "k int PRIMARY KEY, l list<int>", "bank")
    ring.done(0, f"UPDATE {lists} SET l = [1] WHERE k IN (5, 15)")
    return f"BEGIN TRANSACTION UPDATE {lists} SET l[1] = 2 WHERE k IN (5, 15); COMMIT TRANSACTION"


def test_a_table_that_is_truncated_before_the_commit(ring: Ring) -> None:
    first, second, third = leaders(ring)
    hold(ring, lambda message: message.receiver == first and carries(message, Prepare))
    written = ring.ask(
        third, "BEGIN BATCH UPDATE bank.accounts SET cents = 1 WHERE id IN (5, 15, 25) APPLY BATCH"
    )
    ring.run_for(0.05)
    ring.done(second, "TRUNCATE bank.accounts")
    go_on(ring)
    assert ring.reply(written).error is None
    assert balances(ring, first) == [1, 1, 1]


@pytest.mark.parametrize("others", [(), (5,), (25,), (5, 25)], ids=["alone", "last", "first", "parallel"])
def test_a_long_read_takes_time_slices_under_its_lock(
    ring: Ring, others: tuple[int, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A write of its first and its last row is right behind it."""
    second = leaders(ring)[1]
    rows = commands.table(ring, "k int, c int, v int, PRIMARY KEY (k, c)", "bank")
    ring.done(second, f"UPDATE {rows} SET v = 1 WHERE k = 15 AND c IN {tuple(range(40))}")
    monkeypatch.setattr(limits, "CHUNK_ROWS_MAX", 2)
    monkeypatch.setattr(limits, "SLICE_UNITS_MAX", 2)
    slicer = ring.node(second).slicer
    before = slicer.slices
    keys = ", ".join(map(str, (15, *others)))
    read = ring.ask(second, f"BEGIN TRANSACTION SELECT v FROM {rows} WHERE k IN ({keys}); COMMIT TRANSACTION")
    written = ring.ask(second, f"UPDATE {rows} SET v = 2 WHERE k = 15 AND c IN (0, 39)")
    values = [as_int(v) for (v,) in ring.reply(read).rows]
    assert values in ([1] * 40, [2, *[1] * 38, 2])
    assert slicer.slices - before >= 19
    assert ring.reply(written).error is None
    assert is_clean(ring)
