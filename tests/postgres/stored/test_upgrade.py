"""A ring of 0.3.0 is upgraded node by node while a client writes to its PostgreSQL.

If this fails, an upgrade or its rollback loses commits, or 0.3.0 opens data that it would misread.
"""

from __future__ import annotations

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import psycopg2
import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.postgres.catalog.test_starts import problem_of
from tests.postgres.stored.released import released_cluster
from tests.postgres.tables.sessions import run

from ourodb.testing.process import RingError, until

PAUSE_S = 0.2
UPDATE = "ALTER EXTENSION ltree UPDATE"


def write(url: str, committed: list[int], over: threading.Event) -> None:
    numbers = itertools.count()
    while not over.wait(PAUSE_S):
        with suppress(psycopg2.OperationalError), closing(psycopg2.connect(url)) as session:
            session.autocommit = True
            while not over.wait(PAUSE_S):
                number = next(numbers)
                run(session, f"INSERT INTO events VALUES ({number}, 'n{number}')")
                committed.append(number)


def restart_all(ring, committed: list[int], *, is_released: bool) -> None:
    serving = ring.wait_for_postgres()
    for node in sorted(ring.nodes, key=lambda node: node is serving):
        assert node.stop() == 0
        node.is_released = is_released
        node.extra_options = () if is_released else ("--upgrade=hold",)
        node.start()
        ring.wait_until_all_up()
        enough = len(committed) + 2
        until(lambda enough=enough: len(committed) >= enough, node.last_words)


def assert_whole(ring, committed: list[int]) -> None:
    for condition in ("id = number", "path = ('n' || number)::ltree"):
        found = f"SELECT id FROM events WHERE {condition}"
        lost = f"SELECT number FROM unnest(ARRAY{committed}) number WHERE ({found}) IS NULL"
        assert ring.psql("SET enable_seqscan = off", lost) == ""
    assert ring.psql("SELECT id FROM held WHERE path = 'new'") == "1"


def test_forth_and_back_and_forth_under_writes(postgres_programs, tmp_path):
    committed: list[int] = []
    over = threading.Event()
    with released_cluster(3) as ring, ThreadPoolExecutor(1) as pool:
        ring.psql(
            "CREATE EXTENSION ltree VERSION '1.2'; CREATE TABLE events (id int PRIMARY KEY, path ltree UNIQUE)"
        )
        writer = pool.submit(write, ring.postgres_url(), committed, over)
        try:
            restart_all(ring, committed, is_released=False)
            ring.psql("CREATE TABLE held (LIKE events INCLUDING ALL); INSERT INTO held VALUES (1, 'new')")
            ring.psql("CREATE EXTENSION citext")
            with pytest.raises(RingError, match=r"events_path_key.* needs OuroDB 0\.4\.0"):
                ring.psql(UPDATE)
            restart_all(ring, committed, is_released=True)
            assert_whole(ring, committed)
            restart_all(ring, committed, is_released=False)
            serving = ring.wait_for_postgres()
            until(lambda: len(serving.status("/upgrade")["held_by"]) == 3)
            assert serving.status("/upgrade", {"finish": True})["is_finished"]
            ring.psql(UPDATE)
        finally:
            over.set()
            writer.result()
        answer(ouro_here("backup", str(tmp_path), *home(ring), "--json"))
        assert serving.stop() == 0
        ring.wait_for_postgres()
        assert_whole(ring, committed)
        serving.is_released = True
        with pytest.raises(RingError, match="store format 3"):
            serving.start()

    with released_cluster(1) as ring:
        answer(ouro_here("restore", str(tmp_path), *home(ring), "--replace", "--json"))
        assert problem_of(ring.nodes[0]).startswith("PostgreSQL's data has format 2")
