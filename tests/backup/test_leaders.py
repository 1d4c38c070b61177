"""Rows of keyspaces with leaders in snapshots, and on their way into keyspaces of either kind."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from tests.backup.between import Between, Forward
from tests.backup.commands import answer, into, ouro_here, refusal, snapshots_of
from tests.backup.conftest import Source
from tests.backup.everything import assert_same, run, view
from tests.harness.keyspaces import LEADERS, keyspace_cql

from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow

LARGE = "x" * 60_000
"""Four rows of these make a batch."""


def test_from_the_ring_to_leaders_and_back(source: Source, target: Ring, name: str, tmp_path: Path) -> None:
    """Broken, who has chosen the wrong kind of keyspace keeps it, or loses rows on the way to the other."""
    session = target.session
    run(session, keyspace_cql(name, 3, LEADERS))
    answer(ouro_here("restore", source.snapshot, *into(target), "--as", name, "--json"))
    snapshots = snapshots_of(target, name, tmp_path)
    run(session, keyspace_cql(f"{name}_ring", 3))
    options = ["--keyspace", name, "--as", f"{name}_ring", "--json"]
    report = answer(ouro_here("restore", *snapshots, *into(target), *options))
    assert report["warnings"] == []
    assert_same(source.view, view(session, f"{name}_ring"))


def test_keys_in_order_come_back_while_clients_write(target: Ring, name: str, tmp_path: Path) -> None:
    """Broken, an ordered keyspace has no backup, a restore that broke off begins anew, or what was deleted before the
    snapshot, or written since the restore began, is undone.
    """
    session = target.session
    sharding = "{'by': 'key', 'key': 'text', 'at': ['I', 'T']}"
    run(session, keyspace_cql(name, 3, LEADERS, f"sharding = {sharding}"))
    run(
        session,
        f"CREATE TABLE {name}.people (name text, n int, v text, gone int, t set<int>, PRIMARY KEY (name, n))",
    )
    run(session, f"ALTER TABLE {name}.people DROP gone")
    run(session, f"ALTER TABLE {name}.people ADD w int")
    for letter in "ADGJMPSVY":
        run(
            session,
            f"INSERT INTO {name}.people (name, n, v, w, t) VALUES (%s, 1, %s, 7, {{1, 2}})",
            letter,
            LARGE,
        )
        run(session, f"INSERT INTO {name}.people (name, n) VALUES (%s, 2)", letter)
        run(session, f"DELETE FROM {name}.people WHERE name = %s AND n = 2", letter)
    before = list(run(session, f"SELECT name, n, v, w, t, WRITETIME(w) FROM {name}.people"))
    snapshots = snapshots_of(target, name, tmp_path)
    options = ["--keyspace", f"{name}=other", "--as", "another"]
    assert "say which with --keyspace" in refusal(ouro_here("restore", *snapshots, *into(target), *options))
    assert "--merge" in refusal(ouro_here("restore", *snapshots, *into(target), "--keyspace", name))
    copy = f"{name}_copy"

    def break_off(number: int, forward: Forward) -> tuple[int, bytes]:
        if number == 1:
            run(session, f"UPDATE {copy}.people SET w = 8 WHERE name = 'A' AND n = 1")
        return forward() if number < 2 else (400, json.dumps({"error": "enough"}).encode())

    options = ["--keyspace", f"{name}={copy}"]
    with Between(target.nodes[0].admin, break_off) as between:
        refused = refusal(ouro_here("restore", *snapshots, "--into", between.admin, *options))
    place = re.search(rf"--resume-at ({copy}\.people:0x[0-9a-f]+)$", refused)
    assert place is not None, refused
    report = answer(
        ouro_here("restore", *snapshots, *into(target), *options, "--resume-at", place[1], "--json")
    )
    assert report["warnings"] == []
    after = list(run(session, f"SELECT name, n, v, w, t, WRITETIME(w) FROM {copy}.people"))
    assert after[0].w == 8
    assert after[1:] == before[1:]
    assert [row.name for row in after] == list("ADGJMPSVY")
