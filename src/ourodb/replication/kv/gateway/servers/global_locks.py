"""Takes the global locks of one server's backends at the lock manager, and brings them to the next one.

The manager is the lowest seat that isn't fenced. New seats have higher numbers, so it changes only by a fence. Each
seat then *reclaims* its locks at the next manager, as the clients of NFS do, and that grants nothing until all serving
seats have done so. A seat that it doesn't know to serve has had no logins.

The messages form ordered streams inside the server states, so a request costs the same however many locks are held.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from typing import Final

from msgspec.structs import replace

from ourodb.base import limits
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.requests import Refused
from ourodb.replication.kv.gateway.servers.calls import Call, Caller
from ourodb.replication.kv.gateway.servers.lock_manager import LockManager
from ourodb.replication.kv.gateway.servers.other_seats import Other, OtherSeats
from ourodb.replication.kv.messages.protocol import DEADLOCK, NO_WAIT, OK, TAG_BYTES, WAITING
from ourodb.replication.kv.messages.server_messages import (
    Acquire,
    LockAnswer,
    LockMessage,
    LockMessages,
    Reclaimed,
    Release,
)

_DEADLOCK_MESSAGE: Final = (b"deadlock detected",)


class Stream:
    """The messages to and from one seat.

    Attributes:
        unacknowledged, acknowledged: our messages that the seat may lack, and the count of those before them.
        heard: how many of the seat's messages have been carried out.
    """

    def __init__(self) -> None:
        self.unacknowledged: list[LockMessage] = []
        self.acknowledged = self.heard = 0
        self.has_reclaimed = False

    def receive(self, part: LockMessages) -> list[LockMessage]:
        """Take in a part of the peer's stream: drop our messages that it acknowledges, and return its new ones."""
        del self.unacknowledged[: part.heard - self.acknowledged]
        new = part.messages[self.heard - part.offset :]
        self.acknowledged, self.heard = part.heard, self.heard + len(new)
        return new


@dataclass(frozen=True, slots=True)
class Waiter:
    """A backend's request that has no final answer yet."""

    caller: Caller
    call: Call
    request: Acquire


class GlobalLocks:
    """One gateway's client of the lock manager.

    Attributes:
        waiters: the unanswered requests, by their numbers.
    """

    def __init__(self, ranges: SeatRanges, others: OtherSeats) -> None:
        self.manager = LockManager(self._send)
        self.waiters: dict[int, Waiter] = {}
        self._others = others
        self._seat = ranges.seat
        self._wall_us = ranges.clock.wall_us
        self._scheduler = ranges.client.scheduler
        self._number = 0
        self._manager_seat = 0
        """The seat of the lock manager; 0 while it is unknown."""
        self._streams: defaultdict[int, Stream] = defaultdict(Stream)
        self._requests: defaultdict[int, dict[bytes, Acquire]] = defaultdict(dict)
        """The held and the awaited locks, by the connection's number and the lock."""
        self._releases: deque[tuple[int, Call]] = deque()
        """Unlock requests, each with the number of messages that the manager must acknowledge before its answer."""

    def acquire(self, caller: Caller, call: Call) -> None:
        """Carry out ``protocol.GLOBAL_LOCK``: ask the cluster's lock manager for a lock on an advisory key or a name.

        The backend is answered when the manager replies. Raises ``Refused`` for a malformed request.
        """
        if [len(cell) for cell in call.cells] != [TAG_BYTES + 1]:
            raise Refused("a global lock is one tag with its mode")
        self._release(caller, call.cells)
        self._number += 1
        lock, no_wait = call.cells[0], bool(call.flags & NO_WAIT)
        request = Acquire(self._number, caller.process, lock[:-1], bool(lock[-1]), no_wait, self._wall_us())
        self._requests[caller.number][lock] = request
        self.waiters[request.number] = Waiter(caller, call, request)
        self._send(self._manager_seat, request)

    def release(self, caller: Caller, call: Call) -> None:
        """Carry out ``protocol.GLOBAL_UNLOCK``: release the backend's named locks at the lock manager, or all.

        If it held any of them, the answer waits for the manager's acknowledgement, so that a session on another server
        finds the lock free from then on. A request that only ends a wait is answered at once.
        """
        held = self._requests[caller.number]
        locks = call.cells or list(held)
        has_held = any(lock in held and held[lock].number not in self.waiters for lock in locks)
        self._release(caller, locks)
        if has_held and (stream := self._streams.get(self._manager_seat)):
            self._releases.append((stream.acknowledged + len(stream.unacknowledged), call))
        else:
            call.reply(OK, 0, (), 0)

    def leave(self, caller: Caller) -> None:
        """Forget a backend whose connection has closed, and release its locks at the lock manager after a delay.

        A backend that exits cleanly has released them all. One that leaves some has crashed, and its commit may still
        be in flight. The next holder must not get the lock before that commit is decided.
        """
        if self._requests.get(caller.number):
            self._scheduler.after(limits.ABANDONED_LOCK_MS, partial(self._release_abandoned, caller))
        else:
            self._requests.pop(caller.number, None)

    def _release_abandoned(self, caller: Caller) -> None:
        self._release(caller, list(self._requests[caller.number]))
        del self._requests[caller.number]
        self._others.changed()

    def end_deadlock(self, waiter: Waiter) -> None:
        self._release(waiter.caller, waiter.call.cells)
        waiter.call.reply(DEADLOCK, 0, _DEADLOCK_MESSAGE, 0)

    def _release(self, caller: Caller, locks: Iterable[bytes]) -> None:
        for lock in locks:
            if request := self._requests[caller.number].pop(lock, None):
                self.waiters.pop(request.number, None)
                self._send(self._manager_seat, Release(request.number))

    def _send(self, seat: int, message: LockMessage) -> None:
        if seat in self._others.all:
            self._streams[seat].unacknowledged.append(message)

    def messages_for(self, other: Other) -> LockMessages:
        stream = self._streams[other.seat]
        due = stream.unacknowledged[: limits.POSTED_LOCK_MESSAGES_MAX]
        return LockMessages(stream.acknowledged, due, stream.heard)

    def on_states_changed(self) -> None:
        """Act on the latest states from all gateways: carry out their messages about locks, as client and as manager.

        The locks of a server that has been fenced (barred from committing) are released. If it was the manager, ours
        move to the next one.
        """
        others = self._others.all
        for seat in [seat for seat in self._streams if seat not in others]:
            del self._streams[seat]
            self.manager.release_seat(seat)
        if self._manager_seat not in others:
            self._turn_to_next_manager()
        for other in others.values():
            if other.state.locks is not None:
                for message in self._streams[other.seat].receive(other.state.locks):
                    self._on_message(other.seat, message)
        if self.manager.is_recovering and self._manager_seat == self._seat and self._all_have_reclaimed():
            self.manager.finish_recovery()
        while self._releases and self._releases[0][0] <= self._streams[self._manager_seat].acknowledged:
            self._releases.popleft()[1].reply(OK, 0, (), 0)

    def _all_have_reclaimed(self) -> bool:
        return all(self._streams[other.seat].has_reclaimed for other in self._others.serving())

    def _find_manager(self) -> int:
        """Return the lowest seat, which is the lock manager; 0 until its first state has come.

        A seat is the number of a server's registration.
        """
        lowest = next(iter(self._others.all.values()), None)
        return lowest.seat if lowest is not None and lowest.heard else 0

    def _turn_to_next_manager(self) -> None:
        """Tell a new lock manager of all locks that our backends hold or wait for, and then that the list is whole.

        Unlocks that the former manager hasn't acknowledged are answered now, since the new one never hears of these
        locks.
        """
        self._manager_seat = self._find_manager()
        if self._manager_seat:
            for requests in self._requests.values():
                for request in requests.values():
                    self._send(
                        self._manager_seat, replace(request, is_held=request.number not in self.waiters)
                    )
            self._send(self._manager_seat, Reclaimed())
        released, self._releases = self._releases, deque()
        for _, call in released:
            call.reply(OK, 0, (), 0)

    def _on_message(self, seat: int, message: LockMessage) -> None:
        if isinstance(message, Acquire):
            self.manager.acquire(seat, message)
        elif isinstance(message, Release):
            self.manager.release(seat, message.number)
        elif isinstance(message, Reclaimed):
            self._streams[seat].has_reclaimed = True
        elif waiter := self.waiters.get(message.number):
            self._on_answer(waiter, message)

    def _on_answer(self, waiter: Waiter, answer: LockAnswer) -> None:
        if answer.status != WAITING:
            del self.waiters[answer.number]
            if answer.status != OK:
                del self._requests[waiter.caller.number][waiter.call.cells[0]]
        cells = _DEADLOCK_MESSAGE if answer.status == DEADLOCK else ()
        waiter.call.reply(answer.status, 0, cells, 0)
