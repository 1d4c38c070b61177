"""Change scans. If this fails, the change log lacks a commit, or costs row scans, wake-ups or disk space in vain."""

from __future__ import annotations

import pytest
from tests.harness.seated import Client, Seated, key, space
from tests.replication.kv.locking import NEW, A, B, C, D, flushed

from ourodb.replication.kv.messages.change_pages import KeyChange, changes_in
from ourodb.replication.kv.messages.protocol import (
    CHANGES,
    LASTING,
    MOMENT,
    MORE,
    MOVED,
)
from ourodb.replication.kv.replica import change_server

pytestmark = pytest.mark.slow


def now(client: Client) -> int:
    return client.ok(MOMENT, flags=LASTING).moment


def cell(at_us: int) -> list[bytes]:
    return [at_us.to_bytes(8, "big")]


def changes(client: Client, after_us: int, at_us: int, first_page: int = 0) -> list[KeyChange]:
    found: list[KeyChange] = []
    number, flags = first_page, MORE
    while flags & MORE:
        _, flags, _, (page,) = client.ok(CHANGES, cell(after_us), count=number, moment=at_us)
        found += changes_in(page)
        number += 1
    return found


def latest(found: list[KeyChange]) -> dict[bytes, tuple[int, bytes | None]]:
    return {key: (at_us, value) for at_us, key, value in sorted(found, key=lambda each: each[0])}


def ways(ring: Seated) -> dict[str, int]:
    counts = [ring.node(each.index).open_transactions.read_server.changes.scans for each in ring.machines]
    return {way: sum(each[way] for each in counts) for way in counts[0]}


def begin(client: Client) -> int:
    """Return the end of a first scan, which has told all nodes to keep their logs."""
    at_us = now(client)
    changes(client, at_us, at_us)
    return at_us


@pytest.fixture(params=["log", "rows"])
def way(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    if request.param == "rows":
        monkeypatch.setattr(change_server, "first_entry_after", lambda replica, after_us: 0)
    return request.param


def test_scan_has_the_changes_between_its_times(ring: Seated, way: str) -> None:
    client = ring.connect()
    client.commit({A: b"0", B: b"0", C: b"0", D: b"0"})
    ring.world.run_for(1)
    after_us = begin(client)
    first_us = client.commit({A: b"1", B: None, C: MOVED})
    second_us = client.commit({key(3): b"2"})
    at_us = now(client)
    client.commit({A: b"3", B: b"3", D: None, key(4): b"3"})
    assert latest(changes(client, after_us, at_us)) == {
        A: (first_us, b"1"),
        B: (first_us, None),
        C: (first_us, MOVED),
        key(3): (second_us, b"2"),
    }
    assert bool(ways(ring)["rows"]) == (way == "rows")


def test_large_transaction_counts_from_its_commit(ring: Seated, way: str) -> None:
    client, writes = ring.connect(), {key(number): NEW for number in range(4_000, 6_000)}
    after_us = begin(client)
    large = flushed(ring.connect(), writes)
    open_us = now(client)
    assert changes(client, after_us, open_us) == []
    commit_us = large.commit({})
    found = latest(changes(client, open_us, now(client)))
    assert {each: found[each] for each in found if each.startswith(space(1))} == dict.fromkeys(
        writes, (commit_us, NEW)
    )
