"""A kept backup of indexes without births, as 0.3.0 wrote them, and the statements that filled it.

``python -m tests.postgres.stored.indexes`` has made the archive with that release. Neither may change.
"""

from __future__ import annotations

import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.backup.commands import answer, home, ouro_here
from tests.harness import conda
from tests.postgres.stored.released import released_cluster

ARCHIVE = Path(__file__).with_name("format-1-indexes.tar.xz")
DATABASES = {"unhashed": "1.2", "hashed": "1.3"}
"""Each has the same tables, with its version of ltree. Version 1.3 has a hash function."""
ARTICLES = """
CREATE EXTENSION ltree VERSION '{ltree}';
CREATE EXTENSION btree_gist;
CREATE EXTENSION citext;
CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE TABLE articles (
    title text COLLATE "de-x-icu" PRIMARY KEY,
    id int,
    author text COLLATE "sv-x-icu",
    slug text COLLATE caseless UNIQUE,
    email citext UNIQUE,
    path ltree UNIQUE,
    tags text[],
    place point,
    shelf int,
    pages int4range,
    EXCLUDE USING gist (shelf WITH =, pages WITH &&)
);
CREATE INDEX ON articles (author DESC);
CREATE INDEX ON articles USING hash (id);
CREATE INDEX ON articles USING gin (tags);
CREATE INDEX ON articles USING gin (to_tsvector('simple', title COLLATE "C"));
CREATE INDEX ON articles USING gist (place);
CREATE INDEX ON articles USING gist (path);
INSERT INTO articles VALUES
    ('Äpfel', 1, 'Åsa', 'One', 'Ann@example.org', 'food.fruit', ARRAY['red', 'sweet'], '1,1', 1, '[1,10)'),
    ('birnen', 2, 'Zoe', 'Two', 'Bob@example.org', 'food.fruit.pears', ARRAY['sweet'], '2,2', 1, '[10,20)'),
    ('Zangen', 3, 'adam', 'Three', 'Cy@example.org', 'tools', ARRAY['red'], '9,9', 2, '[1,10)');
CREATE TABLE folders (path ltree PRIMARY KEY, id int);
INSERT INTO folders SELECT path, id FROM articles;
"""


def write() -> None:
    conda.programs("postgresql")
    with released_cluster(1) as ring, TemporaryDirectory() as folder:
        for name, version in DATABASES.items():
            ring.psql(f"CREATE DATABASE {name}")
            ring.psql(ARTICLES.format(ltree=version), url=ring.postgres_url(name))
        answer(ouro_here("backup", folder, *home(ring), "--json"))
        with tarfile.open(ARCHIVE, "x:xz") as archive:
            archive.add(folder, ".")


if __name__ == "__main__":
    write()
