"""If this fails, a peer that dies during a dial makes the node close some other connection or file later."""

import asyncio
import socket
import ssl

import pytest
import uvloop

from ourodb.server.net.sockets import hand_over


def test_a_socket_that_was_reset_keeps_no_closed_descriptor():
    async def dial():
        with socket.create_server(("127.0.0.1", 0)) as listening:
            connection = socket.create_connection(listening.getsockname())
        with pytest.raises(ConnectionResetError):
            connection.recv(1)
        tls = {"ssl": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "server_hostname": "peer"}
        taking = asyncio.get_running_loop().create_connection(asyncio.Protocol, sock=connection, **tls)
        await asyncio.gather(hand_over(connection, taking), return_exceptions=True)
        return connection.detach()

    assert uvloop.run(dial()) == -1
