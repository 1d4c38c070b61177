"""The header of every message between nodes, and the verbs.

    u8 verb | u8 flags | u32 request | u64 clock (microseconds) | u32 epoch | body

``request`` is the sender's own number; a reply carries that of the request and REPLY in its flags. ``clock`` is the
sender's hybrid logical clock, ``epoch`` the last entry of the metadata log that it has applied. A node skips verbs and
flags that it doesn't know, and bodies that may grow are msgpack maps, so that versions can mix.
"""

from __future__ import annotations

import struct
from enum import IntEnum, unique
from typing import Final

HEADER: Final = struct.Struct(">BBIQI")
HEADER_BYTES: Final = HEADER.size

REPLY: Final = 0x01
"""Flag: this answers a request."""
FAILED: Final = 0x02
"""Flag of a reply: the body is an error."""
CONGESTED: Final = 0x04
"""Flag of a reply: its sender is overloaded (``replication.congestion``)."""


@unique
class Verb(IntEnum):
    """The type of a message. The numbers never change, and those of ``RETIRED`` are never used again."""

    # The data plane
    WRITE = 1
    """A mutation for the receiver's rows."""
    READ_ROW = 2
    """One row by its whole key."""
    READ_SLICES = 3
    """Rows of one partition."""
    READ_RANGE = 4
    """Rows of the partitions between two positions."""
    READ_KEYS = 44
    """Several rows by their whole keys."""
    COUNTER = 5
    """Increments for the receiver to lead."""
    PAXOS_PREPARE = 6
    PAXOS_PROPOSE = 7
    PAXOS_COMMIT = 8
    BATCH_STORE = 9
    BATCH_REMOVE = 10
    HINT = 11
    """Mutations that the receiver missed."""
    WRITE_ALL = 12
    """Several mutations, applied atomically."""
    REPAIR = 13
    """As WRITE_ALL, but tombstones keep the arrival time that the sender's record has."""

    STREAM = 14
    """Requests rows or Paxos states of a moving range."""

    COPY = 17
    """A message between the replicas of a range; it has no reply."""
    COPIES = 28
    """Requests the states of the receiver's replicas of ranges."""
    SUCCEED = 29
    """The sender is ready to take over the lead of a range from the receiver; it has no reply."""
    VOUCH = 30
    """Lists the quiescent ranges that the sender leads, or replies to that; see
    ``cluster.raft.quiescence_heartbeat``.
    """
    SQL_PAGE = 23
    """The next page of a result that the receiver keeps; see ``query.session.sql``."""
    HAND_OVER = 18
    """Data that only a leaving or removed node may have; see ``replication.ring.handover``."""
    REFILL = 20
    """Rows of a range, and entries of its log, for a replica that lacks them."""
    SCRUB = 19
    """A comparison between the replicas of a range; see ``replication.ranges.replica.scrub``."""

    COMPARE = 27
    """A request of a repair on the ring; see ``replication.ring.repair``."""

    # The control plane
    GOSSIP = 32
    RAFT = 33
    PROPOSE = 34
    """A command for the metadata log, sent to its leader."""
    PULL = 35
    """Entries of the metadata log after an epoch."""
    AWAIT_EPOCH = 36
    """Answer once you have applied this epoch."""
    JOIN = 37
    PING = 38
    """Answered at once with the receiver's wall clock: measures skew and latency."""

    # The data plane, continued
    RANGE_READ = 39
    """Reads of one range; see ``replication.ranges.read_messages``."""
    SEAT_READ = 58
    """A question of a seat's gateway; see ``replication.kv.messages.read_messages``."""
    RANGE_WRITE = 40
    """Writes and commands for the leader of one range."""
    NOTICES = 57
    """Heartbeats, votes and wounds of transactions; see ``replication.ranges.transactions.notices``."""
    BACKUP = 45
    """A named call between nodes; see ``replication.calls``."""
    CHANGES = 46
    """Entries of the index of changes; see ``replication.change_messages``."""
    RELAY = 52
    """A message by way of a third node, or a step in finding that way; see ``replication.detours``."""
    SURVEY = 47
    """Where the next chunks of a long read would end; see ``replication.surveys``."""


VERBS: Final = {int(verb): verb for verb in Verb}

RETIRED: Final = (15, 16, 21, 22, 24, 25, 26, 31)
"""The numbers of verbs that only earlier releases have."""

assert VERBS.keys().isdisjoint(RETIRED)
