"""Every command at a terminal of 80 columns: its help, its errors, and what it shows of a ring in good and bad times.

Were these to fail, a newcomer would read lines that run over the edge, or tables whose figures are cut off.
"""

from __future__ import annotations

import io
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

import pytest
from tests.cli import free_ports, ouro, said
from tests.cli.test_up import OPTIONS, ports
from typer.main import get_command

from ourodb.cli.application import application, run
from ourodb.cli.arguments import _commands
from ourodb.cli.nodetool import INSTEAD
from ourodb.cli.shell.output import folded_cql
from ourodb.client.local.ring import LocalRing
from ourodb.testing.process import until

pytestmark = pytest.mark.slow

ROOT = get_command(application)
COLUMNS = 80
CONTROLS = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
KEYSPACE = "a_keyspace_whose_name_is_as_long_as_names_may_be"
COPIES = "replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"

Typed = Callable[..., str]


def too_wide(text: str) -> list[str]:
    """A path or a command of pip stays whole on a line of its own, so that it can be copied."""
    lines = [one for one in text.splitlines() if len(one) > COLUMNS]
    return [one for one in lines if len(re.sub("`[^`]* install [^`]*`", "COMMAND", one).split()) > 1]


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture
def typed(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Typed:
    """Runs a command, and gives what it has shown; that has to fit, and nothing of it is cut off."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", str(COLUMNS))
    monkeypatch.setenv("TERM", "xterm")
    # Making the commands anew for each line would take most of the time.
    monkeypatch.setattr("typer.main.get_command", lambda _: ROOT)

    def shown(line: str, *more: str, code: int = 0) -> str:
        terminal = Terminal()
        with redirect_stdout(terminal), redirect_stderr(terminal):
            try:
                ended: object = run([*line.split(), *more])
            except SystemExit as end:
                ended = end.code
        text = CONTROLS.sub("", terminal.getvalue())
        assert ended == code, text
        assert not too_wide(text), text
        assert "…" not in text, text
        return text

    return shown


def test_help_and_errors_of_all_commands_fit(typed: Typed) -> None:
    typed("--help")
    for path, _ in _commands(ROOT):
        assert " ".join(path) in typed("", *path, "--help")
        # These take what they don't know for a key, or pass it to psql.
        if path not in (("ring",), ("psql",)):
            assert "--help" in typed("", *path, "--an-option-that-no-command-of-them-all-has-got", code=2)
    for name in INSTEAD:
        typed(name, code=2)


def test_folded_statements_mean_the_same() -> None:
    body = "$$ return a + b # it's long\nreturn c $$"
    text = f"""CREATE x "a b c d e f g" WITH comment = 'it''s a b c d e f g h'\n    AND y AS {body};"""
    assert folded_cql(text, 24).split("\n        ") == [
        'CREATE x "a b c d e f g"',
        "WITH comment =",
        "'it''s a b c d e f g h'\n    AND y AS",
        f"{body};",
    ]


def test_what_a_node_says_fits(tmp_path: Path) -> None:
    terminal, end = os.openpty()
    options = ("--data=d", "--cql-port=0", "--peer-port=0", "--admin-port=0", "--log-level=debug")
    with subprocess.Popen(
        [sys.executable, "-m", "ourodb.cli", "serve", *options],
        cwd=tmp_path,
        stdout=end,
        stderr=end,
        env={**os.environ, "COLUMNS": str(COLUMNS)},
    ) as node:
        os.close(end)
        shown = b""
        try:
            while b"data in" not in b" ".join(shown.split()):
                shown += os.read(terminal, 4096)
        finally:
            node.terminate()
    os.close(terminal)
    assert not too_wide(CONTROLS.sub("", shown.decode()))


@pytest.fixture
def ring(tmp_path: Path) -> Iterator[list[str]]:
    """Three nodes in ./ouro-ring; the options that say their ports."""
    options = ports(free_ports())
    try:
        said(ouro("start", *options, *OPTIONS, cwd=tmp_path))
        yield options
    finally:
        said(ouro("stop", "--kill", cwd=tmp_path))


def test_what_all_commands_show_of_a_ring_fits(typed: Typed, ring: list[str], tmp_path: Path) -> None:
    first = LocalRing.load(Path("ouro-ring")).nodes[0]
    typed(
        f"shell {first.address} {first.cql_port} -e",
        f"CREATE KEYSPACE {KEYSPACE} WITH {COPIES}; CREATE KEYSPACE bank WITH {COPIES} AND consistency = 'global';"
        f" CREATE TABLE {KEYSPACE}.orders (who int PRIMARY KEY, what text);"
        f" INSERT INTO {KEYSPACE}.orders (who) VALUES (7);"
        " SELECT cluster_name, host_id, schema_version FROM system.local; SHOW VERSION; HELP",
    )
    shell, long = f"shell {first.address} {first.cql_port} -e", "word " * 40 + "end"
    typed(shell, f"INSERT INTO {KEYSPACE}.orders (who, what) VALUES (7, '{long}')")
    lines = typed(shell, f"SELECT what FROM {KEYSPACE}.orders").splitlines()
    assert "".join(line[len(" what | ") :] for line in lines[1:4]) == long
    assert "CREATE TABLE" in typed(shell, f"DESCRIBE KEYSPACE {KEYSPACE}")
    for line in (
        *(
            "up",
            "logs",
            "gossip",
            "metadata",
            "ranges",
            "tables",
            "heal",
            "operations",
            "views verify --data ouro-ring",
        ),
        *("ring", f"ring {KEYSPACE} orders 7", f"repair {KEYSPACE} orders", "rebalance --no-wait"),
        *(
            "snapshot monday --data ouro-ring",
            "snapshots --data ouro-ring",
            "user add ann --password a-long-one",
        ),
        f"restore ouro-ring/node1/snapshots/monday --into ouro-ring --keyspace {KEYSPACE}=again",
        "restore ouro-ring/node1/snapshots/monday --data a-folder-of-its-own",
        f"bench --hosts {first.cql} --keys 10 --operations 10 --warm-up 0",
    ):
        typed(line)
    assert typed(f"status {KEYSPACE} --admin {first.address}").count("100.0%") == 3
    assert len(re.findall(r" \d+\.\d\d% ", typed(f"ring {KEYSPACE}"))) == 48
    for line in ("status", "ring", "ranges", "tables", "repair", "views verify --data ouro-ring"):
        assert "bank" in typed(line, "bnak", code=2)
    for line in ("lead 99 1", "move 99 1 2", "split 99", "remove 1", "decommission", "metadata recover"):
        typed(line, code=2)
    for line in (f"up --data other {' '.join(ring)}", f"serve --data other {' '.join(ring)}"):
        told = typed(line, code=2)
        assert "the ring in ouro-ring" in " ".join(told.split())
        assert told.count("ouro down --data ouro-ring") == 1

    for node in ("node2", "node3"):
        typed(f"stop --kill --node {node}")

    def down() -> int:
        members = json.loads(said(ouro("status", "--json", cwd=tmp_path)))["members"]
        return sum(member["state"] == "DOWN" for member in members)

    until(lambda: down() == 2, pause_s=0.2)
    news = [line for line in typed(f"status {KEYSPACE}").splitlines() if line.startswith("! ")]
    assert news[0].startswith("! keyspace ouro_bench: no replica")
    advice = " ".join(typed("status").split())
    assert "may be the one that is cut off" in advice
    assert "ouro remove" not in advice
    for line in (f"ring {KEYSPACE}", f"ring {KEYSPACE} orders 7"):
        assert "! nodes 2, 3 are down" in typed(line).partition("\n\n")[0]
    for line in ("ranges", "heal", "gossip", "metadata"):
        typed(line)
    typed("shell -e", f"SELECT * FROM {KEYSPACE}.orders", code=2)
