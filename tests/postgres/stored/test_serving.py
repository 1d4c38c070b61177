"""What three serving nodes of 0.4.0 have stored opens whole. If this fails, an upgrade or an old backup loses data.

A plain PostgreSQL runs the sample's statements too, and judges the answers.
"""

from __future__ import annotations

from contextlib import closing

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness.released import unpack
from tests.postgres.rings import postgres_ring, unstarted_ring
from tests.postgres.stored.serving import ARCHIVE, LATER, ON_EACH, TABLES

from ourodb.testing.process import RingError, until

BY_INDEX = {
    "items_pkey": "id BETWEEN 95 AND 105",
    "items_name_key": "name > 'a9' AND name < 'b2'",
    "items_tags_idx": "tags && '{-1, 3}'",
    "items_facts_idx": """facts @> '{"k": 0}'""",
    "items_name_idx": "name LIKE '%a12%'",
}
QUERIES = (
    "SET enable_seqscan = off",
    *(f"SELECT array_agg(id ORDER BY id + 0) FROM items WHERE {one}" for one in BY_INDEX.values()),
    "SELECT id, name, tags, facts, size, md5(story) FROM items ORDER BY id",
    "SELECT item, note FROM orders ORDER BY id",
    "SELECT * FROM visits ORDER BY server",
    "SELECT to_regclass('dropped')",
)
FEED = """SELECT substring(encode(data, 'escape') FROM 'from server .') FROM pg_logical_slot_peek_binary_changes(
    'reader', NULL, NULL, 'proto_version', '1', 'publication_names', 'p') WHERE get_byte(data, 0) = ascii('I')"""


def fill(ring, plain_url: str) -> None:
    ring.psql(TABLES.replace("clerk", "public"), *map(ON_EACH.format, range(3)), url=plain_url)


def assert_whole(ring, url: str, plain_url: str) -> None:
    assert ring.psql(*QUERIES, url=url) == ring.psql(*QUERIES, url=plain_url)
    for index, condition in BY_INDEX.items():
        assert index in ring.psql(QUERIES[0], f"EXPLAIN SELECT * FROM items WHERE {condition}", url=url)
    settings = ("SHOW work_mem", "SELECT max(first) FROM ourodb.shards WHERE relation = 'items'::regclass")
    until(lambda: ring.psql(*settings, url=url) == "5MB\n100")
    assert ring.psql("SET ROLE clerk", "SELECT upper('é') FROM orders LIMIT 1", url=url) == "É"
    with pytest.raises(RingError, match="duplicate key"):
        ring.psql("INSERT INTO items VALUES (0, 'a3')", url=url)


@pytest.mark.gate
def test_the_stores_serve_on_all_nodes(plain_url):
    with closing(unstarted_ring(nodes=3)) as ring:
        unpack(ARCHIVE, ring.folder)
        ring.plan = ring.plan.formed()
        ring.start()
        urls = [ring.postgres_url("shop", node=number) for number in range(3)]
        fill(ring, plain_url)
        ring.psql(LATER, url=plain_url)
        for number, url in enumerate(urls, 3):
            assert_whole(ring, url, plain_url)
            for each in (url, plain_url):
                ring.psql(ON_EACH.format(number), url=each)
        assert ring.psql(FEED, url=urls[0]).splitlines() == [f"from server {n}" for n in range(6)]


@pytest.mark.gate
def test_the_backup_has_its_end_and_an_earlier_moment(plain_url, tmp_path):
    unpack(ARCHIVE, tmp_path)
    with postgres_ring() as ring:

        def check_restore(*options: str) -> None:
            target = str(tmp_path / "target")
            report = answer(ouro_here("restore", target, *home(ring), *options, "--replace", "--json"))
            assert report["next_steps"] == []
            ring.wait_for_postgres()
            assert_whole(ring, ring.postgres_url("shop"), plain_url)

        fill(ring, plain_url)
        check_restore("--at", (tmp_path / "moment").read_text())
        ring.psql(LATER, url=plain_url)
        check_restore()
