"""Tables of special shapes through a backup and a restore. If this fails, their rows or indexes are lost."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.backup.commands import answer, back_up, home, ouro_here
from tests.backup.everything import run

from ourodb.testing.ring import Ring

KEYSPACE = (
    "CREATE KEYSPACE {} WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': 2}}"
    " AND consistency = 'global' AND sharding = {{'by': 'key', 'key': 'text', 'at': ['I', 'T']}}"
)
NAMES = ("A", "I", "Ia", "S", "T", "z")
PARTS = 7
"""Rows of a MiB in one partition: several pieces."""


@pytest.mark.slow
def test_tables_ordered_by_key_with_vectors_and_a_large_partition(
    target: Ring, name: str, tmp_path: Path
) -> None:
    session = target.session
    run(session, KEYSPACE.format(name))
    run(session, f"CREATE TABLE {name}.pictures (k text PRIMARY KEY, v vector<float, 2>)")
    run(
        session,
        f"CREATE INDEX ON {name}.pictures (v) USING 'sai' WITH OPTIONS = {{'similarity_function': 'euclidean'}}",
    )
    run(session, f"CREATE TABLE {name}.films (k text, part int, content blob, PRIMARY KEY (k, part))")
    for at, key in enumerate(NAMES):
        run(session, f"INSERT INTO {name}.pictures (k, v) VALUES (%s, [{at}, 1])", key)
    insert = session.prepare(f"INSERT INTO {name}.films (k, part, content) VALUES ('S', ?, ?)")
    films = [("S", part, bytes([part]) * (1 << 20)) for part in range(PARTS)]
    for film in films:
        session.execute(insert, film[1:])
    back_up(target, tmp_path, name)
    run(session, f"DROP KEYSPACE {name}")
    answer(ouro_here("restore", str(tmp_path), *home(target), "--json"))
    assert [key for (key,) in run(session, f"SELECT k FROM {name}.pictures")] == list(NAMES)
    nearest = run(session, f"SELECT k FROM {name}.pictures ORDER BY v ANN OF [2.9, 1] LIMIT 2")
    assert [key for (key,) in nearest] == ["S", "Ia"]
    assert list(map(tuple, run(session, f"SELECT * FROM {name}.films"))) == films
    run(session, f"DROP KEYSPACE {name}")
