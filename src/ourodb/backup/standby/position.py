"""A standby's *position*: how far it has replayed the primary's change log.

It is a key of PostgreSQL's keyspace, which each replay commit locks and writes. So rows and position never disagree,
and of two replayers only one commits an interval. The key has the standby's id, since a backup of a standby, or of a
promoted one, brings that cluster's position along.
"""

from __future__ import annotations

import msgspec

from ourodb.replication.kv.messages.protocol import POSITION, POSITIONS


class Position(msgspec.Struct, frozen=True):
    """All changes of a timeline up to the timestamp ``at_us`` are replayed, and no later ones.

    Attributes:
        time_us: ``at_us`` as the primary's wall time.
        seen_us: the end of the newest segment that a replayer has seen.
        seat, mode_epoch: from the head of the last segment. The epoch is None until the first one after a fork.
        committed_us: the standby's own timestamp of the commit that wrote it; 0 in a stored position.
    """

    timeline: str
    at_us: int
    time_us: int
    seen_us: int
    seat: int = 0
    mode_epoch: int | None = None
    committed_us: int = 0


def key_of(standby_id: int) -> bytes:
    return b"%b%d" % (POSITIONS, standby_id)


def encode(position: Position) -> bytes:
    """The servers read only the numbers at the start."""
    rest = msgspec.json.encode([position.timeline, position.seat, position.mode_epoch])
    return POSITION.pack(position.at_us, position.time_us, position.seen_us) + rest


def decode(value: bytes) -> Position:
    at_us, time_us, seen_us = POSITION.unpack_from(value)
    timeline, seat, mode_epoch = msgspec.json.decode(value[POSITION.size :], type=tuple[str, int, int | None])
    return Position(timeline, at_us, time_us, seen_us, seat, mode_epoch)
