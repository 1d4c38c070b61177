"""The gateway's Unix socket. If this fails, another user of the machine reads all rows, or a slow backend hangs."""

from __future__ import annotations

import asyncio
import os
import socket
from pathlib import Path

import pytest
import uvloop

from ourodb.base import limits
from ourodb.postgres.account import Account
from ourodb.postgres.folder import IMAGE_PIECE_BYTES, IMAGE_PREFIX
from ourodb.postgres.gateway_socket import GatewaySocket
from ourodb.replication.kv.messages import protocol
from ourodb.server.net.loop import Passes
from ourodb.testing.ring import Ring


def test_another_user_gets_no_session(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    other = os.geteuid() + 1
    monkeypatch.setattr(os, "geteuid", lambda: other)
    monkeypatch.chdir(tmp_path)

    async def connect() -> None:
        listener = GatewaySocket(None, Account("other", other, other), Passes(asyncio.get_running_loop()))
        await listener.listen(Path("gateway"))
        reader, writer = await asyncio.open_unix_connection("gateway")
        assert await reader.read() == b""
        assert not listener.connections
        writer.close()
        listener.close()

    asyncio.run(connect())


def test_a_backend_that_reads_late_gets_all_its_answers(postgres_node: Ring) -> None:
    path, seat = postgres_node.psql("SHOW ourodb.socket", "SHOW ourodb.seat").splitlines()
    numbers = range(1, 4 * limits.POSTGRES_UNSENT_BYTES_MAX // IMAGE_PIECE_BYTES)
    requests = [
        protocol.encode_request(number, protocol.GET, [IMAGE_PREFIX + bytes(4)]) for number in numbers
    ]
    with socket.socket(socket.AF_UNIX) as backend, backend.makefile("rb") as answers:
        backend.connect(path)
        backend.sendall(b"".join([protocol.encode_request(0, protocol.HELLO, moment=int(seat)), *requests]))
        assert postgres_node.psql("SELECT 'others go on'") == "others go on"
        answers.read(protocol.ANSWER.size)
        for expected in numbers:
            size, number, status, *_ = protocol.ANSWER.unpack(answers.read(protocol.ANSWER.size))
            (piece,) = protocol.decode_cells(answers.read(size - protocol.ANSWER.size))
            assert (number, status, len(piece)) == (expected, protocol.OK, IMAGE_PIECE_BYTES)


@pytest.mark.parametrize("ends_seat", [False, True])
def test_answers_arrive_before_a_close(tmp_path, monkeypatch, ends_seat) -> None:
    """Broken, a backend never hears of its commit when the seat ends in the same pass."""
    monkeypatch.chdir(tmp_path)

    class Gateway:
        ending = ""

        def connect(self, send, close, set_reading):
            send(b"one ")
            send(b"two")
            (listener.close if ends_seat else close)()

    async def received() -> bytes:
        await listener.listen(Path("gateway"))
        reader, writer = await asyncio.open_unix_connection("gateway")
        try:
            return await reader.read()
        finally:
            writer.close()
            listener.close()

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        listener = GatewaySocket(
            Gateway(), Account("own", os.geteuid(), os.getegid()), Passes(runner.get_loop())
        )
        assert runner.run(received()) == b"one two"
