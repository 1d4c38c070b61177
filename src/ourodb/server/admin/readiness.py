"""Answers ``/ready``: whether this node, with all its cores, serves its clients and has caught up.

The route needs no login, so its reasons are fixed phrases that name nothing of the cluster.

A script that starts a stopped cluster may wait for each node before it starts the next. So a node that lacks nothing
but other nodes since its start counts as ready after a while. ``/ready?strict`` makes no such exception.

A balancer asks ``/ready?postgres``: whether this node's own server takes logins. That answer waits for no other core,
because the balancer takes a late answer for a frozen machine, and ends its sessions.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from ourodb.base import limits
from ourodb.base.ports import Address, NodeId
from ourodb.errors import OuroError
from ourodb.node.member import Member
from ourodb.postgres.status import SERVING, candidates
from ourodb.replication.calls import Calls
from ourodb.replication.consistency import quorum
from ourodb.server.admin.lag_reports import LagReports
from ourodb.server.admin.replica_lag import ReplicaLag
from ourodb.server.net.admin import answered

if TYPE_CHECKING:
    from aiohttp import web

READINESS: Final = "readiness"
"""The call that returns a process's own ``Reason``s."""


class Reason(NamedTuple):
    """Why a node isn't ready.

    Attributes:
        awaits_peers: it has held since the node's start, and only other nodes can end it. Only ``strict`` minds it.
    """

    text: str
    awaits_peers: bool = False


STOPPING: Final = Reason("the node is stopping")
JOINING: Final = Reason("the node hasn't finished joining", awaits_peers=True)
"""It serves clients, but the cluster can't count on its replicas yet."""
NO_SERVER: Final = Reason("PostgreSQL doesn't serve on this node")
CORE_MISSING: Final = Reason("another core of this node is down or starting")
UPGRADING: Final = Reason("the node waits until the other nodes run its release")


class Readiness:
    """The readiness of one process, and of the other cores of its node.

    Attributes:
        lag_reports: how many replicas of each member are behind.
    """

    def __init__(self, node: Member, calls: Calls, cores: Callable[[], Sequence[Address]]) -> None:
        """``cores`` returns the peer addresses of all processes of this ``ouro serve --cores``, if it is one."""
        self.lag_reports = LagReports(node, calls)
        self._node = node
        self._calls = calls
        self._cores = cores
        self._lag = ReplicaLag(node, self._on_checked)
        self._is_stopping = False
        self._started_ms: int | None = None
        self._has_served = False
        """This node's PostgreSQL server has taken logins since the node's start."""
        self._answers: dict[NodeId, tuple[int, list[Reason]]] = {}
        """The generation and the last answer of each member that was asked."""
        calls.serve(READINESS, type(None), lambda _: self.own_reasons())

    def start(self) -> None:
        """Begin the checks, once the node accepts clients."""
        self._started_ms = self._node.peers.now_ms()
        self._lag.check()

    def stop(self) -> None:
        """Fail all further probes, since the node stops or leaves."""
        self._is_stopping = True
        self._lag.stop()

    def core_ids(self) -> list[NodeId]:
        """Return the members that stop together with this one, itself included."""
        node, cores = self._node, self._cores()
        return [id for id, one in node.view.members.items() if id == node.peers.me or one.peer in cores]

    async def respond(self, request: web.Request) -> web.Response:
        """Answer a probe with 200, or with 503 and the reasons."""
        from aiohttp import web

        is_strict = "strict" in request.query
        if "postgres" in request.query:
            reasons = self._reasons_of_own_server()
        else:
            reasons = await self._reasons_of_other_cores() + self.own_reasons()
        texts = sorted({one.text for one in reasons if is_strict or not one.awaits_peers})
        if texts:
            return web.json_response({"ready": False, "reasons": texts}, status=503)
        return web.json_response({"ready": True})

    def own_reasons(self) -> list[Reason]:
        """Return why this process isn't ready; empty if it is."""
        if self._is_stopping:
            return [STOPPING]
        if self._started_ms is None:
            return [UPGRADING if self._node.reason_to_wait() else CORE_MISSING]
        node = self._node
        has_waited = node.peers.now_ms() - self._started_ms > limits.READY_FAILOVER_MS
        in_minority = self._is_in_minority()
        texts = []
        if not self._lag.has_metadata:
            texts.append("the node is catching up with the metadata log")
        if self._lag.is_catching_up:
            texts.append("replicas are catching up with their leaders")
        # In a cluster that runs, one range without a leader must not take its nodes from all their clients.
        if self._lag.awaits_leader and in_minority:
            texts.append("replicas are waiting for other nodes to elect a leader")
        found = [Reason(text, awaits_peers=has_waited and in_minority) for text in texts]
        me = node.view.members.get(node.peers.me)
        if me is not None and not me.tokens:
            found.append(JOINING)
        return found + self._reasons_of_postgres(has_waited=has_waited)

    async def report_stopping(self) -> dict[str, list[NodeId]]:
        """Return the members that have begun to stop. Gossip shows them as up until they have drained."""
        ids = list(self._node.view.members)
        answers = await asyncio.gather(*map(self._reasons_of, ids))
        return {"nodes": [id for id, reasons in zip(ids, answers, strict=True) if STOPPING in reasons]}

    def _reasons_of_own_server(self) -> list[Reason]:
        if self._is_stopping:
            return [STOPPING]
        if not self._observe_postgres():
            return [NO_SERVER]
        # A server that is cut off runs on for a while, and its logins hang.
        return [Reason("the node doesn't reach most other nodes")] if self._is_in_minority() else []

    def _is_in_minority(self) -> bool:
        voters, up = self._node.view.voters, self._node.peers.up
        return sum(bool(up.get(id)) for id in voters) < quorum(len(voters))

    def _reasons_of_postgres(self, *, has_waited: bool) -> list[Reason]:
        node = self._node
        if not node.config.postgres or self._observe_postgres():
            return []
        awaits_peers = has_waited and not self._has_served and bool(node.seat.obstacle_to_next)
        return [NO_SERVER._replace(awaits_peers=awaits_peers)]

    def _observe_postgres(self) -> bool:
        """Note and return whether this node's server takes logins."""
        node = self._node
        serves = any(one.id == node.peers.me and one.state == SERVING for one in candidates(node))
        self._has_served |= serves
        return serves

    def _on_checked(self, behind: int) -> None:
        self.lag_reports.publish(behind)
        if self._node.config.postgres:
            self._observe_postgres()

    async def _reasons_of_other_cores(self) -> list[Reason]:
        ids = self.core_ids()
        if len(ids) < len(self._cores()):
            return [CORE_MISSING]
        answers = await asyncio.gather(*(self._reasons_of(id) for id in ids if id != self._node.peers.me))
        return [reason for answer in answers for reason in answer]

    async def _reasons_of(self, id: NodeId) -> list[Reason]:
        """Ask a member. If it is too busy to answer in time, the last answer of the same process counts."""
        node = self._node
        if not node.peers.up.get(id):
            return [CORE_MISSING]
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.READY_CORES_SECONDS_MAX):
                await answered(partial(self._ask, id))
        generation, reasons = self._answers.get(id, (None, []))
        return reasons if generation == node.gossip.state_of(id).generation else [CORE_MISSING]

    def _ask(self, id: NodeId, done: Callable[[None], None]) -> None:
        generation = self._node.gossip.state_of(id).generation

        def on_answer(answer: list[Reason] | OuroError) -> None:
            if not isinstance(answer, OuroError):
                self._answers[id] = generation, answer
            done(None)

        self._node.ports.arm()
        self._calls.ask(id, READINESS, None, list[Reason], on_answer)
