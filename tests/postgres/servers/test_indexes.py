"""Each server's searches by terms and in a locale's order see what the others have written, also from its cache."""

from __future__ import annotations

import pytest
from tests.postgres.indexes.twins import plan_of
from tests.postgres.tables.sessions import run

BY_TERM = "SELECT name FROM t WHERE tags @> '{1}'"
BY_NAME = "SELECT name FROM t ORDER BY name LIMIT 9"


@pytest.mark.gate
def test_all_servers_use_and_write_an_index_of_one(servers, connect):
    sessions = [connect(url) for url in servers.urls]
    run(sessions[0], 'CREATE TABLE t (name text COLLATE "sv_SE", tags int[])')
    run(sessions[1], "CREATE INDEX CONCURRENTLY ON t USING gin (tags)")
    run(sessions[2], "CREATE INDEX CONCURRENTLY ON t (name)")
    names = []
    for writer, name in zip(sessions, ("Åsa", "Zoe", "adam"), strict=True):
        run(writer, f"UPDATE t SET tags = '{{2}}'; INSERT INTO t VALUES ('{name}', '{{1,2}}')")
        names.insert(0, (name,))
        for reader in sessions:
            run(reader, "SET enable_seqscan = off")
            assert "t_tags_idx" in plan_of(reader, BY_TERM)
            assert "Sort" not in plan_of(reader, BY_NAME)
            assert (run(reader, BY_TERM), run(reader, BY_NAME)) == (names[:1], names)
