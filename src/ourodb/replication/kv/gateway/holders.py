"""Asks other seats' gateways about the transactions that hold locks.

A client hears that its transaction has ended before the leaders do. If it then asks for the same row on another server,
``NOWAIT`` must not find it busy. So only the holder's own gateway can tell that a lock is held. It speaks of the
transaction, and not of the row. So if it has given some locks back, the leader must then find the row held again.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base import limits
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.server_messages import (
    GONE,
    HOLDING,
    HolderAnswer,
    HolderQuestion,
    HolderState,
    ServerMessage,
    encode_message,
)
from ourodb.replication.ranges.transactions.notices import Notices, SeatMessage

OnHolderAnswer = Callable[[HolderAnswer], None]


def send_message(ranges: SeatRanges, notices: Notices, seat: int, message: ServerMessage) -> None:
    recipient = ranges.client.range_store.view.seats.get(seat)
    if recipient is not None and not ranges.is_closed:
        notices.send(recipient.node, SeatMessage(ranges.seat, seat, encode_message(message)))


class Holders:
    """The other seats' transactions that one gateway has waited for.

    Attributes:
        on_wait: called when a lock waits for such a transaction.
    """

    def __init__(self, ranges: SeatRanges, notices: Notices) -> None:
        self._ranges = ranges
        self._client = ranges.client
        self._store = ranges.client.range_store
        self._notices = notices
        self._number = 0
        self._asked: dict[int, tuple[int, OnHolderAnswer]] = {}
        self._states: dict[bytes, HolderState] = {}
        self.on_wait: Callable[[], None] | None = None

    def is_foreign(self, transaction: bytes) -> bool:
        """Whether the holder of a lock belongs to another gateway, which can be asked about it."""
        return bool(transaction) and steps.seat_of(transaction) != self._ranges.seat

    def is_far(self, transaction: bytes) -> bool:
        """Whether a transaction runs on another PostgreSQL server, so the local one can't see a wait for it."""
        view = self._store.view
        return (
            self.is_foreign(transaction)
            and view.server_of(steps.seat_of(transaction)) != self._ranges.server_seat
        )

    def is_down(self, transaction: bytes) -> bool:
        """Whether the node of a transaction's gateway is unreachable, so nobody can confirm the transaction's state.

        Its locks stay for some seconds until they expire. Callers treat them as held meanwhile.
        """
        seat = self._store.view.seats.get(steps.seat_of(transaction))
        return seat is not None and not self._client.reaches(seat.node)

    def state_of(self, transaction: bytes) -> HolderState:
        """Return the state of another gateway's transaction, as that gateway has last reported it.

        Without a report it counts as ``HOLDING``. If that gateway's registration (seat) has ended, it is ``GONE``.
        """
        stands = self._store.view.seat_stands(steps.seat_of(transaction))
        return self._states.get(transaction, HOLDING) if stands else GONE

    def ask(self, transaction: bytes, done: OnHolderAnswer | None = None) -> None:
        """Ask another gateway whether its transaction still holds locks. After a lost message ``done`` isn't called."""
        self._number += 1
        if done is not None:
            self._asked[self._number] = self._ranges.trips + 1, done
        self._asked.pop(self._number - limits.HOLDERS_KEPT_MAX, None)
        question = HolderQuestion(self._number, transaction)
        send_message(self._ranges, self._notices, steps.seat_of(transaction), question)

    def hear(self, answer: HolderAnswer) -> None:
        self._states[answer.transaction] = answer.state
        if len(self._states) > limits.HOLDERS_KEPT_MAX:
            del self._states[next(iter(self._states))]
        asked = self._asked.pop(answer.number, None)
        if asked is not None:
            self._ranges.trips = asked[0]
            asked[1](answer)
