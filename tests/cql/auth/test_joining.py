"""The members of a ring decide what clients are asked, and a node that asks for less doesn't serve.

If this fails, a node that somebody starts without ``--auth`` shows all rows of a ring with logins to everybody; or a
ring can't be changed to logins node by node any more.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cassandra.cluster import Cluster, NoHostAvailable
from tests.cql.auth.conftest import SUPERUSER, add_superuser
from tests.cql.auth.logins import asked, basic, logged_in
from tests.harness.nodes import NodeProcess

from ourodb.cql.auth.demands import is_as_before, lacking

pytestmark = pytest.mark.slow

Make = Callable[..., NodeProcess]


@pytest.fixture
def make(tmp_path: Path) -> Iterator[Make]:
    """A node on an address of its own; all that are made are of one ring."""
    made: list[NodeProcess] = []

    def make(*options: str) -> NodeProcess:
        name = f"n{len(made) + 1}"
        joins = [f"--join={made[0].address}", f"--secret=@{made[0].data / 'secret'}"] if made else []
        node = NodeProcess(
            tmp_path / name,
            *joins,
            "--gossip-ms=100",
            f"--host-id={name}",
            *options,
            host=f"127.0.71.{len(made) + 1}",
        )
        made.append(node)
        return node

    yield make
    for node in made:
        if node.alive():
            node.kill()


def changed(node: NodeProcess, auth: str) -> None:
    """Restart a node with another value of ``--auth``; an empty one: without."""
    others = [option for option in node.options if not option.startswith("--auth")]
    node.options = [*others, f"--auth={auth}"] if auth else others
    node.stop()
    node.start()


def serves_anybody(node: NodeProcess) -> bool:
    cluster = Cluster([node.host], port=node.port, protocol_version=5)
    try:
        cluster.connect().execute("SELECT key FROM system.local")
    except NoHostAvailable:
        return False
    finally:
        cluster.shutdown()
    return True


def test_who_asks_for_less_does_not_serve(make: Make) -> None:
    first, second = make("--auth=password").start(), make("--auth=password").start()
    add_superuser(first)
    for auth in ("off", "optional"):
        with pytest.raises(
            RuntimeError, match=r"(?s)ended with 2.*a name and a password \(--auth password\)"
        ):
            make(f"--auth={auth}").start()
    status = json.loads(asked(first, "/status", Authorization=basic(*SUPERUSER))[1])
    assert len(status["members"]) == 2
    # Nor does a member that is started again without the option.
    with pytest.raises(RuntimeError, match=r"(?s)ended with 2.*--auth password"):
        changed(second, "")
    # Unless somebody says that the ring is being changed.
    changed(second, "optional")
    assert serves_anybody(second)
    changed(second, "password")
    assert not serves_anybody(second)


def test_a_ring_gets_logins_node_by_node(make: Make) -> None:
    nodes = [make().start() for _ in range(3)]
    for node in nodes:
        changed(node, "optional")
        assert all(map(serves_anybody, nodes))
    add_superuser(nodes[0])
    for number, node in enumerate(nodes):
        changed(node, "password")
        with logged_in(node, *SUPERUSER) as session:
            session.execute("SELECT role FROM system_auth.roles")
        assert [serves_anybody(each) for each in nodes] == [each > number for each in range(3)]
        if number == 1:
            # What dies meanwhile comes back as it was.
            nodes[2].kill()
            nodes[2].start()


def test_the_first_of_a_ring_that_is_started_again(make: Make) -> None:
    """Broken, it waits for the others, and whoever starts one after the other waits for it."""
    first, second = make().start(), make().start()
    add_superuser(first)
    first.stop()
    second.stop()
    assert serves_anybody(second.start())


@pytest.mark.parametrize(
    ("asked", "is_same"),
    [(None, True), ("", False), ("nothing", True), ("password", False), ("tls", False)],
)
def test_a_node_that_hears_of_nobody_goes_on_as_before(asked: str | None, is_same: bool) -> None:
    assert is_as_before("nothing", asked) is is_same


@pytest.mark.parametrize(
    ("own", "others", "lacked"),
    [
        ("nothing", ["password", "password", "nothing"], ["password"]),
        ("nothing", ["password", "nothing"], []),
        ("nothing", ["password", "", ""], ["password"]),
        ("nothing", [], []),
        ("password tls", ["password tls certificate"], ["certificate"]),
        ("password", ["nothing"], []),
    ],
)
def test_most_decide(own: str, others: list[str], lacked: list[str]) -> None:
    assert lacking(own, others) == lacked
