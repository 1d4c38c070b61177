"""Operators see PostgreSQL's tables, load and slow statements at any node, and none of its clients' values."""

from __future__ import annotations

import asyncio
import json
import subprocess
from collections import Counter
from urllib.request import urlopen

import pytest
from prometheus_client.parser import text_string_to_metric_families
from tests.backup.commands import ouro_here
from tests.postgres.tables.sessions import TIMEOUT_S, blocked, outcome, run
from tests.server.admin.browser import PROGRAM, Browser

from ourodb.testing.process import until
from ourodb.testing.ring import RingError, RingNode

SLEEP = "SELECT pg_sleep(0.51)"


def ouro(*arguments: str) -> str:
    done = ouro_here(*arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


def metrics(node: RingNode) -> Counter[str]:
    with urlopen(f"http://{node.admin}/metrics") as answer:
        families = text_string_to_metric_families(answer.read().decode())
    samples = [one for family in families for one in family.samples]
    return Counter(
        {
            " ".join([one.name.removeprefix("ouro_postgres_"), *one.labels.values()]): one.value
            for one in samples
        }
    )


def test_another_node_names_tables_and_shows_the_load(postgres_cluster, cluster_url, connect) -> None:
    serving, one = postgres_cluster.wait_for_postgres(), connect(cluster_url)
    node = next(each for each in postgres_cluster.nodes if each is not serving)
    database = one.info.dbname
    run(
        one,
        """CREATE SCHEMA "a.b"; CREATE TABLE "a.b"."É\x1b[2J" (); CREATE TABLE gone (); CREATE TEMP TABLE brief ();
        CREATE TABLE old (k serial PRIMARY KEY, v text); CREATE INDEX by_v ON old (v)""",
    )
    assert len(node.status("/tables", {"keyspace": database})["relations"]) == 5
    run(one, "DROP TABLE gone; TRUNCATE old; ALTER TABLE old RENAME TO t")
    run(one, "INSERT INTO t (v) SELECT repeat('x', 500) FROM generate_series(1, 200)")
    table, *others = json.loads(ouro("tables", database, "--json", f"--admin={node.admin}"))["relations"]
    assert [(each["schema"], each["name"], each["kind"], each["keys"]) for each in (table, *others)] == [
        ("public", "t", "table", 200),
        ("public", "old_pkey", "primary key", 0),
        ("public", "by_v", "index", 200),
        ("a.b", "É\x1b[2J", "table", 0),
    ]
    assert 100_000 < table["bytes"] <= run(one, "SELECT pg_relation_size('t')")[0][0] < 130_000
    printed = ouro("tables", f'{database}."a.b"', f"--admin={node.admin}")
    assert f'{database}."a.b"."É\\x1b[2J"' in printed
    assert "by_v" not in printed
    with pytest.raises(RingError, match="there is no table"):
        node.status("/tables", {"keyspace": database, "table": "gone"})

    def is_at_rest() -> bool:
        return all(
            len(each["copies"]) == 3 and not each["moves_to"] for each in node.status("/ranges")["ranges"]
        )

    until(is_at_rest, lambda: "ranges still move", TIMEOUT_S, pause_s=0.2)
    split = node.status("/split", {"range": table["ranges"][0], "at": table["first_key"] + "..."})
    assert split["at"] == table["first_key"]
    lines = ouro("ranges", f"--admin={node.admin}").splitlines()
    assert [str(split["new"]), f"{database}.public.t"] in [line.split()[:2] for line in lines]

    def shows_load() -> bool:
        for _ in range(5):
            run(one, "SELECT FROM t WHERE k = 1")
        page = node.status("/overview", {"keyspaces": True})
        return (
            any(each["requests_per_s"] for each in page["nodes"])
            and any(each.get("commits_per_s") for each in page["postgres"].get("servers", ()))
            and "SELECT pg_sleep(?)" in [each["text"] for each in page["slow"]]
            and "by_v" in [each["name"] for each in page["relations"]]
        )

    run(one, SLEEP)
    until(shows_load, lambda: "the page shows no load", TIMEOUT_S, pause_s=0.3)


@pytest.mark.skipif(PROGRAM is None, reason="no browser here (package chromium)")
def test_the_page_shows_the_url_and_names_as_text(postgres_node, url, connect) -> None:
    run(connect(url), 'CREATE TABLE "<img src=x>" AS SELECT generate_series(1, 500)')
    wanted = {"relations": "public.<img src=x>", "ranges": "public.<img src=x>", "servers": "Commits/s"}

    async def look() -> None:
        async with Browser() as browser:
            await browser.open(f"http://{postgres_node.nodes[0].admin}/")
            for part, text in wanted.items():
                await browser.until(f"document.getElementById('{part}')?.innerText.includes('{text}')")
            await browser.until("!document.querySelector('#postgres').hidden")
            server = await browser.run("document.querySelector('#postgres').innerText")
            assert "PostgreSQL serves on node 1" in server
            assert f"psql '{postgres_node.postgres_url()}'" in server
            assert browser.problems == []

    asyncio.run(look())


def test_metrics_count_statements_outcomes_and_waits(postgres_node, url, connect) -> None:
    node, one, other = postgres_node.nodes[0], connect(url), connect(url)
    run(one, "CREATE TABLE t (k int PRIMARY KEY, v int)")
    before = metrics(node)
    run(one, "INSERT INTO t VALUES (1); SELECT FROM t; DO 'BEGIN DELETE FROM t WHERE k = 2; END'")
    assert [outcome(one, each) for each in ("INSERT INTO t VALUES (1)", "SELEKT")] == ["23505", "42601"]
    new = metrics(node) - before
    assert {name: count for name, count in new.items() if name.startswith(("statements", "errors"))} == {
        "statements_total insert": 1,
        "statements_total select": 1,
        "statements_total other": 1,
        "errors_total constraint": 1,
        "errors_total other": 1,
    }
    assert new["statement_duration_seconds_count"] == 5
    assert (new["transactions_total abort"], new["waits_total commit"]) == (2, 1)
    assert new["transactions_total commit"] >= 1

    run(one, "BEGIN; UPDATE t SET v = 1")
    for end, result in ((other.cancel, "57014"), (lambda: run(one, "COMMIT"), 1)):
        waiting = blocked(other, "UPDATE t SET v = 2", one)
        assert metrics(node)["blocked"] == 1
        end()
        assert (waiting.result(), metrics(node)["blocked"]) == (result, 0)
    assert (metrics(node) - before)["waits_total transaction"] == 2


@pytest.mark.gate
def test_a_commit_that_fails_after_its_statement_counts_as_its_error(
    postgres_node, postgres_programs, url, connect
) -> None:
    run(connect(url), "CREATE TABLE t (k int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
    before = metrics(postgres_node.nodes[0])
    typed = b"INSERT INTO t VALUES ($1) \\bind 1 \\g\n" * 2
    subprocess.run([postgres_programs / "psql", "-X", url], input=typed, capture_output=True, check=True)
    new = metrics(postgres_node.nodes[0]) - before
    assert (new["statements_total insert"], new["errors_total constraint"]) == (1, 1)
    assert new["statement_duration_seconds_count"] == 2


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        (
            """, 'it''s hush' a$b$, $x$ $$ hush $x$ "it's", 0x1f /* /* ' */ hush */, U&'hush' c1 -- hush'\n, ''""",
            """, ? a$b$, ? "it's", ?  , U&? c1  \n, ?""",
        ),
        (r", E'\' hush', 'hush'", ", E?"),
        (f", $${'hush ' * 500}$$", ", ?"),
        ("; ALTER ROLE absent PASSWORD 'hush'", "; ALTER ROLE absent PASSWORD ?"),
        (", ('hush' || random())::int", ", (? || random())::int"),
    ],
    ids=range(5),
)
def test_a_slow_statement_shows_no_value(postgres_node, url, connect, written: str, shown: str) -> None:
    node, one = postgres_node.nodes[0], connect(url)
    outcome(one, SLEEP + written)
    entry = node.status("/slow")["statements"][0]
    assert entry["statement"] == "SELECT pg_sleep(?)" + shown
    assert (entry["database"], entry["user"], entry["pid"]) == (
        one.info.dbname,
        "postgres",
        one.get_backend_pid(),
    )
    assert "hush" not in json.dumps(entry)
