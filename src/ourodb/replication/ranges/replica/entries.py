"""The encoding of a range's log entries and Raft snapshots.

``u8 format | u64 floor | u64 timestamp of the last change (us) | u32 epoch | mutations``

All replicas have the entries up to the floor, so these may be compacted. The epoch is that of the metadata log as the
leader knew it: a replica whose node is behind it waits, since it may lack a table.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import Final, NamedTuple

from ourodb.cluster.raft.messages import Entry, EntryKind
from ourodb.storage.records.mutation import Mutation, decode_mutations

FORMAT: Final = 1
BACKDATED: Final = 2
"""An entry with restored rows, which keep their timestamps."""
CLEARING: Final = 3
"""An entry with clearings among its mutations (``clearing``)."""
CLOSING: Final = 4
"""An entry that closes its timestamp: no later one commits up to it, except for intents that are logged already."""
LOCKS: Final = 5
"""An entry without mutations, which has a part of the leader's row locks (``lock_copy``)."""

_HEAD: Final = struct.Struct(">BQQI")
_STAMP: Final = struct.Struct(">Q")
_EPOCH: Final = struct.Struct(">I")
_WHOLE_STATE: Final = struct.Struct(">QIIIQ?")


class Head:
    """The header of an entry."""

    def __init__(self, floor: int, stamp: int, epoch: int) -> None:
        self.floor = floor
        self.stamp = stamp
        self.epoch = epoch


class State(NamedTuple):
    """The data of a range's Raft snapshot; the rows aren't part of it.

    Attributes:
        stamp: the timestamp of the last change up to the snapshot, or a later one.
        epoch_applied, epoch_fetched: those of ``RangeReplica``, if the range was ever split, or seats write to it.
        forced: the ``Range.forced`` that the log follows.
        commit_us, spans_keyspaces: the fields of the rows' ``CommitMark``, if they have one.
    """

    stamp: int
    epoch_applied: int = 0
    epoch_fetched: int = 0
    forced: int = 0
    commit_us: int = 0
    spans_keyspaces: bool = False

    def encode(self) -> bytes:
        """``u64 stamp | [u32, u32 epochs | [u32 forced | [u64 commit | u8 spans keyspaces]]]``."""
        if self.commit_us:
            return _WHOLE_STATE.pack(*self)
        epochs = self[1:4] if self.forced else self[1:3]
        return _STAMP.pack(self.stamp) + (b"".join(map(_EPOCH.pack, epochs)) if any(epochs) else b"")

    @classmethod
    def decode(cls, data: bytes) -> State:
        """Inverse of ``encode``."""
        if len(data) >= _WHOLE_STATE.size:
            return cls(*_WHOLE_STATE.unpack_from(data))
        epochs = [epoch for (epoch,) in _EPOCH.iter_unpack(data[_STAMP.size :])]
        return cls(*_STAMP.unpack_from(data), *epochs)


def encode_changes(head: Head, mutations: Iterable[bytes], format_: int = FORMAT) -> bytes:
    """The payload of an entry with these encoded mutations."""
    return b"".join([_HEAD.pack(format_, head.floor, head.stamp, head.epoch), *mutations])


def head_of(entry: Entry) -> Head:
    """The header of a command entry."""
    _, floor, stamp, epoch = _HEAD.unpack_from(entry.payload)
    return Head(floor, stamp, epoch)


def has_changes(entry: Entry) -> bool:
    return entry.kind is EntryKind.COMMAND and len(entry.payload) > _HEAD.size and entry.payload[0] != LOCKS


def changes_of(entry: Entry) -> list[Mutation]:
    """The mutations of a command entry."""
    return [] if entry.payload[0] == LOCKS else decode_mutations(entry.payload, _HEAD.size)


def body_of(entry: Entry) -> bytes:
    """What follows the header of a command entry."""
    return entry.payload[_HEAD.size :]
