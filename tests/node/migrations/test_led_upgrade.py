"""A ring of release 2 or 3 is stopped and upgraded, and then grows.

If this fails, something that the release stored is lost: ranges, indexes, views, roles, functions or history.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import chdir
from pathlib import Path

import pytest
from cassandra import ConsistencyLevel as Level
from cassandra import Unauthorized
from cassandra.auth import PlainTextAuthProvider
from cassandra.cluster import NoHostAvailable
from tests.harness.moving import MOVE_SECONDS_MAX
from tests.harness.nodes import NodeProcess
from tests.harness.released import RELEASE_2, RELEASE_3, sources
from tests.harness.ring import Ring, connect, connect_to, eventually
from tests.node.migrations.purses import (
    CENTS,
    OPTIONS,
    PURSES,
    ROWS,
    STORED,
    rows,
    split,
    stop_and_upgrade,
    use_everything,
)
from tests.replication.ranges.payers import is_settled, open_bank

pytestmark = pytest.mark.slow


def check_role(node: NodeProcess) -> None:
    """The node requires a login, and knows the password and the rights that the older release stored."""
    with pytest.raises(NoHostAvailable, match="password"):
        connect_to(node, auth_provider=PlainTextAuthProvider("teller", "wrong"))
    session = connect_to(node, auth_provider=PlainTextAuthProvider("teller", "pw"))
    try:
        assert rows(session, "SELECT color FROM bank.items WHERE id = -1") == [("new",)]
        with pytest.raises(Unauthorized):
            session.execute("SELECT id FROM shop.items")
    finally:
        session.cluster.shutdown()


@pytest.mark.parametrize("release", [RELEASE_2, RELEASE_3], ids=["release_2", "release_3"])
def test_ring_with_leaders_is_upgraded(release: str, make_ring: Callable[..., Ring], tmp_path: Path) -> None:
    released = {"PYTHONPATH": str(sources(tmp_path / "released", release))}
    ring = make_ring(4, options=OPTIONS, environment=lambda number: released if number < 4 else {})
    fourth = ring.nodes.pop()
    fourth.options = [*fourth.options, "--auth", "password"]
    # These nodes run functions in a process without an environment. It finds their sources only by its folder.
    with chdir(released["PYTHONPATH"]):
        first = ring.start().nodes[0]
    session = connect(ring.nodes, auth_provider=PlainTextAuthProvider("teller", "pw"))
    try:
        open_bank(session, ROWS)
        for statement in STORED:
            rows(session, statement, Level.ALL)
        (written_us,) = session.execute("SELECT writetime(color) FROM bank.items WHERE id = -1").one()
        moment_ms = written_us // 1000
        eventually(lambda: time.time() * 1000 > moment_ms + 2, "the millisecond is over")
        session.execute("UPDATE bank.items SET color = 'new' WHERE id = -1")
        split(first, "-8000000000000000000", {1, 2, 3})
        use_everything(first, 1, moment_ms)
        session.cluster.shutdown()

        stop_and_upgrade(ring)
        eventually(lambda: is_settled(first, {1, 2, 3}), "all ranges are led", MOVE_SECONDS_MAX)
        for step, coordinator in enumerate(ring.nodes, 2):
            use_everything(coordinator, step, moment_ms)
        fourth.start()
        eventually(lambda: is_settled(first, {1, 2, 3, 4}), "the fourth node has copies", MOVE_SECONDS_MAX)
        split(first, "-9000000000000000000", {1, 2, 3, 4})
        session = connect_to(first)
        assert rows(session, "SELECT sum(cents) FROM bank.purses") == [(PURSES * CENTS,)]
        assert rows(session, "SELECT count(*) FROM bank.accounts") == [(ROWS,)]
        check_role(fourth)
        assert rows(session, "SELECT shop.twice(id) FROM shop.items WHERE id = 2") == [(4,)]
    finally:
        session.cluster.shutdown()
        if fourth.alive():
            fourth.kill()
