"""The counts of an insert under a text key in a locale. If this fails, it waits or writes more than it needs."""

from __future__ import annotations

import time
import uuid
from typing import NamedTuple

import pytest
from tests.postgres.servers.test_shapes import count_waits
from tests.postgres.servers.test_spared_timestamps import requests
from tests.postgres.tables.sessions import run

from ourodb.cql.schema.names import POSTGRES_KEYSPACE

COLLATIONS = {"c": "C", "libc": "en_US", "icu": "en-US-x-icu"}
TRIES_MAX = 100
CLEANUP_S = 0.3
"""After so long, the entries that clean up after a commit have been written."""


class Cost(NamedTuple):
    requests: int
    trips: int
    """The round trips to the node, with the commit's."""
    entries: int
    """Of Raft's logs, up to the commit's answer."""


def count_entries(node):
    ranges = node.status("/ranges", {"keyspace": POSTGRES_KEYSPACE})["ranges"]
    return sum(max(copy["applied"] or 0 for copy in each["copies"]) for each in ranges)


def cost_of_insert(node, session, table, rows):
    keys = f"SELECT 'k' || md5(n || '{uuid.uuid4()}') FROM generate_series(1, {rows}) n"
    trips, entries = count_waits(session), count_entries(node)
    asked = requests(session, f"INSERT INTO {table} {keys}")
    entries = count_entries(node) - entries
    return Cost(asked, count_waits(session) - trips, entries)


def least_cost(node, session, table, rows, goal):
    """Chores and the last commit's cleanup add to the counts now and then, so try until each has been at its goal."""
    least = cost_of_insert(node, session, table, rows)
    for attempt in range(1, TRIES_MAX):
        if least == goal:
            break
        if attempt % 3 == 0:
            time.sleep(CLEANUP_S)
        least = Cost(*map(min, least, cost_of_insert(node, session, table, rows)))
    return least


@pytest.mark.gate
@pytest.mark.parametrize("is_split", [False, True])
def test_only_order_entries_in_another_range_add_to_the_counts(all_serving, servers, is_split):
    node, session = all_serving.nodes[0], servers.a
    run(session, "CREATE EXTENSION ourodb")
    for name, collation in COLLATIONS.items():
        run(session, f'CREATE TABLE {name} (id text COLLATE "{collation}" PRIMARY KEY)')
        if is_split:
            run(session, f"SELECT ourodb.split('{name}', 'z'::text)")
        goal = Cost(requests=1, trips=2, entries=2 if is_split and name == "icu" else 1)
        for rows in 1, 200:
            assert least_cost(node, session, name, rows, goal) == goal, (name, rows)
