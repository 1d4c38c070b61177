"""Nodes come and go, and with them the copies of keyspaces with leaders, while payments go on.

If this fails, rows that were acknowledged are lost when machines are exchanged, or a node can never be given back.
"""

from __future__ import annotations

from collections.abc import Callable
from urllib.error import HTTPError

import pytest
from tests.harness.moving import MOVE_SECONDS_MAX, number_of
from tests.harness.nodes import NodeProcess
from tests.harness.ring import SIMPLE_3, Ring, connect, eventually
from tests.replication.ranges.payers import (
    is_settled,
    open_bank,
    ranges,
)

pytestmark = pytest.mark.slow

ROWS = 200


def states_of(node: NodeProcess) -> list[str]:
    """Of all members."""
    return [str(member["state"]) for member in node.admin("status")["members"]]


def send_away(node: NodeProcess, how: str, number: int) -> None:
    """Remove or decommission a member. A voter whose disk stalls leaves that in doubt, so ask until it is certain."""

    def is_decided() -> bool:
        try:
            node.admin(how, {"node": number})
        except HTTPError as error:
            with error:
                said = error.read().decode()
        else:
            return True
        if all(one["movement"] for one in node.admin("status")["members"] if one["id"] == number):
            return True
        assert "is in doubt" in said or "is impossible now" in said, said
        return False

    eventually(is_decided, f"node {number} is going", MOVE_SECONDS_MAX)


def test_copies_go_where_the_nodes_are(make_ring: Callable[..., Ring]) -> None:
    """A fourth node joins, a dead one is removed, copies become fewer, and one more node leaves."""
    ring = make_ring(4)
    fourth = ring.nodes.pop()
    ring.start()
    try:
        session = connect(ring.nodes)
        payers = open_bank(session, ROWS)
        for payer in payers:
            payer.start()
        try:
            fourth.start()
            eventually(
                lambda: is_settled(fourth, {1, 2, 3, 4}), "the fourth node has copies", MOVE_SECONDS_MAX
            )
            dead = ring.nodes.pop(0)
            number = number_of(ring, dead)
            dead.kill()
            eventually(lambda: "DOWN" in states_of(fourth), "it is down")
            eventually(
                lambda: fourth.admin("status")["leader"] not in (None, 0, number), "somebody else decides"
            )
            send_away(fourth, "remove", number)
            eventually(lambda: len(states_of(fourth)) == 3, "who died is gone", MOVE_SECONDS_MAX)
            assert all({copy["node"] for copy in one["copies"]} == {2, 3, 4} for one in ranges(fourth))
            eventually(lambda: is_settled(fourth, {2, 3, 4}), "all are led")
            eventually(lambda: sum(payer.paid for payer in payers) > 100, "payments were made")
        finally:
            for payer in payers:
                payer.stop()
            for payer in payers:
                payer.join()
        assert [problem for payer in payers for problem in payer.problems] == []
        fewer = SIMPLE_3.replace("3", "2")
        session.execute(f"ALTER KEYSPACE bank WITH replication = {{{fewer}}}")
        eventually(
            lambda: is_settled(fourth, {2, 3, 4}, copies=2),
            "there are two copies of each range",
            MOVE_SECONDS_MAX,
        )
        leaver = ring.nodes.pop(0)
        send_away(fourth, "decommission", number_of(ring, leaver))
        eventually(lambda: len(states_of(fourth)) == 2, "who leaves is gone", MOVE_SECONDS_MAX)
        leaver.kill()
        assert {row.id for row in session.execute("SELECT id FROM bank.accounts")} == set(range(ROWS))
    finally:
        fourth.kill()
