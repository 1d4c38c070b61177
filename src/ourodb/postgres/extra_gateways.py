"""Lets all processes of a machine be gateways of its PostgreSQL server.

One gateway's loop feeds only a few cores of backends. So the server's node *invites* the other members of its machine
that run no PostgreSQL. Each takes an extra seat, and listens in the server's folder. The invitation is repeated with
each beat, and also says whether the server drains.

The end of any of these seats ends the server. So a node that stops first asks for a clean restart.
See "Extra gateways" in docs/internals/servers.md.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import structlog

from ourodb import __version__
from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.node.member import Member
from ourodb.postgres.account import Account
from ourodb.postgres.gateway_socket import GatewaySocket, LoopPasses
from ourodb.postgres.run_folder import RunFolder
from ourodb.postgres.status import candidates, is_leaving
from ourodb.replication.calls import Calls
from ourodb.replication.kv.gateway.gateway import SeatGateway

log = structlog.get_logger()

INVITE: Final = "postgres_invite"
"""The call that takes an ``Invitation``, and returns whether the node drains and has no commit in flight."""
RESTART: Final = "postgres_restart"
"""The call that takes a server's seat, and stops that server cleanly. Its node then starts the next."""


class Invitation(NamedTuple):
    """Asks a node to be an extra gateway. A node of another version ignores it, since its protocol may differ."""

    seat: int
    folder: str
    version: str
    is_draining: bool


class Extras:
    """The extra gateways of one server, as its node sees them.

    Attributes:
        folder: the server's directory, once it has its socket.
    """

    def __init__(self, node: Member, calls: Calls, seat: int) -> None:
        self.folder = ""
        self._node = node
        self._calls = calls
        self._seat = seat
        self._is_drained: dict[NodeId, bool] = {}

    @property
    def may_commit(self) -> bool:
        seats = self._node.view.seats.values()
        return any(seat.server == self._seat and not self._is_drained.get(seat.node) for seat in seats)

    def tell(self, *, is_draining: bool) -> None:
        if not self.folder:
            return
        invitation = Invitation(self._seat, self.folder, __version__, is_draining)
        for id in self._nodes_to_invite():
            self._calls.ask(id, INVITE, invitation, bool, partial(self._on_invitation_reply, id))
            self._node.ports.arm()

    def _nodes_to_invite(self) -> list[NodeId]:
        """The other live members of this machine that run no PostgreSQL."""
        node, me, members = self._node, self._node.peers.me, self._node.view.members
        if me not in members:
            return []
        near = [id for id, member in members.items() if member.host == members[me].host and id != me]
        with_server = {one.id for one in candidates(node)} if near else set()
        return [id for id in near if id not in with_server and node.peers.up.get(id)]

    def _on_invitation_reply(self, id: NodeId, is_drained: object) -> None:
        self._is_drained[id] = is_drained is True


class ExtraGateway:
    """Runs an extra gateway on a node without PostgreSQL. It does nothing until it is invited.

    Attributes:
        socket: its gateway's socket, while it has a seat.
    """

    def __init__(self, node: Member, calls: Calls, passes: LoopPasses) -> None:
        self._node = node
        self._calls = calls
        self._passes = passes
        self._server = 0
        """The seat of the server that has last invited this node."""
        self.socket: GatewaySocket | None = None
        self._listening: asyncio.Task[None] | None = None
        self._unseated = asyncio.Event()
        self._is_retired = False
        calls.serve(INVITE, Invitation, self._on_invitation)

    def _on_invitation(self, invitation: Invitation) -> bool:
        node, gateway = self._node, self._node.seat.gateway
        if invitation.seat == self._server and gateway is not None:
            gateway.set_draining(invitation.is_draining)
            return invitation.is_draining and not gateway.has_commits
        # Of several servers on its machine, it stays with the first that has invited it.
        is_new = self._server not in node.view.seats and invitation.seat in node.view.seats
        is_willing = not (self._is_retired or invitation.is_draining or is_leaving(node, node.peers.me))
        if is_new and is_willing and invitation.version == __version__:
            self._stand(invitation.seat, RunFolder(Path(invitation.folder)))
        return invitation.is_draining

    def _stand(self, server: int, folder: RunFolder) -> None:
        try:
            is_ours, first = folder.extra_sockets.lstat().st_uid == os.geteuid(), folder.socket.lstat()
        except OSError:
            # Members in containers of one machine share no files.
            return
        if is_ours:
            self._server = server
            seated = partial(self._on_seated, folder, Account("", first.st_uid, first.st_gid))
            self._node.seat.stand(seated, self._on_unseated, server=server)

    def _on_seated(self, folder: RunFolder, account: Account, gateway: SeatGateway) -> None:
        self._unseated.clear()
        self.socket = GatewaySocket(gateway, account, self._passes)
        self._listening = asyncio.create_task(self._listen(self.socket, folder))

    async def _listen(self, socket: GatewaySocket, folder: RunFolder) -> None:
        try:
            await socket.listen(folder.extra_sockets / str(socket.gateway.seat))
        except OSError as error:
            log.warning("PostgreSQL's backends can't reach this node's gateway", reason=str(error))
        if socket is not self.socket:
            socket.close()

    def _on_unseated(self) -> None:
        socket, self.socket = self.socket, None
        if socket is not None:
            socket.close()
        self._unseated.set()

    def retire(self) -> None:
        """Take no further seat, and have the present one's server restart."""
        self._is_retired = True
        server = self._node.view.seats.get(self._server)
        if server is not None and self.socket is not None:
            self._calls.ask(server.node, RESTART, server.number, type(None), lambda outcome: None)
        elif self._server:
            self._node.seat.withdraw()
        self._passes.arm()

    async def stop(self) -> None:
        self.retire()
        if self.socket is not None:
            with suppress(TimeoutError):
                timeout_s = limits.POSTGRES_DRAIN_SECONDS + limits.POSTGRES_SHUTDOWN_SECONDS
                await asyncio.wait_for(self._unseated.wait(), timeout_s)
