"""Transactions between nodes that are far apart, on virtual time.

If this fails, a transaction's round trips grow with its ranges, or contended ones don't commit.
"""

from __future__ import annotations

from itertools import combinations, pairwise, product

import pytest
from tests.harness.variants import sampled
from tests.harness.virtual_ring import Ring, as_int
from tests.replication.ranges.transactions.bank import leaders

from ourodb.errors import Overloaded
from ourodb.sim.client import CqlClient
from ourodb.sim.workloads.stage import Script

pytestmark = pytest.mark.slow

ROUND_TRIP_MS = 150


def far_bank(nodes: int, ranges: int, round_trip_ms: int = ROUND_TRIP_MS) -> Ring:
    """An account in each range."""
    ring = Ring(nodes)
    ring.done(
        0,
        "CREATE KEYSPACE bank WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3} AND"
        f" consistency = 'global' AND sharding = {{'by': 'key', 'key': 'int', 'at': {list(range(1, ranges))}}}",
    )
    ring.done(0, "CREATE TABLE bank.accounts (id int PRIMARY KEY, cents int)")
    assert ring.world.run_until(lambda: -1 not in leaders(ring), 30)
    ring.done(0, batch(range(ranges)))
    for one, other in combinations(range(nodes), 2):
        ring.world.network.set_link(one, other, round_trip_ms)
    for at in range(nodes):
        ring.node(at).peers.gathers_ms = 0
    ring.run_for(8)
    return ring


def batch(accounts: range) -> str:
    return f"BEGIN BATCH UPDATE bank.accounts SET cents = 0 WHERE id IN {tuple(accounts)} APPLY BATCH"


def credit(accounts: range) -> str:
    return f"BEGIN TRANSACTION UPDATE bank.accounts SET cents += 1 WHERE id IN {tuple(accounts)}; COMMIT TRANSACTION"


def round_trips(ring: Ring, at: int, text: str) -> float:
    began_ns = ring.world.loop.now_ns
    ring.done(at, text)
    return (ring.world.loop.now_ns - began_ns) / 1e6 / ROUND_TRIP_MS


def total(ring: Ring) -> int | None:
    return as_int(ring.done(0, "SELECT sum(cents) FROM bank.accounts").rows[0][0])


@pytest.mark.parametrize(("nodes", "ranges"), sampled([(3, 100), (3, 20), (5, 10)], usual=[(3, 20), (5, 10)]))
def test_five_round_trips_from_any_node_to_ranges_that_rest(nodes: int, ranges: int) -> None:
    ring = far_bank(nodes, ranges)
    quiescences = [ring.node(at).range_store.quiescence for at in range(nodes)]
    for at in range(nodes):
        for text in credit(range(2)), credit(range(3)), (batch, credit)[at % 2](range(ranges)):
            for _ in range(30):
                if any(each.awake() for each in quiescences):
                    ring.run_for(1)
            assert not any(each.awake() for each in quiescences)
            assert round_trips(ring, at, text) < 4.7, (at, text)


def test_a_batch_does_not_wait_for_the_resolution_of_the_one_before() -> None:
    ring = far_bank(3, 6)
    for at in range(3):
        ring.done(at, credit(range(6)))
        assert max(round_trips(ring, at, batch(range(6))) for _ in range(2)) < 4.2
        assert total(ring) == 0


@pytest.mark.smoke
def test_wide_transactions_and_transfers_on_the_same_rows_all_commit() -> None:
    ring = far_bank(3, 12)
    wanted = [range(12), range(12), range(2, 12), range(0, 12, 7), range(3, 12, 7), range(4, 6)]
    for _ in range(3):
        asked = [ring.ask(number % 3, credit(accounts)) for number, accounts in enumerate(wanted)]
        assert [ring.reply(each).error for each in asked] == [None] * len(wanted)
        wanted.reverse()
    assert total(ring) == 3 * sum(map(len, wanted))


def test_commits_go_on_under_overload() -> None:
    """Five times as many arrive as can commit."""
    ring = far_bank(3, 6)
    asked = []
    for number in range(80):
        asked.append(ring.ask(number % 3, credit(range(6))))
        ring.run_for(ROUND_TRIP_MS / 1000)
    errors = [ring.reply(each).error for each in asked]
    assert errors[40:].count(None) >= 6
    assert total(ring) == 6 * errors.count(None)


@pytest.mark.parametrize(
    ("ranges", "round_trip_ms"), sampled(product([2, 16], [150, 300]), usual=[(2, 150), (16, 300)])
)
def test_eight_clients_of_hot_rows_commit_steadily_or_are_refused(ranges: int, round_trip_ms: int) -> None:
    ring = far_bank(3, ranges, round_trip_ms)
    loop = ring.world.loop
    began_ns, until_ns = loop.now_ns, loop.now_ns + 10 * 10**9
    commits_ns: list[int] = []
    errors: set[type] = set()

    def work(number: int) -> Script[None]:
        client = CqlClient(ring.world, [ring.machines[number % 3]], moves=False)
        while loop.now_ns < until_ns:
            reply = yield client.execute(credit(range(ranges)), timeout_s=10)
            if reply.error is None:
                commits_ns.append(loop.now_ns)
            else:
                errors.add(type(reply.error))

    tasks = [ring.world.spawn(work(number)) for number in range(8)]
    assert ring.world.run_until(lambda: all(task.is_kept for task in tasks), 30)
    assert errors <= {Overloaded}
    gaps_ns = [later - earlier for earlier, later in pairwise([began_ns, *commits_ns, until_ns])]
    assert max(gaps_ns) < 8 * round_trip_ms * 10**6
    assert total(ring) == ranges * len(commits_ns)
