"""What any member does for a handover of PostgreSQL: it passes an operator's request to the node that has the seat, and
waits for that node before it stops itself. ``postgres.supervisor`` carries the handover out.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

from ourodb.backup.calls import Calls
from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.gossip.state import POSTGRES_TROUBLES
from ourodb.cluster.topology.placement import NOBODY
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member
from ourodb.postgres.heirs import HAND_OVER, STATE
from ourodb.postgres.status import DOWN, SERVING, STOPPING, candidates
from ourodb.server.admin import bodies
from ourodb.server.net.admin import answered

POLL_S: Final = 0.1


class Handovers:
    """Asks the node that has the seat."""

    def __init__(self, node: Member, calls: Calls) -> None:
        self._node = node
        self._calls = calls

    async def begin(self, asked: bodies.Handover) -> dict[str, Any]:
        """Respond once the handover has begun. ``server`` is the number of the one that ends."""
        holder = self._node.view.seat.node
        if asked.node is not None and asked.node not in self._node.view.members:
            raise InvalidRequest(f"there is no node {asked.node}; ouro status shows them")
        if not self._node.peers.up.get(holder):
            raise InvalidRequest("no node runs PostgreSQL; see ouro status")
        if not self._takes_calls(holder):
            raise InvalidRequest(f"node {holder} has a version of OuroDB without handovers; upgrade it first")
        heir, seat = await self._ask(HAND_OVER, asked.node or NOBODY, tuple[int, int])
        return {"from": holder, "node": heir, "server": seat}

    async def report(self) -> dict[str, Any]:
        """Return the number of the present server, its node, and whether it takes logins."""
        seat = self._node.view.seat
        serves = [one.id for one in candidates(self._node) if one.state == SERVING] == [seat.node]
        if serves and self._takes_calls(seat.node):
            serves = await self._state() == SERVING
        return {"server": seat.number, "node": seat.node or None, "serves": serves}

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
                    if await self._state() != STOPPING:
                        return

    def _takes_calls(self, id: NodeId) -> bool:
        """The calls came with this field of gossip."""
        gossiped = self._node.gossip.states.get(id)
        return gossiped is not None and bool(gossiped.text(POSTGRES_TROUBLES))

    async def _state(self) -> str:
        try:
            asking = self._ask(STATE, self._node.view.seat.number, str)
            return str(await asyncio.wait_for(asking, limits.POSTGRES_CONNECT_SECONDS))
        except (OuroError, TimeoutError):
            return DOWN

    async def _ask(self, name: str, request: int, kind: type[Any]) -> Any:
        self._node.ports.arm()
        return await answered(self._calls.ask, self._node.view.seat.node, name, request, kind)
