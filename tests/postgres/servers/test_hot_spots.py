"""The hottest tables and rows. If this fails, an operator looks in the wrong place, or a monitor reads rows."""

from __future__ import annotations

import asyncio
import json
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
from tests.backup.commands import answer, ouro_here
from tests.postgres.servers.sessions import ended
from tests.postgres.tables.sessions import begun, outcome, run
from tests.server.admin.browser import PROGRAM, Browser

from ourodb.cli.status import format_rising_keys
from ourodb.postgres.key_text import CHARACTERS_MAX, key_text
from ourodb.testing.process import until


def hot(node, kind, database):
    return [one for one in node.status("/overview")["postgres"][kind] if one["database"] == database]


@pytest.mark.gate
def test_a_table_counts_the_rows_of_all_servers(servers, all_serving):
    ((database,),) = run(servers.a, "SELECT current_database()")
    run(servers.a, "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (n int); CREATE TABLE idle (n int)")
    run(servers.a, "INSERT INTO t SELECT generate_series(1, 500)")

    def shows():
        run(servers.b, "SELECT sum(id) FROM t; SELECT sum(id) FROM t")
        run(servers.c, "INSERT INTO t SELECT max(id) + 1 FROM t; INSERT INTO u VALUES (1)")
        found = hot(all_serving.nodes[0], "hot_tables", database)
        seen = [(one["name"], one["read_per_s"] > 100, one["written_per_s"] > 0) for one in found]
        return seen == [("t", True, True), ("u", False, True)]

    until(shows, pause_s=0.2)
    assert f"{database}.public.t " in ouro_here("status", f"--admin={all_serving.nodes[1].admin}").stdout


def test_the_advice_for_rising_keys_can_be_run_as_it_is(servers):
    run(servers.a, """CREATE TABLE "it's" (id bigint PRIMARY KEY); CREATE EXTENSION ourodb VERSION '1'""")
    rising = {"database": "shop", "schema": "public", "name": "it's", "node": 2, "requests_per_s": 1_200}
    both = [rising | {"can_spread": each} for each in (True, False)]
    advice, other = format_rising_keys({"postgres": {"rising_keys": both}})
    assert "ourodb.spread" not in other
    assert "node 2 gets all 1,200 requests" in advice
    assert "connect to the database shop and run" in advice
    run(servers.a, advice.partition(" run ")[2].partition(". That")[0])
    assert outcome(servers.b, """SELECT ourodb.split('"it''s"', 5)""") == "55000"


def test_only_the_secret_names_a_hot_row(servers, all_serving):
    node, name = all_serving.nodes[2], "<b>[red]\x1b"
    values = (
        "-300, 'it''s [hush]\x1b', true, '1999-12-30', '2024-02-29 10:00:00.500000+00',"
        " 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"
    )
    ((database,),) = run(servers.a, "SELECT current_database()")
    columns = "a int, b varchar, c bool, d date, e timestamptz, f uuid, n int, PRIMARY KEY (a, b, c, d, e, f)"
    run(servers.a, f'CREATE TABLE "{name}" ({columns}); INSERT INTO "{name}" VALUES ({values}, 0)')
    run(servers.a, "CREATE TABLE users (mail text UNIQUE)")
    update, insert = f'UPDATE "{name}" SET n = n + 1', "INSERT INTO users VALUES ('hush')"
    run(servers.a, f"BEGIN; {update}; {insert}")
    waiters = [begun(servers.b, update), begun(servers.c, update), begun(servers.on(0), insert)]

    def shows():
        found = hot(node, "hot_rows", database)
        seen = [(one["name"], one["index"], one["waiting"] > 1) for one in found]
        return seen == [(name, None, True), ("users", "users_mail_key", False)]

    async def look():
        async with Browser() as browser:
            await browser.open(f"http://{node.admin}/")
            await browser.until("document.getElementById('hot-rows').innerText.includes('public.<b>[red]')")
            assert browser.problems == []

    try:
        until(shows, pause_s=0.2)
        plain = ouro_here("status", f"--admin={node.admin}", "--json").stdout
        assert json.loads(plain)["postgres"]["hot_rows"]
        assert not any(text in plain for text in ("hush", b"hush".hex()))
        with pytest.raises(HTTPError, match="401") as refused:
            urlopen(f"http://{node.admin}/hot-rows")
        refused.value.close()
        named = answer(ouro_here("status", f"--data={node.data}", "--keys", "--json"))
        keys = [one["key"] for one in named["postgres"]["hot_rows"]]
        assert keys == [f"({values})", f"0x02{b'hush'.hex()}0001"]
        shown = ouro_here("status", f"--data={node.data}", "--keys").stdout
        assert ('"<b>[red]\\x1b"' in shown, "[hush]\\x1b" in shown, "\x1b" in shown) == (True, True, False)
        if PROGRAM is not None:
            asyncio.run(look())
    finally:
        run(servers.a, "ROLLBACK")
        ended(*waiters)


@pytest.mark.parametrize(
    ("key", "types", "text"),
    [
        ("0280", [23, 25], "(0)"),
        ("027f", [20], "(-1)"),
        ("028201", [23], "0x028201"),
        ("028107", [1700], "0x028107"),
        ("02810702", [23], "0x02810702"),
        ("04abcd", [23], "0x04abcd"),
        ("02847fffffff", [1082], "0x02847fffffff"),
        ("02" + "61" * 999 + "0001", [25], "('" + "a" * (CHARACTERS_MAX - 2) + "..."),
    ],
    ids=["included", "negative", "cut", "numeric", "longer", "hidden", "infinity", "long"],
)
def test_a_key_that_does_not_fit_its_types_stays_in_hex(key, types, text):
    assert key_text(bytes.fromhex(key), types) == text
