"""Passes the notifications of commits on to the other servers. Nothing is stored.

Each origin numbers them for each recipient, and repeats them until that has them. If one is missing, or a server has
ended that may have had more, the recipient's listeners lose their connections, as in a crash of PostgreSQL.

So a server that stops by plan sends a *shutdown notice* as its last message. A backend announces its notifications
before it commits, and the shutdown notice waits for these.

A commit returns once every server has put its notifications into PostgreSQL's queue, so the client's next ones come
behind them, whichever server it uses. See "Notifications" in docs/internals/servers.md.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import Scheduler
from ourodb.replication.kv.gateway.servers.calls import Call, Caller
from ourodb.replication.kv.gateway.servers.other_seats import Other, OtherSeats
from ourodb.replication.kv.messages.protocol import MORE, OK

SHUTDOWN_NOTICE: Final = [b""]
ALL: Final = 1 << 62
"""A number above that of every message."""


class Queue:
    """Numbered messages. It drops the oldest beyond its bound."""

    def __init__(self) -> None:
        self.messages: deque[tuple[int, list[bytes]]] = deque()
        self._last = self._bytes = 0

    def add(self, cells: list[bytes]) -> int:
        """Append a message, and return its number."""
        self._last += 1
        self.messages.append((self._last, cells))
        self._bytes += _size(cells)
        while self._bytes > limits.NOTIFICATIONS_BYTES_MAX and len(self.messages) > 1:
            self.take()
        return self._last

    def take(self) -> tuple[int, list[bytes]]:
        message = self.messages.popleft()
        self._bytes -= _size(message[1])
        return message


def _size(cells: list[bytes]) -> int:
    return sum(map(len, cells)) + 64 * (1 + len(cells))


class Notifications:
    """The notifications that one gateway sends and receives. A message without cells stands for a loss."""

    def __init__(self, others: OtherSeats, seat: int, scheduler: Scheduler) -> None:
        self._others = others
        self._seat = seat
        self._outgoing: dict[int, Queue] = {}
        self._heard: dict[int, int] = {}
        """The last number of each seat that has served."""
        self._finished: dict[int, None] = {}
        """The seats that have sent their shutdown notice."""
        self._announced: dict[int, None] = {}
        """The connections that have yet to send the rest of a commit's notifications."""
        self._waiting: dict[int, tuple[Call, dict[int, int]]] = {}
        """By connection: a request whose message isn't queued everywhere, and that message's number for each seat."""
        self._is_finishing = False
        self._incoming = Queue()
        self._delivered = 0
        self._unqueued: deque[tuple[int, int, int]] = deque()
        """The incoming messages that the notifier hasn't finished: number, origin, and number at the origin."""
        self._queued: dict[int, int] = {}
        """By origin, the number of the last message that the notifier has finished."""
        self._is_notifier_stuck = False
        self._timeout = Alarm(scheduler, limits.NOTIFIER_TIMEOUT_MS, self._give_up_notifier)
        self._call: Call | None = None

    def notify(self, caller: Caller, call: Call) -> None:
        """Carry out ``protocol.NOTIFY``, by which a backend sends its commit's notifications to the other servers.

        A request with cells is answered once all of them have queued these. One without cells announces, before the
        commit, that notifications will follow (with ``MORE``), or withdraws that after an abort.
        """
        if call.cells:
            self._waiting[caller.number] = call, self._send(call.cells)
        if not call.flags & MORE:
            self._announced.pop(caller.number, None)
        elif not call.cells:
            self._announced[caller.number] = None
            call.reply(OK, 0, (), 0)

    def leave(self, caller: Caller) -> None:
        """Forget a backend. If it had announced notifications and not sent them all, tell the other servers of a loss.

        Its commit may have taken place. The empty message makes those servers close their listeners' connections.
        """
        if caller.number in self._announced:
            del self._announced[caller.number]
            self._send([])
            self._others.changed()

    def finish(self) -> None:
        """Begin a clean stop: once all announced notifications are sent, tell the other servers that none will follow.

        They then needn't close their listeners' connections when this server ends. The caller must refuse any new
        announcements.
        """
        self._is_finishing = True
        self._others.changed()

    @property
    def has_commits(self) -> bool:
        """Whether a commit of this server has notifications that aren't queued everywhere."""
        return bool(self._announced or self._waiting)

    @property
    def has_finished(self) -> bool:
        """Whether all other servers have the shutdown notice."""
        return self._seat in self._finished and not any(queue.messages for queue in self._outgoing.values())

    def _send(self, cells: list[bytes]) -> dict[int, int]:
        """Add a message for all other servers, and return its number for each."""
        seats = [other.seat for other in self._others.serving() if other.seat != self._seat]
        return {seat: self._outgoing.setdefault(seat, Queue()).add(cells) for seat in seats}

    def listen(self, call: Call) -> None:
        """Carry out ``protocol.LISTEN``: the notifier, which queues other servers' notifications here, wants the next.

        The request also acknowledges its last message. The notifier has either put that into PostgreSQL's queue, or
        closed the connections of the listeners that missed it.
        """
        self._call, self._is_notifier_stuck = call, False
        self._timeout.cancel()
        self._note_queued(self._delivered)

    def _note_queued(self, last: int) -> None:
        while self._unqueued and self._unqueued[0][0] <= last:
            _, seat, number = self._unqueued.popleft()
            if seat in self._heard:
                self._queued[seat] = number

    def _give_up_notifier(self) -> None:
        """Stop waiting for this server's notifier worker, since other servers' commits wait for it to queue messages.

        The pending messages are dropped, and count as queued. If the notifier returns, it first gets an empty message,
        which stands for a loss, and closes the listeners' connections.
        """
        self._is_notifier_stuck = True
        while self._incoming.messages:
            self._incoming.take()
        self._incoming.add([])
        self._others.changed()

    def on_states_changed(self) -> None:
        """Take in other servers' notifications, answer the commits that all have queued, and feed the local notifier.

        A server that has ended without a shutdown notice may have had more to send. That counts as a loss, for which
        the notifier gets an empty message, and closes the listeners' connections.
        """
        for seat in [seat for seat in self._heard if seat not in self._others.all]:
            del self._heard[seat]
            self._outgoing.pop(seat, None)
            self._queued.pop(seat, None)
            if seat in self._finished:
                del self._finished[seat]
            else:
                self._incoming.add([])
        if self._is_finishing and not self._announced and self._seat not in self._finished:
            self._finished[self._seat] = None
            self._send(SHUTDOWN_NOTICE)
        for other in self._others.serving():
            self._receive_from(other)
        self._answer_commits()
        if self._is_notifier_stuck:
            self._note_queued(ALL)
        elif self._unqueued:
            self._timeout.arm()
        if self._call is not None and self._incoming.messages and self._seat not in self._finished:
            call, self._call, self._delivered = self._call, None, self._delivered + 1
            first = self._incoming.messages[0][0]
            call.reply(OK, 0, self._incoming.take()[1] if first == self._delivered else [], 0)
            self._delivered = self._delivered if first == self._delivered else first - 1

    def _answer_commits(self) -> None:
        for caller, (call, sent) in list(self._waiting.items()):
            if all(self._queued_by(seat) >= number for seat, number in sent.items()):
                del self._waiting[caller]
                call.reply(OK, 0, (), 0)

    def _queued_by(self, seat: int) -> int:
        """Return the number of the last of our notification messages that the server ``seat`` has queued.

        For a server that is gone or has sent its shutdown notice, it is ``ALL``: that server delivers nothing more, so
        no commit should wait for it.
        """
        other = self._others.all.get(seat)
        if other is None or seat in self._finished:
            return ALL
        return other.state.queued

    def queued_of(self, other: Other) -> int:
        return self._queued.get(other.seat, 0)

    def _receive_from(self, other: Other) -> None:
        heard = self._heard.get(other.seat, 0)
        for number, cells in other.state.notifications:
            if number > heard + 1:
                self._incoming.add([])
            if cells == SHUTDOWN_NOTICE:
                self._finished[other.seat] = None
            elif number > heard:
                self._unqueued.append((self._incoming.add(cells), other.seat, number))
            heard = max(heard, number)
        self._heard[other.seat] = heard
        sent = self._outgoing.get(other.seat)
        while sent is not None and sent.messages and sent.messages[0][0] <= other.state.notified:
            sent.take()

    def heard_of(self, other: Other) -> int:
        return self._heard.get(other.seat, 0)

    def due_for(self, other: Other) -> list[tuple[int, list[bytes]]]:
        due, room = [], limits.POSTED_NOTIFICATIONS_BYTES_MAX
        for message in self._outgoing[other.seat].messages if other.seat in self._outgoing else ():
            due.append(message)
            room -= _size(message[1])
            if room <= 0:
                break
        return due
