"""The checks of a statement's foreign keys share one timestamp, however slow they are and whatever others commit.

If this fails, a busy cluster takes a round trip for each row, or a check misses a child.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from tests.postgres.servers.sessions import Servers, ended, waiting
from tests.postgres.tables.sessions import TIMEOUT_S, begun, run

from ourodb.testing.process import until

TABLES = """
    CREATE TABLE parents (id int PRIMARY KEY); INSERT INTO parents SELECT generate_series(1, 100);
    CREATE TABLE children (id int PRIMARY KEY, parent int REFERENCES parents ON DELETE {action});
    CREATE TABLE other (n int);
    CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE name text; BEGIN
        name := set_config('application_name', 'at ' || OLD.id, true);
        WHILE (pg_stat_file('{gates}/' || OLD.id, true)).size IS NULL LOOP END LOOP;
        RETURN NULL;
    END $$;
    CREATE TRIGGER pause AFTER DELETE ON parents FOR EACH ROW WHEN (OLD.id > 50) EXECUTE FUNCTION pause()
"""
"""After the foreign key's trigger for a parent above 50, the statement waits for a file. It runs no query for that, and
doesn't sleep, since either would end the series."""
TIMESTAMP_LASTS_S = 0.1


@pytest.fixture
def gates() -> Iterator[Path]:
    """A folder that the servers can read, even if they run as another user."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        yield Path(folder)


@contextmanager
def paused(servers: Servers, gates: Path, parent: int) -> Iterator[None]:
    question = f"SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'at {parent}'"
    try:
        until(lambda: run(servers.c, question), lambda: "the trigger hasn't come", TIMEOUT_S)
        yield
    finally:
        (gates / str(parent)).touch()


def requests_in(result: Any) -> int:
    return result[0][0][0]["Store Requests"]


@pytest.mark.parametrize("event", ["time", "a commit here", "DDL elsewhere"])
def test_what_happens_between_two_checks_costs_no_request(servers, gates, event):
    count = 6
    neighbour = servers.on(0)
    events: dict[str, Callable[[], Any]] = {
        "time": partial(time.sleep, TIMESTAMP_LASTS_S),
        "a commit here": partial(run, neighbour, "INSERT INTO other VALUES (1)"),
        "DDL elsewhere": partial(run, servers.b, "TRUNCATE other"),
    }
    run(servers.a, TABLES.format(action="CASCADE", gates=gates))
    run(servers.a, "INSERT INTO children SELECT id, id FROM parents")
    deletion = "EXPLAIN (ANALYZE, FORMAT JSON) DELETE FROM parents WHERE id BETWEEN {0} + 1 AND {0} + " + str(
        count
    )
    quiet = requests_in(run(servers.a, deletion.format(0)))
    future = begun(servers.a, deletion.format(50))
    for parent in range(51, 51 + count):
        with paused(servers, gates, parent):
            events[event]()
    assert requests_in(*ended(future)) <= quiet + 2
    assert servers.everywhere("SELECT count(*) FROM children") == [(100 - 2 * count,)]


@pytest.mark.parametrize("server", [0, 1])
def test_a_check_by_an_index_that_is_newer_than_the_series_finds_the_child(anywhere, gates, server):
    run(anywhere.a, TABLES.format(action="NO ACTION", gates=gates))
    run(anywhere.a, "INSERT INTO children VALUES (1, 52); SET enable_seqscan = off")
    future = begun(anywhere.a, "DELETE FROM parents WHERE id IN (51, 52)")
    (gates / "52").touch()
    with paused(anywhere, gates, 51):
        run(anywhere.on(server), "CREATE INDEX ON children (parent)")
    assert ended(future) == ["23503"]


@pytest.mark.gate("ours-0", "ours-1")
@pytest.mark.parametrize("server", [0, 1])
def test_a_cascade_finds_the_child_whose_writer_it_has_waited_for(anywhere, server):
    run(
        anywhere.a,
        """CREATE TABLE tree (id int PRIMARY KEY, parent int REFERENCES tree ON DELETE CASCADE);
        CREATE INDEX ON tree (parent); INSERT INTO tree SELECT i, nullif(i / 2, 0) FROM generate_series(1, 63) i""",
    )
    writer = anywhere.on(server)
    run(writer, "BEGIN; INSERT INTO tree VALUES (100, 20)")
    deletion = waiting(anywhere.a, "DELETE FROM tree WHERE id = 1")
    run(writer, "COMMIT")
    assert ended(deletion) == [1]
    assert anywhere.everywhere("TABLE tree") == []
