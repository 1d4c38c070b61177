"""Restores from backups into a ring with logins and TLS, whose nodes and commands die."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from cassandra import Unauthorized
from cassandra.auth import PlainTextAuthProvider
from tests.backup.commands import answer, back_up, home, ouro_here, refusal
from tests.backup.everything import run
from tests.harness.keyspaces import keyspace_cql

from ourodb.testing import cluster
from ourodb.testing.process import until
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow

SECONDS_MAX = 120


@pytest.fixture(scope="module")
def ring() -> Iterator[Ring]:
    with cluster(nodes=3, tls=True, login=True, options=["--functions=on"]) as ring:
        yield ring


def fill(ring: Ring, keyspace: str) -> None:
    run(ring.session, keyspace_cql(keyspace, 2))
    run(ring.session, f"CREATE TABLE {keyspace}.t (k int PRIMARY KEY, v int)")
    for number in range(30):
        run(ring.session, f"INSERT INTO {keyspace}.t (k, v) VALUES (%s, %s)", number, number)


def count(ring: Ring, table: str) -> int:
    return len(list(run(ring.session, f"SELECT k FROM {table}")))


@contextmanager
def waiting(*arguments: str) -> Iterator[subprocess.Popen[str]]:
    """The command in a process, once it has said that it waits for a node that is down."""
    command = [sys.executable, "-m", "ourodb.cli", *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            said = []
            for line in process.stderr:
                said.append(line)
                if "which is down" in line:
                    break
            assert "waits for node 3" in said[-1], said
            yield process
        finally:
            process.kill()


def test_everything_brings_roles_functions_and_indexes(ring: Ring, name: str, tmp_path: Path) -> None:
    """Broken, the application can't log in after a restore, may do more than before, or a clerk may restore."""
    session = ring.session
    fill(ring, name)
    for statement in (
        f"CREATE INDEX ON {name}.t (v)",
        f"CREATE FUNCTION {name}.twice (n int) CALLED ON NULL INPUT RETURNS int LANGUAGE python AS 'return 2 * n'",
        "CREATE ROLE readers",
        "CREATE ROLE clerk WITH LOGIN = true AND PASSWORD = 'pencil'",
        "GRANT readers TO clerk",
        f"GRANT SELECT ON {name}.t TO readers",
    ):
        run(session, statement)
    back_up(ring, tmp_path, name)
    for statement in (f"DROP KEYSPACE {name}", "DROP ROLE clerk", "DROP ROLE readers"):
        run(session, statement)
    ouro = [sys.executable, "-m", "ourodb.cli", "--tls-ca", ring.operator.trust.ca]
    command = ["restore", str(tmp_path), "--admin", ring.nodes[1].admin, "--json"]

    def as_user(user: str, password: str) -> subprocess.CompletedProcess[str]:
        login = ["--user", user, "--password", password]
        return subprocess.run([*ouro, *login, *command], capture_output=True, text=True, check=False)

    assert answer(as_user(*ring.user))["roles"] == ["clerk", "readers"]
    assert list(run(session, f"SELECT {name}.twice(k) FROM {name}.t WHERE v = 7")) == [(14,)]
    clerk = ring.connect(auth_provider=PlainTextAuthProvider("clerk", "pencil"))
    assert len(list(clerk.execute(f"SELECT k FROM {name}.t"))) == 30
    with pytest.raises(Unauthorized):
        clerk.execute(f"DELETE FROM {name}.t WHERE k = 1")
    clerk.cluster.shutdown()
    assert "clerk has no" in refusal(as_user("clerk", "pencil"))
    run(session, f"DROP TABLE {name}.t")
    (warning,) = answer(ouro_here("restore", str(tmp_path), *home(ring), "--table", "t", "--json"))[
        "warnings"
    ]
    assert f"role readers had permissions on {name}.t" in warning


def test_the_same_command_goes_on(ring: Ring, name: str, tmp_path: Path) -> None:
    """Broken, an interrupt, a newer backup or a dead node costs the restore, or it can't be given up."""
    fill(ring, name)
    first = back_up(ring, tmp_path, name)
    run(ring.session, f"TRUNCATE {name}.t")
    second = back_up(ring, tmp_path, name)
    newer = tmp_path / "backups" / f"{second['name']}.json"
    aside = newer.rename(tmp_path / "aside")
    command = ("restore", str(tmp_path), *home(ring), "--table", f"{name}.t", "--replace")
    ring.nodes[2].kill()
    with waiting(*command) as process:
        assert answer(ouro_here("restore", "--cancel", *home(ring), "--json"))["target"] == str(tmp_path)
        assert process.wait(SECONDS_MAX) == 2
        assert "was cancelled" in process.stderr.read()
    with waiting(*command) as process:
        process.send_signal(signal.SIGINT)
        assert process.wait(SECONDS_MAX) == 2
        assert "the same command goes on" in process.stderr.read()
    aside.rename(newer)
    assert "another restore is under way" in refusal(ouro_here(*command[:-1]))
    with waiting(*command) as process:
        ring.make_whole()
        assert process.wait(SECONDS_MAX) == 0, process.stderr.read()
        said = process.stdout.read()
    assert f"going on with {name}.t" in said
    assert first["name"] in said
    assert count(ring, f"{name}.t") == 30


def test_a_restore_that_ends_without_its_command(ring: Ring, name: str, tmp_path: Path) -> None:
    """Broken, the killed command is typed again, and replaces what clients have written since the end."""
    ring.make_whole()
    fill(ring, name)
    back_up(ring, f"file://{tmp_path}", name)
    command = ("restore", f"file://{tmp_path}", *home(ring), "--keyspace", name, "--replace")
    ring.nodes[2].kill()
    with waiting(*command):
        pass
    ring.make_whole()
    until(lambda: not ring.nodes[0].status("/restore/state", {})["restore"])
    until(lambda: all(host.is_up for host in ring.session.cluster.metadata.all_hosts()))
    run(ring.session, f"INSERT INTO {name}.t (k) VALUES (-1)")
    assert answer(ouro_here(*command, "--json"))["joined"]
    assert count(ring, f"{name}.t") == 31
    assert ring.nodes[0].status("/restore/state", {})["last"]["is_seen"]
