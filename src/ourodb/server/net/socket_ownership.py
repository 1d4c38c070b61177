"""Keeps a socket that is handed to the event loop from being closed twice.

If the peer has reset the connection, uvloop closes the descriptor, and leaves its number in the socket object. That
would close the number again when it is freed, by which time another connection or a file of the store may have it.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Awaitable


async def hand_over(connection: socket.socket, taking: Awaitable[object]) -> None:
    """Await the call of the loop that takes a socket. Raises what that does."""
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
