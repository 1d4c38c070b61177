"""Three nodes of each release are killed under load, and today's code starts on their disks.

If this fails, an upgrade loses an acknowledged write, shows a part of a transaction, or makes a backup useless; or a
crash during the first start does.
"""

from __future__ import annotations

import time
from contextlib import ExitStack
from dataclasses import dataclass

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness import conda, released
from tests.harness.nodes import crashes_in
from tests.node.migrations.clients import (
    CqlClient,
    LedClient,
    RingClient,
    SqlClient,
    check_once_led,
    wait_for_writes,
    writing,
)
from tests.node.migrations.crashes import kill_together, stored_in
from tests.postgres.stored.large import FLUSHING
from tests.postgres.stored.released import install, released_cluster, released_ouro

from ourodb.postgres.library import find_library
from ourodb.testing.process import READY, until

pytestmark = pytest.mark.slow

NO_REPAIR = "--repair-every=0"
"""Only hints bring a node the writes that it has missed."""


@dataclass(frozen=True)
class Case:
    release: str
    all_serve: bool = False

    def is_from(self, release: str) -> bool:
        order = list(released.VERSIONS)
        return order.index(self.release) >= order.index(release)


CASES = [
    pytest.param(Case(released.RELEASE_1), id="0.1.0"),
    pytest.param(Case(released.RELEASE_2), id="early-0.2.0"),
    pytest.param(Case(released.RELEASE_3), id="0.2.0"),
    pytest.param(Case(released.RELEASE_4), id="0.3.0-one-server"),
    pytest.param(Case(released.RELEASE_5), id="0.4.0-one-server"),
    pytest.param(Case(released.RELEASE_5, all_serve=True), id="0.4.0-all-serve"),
    pytest.param(Case(released.RELEASE_6), id="0.5.0-one-server"),
    pytest.param(Case(released.RELEASE_6, all_serve=True), id="0.5.0-all-serve"),
    pytest.param(Case(released.RELEASE_7), id="0.6.0-one-server"),
    pytest.param(Case(released.RELEASE_7, all_serve=True), id="0.6.0-all-serve"),
]


def connect_all(clients, node: int) -> None:
    for client in clients:
        if isinstance(client, CqlClient):
            client.connect(node)


def disconnect_all(clients) -> None:
    for client in clients:
        if isinstance(client, CqlClient):
            client.disconnect()


def kill_during_first_starts(ring) -> None:
    """Kill the nodes while they open their stores, then when one is ready, and then when one takes a login."""
    logs = {node: set(node.data.glob("*.log")) for node in ring.nodes}
    for node in ring.nodes:
        node.launch()
    opened_s = {}

    def kill_opened() -> bool:
        for node in ring.nodes:
            # RocksDB begins a new log when it opens a store. Each node gets a little further from there.
            if set(node.data.glob("*.log")) - logs[node]:
                opened_s.setdefault(node, time.monotonic())
            if node not in opened_s:
                node.check_alive()
            elif time.monotonic() - opened_s[node] >= 0.1 * node.number:
                node.kill()
        return not any(node.is_running for node in ring.nodes)

    until(kill_opened, ring.nodes[0].last_words, pause_s=0.005)
    moments = [lambda node: READY in node.output, *([ring.takes_logins] if ring.postgres_port else [])]
    for has_come in moments:
        for node in ring.nodes:
            node.launch()
        until(
            lambda has_come=has_come: any(node.check_alive() or has_come(node) for node in ring.nodes),
            ring.nodes[0].last_words,
            pause_s=0.1,
        )
        kill_together(ring.nodes)


def check_and_go_on(ring, clients, acknowledged) -> dict:
    """Each client finds its writes, and then writes more. Returns what each has found."""
    found = {}
    for client in clients:
        found[client] = check_once_led(client, acknowledged[client])
        before = client.sent
        if isinstance(client, SqlClient):
            assert [client.stored(node.number) for node in ring.nodes] == [found[client]] * 3
            client.write_everywhere()
            # The rows that the open transaction had locked are free.
            assert ring.psql("UPDATE shelves SET cans = 0") == ""
        else:
            client.write()
            client.write()
        client.check(found[client] | set(range(before + 1, client.sent + 1)))
    return found


@pytest.mark.gate("0.6.0-all-serve")
@pytest.mark.parametrize("case", CASES)
def test_a_killed_cluster_starts_whole(case, tmp_path):
    has_postgres, has_backups = case.is_from(released.RELEASE_4), case.is_from(released.RELEASE_3)
    if has_postgres:
        find_library(conda.programs("postgresql"))
    target = str(tmp_path / "target")
    with released_cluster(3, release=case.release, postgres=has_postgres) as ring:
        if case.all_serve:
            ring.let_all_serve()
        lasting = ring.wait_for_postgres() if has_postgres else ring.nodes[0]
        absent = ring.nodes[lasting.number - 1]
        clients = [on_ring := RingClient(ring)]
        if case.is_from(released.RELEASE_2):
            clients.append(LedClient(ring))
        if has_postgres:
            clients.append(sql := SqlClient(ring))
        connect_all(clients, lasting.number)
        for client in clients:
            client.set_up()

        with writing(clients), ExitStack() as transactions:
            wait_for_writes(clients, 4)
            backed_up = {client: set(client.acknowledged) for client in clients}
            if has_backups:
                answer(released_ouro(ring, "backup", target, *home(ring), "--json"))
            after_backup = {client: client.sent for client in clients}
            absent.kill()
            until(lambda: sum(one["state"] == "UP" for one in lasting.status()["members"]) == 2)
            first_hinted = on_ring.sent + 1
            wait_for_writes(clients, 4)
            hinted = {number for number in set(on_ring.acknowledged) if number >= first_hinted}
            if has_postgres:
                settings = FLUSHING if case.is_from(released.RELEASE_6) else ""
                transactions.enter_context(sql.left_open(lasting.number, settings))
            wait_for_writes(clients, 2)
            kill_together(ring.nodes)
        disconnect_all(clients)
        assert hinted
        assert stored_in(lasting.data, "hints")

        install(ring, NO_REPAIR)
        kill_during_first_starts(ring)
        ring.start()
        until(lambda: hinted <= on_ring.held_by(absent.number), lambda: "hints are missing", pause_s=1)
        connect_all(clients, absent.number)
        on_ring.wait_for_batches()
        check_and_go_on(ring, clients, {client: set(client.acknowledged) for client in clients})

        if has_backups:
            answer(ouro_here("restore", target, *home(ring), "--replace", "--json"))
            if has_postgres:
                ring.wait_for_postgres()
            for client, found in check_and_go_on(ring, clients, backed_up).items():
                assert max(found) <= after_backup[client]
        assert [line for node in ring.nodes for line in crashes_in(node)] == []
