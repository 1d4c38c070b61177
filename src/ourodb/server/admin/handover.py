"""What any member does for a handover of PostgreSQL: it passes an operator's request to the node that has the seat, and
waits for that node before it stops itself. ``postgres.supervisor`` carries the handover out. An operator's choice
between one server and all goes to the metadata log.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.gossip.state import POSTGRES_TROUBLES
from ourodb.cluster.metadata import seat_rules
from ourodb.cluster.metadata.commands import ChooseServers
from ourodb.cluster.metadata.seat_state import Seat
from ourodb.cluster.topology.placement import NOBODY
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member
from ourodb.postgres.status import DOWN, FAILED, SERVING, STOPPING, candidates
from ourodb.postgres.successors import HAND_OVER, STATE, is_leaving
from ourodb.replication.calls import Calls
from ourodb.server.admin import bodies
from ourodb.server.net.admin import answered

POLL_S: Final = 0.1
STILL_STARTING: Final = "is still starting PostgreSQL"


class Handovers:
    """Asks the node that has the seat."""

    def __init__(self, node: Member, calls: Calls) -> None:
        self._node = node
        self._calls = calls

    async def begin(self, asked: bodies.Handover) -> dict[str, Any]:
        """Respond once the handover has begun. ``server`` is the number of the one that ends.

        While all serve, the named node restarts its own server. If its last start has failed, it tries again at
        once, in either mode. ``server`` is 0 if none ends.
        """
        holder = self._node.view.seat.node
        if asked.node is not None and asked.node not in self._node.view.members:
            raise InvalidRequest(f"there is no node {asked.node}; ouro status shows them")
        if self._node.view.all_serve or (asked.node and not self._node.peers.up.get(holder)):
            holder = self._node_to_restart(asked.node)
        elif asked.node and asked.node != holder:
            await self._end_pause(NodeId(asked.node))
        if not self._node.peers.up.get(holder):
            raise InvalidRequest("no node runs PostgreSQL; see ouro status")
        if not self._takes_calls(holder):
            raise InvalidRequest(f"node {holder} has a version of OuroDB without handovers; upgrade it first")
        successor, seat = await self._ask(holder, HAND_OVER, asked.node or NOBODY, tuple[int, int])
        return {"from": holder, "node": successor, "server": seat, "all_serve": self._node.view.all_serve}

    async def _end_pause(self, id: NodeId) -> None:
        """Let a node whose last start has failed accept the seat again. 0.4.0 refuses, and waits its pause out."""
        if any(one.id == id and one.state == FAILED for one in candidates(self._node)):
            with suppress(OuroError):
                await self._ask(id, HAND_OVER, id, tuple[int, int])

    def _node_to_restart(self, id: int | None) -> NodeId:
        if id is None:
            raise InvalidRequest(
                "all nodes run PostgreSQL, so there is nothing to hand over; `ouro handover NODE` restarts one"
                " server, and `ouro servers --restart` all in turn"
            )
        if not self._node.peers.up.get(NodeId(id)):
            raise InvalidRequest(f"node {id} is down; its server starts when the node does")
        if all(one.id != id for one in candidates(self._node)):
            raise InvalidRequest(f"node {id} runs without --postgres; ouro servers shows those that serve")
        return NodeId(id)

    async def report(self) -> dict[str, Any]:
        """Return the number of the present server, its node, and whether it takes logins."""
        seat = self._node.view.seat
        serves = [one.id for one in candidates(self._node) if one.state == SERVING] == [seat.node]
        if serves and self._takes_calls(seat.node):
            serves = await self._state(seat) == SERVING
        return {"server": seat.number, "node": seat.node or None, "serves": serves}

    async def choose_servers(self, asked: bodies.Servers) -> dict[str, Any]:
        """Respond once the metadata log has the choice."""
        if not candidates(self._node):
            raise InvalidRequest("no node has --postgres")
        self._node.ports.arm()
        await answered(self._node.metadata.submit_member, ChooseServers(asked.all_serve))
        return await self.report_servers()

    async def report_servers(self) -> dict[str, Any]:
        """Return the nodes whose servers take logins, why others lack one, and whether no further one is to come."""
        view = self._node.view
        seats = [seat for seat in (view.seat, *view.seats.values()) if seat.node and not seat.server]
        states = await asyncio.gather(*map(self._state, seats))
        numbers = {
            seat.node: seat.number for seat, state in zip(seats, states, strict=True) if state == SERVING
        }
        serving = sorted(numbers)
        missing = self._missing(serving) if view.all_serve or not serving else []
        is_settled = not any(one["is_starting"] for one in missing)
        return {
            "all_serve": view.all_serve,
            "serving": serving,
            "is_settled": is_settled,
            "missing": missing,
            "servers": [{"node": id, "server": numbers[id]} for id in serving],
        }

    def _missing(self, serving: list[NodeId]) -> list[dict[str, Any]]:
        """The members that could serve and don't. One that is down may be among them, unless gossip says otherwise."""
        node, found = self._node, []
        known = {one.id: one for one in candidates(node)}
        obstacle = node.seat.obstacle_to_next or seat_rules.obstacle(node.view)
        for id in sorted(node.view.members):
            one, is_up = known.get(id), node.peers.up.get(id)
            if id in serving or is_leaving(node, id) or (one is None and (is_up or id in node.gossip.states)):
                continue
            if one is None or not is_up:
                cause = "is down"
            elif one.state == FAILED:
                cause = f"couldn't start PostgreSQL: {one.problem}"
            elif obstacle:
                cause = f"can't start PostgreSQL: {obstacle}"
            else:
                cause = STILL_STARTING
            found.append({"node": id, "cause": cause, "is_starting": cause == STILL_STARTING})
        return found

    async def wait_for_commits(self) -> None:
        """Wait while another node's server stops: when all nodes stop at once, its last commits need their replicas."""
        holder = self._node.view.seat.node
        if holder == self._node.peers.me or not self._takes_calls(holder):
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.POSTGRES_DRAIN_SECONDS):
                # That node may get its signal a little later.
                while True:
                    await asyncio.sleep(POLL_S)
                    if await self._state(self._node.view.seat) != STOPPING:
                        return

    def _takes_calls(self, id: NodeId) -> bool:
        """The calls came with this field of gossip."""
        gossiped = self._node.gossip.states.get(id)
        return gossiped is not None and bool(gossiped.text(POSTGRES_TROUBLES))

    async def _state(self, seat: Seat) -> str:
        try:
            asking = self._ask(seat.node, STATE, seat.number, str)
            return str(await asyncio.wait_for(asking, limits.POSTGRES_CONNECT_SECONDS))
        except OuroError, TimeoutError:
            return DOWN

    async def _ask(self, node: NodeId, name: str, request: int, kind: type[Any]) -> Any:
        self._node.ports.arm()
        return await answered(self._calls.ask, node, name, request, kind)
