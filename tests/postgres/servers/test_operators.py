"""What an operator sees of many servers, and a server that only reads. If this fails, they are misled."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from contextlib import suppress
from dataclasses import replace

import pytest
from tests.backup.commands import ouro_here
from tests.postgres.rings import postgres_ring
from tests.postgres.servers.sessions import serving_ring
from tests.postgres.tables.sessions import outcome, run
from tests.server.admin.browser import PROGRAM, Browser

from ourodb.testing.process import until


@pytest.mark.gate
def test_each_server_shows_its_own_clients_commits_and_hits(servers, all_serving):
    node = all_serving.nodes[0]
    run(servers.a, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
    leaving = servers.on(2)

    def shows(clients):
        for _ in range(20):
            run(servers.b, "SELECT FROM t WHERE id = 1")
        shown = node.status("/overview")["postgres"]["servers"]
        found = [
            (one["node"], one["clients"] > 1, one["commits_per_s"] > 5, one["hit_percent"]) for one in shown
        ]
        return found[1:] == [(2, False, True, 100), (3, clients > 1, False, None)]

    until(lambda: shows(2), pause_s=0.2)
    leaving.close()
    until(lambda: shows(1), pause_s=0.2)
    lines = [line.split() for line in ouro_here("status", f"--admin={node.admin}").stdout.splitlines()]
    first = lines.index(["server", "clients", "commits/s", "aborts/s", "cache", "hits"])
    assert [line[:2] for line in lines[first + 2 : first + 4]] == [["2", "1"], ["3", "1"]]


@pytest.mark.skipif(PROGRAM is None, reason="no browser here (package chromium)")
def test_the_page_lists_the_servers(all_serving):
    async def look():
        async with Browser() as browser:
            await browser.open(f"http://{all_serving.nodes[1].admin}/")
            await browser.until("document.getElementById('servers').innerText.includes('node 3')")
            assert await browser.run("document.querySelectorAll('#servers tbody tr').length") == 3
            assert browser.problems == []

    asyncio.run(look())


def test_servers_all_names_the_node_that_does_not_serve(postgres_programs, monkeypatch):
    def ouro(*words):
        done = ouro_here("servers", *words, f"--data={ring.nodes[0].data}")
        return done.returncode, " ".join((done.stdout + done.stderr).split())

    def take_port():
        with suppress(OSError):
            return socket.create_server((ring.nodes[2].address, ring.postgres_port))

    monkeypatch.setattr("ourodb.cli.servers.GRACE_SECONDS", 0)
    with postgres_ring(nodes=3) as ring:
        until(lambda: len(ring.nodes[0].status()["postgres"]["candidates"]) == 3)
        postmaster = ring.nodes[2].postgres_pid
        ring.nodes[2].pause()
        os.kill(postmaster, signal.SIGQUIT)
        with until(take_port):
            ring.nodes[2].resume()
            until(lambda: ring.nodes[2].status()["postgres"]["failed_starts"])
            code, said = ouro("all")
        assert (code, "on node 1, node 2; node 3 couldn't start PostgreSQL: " in said) == (1, True), said
        until(lambda: ouro_here("handover", "3", f"--data={ring.nodes[0].data}").returncode == 0)
        until(lambda: ouro("all")[0] == 0)
        ring.nodes[2].kill()
        code, said = ouro("all")
        assert (code, said.endswith("on node 1, node 2; node 3 is down")) == (1, True), said
        assert ouro() == (0, said.removeprefix("ouro servers: "))
        assert "nothing was restarted, since node 3 is down" in ouro("--restart")[1]


def test_a_read_only_server_follows_ddl_and_libpq_tells_it_apart(postgres_programs, connect):
    with serving_ring(nodes=2) as ring:
        read_only = "--postgres-settings=default_transaction_read_only=on"
        ring.plan = replace(ring.plan, options=(*ring.plan.options, read_only))
        ring.add()
        ring.wait_for_postgres()
        url = f"{ring.postgres_url()}&target_session_attrs="
        reader = connect(url + "read-only")
        for number in range(8):
            run(connect(url + "read-write"), f"CREATE TABLE t{number} AS SELECT {number} AS n")
            assert run(reader, f"TABLE t{number}") == [(number,)]
        assert run(reader, "SELECT host(inet_server_addr())") == [(ring.nodes[2].address,)]
        assert outcome(reader, "DELETE FROM t0") == "25006"
