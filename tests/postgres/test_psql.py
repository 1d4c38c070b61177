"""``ouro psql`` and ``ouro demo --postgres``, in a network and among processes of their own.

If these fail, a newcomer doesn't reach psql with one command, or the tour shows an error after its kill.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.harness.released import RELEASE_3, RELEASE_7, sources
from tests.manual.terminal import Terminal

from ourodb.cli.demo.sql_shop import TOUR
from ourodb.cli.psql import _file_in_memory
from ourodb.postgres.account import options_of_trial

Run = Callable[..., str]


@pytest.fixture
def run(tmp_path: Path, postgres_programs: Path) -> Iterator[Run]:
    def typed(command: str, code: int = 0) -> str:
        result = terminal.type(command)
        assert result.code == code, result.output
        return result.output

    # The server's user can't enter pytest's folders.
    with tempfile.TemporaryDirectory() as temporary, closing(Terminal(tmp_path, is_forked=True)) as terminal:
        Path(temporary).chmod(0o755)
        kept = [f"{name}={os.environ[name]}" for name in ("PYTHONPATH", "OURODB_CC") if name in os.environ]
        typed(shlex.join(["export", f"TMPDIR={temporary}", *kept]))
        typed(f"PATH=$PATH:{postgres_programs}; umask 022")
        yield typed


def test_the_tour_answers_after_the_kill(run: Run) -> None:
    keys = [
        r"\set add ''",  # tests/demo adds a node under load, so the tour skips that step here
        *[":next"] * (len(TOUR) - 1),
        ":kill",
        r"\i :demo/add.sql",
        ":status",
        ":next;",
        "SELECT count(*) AS sold FROM orders;",
    ]
    said = run(f"printf '%s\\n' {shlex.join(keys)} | PGDATABASE=other PGSSLMODE=require ouro demo --postgres")
    kept = r"acknowledged [\d,]+ sales: [^\n]* on node 3\.\nEach of them is in"
    story = (
        rf"hottest table.*public\.sales.*{kept}.*Killed node.*{kept}.*Amy +\| lamp.*Shop +\| +4300"
        r".*dead already.*A node is dead\..*2 up.*is over.*sold\W+5\n"
    )
    assert re.search(story, said, re.DOTALL), said
    assert not re.search("error|fatal|lost", said, re.IGNORECASE), said
    run('while [ -n "$(ls -A $TMPDIR)" ]; do sleep 0.1; done')


def test_one_command_leads_from_a_ring_to_psql(run: Run) -> None:
    password = shlex.quote(r"open: \sesame")
    user = " ".join(options_of_trial())
    run(f"ouro up --nodes 1 --tls -- --tls-clients certificate --postgres-password {password} {user}")
    assert "--yes restarts" in run("ouro psql", 2)
    assert "no_such" in run("ouro up --postgres -- --postgres-settings no_such=1", 1)
    who = "-Atc 'SELECT system_user, current_database(), ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()'"
    assert run(f"ouro psql --yes {who} 2>/dev/null") == "scram-sha-256:postgres|postgres|t\n"
    assert run("find ouro-ring/* -prune -perm /077") == "ouro-ring/ca.pem\n"
    run("grep -s 'sesam[e]' /proc/[0-9]*/cmdline | grep .", 1)
    run("""ouro psql -c "CREATE USER ann PASSWORD 'hers'" -c 'SELECT 1 / 0'""", 1)

    # As on another machine, whose own psql is too old.
    run("mkdir far; cd far; printf '#!/bin/sh\\necho \"psql (PostgreSQL) 15.8\"' >psql; chmod +x psql")
    far = "PATH=$PWD:$PATH ouro psql --admin 127.0.0.1 --tls-ca ../ouro-ring/ca.pem --tls-cert ../ouro-ring/node.pem"
    assert "asks who you are" in run(f"{far} -w {who}", 2)
    far = f"OURO_SECRET=@../ouro-ring/secret {far}"
    assert "no password supplied" in run(f"{far} -w {who}", 2)
    assert run(f"{far} --password hers -U ann template1 {who}") == "scram-sha-256:ann|template1|t\n"


def test_an_upgrade_is_not_begun_unasked(run: Run, tmp_path: Path) -> None:
    run(f"PYTHONPATH={sources(tmp_path / 'released', RELEASE_3)} python -m ourodb.cli up --nodes 1")
    assert "a restart would upgrade" in run("ouro up --postgres", 2)
    assert run("(ouro down; ouro up --postgres) >/dev/null 2>&1; ouro psql -Atc 'SELECT 7'") == "7\n"


def test_up_names_the_older_node_that_still_runs(run: Run, tmp_path: Path) -> None:
    old = f"PYTHONPATH={sources(tmp_path / 'released', RELEASE_7)} python -m ourodb.cli"
    run(f"{old} up && {old} down --node 1 && {old} down --node 2")
    assert "earlier release: stop node" in " ".join(run("timeout 60 ouro up", 1).split())
    run("ouro down --node 3 && ouro up")


def test_psql_gets_its_files_from_a_python_of_conda_forge(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)
    path = _file_in_memory(["a", "b"])
    try:
        assert subprocess.check_output(["cat", path], close_fds=False) == b"a\nb\n"
    finally:
        os.close(int(Path(path).name))
