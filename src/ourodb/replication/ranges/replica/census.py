"""Asks nodes for the state of their replicas.

COPIES carries a ``u8``, and a ``u32`` for each range of interest; without any, all are. The ``u8`` is ``MEASURED`` if
sizes are wanted too. With ``OF_LOADS`` the balancer asks only for the busy ranges that the node leads. The response is
a list of ``CopyState``, which may gain fields. A node that doesn't answer in time is reported as unknown.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec

from ourodb.base.ports import NodeId
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.peers import Peers, RequestClass
from ourodb.replication.single_request import PeerReply, ask

MEASURED: Final = 1
OF_LOADS: Final = 2
NO_RANGE: Final = -1
"""Under this id, an answer to ``OF_LOADS`` has the node's load that no transfer would take from it."""

NOT_WHOLE: Final = (0, 0)
UNBORN: Final = (0, 1)
"""In place of the end of a log: the rows are being fetched; the range was split off, and hasn't started here yet."""


Position = bytes
"""Within ``CopyState``, a field hides the name ``bytes``."""


class CopyState(msgspec.Struct, frozen=True, omit_defaults=True):
    """A node's report on one replica.

    Attributes:
        range: the range's id.
        leader: the leader that the replica knows of; 0: none.
        term: the replica's Raft term.
        applied: the index of the last applied entry.
        keys, bytes: estimates of its rows; None if another replica leads.
        per_second: requests that this replica gets as the leader.
        unequal: nodes whose rows a scrub has lately found to differ.
        last: term and index of the last entry of its log.
        voters: the voters according to that log; none while the replica is out of the group.
        is_cold: see ``Loads.is_cold``.
        prepared: see ``Seals.prepared``.
        successors, split_at: see ``load_plan.RangeLoad``.
    """

    range: int
    leader: int = 0
    term: int = 0
    applied: int = 0
    keys: int | None = None
    bytes: int | None = None
    per_second: float = 0.0
    unequal: tuple[NodeId, ...] = ()
    # A plain default is omitted by its identity, which compiled code doesn't keep.
    last: tuple[int, int] = msgspec.field(default_factory=lambda: NOT_WHOLE)
    voters: tuple[NodeId, ...] = ()
    is_cold: bool = False
    prepared: int = 0
    successors: tuple[NodeId, ...] = ()
    split_at: Position | None = None


States = Mapping[NodeId, Sequence[CopyState] | None]
"""The states of each node's replicas; None for a node that hasn't answered."""

encode_states = msgspec.msgpack.Encoder().encode
_decode_states = msgspec.msgpack.Decoder(list[CopyState]).decode


def ranges_asked(body: bytes) -> list[int]:
    """The ranges that a COPIES message names."""
    return [int.from_bytes(body[at : at + 4], "big") for at in range(1, len(body), 4)]


def take_census(
    peers: Peers,
    nodes: Sequence[NodeId],
    done: Callable[[States], None],
    *,
    are_measured: bool = False,
    is_of_loads: bool = False,
    ranges: Sequence[int] = (),
) -> None:
    """Ask those of these other nodes that are up, and call ``done`` once, later.

    Args:
        are_measured: ask for the sizes of their replicas, too.
        is_of_loads: ask for what the balancer needs, instead.
        ranges: ask only about these.
    """
    states: dict[NodeId, Sequence[CopyState] | None] = dict.fromkeys(nodes)
    awaited: set[NodeId] = set()

    def on_reply(node: NodeId, heard: PeerReply) -> None:
        if isinstance(heard, bytes):
            states[node] = _decode_states(heard)
        awaited.remove(node)
        if not awaited:
            done(states)

    kind = OF_LOADS if is_of_loads else MEASURED * are_measured
    body = bytes([kind]) + b"".join(number.to_bytes(4, "big") for number in ranges)
    # The node that most needs relief answers last, so the balancer waits as long as a scan does.
    request_class = RequestClass.RANGE if is_of_loads else RequestClass.WRITE
    for node in states:
        if peers.up.get(node) and ask(peers, request_class, node, Verb.COPIES, body, partial(on_reply, node)):
            awaited.add(node)
    if not awaited:
        peers.later(partial(done, states))
