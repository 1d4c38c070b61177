"""Kept stores and a backup of three serving nodes of 0.5.0, and the statements that filled them.

``python -m tests.postgres.stored.large`` has made the archive with that release. Neither may change. It has spread
tables, an adopted primary key, and each kind of index that 0.5.0 added. All nodes were killed while their stores had
the flushed intents of two large transactions: one that had committed, and one that was still open.
"""

from __future__ import annotations

import tarfile
from pathlib import Path

import psycopg2
from tests.backup.commands import answer, home
from tests.harness import conda
from tests.harness.released import RELEASE_6
from tests.postgres.stored.released import released_cluster, released_ouro
from tests.postgres.stored.serving import STORE

ARCHIVE = Path(__file__).with_name("format-3.tar.xz")
TABLES = """
CREATE EXTENSION btree_gist; CREATE EXTENSION pg_trgm; CREATE EXTENSION ltree; CREATE EXTENSION vector;
CREATE TABLE events (id bigserial PRIMARY KEY, at int);
CREATE INDEX events_at ON events (at);
INSERT INTO events (at) SELECT -n FROM generate_series(1, 200) n;
CREATE TABLE adopted AS SELECT n id, 'row ' || n body FROM generate_series(1, 200) n;
CREATE UNIQUE INDEX adopted_key ON adopted (id);
CREATE TABLE places (id int PRIMARY KEY, room int, during int4range, spot point, name text, path ltree, day date,
    EXCLUDE USING gist (room WITH =, during WITH &&));
INSERT INTO places SELECT n, n % 5, int4range(n, n + 3), point(n % 17, n / 17), 'place ' || n * 37,
    ('top.' || n % 7 || '.' || n)::ltree, date '2027-01-01' + n FROM generate_series(1, 200) n;
CREATE INDEX ON places USING gist (spot);
CREATE INDEX ON places USING gist (name gist_trgm_ops);
CREATE INDEX ON places USING gist (path);
CREATE INDEX ON places USING brin (day);
CREATE TABLE documents (id int PRIMARY KEY, embedding vector(3));
INSERT INTO documents SELECT n, ARRAY[sin(n), cos(2 * n), sin(n * n)] FROM generate_series(1, 2100) n;
CREATE TABLE accounts (id int PRIMARY KEY, cents int);
CREATE INDEX ON accounts (cents);
INSERT INTO accounts SELECT n, 0 FROM generate_series(1, 600) n;
CREATE TABLE outbox (id xid8 DEFAULT pg_current_xact_id());
"""
ADOPTION = "ALTER TABLE adopted ADD PRIMARY KEY USING INDEX adopted_key"
ONLY_OURS = (
    "CREATE EXTENSION ourodb; SELECT ourodb.spread('events'), ourodb.spread('events_at')",
    "SELECT ourodb.split('accounts', 300)",
    "CREATE INDEX ON documents USING hnsw (embedding vector_l2_ops)",
    "INSERT INTO outbox DEFAULT VALUES",
)
FLUSHING = "SET ourodb.escalation_keys = 20"
RESOLVED = "UPDATE accounts SET cents = id WHERE id % 2 = 0"
"""The last change that the backup has."""
UNRESOLVED = "UPDATE accounts SET cents = cents + 1000 WHERE id > 200; DELETE FROM accounts WHERE id > 550"
LEFT_OPEN = "UPDATE accounts SET cents = -1 WHERE id <= 150; UPDATE accounts SET cents = -1 WHERE id = 151"


def write() -> None:
    conda.programs("postgresql")
    with released_cluster(3, release=RELEASE_6) as ring:
        ring.let_all_serve()
        ring.psql(TABLES, ADOPTION, *ONLY_OURS, FLUSHING, RESOLVED)
        answer(released_ouro(ring, "backup", str(ring.folder / "target"), *home(ring), "--json"))
        for node in ring.nodes:
            node.stop()
            node.entry = "tests.postgres.stored.stalling:without_resolver"
            node.start()
            ring.wait_until_all_up()
        ring.wait_for_postgres()
        ring.psql(FLUSHING, UNRESOLVED)
        left_open = psycopg2.connect(ring.postgres_url(node=1))
        left_open.cursor().execute(f"{FLUSHING}; {LEFT_OPEN}")
        for node in ring.nodes:
            node.kill()
        with tarfile.open(ARCHIVE, "x:xz", preset=9) as archive:
            stored = [path for node in ring.nodes for pattern in STORE for path in node.data.glob(pattern)]
            for path in (ring.folder / "target", *stored):
                archive.add(path, path.relative_to(ring.folder))


if __name__ == "__main__":
    write()
