"""This process's end of ``server.net.hatch``: connections to its own node that need no TLS."""

from __future__ import annotations

import os
import socket

from ourodb.cli.bench.options import BenchError
from ourodb.query.sql_messages import HATCH


def through_hatch() -> socket.socket | None:
    """Open a connection to the node; None if the node has no TLS, so that its port can be used.

    Raises:
        BenchError: the node doesn't accept it.
    """
    if HATCH not in os.environ:
        return None
    try:
        own, nodes = socket.socketpair()
        with nodes, socket.socket(fileno=os.dup(int(os.environ[HATCH]))) as hatch:
            socket.send_fds(hatch, [b"+"], [nodes.fileno()])
    except OSError as error:
        raise BenchError(f"can't connect to the node: {error.strerror}") from error
    return own
