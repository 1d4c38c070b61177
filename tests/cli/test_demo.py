"""``ouro demo``, in a network and among processes of its own.

If these fail, a newcomer's first command fails, or leaves nodes or files on the machine.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from prompt_toolkit.application import create_app_session
from prompt_toolkit.input import create_pipe_input
from prompt_toolkit.output import DummyOutput
from tests.manual.terminal import Terminal

from ourodb.cli.demo.shop import TOUR
from ourodb.cli.shell.prompt import converse

LEFT = "find ~ -mindepth 1 ! -name 'typed*' ! -name fresh; grep -las 'ourodb[.]' /proc/[0-9]*/cmdline"
"""Lists the files and processes that aren't the terminal's own."""


@pytest.fixture
def terminal(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Terminal]:
    """Signals have to meet real children."""
    with closing(Terminal(tmp_path, is_forked="signal" not in request.fixturenames)) as opened:
        yield opened


@pytest.mark.slow
def test_the_tour_from_a_pipe(terminal: Terminal) -> None:
    more = ["kill 7", "kill node 1;", "SELECT count(*) AS sold FROM shop.orders;", "KILL 2", "KILL 3"]
    script = terminal.file("\n".join([*(statements for _, statements in TOUR), *more]))
    result = terminal.type(f"cat {script} | OURO_AUTH=password OURO_TLS_CA=missing ouro demo")
    story = r"127.0.0.1:7070/.*kettle.*Killed node 3.*2 up.* 4 \| +lamp.*Amy +\| +7500.*All nodes are up.*sold\W+4\n"
    assert re.search(story, result.output, re.DOTALL), result.output
    assert re.findall(r"stdin:\d+: (.*)", result.output) == [
        "name a node that runs: KILL 1, KILL 2, KILL 3",
        "the prompt needs one node that runs; RESTART starts the others",
    ]
    assert result.code == 2
    assert terminal.type(LEFT).output == ""


@pytest.mark.slow
@pytest.mark.parametrize(("signal", "moment"), [("KILL", "ready"), ("HUP", "start"), ("INT", "start")])
def test_a_signal_leaves_nothing(terminal: Terminal, signal: str, moment: str) -> None:
    log = terminal.file("")
    reached = f"grep RESTART {log}" if moment == "ready" else "ls ~/ouro-demo-*/node1.pid"
    terminal.type(f"ouro demo < <(sleep 600) >{log} 2>&1 & until {reached}; do sleep 0.05; done")
    assert "/cmdline" in terminal.type(LEFT).output
    terminal.type(f'kill -{signal} -- -$!; while [ -n "$({LEFT})" ]; do sleep 0.1; done')
    assert terminal.type(LEFT).output == ""
    assert "Traceback" not in log.read_text()


@pytest.mark.slow
def test_enter_runs_the_next_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OURO_SHELL_HISTORY", str(tmp_path / "history"))
    ran: list[str] = []
    keys = iter(["STATUS\r", "\r", "\r", "\x04"])
    with create_pipe_input() as keyboard, create_app_session(keyboard, DummyOutput()):

        def run_text(text: str) -> None:
            ran.append(text)
            keyboard.send_text(next(keys))

        session = SimpleNamespace(keyspace="")
        shell: Any = SimpleNamespace(session=session, greeting=str, is_schema_new=False, run_text=run_text)
        keyboard.send_text("\r")
        converse(shell, TOUR[:2], keeps_history=False)
    assert ran == [TOUR[0][1], "STATUS", TOUR[1][1], ""]
    assert not list(tmp_path.iterdir())
