"""Has the leaders delete the transaction records that no intent and no gateway will ask for.

A record says that its transaction has committed, and an intent without a record counts as aborted. So a gateway deletes
the record of its own commit only once it has heard the outcome, and all intents are resolved. A gateway that dies
leaves records behind. A later gateway deletes these, once no range has an intent of the dead gateway's seat.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork, drive, waiting
from ourodb.replication.kv.gateway.leaders import Leaders, TransactionHandle
from ourodb.replication.kv.messages import step_requests, steps
from ourodb.replication.kv.messages.steps import Reply
from ourodb.replication.ranges.write_messages import RowRequest
from ourodb.storage.tokens import FIRST_BOUND

FORGET_MS: Final = 500
"""How long records are collected, to be deleted together."""
SWEEP_MS: Final = 1_000
"""The delay before the sweep's first step, and before a step is repeated."""


class Records:
    """The transaction records that one seat has to delete."""

    def __init__(self, leaders: Leaders) -> None:
        self._leaders = leaders
        self._handle = TransactionHandle(steps.id_of(leaders.seat, 0))
        self._needless: list[tuple[bytes, bytes]] = []
        self._next_key = b""
        self._has_swept = False
        self._standing = [steps.id_of(seat, 0) for seat in leaders.other_seats()]

    def forget(self, key: bytes, transaction: bytes) -> None:
        """Have the commit record that a transaction has at this key deleted soon, in a batch with others.

        The gateway's first call also starts ``_sweep``, which deletes the records that ended gateways have left.
        """
        if not self._needless:
            self._leaders.after(FORGET_MS, self._delete)
        self._needless.append((key, transaction))
        if not self._has_swept:
            self._has_swept = True
            drive(self._sweep())

    def _delete(self) -> None:
        needless, self._needless = sorted(self._needless), []
        needless = self._take_next_ranges(needless)
        keys, start = [key for key, _ in needless], 0
        while start < len(keys):
            end = self._handle.piece_end(keys, start, self._leaders.range_end(keys, start, len(keys)))
            transactions = [transaction for _, transaction in needless[start:end]]
            request = step_requests.forget(
                self._handle.id, self._handle.next_number(), keys[start], keys[end - 1], transactions
            )
            self._leaders.send(request, partial(self._on_forget_reply, needless[start:end]))
            start = end

    def _take_next_ranges(self, records: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
        """Of the sorted commit records that are due for deletion, return those of the next few ranges, round-robin.

        Each deletion costs its range a log entry. The other records are queued again, and gather for a later round.
        A longer backlog gets more ranges.
        """
        keys = [key for key, _ in records]
        start = end = bisect_left(keys, self._next_key) % len(keys)
        for _ in range(max(limits.FORGET_RANGES_MIN, len(keys) // limits.FORGET_RECORDS)):
            end = self._leaders.range_end(keys, end, len(keys))
            if end == len(keys):
                break
        self._next_key = keys[end] if end < len(keys) else b""
        for key, transaction in records[:start] + records[end:]:
            self.forget(key, transaction)
        return records[start:end]

    def _on_forget_reply(self, records: list[tuple[bytes, bytes]], reply: Reply) -> None:
        if reply.status not in (steps.DONE, steps.DEPOSED):
            for key, transaction in records:
                self.forget(key, transaction)

    def _sweep(self) -> SlicedWork[None]:
        """Delete the commit records left by earlier gateways (seats) that have ended.

        An intent without its record counts as aborted, so a committed write would be lost if its record went first. The
        first pass (``survey``) therefore waits until no range has an intent of those gateways. The second deletes.
        """
        yield partial(self._leaders.after, SWEEP_MS)
        yield from self._in_each_range(step_requests.survey)
        yield from self._in_each_range(step_requests.sweep)

    def _in_each_range(
        self, make: Callable[[bytes, int, bytes, list[bytes]], RowRequest]
    ) -> SlicedWork[None]:
        """Send the request that ``make`` builds to each range in key order, retrying at each until it succeeds."""
        position = FIRST_BOUND
        while True:
            request = make(self._handle.id, self._handle.next_number(), position, self._standing)
            reply: Reply = yield from waiting(partial(self._leaders.send, request))
            if reply.status != steps.DONE:
                yield partial(self._leaders.after, SWEEP_MS)
            elif reply.detail:
                position = reply.detail
            else:
                return
