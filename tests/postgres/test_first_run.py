"""The test of PostgreSQL in ``make test``. It fetches the server and builds the extension, unless the cache has them.

If this fails, the extension doesn't compile, or a node with ``--postgres`` loses rows.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.harness.authorities import with_authorities
from tests.postgres.packages import PIP, cached

from ourodb.base.children import child_command
from ourodb.postgres.library import COMPILER_VARIABLE
from ourodb.testing import cluster
from ourodb.testing.process import RingError

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

ZIG = "ziglang>=0.17,<0.18"
NO_REGISTRY = re.compile(r"error sending request|HTTP status|Retrying .* connection broken")
"""How rattler and pip say that a registry doesn't serve them."""


def fetch(what: str, *command: str | Path) -> None:
    done = subprocess.run(command, env=with_authorities(), capture_output=True, text=True, check=False)
    if done.returncode and NO_REGISTRY.search(done.stderr):
        pytest.skip(f"needs {what}, and reaches no registry")
    assert done.returncode == 0, done.stderr


@pytest.fixture
def installed(monkeypatch: pytest.MonkeyPatch) -> None:
    if not shutil.which("cc"):
        zig = cached("zig", lambda folder: fetch("a C compiler", *PIP, "install", "-t", folder, ZIG))
        monkeypatch.setenv("PYTHONPATH", str(zig), prepend=os.pathsep)
        monkeypatch.syspath_prepend(zig)
        monkeypatch.delenv(COMPILER_VARIABLE, raising=False)
    fetch("PostgreSQL 18 from conda-forge", *child_command(["install-postgres"]))


@pytest.mark.smoke
def test_a_server_writes_rolls_back_builds_an_index_restarts_and_reads(installed: None) -> None:
    with cluster(nodes=1, postgres=True) as ring:
        ring.psql(
            "CREATE TABLE lamps (id serial PRIMARY KEY, name text)",
            "INSERT INTO lamps (name) VALUES ('brass'), ('glass'), ('paper')",
            "UPDATE lamps SET name = 'steel' WHERE id = 1; DELETE FROM lamps WHERE id = 3",
            "BEGIN; DELETE FROM lamps; INSERT INTO lamps VALUES (9, 'undone'); CREATE TABLE undone (); ROLLBACK",
            "CREATE UNIQUE INDEX by_name ON lamps (name)",
        )
        assert ring.nodes[0].stop() == 0
        ring.start()
        assert ring.psql("TABLE lamps ORDER BY id") == "1|steel\n2|glass"
        assert ring.psql("SELECT to_regclass('undone') IS NULL") == "t"
        search = "SELECT id FROM lamps WHERE name = 'glass'"
        assert "by_name" in ring.psql("SET enable_seqscan = off", f"EXPLAIN {search}")
        assert ring.psql("SET enable_seqscan = off", search) == "2"
        with pytest.raises(RingError, match=r"duplicate key.*by_name"):
            ring.psql("INSERT INTO lamps (name) VALUES ('steel')")


@pytest.mark.smoke
def test_three_nodes_serve_one_database(installed: None) -> None:
    with cluster(nodes=3, postgres=True) as ring:
        urls = [ring.postgres_url(node=node) for node in range(3)]
        ring.psql("CREATE TABLE lamps (id serial PRIMARY KEY, node int)", url=urls[0])
        for node, url in enumerate(urls):
            ring.psql(f"INSERT INTO lamps (node) VALUES ({node})", url=url)
        for url in urls:
            assert ring.psql("SELECT node FROM lamps ORDER BY id", url=url) == "0\n1\n2"
