"""A standby cluster answers as a hot standby of a plain PostgreSQL does, which is the judge."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import psycopg2
import pytest
from tests.clients import BUILD_S, output_of
from tests.clients.programs import java
from tests.harness.postgres import Postgres
from tests.harness.ring import eventually
from tests.postgres.standby.pairs import TIMEOUT_S, Pair

pytestmark = pytest.mark.slow

SCHEMA = """
CREATE TABLE lamps (id serial PRIMARY KEY, name text COLLATE "C" UNIQUE, tags int[], note text);
INSERT INTO lamps (name, tags, note)
    SELECT 'lamp ' || i, ARRAY[i], repeat(md5(i::text), i * 40) FROM generate_series(1, 9) i;
CREATE INDEX by_tags ON lamps USING gin (tags);
CREATE TABLE sales (day int, lamp int REFERENCES lamps) PARTITION BY RANGE (day);
CREATE TABLE first_sales PARTITION OF sales FOR VALUES FROM (0) TO (10);
INSERT INTO sales VALUES (1, 1), (2, 3);
CREATE SEQUENCE tickets;
SELECT setval('tickets', 70);
CREATE MATERIALIZED VIEW names AS SELECT name FROM lamps;
CREATE FUNCTION sell() RETURNS void LANGUAGE sql AS 'INSERT INTO sales VALUES (3, 1)';
CREATE PROCEDURE sell_later() LANGUAGE plpgsql AS 'BEGIN COMMIT; PERFORM sell(); END';
SELECT lo_from_bytea(4711, 'brass');
DO $$ BEGIN
    EXECUTE format('COMMENT ON TABLE lamps IS %L',
        (SELECT string_agg(md5(i::text), '') FROM generate_series(1, 900) i));
END $$;
CREATE FUNCTION greet() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE EVENT TRIGGER greeting ON login EXECUTE FUNCTION greet();
DROP EVENT TRIGGER greeting;
ANALYZE lamps
"""
"""The comment is a long value of the catalog. The next login clears the flag that the event trigger has left."""

SESSIONS = """
SHOW in_hot_standby | SHOW transaction_read_only | SHOW default_transaction_read_only
SELECT setting FROM pg_settings WHERE name IN ('in_hot_standby', 'transaction_read_only')
SELECT pg_is_in_recovery(), pg_is_wal_replay_paused(), pg_get_wal_replay_pause_state(), pg_wal_replay_resume()
SELECT pg_last_wal_receive_lsn() > '0/0', pg_last_wal_replay_lsn() > '0/0', pg_last_xact_replay_timestamp() < now()
SELECT id, name, md5(note) FROM lamps ORDER BY id | SELECT id FROM lamps WHERE tags @> '{3}'
    | SELECT * FROM sales ORDER BY 1
SELECT count(*) FROM names | SELECT md5(obj_description('lamps'::regclass)) | SELECT encode(lo_get(4711), 'escape')
SELECT last_value, is_called FROM tickets | SELECT pg_sequence_last_value('tickets') | SELECT currval('tickets')
SET debug_parallel_query = on | SELECT count(*), pg_is_in_recovery(), pg_last_wal_replay_lsn() > '0/0' FROM lamps
BEGIN ISOLATION LEVEL REPEATABLE READ | SELECT pg_export_snapshot() > '' | SAVEPOINT s | TABLE sales LIMIT 0 | COMMIT
BEGIN | DECLARE c CURSOR WITH HOLD FOR SELECT id FROM lamps ORDER BY 1 | COMMIT | FETCH 2 FROM c | CLOSE c
PREPARE p AS INSERT INTO sales VALUES (3, 1) | EXECUTE p | DEALLOCATE p | DISCARD ALL | SHOW transaction_read_only
SELECT pg_advisory_lock(1), pg_try_advisory_xact_lock(2) | SELECT pg_advisory_unlock(1)
SELECT pg_current_xact_id_if_assigned(), txid_current_if_assigned()
CHECKPOINT | UNLISTEN * | LOAD 'plpgsql' | SELECT pg_reload_conf() | DO 'BEGIN PERFORM 1; END'
BEGIN | LOCK lamps IN ACCESS SHARE MODE | LOCK lamps IN ROW EXCLUSIVE MODE | LOCK lamps IN SHARE MODE | ROLLBACK
INSERT INTO sales VALUES (3, 1) | UPDATE lamps SET name = name WHERE false | DELETE FROM lamps | TRUNCATE sales
MERGE INTO lamps USING sales ON false WHEN MATCHED THEN DELETE | WITH d AS (DELETE FROM sales) SELECT 1
SELECT sell() | CALL sell_later() | EXPLAIN ANALYZE DELETE FROM sales | COPY sales FROM '/dev/null'
SELECT id FROM lamps FOR UPDATE | SELECT id FROM lamps FOR KEY SHARE SKIP LOCKED
SELECT nextval('tickets') | SELECT setval('tickets', 1) | SELECT lo_create(0) | SELECT lo_unlink(4711)
SELECT lo_put(4711, 0, 'x') | SELECT lo_open(4711, x'20000'::int) | SELECT lo_open(4711, x'40000'::int)
CREATE TABLE more () | CREATE TEMP TABLE more () | SELECT 1 INTO more
ALTER TABLE lamps ADD more int | DROP TABLE sales | CREATE INDEX CONCURRENTLY ON lamps (note)
    | COMMENT ON TABLE lamps IS ''
GRANT ALL ON lamps TO PUBLIC | GRANT ALL ON LARGE OBJECT 4711 TO PUBLIC | CREATE ROLE more
    | ALTER ROLE postgres SET jit = on
CREATE DATABASE more | DROP DATABASE template1 | CREATE EXTENSION citext | REFRESH MATERIALIZED VIEW names
VACUUM | VACUUM FULL lamps | ANALYZE lamps | REINDEX TABLE lamps | CLUSTER lamps USING lamps_pkey
LISTEN news | NOTIFY news | SELECT pg_notify('news', '') | COMMIT PREPARED 'x' | BEGIN | PREPARE TRANSACTION 'x'
    | ROLLBACK
SELECT pg_current_xact_id() | SELECT txid_current() | UPDATE pg_class SET relpages = 1
SELECT pg_current_wal_lsn() | SELECT pg_current_wal_flush_lsn() | SELECT pg_current_wal_insert_lsn()
    | SELECT pg_switch_wal()
SELECT pg_create_restore_point('x') | SELECT pg_walfile_name('1/1') | SELECT pg_log_standby_snapshot()
SELECT gin_clean_pending_list('by_tags') | SELECT pg_clear_relation_stats('public', 'lamps')
SET default_transaction_read_only = off | SHOW transaction_read_only | SELECT sell() | RESET ALL | SELECT sell()
SET default_transaction_read_only = on | SHOW default_transaction_read_only | RESET default_transaction_read_only
    | SELECT sell()
SET SESSION CHARACTERISTICS AS TRANSACTION READ WRITE | SELECT sell() | BEGIN | COMMIT AND CHAIN | SELECT sell()
    | ROLLBACK
SET transaction_read_only = off | RESET transaction_read_only | SET in_hot_standby = off
    | SELECT sell()
SELECT set_config('transaction_read_only', 'off', false) | SET transaction_read_only = on | SELECT sell()
BEGIN READ WRITE | ROLLBACK | BEGIN | SET TRANSACTION READ WRITE | ROLLBACK | BEGIN READ ONLY | SELECT sell() | ROLLBACK
"""
"""A bar separates the statements of one session."""


class Urls(NamedTuple):
    primary: str
    standby: str


def outcome(connection: Any, statement: str) -> Any:
    """The rows, the command's tag, or the SQLSTATE."""
    with connection.cursor() as cursor:
        try:
            cursor.execute(statement)
        except psycopg2.Error as error:
            return error.pgcode or str(error)
        return cursor.fetchall() if cursor.description else cursor.statusmessage


def outcomes(url: str, *statements: str) -> list[Any]:
    with closing(psycopg2.connect(url)) as connection:
        connection.autocommit = True
        return [outcome(connection, statement) for statement in statements]


def value(url: str, query: str) -> Any:
    [[[found]]] = outcomes(url, query)
    return found


def await_replay(urls: Urls) -> None:
    """Wait as a balancer does."""
    has_passed = f"SELECT pg_last_wal_replay_lsn() >= '{value(urls.primary, 'SELECT pg_current_wal_lsn()')}'"
    eventually(lambda: value(urls.standby, has_passed), "the standby passes the primary's LSN", TIMEOUT_S)


@pytest.fixture(scope="module")
def ours(pair: Pair) -> Urls:
    urls = Urls(*pair.new_database())
    assert outcomes(urls.primary, SCHEMA) == ["ANALYZE"]
    pair.caught_up()
    return urls


@pytest.fixture(scope="module")
def plain(postgres_programs: Path) -> Iterator[Urls]:
    with Postgres(programs=postgres_programs) as primary, primary.hot_standby() as standby:
        database = primary.new_database(SCHEMA)
        urls = Urls(primary.url(database), standby.url(database))
        # PostgreSQL's own standby can't clear the flag of the login trigger, so a login here does.
        primary.run(database, "SELECT txid_current()")
        await_replay(Urls(primary.url(), standby.url()))
        yield urls


def both_hosts(first: str, second: str) -> str:
    one, other = urlsplit(first), urlsplit(second)
    return f"{one.hostname}:{one.port},{other.hostname}:{other.port}{one.path}"


def reaches_standby(first: str, second: str, parameters: str) -> bool | None:
    """Whether libpq, given two hosts, chooses a standby; None if it takes neither."""
    try:
        return value(
            f"postgresql://postgres@{both_hosts(first, second)}?{parameters}", "SELECT pg_is_in_recovery()"
        )
    except psycopg2.OperationalError:
        return None


def test_statements_have_the_results_and_sqlstates_of_a_hot_standby(ours, plain):
    def results(url: str) -> list[tuple[str, Any]]:
        sessions = [line.split(" | ") for line in SESSIONS.strip().replace("\n   ", "").splitlines()]
        return [pair for session in sessions for pair in zip(session, outcomes(url, *session), strict=True)]

    compared = zip(results(ours.standby), results(plain.standby), strict=True)
    assert [(one, judged) for one, judged in compared if one != judged] == []


@pytest.mark.parametrize("wanted", ["any", "read-write", "read-only", "primary", "standby", "prefer-standby"])
def test_libpq_chooses_the_same_host(ours, plain, wanted):
    def choices(urls: Urls) -> list[bool | None]:
        orders = [(first, second) for first in urls for second in urls]
        return [reaches_standby(*order, f"target_session_attrs={wanted}") for order in orders]

    assert choices(ours) == choices(plain)


@pytest.mark.timeout(2 * BUILD_S)
def test_pgjdbc_chooses_the_same_host(ours, plain, tmp_path):
    program = java(Path(__file__).with_name("pgjdbc"))(tmp_path)

    def choices(urls: Urls) -> list[str]:
        hosts = [f"jdbc:postgresql://{both_hosts(*order)}" for order in (urls, urls[::-1])]
        return output_of([*program, *hosts], tmp_path).splitlines()

    chosen = choices(ours)
    assert "secondary t" in chosen
    assert chosen == choices(plain)


def test_further_writes_and_what_a_standby_cluster_lacks_are_refused(ours):
    refused = {
        "ALTER SYSTEM SET work_mem = '5MB'": "25006",
        "EXPLAIN ANALYZE CREATE TABLE more AS SELECT 1": "25006",
        "SELECT pg_stat_reset()": "25006",
        "SELECT pg_create_logical_replication_slot('feed', 'pgoutput')": "25006",
        "SELECT pg_logical_emit_message(false, 'a', 'b')": "25006",
        "SELECT pg_current_snapshot()": "0A000",
        "SELECT pg_xact_status('5')": "0A000",
        "SELECT pg_wal_replay_pause()": "0A000",
        "SELECT pg_promote()": "0A000",
    }
    assert dict(zip(refused, outcomes(ours.standby, *refused), strict=True)) == refused


def test_a_locale_sorts_whether_or_not_the_primary_has_stored_it(pair, ours):
    order = "SELECT 'ä' COLLATE \"{}\" < 'z'"
    assert value(ours.primary, order.format("sv_SE")) is False
    pair.caught_up()
    assert [value(ours.standby, order.format(name)) for name in ("sv_SE", "de_DE")] == [False, True]


def test_a_serializable_transaction_reads(ours):
    statements = "BEGIN ISOLATION LEVEL SERIALIZABLE", "SELECT count(*) FROM lamps", "COMMIT"
    assert outcomes(ours.standby, *statements) == ["BEGIN", [(9,)], "COMMIT"]


def test_a_client_that_has_waited_for_the_primarys_lsn_sees_its_write_even_in_a_stale_read(pair, connect):
    urls = Urls(*pair.new_database())
    writer, reader = connect(urls.primary), connect(urls.standby)
    outcome(writer, "CREATE TABLE visits AS SELECT 0 AS count")
    await_replay(urls)
    outcome(reader, "SET ourodb.max_staleness = '30s'")
    for count in range(1, 4):
        outcome(reader, "TABLE visits")
        outcome(writer, f"UPDATE visits SET count = {count}")
        [(lsn, before)] = outcome(writer, "SELECT pg_current_wal_lsn(), now()")
        has_passed = f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'"
        eventually(lambda: outcome(reader, has_passed) == [(True,)], "the LSN is replayed", TIMEOUT_S)  # noqa: B023
        assert outcome(reader, "TABLE visits") == [(count,)]
    # The primary is idle now, and the time goes on all the same.
    is_later = f"SELECT pg_last_xact_replay_timestamp() BETWEEN '{before}'::timestamptz + '0.1 s' AND clock_timestamp()"
    eventually(lambda: outcome(reader, is_later) == [(True,)], "the replayed time advances", TIMEOUT_S)


def test_beyond_max_lag_reads_of_tables_fail_and_monitors_go_on(ours):
    """No segment is replayed within a millisecond of its end."""
    reads = "SELECT count(*) FROM lamps", "SELECT count(*) FROM sales", "COPY lamps TO '/dev/null'"
    others = "SELECT pg_last_xact_replay_timestamp() < now()", "SELECT count(*) > 0 FROM pg_class"
    beyond = "SET ourodb.max_lag = '1ms'"
    assert outcomes(ours.standby, beyond, *reads, *others) == ["SET", *["57P03"] * 3, *[[(True,)]] * 2]
    served = ["SET", [(9,)], [(2,)], "COPY 9"]
    assert outcomes(ours.standby, "SET ourodb.max_lag = '1h'", *reads) == served
    assert outcomes(ours.primary, beyond, *reads) == served


def test_beyond_a_databases_max_lag_libpq_goes_on_to_the_primary(pair):
    urls = Urls(*pair.new_database())
    name = value(urls.primary, "SELECT current_database()")
    outcomes(urls.primary, f"ALTER DATABASE {name} SET ourodb.max_lag = '1ms'")
    pair.caught_up()
    with pytest.raises(psycopg2.OperationalError, match=r"behind its primary, which exceeds ourodb\.max_lag"):
        psycopg2.connect(urls.standby)
    preferring = "target_session_attrs=prefer-standby"
    assert reaches_standby(urls.standby, urls.primary, preferring) is False
    assert reaches_standby(urls.standby, urls.primary, f"{preferring}&options=-courodb.max_lag%3D1h") is True
    outcomes(urls.primary, f"ALTER DATABASE {name} RESET ourodb.max_lag")
    pair.caught_up()


def test_alter_system_on_the_primary_sets_the_standbys_max_lag(pair):
    primary, standby = pair.primary.postgres_url(), pair.standby.postgres_url()
    for change, shown in ("SET ourodb.max_lag = '1h'", "1h"), ("RESET ourodb.max_lag", "0"):
        assert outcomes(primary, f"ALTER SYSTEM {change}", "SELECT pg_reload_conf()") == [
            "ALTER SYSTEM",
            [(True,)],
        ]
        eventually(lambda: value(standby, "SHOW ourodb.max_lag") == shown, "the setting arrives", TIMEOUT_S)  # noqa: B023


def dumped(programs: Path, program: str, *arguments: str | Path) -> str:
    done = subprocess.run([programs / program, *arguments], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return re.sub(r"(?m)^\\(un)?restrict .*", "", done.stdout)


def test_dumps_of_the_standby_are_those_of_the_primary(pair, ours, postgres_programs, tmp_path):
    def dump(url: str) -> str:
        """As in PostgreSQL, a standby shows the numbers that the primary has reserved for a sequence."""
        return re.sub(r"setval\('public.lamps_id_seq'.*", "", dumped(postgres_programs, "pg_dump", url))

    assert dump(ours.standby) == dump(ours.primary)
    assert value(ours.standby, "SELECT last_value FROM lamps_id_seq") >= 9
    dumped(postgres_programs, "pg_dump", "--jobs=2", "--format=d", "--file", tmp_path / "dump", ours.standby)
    assert "lamp 9" in dumped(postgres_programs, "pg_restore", "--file=-", tmp_path / "dump")
    everything = dumped(postgres_programs, "pg_dumpall", "--exclude-database=pair_*", "-d", ours.standby)
    assert "CREATE ROLE postgres" in everything
    assert "COPY public.caught_up" in everything


def test_no_table_falls_due_for_the_standbys_autoanalyze(pair, connect):
    """Its commit would take the number of the primary's next entry in the catalog's log."""
    urls = Urls(*pair.new_database())
    filling = "INSERT INTO busy SELECT generate_series(1, 5000)"
    outcomes(urls.primary, "CREATE TABLE busy (id int) WITH (autovacuum_enabled = off)", filling)
    await_replay(urls)
    reader = connect(urls.standby)
    changes = "SELECT pg_stat_get_mod_since_analyze('busy'::regclass)"
    # The worker that would steer autovacuum first gives the primary's counts to the planner.
    eventually(
        lambda: "rows=5000 " in str(outcome(reader, "EXPLAIN TABLE busy")), "the counts arrive", TIMEOUT_S
    )
    assert outcome(reader, changes) == [(5000,)]
    assert outcomes(urls.standby, "SET ourodb.local_views = on", changes) == ["SET", [(0,)]]
    outcomes(urls.primary, "ALTER TABLE busy ADD name text DEFAULT 'new'")
    await_replay(urls)
    assert outcome(reader, "SELECT min(name) FROM busy") == [("new",)]
