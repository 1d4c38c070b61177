"""The web page for an operator of SQL. If this fails, it misleads them, hangs, or shows values that it shouldn't."""

from __future__ import annotations

import asyncio
import json
from base64 import b64encode

import pytest
from tests.postgres.rings import postgres_ring
from tests.postgres.servers.sessions import Servers, ended
from tests.postgres.tables.sessions import begun, outcome, run
from tests.server.admin.browser import PROGRAM, Browser

from ourodb.postgres.activity_file import STATEMENT_SLOTS
from ourodb.testing.process import until

needs_browser = pytest.mark.skipif(PROGRAM is None, reason="no browser here (package chromium)")

MASKED = {
    "ALTER ROLE nobody PASSWORD 'hush'": "ALTER ROLE nobody PASSWORD ?",
    "ALTER ROLE nobody PASSWORD hush": "?",
    'ALTER ROLE nobody PASSWORD "hush"': "?",
    'SET app.token = "hush"': "SET app.token = ?",
    "SELECT now(); set search_path to hush, again": "SELECT now(); set search_path to ?, ?",
    'ALTER ROLE nobody SET app.token TO "hush"': "ALTER ROLE nobody SET app.token TO ?",
    "SET app.token = hush; UPDATE missing SET a = b": "SET app.token = ?; UPDATE missing SET a = b",
    "SELECT $a$ $$ hush $a$ || 4711.5 /* /* */ hush */ -- hush": "SELECT ? || ?",
    r"SELECT E'\' hush'": "SELECT E?",
    f"SELECT length('{'hush é' * 999}')": "SELECT length(?",
    f"SELECT upper($${'hush ' * 999}$$)": "SELECT upper(?",
}


def listed(node, connections, field):
    found = {one["pid"]: one[field] for one in node.status("/sessions")["sessions"]}
    return [found.get(one.get_backend_pid()) for one in connections]


async def shows(browser, part, text):
    await browser.until(f"document.getElementById('{part}').innerText.includes({json.dumps(text)})")


@pytest.mark.parametrize(("ring", "database"), [("all_serving", "servers"), ("postgres_node", "url")])
def test_waits_for_rows_tables_and_advisory_locks_name_their_blockers(
    ring, database, request, postgres_programs, connect
):
    node, found = request.getfixturevalue(ring).nodes[-1], request.getfixturevalue(database)
    servers = found if database == "servers" else Servers([found] * 3, connect)
    run(servers.a, "CREATE TABLE t AS SELECT 1 AS n; CREATE TABLE u ()")
    run(servers.a, "BEGIN; DELETE FROM t; TABLE u; SELECT pg_advisory_xact_lock(1)")
    waiters = {
        servers.b: "DELETE FROM t",
        servers.c: "DROP TABLE u",
        servers.on(1): "SELECT pg_advisory_lock(1)",
    }
    futures = [begun(*one) for one in waiters.items()]
    try:
        until(lambda: listed(node, waiters, "blocked_by") == [[servers.a.get_backend_pid()]] * 3, pause_s=0.3)
        until(lambda: listed(node, servers.all, "state") == ["idle in transaction", "active", "active"])
    finally:
        run(servers.a, "ROLLBACK")
        ended(*futures)


def test_the_bounds_of_ranges_are_the_values_at_which_they_were_split(postgres_programs, connect):
    cases = [
        ("numeric", "", "-12.05"),
        ("numeric", "DESC", "1500"),
        ("price", "", "9.5"),
        ("discount", "DESC", "0.25"),
        ("float8", "", "-2.5"),
        ("bytea", "DESC", r"'\x000100'"),
        ('text COLLATE "en-x-icu"', "DESC", "'O''Neil é'"),
        ("timestamptz", "DESC", "'2026-03-01 12:00:00+00'"),
    ]

    def bounds():
        keys = ring.nodes[0].status("/ranges", {"values": True}).get("range_keys", ())
        return {(one["from"]["name"], one["from"]["key"]) for one in keys if one["from"]}

    with postgres_ring() as ring:
        session = connect(ring.postgres_url())
        run(session, "CREATE EXTENSION ourodb")
        run(session, "CREATE DOMAIN price AS numeric; CREATE DOMAIN discount AS price")
        for n, (kind, order, value) in enumerate(cases):
            more = " INCLUDE (v)" * (n % 2)
            run(session, f"CREATE TABLE t{n} (k {kind}, v int); CREATE INDEX i{n} ON t{n} (k {order}){more}")
            run(session, f"SELECT ourodb.split('i{n}', ({value})::{kind})")
        wanted = {(f"i{n}", f"({value})") for n, (_, _, value) in enumerate(cases)}
        until(lambda: bounds() >= wanted, lambda: str(bounds()), pause_s=0.3)
        run(session, "ALTER SYSTEM SET ourodb.hba = 'host all all all scram-sha-256'")
        assert not bounds()


@needs_browser
def test_the_page_covers_all_servers_and_outlives_one(postgres_programs, connect):
    def calls():
        return {one["statement"]: one["calls"] for one in node.status("/sessions")["statements"]}

    async def look():
        async with Browser() as browser:
            await browser.open(f"http://{node.admin}/")
            await shows(browser, "blocking", f"waits for {servers.a.get_backend_pid()}")
            order = "[...document.querySelectorAll('#blocking tbody tr')].map(row => +row.innerText.match(/\\d+/))"
            await browser.until(
                f"{order}.join() === '{servers.a.get_backend_pid()},{servers.b.get_backend_pid()}'"
            )
            await shows(browser, "sessions", "<img src=y>")
            await shows(browser, "statements", '"<img src=x>"')
            await shows(browser, "ranges", "from postgres.public.<img src=x> ('<img src=z>')")
            await shows(browser, "ranges", "from the end of postgres.public.<img src=x>")
            await shows(browser, "cpu", "node 3")
            assert not await browser.run("document.images.length || document.body.innerHTML.includes('hush')")
            run(servers.a, "ROLLBACK")
            ended(waiter)
            ring.nodes[2].pause()
            await shows(browser, "sessions", "Those of node 3 are missing")
            assert browser.problems == []

    with postgres_ring(nodes=3) as ring:
        assert "load_balance_hosts=random" in ring.postgres_url()
        node, servers = ring.nodes[0], Servers([ring.postgres_url(node=n) for n in range(3)], connect)
        for count, session in enumerate(servers.all, 1):
            run(session, f"SELECT 1; VALUES {', '.join(['(1, -2)'] * count**6)}")
        until(lambda: calls().get("SELECT ?; VALUES (?, -?)") == 3, lambda: str(calls()))

        sessions = [servers.on(n % 3) for n in range(len(MASKED))]
        for session, statement in zip(sessions, MASKED, strict=True):
            outcome(session, statement)
        until(lambda: [str(one).strip() for one in listed(node, sessions, "statement")] == [*MASKED.values()])
        until(lambda: calls().keys() >= {*MASKED.values()}, lambda: str(calls()))

        busy = begun(servers.c, "DO 'BEGIN LOOP END LOOP; END'")
        until(
            lambda: any(
                one["node"] == 3 and one["postgres_cores"]
                for one in node.status("/overview")["postgres"]["cpu"]
            ),
            pause_s=0.5,
        )
        until(lambda: servers.c.cancel() or busy.done())

        run(servers.a, 'CREATE EXTENSION ourodb; CREATE TABLE "<img src=x>" (k text PRIMARY KEY)')
        run(servers.a, """SELECT ourodb.split('"<img src=x>"', '<img src=z>'::text)""")
        insert = """INSERT INTO "<img src=x>" VALUES ('hush')"""
        run(servers.a, f"BEGIN; SET application_name = '<img src=y>'; {insert}")
        waiter = begun(servers.b, insert)
        asyncio.run(look())


@needs_browser
def test_a_role_sees_only_what_it_may_and_a_flood_evicts_no_costly_statement(postgres_programs, connect):
    async def open_as(browser, name, password):
        login = {"Authorization": "Basic " + b64encode(f"{name}:{password}".encode()).decode()}
        await browser.call("Network.setExtraHTTPHeaders", headers=login)
        await browser.open(f"http://{ring.nodes[0].admin}/?{name}")
        await shows(browser, "ranges", "from postgres.public.t (?)")
        await browser.run("document.querySelector('#hidden-keys button').click()")

    async def look():
        async with Browser() as browser:
            await browser.call("Network.enable")
            await open_as(browser, "watcher", "sesame")
            await shows(browser, "sessions", "watcher has no SELECT permission")
            await shows(browser, "ranges", "is no superuser")
            await shows(browser, "cpu", "node 1")
            assert not await browser.run("/hush|pg_sleep/.test(document.body.innerHTML)")
            await open_as(browser, *ring.user)
            await shows(browser, "ranges", "from postgres.public.t ('hush')")
            await shows(browser, "statements", "SELECT pg_sleep(?)")

    with postgres_ring(login=True) as ring:
        ring.session.execute("CREATE ROLE watcher WITH LOGIN = true AND PASSWORD = 'sesame'")
        ring.session.execute("GRANT SELECT ON ALL MBEANS TO watcher")
        session = connect(ring.postgres_url())
        run(session, "CREATE EXTENSION ourodb; CREATE TABLE t (k text PRIMARY KEY)")
        run(session, "SELECT ourodb.split('t', 'hush'::text)")
        run(session, "SELECT pg_sleep(1)")
        for number in range(2 * STATEMENT_SLOTS):
            run(session, f"SELECT 1 AS n{number}")
        asyncio.run(look())
