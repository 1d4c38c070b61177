"""Authenticates and authorizes requests to the admin port.

A caller either logs in as a role (HTTP Basic), and needs the permissions of the route; or is an operator who can read
the cluster's secret (``ourodb.base.secret``), and may do everything. The permission to operate the ring isn't full
control: a request that could grant all rights needs a superuser or the secret, even where clients don't log in.

A *guarded* node (``Member.is_guarded``) asks its callers although CQL asks none. It leaves open only the metrics, and
the feed of CQL's tables, which any CQL client could read.

The node's own jobs (``backup.jobs``) present a key that the node draws at its start, and hands them on their standard
input. They need no TLS: their traffic never leaves the machine, and the node's certificate may not be one for clients.
"""

from __future__ import annotations

import asyncio
import binascii
import hmac
import time
from base64 import b64decode
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from ourodb.base.secret import is_proof, new_secret
from ourodb.cql.auth.resources import ADMIN, CREATE, DATA, EXECUTE, MODIFY, SELECT
from ourodb.errors import RequestError
from ourodb.node.member import Member

Needs = tuple[tuple[str, str], ...]
"""The (permission, resource) pairs that a request needs, all of them."""

NOTHING: Final[Needs] = ()
MONITOR: Final[Needs] = ((SELECT, ADMIN),)
READ: Final[Needs] = ((SELECT, ADMIN), (SELECT, DATA))
"""For clients' statements, which contain their values."""
LOGIN: Final[Needs] = (("LOGIN", ""),)
"""Any role that can log in; the route itself tests what the role may read."""
OPERATE: Final[Needs] = ((EXECUTE, ADMIN),)
RESTORE: Final[Needs] = ((EXECUTE, ADMIN), (CREATE, DATA), (MODIFY, DATA))
"""Any row of any table can be written this way."""
SUPERUSER: Final[Needs] = (("", ""),)
"""A permission that can't be granted; only superusers have it."""

READY: Final = "/ready"
"""Reports only whether the node serves and has caught up. It is open to all, since probes have no password."""
METRICS: Final = "/metrics"

OPERATOR: Final = "operator"
"""The name in the audit log for a caller who knows the secret."""
_NAMES: Final = {ADMIN: "ALL MBEANS", DATA: "ALL KEYSPACES"}


class Refusal(NamedTuple):
    """A refused request, with its HTTP status; 401 means that logging in may help."""

    status: int
    reason: str


class Admitted(NamedTuple):
    """An admitted caller.

    Attributes:
        name: the caller's role; "operator" for one who knows the secret; empty if no login was required.
        changes: the request changes something, so it is audited.
        sees_statements: the caller may read clients' statements.
        role: whose permissions the caller has; empty: it has all.
    """

    name: str
    changes: bool
    sees_statements: bool
    role: str = ""


class Gate:
    """The access check of one node's admin port.

    Attributes:
        key: admits this node's own jobs.
    """

    def __init__(self, node: Member, secret: bytes, port: int, *, asks_all: bool) -> None:
        """
        Args:
            asks_all: CQL clients have to log in, and so do all callers here; else only for ``SUPERUSER``, or while
                the node is guarded.
        """
        self._node = node
        self._secret = secret
        self._port = port
        self._asks_all = asks_all
        self.key = new_secret().decode()

    def is_own_job(self, authorization: str) -> bool:
        """Whether this header Authorization has the key of the node's jobs."""
        return authorization.isascii() and hmac.compare_digest(authorization, f"Bearer {self.key}")

    async def __call__(
        self, request: str, needs: Needs, authorization: str, address: str
    ) -> Admitted | Refusal:
        """Admit or refuse a request.

        Args:
            request: its method and path, for the audit.
            authorization: the header; empty if there is none.
            address: the caller's.
        """
        if self.is_own_job(authorization):
            return Admitted(OPERATOR, changes=False, sees_statements=True)
        changes = needs not in (NOTHING, MONITOR, READ, LOGIN)
        if not self._asks(request, needs):
            return Admitted("", changes, sees_statements=True)
        name, refusal = await self._judge(needs, authorization, address)
        if refusal is not None:
            await self.note(name, address, request, None, refusal.reason)
            return refusal
        # A role may be called as the operator is.
        role = name if authorization.lower().startswith("basic") else ""
        return Admitted(name, changes, not role or not self._lacked(role, READ), role)

    def _asks(self, request: str, needs: Needs) -> bool:
        if not needs or self._asks_all or needs == SUPERUSER:
            return bool(needs)
        return needs != LOGIN and request.partition(" ")[2] != METRICS and self._node.is_guarded()

    async def note(
        self, name: str, address: str, what: str, asked: Mapping[str, Any] | None, error: str | None
    ) -> None:
        """As ``Journal.operator``; returns once the entry is written, so that the response comes after it."""
        self._node.processor.journal.operator(name, address, what, asked, error)
        # The audit is written at the end of this pass of the loop.
        await asyncio.sleep(0)

    async def _judge(self, needs: Needs, authorization: str, address: str) -> tuple[str, Refusal | None]:
        """Return the caller's name, if it is known, and the refusal, if there is one."""
        kind, _, said = authorization.partition(" ")
        if kind.lower() == "bearer" and is_proof(said.strip(), self._secret, self._port, time.time()):
            return OPERATOR, None
        if kind.lower() != "basic":
            return "", Refusal(
                401, "this node asks who you are: log in as a user, which ouro user add creates"
            )
        try:
            name, _, password = b64decode(said.strip(), validate=True).decode().partition(":")
        except binascii.Error, UnicodeDecodeError:
            return "", Refusal(401, "the header Authorization can't be read")
        processor = self._node.processor
        answered: asyncio.Future[str | RequestError] = asyncio.get_running_loop().create_future()
        processor.logins.check(name, password, address, answered.set_result)
        outcome = await answered
        if isinstance(outcome, RequestError):
            return name, Refusal(401, str(outcome))
        lacked = "" if needs == LOGIN else self._lacked(name, needs)
        return name, Refusal(403, f"{name} {lacked}, which this request needs") if lacked else None

    def _lacked(self, name: str, needs: Needs) -> str:
        """What a role lacks; empty: nothing."""
        access = self._node.view.access
        for permission, resource in needs:
            if not permission:
                if not access.is_superuser(name):
                    return "can't read the cluster's secret (--data FOLDER), and is no superuser"
            elif not access.may(name, permission, resource):
                return f"has no {permission} permission on {_NAMES[resource]}"
        return ""
