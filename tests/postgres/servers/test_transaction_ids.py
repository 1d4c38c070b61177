"""Transaction ids, snapshots and xmin over all servers. If this fails, an outbox loses rows."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.postgres.catalog.servers import value
from tests.postgres.servers.sessions import ended, serving_ring
from tests.postgres.tables.sessions import begun, outcome, run

from ourodb.client.key_client import KeyClient
from ourodb.postgres.xids import EPOCH
from ourodb.replication.kv.messages.protocol import XID_COUNTER, XID_COUNTER_KEY
from ourodb.testing.process import until

TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int)"
ASK = "SELECT txid_current()"
XMIN = "SELECT txid_snapshot_xmin(txid_current_snapshot())"
XMAX = "SELECT txid_snapshot_xmax(txid_current_snapshot())"
OWN = "SELECT count(*) FROM t WHERE xmin = pg_current_xact_id()::xid"
TRIGGER = """
    CREATE FUNCTION judge() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN ASSERT {}; RETURN NULL; END';
    CREATE TRIGGER judge AFTER INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION judge()
"""


def test_ids_rise_and_all_servers_know_their_outcomes(anywhere):
    assert anywhere.everywhere("SELECT pg_current_xact_id_if_assigned()") == [(None,)]
    ids = [value(session, f"BEGIN READ ONLY; SAVEPOINT s; {ASK}") for session in anywhere.all]
    assert ids == sorted(set(ids))
    assert value(anywhere.b, "ROLLBACK TO s; SELECT txid_current_if_assigned()") == ids[1]
    run(anywhere.a, "ROLLBACK")
    run(anywhere.c, "COMMIT")
    judged = f"SELECT txid_status(x), txid_visible_in_snapshot(x, txid_current_snapshot()) FROM unnest(ARRAY{ids}) x"
    for session in (anywhere.a, anywhere.c):
        assert run(session, judged) == [("aborted", True), ("in progress", False), ("committed", True)]
    holder = f"""SELECT pid FROM pg_stat_activity JOIN pg_locks USING (pid)
        WHERE backend_xid = '{ids[1]}'::xid8::xid AND transactionid = backend_xid"""
    assert value(anywhere.a, holder) == anywhere.b.get_backend_pid()
    assert anywhere.everywhere(f"SELECT txid_status({ids[2] + 10_000})") == "22023"
    run(anywhere.b, "COMMIT")
    left = value(anywhere.a, f"BEGIN; {ASK}")
    anywhere.a.close()
    until(lambda: value(anywhere.c, XMIN) > left)
    assert value(anywhere.c, f"SELECT txid_status({left})") == "aborted"


@pytest.mark.gate
def test_the_age_of_a_stored_id_is_the_same_on_all_servers(servers):
    first = value(servers.a, ASK)
    ages = f"SELECT age('{first}'::xid8::xid)"
    [(before,)] = servers.everywhere(ages)
    last = value(servers.b, ASK)
    assert 0 < before < servers.everywhere(ages)[0][0] == last + 1 - first
    assert value(servers.c, "SELECT age(pg_current_xact_id()::xid)") == 0


@pytest.mark.gate
def test_a_snapshot_names_exactly_the_rows_that_its_statement_sees(servers):
    run(servers.a, f"{TABLE}; CREATE TABLE outbox (writer bigint PRIMARY KEY DEFAULT txid_current())")
    loop = "DO 'BEGIN FOR n IN 1..20 LOOP {}; IF n % 5 = 0 THEN ROLLBACK; ELSE COMMIT; END IF; END LOOP; END'"
    send = "INSERT INTO outbox DEFAULT VALUES"
    steps = [send, send, f"INSERT INTO t VALUES (n); {send}", send, "INSERT INTO t VALUES (-n)"]
    writers = [begun(servers.on(at % 3), loop.format(step)) for at, step in enumerate(steps)]
    seen = []
    while not all(writer.done() for writer in writers):
        seen += run(servers.all[len(seen) % 3], "SELECT txid_current_snapshot(), count(*) FROM outbox")
    assert ended(*writers) == [-1] * 5
    for snapshot, count in set(seen):
        named = f"SELECT count(*) FROM outbox WHERE txid_visible_in_snapshot(writer, '{snapshot}')"
        assert value(servers.a, named) == count
    for part in (0, 1):
        bounds = [int(snapshot.split(":")[part]) for snapshot, _ in seen]
        assert bounds == sorted(bounds)


@pytest.mark.parametrize("mark", [ASK, XMAX + " - 1"])
@pytest.mark.parametrize("then", ["SELECT", ASK])
def test_xmin_waits_for_a_writer_that_has_not_asked(anywhere, mark, then):
    """A reader of serial numbers learns in this way whether a gap can still be filled."""
    run(anywhere.a, f"{TABLE}; {XMIN}")
    run(anywhere.a, "BEGIN; INSERT INTO t VALUES (5)")
    run(anywhere.b, "INSERT INTO t VALUES (6)")
    noted = value(anywhere.c, mark)
    run(anywhere.a, then)
    assert value(anywhere.c, XMIN) <= noted
    run(anywhere.b, "BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t")
    run(anywhere.a, "COMMIT")
    assert value(anywhere.b, XMIN) <= noted
    until(lambda: value(anywhere.c, XMIN) > noted)


@pytest.mark.gate("ours")
def test_a_serializable_reader_may_take_a_label(anywhere):
    run(anywhere.a, TABLE)
    run(anywhere.a, f"BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY; TABLE t; {ASK}")
    run(anywhere.b, "INSERT INTO t VALUES (1)")
    assert outcome(anywhere.a, "COMMIT") == -1


@pytest.mark.gate("ours-updated", "ours-savepoint", "ours-rewritten")
@pytest.mark.parametrize(
    ("before", "writes", "count"),
    [
        (f"{TABLE}; INSERT INTO t VALUES (1), (2)", "UPDATE t SET n = 1 WHERE id = 1", 1),
        (TABLE, "INSERT INTO t VALUES (1); SAVEPOINT s; INSERT INTO t VALUES (2)", 1),
        (f"{TABLE}; INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (2); CLUSTER t USING t_pkey", 1),
        ("SELECT", "CREATE TABLE t AS SELECT id, repeat('x', 900) FROM generate_series(1, 3000) id", 3000),
        ("CREATE TEMP TABLE t (id int)", "INSERT INTO t VALUES (1)", 1),
        (TABLE, "INSERT INTO t VALUES (1) RETURNING xmin", 1),
    ],
    ids=["updated", "savepoint", "rewritten", "loaded", "temporary", "shown"],
)
def test_xmin_finds_the_rows_from_before_and_after_the_id(anywhere, before, writes, count):
    run(anywhere.a, before)
    run(anywhere.a, f"BEGIN; {writes}")
    assert value(anywhere.a, OWN) == count
    count += run(anywhere.a, "INSERT INTO t VALUES (0)") - ("SAVEPOINT" in writes)
    assert value(anywhere.a, "SELECT count(*) FROM t WHERE age(xmin) = 0") == count
    xid = value(anywhere.a, "SELECT pg_current_xact_id()::xid")
    assert value(anywhere.a, f"COMMIT; SELECT count(*) FROM t WHERE xmin = '{xid}'") == count


@pytest.mark.gate("ours")
def test_a_returned_xmin_stays_valid_although_a_trigger_asks_later(anywhere):
    run(
        anywhere.a,
        f"""{TABLE}; CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM txid_current(); RETURN NULL; END';
        CREATE TRIGGER audit AFTER INSERT OR UPDATE ON t EXECUTE FUNCTION audit()""",
    )
    version = value(anywhere.a, "INSERT INTO t VALUES (1) RETURNING xmin")
    for session in anywhere.all * 2:
        ((version,),) = run(session, f"UPDATE t SET n = 1 WHERE xmin = '{version}' RETURNING xmin")


@pytest.mark.gate("ours-txid_current() > 0", "ours-NEW.xmin = pg_current_xact_id()::xid")
@pytest.mark.parametrize("audit", ["txid_current() > 0", "NEW.xmin = pg_current_xact_id()::xid"])
def test_xmins_from_before_and_after_a_trigger_asks_stay_valid(anywhere, audit):
    """An ORM saves several objects in one transaction, and keeps the xmin of each."""
    run(anywhere.a, f"{TABLE}; {TRIGGER.format(audit)}")
    run(anywhere.b, "BEGIN")
    first = run(anywhere.b, "INSERT INTO t VALUES (1), (2) RETURNING id, xmin")
    third = run(anywhere.b, "INSERT INTO t VALUES (3) RETURNING id, xmin")
    second = run(anywhere.b, f"UPDATE t SET n = 1 WHERE id = 2 AND xmin = '{first[1][1]}' RETURNING id, xmin")
    run(anywhere.b, "COMMIT")
    assert anywhere.everywhere("SELECT id, xmin FROM t ORDER BY id") == first[:1] + second + third


@pytest.mark.gate("ours")
def test_a_history_trigger_knows_the_rows_of_its_transaction(anywhere):
    """It looks for the old row's xmin between a snapshot's bounds."""
    is_own = "(OLD.xmin::text::bigint >= txid_snapshot_xmin(txid_current_snapshot()) % (1::bigint << 32))"
    run(anywhere.a, f"{TABLE}; INSERT INTO t VALUES (1, 0)")
    run(anywhere.a, TRIGGER.format(f"TG_OP = ''INSERT'' OR {is_own} = (NEW.n > 1)"))
    assert outcome(anywhere.b, "UPDATE t SET n = 1; UPDATE t SET n = 2") == 1


def test_a_history_trigger_knows_the_last_commit_of_another_server(anywhere):
    """It takes the snapshot first, as temporal_tables does. The writer's bound may be older than that commit's id."""
    lowest = "txid_snapshot_xmin(txid_current_snapshot()) % (1::bigint << 32)"
    run(anywhere.a, f"{TABLE}; INSERT INTO t VALUES (1, 0); CREATE TABLE other (); SELECT xmin FROM t")
    run(anywhere.a, TRIGGER.format(f"TG_OP = ''INSERT'' OR {lowest} > OLD.xmin::text::bigint"))
    for session in anywhere.all * 2:
        assert outcome(session, "INSERT INTO other DEFAULT VALUES; UPDATE t SET n = n + 1") == 1


def test_triggers_foreign_keys_and_upserts_know_their_own_rows(anywhere):
    run(
        anywhere.a,
        """CREATE TABLE t (id int PRIMARY KEY, n int REFERENCES t INITIALLY DEFERRED, was_own bool);
        CREATE FUNCTION judge() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN NEW.was_own = OLD.xmin = pg_current_xact_id()::xid; RETURN NEW; END';
        CREATE TRIGGER judge BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION judge(); INSERT INTO t VALUES (9)""",
    )
    judged = run(anywhere.b, "BEGIN; INSERT INTO t VALUES (1, 7); UPDATE t SET n = n RETURNING id, was_own")
    assert sorted(judged) == [(1, True), (9, False)]
    assert outcome(anywhere.b, "COMMIT") == "23503"
    run(anywhere.b, f"BEGIN ISOLATION LEVEL REPEATABLE READ; {ASK}")
    assert outcome(anywhere.b, "INSERT INTO t VALUES (1), (1) ON CONFLICT DO NOTHING") == 1
    assert (
        outcome(anywhere.b, "INSERT INTO t VALUES (2), (2) ON CONFLICT (id) DO UPDATE SET n = 9") == "21000"
    )


def test_the_feed_has_ids_that_snapshots_can_judge(servers):
    run(servers.a, f"{TABLE}; CREATE PUBLICATION p FOR TABLE t")
    run(servers.a, "SELECT pg_create_logical_replication_slot('judged', 'pgoutput', true)")
    before = value(servers.a, XMAX)
    run(servers.b, "INSERT INTO t VALUES (1)")
    changes = "pg_logical_slot_get_binary_changes('judged', NULL, NULL, 'proto_version', '1', 'publication_names', 'p')"
    xid = value(servers.a, f"SELECT DISTINCT xid FROM {changes}")
    run(servers.a, "SELECT pg_drop_replication_slot('judged')")
    assert before % EPOCH <= int(xid) < value(servers.c, XMAX) % EPOCH
    assert value(servers.c, "SELECT xmin FROM t") == xid


@pytest.fixture(scope="module")
def lone(postgres_programs):
    """All of its nodes serve, which is one. Its tests change its counter, and count its requests."""
    with serving_ring(nodes=1) as ring:
        ring.psql(TABLE, "INSERT INTO t VALUES (1, 0)")
        yield ring


def set_next_xid(session, low_half):
    """Move the counter into its next epoch."""
    run(session, ASK)
    socket, seat = (value(session, f"SHOW ourodb.{name}") for name in ("socket", "seat"))
    with closing(KeyClient(Path(socket), int(seat))) as store:
        first, next_xid, incarnation = XID_COUNTER.unpack(store.lock(XID_COUNTER_KEY))
        next_xid = (next_xid // EPOCH + 1) * EPOCH + low_half
        store.commit({XID_COUNTER_KEY: XID_COUNTER.pack(first, next_xid, incarnation)})


def test_only_a_transaction_that_asks_sends_more(lone, connect):
    session = connect(lone.postgres_url())

    def requests(returned):
        """The read first spares the update a request for the last commit's time. A slow run may add one."""
        update = f"UPDATE t SET n = n + 1 WHERE id = 1 RETURNING {returned}"
        return value(session, f"TABLE t; EXPLAIN (ANALYZE, FORMAT JSON) {update}")[0]["Store Requests"]

    assert requests("txid_current()") > 1
    before = value(session, XMAX)
    until(lambda: requests("n") == 1)
    assert value(session, XMAX) == before, "a commit has taken an id"
    run(session, "CREATE TABLE synced (); SELECT xmin FROM synced")
    before = value(session, XMAX)
    until(lambda: requests("n") == 1)
    assert value(session, XMAX) == before, "a commit has paid for another table's xmin"


def test_equal_ids_of_two_transactions_do_no_harm(lone, connect):
    session, other = connect(lone.postgres_url()), connect(lone.postgres_url())
    catalog = "SELECT xmin::text::bigint FROM pg_class WHERE relname = 'made'"
    local = 0
    while local % 2 == 0:
        run(other, "DROP TABLE IF EXISTS made; CREATE TABLE made ()")
        local = value(other, catalog)
    set_next_xid(session, local - 1)
    assert value(session, f"BEGIN; {ASK}") % EPOCH == local != value(session, catalog)
    run(session, "COMMIT")

    set_next_xid(session, EPOCH - 2)
    assert [value(session, ASK) % EPOCH for _ in range(2)] == [EPOCH - 1, 5]


def test_ids_rise_through_restarts_and_restores(lone, connect, tmp_path):
    ids = []

    def ask():
        lone.wait_for_postgres()
        session = connect(lone.postgres_url())
        ids.append(value(session, ASK))
        return session

    orphan = value(ask(), f"BEGIN; {ASK}")
    answer(ouro_here("backup", str(tmp_path), *home(lone), "--json"))
    lone.nodes[0].kill()
    lone.nodes[0].start()
    outcomes = f"SELECT txid_status({ids[0]}), txid_status({orphan})"
    assert run(ask(), outcomes) == [("committed", "aborted")]
    for command in (["restore", str(tmp_path), "--replace"], ["servers", "--restart"]):
        answer(ouro_here(*command, *home(lone), "--json"))
        session = ask()
        assert run(session, outcomes) == [(None, None)]
    assert ids == sorted(set(ids))
    assert value(session, XMIN) > ids[-1]
