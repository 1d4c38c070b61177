"""A seat, as the metadata log has it. ``seat_rules`` changes it."""

from __future__ import annotations

import msgspec

from ourodb.base.ports import NodeId
from ourodb.cluster.topology.placement import NOBODY


class Seat(msgspec.Struct, frozen=True, omit_defaults=True):
    """The right of one node to run open transactions in PostgreSQL's keyspace.

    Attributes:
        number: rises whenever a node takes a seat, and whenever all seats end; 0: no node has had one.
        node: 0 in ``ClusterView.seat``, which only counts.
        epoch: of the entry that gave it this number.
        claim: the random number by which a process tells its own seat from that of an earlier process of its node.
        server: of an *extra* seat: the number of the seat whose PostgreSQL server its gateway works for; else 0.
    """

    number: int = 0
    node: NodeId = NOBODY
    epoch: int = 0
    claim: int = 0
    server: int = 0
