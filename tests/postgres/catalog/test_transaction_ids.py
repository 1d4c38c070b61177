"""Applications compare xmin and ask for a transaction's status, also after their server has started anew."""

import struct
from contextlib import closing
from pathlib import Path

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.postgres.catalog.servers import new_seat, rows, run, value
from tests.postgres.rings import postgres_ring

from ourodb.client.key_client import KeyClient
from ourodb.postgres.xids import AFTER_FORMAT_1, APART, BLOCK, CEILING_KEY, EPOCH

WRITE = "BEGIN; CREATE TEMP TABLE local AS SELECT; COMMIT; SELECT xmin::text::bigint FROM local"


def set_ceiling(connection, ceiling):
    socket, seat = (value(connection, f"SHOW ourodb.{name}") for name in ("socket", "seat"))
    with closing(KeyClient(Path(socket), int(seat))) as store:
        store.commit({CEILING_KEY: ceiling and struct.pack(">Q", ceiling)})


def test_ids_rise_through_new_servers_and_wrap_around(postgres_programs, connect):
    with postgres_ring() as ring:
        one = connect(ring.postgres_url())
        last = value(one, "SELECT txid_current()")
        for ceiling, first in [
            (..., 2 * APART + BLOCK),
            (None, AFTER_FORMAT_1 + APART),
            (9 * EPOCH - BLOCK - APART, EPOCH - BLOCK),
            (..., APART),
            (9 * EPOCH - APART, BLOCK),
        ]:
            if ceiling is not ...:
                set_ceiling(one, ceiling)
            new_seat(ring)
            one = connect(ring.postgres_url())
            assert value(one, f"SELECT txid_status({last})") == "committed"
            assert first < value(one, WRITE) < first + 1000
            full = value(one, "SELECT txid_current()")
            assert full > last
            last = full
            assert value(one, "SELECT bool_and(age(datfrozenxid) BETWEEN 0 AND 1000) FROM pg_database")
            rows(one, "VACUUM FREEZE pg_class, pg_database, pg_type")
            assert one.notices == []


def test_an_error_after_the_commit_in_the_store_says_so(url, connect, postgres_programs):
    other = connect(url)
    rows(other, "CREATE TABLE t (writer xid8)")
    # PostgreSQL can't empty the parent, and finds that out last of all.
    doomed = """CREATE TEMP TABLE parent (id int PRIMARY KEY) ON COMMIT DELETE ROWS;
        CREATE TEMP TABLE child (id int REFERENCES parent); INSERT INTO t VALUES (pg_current_xact_id())"""
    with pytest.raises(AssertionError, match="FATAL:  08007"):
        run(postgres_programs / "psql", "-X", "--set=VERBOSITY=sqlstate", "-c", doomed, url)
    assert rows(other, "SELECT pg_xact_status(writer) FROM t") == [("committed",)]


@pytest.mark.gate("url")
def test_no_table_seems_near_a_wraparound(either_url, connect):
    one = connect(either_url)
    ages = """CREATE TABLE t AS SELECT 'text' AS body; CREATE MATERIALIZED VIEW m AS TABLE t;
        SELECT max(greatest(age(c.relfrozenxid), age(t.relfrozenxid), mxid_age(c.relminmxid)))
        FROM pg_class c LEFT JOIN pg_class t ON t.oid = c.reltoastrelid WHERE c.relname IN ('t', 'm')"""
    assert 0 <= value(one, ages) < 1000
    assert value(one, "INSERT INTO t VALUES ('') RETURNING least(age('0'::xid), age(xmax))") == 2**31 - 1


def test_raised_ids_keep_their_order_and_last(postgres_programs, connect, tmp_path):
    """A move raises the ids while another database's outbox has an open writer."""

    def raise_above(epoch):
        rows(
            connect(ring.postgres_url()),
            f"""CREATE FUNCTION pg_temp.f(xid8) RETURNS void LANGUAGE C AS 'ourodb', 'ourodb_raise_xids';
            SELECT pg_temp.f('{epoch * EPOCH}')""",
        )
        assert ask() > (epoch + 1) * EPOCH

    def ask():
        ids.append(value(connect(ring.postgres_url()), "SELECT txid_current()"))
        return ids[-1]

    ids = []
    with postgres_ring() as ring:
        raise_above(1000)
        writer, reader = connect(ring.postgres_url()), connect(ring.postgres_url())
        early = value(writer, "BEGIN; SELECT txid_current()")
        raise_above(2000)
        assert value(writer, "SELECT txid_current_if_assigned()") == early
        judged = f"""SELECT txid_status(x), txid_visible_in_snapshot(x, txid_current_snapshot())
            FROM unnest(ARRAY[{early}, {2000 * EPOCH + 7}, {ids[-1]}]) x"""
        assert rows(reader, judged) == [("in progress", False), (None, True), ("committed", True)]
        assert value(reader, "SELECT txid_snapshot_xmin(txid_current_snapshot())") == early
        rows(writer, "COMMIT")
        assert value(reader, "SELECT txid_snapshot_xmin(txid_current_snapshot())") > ids[-1]
        raise_above(5)
        assert ids[-1] - ids[-2] < 100

        answer(ouro_here("backup", str(tmp_path), *home(ring), "--json"))
        new_seat(ring)
        # The counter is now below the ceiling, and has to be raised all the same.
        raise_above(2010)
        answer(ouro_here("restore", str(tmp_path), "--replace", *home(ring), "--json"))
        ring.wait_for_postgres()
        ask()
    assert ids == sorted(set(ids))
