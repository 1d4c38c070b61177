"""If this fails, a command fetches PostgreSQL unasked, returns before it serves, or gives the wrong advice."""

from __future__ import annotations

import socket
from pathlib import Path
from types import SimpleNamespace

import pytest

from ourodb.cli import postgres_setup
from ourodb.cli.application import run
from ourodb.postgres import programs


def test_without_a_terminal_only_yes_fetches(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("os.environ", {})
    monkeypatch.setattr(programs, "_usual_folders", list)
    monkeypatch.setattr(postgres_setup, "fetch_programs", lambda: tmp_path)
    assert run(["demo", "--postgres"]) == 2
    assert "--yes fetches it" in capsys.readouterr().err
    assert postgres_setup.obtain_programs(yes=True) == tmp_path


def test_a_restarted_node_is_awaited_although_others_serve(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        both = [{"id": id, "address": f"127.0.0.{id}:{port}", "problem": ""} for id in (1, 2)]
        reports = iter({"postgres": {"node": 1, "candidates": both[:count]}} for count in (1, 2))
        client = SimpleNamespace(ask=lambda path: next(reports))
        assert postgres_setup.await_server(client, {"127.0.0.2"})["candidates"] == both
