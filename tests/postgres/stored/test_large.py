"""What three serving nodes of 0.5.0 have stored opens whole. If this fails, an upgrade or an old backup loses data.

A plain PostgreSQL runs the sample's statements too, and judges the answers.
"""

from __future__ import annotations

from contextlib import closing

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.durability.folders import open_store
from tests.harness.released import unpack
from tests.postgres.rings import postgres_ring, unstarted_ring
from tests.postgres.stored.large import ADOPTION, ARCHIVE, RESOLVED, TABLES, UNRESOLVED

from ourodb.replication.ranges.replica.flushed_intents import NAME_BYTES
from ourodb.storage.engine.families import LOG
from ourodb.testing.process import RingError

BY_INDEX = {
    "events_pkey": "events ORDER BY id DESC LIMIT 5",
    "events_at": "events WHERE at BETWEEN -20 AND -10",
    "adopted_key": "adopted WHERE id > 195",
    "places_room_during_excl": "places WHERE room = 2 AND during && '[50,70)'",
    "places_spot_idx": "places WHERE spot <@ box '(2,2),(4,5)'",
    "places_name_idx": "places WHERE name LIKE '%e 74%'",
    "places_path_idx": "places WHERE path <@ 'top.3'",
    "places_day_idx": "places WHERE day > '2027-07-10'",
    "documents_embedding_idx": "documents ORDER BY embedding <-> '[0.3,0.2,0.9]' LIMIT 3",
    "accounts_cents_idx": "accounts WHERE cents > 100",
}
QUERIES = (
    "SET enable_seqscan = off",
    *(f"SELECT array_agg(id ORDER BY id + 0) FROM (SELECT id FROM {one}) found" for one in BY_INDEX.values()),
    *(f"SELECT * FROM {table} ORDER BY id" for table in ("events", "adopted", "places", "accounts")),
)
CHANGES = """
INSERT INTO events VALUES (1000, -15); INSERT INTO adopted VALUES (1000, 'new'); DELETE FROM adopted WHERE id = 198;
INSERT INTO places VALUES (1000, 2, '[60,61)', '(3,3)', 'place 74 b', 'top.3.new', '2028-01-01');
DELETE FROM places WHERE id = 52; INSERT INTO documents VALUES (9000, '[0.3,0.2,0.9]');
UPDATE accounts SET cents = cents + 7
"""


def assert_whole(ring, plain_url: str) -> None:
    """The data is read, changed, and read again."""
    for index, query in BY_INDEX.items():
        assert index in ring.psql(QUERIES[0], f"EXPLAIN SELECT id FROM {query}")
    assert ring.psql(*QUERIES) == ring.psql(*QUERIES, url=plain_url)
    assert ring.psql(CHANGES, *QUERIES) == ring.psql(CHANGES, *QUERIES, url=plain_url)
    assert ring.psql("SELECT id < pg_current_xact_id() FROM outbox") == "t"
    for statement, error in (
        ("INSERT INTO events VALUES (7)", "duplicate key"),
        ("INSERT INTO adopted VALUES (7)", "duplicate key"),
        ("INSERT INTO places VALUES (0, 1, '[7,8)')", "exclusion constraint"),
    ):
        with pytest.raises(RingError, match=error):
            ring.psql(statement)


@pytest.mark.gate
def test_the_stores_have_the_committed_intents_and_not_the_open_ones(plain_url, tmp_path):
    with closing(unstarted_ring(nodes=3)) as ring:
        unpack(ARCHIVE, tmp_path)
        with closing(open_store(tmp_path / ring.nodes[0].data.relative_to(ring.folder))) as store:
            flushed = [key.removeprefix(b"flushed/") for key, _ in store.scan(LOG, b"flushed/", b"flushed0")]
        assert len({key[:NAME_BYTES] for key in flushed}) >= 2
        unpack(ARCHIVE, ring.folder)
        ring.plan = ring.plan.formed()
        ring.start()
        ring.psql(TABLES, ADOPTION, RESOLVED, UNRESOLVED, url=plain_url)
        assert_whole(ring, plain_url)


@pytest.mark.gate
def test_the_backup_restores(plain_url, tmp_path):
    unpack(ARCHIVE, tmp_path)
    with postgres_ring() as ring:
        answer(
            ouro_here("restore", str(tmp_path / "target"), *home(ring), "--postgres", "--replace", "--json")
        )
        ring.wait_for_postgres()
        ring.psql(TABLES, ADOPTION, RESOLVED, url=plain_url)
        assert_whole(ring, plain_url)
