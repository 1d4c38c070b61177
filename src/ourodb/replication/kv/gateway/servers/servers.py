"""Takes the requests and messages that concern the other servers, and decides when a new server may take logins.

A new server says that it serves once its launcher is there. From then on the others' lock broadcasts and DDL wait for
it. It *opens* when each of them has acknowledged that, its lock proxies have the locks that they hold, and it has
adopted the head of a later timestamp request. See "Seats that end and begin" in docs/internals/servers.md.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ourodb.replication.kv.gateway.holders import send_message
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.requests import SHUTDOWN, Refused
from ourodb.replication.kv.gateway.servers.calls import Call, Caller
from ourodb.replication.kv.gateway.servers.catalog_log import CatalogLog
from ourodb.replication.kv.gateway.servers.deadlocks import Deadlocks
from ourodb.replication.kv.gateway.servers.global_locks import GlobalLocks
from ourodb.replication.kv.gateway.servers.global_xids import GlobalXids
from ourodb.replication.kv.gateway.servers.lock_broadcasts import LockBroadcasts
from ourodb.replication.kv.gateway.servers.lock_proxies import LockProxies
from ourodb.replication.kv.gateway.servers.notifications import Notifications
from ourodb.replication.kv.gateway.servers.other_seats import Other, OtherSeats
from ourodb.replication.kv.gateway.servers.status_requests import StatusClient, StatusServer
from ourodb.replication.kv.gateway.spaces import Spaces
from ourodb.replication.kv.gateway.transaction import Transaction, Transactions
from ourodb.replication.kv.messages.protocol import (
    ADOPT,
    BEGIN_XID,
    BROADCAST_LOCKS,
    END_XID,
    GLOBAL_LOCK,
    GLOBAL_UNLOCK,
    IS_OPEN,
    LISTEN,
    LOCK_PROXY,
    MORE,
    NOTIFY,
    OK,
    SERVE_STATUS,
    STATUS,
    STOPPING,
    WAIT,
    WATCH,
    ClientVerb,
)
from ourodb.replication.kv.messages.read_messages import DONE, ReadReply
from ourodb.replication.kv.messages.server_messages import (
    HolderAnswer,
    HolderQuestion,
    ServerState,
    StatusPiece,
    StatusRequest,
    decode_message,
)
from ourodb.replication.ranges.transactions.notices import SeatMessage

LAUNCHER_LEFT: Final = "the process that links its server to the others has ended"


class Servers:
    """Links one gateway to the other servers.

    Attributes:
        is_open: its server takes logins.
        on_open: called when the server begins to take logins.
    """

    def __init__(
        self,
        ranges: SeatRanges,
        transactions: Transactions,
        spaces: Spaces,
        on_fenced: Callable[[], None],
    ) -> None:
        self.is_open = False
        self.on_open: Callable[[], None] | None = None
        self._ranges = ranges
        self._leaders = leaders = transactions.leaders
        self.moments = leaders.oracle.moments
        self._notices = leaders.server.notices
        self._callers: dict[int, Caller] = {}
        self._number = self._launcher = self._server_number = 0
        self._watch: Call | None = None
        self._is_catching_up = self._may_open = False
        self._opening_head: int | None = None
        self.others = others = OtherSeats(
            ranges, self._notices, self._on_states_changed, self._state_for, on_fenced
        )
        self.log = CatalogLog(ranges, leaders.oracle, transactions, spaces, others.changed)
        self._broadcasts = LockBroadcasts(others, ranges.seat, ranges.clock.wall_us)
        self._xids = GlobalXids(ranges, transactions)
        self._locks = GlobalLocks(ranges, others)
        self._lock_proxies = LockProxies(ranges, others)
        self.notifications = Notifications(others, ranges.seat, ranges.client.scheduler)
        self._deadlocks = Deadlocks(
            ranges, others, self._broadcasts, self._lock_proxies, self._locks, self._callers
        )
        self._status_worker, self._has_stopped = 0, False
        self._status_client = StatusClient(ranges, self._notices, others)
        self._status_server = StatusServer(
            ranges, self._notices, others, self._callers, self._lock_proxies.origins
        )
        self._methods: dict[ClientVerb, Callable[[Caller, Call], None]] = {
            BROADCAST_LOCKS: self._broadcast_locks,
            ADOPT: lambda caller, call: self.log.adopt(call),
            WATCH: self._note_launcher,
            NOTIFY: self._notify,
            LISTEN: lambda caller, call: self.notifications.listen(call),
            STATUS: self._status_client.begin,
            SERVE_STATUS: self._serve_status,
            GLOBAL_LOCK: self._take_global_lock,
            GLOBAL_UNLOCK: self._locks.release,
            BEGIN_XID: self._xids.begin,
            END_XID: self._xids.end,
            LOCK_PROXY: self._lock_proxies.report,
        }
        self.moments.on_head, leaders.holders.on_wait = self.log.head_changed, self._deadlocks.alarm.arm
        self._notices.listeners[SeatMessage] = self._on_message
        others.view_changed()

    def greet(self, process: int, transaction: Callable[[], Transaction | None]) -> Caller:
        self._number += 1
        caller = self._callers[self._number] = Caller(self._number, process, transaction)
        return caller

    def leave(self, caller: Caller) -> None:
        del self._callers[caller.number]
        if caller.number == self._launcher and not self._ranges.is_draining:
            self._ranges.end_seat(LAUNCHER_LEFT)
        if caller.number == self._status_worker and self._ranges.is_draining:
            self._has_stopped = True
            self.others.changed()
        self._status_client.cancel(caller)
        self._lock_proxies.leave(caller)
        self.notifications.leave(caller)
        self._xids.leave(caller)
        self._locks.leave(caller)
        if caller.number in self._broadcasts.origins:
            self._broadcasts.leave(caller)
            self.others.changed()

    def take(self, caller: Caller, call: Call) -> None:
        """Pass a request to the part that handles its verb. Raises ``Refused``."""
        self._status_client.cancel(caller)
        self._methods[call.verb](caller, call)
        # After most calls, the state that this gateway sends to the others may have changed. Transaction ids are kept
        # in the store and are no part of that state, so their verbs skip the update.
        if call.verb not in (BEGIN_XID, END_XID):
            self.others.changed()

    def _serve_status(self, caller: Caller, call: Call) -> None:
        self._status_worker, self._has_stopped = caller.number, False
        self._status_server.on_worker_ready(caller, call)

    def _broadcast_locks(self, caller: Caller, call: Call) -> None:
        self._broadcasts.begin(caller, call)
        self._deadlocks.alarm.arm()

    def _take_global_lock(self, caller: Caller, call: Call) -> None:
        self._locks.acquire(caller, call)
        self._deadlocks.alarm.arm()

    def _notify(self, caller: Caller, call: Call) -> None:
        announces_commit = call.flags & MORE and not call.cells
        if announces_commit and self._ranges.is_draining:
            raise Refused(SHUTDOWN, STOPPING)
        self.notifications.notify(caller, call)

    def _note_launcher(self, caller: Caller, call: Call) -> None:
        """Carry out ``protocol.WATCH``: note the launcher's report of its server's long lock waits and readiness.

        The request stays open until ``_answer_launcher`` has work for the launcher: lock proxies (processes that hold
        backends' table locks) to start, deadlock victims to fail, or leave to accept logins.
        """
        if any(len(cell) != WAIT.size for cell in call.cells):
            raise Refused("a wait has another size")
        self._launcher, self._watch, self.log.is_serving = caller.number, call, True
        self._deadlocks.local_waits = call.cells
        self._server_number = call.moment
        was_open, self.is_open = self.is_open, bool(call.flags & IS_OPEN)
        if self.is_open and not was_open and self.on_open is not None:
            self.on_open()
        if call.cells:
            self._deadlocks.alarm.arm()

    def _on_message(self, node: object, envelope: SeatMessage) -> None:
        if envelope.recipient != self._ranges.seat or self._ranges.is_closed:
            return
        message = decode_message(envelope.body)
        if isinstance(message, HolderQuestion):
            leaders, holder = self._leaders, message.transaction
            answer = HolderAnswer(
                message.number, holder, leaders.state_of(holder), leaders.has_unlocked(holder)
            )
            send_message(self._ranges, self._notices, envelope.sender, answer)
        elif isinstance(message, HolderAnswer):
            self._leaders.holders.hear(message)
        elif isinstance(message, StatusRequest):
            self._status_server.on_request(envelope.sender, message)
        elif isinstance(message, StatusPiece):
            self._status_client.on_piece(envelope.sender, message)
        else:
            self.others.hear(envelope.sender, message)

    def _on_states_changed(self) -> None:
        for other in self.others.all.values():
            self.log.learn_of(other.state.head)
            if other.state.report.far:
                self._deadlocks.alarm.arm()
        self._lock_proxies.on_states_changed()
        self._broadcasts.on_states_changed()
        self._locks.on_states_changed()
        self.notifications.on_states_changed()
        if not self._may_open:
            self._try_to_open()
        self._answer_launcher()

    def _state_for(self, other: Other) -> ServerState:
        return ServerState(
            self.log.is_serving,
            self._broadcasts.head,
            min(max(self.log.adopted, 0), other.state.head),
            self._broadcasts.requests_for(other),
            self._lock_proxies.results_for(other),
            self._deadlocks.report,
            self.notifications.due_for(other),
            self.notifications.heard_of(other),
            server_number=self._server_number,
            locks=self._locks.messages_for(other),
            queued=self.notifications.queued_of(other),
            has_stopped=self._has_stopped,
        )

    def _try_to_open(self) -> None:
        if self._opening_head is not None and self.log.adopted >= self._opening_head:
            self._may_open = True
        elif (
            not self._is_catching_up
            and all(other.knows_us for other in self.others.all.values())
            and self._lock_proxies.hold_all()
        ):
            self._is_catching_up = True
            self._lock_proxies.admit_new_locks()
            self._leaders.oracle.ask(0, self._on_timestamp)

    def _on_timestamp(self, answer: ReadReply) -> None:
        if answer.outcome == DONE:
            self._opening_head = answer.head
        else:
            self._is_catching_up = False
        self.others.changed()

    def _answer_launcher(self) -> None:
        watch, needed, victims = self._watch, self._lock_proxies.needed, self._deadlocks.victims
        if watch is not None and (
            needed > watch.count or victims or self._may_open > bool(watch.flags & IS_OPEN)
        ):
            self._watch = None
            watch.reply(OK, needed, list(victims), MORE * self._may_open)
            victims.clear()
