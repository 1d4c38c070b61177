"""NOTICES: what nodes tell each other about transactions under way. No notice has a reply, and any may be lost."""

from __future__ import annotations

import msgspec

from ourodb.replication.ranges.write_messages import RangeOutcome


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
        part: None: the coordinator wants to abort.
    """

    transaction: bytes
    first: int
    part: RangeOutcome | None
    at_us: int = 0


Notice = Heartbeat | Wound | Vote

decode_notices = msgspec.msgpack.Decoder(list[Notice]).decode
