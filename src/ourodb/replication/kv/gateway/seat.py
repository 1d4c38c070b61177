"""A node's candidacy for a *seat*: a server's registration in the metadata log, whose number is a fencing token. Each
node with a server takes a seat of its own, runs its gateway, and ends the seats of the nodes that are down.

Safety rests on the metadata log and on the fence alone, so the times here only decide how soon the other servers stop
waiting for a dead one. They are counted in ticks, which an overloaded or paused node doesn't make up for: such a node
deposes no other. Nor does a node that was cut off itself, since it counts only while most voters are up.

A process uses only a seat that it has claimed itself, and only once: a new gateway knows nothing of the commits that
an earlier one has in flight. It ends any other seat that names its node, even if it doesn't stand.

A node without a server may take an *extra* seat, for a further gateway of another node's server.
See "The seat" in docs/internals/postgresql.md.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import structlog

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import Ports
from ourodb.cluster.metadata import seat_rules
from ourodb.cluster.metadata.commands import LeaveSeat, TakeSeat
from ourodb.cluster.metadata.metadata import Metadata
from ourodb.cluster.metadata.seat_state import Seat
from ourodb.cluster.raft.leadership import majority
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import OuroError
from ourodb.replication.kv.gateway.context import SeatContext
from ourodb.replication.kv.gateway.gateway import SeatGateway
from ourodb.replication.peers import Peers

log = structlog.get_logger()

CLAIM_MAX: Final = 1 << 62


class _Listener(NamedTuple):
    on_seated: Callable[[SeatGateway], None]
    on_unseated: Callable[[], None]
    abstains: Callable[[], bool]
    server: int


class Candidate:
    """Takes and leaves one node's seat. It has no timer unless the node stands, or has a seat to leave.

    Attributes:
        gateway: the open gateway, while this node has a seat.
        ending: why this node's last seat has ended.
    """

    def __init__(self, ports: Ports, peers: Peers, metadata: Metadata, context: SeatContext) -> None:
        self.gateway: SeatGateway | None = None
        self.ending = ""
        self._ports = ports
        self._peers = peers
        self._metadata = metadata
        self._context = context
        self._listener: _Listener | None = None
        self._held: SeatGateway | None = None
        """The gateway of this node's seat, also while it is still opening."""
        self._number = self._seat.number
        self._claim = 0
        """The random number that identifies this process's request for a seat; 0 if it has made none."""
        self._silent_ms: dict[int, int] = {}
        """For how long the node of each seat has been down, if it is."""
        self._cut_off_ms = 0
        self._is_submitting = self._is_stopped = False
        self._ticks = Alarm(ports.scheduler, limits.SEAT_TICK_MS, self._tick)
        self._soon = Alarm(ports.scheduler, 0, self._reconcile)

    @property
    def _seat(self) -> Seat:
        return self._metadata.view.seat_for(self._peers.me)

    def stand(
        self,
        on_seated: Callable[[SeatGateway], None],
        on_unseated: Callable[[], None],
        abstains: Callable[[], bool] = bool,
        server: int = 0,
    ) -> None:
        """Make this node a candidate to run PostgreSQL: it takes a seat (a server's registration) when it can.

        ``on_seated`` is called once the seat's gateway is open, and ``on_unseated`` once that gateway has closed.

        Args:
            abstains: while it returns True, the node takes no seat.
            server: if not 0, the node only wants to run an extra gateway for the server with this seat number,
                which takes some of that server's backends off its first gateway.
        """
        self._listener = _Listener(on_seated, on_unseated, abstains, server)
        self._soon.arm()

    def resign(self, reason: str = "its server has ended") -> None:
        """Close this node's gateway, if it has one, and so give up its seat, the registration of its server.

        If the node is still a candidate, it then takes a new seat.
        """
        held, was_open = self._held, self.gateway is not None
        if held is None:
            return
        self._held = self.gateway = None
        self.ending = reason
        listener = self._listener
        if listener is not None and listener.server:
            log.info("this node is no longer a gateway of PostgreSQL", seat=self._number, reason=reason)
        else:
            log.info("this node has stopped running PostgreSQL", seat=self._number, reason=reason)
        self._soon.arm()
        held.close(reason)
        if was_open and listener is not None:
            listener.on_unseated()

    def withdraw(self) -> None:
        """Stop being a candidate to run PostgreSQL. Close the gateway, and end its seat.

        A seat is a server's registration in the metadata log.
        """
        self.resign("the node has withdrawn")
        self._listener = None
        self._claim, self._silent_ms, self._cut_off_ms = 0, {}, 0
        self._reconcile()

    def stop(self) -> None:
        self._is_stopped = True
        self.withdraw()
        self._ticks.cancel()
        self._soon.cancel()

    @property
    def obstacle(self) -> str:
        """A message on why this node can't take a seat to run PostgreSQL, or use its own yet; empty if it can.

        A seat is a server's registration in the metadata log.
        """
        if not self._hears_most_voters():
            return "most voters of the metadata log are down"
        if self._held is not self.gateway:
            return (
                self.obstacle_to_next or "not all ranges have confirmed the new server yet; see ouro ranges"
            )
        return seat_rules.obstacle(self._metadata.view)

    @property
    def obstacle_to_next(self) -> str:
        """A message that says why no node at all could start a new gateway now; empty if one could."""
        if not self._hears_most_voters():
            return "most voters of the metadata log are down"
        for range_ in self._metadata.view.ranges.values():
            if range_.keyspace == POSTGRES_KEYSPACE and self._context.client.is_away(range_):
                return f"range {range_.id} lacks a majority of its replicas; see ouro ranges"
        return ""

    def view_changed(self) -> None:
        seat = self._seat
        if seat.number != self._number:
            self.resign("the metadata log has ended it")
            self._number = seat.number
        if self._held is not None:
            self._held.view_changed()
        server = 0 if self._listener is None else self._listener.server
        if server and self._metadata.view.seat_has_ended(server):
            self._listener = None
        if self._listener is not None or seat.node == self._peers.me:
            self._soon.arm()

    def _hears_most_voters(self) -> bool:
        voters = self._metadata.view.voters
        return sum(bool(self._peers.up.get(voter)) for voter in voters) >= majority(voters)

    def _tick(self) -> None:
        is_cut_off = not self._hears_most_voters()
        view = self._metadata.view
        self._silent_ms = {
            seat.number: self._silent_ms.get(seat.number, 0) + limits.SEAT_TICK_MS
            for seat in view.seats.values()
            if not is_cut_off and not self._peers.up.get(seat.node)
        }
        self._cut_off_ms = self._cut_off_ms + limits.SEAT_TICK_MS if is_cut_off else 0
        if self._cut_off_ms >= limits.SEAT_CUT_OFF_MS:
            self.resign(self.obstacle)
        for number in view.seats:
            if self._is_silent(number) and not self._is_submitting:
                self._submit(LeaveSeat(number))
        self._reconcile()

    def _reconcile(self) -> None:
        seat, me, listener = self._seat, self._peers.me, self._listener
        if self._is_stopped or (listener is None and seat.node != me):
            return
        self._ticks.arm()
        if self._held is not None:
            return
        if self._has_won():
            self._open()
        elif self._is_submitting or self.obstacle:
            return
        elif listener is None or (
            seat.node == me and (seat.server or listener.server or listener.abstains())
        ):
            self._submit(LeaveSeat(seat.number))
        elif not listener.abstains():
            self._claim = self._claim or 1 + self._ports.random.below(CLAIM_MAX)
            now_us = self._ports.clock.wall_us()
            self._submit(TakeSeat(me, seat.number, self._claim, now_us, listener.server, all_serve=True))

    def _is_silent(self, number: int) -> bool:
        return self._silent_ms.get(number, 0) >= limits.SEAT_SILENT_MS

    def _has_won(self) -> bool:
        seat = self._seat
        return seat.node == self._peers.me and seat.claim == self._claim

    def _submit(self, command: TakeSeat | LeaveSeat) -> None:
        """Propose to the metadata log that this node takes or leaves a seat, the registration of a server.

        Success needs no handling here, since it arrives as a change of the cluster's view. After a failure, the next
        timer tick tries again.
        """

        def done(outcome: object) -> None:
            self._is_submitting = False
            if isinstance(outcome, OuroError):
                log.debug("the metadata log has refused a change of seats", reason=str(outcome))

        self._is_submitting = True
        self._metadata.submit_member(command, done, spreads=False)

    def _open(self) -> None:
        assert self._held is None, "a node runs one gateway at a time"
        self._claim = 0
        self._held = gateway = SeatGateway(
            self._context, self._number, partial(self._on_gateway_ended, self._number)
        )
        gateway.open(partial(self._on_gateway_opened, gateway))

    def _on_gateway_opened(self, gateway: SeatGateway) -> None:
        if gateway is self._held and self._listener is not None:
            event = (
                "this node is a gateway of PostgreSQL" if self._seat.server else "this node runs PostgreSQL"
            )
            log.info(event, seat=self._number)
            self.gateway = gateway
            self._listener.on_seated(gateway)

    def _on_gateway_ended(self, number: int, reason: str) -> None:
        if number == self._number:
            self.resign(reason)
