"""Delays the messages from other data centres, so that nodes on one machine behave as if they were far apart.

The receiver holds each message for half of the round trip, and keeps their order. Handshakes and clients aren't
delayed, and the link has no limit of its rate.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

from ourodb.node.node import Node
from ourodb.server.net.peer_links import PeerLink

Deliver = Callable[[PeerLink, list[bytes]], None]


class Distance:
    """Stands between a node's connections and ``PeerTransport.deliver``."""

    def __init__(self, loop: asyncio.AbstractEventLoop, node: Node, deliver: Deliver) -> None:
        self._loop = loop
        self._node = node
        self._deliver = deliver
        self._held: deque[tuple[PeerLink, list[bytes]]] = deque()

    def on_messages(self, link: PeerLink, messages: list[bytes]) -> None:
        config = self._node.config
        sender = None if link.peer is None else self._node.view.member_of_host(link.peer.host_id)
        if sender is None or sender.data_center == config.dc:
            self._deliver(link, messages)
        else:
            self._held.append((link, messages))
            # Timers that are due together may fire in any order, so each takes the oldest.
            self._loop.call_later(config.delay_ms / 2000, lambda: self._deliver(*self._held.popleft()))
