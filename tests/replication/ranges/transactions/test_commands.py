"""Commands that leaders evaluate for another node: every kind.

If this fails, a statement means something else at the leader than at the node that was asked, or a transaction that
meets a split, a change of the schema or a repeated message takes place by half, or twice.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import count

import msgspec
import pytest
from tests.harness.connections import Connection
from tests.harness.keyspaces import LEADERS, keyspace_cql
from tests.harness.virtual_ring import HOLD, PASS, TWICE, Message, Ring, as_int, everything_passes
from tests.replication.ranges.transactions.bank import CHAIN, is_onward, leaders, make_bank, payments

from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.client_messages import encode_query
from ourodb.cql.wire.codes import BATCH_UNLOGGED, FLAG_TRACING, QUERY, Consistency
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import FunctionFailure, InvalidRequest

HASHED = keyspace_cql("ks", 3, LEADERS)
TRUE, FALSE = b"\x01", b"\x00"
_numbers = count()


@pytest.fixture(scope="module")
def bank() -> Ring:
    ring = make_bank()
    ring.done(0, HASHED)
    return ring


@pytest.fixture
def ring(bank: Ring) -> Iterator[Ring]:
    # The steps that end the last transaction come after its answer.
    bank.run_for(0.1)
    bank.seen.clear()
    yield bank
    assert any(message.verb == Verb.RANGE_WRITE for message in bank.seen)


def table(ring: Ring, columns: str, keyspace: str = "ks") -> str:
    name = f"{keyspace}.t{next(_numbers)}"
    ring.done(0, f"CREATE TABLE {name} ({columns})")
    return name


def int_value(number: int) -> bytes:
    return number.to_bytes(4, "big")


def test_conditions_counters_and_lists_through_every_node(ring: Ring) -> None:
    rows = table(ring, "k int, c int, s int static, v int, l list<int>, PRIMARY KEY (k, c)")
    counts = table(ring, "k int, c int, n counter, PRIMARY KEY (k, c)")
    many = ", ".join(map(str, range(20)))
    for at in range(3):
        insert = f"INSERT INTO {rows} (k, c, v, l) VALUES (1, {at}, 7, [1, 2]) IF NOT EXISTS"
        assert ring.done(at, insert).rows == [[TRUE]]
        assert as_int(ring.done(at, insert).cell("v")) == 7
        # A refusal about static columns shows that the partition has a row.
        assert ring.done(at, f"UPDATE {rows} SET s = 1 WHERE k = 1 IF s = 5").rows == [[FALSE, None]]
        ring.done(at, f"UPDATE {rows} SET l[1] = 9 WHERE k = 1 AND c = {at}")
        assert ring.done(at, f"SELECT l FROM {rows} WHERE k = 1 AND c = {at}").rows[0][0][-1] == 9
        error = ring.run(at, f"UPDATE {rows} SET l[2] = 9 WHERE k = 1 AND c = {at}").error
        assert isinstance(error, InvalidRequest)
        assert "out of bound" in str(error)
        ring.done(at, f"UPDATE {counts} SET n = n + 2 WHERE k = 1 AND c = 0")
        ring.done(at, f"UPDATE {counts} SET n = n + 1 WHERE k IN (1, 2) AND c IN ({many})")
    assert as_int(ring.done(0, f"SELECT sum(n) FROM {counts}").rows[0][0]) == 3 * (2 + 40)


def test_batches_in_one_text_and_from_a_driver(ring: Ring) -> None:
    rows = table(ring, "k int, c int, v int, PRIMARY KEY (k, c)")
    insert = f"INSERT INTO {rows} (k, c, v) VALUES (?, ?, 1) IF NOT EXISTS"
    for at in range(3):
        values = [int_value(number) for row in range(12) for number in (at, row)]
        text = f"BEGIN BATCH {'; '.join([insert] * 12)} APPLY BATCH"
        assert ring.reply(ring.ask(at, text, values=values, is_prepared=True)).rows == [[TRUE]]
        assert len(ring.reply(ring.ask(at, text, values=values, is_prepared=True)).rows) == 12
        connection = Connection(ring, at)
        prepared = connection.prepare(insert)
        statements = [(prepared, [int_value(at), int_value(row)]) for row in (20, 21)]
        connection.batch(*statements, (insert.replace("?, ?", f"{at}, 22"), []))
    assert as_int(ring.done(0, f"SELECT count(*) FROM {rows}").rows[0][0]) == 3 * 15


@pytest.mark.parametrize(
    "text",
    [
        "INSERT INTO {t} (k, v) VALUES (uuid(), 1) IF NOT EXISTS",
        "BEGIN TRANSACTION INSERT INTO {t} (k, v) VALUES (now(), 1); COMMIT TRANSACTION",
        "BEGIN TRANSACTION INSERT INTO {t} (k, v) VALUES (uuid(), null); COMMIT TRANSACTION",
        "BEGIN TRANSACTION UPDATE {t} SET v = 1 WHERE k IN (uuid()); COMMIT TRANSACTION",
    ],
)
def test_a_key_that_is_drawn_is_written_where_it_is_found(ring: Ring, text: str) -> None:
    rows = table(ring, "k uuid PRIMARY KEY, v int")
    for number in range(6):
        ring.done(number % 3, text.format(t=rows))
    keys = [key for (key,) in ring.done(0, f"SELECT k FROM {rows}").rows]
    assert len(keys) == 6
    for key in keys:
        assert ring.reply(ring.ask(1, f"SELECT k FROM {rows} WHERE k = ?", values=[key])).rows == [[key]]


def test_errors_of_the_evaluation_keep_their_class(ring: Ring) -> None:
    for at in range(3):
        text = f"UPDATE bank.accounts SET cents = 1 / (int) ? WHERE id = {5 + 10 * at} IF EXISTS"
        for gateway in range(3):
            error = ring.reply(ring.ask(gateway, text, values=[int_value(0)])).error
            assert isinstance(error, FunctionFailure), error


class Doubling:
    """Every function returns twice its argument. Implements ``Functions``."""

    def call(self, keyspace: str, question: bytes, done: Callable[[bytes], None]) -> None:
        _, calls = msgspec.msgpack.decode(question)
        done(msgspec.msgpack.encode([(int_value(2 * int.from_bytes(rows[0][0])), None) for _, rows in calls]))


def test_leaders_get_the_results_of_functions_of_users(ring: Ring) -> None:
    """Only the gateway has a process that runs them."""
    rows = table(ring, "k int PRIMARY KEY, v int", "bank")
    ring.node(0).processor.functions._functions = Doubling()
    ring.done(
        0,
        "CREATE FUNCTION IF NOT EXISTS bank.twice (n int) RETURNS NULL ON NULL INPUT RETURNS int"
        " LANGUAGE python AS $$ return 2 * n $$",
    )
    for key in (5, 15, 25):
        insert = f"INSERT INTO {rows} (k, v) VALUES ({key}, bank.twice({key})) IF NOT EXISTS"
        assert ring.done(0, insert).rows == [[TRUE]]
    assert [as_int(v) for (v,) in ring.done(1, f"SELECT v FROM {rows}").rows] == [10, 30, 50]


def test_a_transaction_over_two_keyspaces_and_all_ranges(ring: Ring) -> None:
    rows = table(ring, "k int PRIMARY KEY, v int")
    before = payments(ring, 0)
    inserts = "".join(f"INSERT INTO {rows} (k, v) VALUES ({key}, a.cents);" for key in range(20))
    let = "LET a = (SELECT cents FROM bank.accounts WHERE id = 25);"
    ring.done(1, CHAIN.replace("BEGIN TRANSACTION", f"BEGIN TRANSACTION {let} {inserts}"))
    assert payments(ring, 2) == before + 1
    assert [as_int(v) for (v,) in ring.done(2, f"SELECT v FROM {rows}").rows] == [100 + before] * 20


@pytest.mark.parametrize(
    "text",
    [
        "UPDATE {t} SET l[0] = 1 WHERE k IN ()",
        "BEGIN TRANSACTION SELECT l FROM {t} WHERE k IN (); COMMIT TRANSACTION",
        "BEGIN TRANSACTION DELETE FROM {t} WHERE k IN (); COMMIT TRANSACTION",
    ],
)
def test_a_command_about_no_partition_does_nothing(bank: Ring, text: str) -> None:
    rows = table(bank, "k int PRIMARY KEY, l list<int>")
    assert bank.done(1, text.format(t=rows)).rows == []


@pytest.mark.parametrize("receiver", [1, 2])
def test_a_command_that_arrives_again_changes_nothing(bank: Ring, receiver: int) -> None:
    """Once right behind the first copy, and once after the transaction has ended."""
    chain, before = leaders(bank), payments(bank, 0)

    def fate(message: Message) -> str:
        if message.receiver == chain[receiver] and is_onward(message) and not bank.held:
            return HOLD
        return PASS

    bank.fate = fate
    paid = bank.ask(chain[0], CHAIN)
    assert bank.world.run_until(lambda: bool(bank.held), 1)
    bank.fate, again = everything_passes, list(bank.held)
    bank.let_in()
    assert bank.reply(paid).error is None
    bank.run_for(0.5)
    bank.held = again
    bank.let_in()
    bank.run_for(0.1)
    assert not any(each.intents.by_position for each in bank.node(chain[2]).range_store.replicas.values())
    fates = iter([TWICE])
    bank.fate = lambda message: (
        next(fates, PASS) if message.receiver == chain[receiver] and is_onward(message) else PASS
    )
    bank.done(chain[0], CHAIN)
    bank.rest()
    assert payments(bank, 0) == before + 2


def test_a_table_that_is_truncated_before_the_commit(bank: Ring) -> None:
    """The intent is about rows that are gone by then: the transaction begins anew."""
    first, second, third = leaders(bank)[:3]
    rows = table(bank, "k int PRIMARY KEY, v int", "bank")
    bank.fate = lambda message: (
        HOLD if message[:4] == (second, first, Verb.RANGE_WRITE, True) and not bank.held else PASS
    )
    inserts = "".join(f"INSERT INTO {rows} (k, v) VALUES ({key}, 1);" for key in (6, 16))
    written = bank.ask(third, f"BEGIN TRANSACTION {inserts} COMMIT TRANSACTION")
    assert bank.world.run_until(lambda: bool(bank.held), 1)
    bank.done(second, f"TRUNCATE {rows}")
    bank.let_all_pass()
    assert bank.reply(written).error is None
    assert len(bank.done(first, f"SELECT k FROM {rows}").rows) == 2


@pytest.mark.slow
def test_a_gateway_that_has_missed_a_new_column(bank: Ring) -> None:
    """The leader's rows would have more columns than the gateway tells its client of."""
    rows = table(bank, "k int PRIMARY KEY, v int", "bank")
    late = next(index for index in range(3) if not bank.node(index).metadata.leads)
    key = 5 + 10 * next(number for number, leader in enumerate(leaders(bank)[:3]) if leader != late)
    other = (late + 1) % 3
    bank.lagging = {late}
    bank.done(other, f"ALTER TABLE {rows} ADD a int")
    bank.done(other, f"INSERT INTO {rows} (k, a, v) VALUES ({key}, 1, 2)")
    read = bank.ask(late, f"BEGIN TRANSACTION SELECT * FROM {rows} WHERE k = {key}; COMMIT TRANSACTION")
    bank.run_for(0.3)
    bank.lagging.clear()
    reply = bank.reply(read)
    assert (as_int(reply.cell("a")), as_int(reply.cell("v"))) == (1, 2)


def test_a_trace_names_each_range_and_the_partition_that_was_held(bank: Ring) -> None:
    first, second, third = leaders(bank)[:3]
    bank.fate = lambda message: HOLD if is_onward(message) and not bank.held else PASS
    holder = bank.ask(first, CHAIN)
    assert bank.world.run_until(lambda: bool(bank.held), 1)
    connection = Connection(bank, third)
    traced = connection._start(
        QUERY, encode_query(4, CHAIN, QueryParameters(Consistency.QUORUM, False, [])), FLAG_TRACING
    )
    bank.run_for(0.1)
    bank.let_all_pass()
    assert bank.reply(holder).error is None
    assert bank.world.run_until(lambda: traced.is_kept, 2)
    bank.run_for(0.5)
    notes = [note.decode() for (note,) in bank.done(second, "SELECT activity FROM system_traces.events").rows]
    assert sum("changed rows" in note for note in notes) == 3
    assert any(note.startswith("Waited") and "accounts id = 5" in note for note in notes)


def test_intents_that_fit_no_entry_are_refused(ring: Ring) -> None:
    """Each intent repeats the key of the first partition."""
    name = f"keys{next(_numbers)}"
    sharded = " AND sharding = {'by': 'key', 'key': 'text', 'at': ['m']}"
    ring.done(0, HASHED.replace(" ks ", f" {name} ") + sharded)
    t = table(ring, "id text PRIMARY KEY, v int", name)
    ring.done(0, f"INSERT INTO {t} (id, v) VALUES ('z', 1)")
    inserts = "".join(f"INSERT INTO {t} (id, v) VALUES ('z{number}', 1);" for number in range(100))
    batch = f"BEGIN BATCH INSERT INTO {t} (id, v) VALUES (?, 1); {inserts} APPLY BATCH"
    for gateway in range(3):
        error = ring.reply(ring.ask(gateway, batch, values=[b"a" * 60_000])).error
        assert isinstance(error, InvalidRequest)
        assert "bytes at once" in str(error)
    ring.done(0, f"UPDATE {t} SET v = 2 WHERE id = 'z1' IF v = null")
    assert len(ring.done(0, f"SELECT id FROM {t}").rows) == 2


def test_a_command_whose_keyspace_is_dropped_says_so(bank: Ring) -> None:
    bank.done(0, HASHED.replace(" ks ", " dropped "))
    t = table(bank, "id int PRIMARY KEY, v int", "dropped")
    bank.done(0, f"INSERT INTO {t} (id, v) VALUES (1, 1)")
    bank.fate = lambda message: HOLD if message.verb == Verb.RANGE_WRITE and not message.is_reply else PASS
    asked = [bank.ask(gateway, f"UPDATE {t} SET v = 2 WHERE id = 1 IF v = 0") for gateway in range(3)]
    bank.run_for(0.02)
    waiting = [one for one in asked if not one.is_kept]
    assert waiting
    bank.done(0, "DROP KEYSPACE dropped")
    bank.let_all_pass()
    for one in waiting:
        assert isinstance(bank.reply(one).error, InvalidRequest)


def test_rows_expire_by_the_time_that_the_client_sends(ring: Ring) -> None:
    """Also where that differs from the node's clock by a second only."""
    t = table(ring, "id int PRIMARY KEY, v int")
    clock = ring.node(0).ports.clock
    ring.run_for(1.3 - clock.wall_us() % 1_000_000 / 1e6)
    ring.done(0, f"INSERT INTO {t} (id, v) VALUES (1, 1) USING TTL 1")
    text, now_s = f"DELETE FROM {t} WHERE id = 1 IF v = 1", clock.wall_us() // 1_000_000
    for sent_s, applied in ((now_s + 1, FALSE), (now_s, TRUE)):
        parameters = QueryParameters(Consistency.QUORUM, False, [], now_s=sent_s)
        assert Connection(ring, 0, 5).ask(QUERY, encode_query(5, text, parameters)).rows[0][0] == applied


@pytest.mark.slow
def test_an_unlogged_batch_with_list_indexes_is_limited_by_partition(ring: Ring) -> None:
    t = table(ring, "k int PRIMARY KEY, l list<blob>")
    connection = Connection(ring)
    update = connection.prepare(f"UPDATE {t} SET l[0] = ? WHERE k = ?")
    for key in range(4):
        ring.done(0, f"INSERT INTO {t} (k, l) VALUES ({key}, [0x00])")
    statements = [(update, [b"x" * 900_000, int_value(key)]) for key in range(4)]
    counts = ring.node(0).transactions.counts
    refused = counts.refused
    assert isinstance(connection.batch(*statements), InvalidRequest)
    assert counts.refused == refused + 1, "a logged one is a transaction"
    assert not isinstance(connection.batch(*statements, kind=BATCH_UNLOGGED), Exception)
    for key in range(4):
        assert len(ring.done(0, f"SELECT l FROM {t} WHERE k = {key}").cell("l")) > 900_000


@pytest.mark.parametrize("node", [0, 1])
def test_list_indexes_with_in_or_in_one_text_are_limited_by_partition(ring: Ring, node: int) -> None:
    t = table(ring, "k int PRIMARY KEY, l list<blob>")
    drawn = table(ring, "k uuid PRIMARY KEY")
    connection = Connection(ring, node)
    for key in range(4):
        ring.done(0, f"INSERT INTO {t} (k, l) VALUES ({key}, [0x00])")

    def run(text: str, *values: bytes) -> list[int]:
        assert not isinstance(connection.execute(connection.prepare(text), list(values)), Exception)
        return [len(ring.done(0, f"SELECT l FROM {t} WHERE k = {key}").cell("l")) // 1000 for key in range(4)]

    assert run(f"UPDATE {t} SET l[0] = ? WHERE k IN (0, 1, 2, 3)", b"x" * 900_000) == [900] * 4
    updates = "".join(f"UPDATE {t} SET l[0] = ? WHERE k = {key};" for key in range(4))
    batch = f"BEGIN UNLOGGED BATCH INSERT INTO {drawn} (k) VALUES (uuid()); {updates} APPLY BATCH"
    assert run(batch, *[b"y" * 800_000] * 4) == [800] * 4
    assert len(ring.done(0, f"SELECT k FROM {drawn}").rows) == 1
    refused = connection.execute(
        connection.prepare(f"UPDATE {t} SET l[0] = ? WHERE k IN (0, 1)"), [b"z" * 3_200_000]
    )
    assert "bytes at once" in str(refused)


def test_the_time_to_commit_counts_conditions(bank: Ring) -> None:
    t = table(bank, "k int PRIMARY KEY")
    bank.run_for(0.1)
    loads = [bank.node(index).range_store.loads for index in range(3)]
    for one in loads:
        one.commit_ms = 0
    bank.done(0, f"INSERT INTO {t} (k) VALUES (1) IF NOT EXISTS")
    assert any(one.commit_ms for one in loads)
