"""Records for a trace which replicas replied to a request.

Operations know nothing of traces. While a traced request runs, its ``Witness`` is in ``Peers.witness``, and each
operation that starts is wrapped (``peers.Witnessed``). The wrapper reports every reply to the witness, and reinstalls
the witness while the operation handles it, so that follow-up work (the next Paxos round, a read repair) is traced too.
Replicas get the same messages as for any other request.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base.ports import NodeId


class Witness:
    """Observes the replies for one traced request.

    Attributes:
        heard: called for each reply, late ones included, with the node, the verb and whether it failed.
        follows: operations that start now belong to the request; False once the client has its response.
        is_shared: its operations also carry other clients' requests, so their follow-up work isn't traced.
    """

    __slots__ = ("follows", "heard", "is_shared")

    def __init__(self, heard: Callable[[NodeId, int, bool], None], *, is_shared: bool = False) -> None:
        self.heard = heard
        self.follows = True
        self.is_shared = is_shared


def shared(witnesses: list[Witness]) -> Witness:
    """The witness of a message that carries the requests of several clients."""

    def heard(node: NodeId, verb: int, has_failed: bool) -> None:
        for witness in witnesses:
            witness.heard(node, verb, has_failed)

    return Witness(heard, is_shared=True)
