"""Today's code is started where an operator has missed a step: beside running nodes of a release, or with a hold.

If this fails, two releases write to one cluster, or a hold promises a rollback that can't be had.
"""

from __future__ import annotations

import json
import socket
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

import pytest
from tests.harness.nodes import NodeProcess, crashes_in
from tests.harness.released import RELEASE_1, RELEASE_2, RELEASE_7, VERSIONS, sources
from tests.node.migrations.backups.test_snapshots import SHOP, execute
from tests.node.migrations.clients import LedClient, RingClient, check_once_led, wait_for_writes, writing
from tests.postgres.stored.released import released_cluster

from ourodb.testing.process import READY, until

pytestmark = pytest.mark.slow

WAITS = "waits for the nodes of an earlier release: stop "
OPTIONS = b"\x04\x00\x00\x00\x05\x00\x00\x00\x00"
"""A request of the native protocol that needs no login."""


def answers_clients(node) -> bool:
    try:
        with socket.create_connection((node.address, node.port), timeout=1) as connection:
            connection.sendall(OPTIONS)
            return bool(connection.recv(1))
    except OSError:
        return False


def replace(node) -> None:
    assert node.stop() == 0
    node.is_released = False
    node.launch()


def assert_waits_for(node, older) -> None:
    """Its log and its status name exactly these nodes, and it serves nobody."""

    def names_them(text: str) -> bool:
        told = [line for line in text.splitlines() if WAITS in line]
        return (
            bool(told)
            and told[-1].count(" (127.") == len(older)
            and all(one.peer in told[-1] for one in older)
        )

    until(lambda: node.check_alive() or READY in node.output or names_them(node.output), node.last_words)
    assert READY not in node.output
    status = node.status()
    assert names_them(status["warnings"][0])
    assert (len(status["older_nodes"]), status["attention"]) == (len(older), [])
    with pytest.raises(HTTPError) as refused:
        build_opener(ProxyHandler({})).open(f"http://{node.admin}/ready")
    assert json.load(refused.value)["reasons"] == ["the node waits until the other nodes run its release"]
    assert not answers_clients(node)


@pytest.mark.parametrize("release", [RELEASE_2, RELEASE_7], ids=["early-0.2.0", "0.6.0"])
def test_a_node_waits_until_the_older_ones_are_replaced(release):
    with released_cluster(3, release=release, postgres=False) as ring:
        last, second, first = ring.nodes
        clients = [RingClient(ring), LedClient(ring)]
        for client in clients:
            client.connect(last.number)
            client.set_up()
        with writing(clients):
            wait_for_writes(clients, 2)
            replace(first)
            assert_waits_for(first, [last, second])
            # The older majority goes on.
            wait_for_writes(clients, 5)
            assert_waits_for(first, [last, second])

        # A majority of new nodes waits too: the older one would go on taking writes at ONE.
        replace(second)
        for node in (second, first):
            assert_waits_for(node, [last])
        assert answers_clients(last)

        waiting = [first.pid, second.pid]
        replace(last)
        ring.start()
        assert [first.pid, second.pid] == waiting
        for client in clients:
            client.connect(first.number)
            check_once_led(client)
            client.write()
            client.check()
        assert [line for node in ring.nodes for line in crashes_in(node)] == []


@pytest.mark.parametrize("release", VERSIONS, ids=list("1234567"))
def test_a_hold_refuses_an_older_store_and_leaves_it_to_its_release(release, tmp_path):
    released, data = {"PYTHONPATH": str(sources(tmp_path / "released", release))}, tmp_path / "data"
    old = NodeProcess(data, environment=released)
    held, new = NodeProcess(data, "--upgrade=hold"), NodeProcess(data)

    def files() -> dict:
        return {path: path.read_bytes() for path in data.rglob("*") if path.is_file()}

    try:
        execute(old.start(), *SHOP)
        for end in (old.kill, old.stop):
            end()
            before = files()
            with pytest.raises(RuntimeError, match=r"ended with [1-9]"):
                held.start()
            assert "--upgrade hold" in held.output
            assert "copy their data directories" in " ".join(held.output.split())
            assert files() == before
            assert execute(old.start(), "SELECT c FROM shop.t") == [0, 1]

        assert old.stop() == 0
        assert execute(new.start(), "SELECT c FROM shop.t") == [0, 1]
        new.kill()
        with pytest.raises(RuntimeError, match="can't be opened" if release == RELEASE_1 else "format"):
            old.start()
        # The hold is for the releases after this one.
        assert execute(held.start(), "SELECT c FROM shop.t") == [0, 1]
    finally:
        for node in (old, held, new):
            node.kill()
