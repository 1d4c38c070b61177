"""If these fail, ``ouro bench`` harms the server that it measures, shows a password, or misses a wrong answer."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from contextlib import closing
from random import Random

import pytest
from tests.cli import ouro, said
from tests.harness.postgres import PgBouncer
from tests.harness.ring import eventually

from ourodb.cli.application import run
from ourodb.cli.bench.postgres.address import for_client, parse
from ourodb.cli.bench.postgres.connection import Connection
from ourodb.cli.bench.postgres.mix import WrongAnswer
from ourodb.cli.bench.postgres.report import client_limit
from ourodb.cli.bench.postgres.tpcc import Tpcc
from ourodb.cli.bench.postgres.web import Web

pytestmark = pytest.mark.slow

SMALL = ("--scale=0.002", "--clients=3", "--processes=1", "--warm-up=0", "--json")
SCHEMAS = "SELECT nspname FROM pg_namespace WHERE nspname LIKE 'ouro_bench%'"
WAITING = "FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'"


@pytest.fixture
def sql(plain_url):
    with closing(Connection(parse(plain_url), "public")) as connection:
        yield connection


@pytest.fixture
def bench(capfd):
    """Runs the command in this process, and returns its exit code and report."""

    def finished(workload, *options):
        capfd.readouterr()
        code = run(["bench", workload, *SMALL, "--operations=100", *options])
        return code, json.loads(capfd.readouterr().out)

    return finished


def on_creation(sql, table, statement):
    """Run a statement as soon as the benchmark has created this table, for which it has ``%s``."""
    sql.ask(f"""
        CREATE FUNCTION created() RETURNS event_trigger LANGUAGE plpgsql AS $body$ DECLARE name text; BEGIN
            FOR name IN SELECT DISTINCT object_identity FROM pg_event_trigger_ddl_commands()
                WHERE object_identity LIKE '%.{table}'
            LOOP EXECUTE format($text${statement}$text$, name); END LOOP;
        END $body$;
        CREATE EVENT TRIGGER created ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION created()
    """)


def on_third_insert(sql, table, action):
    sql.ask(f"""
        CREATE SEQUENCE inserts;
        CREATE FUNCTION inserted() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF nextval('inserts') = 3 THEN {action}; END IF; RETURN NEW;
        END $$
    """)
    on_creation(sql, table, "CREATE TRIGGER t BEFORE INSERT ON %s FOR EACH ROW EXECUTE FUNCTION inserted()")


@pytest.mark.parametrize("workload", [["web"], ["tpcc", "--warehouses=2"]], ids=" ".join)
def test_behind_a_pooler_the_application_is_left_alone(workload, plain_postgres, sql, bench):
    other_run = "ouro_bench_0123456789ab"
    sql.ask(f"CREATE TABLE customers AS SELECT 7; CREATE TABLE pages AS SELECT 7; CREATE SCHEMA {other_run}")
    relations = sql.value("SELECT count(*) FROM pg_class")
    with PgBouncer(plain_postgres, pool_mode="transaction", default_pool_size="1") as pooler:
        url = pooler.url(sql.value("SELECT current_database()"))
        code, report = bench(*workload, f"--url={url}", "--processes=2", "--warm-up=0.1")
        with closing(Connection(parse(url), "public")) as application:
            changed = "SELECT name FROM pg_settings WHERE source = 'session' AND name <> 'application_name'"
            assert application.ask(f"{changed} UNION SELECT name FROM pg_prepared_statements") == []
    assert (code, report["failures"]) == (0, [])
    assert sum(kind["operations"] for kind in report["kinds"].values()) == 100
    assert report["checks"][0]["found"] > 0
    assert sql.ask(SCHEMAS) == [(other_run,)]
    assert sql.ask("TABLE customers UNION ALL TABLE pages") == [(7,), (7,)]
    assert sql.value("SELECT count(*) FROM pg_class") == relations


def test_clients_use_all_servers_of_a_cluster(all_serving, bench):
    with all_serving.postgres_database() as url:
        code, report = bench("tpcc", f"--url={url}", "--warehouses=1", "--operations=20")
    assert (code, report["failures"]) == (0, [])
    # A server that is slow to accept a client loses it to the next one.
    assert len(report["server"]["clients_by_host"]) > 1


def test_each_host_is_some_clients_first_choice_with_its_own_port():
    second = for_client(parse("postgresql://a:1,[::1]:2,c/shop?load_balance_hosts=random"), 4)
    assert (second["host"], second["port"]) == ("::1,c,a", "2,,1")
    assert "load_balance_hosts" not in second


def test_the_status_has_the_command_of_each_uncompiled_node(all_serving, tmp_path):
    def has_all():
        report = json.loads(
            said(ouro("status", f"--data={all_serving.nodes[0].data}", "--json", cwd=tmp_path))
        )
        told = {
            one["node"] for one in report.get("uncompiled", ()) if "OURO_COMPILE=1" in one["how_to_compile"]
        }
        return told == {one["id"] for one in report["members"] if not one["is_compiled"]}

    eventually(has_all, "all uncompiled nodes answer")


@pytest.mark.parametrize(
    ("action", "retries", "errors", "failure"),
    [
        ("RAISE serialization_failure", 1, 0, ""),
        ("PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60)", 0, 1, ""),
        ("RETURN NULL", 0, 0, "the tables are wrong: receipts: found"),
        ("RAISE disk_full", 0, 1, "the run ended early: payment failed"),
    ],
)
def test_faults_are_counted_and_a_lost_write_is_found(
    action, retries, errors, failure, plain_url, sql, bench
):
    on_third_insert(sql, "receipts", action)
    code, report = bench("tpcc", f"--url={plain_url}", "--warehouses=1", "--clients=1", "--operations=30")
    measured = report["phases"]["measure"]
    assert (code, measured["retries"], sum(measured["errors"].values())) == (bool(failure), retries, errors)
    assert "".join(report["failures"]).startswith(failure)
    assert sql.ask(SCHEMAS) == []


def test_each_check_of_tpcc_finds_a_damaged_table(sql):
    tpcc, failed = Tpcc(0.001, 1), set()
    sql.ask(";".join(tpcc.setup()))
    assert not any(sql.value(check.query) for check in tpcc.checks())
    for damage in (
        "UPDATE districts SET takings = 0, next_sale = 5 WHERE district = 1",
        "DELETE FROM sale_lines WHERE line = 2; DELETE FROM backlog WHERE district = 2",
        "UPDATE customers SET balance = 0; UPDATE stocks SET sold = 1",
    ):
        sql.ask(damage)
        failed |= {check for check in tpcc.checks() if sql.value(check.query)}
    assert failed == {check for check in tpcc.checks() if not check.kind}


def test_each_read_of_the_web_mix_finds_missing_rows(sql):
    web, reads = Web(0.001), ("point", "page", "count", "in-list", "prefetch", "n-plus-1")
    sql.ask(";".join(web.setup()))
    for kind in reads:
        web.run(sql, kind, 0, Random(1))
    sql.ask(
        "DELETE FROM guests; DELETE FROM bookings WHERE booking % 2 = 0; DELETE FROM stays WHERE nights = 1"
    )
    for kind in reads:
        with pytest.raises(WrongAnswer):
            web.run(sql, kind, 0, Random(1))


@pytest.mark.parametrize(
    ("table", "number"), [("stays", signal.SIGINT), ("parcels", signal.SIGINT), ("parcels", signal.SIGTERM)]
)
def test_signals_during_the_fill_and_the_measurement_leave_nothing(table, number, plain_url, sql):
    on_third_insert(sql, table, "PERFORM pg_advisory_xact_lock(1)")
    sql.ask("SELECT pg_advisory_lock(1)")
    command = [sys.executable, "-m", "ourodb.cli", "bench", "web", f"--url={plain_url}", *SMALL]
    with subprocess.Popen(
        [*command, "--duration=600", "--rate=200"], stdout=subprocess.PIPE, process_group=0
    ) as process:
        try:
            eventually(lambda: sql.ask(f"SELECT pid {WAITING}"), "the benchmark waits for the lock")
            if table == "parcels":
                sql.ask("SELECT pg_advisory_unlock(1)")
            os.killpg(process.pid, number)
            out, _ = process.communicate(timeout=120)
        finally:
            process.kill()
    assert (process.returncode, json.loads(out)["interrupted"], sql.ask(SCHEMAS)) == (130, True, [])


def test_a_view_of_the_user_is_not_dropped(plain_url, sql, bench):
    on_creation(sql, "pages", "CREATE VIEW public.mine AS TABLE %s")
    code, report = bench("web", f"--url={plain_url}")
    assert (code, report["schema_left_behind"]) == (1, sql.value(SCHEMAS))
    assert sql.ask("SELECT page FROM mine")


@pytest.mark.parametrize(
    ("statement", "advice"),
    [
        ("CREATE PUBLICATION everything FOR ALL TABLES", "Create an empty database"),
        ("ALTER DATABASE {} SET default_transaction_read_only = on", "a server that accepts writes"),
    ],
)
def test_an_unfit_database_is_refused(statement, advice, plain_url, sql, bench):
    sql.ask(statement.format(sql.value("SELECT current_database()")))
    code, report = bench("web", f"--url={plain_url}")
    (failure,) = report["failures"]
    assert (code, advice in failure, sql.ask(SCHEMAS)) == (2, True, [])


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("web --url=postgresql://postgres:hunter2@{}", 0),
        ("web --url=postgresql://nobody:hunter2@{}", 2),
        ("web --url=postgresql://nobody:x@hunter2@{}", 2),
        ("web --url=postgresql://nobody:12/hunter2@{}", 2),
        ("web --url=postgresql://nobody:hunter2%zz@{}", 2),
        ("web --url=nobody:hunter2@{}", 2),
        ("web --hosts=postgresql://nobody:hunter2@{}", 2),
        ("kv --url=postgresql://nobody:hunter2@{}", 2),
        ("web postgresql://nobody:hunter2@{}", 2),
        ("postgresql://{}?password=hunter2", 2),
    ],
)
def test_no_password_is_shown(words, code, plain_postgres, capfd):
    arguments = words.format(f"127.0.0.1:{plain_postgres.port}/postgres").split()
    assert run(["bench", *arguments, *SMALL, "--operations=1"]) == code
    assert "hunter2" not in "".join(capfd.readouterr())


def test_the_report_says_when_the_clients_are_the_limit():
    assert client_limit(20, 50, has_spare_cores=True) == ""
    assert "--processes" in client_limit(95, 30, has_spare_cores=True)
    assert "more cores" in client_limit(95, 30, has_spare_cores=False)
    assert "machine of its own" in client_limit(20, 99, has_spare_cores=False)
