"""What people type because they know it from elsewhere, and messages that fit their terminal.

Were these to fail, a newcomer would be refused for the order of two words, or copy half a command out of a message.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cassandra import InvalidRequest
from cassandra.cluster import Cluster
from cassandra.protocol import SyntaxException
from tests.harness.nodes import NodeProcess
from typer.main import get_command

from ourodb import __version__
from ourodb.base.addresses import with_port
from ourodb.cli import logs
from ourodb.cli.application import application, run
from ourodb.cli.arguments import _arranged
from ourodb.cli.nodetool import INSTEAD
from ourodb.cli.output import folded
from ourodb.client import admin
from ourodb.client.local import layout

pytestmark = pytest.mark.slow

ROOT: Any = get_command(application)


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("status shop --user ann --tls-ca=ca", "--user ann --tls-ca=ca status shop"),
        ("--data ring --json status", "status --data ring --json"),
        ("--data bench status", "status --data bench"),
        ("--user status ring", "--user status ring"),
        ("--admin h views --user ann verify shop", "--user ann views verify --admin h shop"),
        ("metadata --admin h recover --user ann", "--user ann metadata recover --admin h"),
        ("--password mine user add bob --password his", "--password mine user add bob --password his"),
        ("bench --user ann --tls-ca ca", "--tls-ca ca bench --user ann"),
        ("shell -e --user -u ann -p secret", "--user ann --password secret shell -e --user"),
        ("up --user ann -- --tls-ca ca", "--user ann up -- --tls-ca ca"),
        ("ring shop orders -7 --user ann", "--user ann ring shop orders -7"),
        (
            "--tls-cert c --data d serve --force --tls-ca=ca",
            "serve --tls-cert c --data d --force --tls-ca=ca",
        ),
        ("--help status", "status --help"),
    ],
)
def test_options_stand_on_either_side_of_the_command(typed: str, meant: str) -> None:
    assert _arranged(ROOT, typed.split()) == meant.split()


@pytest.mark.parametrize(
    ("typed", "code", "told"),
    [
        ("version", 0, f"OuroDB {__version__}"),
        ("status --version", 0, f"OuroDB {__version__}"),
        ("help shell", 0, "Usage: ouro shell"),
        ("status --user", 2, "'--user' requires an argument"),
        ("--data nowhere stop", 2, "there is no ring in nowhere"),
        ("start --nodes 0", 2, "it takes 1 or more"),
        ("shell 127.0.0.1:1 2", 2, "no host without a port"),
        ("logs", 2, "ouro up makes a ring"),
        ("--admin 127.0.0.1 drain", 2, "ouro drain: a node that gets SIGTERM"),
    ],
)
def test_words_from_elsewhere(typed: str, code: int, told: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(typed.split()) == code
    assert told in "".join(capsys.readouterr())


def test_commands_of_nodetool_say_what_happens_instead(capsys: pytest.CaptureFixture[str]) -> None:
    assert {"cleanup", "flush", "drain", "compact"} <= INSTEAD.keys()
    assert not INSTEAD.keys() & ROOT.commands.keys()
    assert run(["compact", "--split-output", "shop"]) == 2
    assert capsys.readouterr().err == f"ouro compact: {INSTEAD['compact']}\n"
    for answer in INSTEAD.values():
        words = answer.replace(",", " ").replace(":", " ").split()
        assert all(words[at + 1] in ROOT.commands for at, word in enumerate(words) if word == "ouro"), answer


@pytest.mark.parametrize(
    ("said", "whole"),
    [("db1", "db1:7"), ("::1", "[::1]:7"), ("[::1]", "[::1]:7"), ("[::1]:8", "[::1]:8"), ("7070", "7070")],
)
def test_a_host_gets_the_port_that_it_lacks(said: str, whole: str) -> None:
    assert with_port(said, 7) == whole


@pytest.mark.parametrize(
    ("typed", "asked"),
    [
        ("status --admin 127.0.0.9", "127.0.0.9:7070"),
        ("status --admin 127.0.0.2", "127.0.0.2:13"),
        ("gossip --admin 127.0.0.2 --data other", "127.0.0.2:23"),
        ("snapshot monday --admin 127.0.0.9", "127.0.0.9:7070"),
    ],
)
def test_an_admin_address_needs_no_port(typed: str, asked: str, monkeypatch: pytest.MonkeyPatch) -> None:
    called = []

    def call(address: str, *_: object, **__: object) -> None:
        called.append(address)
        raise admin.AdminError("enough")

    monkeypatch.setattr(admin, "call", call)
    layout.save(Path("ouro-ring"), layout.spread(2, ports=(11, 12, 13)))
    layout.save(Path("other"), layout.spread(2, ports=(21, 22, 23)))
    assert run(typed.split()) == 2
    assert called == [asked]


def test_a_command_in_a_sentence_stays_in_one_line() -> None:
    sentence = "the ports are taken; stop it with: ouro down --data ring, or take others (ouro up --help)"
    for columns in range(26, len(sentence)):
        lines = folded(sentence, columns).splitlines()
        assert max(map(len, lines)) <= columns
        assert " ".join(lines).split() == sentence.split()
        assert any("ouro down --data ring" in line for line in lines)


def test_a_long_command_can_be_pasted() -> None:
    words = ["ouro", "serve", "--data", "my  rows", "--listen", "10.0.0.3", "--join", "10.0.0.1", "--force"]
    for columns in range(24, 70):
        shown = folded(f"    {shlex.join(words)}", columns)
        assert max(map(len, shown.splitlines())) <= columns
        assert shown.count("\n") == shown.count(" \\\n")
        assert shlex.split(shown.replace("\\\n", "")) == words


def logged(second: int, what: str) -> str:
    return f"2026-01-01T00:00:{second:02}.000000Z {what}\n"


def test_logs_of_all_nodes_come_in_the_order_of_time(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logs, "BLOCK_BYTES", 16)
    folder = Path("ouro-ring")
    layout.save(folder, layout.spread(3))
    (folder / "node1.log").write_text(f"{logged(1, 'a')}{logged(3, 'c')}  traceback\n{logged(5, 'e')}half")
    (folder / "node2.log").write_text(logged(2, "b") + logged(4, "\x1b[2Jd"))

    def shown(*words: str) -> list[str]:
        assert run(["logs", *words]) == 0
        return capsys.readouterr().out.splitlines()

    assert [line.split()[-1] for line in shown()] == ["a", "b", "c", "traceback", "\\x1b[2Jd", "e"]
    assert [line.split()[0] for line in shown("-n", "2")] == ["node2", "node1"]
    assert shown("1", "-n", "1") == shown("node1", "--lines=1") == [logged(5, "e").strip()]

    def later() -> Iterator[None]:
        with (folder / "node1.log").open("a") as file:
            file.write(" a line\n")
        yield
        (folder / "node2.log").write_text("anew\n")
        yield
        raise KeyboardInterrupt

    steps = later()
    monkeypatch.setattr(logs, "time", SimpleNamespace(sleep=lambda _: next(steps)))
    assert shown("-f", "-n", "0") == ["node1 | half a line", "node2 | anew"]
    assert run(["logs", "3"]) == 2
    assert "standard error" in capsys.readouterr().err
    assert run(["logs", "4"]) == 2
    assert "node1, node2, node3" in capsys.readouterr().err


def test_select_1_needs_no_sql(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The node can't import what SQL takes, as where the extra isn't installed."""
    (tmp_path / "sitecustomize.py").write_text("import sys\nsys.modules['duckdb'] = None\n")
    node = NodeProcess(tmp_path / "data", environment={"PYTHONPATH": str(tmp_path)}).start()
    cluster = Cluster([node.host], port=node.port, protocol_version=4)
    try:
        session = cluster.connect()
        assert list(session.execute("select 1;").one()) == [1]
        assert session.execute(session.prepare("SELECT 7 AS seven")).one().seven == 7
        for text in ("SELECT 1 + 1", "SELECT now();"):
            with pytest.raises(InvalidRequest, match=r"pip install .*\[sql\]'"):
                session.execute(text)
        with pytest.raises(SyntaxException, match="expecting K_FROM"):
            session.execute("SELECT *")
        assert run(["shell", node.host, str(node.port), "-e", "SELECT 1", "--json"]) == 0
        assert capsys.readouterr().out == '{"1": 1}\n'
        for clause in (
            "ORDER BY rack",
            "GROUP BY rack",
            "WHERE rack IS NULL",
            "WHERE rack LIKE 'r%' OR true",
        ):
            assert (
                run(["shell", node.host, str(node.port), "-e", f"SELECT rack FROM system.local {clause}"])
                == 2
            )
            assert capsys.readouterr().err.count("[sql]'") == 1
    finally:
        cluster.shutdown()
        node.stop()
