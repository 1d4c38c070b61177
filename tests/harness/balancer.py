"""A TCP balancer that sends each connection to the next server."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from io import BufferedReader
from itertools import cycle
from threading import Thread

Address = tuple[str, int]
Relay = Callable[[BufferedReader], Iterable[bytes]]
"""Reads what one side sends, and yields what the other side is to get."""


def unchanged(stream: BufferedReader) -> Iterable[bytes]:
    return iter(partial(stream.read1, 1 << 16), b"")


@contextmanager
def balancer(servers: Sequence[Address], requests: Relay = unchanged) -> Iterator[int]:
    """Yield its port on 127.0.0.1. A connection lasts until its client or its server closes it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        Thread(target=_accept, args=(listener, servers, requests), daemon=True).start()
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RDWR)


def _accept(listener: socket.socket, servers: Sequence[Address], requests: Relay) -> None:
    with suppress(OSError):
        for address in cycle(servers):
            Thread(target=_link, args=(listener.accept()[0], address, requests), daemon=True).start()


def _link(client: socket.socket, address: Address, requests: Relay) -> None:
    with client, suppress(OSError), socket.create_connection(address) as server:
        answers = Thread(target=_copy, args=(server, client, unchanged), daemon=True)
        answers.start()
        _copy(client, server, requests)
        answers.join()


def _copy(source: socket.socket, target: socket.socket, relay: Relay) -> None:
    with suppress(OSError), source.makefile("rb") as stream:
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for chunk in relay(stream):
            target.sendall(chunk)
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)
