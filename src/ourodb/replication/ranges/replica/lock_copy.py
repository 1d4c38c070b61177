"""A copy of a leader's row locks, as it travels through the range's log to the next leader (``lock_transfer``).

The copy is a series of numbered parts, each the body of an entry of the format ``LOCKS``:

``u32 number | u32 the successor's node | u8 is the last | LZ4 block of MessagePack [runs, grants, counters]``

A run has some locks, and the positions that have exactly these. It replaces what earlier parts said of the positions.
Part 0 discards any earlier copy.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Sequence
from typing import Final

import lz4.block
import msgspec

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.replication.ranges.replica.intents import Intents
from ourodb.replication.ranges.replica.row_locks import FormerName, RowGrant, RowLock, RowLocks

Run = tuple[list[tuple[bytes, int, int, int]], list[bytes]]
"""The transaction, mode, request number and xid of each lock; and the positions."""
Grant = tuple[bytes, bytes, list[FormerName], int, bool]
"""The transaction, the name, the former names, the request number, and whether the gateway was told the name."""

Counter = tuple[bytes, bytes]
"""An item of ``RowLocks.counters``."""

_HEAD: Final = struct.Struct(">II?")
_LOCK_BYTES: Final = 40
_GRANT_BYTES: Final = 64
"""The most that a lock, and a grant or a former name, take in a part beside their positions."""
_decode: Final = msgspec.msgpack.Decoder(tuple[list[Run], list[Grant], list[Counter]]).decode


def take_runs(table: RowLocks, positions: deque[bytes]) -> list[Run]:
    """Remove as many of the positions as fit into one part, and return their present locks."""
    runs: list[Run] = []
    previous: Sequence[RowLock] | None = None
    size = 0
    while positions and size < limits.LOCK_COPY_PART_BYTES:
        position = positions.popleft()
        locks = table.locks_at(position)
        if locks is not previous:
            previous = locks
            held = [
                (lock.grant.transaction, lock.mode, lock.request_number, lock.holder_xid)
                for lock in locks
                if not lock.grant.is_void
            ]
            runs.append((held, []))
            size += _LOCK_BYTES * len(locks)
        runs[-1][1].append(position)
        size += len(position)
    return runs


def take_grants(grants: deque[RowGrant]) -> list[Grant]:
    """Remove as many of the grants as fit into one part, and return those that aren't void."""
    taken: list[Grant] = []
    size = 0
    while grants and size < limits.LOCK_COPY_PART_BYTES:
        grant = grants.popleft()
        if not grant.is_void:
            former = grant.former_names
            taken.append((grant.transaction, grant.name, former, grant.request_number, grant.named_ms >= 0))
            size += _GRANT_BYTES + sum(
                _GRANT_BYTES + len(start) + len(end or b"") for _, start, end in former
            )
    return taken


def take_counters(counters: deque[Counter]) -> list[Counter]:
    """Remove and return as many of the counters as fit into one part."""
    taken: list[Counter] = []
    size = 0
    while counters and size < limits.LOCK_COPY_PART_BYTES:
        taken.append(counters.popleft())
        size += sum(map(len, taken[-1]))
    return taken


def encode_part(
    number: int,
    successor: NodeId,
    runs: list[Run],
    grants: list[Grant],
    counters: list[Counter],
    *,
    is_last: bool,
) -> bytes:
    block: bytes = lz4.block.compress(msgspec.msgpack.encode((runs, grants, counters)))
    return _HEAD.pack(number, successor, is_last) + block


class LockCopy:
    """The parts that one replica has applied since the last election.

    The successor builds its table as they come. The other replicas keep them compressed, in case one of them wins.

    Attributes:
        lockless_term: the latest term that began without a complete copy, as far as this replica has seen; or 0.
    """

    def __init__(self, me: NodeId, range_id: int, intents: Intents) -> None:
        self._me = me
        self._range_id = range_id
        self._intents = intents
        self._table: RowLocks | None = None
        self._blocks: list[bytes] = []
        self._next_number = self._term = 0
        self._is_complete = False
        self.lockless_term = 0

    def discard(self) -> None:
        self._table, self._blocks, self._next_number, self._is_complete = None, [], 0, False

    def add(self, part: bytes, term: int, now_ms: int) -> None:
        """Apply a part. A replica that has missed an earlier one, as after a restart, ignores it."""
        number, successor, is_last = _HEAD.unpack_from(part)
        if not number:
            self.discard()
        if number == self._next_number:
            self._next_number, self._is_complete, self._term = number + 1, is_last, term
            self._blocks.append(part[_HEAD.size :])
            if successor == self._me:
                self._build(now_ms)

    def end(self, term: int, now_ms: int, *, has_won: bool) -> RowLocks | None:
        """End the copy at the first entry of a term. Return its table if it is complete, and this replica has won.

        A later leader must not use it, since this term's leader gives and frees locks without any entry.
        After a forced recovery the log may lack such a leader, so only the very next term gets the counters.
        """
        if not self._is_complete:
            self.lockless_term = term
        table = self._build(now_ms) if has_won and self._is_complete else None
        if table is not None:
            table.term, table.is_inherited = term, True
            if term != self._term + 1:
                table.counters.clear()
        self.discard()
        return table

    def _build(self, now_ms: int) -> RowLocks:
        table = self._table = self._table or RowLocks(self._range_id, 0, self._intents)
        for runs, grants, counters in map(_decode, map(lz4.block.decompress, self._blocks)):
            table.counters.update(counters)
            for locks, positions in runs:
                table.clear(positions)
                for transaction, mode, request_number, holder_xid in locks:
                    grant = table.grant_of(transaction)
                    # The grants come last. One that is missing there has ended during the copy.
                    grant.is_void = True
                    for position in positions:
                        table.take(grant, position, mode, request_number, holder_xid)
            for transaction, name, former_names, request_number, is_named in grants:
                grant = table.grant_of(transaction)
                grant.name, grant.former_names, grant.request_number = name, former_names, request_number
                grant.named_ms, grant.is_void = now_ms if is_named else -1, False
        self._blocks = []
        return table
