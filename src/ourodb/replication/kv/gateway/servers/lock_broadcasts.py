"""Makes strong table locks hold on all servers, so that a query's weak locks can stay local: read one, write all.

A new lock goes first to the lowest seat that serves, and then to all others at once. So two lock broadcasts for one
object queue in that server's lock manager. One that waits there only for weak locks goes on too, so later readers wait
behind it on all servers. An unfinished broadcast can *give back* its lock, as PostgreSQL would reorder a queue, and
begin again (``deadlocks``).
If a server dies during a broadcast, the broadcast waits until that seat is fenced, and so can commit nothing more.
See "Table locks" in docs/internals/servers.md.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable

from msgspec.structs import replace

from ourodb.base import limits
from ourodb.replication.kv.gateway.requests import Refused
from ourodb.replication.kv.gateway.servers.abridged_requests import Abridger
from ourodb.replication.kv.gateway.servers.calls import Call, Caller
from ourodb.replication.kv.gateway.servers.other_seats import Other, OtherSeats
from ourodb.replication.kv.messages.protocol import (
    DEADLOCK,
    NO_WAIT,
    OK,
    PATIENT,
    RELAYED,
    UPGRADE,
    ClientStatus,
)
from ourodb.replication.kv.messages.server_messages import LockRequest


class Origin:
    """A backend with strong locks.

    Attributes:
        held: what all servers are to hold.
        wanted: the held locks plus a new one; None: no broadcast is unfinished.
        asked: the seats that have been asked for it, each with the lock request that it has got.
        call: the request that waits.
        is_giving_back: the broadcast goes on once the seats outside ``asked`` have ``held`` again.
        is_replay: a standby cluster's replayer asks. It has no rival, so it asks all servers at once, and their delays
            run side by side.
    """

    def __init__(self, held: LockRequest) -> None:
        self.held = held
        self.wanted: LockRequest | None = None
        self.asked: dict[int, LockRequest] = {}
        self.call: Call | None = None
        self.since_us = self.given_back = 0
        self.is_giving_back = self.is_replay = False
        self._abridgers: defaultdict[int, Abridger] = defaultdict(Abridger)

    def request_for(self, seat: int) -> LockRequest:
        return self.asked.get(seat, self.held)

    def abridged_for(self, other: Other) -> LockRequest:
        result = other.state.results.get(self.held.origin)
        return self._abridgers[other.seat].abridge(
            self.request_for(other.seat), result.number if result else 0
        )

    @property
    def new_lock(self) -> bytes:
        """The lock that this backend is still acquiring on all servers, if it can be made to give that back for now.

        It is empty if there is no such lock, if it is being given back already, or if that has happened too often.
        """
        may = self.wanted is not None and not self.is_giving_back and self.given_back < limits.GIVEN_BACK_MAX
        return self.wanted.locks[-1] if may and self.wanted is not None else b""


class LockBroadcasts:
    """The lock broadcasts of one server's backends, which are called their *origins*.

    Attributes:
        origins: the backends with strong locks, by the numbers of their connections.
        head: the last entry of the catalog's log that an origin has waited for.
    """

    def __init__(self, others: OtherSeats, seat: int, wall_us: Callable[[], int]) -> None:
        self.origins: dict[int, Origin] = {}
        self.head = 0
        self._others = others
        self._seat = seat
        self._wall_us = wall_us
        self._number = 0

    def _renumber(self, request: LockRequest) -> LockRequest:
        self._number += 1
        return replace(request, number=self._number)

    def _new_request(
        self, origin: int, process: int, locks: tuple[bytes, ...], flags: int = 0
    ) -> LockRequest:
        no_wait, is_upgrade = bool(flags & NO_WAIT), flags & (UPGRADE | NO_WAIT) == UPGRADE
        return self._renumber(LockRequest(origin, process, 0, locks, no_wait, is_upgrade=is_upgrade))

    def begin(self, caller: Caller, call: Call) -> None:
        """Carry out ``protocol.BROADCAST_LOCKS``: set the table locks that all servers are to hold for a backend.

        The first ``call.count`` are held already, and the rest are new. Locks that the list omits are released. Raises
        ``Refused`` for a malformed list.
        """
        origin = self.origins.get(caller.number)
        held, first = () if origin is None else origin.held.locks, b"".join(call.cells[:1])
        kept = int.from_bytes(first[:4], "big")
        locks = held[:kept] + tuple(call.cells[1:])
        new_count = len(locks) - call.count
        if kept > len(held) or new_count < 0 or (new_count > 1 and not call.flags & NO_WAIT):
            raise Refused("a broadcast keeps only locks that it holds, and waits for one new lock at most")
        if origin is None:
            origin = self.origins[caller.number] = Origin(
                self._new_request(caller.number, caller.process, ())
            )
        # After its lock_timeout, a backend repeats its unfinished request with NO_WAIT. The servers that were already
        # asked stay asked, so that the lock isn't released where it has been granted.
        asked = origin.asked if origin.wanted is not None and origin.wanted.locks == locks else {}
        self._hold(origin, locks[: call.count])
        if new_count:
            size = max(len(locks[-1]), 1)
            passes = tuple(first[at : at + size] for at in range(8, len(first), size))
            request = self._new_request(caller.number, caller.process, locks, call.flags)
            timeout_ms = int.from_bytes(first[4:8], "big")
            origin.wanted = replace(
                request, new_count=new_count, passes=passes, deadlock_timeout_ms=timeout_ms
            )
            origin.asked = dict.fromkeys(asked, origin.wanted)
        origin.call, origin.since_us, origin.given_back = call, self._wall_us(), 0
        origin.is_replay = bool(call.flags & PATIENT)
        self.head = max(self.head, call.moment)
        if origin.wanted is not None and self._has_rival(origin.wanted):
            self.end_deadlock(origin)

    def _has_rival(self, wanted: LockRequest) -> bool:
        """Whether this request is an upgrade, and another backend on any server is upgrading to the same lock.

        Each of the two holds a lock that blocks the other's request. That is a certain deadlock, so the later one fails
        at once, as in PostgreSQL.
        """
        return wanted.is_upgrade and any(
            request.is_upgrade and request.locks[-1] == wanted.locks[-1]
            for other in self._others.all.values()
            for request in other.state.lock_requests
            if not other.has_ended and (other.seat, request.origin) != (self._seat, wanted.origin)
        )

    def _hold(self, origin: Origin, locks: tuple[bytes, ...]) -> None:
        if origin.asked or locks != origin.held.locks:
            origin.held = self._new_request(origin.held.origin, origin.held.process, locks)
        origin.wanted, origin.asked, origin.is_giving_back = None, {}, False

    def leave(self, caller: Caller) -> None:
        if origin := self.origins.get(caller.number):
            self._hold(origin, ())
            origin.call = None

    def give_back(self, origin: Origin, seat: int) -> None:
        """Withdraw a backend's unfinished request for a lock, so that a waiter on the server ``seat`` can go first.

        The request is made again once the servers have released the lock. Rival requests queue at the server with the
        lowest seat (registration number), so it keeps its place there, unless that is the very server of the waiter.
        """
        wanted, lowest = origin.wanted, min(origin.asked, default=seat)
        assert wanted is not None
        kept = {} if lowest == seat else {lowest: origin.asked[lowest]}
        self._hold(origin, origin.held.locks)
        origin.wanted, origin.asked = self._renumber(wanted), kept
        origin.is_giving_back = True
        origin.given_back += 1

    def end_deadlock(self, origin: Origin) -> None:
        self._fail(origin, DEADLOCK, b"deadlock detected")

    def _fail(self, origin: Origin, status: ClientStatus, message: bytes) -> None:
        call, origin.call = origin.call, None
        self._hold(origin, origin.held.locks)
        if call is not None:
            call.reply(status, 0, [message], 0)

    def requests_for(self, other: Other) -> list[LockRequest]:
        return (
            [origin.abridged_for(other) for origin in self.origins.values()] if other.state.is_serving else []
        )

    def on_states_changed(self) -> None:
        """Advance each backend's lock request by the results that the servers have last reported.

        A backend is answered once all servers hold exactly its locks, and the others have applied the entry of the
        catalog's log that it named. It is forgotten once it has no locks left.
        """
        serving = self._others.serving()
        for number, origin in list(self.origins.items()):
            if origin.is_giving_back:
                freed = [other for other in serving if other.seat not in origin.asked]
                origin.is_giving_back = not self._all_agree(origin, freed)
            if origin.wanted is not None and not origin.is_giving_back:
                self._spread(origin, origin.wanted, serving)
            if origin.wanted is None and self._all_agree(origin, serving):
                if origin.call is not None and self._all_have_adopted(origin.call.moment, serving):
                    call, origin.call = origin.call, None
                    call.reply(OK, 0, (), 0)
                if origin.call is None and not origin.held.locks:
                    del self.origins[number]

    def _spread(self, origin: Origin, wanted: LockRequest, serving: list[Other]) -> None:
        """Advance an unfinished request: to the lowest seat first, then to all servers, until all hold the lock.

        A seat is a server's registration number. Asking one server first orders rival requests, which could otherwise
        each get the lock on a different server. The others are also asked if the request waits there only for weak
        locks, so that later readers queue on all.
        """
        for other in serving:
            result, request = other.state.results.get(wanted.origin), origin.asked.get(other.seat, wanted)
            if result is not None and result.number == request.number and result.error:
                self._fail(origin, RELAYED, result.error)
                return
            if result is not None and result.passed == request.number and origin.new_lock:
                self.give_back(origin, other.seat)
                return
        if serving:
            first = origin.asked.setdefault(serving[0].seat, wanted)
            result = serving[0].state.results.get(wanted.origin)
            is_queued = result is not None and result.queued == first.number
            if origin.is_replay or is_queued or self._all_agree(origin, serving[:1]):
                origin.asked = {other.seat: origin.asked.get(other.seat, wanted) for other in serving}
        if serving and self._all_agree(origin, serving):
            origin.held, origin.wanted, origin.asked = replace(wanted, new_count=0, passes=()), None, {}

    def _all_agree(self, origin: Origin, others: list[Other]) -> bool:
        for other in others:
            result = other.state.results.get(origin.held.origin)
            if result is None or result.number != origin.request_for(other.seat).number or result.error:
                return False
        return True

    def _all_have_adopted(self, entry: int, serving: list[Other]) -> bool:
        return all(other.state.adopted >= entry for other in serving if other.seat != self._seat)
