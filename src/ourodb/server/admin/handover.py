"""What any member does for the PostgreSQL servers of all: it reports them, passes on an operator's request to restart
one, and waits for those that stop before it stops itself. ``postgres.supervisor`` carries such a *handover* out.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata import seat_rules
from ourodb.cluster.metadata.seat_state import Seat
from ourodb.config import NO_SINGLE_SERVER
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member
from ourodb.postgres.status import DOWN, FAILED, HAND_OVER, SERVING, STATE, STOPPING, candidates, is_leaving
from ourodb.replication.calls import Calls
from ourodb.server.admin import bodies
from ourodb.server.net.admin import answered

POLL_S: Final = 0.1
STILL_STARTING: Final = "is still starting PostgreSQL"


class Handovers:
    """Asks the nodes that have seats."""

    def __init__(self, node: Member, calls: Calls) -> None:
        self._node = node
        self._calls = calls

    async def begin(self, asked: bodies.Handover) -> dict[str, Any]:
        """Respond once a node has begun to restart its server. ``server`` is the number of the one that ends.

        If the node's last start has failed, it tries again at once, and ``server`` is 0.
        """
        id = self._node_to_restart(asked.node)
        seat = await self._ask(id, HAND_OVER, None, int)
        return {"from": id, "node": id, "server": seat, "all_serve": True}

    def _node_to_restart(self, id: int | None) -> NodeId:
        if id is None:
            raise InvalidRequest(
                "all nodes run PostgreSQL, so there is nothing to hand over; `ouro handover NODE` restarts one"
                " server, and `ouro servers --restart` all in turn"
            )
        if id not in self._node.view.members:
            raise InvalidRequest(f"there is no node {id}; ouro status shows them")
        if not self._node.peers.up.get(NodeId(id)):
            raise InvalidRequest(f"node {id} is down; its server starts when the node does")
        if all(one.id != id for one in candidates(self._node)):
            raise InvalidRequest(f"node {id} runs without --postgres; ouro servers shows those that serve")
        return NodeId(id)

    async def choose_servers(self, asked: bodies.Servers) -> dict[str, Any]:
        """Answer ``ouro servers all`` with the report, and refuse a request for one server."""
        if not asked.all_serve:
            raise InvalidRequest(NO_SINGLE_SERVER)
        if not candidates(self._node):
            raise InvalidRequest("no node has --postgres")
        return await self.report_servers()

    async def report_servers(self) -> dict[str, Any]:
        """Return the nodes whose servers take logins, why others lack one, and whether no further one is to come."""
        seats = [seat for seat in self._node.view.seats.values() if not seat.server]
        states = await asyncio.gather(*map(self._state, seats))
        numbers = {
            seat.node: seat.number for seat, state in zip(seats, states, strict=True) if state == SERVING
        }
        serving = sorted(numbers)
        missing = self._missing(serving)
        is_settled = not any(one["is_starting"] for one in missing)
        return {
            "all_serve": True,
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
        """Wait while other nodes' servers stop: when all nodes stop at once, their last commits need their replicas."""
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.POSTGRES_DRAIN_SECONDS):
                while seats := self._other_servers():
                    # Those nodes may get their signal a little later.
                    await asyncio.sleep(POLL_S)
                    if STOPPING not in await asyncio.gather(*map(self._state, seats)):
                        return

    def _other_servers(self) -> list[Seat]:
        peers, seats = self._node.peers, self._node.view.seats.values()
        return [
            seat for seat in seats if not seat.server and seat.node != peers.me and peers.up.get(seat.node)
        ]

    async def _state(self, seat: Seat) -> str:
        try:
            asking = self._ask(seat.node, STATE, seat.number, str)
            return str(await asyncio.wait_for(asking, limits.POSTGRES_CONNECT_SECONDS))
        except OuroError, TimeoutError:
            return DOWN

    async def _ask(self, node: NodeId, name: str, request: int | None, kind: type[Any]) -> Any:
        self._node.ports.arm()
        return await answered(self._calls.ask, node, name, request, kind)
