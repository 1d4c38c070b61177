"""Detects connections whose other end vanished silently: by a power failure, a cut cable, a firewall's dropped entry.

The kernel resets a connection if data, or the probes that it sends while idle, stay unacknowledged for too long.

Source: RFC 5482, and the Linux manual's tcp(7), for TCP_USER_TIMEOUT, which also ends a connection whose peer's window
stays shut.
"""

from __future__ import annotations

import socket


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
