"""Gives out transaction ids that rise over all servers, and records their aborts.

An outbox's reader relies on two rules: a snapshot lists each lower id that is open, and no id below its xmax is given
out later. Postgres-XL keeps them with a global transaction manager, which every transaction asks. Here the store is
that manager, and only a transaction that wants its id asks. One commit raises a counter and writes a key for each new
id, and the transaction's own commit deletes that key. A snapshot is these keys and the counter, as of its moment.

Only aborts leave a record (presumed commit). Commit and abort both lock the id's key and need it to be there. So if a
server is cut off during a commit, and a reader aborts its id, only one of the two succeeds.
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import Final

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.time_slices import SlicedWork, drive
from ourodb.replication.kv.gateway.own_transactions import FinalReply, final_reply
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.reads import Stored, read_stored
from ourodb.replication.kv.gateway.servers.calls import Call, Caller
from ourodb.replication.kv.gateway.transaction import Transactions
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    ABORTED_XIDS,
    FAILED,
    GIVE_UP,
    OK,
    OPEN_XIDS,
    UPDATE,
    XID_COUNTER,
    XID_COUNTER_KEY,
)

FIRST_EVEN_XID: Final = 4
"""PostgreSQL reserves the values up to 2 of an id's last 32 bits."""


def take_xid(next_xid: int) -> tuple[int, int]:
    """Return the id to give out, and the counter's value after it.

    The counter's values are even, and never given out. A row whose writer has no id shows such a value as its xmin
    (``xmins.c``), which must be lower than each id that a client gets later.
    """
    xid = (next_xid + 1) | 1
    if xid % (1 << 32) < FIRST_EVEN_XID:
        xid += FIRST_EVEN_XID
    return xid, xid + 1 if (xid + 1) % (1 << 32) else xid + 1 + FIRST_EVEN_XID


class GlobalXids:
    """Assigns the ids of one server's transactions. One commit is in flight, and the next serves all who wait."""

    def __init__(self, ranges: SeatRanges, transactions: Transactions) -> None:
        self._ranges = ranges
        self._scheduler = ranges.client.scheduler
        self._transactions = transactions
        self._aborts = XidAborts(ranges, transactions)
        self._waiting: dict[int, Call] = {}
        self._open: dict[int, bytes] = {}
        """The open ids, by their callers' numbers."""
        self._is_assigning = False
        self._trimmed_at = 0
        self._retry = Alarm(ranges.client.scheduler, limits.XID_RETRY_MS, self._begin_batch)

    def begin(self, caller: Caller, call: Call) -> None:
        """Carry out ``protocol.BEGIN_XID``: queue the backend for a new cluster-wide transaction id.

        Its previous id, if still open, is aborted. With ``GIVE_UP`` that id stays, and the new one is only used up.
        """
        if not call.flags & GIVE_UP:
            self.leave(caller)
        self._waiting[caller.number] = call
        self._begin_batch()

    def end(self, caller: Caller, call: Call) -> None:
        """Carry out ``protocol.END_XID``: abort the ids in the cells, or with ``GIVE_UP`` the backend's own id.

        With neither, the backend has committed, which has deleted its id's stored key, so the id is only forgotten.
        """
        if call.cells:
            self._aborts.add(call.cells, call)
        elif call.flags & GIVE_UP:
            self.leave(caller, call)
        else:
            self._open.pop(caller.number, None)

    def leave(self, caller: Caller, call: Call | None = None) -> None:
        """Abort the id that a client has or waits for."""
        self._waiting.pop(caller.number, None)
        xid = self._open.pop(caller.number, None)
        self._aborts.add([xid] if xid else [], call)

    def _begin_batch(self) -> None:
        if self._waiting and not self._is_assigning and not self._ranges.is_closed:
            self._is_assigning = True
            drive(self._assign_batch())

    def _assign_batch(self) -> SlicedWork[None]:
        """Lock the counter, and give ids to all clients that wait by then, in one commit."""
        transaction = self._transactions.begin()
        locked = yield from final_reply(partial(transaction.lock, [XID_COUNTER_KEY], UPDATE, 0, 1, 0))
        if locked.status == OK and not locked.cells[0]:
            locked = FinalReply(FAILED, 0, [b"the cluster has no counter of transaction ids"])
        if locked.status != OK:
            transaction.unlock(0)
            self._on_failure(locked)
            return
        first, next_xid, incarnation = XID_COUNTER.unpack(locked.cells[0] or b"")
        batch = []
        for number, call in self._waiting.items():
            taken, next_xid = take_xid(next_xid)
            batch.append((number, call, taken.to_bytes(8)))
        keys = [OPEN_XIDS + xid for _, call, xid in batch if not call.flags & GIVE_UP]
        values: list[bytes | None] = [self._ranges.seat.to_bytes(8)] * len(keys)
        values.append(XID_COUNTER.pack(first, next_xid, incarnation))
        committed = yield from final_reply(partial(transaction.commit, [*keys, XID_COUNTER_KEY], values))
        if committed.status != OK:
            self._on_failure(committed)
            return
        for number, call, xid in batch:
            self._hand_out(number, call, xid, committed.at_us)
        self._is_assigning = False
        self._scheduler.soon(self._begin_batch)

    def _hand_out(self, caller_number: int, call: Call, xid: bytes, at_us: int) -> None:
        """Give a backend the transaction id that has just been committed as open, and now and then trim old ids' keys.

        If the backend has left or asked anew during that commit, nobody would ever end the id, so it is aborted here.
        """
        if self._waiting.get(caller_number) is call:
            del self._waiting[caller_number]
            if not call.flags & GIVE_UP:
                self._open[caller_number] = xid
            call.reply(OK, at_us, [xid], 0)
        else:
            self._aborts.add([xid])
        if int.from_bytes(xid) >= self._trimmed_at + limits.XIDS_BETWEEN_TRIMS:
            self._trimmed_at = int.from_bytes(xid)
            self._aborts.trim(max(self._trimmed_at - limits.XID_OUTCOMES_KEPT, 0).to_bytes(8))

    def _on_failure(self, reply: FinalReply) -> None:
        """Handle a failure to lock or commit the counter of transaction ids.

        ``ABORTED``, as after a lock lost in a leader's election, is retried later: no backend has seen an id of that
        attempt. Any other failure goes to all waiting backends.
        """
        self._is_assigning = False
        if reply.status == ABORTED:
            self._retry.arm()
            return
        waiting, self._waiting = self._waiting, {}
        for call in waiting.values():
            call.reply(reply.status, 0, [reply.cells[0] or b""], 0)


class XidAborts:
    """Aborts the ids that are still open, in batches. It tries until that succeeds or the seat ends."""

    def __init__(self, ranges: SeatRanges, transactions: Transactions) -> None:
        self._ranges = ranges
        self._scheduler = ranges.client.scheduler
        self._store = ranges.client.range_store
        self._transactions = transactions
        self._due: dict[bytes, list[Call]] = {}
        """The ids, each with the requests that its end answers."""
        self._is_aborting = False
        self._retry = Alarm(ranges.client.scheduler, limits.XID_RETRY_MS, self._begin_batch)

    def add(self, xids: list[bytes], call: Call | None = None) -> None:
        """Abort ids, and answer the request once the last of them has ended."""
        for xid in xids:
            self._due.setdefault(xid, [])
        if call is not None and xids:
            self._due[xids[-1]].append(call)
        elif call is not None:
            call.reply(OK, 0, [], 0)
        self._begin_batch()

    def _begin_batch(self) -> None:
        if self._due and not self._is_aborting and not self._ranges.is_closed:
            self._is_aborting = True
            drive(self._abort_batch(sorted(islice(self._due, limits.XID_ABORTS_MAX))))

    def _abort_batch(self, xids: list[bytes]) -> SlicedWork[None]:
        """Abort transaction ids: lock the key that marks each as open, and replace that key by an abort record.

        An id whose key is gone has already committed or been aborted, and is left alone. A failed batch is retried.
        """
        transaction = self._transactions.begin()
        reply = yield from final_reply(
            partial(transaction.lock, [OPEN_XIDS + xid for xid in xids], UPDATE, 0, 1, 0)
        )
        if reply.status == OK:
            seats = {xid: seat for xid, seat in zip(xids, reply.cells, strict=True) if seat}
            keys = [prefix + xid for prefix in (ABORTED_XIDS, OPEN_XIDS) for xid in seats]
            reply = yield from final_reply(
                partial(transaction.commit, keys, [*seats.values(), *[None] * len(seats)])
            )
        else:
            transaction.unlock(0)
        self._is_aborting = False
        if reply.status != OK:
            self._retry.arm()
            return
        for xid in xids:
            for call in self._due.pop(xid):
                call.reply(OK, 0, [], 0)
        self._scheduler.soon(self._begin_batch)

    def trim(self, horizon: bytes) -> None:
        """Delete the abort records of the transaction ids below ``horizon``.

        Also abort such old ids if they are still open and their server has ended. These would otherwise stay until a
        reader of a snapshot meets them.
        """
        most = 2 * limits.XIDS_BETWEEN_TRIMS
        read_stored(self._ranges, ABORTED_XIDS, ABORTED_XIDS + horizon, self._delete_records, most)
        read_stored(self._ranges, OPEN_XIDS, OPEN_XIDS + horizon, self._abort_orphans, most)

    def _delete_records(self, records: list[Stored]) -> None:
        keys = [record.key for record in records]
        self._transactions.begin().commit(keys, [None] * len(keys), lambda status, at_us, cells: None)

    def _abort_orphans(self, records: list[Stored]) -> None:
        view = self._store.view
        self.add([key[-8:] for key, seat, _ in records if not view.seat_stands(int.from_bytes(seat))])
