"""Connects the process that joins rows to its own node, if the CQL port uses TLS.

On that port the process would have to trust the node's certificate, and present one that the node trusts, at every
stage of a renewal. Their traffic never leaves the machine, so they skip TLS: the process inherits one end of a socket
pair, through which it passes the node one end of a new pair for each connection (``sql.fetch.hatch``). No other process
can reach either pair.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable

from ourodb.server.net.socket_ownership import hand_over


class Hatch:
    """One node's socket pair, which successive processes reuse.

    Attributes:
        far_end: for the process to inherit.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, client: Callable[[], asyncio.Protocol]) -> None:
        """
        Args:
            client: makes the protocol of a connection.
        """
        self._loop = loop
        self._client = client
        self._taking: set[asyncio.Task[object]] = set()
        # The node keeps the far end open, too, so its own never reads an end of file.
        self._end, self.far_end = socket.socketpair()
        loop.add_reader(self._end.fileno(), self._take)

    def close(self) -> None:
        """Take no more connections."""
        self._loop.remove_reader(self._end.fileno())
        self._end.close()
        self.far_end.close()

    def _take(self) -> None:
        for handle in socket.recv_fds(self._end, 1, 1)[1]:
            connection = socket.socket(fileno=handle)
            connection.set_inheritable(False)
            task = self._loop.create_task(
                hand_over(connection, self._loop.connect_accepted_socket(self._client, connection))
            )
            self._taking.add(task)
            task.add_done_callback(self._taking.discard)
