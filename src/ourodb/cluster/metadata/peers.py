"""Sends the metadata log's messages to other nodes, and says what is known of them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from ourodb.base import limits
from ourodb.base.ports import Link, NodeId
from ourodb.cluster.gossip.round_trips import RoundTrips
from ourodb.cluster.peer.messages import FAILED, REPLY, Verb

SendMessage = Callable[[Link, Verb, int, int, bytes], bool]
"""(link, verb, flags, request, body): adds the header and sends the message; False if it was dropped."""


class Reports(NamedTuple):
    """What the members have reported by gossip.

    Attributes:
        applied_epoch: the last entry that a member is known to have applied.
        hints: how many hints a member holds.
        hands_over: whether a member has yet to hand over rows that it has lost.
        all_know: whether all members have a feature level.
        older_runs: whether a member is known to be running a release that the handshake refuses.
        refusal: given what a newcomer requires of its clients, returns why it can't join; empty if it can.
    """

    applied_epoch: Callable[[NodeId], int]
    hints: Callable[[NodeId], int]
    hands_over: Callable[[NodeId], bool]
    all_know: Callable[[int], bool]
    older_runs: Callable[[], bool]
    refusal: Callable[[str], str]


NO_REPORTS: Final = Reports(
    lambda _: 0, lambda _: 0, lambda _: False, lambda _: False, lambda: False, lambda _: ""
)
"""Those of a node that is no member yet, and so doesn't gossip."""


class Peers:
    """Numbers requests, and sends them and their responses.

    Attributes:
        is_up: whether the failure detector holds a node to be alive.
        round_trips: to the other members.
    """

    __slots__ = ("_links", "_request", "_send_large", "_send_urgent", "is_up", "round_trips")

    def __init__(
        self,
        links: Callable[[NodeId], Link | None],
        is_up: Callable[[NodeId], bool],
        send: SendMessage,
        send_large: SendMessage,
        round_trips: RoundTrips,
    ) -> None:
        self._links = links
        self._send_urgent = send
        self._send_large = send_large
        self.round_trips = round_trips
        self._request = 0
        self.is_up = is_up

    def send(self, node: NodeId, verb: Verb, body: bytes, *, follows_large: bool = False) -> bool:
        """Send a message that has no response; with ``follows_large`` it doesn't overtake a large one."""
        link = self._links(node)
        send = self._send_large if follows_large else self._send
        return link is not None and send(link, verb, 0, 0, body)

    def ask(self, node: NodeId, verb: Verb, body: bytes) -> int:
        """Send a request; return its id, or 0 if it was dropped."""
        link = self._links(node)
        return 0 if link is None else self.ask_link(link, verb, body)

    def ask_link(self, link: Link, verb: Verb, body: bytes) -> int:
        """``ask`` a node that isn't known as a member."""
        self._request = self._request % 0xFFFF_FFFF + 1
        return self._request if self._send(link, verb, 0, self._request, body) else 0

    def answer(self, link: Link, verb: Verb, request: int, body: bytes) -> None:
        """Reply to a request."""
        self._send(link, verb, REPLY, request, body)

    def refuse(self, link: Link, verb: Verb, request: int, why: str) -> None:
        """Reply that a request can't be answered."""
        self._send(link, verb, REPLY | FAILED, request, why.encode())

    def _send(self, link: Link, verb: Verb, flags: int, request: int, body: bytes) -> bool:
        send = self._send_large if len(body) > limits.METADATA_URGENT_BYTES_MAX else self._send_urgent
        return send(link, verb, flags, request, body)
