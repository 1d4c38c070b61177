"""NOTICES: what nodes tell each other about transactions under way.

No notice has a reply, and any may be lost. Those of one loop pass for one node share a message.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from ourodb.base import limits
from ourodb.base.ports import DATA, URGENT, Link, NodeId
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.write_messages import RangeOutcome, encode
from ourodb.replication.replica.replica import Handler


class Heartbeat(msgspec.Struct, array_like=True, gc=False, tag=0):
    """The sender still coordinates these transactions. Without any, it acknowledges a heartbeat."""

    transactions: list[bytes]


class Wound(msgspec.Struct, array_like=True, gc=False, tag=1):
    """To the coordinator: an older transaction waits for this one's lock in a range."""

    transaction: bytes
    range: int


class Vote(msgspec.Struct, array_like=True, gc=False, tag=2):
    """To the leader of the ``first`` range: another range has committed its intents, at this time.

    Attributes:
        part: what the transaction did in the voting range; None: the coordinator wants to abort.
    """

    transaction: bytes
    first: int
    part: RangeOutcome | None
    at_us: int = 0


class SeatHeartbeat(msgspec.Struct, array_like=True, gc=False, tag=3):
    """Lists a seat's open transactions. All others up to ``last`` have ended.

    Attributes:
        piece_ms: changes whenever a long commit of the seat makes progress.
    """

    last: bytes
    transactions: list[bytes]
    piece_ms: int = 0


class SeatMessage(msgspec.Struct, array_like=True, gc=False, tag=4):
    """A message from one seat's gateway to another's (``kv.messages.server_messages``)."""

    sender: int
    recipient: int
    body: bytes


class FlushRequest(msgspec.Struct, array_like=True, gc=False, tag=5):
    """To a gateway: the sender needs the room of this transaction's row locks."""

    transaction: bytes


Notice = Heartbeat | Wound | Vote | SeatHeartbeat | SeatMessage | FlushRequest

decode_notices = msgspec.msgpack.Decoder(list[Notice]).decode


class Notices:
    """The notices of one node.

    Attributes:
        listeners: the callbacks, by the class of the notice; each is called with the sender and the notice.
    """

    def __init__(self, client: RangeClient) -> None:
        self.listeners: dict[type, Callable[[NodeId, Any], None]] = {}
        self._client = client
        self._waiting: dict[NodeId, list[Notice]] = {}

    def handlers(self) -> dict[int, Handler]:
        """The message handlers, by verb."""
        return {Verb.NOTICES: self._on_message}

    def send(self, node: NodeId, notice: Notice) -> None:
        """Send a notice to a node, which may be this one."""
        if isinstance(notice, (Heartbeat, SeatHeartbeat)):
            # It must not wait behind the transaction's own rows.
            self._send(node, URGENT, [notice])
            return
        if not self._waiting:
            self._client.scheduler.soon(self._send_all)
        self._waiting.setdefault(node, []).append(notice)

    def _send_all(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for node, notices in waiting.items():
            for at in range(0, len(notices), limits.NOTICES_PER_MESSAGE_MAX):
                self._send(node, DATA, notices[at : at + limits.NOTICES_PER_MESSAGE_MAX])

    def _send(self, node: NodeId, lane: int, notices: Sequence[Notice]) -> None:
        peers = self._client.peers
        if node == peers.me:
            self._deliver(node, notices)
        elif node in peers.links:
            peers.links[node].send(lane, peers.message(Verb.NOTICES, encode(notices)))

    def _on_message(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        self._deliver(node, decode_notices(body))

    def _deliver(self, sender: NodeId, notices: Sequence[Notice]) -> None:
        for notice in notices:
            self.listeners[type(notice)](sender, notice)
