"""The command that follows a load. If this fails, each of its polls costs the node a handshake."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from ourodb.backup.load.messages import State
from ourodb.backup.load.supervisor import Supervisor
from ourodb.backup.plan.options import RestoreOptions
from ourodb.client import admin
from ourodb.cluster.metadata.restore_state import Ended
from ourodb.server.net.admin import AdminServer, Route
from ourodb.server.net.gate import NOTHING


@pytest.mark.slow
def test_all_polls_share_one_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    states = [State(last=Ended(1, "", ())), State(), State()]
    connect = Mock(wraps=admin.connection_to)
    routes = [
        Route("GET", "/status", NOTHING, None, lambda: {"members": []}),
        Route("POST", "/restore/state", NOTHING, None, states.pop),
    ]

    def watch(port: int) -> None:
        supervisor = Supervisor(RestoreOptions([]), [f"127.0.0.1:{port}"])
        monkeypatch.setattr(admin, "connection_to", connect)
        supervisor.watch(1, print, print)

    async def serve() -> None:
        server = AdminServer()
        port = server.take_port("127.0.0.1", 0)
        server.start(routes)
        try:
            await asyncio.to_thread(watch, port)
        finally:
            await server.stop()

    asyncio.run(serve())
    assert (states, connect.call_count) == ([], 1)
