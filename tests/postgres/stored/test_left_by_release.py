"""What the real 0.3.0 leaves behind: a commit that is half resolved, and a backup with its history.

If this fails, an upgrade tears or loses an acknowledged commit, or an old backup no longer gives its moments.
"""

from __future__ import annotations

import re
import time
from datetime import UTC, datetime

from tests.backup.commands import answer, home, ouro_here
from tests.postgres.faults.run import split_table
from tests.postgres.stored import stalling
from tests.postgres.stored.released import released_cluster, released_ouro, upgrade

from ourodb.testing.process import until

TABLES = ("early", "middle", "late")
ROWS = 600
CREATE = (
    "CREATE TABLE {0} (id int PRIMARY KEY, v int); CREATE INDEX ON {0} (v);"
    f" INSERT INTO {{0}} SELECT id, id FROM generate_series(1, {ROWS}) id"
)
CHANGE = "UPDATE {0} SET v = v + 1000; DELETE FROM {0} WHERE id % 10 = 0; INSERT INTO {0} VALUES (0, 1000)"
CREATED = {id: id for id in range(1, ROWS + 1)}
CHANGED = {id: id + 1000 for id in range(ROWS) if id % 10 or not id}


def create_tables(ring) -> None:
    """Each has a range of its own."""
    for table in TABLES:
        ring.psql(CREATE.format(table))
        split_table(ring, table)
    until(lambda: len(ring.nodes[0].status("/ranges")["ranges"]) > len(TABLES))


def change_tables(ring) -> None:
    """In one large commit."""
    ring.psql("; ".join(map(CHANGE.format, TABLES)))


def assert_rows(ring, rows: dict[int, int]) -> None:
    right = [f"{id}|{v}" for id, v in sorted(rows.items())]
    for table in TABLES:
        for order in ("id", "v"):
            query = f"SELECT id, v FROM {table} WHERE {order} >= 0 ORDER BY {order}"
            assert ring.psql("SET enable_seqscan = off", query).split() == right, query


def assert_rows_can_change(ring, rows: dict[int, int]) -> None:
    ring.psql(*(f"UPDATE {table} SET v = v + 1" for table in TABLES))
    assert_rows(ring, {id: v + 1 for id, v in rows.items()})


def test_a_half_resolved_commit_is_whole_after_the_upgrade(postgres_programs):
    with released_cluster(1, entry=f"{stalling.__name__}:main") as ring:
        (node,) = ring.nodes
        create_tables(ring)
        change_tables(ring)
        stall = until(lambda: re.search(rf"{stalling.STALLED}: (\d+) of (\d+)", node.log), node.last_words)
        assert int(stall[2]) - int(stall[1]) > 3 * ROWS, "the last table has all its intents"
        node.kill()
        upgrade(ring)
        assert_rows(ring, CHANGED)
        assert_rows_can_change(ring, CHANGED)


def test_an_old_backup_gives_the_moments_around_a_commit(postgres_programs, tmp_path):
    def moment() -> str:
        time.sleep(0.05)
        now = datetime.now(UTC).isoformat()
        time.sleep(0.05)
        return now

    with released_cluster(1) as ring:
        create_tables(ring)
        before = moment()
        change_tables(ring)
        after = moment()
        ring.psql("DELETE FROM early", "DROP TABLE middle", "TRUNCATE late", "CREATE TABLE later ()")
        answer(released_ouro(ring, "backup", str(tmp_path), *home(ring), "--json"))
        assert ring.nodes[0].stop() == 0
        upgrade(ring)
        for at, rows in ((before, CREATED), (after, CHANGED)):
            answer(ouro_here("restore", str(tmp_path), *home(ring), "--at", at, "--replace", "--json"))
            ring.wait_for_postgres()
            assert ring.psql("SELECT to_regclass('later')") == ""
            assert_rows(ring, rows)
            assert_rows_can_change(ring, rows)
