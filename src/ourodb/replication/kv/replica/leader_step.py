"""What every step of an open transaction needs at its leader: the checks of seat and range, the log, and the reply."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from ourodb.errors import StoreReadOnly
from ourodb.replication.kv.messages import step_requests, steps
from ourodb.replication.kv.messages.steps import Reply, StepKind
from ourodb.replication.messages import NotLeading
from ourodb.replication.ranges.replica.intent_blocks import Block
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_intents import RowIntents
from ourodb.replication.ranges.store import RangeStore
from ourodb.replication.ranges.transactions.participant import OnAnswer
from ourodb.replication.ranges.write_messages import RowRequest
from ourodb.storage.records.pieces import position_of


def intents_of(replica: RangeReplica) -> RowIntents:
    """Return a replica's intents, narrowed to the type that they have in PostgreSQL's keyspace."""
    assert isinstance(replica.intents, RowIntents)
    return replica.intents


class LatestCommit:
    """The latest commit timestamp that one node's leaders have seen, with the catalog version and the era as of then.

    Before a backend uses a row that it has locked, its server must know all DDL and all changes of leader up to the
    row's commit. Asking the oracle costs a round trip. But catalog versions only rise, and no era returns. So a gateway
    that knows the version and the era of this commit need not ask for any row from up to that time.
    """

    def __init__(self) -> None:
        self._at_us = self._next_entry = self._era = 0

    def note(self, request: RowRequest) -> None:
        if request.next_entry and request.at_us > self._at_us:
            self._at_us, self._next_entry, self._era = request.at_us, request.next_entry, request.era

    def unchanged_us(self, lock: RowRequest) -> int:
        """Return the remembered commit timestamp if a lock request names the same catalog version and era; else 0.

        An era is the period for which one check of a range leader's leadership holds. The requester has then missed no
        DDL and no change of leader up to that time. So it may use rows that are no newer without asking the timestamp
        oracle.
        """
        return self._at_us if lock.next_entry == self._next_entry and lock.era == self._era else 0


def _positions_of(request: RowRequest) -> list[bytes]:
    keys = (request.keys[0], request.keys[-1]) if request.step == steps.LOAD else request.keys
    return [position_of(key) for key in keys] or [step_requests.start_of(request)]


def _positions_in(blocks: list[Block]) -> list[bytes]:
    positions: list[bytes] = []
    for block in blocks:
        positions += block.positions()
    return positions


class LeaderStep:
    """One step (a gateway's request) at the replica that should lead its range, until the final reply.

    Attributes:
        positions: the positions of its keys, or else the start of its span. A load has only the first and the last.
        blocks: the values of a ``FLUSH`` that has them in blocks; else empty.
    """

    def __init__(
        self,
        store: RangeStore,
        replica: RangeReplica,
        request: RowRequest,
        answer: OnAnswer,
        latest: LatestCommit,
    ) -> None:
        self._latest = latest
        self.replica = replica
        self.request = request
        self.kind: StepKind = request.step
        self.transaction: bytes = request.transaction
        self.blocks: list[Block] = [Block(data) for data in step_requests.flushed_blocks_of(request)]
        self.positions: list[bytes] = _positions_in(self.blocks) if self.blocks else _positions_of(request)
        self.store = store
        self._seat = steps.seat_of(self.transaction)
        self._term = replica.term
        self._answer: OnAnswer | None = answer

    def is_deposed(self) -> bool:
        """Whether this node doesn't list the sender's seat (its server's registration) as a standing one.

        Either the seat has ended, or this node's metadata lags. ``STATUS`` is exempt: replicas send it, also for
        transactions whose server is gone.
        """
        return self._seat not in self.store.seats and self.kind != steps.STATUS

    def is_still_valid(self) -> bool:
        """Whether the step may go on here, which can change during any wait.

        The replica must still lead in the term in which the request came, its range must still contain all the keys,
        and the sender's server must still be registered.
        """
        replica, end = self.replica, self.replica.range.end
        return (
            replica.may_grant
            and replica.term == self._term
            and replica.range.start <= self.positions[0]
            and (end is None or self.positions[-1] < end)
            and not self.is_deposed()
        )

    def confirm(self, then: Callable[[], None]) -> None:
        """Have a majority confirm that this replica still leads, and then call ``then``.

        Refuse the step instead if that fails, or if meanwhile the replica has stopped granting locks, the term has
        changed, a key has left the range, or the sender's server is no longer registered.
        """
        self.replica.read(partial(self._on_leadership_confirmed, then), 0)

    def _on_leadership_confirmed(self, then: Callable[[], None], error: Exception | None) -> None:
        if error is None and self.is_still_valid():
            then()
        else:
            self.refuse()

    def succeed(
        self, detail: bytes = b"", records: Sequence[bytes] = (), holders: Sequence[bytes] = ()
    ) -> None:
        reply = Reply(steps.DONE, detail, self.replica.last_us)
        reply.records, reply.holders = records, holders
        if self.kind == steps.LOCK:
            reply.unchanged_us = self._latest.unchanged_us(self.request)
        self.reply(reply)

    def refuse(self, error: Exception | None = None) -> None:
        """Answer a step that can't go on here, with the reason that tells the gateway what to do.

        The sender's server may have lost its registration (``DEPOSED``), or the disk may be full. Otherwise the gateway
        is to try again, here or at the range's new leader.
        """
        answer = self._answer
        if self.store.view.seat_has_ended(self._seat) and self.kind != steps.STATUS:
            self.reply(Reply(steps.DEPOSED))
        elif isinstance(error, StoreReadOnly):
            self.reply(Reply(steps.FULL, str(error).encode()))
        elif self.replica.leads:
            self.reply(Reply(steps.AGAIN))
        elif answer is not None:
            self._answer = None
            answer(NotLeading(self.replica.leader))

    def reply(self, reply: Reply) -> None:
        """Send a reply with this leader's range and log position. After the final reply, further ones are dropped."""
        answer = self._answer
        if answer is not None:
            if reply.is_final:
                self._answer = None
            table = self.replica.locks.rows
            reply.tenure = self.replica.range.since << 32 | (0 if table is None else table.losses)
            reply.range = self.replica.range.id
            reply.index, reply.term = self.replica.position
            answer(reply.encode())
