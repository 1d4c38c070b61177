"""Carries *status requests* between servers: a backend's questions about sessions, locks and counters, and its signals.

The backend's gateway asks one server or all. It repeats the request until it has the reply or that seat is fenced, so
no session that can still commit is left out. The other gateway has its server's *status worker* carry the request out
once, and keeps the reply, which the asker fetches in pieces. Only the extension reads the bodies (``status.h``).

A server that stops cleanly says so once it has saved its counters, and requests then no longer wait for it.
See "Sessions" in docs/internals/servers.md.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.replication.kv.gateway.holders import send_message
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.servers.calls import Call, Caller
from ourodb.replication.kv.gateway.servers.other_seats import OtherSeats
from ourodb.replication.kv.messages.protocol import FAILED, LOCAL_PID_BITS, NO_WAIT, OK, PROCESS_PAIR
from ourodb.replication.kv.messages.server_messages import (
    Process,
    ServerState,
    Status,
    StatusPiece,
    StatusRequest,
    decode_status,
    encode_message,
)
from ourodb.replication.ranges.transactions.notices import Notices

WORKER_FAILED: Final = (
    b"the server with the number %d has not reported on its sessions; try again, or see this server's"
    b" with SET ourodb.local_views = on"
)


@dataclass(slots=True)
class _Request:
    """A backend's request that lacks replies.

    Attributes:
        awaited: by seat, the pieces that have come so far.
        just_asked: the seats that got a message since the last repeat.
    """

    caller: Caller
    call: Call
    awaited: dict[int, bytearray]
    just_asked: set[int] = field(default_factory=set)
    replies: dict[int, Status] = field(default_factory=dict)


class StatusClient:
    """Sends the status requests of this server's backends, and collects the replies."""

    def __init__(self, ranges: SeatRanges, notices: Notices, others: OtherSeats) -> None:
        self._ranges = ranges
        self._store = ranges.client.range_store
        self._notices = notices
        self._others = others
        self._number = 0
        self._open: dict[int, _Request] = {}
        self._alarm = Alarm(ranges.client.scheduler, limits.STATUS_REPEAT_MS, self._repeat)

    def begin(self, caller: Caller, call: Call) -> None:
        """Carry out ``protocol.STATUS``: send a backend's question or signal to one server or to all.

        The backend is answered once each has replied, stopped or been fenced (barred from committing).
        """
        self._number += 1
        seats = [seat for seat in self._seats_to_ask(call.count) if self._can_reply(seat)]
        self._open[self._number] = _Request(caller, call, {seat: bytearray() for seat in seats})
        for seat in seats:
            self._ask(self._number, seat)
        self._answer_if_complete(self._number)

    def cancel(self, caller: Caller) -> None:
        """Stop asking for a backend that has left, or has sent another request."""
        self._open = {number: each for number, each in self._open.items() if each.caller is not caller}

    def _state_of_server(self, seat: int) -> ServerState:
        view = self._store.view
        other = self._others.all.get(view.server_of(seat) if seat in view.seats else seat)
        return ServerState() if other is None else other.state

    def _server_number(self, seat: int) -> int:
        """Return the number that prefixes the process ids of the server behind a gateway's seat (registration).

        It is 0 if that server is unknown, or hasn't started.
        """
        return self._state_of_server(seat).server_number

    def _can_reply(self, seat: int) -> bool:
        return seat in self._others.all and not self._state_of_server(seat).has_stopped

    def _seats_to_ask(self, server_number: int) -> list[int]:
        posted = {seat: other.state.server_number for seat, other in self._others.all.items()}
        if server_number:
            return [seat for seat, number in posted.items() if number == server_number]
        # A server's extra gateways (its further ones, on other nodes) are asked too, since only they know their
        # backends' row locks.
        return [seat for seat in posted if posted[seat] or self._server_number(seat)]

    def _ask(self, number: int, seat: int) -> None:
        request = self._open[number]
        oldest = next(each for each, other in self._open.items() if seat in other.awaited)
        message = StatusRequest(number, oldest, b"".join(request.call.cells), len(request.awaited[seat]))
        send_message(self._ranges, self._notices, seat, message)
        request.just_asked.add(seat)
        self._alarm.arm()

    def _repeat(self) -> None:
        for number, request in list(self._open.items()):
            for seat in list(request.awaited):
                if not self._can_reply(seat):
                    del request.awaited[seat]
                elif seat not in request.just_asked:
                    self._ask(number, seat)
            request.just_asked.clear()
            self._answer_if_complete(number)
        if self._open:
            self._alarm.arm()

    def on_piece(self, seat: int, piece: StatusPiece) -> None:
        """Add the next piece of another gateway's reply to a status request. Late and repeated pieces are ignored."""
        request = self._open.get(piece.number)
        if request is None or seat not in request.awaited or len(request.awaited[seat]) != piece.offset:
            return
        request.awaited[seat] += piece.data
        if piece.is_last:
            request.replies[seat] = decode_status(request.awaited.pop(seat))
            self._answer_if_complete(piece.number)
        else:
            self._ask(piece.number, seat)

    def _answer_if_complete(self, number: int) -> None:
        if self._open[number].awaited:
            return
        request = self._open.pop(number)
        replies = dict(sorted(request.replies.items()))
        if failed := [seat for seat, status in replies.items() if status.body is None]:
            request.call.reply(FAILED, 0, [WORKER_FAILED % self._server_number(failed[0])], 0)
        else:
            bodies = [status.body for status in replies.values() if status.body]
            request.call.reply(OK, 0, [*self._pair_processes(replies), *bodies], 0)

    def _pair_processes(self, replies: dict[int, Status]) -> tuple[bytes, bytes]:
        """Encode two lists of pairs of cluster-wide process ids, from all servers' replies, for the views of locks.

        The first pairs each lock proxy with the backend for which it holds locks. The second pairs each backend that
        waits for a row with the backend that holds the row.
        """

        def pair(first: Process, second: Process, since_us: int = 0) -> bytes:
            pids = (self._server_number(seat) << LOCAL_PID_BITS | pid for seat, pid in (first, second))
            return PROCESS_PAIR.pack(*pids, since_us)

        owners = {id_: (seat, pid) for seat, status in replies.items() for id_, pid in status.owners.items()}
        origins, waits = [], []
        for seat, status in replies.items():
            origins += [pair((seat, pid), origin) for pid, origin in status.origins.items()]
            for pid, holder, since_us in status.row_waits:
                if holder in owners:
                    waits.append(pair((seat, pid), owners[holder], since_us))
        return b"".join(origins), b"".join(waits)


class StatusServer:
    """Has this server's status worker carry out the requests of all seats, each at most once."""

    def __init__(
        self,
        ranges: SeatRanges,
        notices: Notices,
        others: OtherSeats,
        callers: dict[int, Caller],
        origins: Callable[[], dict[int, Process]],
    ) -> None:
        """
        Args:
            origins: returns the backend that each of this server's lock proxies works for, by the proxy's process id.
                A lock proxy is the process that holds that backend's table locks here.
        """
        self._ranges = ranges
        self._notices = notices
        self._others = others
        self._callers = callers
        self._origins = origins
        self._oldest: dict[int, int] = {}
        """For each seat, the oldest request that it still waits for."""
        self._queued: dict[tuple[int, int], bytes] = {}
        """The bodies of requests, by the asker's seat and their number. The replies have the same keys."""
        self._replies: dict[tuple[int, int], bytes] = {}
        self._running: tuple[int, int] | None = None
        self._idle_worker: tuple[Caller, Call] | None = None
        self._timeout = Alarm(ranges.client.scheduler, limits.STATUS_WORKER_TIMEOUT_MS, self._fail_waiting)

    def on_request(self, seat: int, request: StatusRequest) -> None:
        """Queue a new request, or send the wanted piece of a finished one.

        The request is another gateway's, for this server's status. That gateway fetches the reply in pieces.
        """
        self._oldest[seat] = max(self._oldest.get(seat, 0), request.oldest)
        self._oldest = {each: oldest for each, oldest in self._oldest.items() if each in self._others.all}
        self._queued = {key: body for key, body in self._queued.items() if self._is_awaited(*key)}
        self._replies = {key: reply for key, reply in self._replies.items() if self._is_awaited(*key)}
        key = seat, request.number
        if not self._is_awaited(*key) or key == self._running:
            return
        if key in self._replies:
            self._send_piece(*key, request.offset)
        elif self._ranges.is_extra:
            self._reply(key, b"")
        else:
            self._queued[key] = request.body
            self._start_next()

    def _is_awaited(self, seat: int, number: int) -> bool:
        return seat in self._oldest and number >= self._oldest[seat]

    def on_worker_ready(self, caller: Caller, call: Call) -> None:
        """Carry out ``protocol.SERVE_STATUS``: pass on the status worker's reply, and give it the next request.

        A newly started worker has no reply (``count`` is 0). If a request was running, the former worker died with it.
        That request fails, and isn't repeated, since it may have taken effect.
        """
        if self._running is not None:
            self._reply(self._running, b"".join(call.cells) if call.count else None)
        self._running, self._idle_worker = None, (caller, call)
        self._timeout.cancel()
        self._start_next()

    def _fail_waiting(self) -> None:
        for key in [*self._queued, *([self._running] if self._running else [])]:
            self._reply(key, None)
        self._queued, self._running = {}, None

    def _start_next(self) -> None:
        if self._queued:
            self._timeout.arm()
        if self._queued and self._idle_worker is not None and self._idle_worker[0].number in self._callers:
            (_, call), self._idle_worker = self._idle_worker, None
            self._running = next(iter(self._queued))
            call.reply(OK, 0, [self._queued.pop(self._running)], 0)

    def _reply(self, key: tuple[int, int], body: bytes | None) -> None:
        status = Status(body, self._origins(), {}, [])
        for caller in self._callers.values():
            if (transaction := caller.transaction()) and transaction.id:
                status.owners[transaction.id] = caller.process
                # A NOWAIT or SKIP LOCKED request isn't shown as waiting for the row. It is pending only while the
                # holder's gateway is asked whether the row is still locked.
                if (pending := transaction.pending) and pending.holder and not pending.flags & NO_WAIT:
                    status.row_waits.append((caller.process, pending.holder, pending.since_us))
        self._replies[key] = encode_message(status)
        self._send_piece(*key, 0)

    def _send_piece(self, seat: int, number: int, offset: int) -> None:
        reply, end = self._replies[seat, number], offset + limits.STATUS_PIECE_BYTES
        piece = StatusPiece(number, offset, reply[offset:end], end >= len(reply))
        send_message(self._ranges, self._notices, seat, piece)
