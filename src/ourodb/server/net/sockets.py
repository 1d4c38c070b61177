"""A node's TCP sockets: how they listen and connect, and how their timeouts follow the distance.

The kernel measures a connection's round trip in TCP's handshake, so both ends know it before the first message, and
also for a peer that is no member. A few such round trips are the connection's *slack*, which is added to its timeouts.

The other end may vanish silently: by a power failure, a cut cable, a firewall's dropped entry. The kernel resets a
connection if data, or the probes that it sends while idle, stay unacknowledged for too long.

Source: RFC 5482, and tcp(7) for TCP_USER_TIMEOUT, which also ends a connection whose peer's window stays shut.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import struct
from collections.abc import Awaitable
from contextlib import suppress
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Address
from ourodb.errors import ConfigurationProblem, PortTaken
from ourodb.server.net.names import family_of

IP_BIND_ADDRESS_NO_PORT: Final = 24
"""Linux: choose the port when connecting, so that connections to different peers may share it."""
_TCP_INFO: Final = struct.Struct("68xI")
"""Linux's ``struct tcp_info`` up to ``tcpi_rtt``, which is in microseconds."""


def bind(address: str, port: int, option: str, *, takes_ipv4: bool = True) -> socket.socket:
    """Return a listening socket that doesn't accept connections yet.

    Args:
        option: the command line's name of the port, for the message.
        takes_ipv4: on ``::`` it listens on all IPv4 addresses, too.
    Raises:
        ConfigurationProblem: the address or the port isn't available.
    """
    try:
        family = socket.getaddrinfo(address, port, type=socket.SOCK_STREAM)[0][0]
        taken = socket.socket(family, socket.SOCK_STREAM)
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6 and not takes_ipv4:
            taken.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        keep_alive(taken, limits.CLIENT_UNACKNOWLEDGED_MS_MAX, limits.CLIENT_IDLE_PROBE_SECONDS)
        taken.bind((address, port))
        # Listen at once, so that another process that wants the port fails now, not when this node starts serving.
        taken.listen(limits.BACKLOG)
        taken.setblocking(False)
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise PortTaken(address, port, option) from error
        raise ConfigurationProblem(f"can't listen on {address}:{port}: {error.strerror or error}") from error
    except (ValueError, OverflowError) as error:
        raise ConfigurationProblem(f"can't listen on {address}:{port}: {error}") from error
    return taken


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


def keep_alive(listening_or_own: socket.socket, unacknowledged_ms_max: int, idle_seconds: int) -> None:
    """Enable keepalive on a socket; connections inherit it from a listening one.

    Args:
        unacknowledged_ms_max: time without an acknowledgement after which a connection is reset.
        idle_seconds: the silence before the first probe, and between probes.
    """
    set_option = listening_or_own.setsockopt
    set_option(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, unacknowledged_ms_max)
    set_option(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, idle_seconds)
    set_option(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, idle_seconds)
    set_option(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


async def hand_over(connection: socket.socket, taking: Awaitable[object]) -> None:
    """Await the call of the loop that takes a socket. Raises what that does.

    If the peer has reset the connection, uvloop closes the descriptor, and leaves its number in the socket object. That
    would close the number again when it is freed, by which time another connection or a file of the store may have it.
    """
    before = _file(connection)
    try:
        await taking
    except BaseException:
        if _file(connection) != before:
            connection.detach()
        raise


def _file(connection: socket.socket) -> tuple[int, int] | None:
    try:
        status = os.fstat(connection.fileno())
    except OSError:
        return None
    return status.st_dev, status.st_ino
