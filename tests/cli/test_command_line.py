"""What people type wrongly, and what they are told.

Were these to fail, a slip of the finger would end in a traceback, or in a page of text that doesn't say what to do.
"""

from __future__ import annotations

import io
from pathlib import Path

import pytest

from ourodb import __version__
from ourodb.cli.application import run
from ourodb.cli.console import console, plain_table
from ourodb.cli.serve import parser, serve
from ourodb.config import Config, load

pytestmark = pytest.mark.slow


def test_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--version"]) == 0
    assert capsys.readouterr().out == f"OuroDB {__version__}\n"


def test_a_group_without_its_command_shows_only_its_help(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["views"]) == 2
    out, err = capsys.readouterr()
    assert "verify" in out
    assert not err


def test_every_command_stands_in_a_group(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--help"]) == 0
    printed = capsys.readouterr().out
    assert "Commands" not in printed
    assert printed.index("Start and stop") < printed.index("Work with data") < printed.index(" import ")


def test_serve_is_among_the_commands(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--help"]) == 0
    assert "Start a node and run it in the foreground" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("line", "told"),
    [
        ("nonsense", "no such command 'nonsense'; ouro --help"),
        ("status --nonsense", "no such option: --nonsense; ouro status --help"),
        ("status --admin", "'--admin' requires an argument; ouro status --help"),
        ("status --admin 7070", "'7070' isn't HOST:PORT"),
        ("status a b", "unexpected extra argument"),
        ("status --data nowhere", "there is no ring in nowhere"),
        ("remove", "missing argument"),
        ("heal --pause --now", "one of --pause, --resume and --now"),
        ("metadata nonsense", "no such command 'nonsense'; ouro metadata --help"),
        ("up --nodes three", "'--nodes': should be a valid integer"),
        ("up -- --num-tokens 256", "--num-tokens: 256 is not between 1 and 128"),
        ("down --data nowhere", "there is no ring in nowhere"),
        ("bench nonsense", "'nonsense' is not one of 'kv', 'wide', 'range'"),
        ("bench --reads 7", "share of reads must be between 0 and 1"),
        ("snapshots --data nowhere", "there is no ring in nowhere"),
        ("restore", "missing argument 'TARGET' or 'SNAPSHOT...'"),
        ("restore a --data b", "a is no snapshot"),
    ],
)
def test_what_is_wrong_takes_one_line(
    line: str, told: str, capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(line.split()) == 2
    (said,) = capsys.readouterr().err.splitlines()
    assert told in said


@pytest.mark.parametrize(
    ("line", "told"),
    [
        ("--nonsense", "unrecognized arguments: --nonsense; ouro serve --help"),
        ("--cql-port", "--cql-port: expected one argument"),
        ("--num-tokens 256", "--num-tokens: 256 is not between 1 and 128"),
        ("--config nowhere", "can't read the configuration nowhere"),
    ],
)
def test_a_node_that_is_told_nonsense_says_so_in_one_line(
    line: str, told: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert serve(line.split()) == 2
    (said,) = capsys.readouterr().err.splitlines()
    assert told in said


@pytest.mark.parametrize(("words", "force"), [([], None), (["--force"], "on"), (["--force=off"], "off")])
def test_force_takes_no_value_and_may_have_one(words: list[str], force: str | None) -> None:
    """``--cores`` gives it to its processes with one."""
    assert parser().parse_args([*words, "--replace", "3"]).force == force


@pytest.mark.parametrize("variable", ["OURO_SHELL_HISTORY", "OURO_COMPILE"])
def test_a_variable_of_the_shell_or_the_build_does_not_stop_a_node(variable: str) -> None:
    assert load({}, {variable: "1"}) == Config()


def test_a_table_in_a_file_is_as_wide_as_it_is() -> None:
    file = io.StringIO()
    table = plain_table("one", "two")
    table.add_row("a" * 300, "the end")
    console(file).print(table)
    assert file.getvalue().splitlines()[1].split() == ["a" * 300, "the", "end"]
