"""An upgrade installs the new package before it stops a node. If this fails, the node loses features in between."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from cassandra.auth import PlainTextAuthProvider
from tests.harness.nodes import NodeProcess
from tests.harness.released import RELEASE_2, RELEASE_3, RELEASE_5, RELEASE_6, sources
from tests.harness.ring import SECRET, Ring, connect_to, eventually

import ourodb
from ourodb.client.admin import call
from ourodb.client.credentials import Credentials
from ourodb.client.local.process import listener

pytestmark = pytest.mark.slow

each_release = pytest.mark.parametrize(
    "release", [RELEASE_3, pytest.param(RELEASE_2, marks=pytest.mark.thorough)], ids=lambda commit: commit[:7]
)
VERSIONS = {RELEASE_2: "0.2.0", RELEASE_3: "0.2.0", RELEASE_5: "0.4.0", RELEASE_6: "0.5.0"}
WORDS = """'org.apache.cassandra.index.sasi.SASIIndex' WITH OPTIONS = {'tokenization_skip_stop_words': 'true',
    'analyzer_class': 'org.apache.cassandra.index.sasi.analyzer.StandardAnalyzer'}"""
SHOP = (
    "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
    "CREATE TABLE shop.t (k int PRIMARY KEY, v text)",
    "INSERT INTO shop.t (k, v) VALUES (1, 'the café')",
    "INSERT INTO shop.t (k, v) VALUES (2, 'a bar')",
)


@contextmanager
def replaced(folder: Path, release: str, *options: str) -> Iterator[NodeProcess]:
    """A running node of the release, whose package's path has come to hold this release's files."""
    package = folder / "site" / "ourodb"
    package.parent.mkdir()
    package.symlink_to(sources(folder, release) / "ourodb")
    with Ring(folder, 1, options=options, environment=lambda _: {"PYTHONPATH": str(package.parent)}) as ring:
        node = ring.nodes[0].start()
        assert f"OuroDB {VERSIONS[release]} ready" in node.output
        package.unlink()
        package.symlink_to(Path(ourodb.__file__).parent)
        yield node
        assert node.stop() == 0
        assert "Traceback" not in node.output
        assert "No module named" not in node.output


def ouro(node: NodeProcess, *arguments: str | Path) -> None:
    command = [sys.executable, "-m", "ourodb.cli", *arguments, "--admin", f"{node.host}:{node.admin_port}"]
    subprocess.run(command, env={**os.environ, "OURO_SECRET": SECRET}, check=True)


@each_release
def test_logins_joins_and_functions(tmp_path: Path, release: str) -> None:
    with replaced(tmp_path, release, "--functions=on", "--auth=password") as node:
        operator = Credentials("", "", secret=SECRET)
        call(
            f"{node.host}:{node.admin_port}",
            "/user",
            {"name": "ann", "password": "sesame"},
            timeout_s=60,
            who=operator,
        )
        session = connect_to(node, auth_provider=PlainTextAuthProvider("ann", "sesame"))
        with session.cluster:
            for statement in SHOP:
                session.execute(statement)
            join = "SELECT a.v FROM shop.t a JOIN shop.t b ON a.k = b.k + 1"
            assert session.execute(join, timeout=120).all() == [("a bar",)]
            # Two such calls are long enough for a keepalive.
            session.execute(
                "CREATE FUNCTION shop.twice (k int) CALLED ON NULL INPUT RETURNS int"
                " LANGUAGE python AS $$ import time; time.sleep(0.25); return 2 * k $$"
            )
            assert sorted(session.execute("SELECT shop.twice(k) FROM shop.t", timeout=120)) == [(2,), (4,)]


@pytest.mark.parametrize(
    "release",
    [RELEASE_3, *(pytest.param(one, marks=pytest.mark.thorough) for one in (RELEASE_5, RELEASE_6))],
    ids=["3", "5", "6"],
)
def test_the_page_word_lists_backups_and_restores(tmp_path: Path, release: str) -> None:
    with replaced(tmp_path, release) as node:
        for name in ("", "page.css", "page.js"):
            with urllib.request.urlopen(f"http://{node.host}:{node.admin_port}/{name}") as page:
                assert page.read()
        session = connect_to(node)
        with session.cluster:
            for statement in SHOP:
                session.execute(statement)
            for table, index, word in (
                ("folded", "'sai' WITH OPTIONS = {'ascii': true}", "= 'the cafe'"),
                ("words", WORDS, "LIKE 'café'"),
            ):
                session.execute(f"CREATE TABLE shop.{table} (k int PRIMARY KEY, v text)")
                session.execute(f"CREATE CUSTOM INDEX ON shop.{table} (v) USING {index}")
                session.execute(f"INSERT INTO shop.{table} (k, v) VALUES (1, 'the café')")
                assert session.execute(f"SELECT k FROM shop.{table} WHERE v {word}").all() == [(1,)]
            ouro(node, "backup", tmp_path / "backups")
            session.execute("DROP KEYSPACE shop")
            ouro(node, "restore", tmp_path / "backups")
            assert session.execute("SELECT count(*) FROM shop.t").one() == (2,)
        ouro(node, "backup", tmp_path / "scheduled", "--every=1h")
        eventually(lambda: any(tmp_path.glob("scheduled/backups/*.json")), "a scheduled backup", 120)
        # The job has yet to report. A stop would cut its request off, which an older node logs with a traceback.
        children = Path(f"/proc/{node.pid}/task/{node.pid}/children")
        eventually(lambda: not children.read_text(), "the job's end", 120)


@each_release
def test_a_supervisor_restarts_a_core(tmp_path: Path, release: str) -> None:
    with replaced(tmp_path, release, "--cores=2") as node:
        pid = listener(node.host, node.admin_port + 1)
        assert pid
        os.kill(pid, signal.SIGKILL)
        core = NodeProcess(node.data / "core2", host=node.host, admin_port=node.admin_port + 1)

        def is_back() -> bool:
            with suppress(OSError):
                return [member["state"] for member in core.admin("status")["members"]] == ["UP", "UP"]
            return False

        eventually(lambda: "is started again" in node.output and is_back(), "the core is back", 120)
