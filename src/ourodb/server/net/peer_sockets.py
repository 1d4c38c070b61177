"""The TCP sockets between nodes: how they connect, and how their timeouts follow the distance.

The kernel measures a connection's round trip in TCP's handshake, so both ends know it before the first message, and
also for a peer that is no member. A few such round trips are the connection's *slack*, which is added to its timeouts.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from contextlib import suppress
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Address
from ourodb.server.net.keepalive import keep_alive
from ourodb.server.net.names import family_of

IP_BIND_ADDRESS_NO_PORT: Final = 24
"""Linux: choose the port when connecting, so that connections to different peers may share it."""
_TCP_INFO: Final = struct.Struct("68xI")
"""Linux's ``struct tcp_info`` up to ``tcpi_rtt``, which is in microseconds."""


def watch(listening_or_own: socket.socket, slack_ms: int = 0) -> None:
    """Turn off Nagle's delay and enable keepalive; connections inherit both from a listening socket."""
    listening_or_own.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    keep_alive(listening_or_own, limits.PEER_UNACKNOWLEDGED_MS_MAX + slack_ms, limits.PEER_IDLE_PROBE_SECONDS)


def fit_to_distance(connection: socket.socket | asyncio.BaseTransport) -> float:
    """Watch a connection with its slack, and return the slack in seconds; 0 if the connection is gone."""
    connected = connection if isinstance(connection, socket.socket) else connection.get_extra_info("socket")
    if connected is not None:
        with suppress(OSError):
            (round_trip_us,) = _TCP_INFO.unpack(
                connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            )
            slack_ms = limits.PEER_SLACK_ROUND_TRIPS * min(
                int(round_trip_us) // 1000, limits.PEER_RECONNECT_MS_MAX
            )
            watch(connected, slack_ms)
            return slack_ms / 1000
    return 0.0


async def reach(address: Address, bind_address: str | None) -> socket.socket:
    """Return a socket connected to a numeric address, from ``bind_address``.

    Raises:
        OSError: the host is unreachable; ConnectionRefusedError: the host is up, but no process listens.
    """
    family = family_of(address[0])
    reached = socket.socket(family, socket.SOCK_STREAM)
    try:
        reached.setblocking(False)
        if bind_address is not None:
            reached.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if family == socket.AF_INET:
                reached.setsockopt(socket.SOL_IP, IP_BIND_ADDRESS_NO_PORT, 1)
            reached.bind((bind_address, 0))
        await asyncio.get_running_loop().sock_connect(reached, address)
        if reached.getsockname() == reached.getpeername():
            # A port of one's own host where nobody listens may be chosen as the source's: TCP connects it to itself.
            raise ConnectionRefusedError("nobody listens there")
    except BaseException:
        reached.close()
        raise
    return reached
