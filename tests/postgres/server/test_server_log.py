"""The way of PostgreSQL's log. If this fails, messages are garbled, or a log that nobody reads stops a node."""

from __future__ import annotations

import os
import select
import socket
from pathlib import Path

import pytest
import structlog

from ourodb.base.limits import POSTGRES_LOG_LINE_BYTES_MAX as MOST
from ourodb.postgres import server_log


@pytest.mark.parametrize("size", [MOST - 5, MOST - 2, MOST - 1, MOST, 3 * MOST])
def test_pieces_lose_no_character(tmp_path: Path, size: int) -> None:
    long = "x" * size + "€"
    (tmp_path / "log").write_bytes(f"first\n\tand more\n{long}\nlast".encode())
    with (tmp_path / "log").open() as file:
        first, *pieces, last = server_log.messages(file.fileno())
    assert (first, "".join(pieces), last) == ("first\n\tand more", long, "last")


@pytest.mark.parametrize("kind", ["pipe", "socket"])
def test_a_log_without_a_reader_keeps_room_for_the_node(tmp_path: Path, monkeypatch, kind: str) -> None:
    (tmp_path / "log").write_text("LOG:  chatter\n" * 10_000 + "PANIC:  no space\n")
    ends = os.pipe() if kind == "pipe" else [end.detach() for end in socket.socketpair()]
    with os.fdopen(ends[0]), os.fdopen(ends[1], "w") as target, (tmp_path / "log").open() as source:
        logger = structlog.BoundLogger(
            structlog.WriteLogger(target), [structlog.processors.JSONRenderer()], {}
        )
        monkeypatch.setattr(server_log, "log", logger)
        log = server_log.ServerLog(target)
        log.copy(source.fileno())
        assert log.failure == "no space"
        assert select.select([ends[0]], [], [], 0)[0]
        os.set_blocking(ends[1], False)
        assert os.write(ends[1], bytes(MOST)) == MOST
