"""Sends one request to one node on the BULK lane, for background work: streaming and repair."""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base.ports import NodeId
from ourodb.errors import Overloaded
from ourodb.replication import single_request
from ourodb.replication.peers import Peers, RequestClass

OnAnswer = Callable[[bytes | Overloaded], None]
"""Receives the body of the reply, or an error that names the node and the reason."""


def ask(peers: Peers, node: NodeId, verb: int, body: bytes, done: OnAnswer) -> None:
    """Send a request; ``done`` is called once, and never before this returns."""

    def heard(reply: single_request.Heard) -> None:
        done(outcome(node, reply))

    if not single_request.ask(peers, RequestClass.STREAM, node, verb, body, heard):
        peers.later(lambda: done(Overloaded(f"node {node} can't be reached")))


def outcome(node: NodeId, reply: single_request.Heard) -> bytes | Overloaded:
    """Return a reply as ``OnAnswer`` takes it."""
    if isinstance(reply, single_request.Silence):
        why = "went down" if reply is single_request.Silence.LOST else "doesn't answer"
        return Overloaded(f"node {node} {why}")
    return Overloaded(f"node {node}: {reply}") if isinstance(reply, str) else reply
