"""Answers ``/sessions``: the sessions of all PostgreSQL servers, and their statements by total time.

Each server reports only its own, so one that is down or stuck costs the report a bounded wait, and is named in it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.errors import OuroError
from ourodb.node.member import Member
from ourodb.postgres.activity import Activity
from ourodb.postgres.activity_file import StatementTotal
from ourodb.postgres.session_monitor import SessionList
from ourodb.postgres.status import candidates
from ourodb.replication.calls import Calls
from ourodb.server.net.admin import answered

SESSIONS: Final = "postgres_sessions"
"""The call that returns a ``SessionList``, or None while the server is making it."""
STATEMENTS: Final = "postgres_statements"
"""The call that returns a list of ``StatementTotal``."""
POLL_S: Final = 0.05


class Sessions:
    """Gathers the report at any member, and answers the other members' calls for it."""

    def __init__(self, node: Member, calls: Calls, activity: Activity) -> None:
        self._node = node
        self._calls = calls
        calls.serve(SESSIONS, type(None), lambda _: activity.sessions.poll())
        calls.serve(STATEMENTS, type(None), lambda _: activity.top_statements())

    async def report(self) -> dict[str, Any]:
        """List the oldest transactions first. ``missing`` has the nodes that should serve, and haven't answered."""
        ids = sorted(one.id for one in candidates(self._node))
        answers = await asyncio.gather(*map(self._fetch, ids))
        lists = {id: found for id, (found, _) in zip(ids, answers, strict=True) if found is not None}
        sessions = [{"node": id, **one} for id in lists for one in lists[id].sessions]
        return {
            "session_count": sum(one.count for one in lists.values()),
            "sessions": sorted(sessions, key=lambda one: (-(one["transaction_ms"] or 0), one["pid"])),
            "statements": rank_statements(one for _, totals in answers for one in totals),
            "missing": [id for id in ids if id not in lists],
        }

    async def _fetch(self, id: NodeId) -> tuple[SessionList | None, list[StatementTotal]]:
        sessions, statements = None, []
        if self._node.peers.up.get(id):
            with suppress(OuroError, TimeoutError):
                async with asyncio.timeout(limits.SESSIONS_WAIT_SECONDS):
                    statements = await self._ask(id, STATEMENTS, list[StatementTotal])
                    while (sessions := await self._ask(id, SESSIONS, SessionList | None)) is None:  # noqa: ASYNC110
                        await asyncio.sleep(POLL_S)
        return sessions, statements

    async def _ask(self, id: NodeId, name: str, kind: Any) -> Any:
        self._node.ports.arm()
        return await answered(self._calls.ask, id, name, None, kind)


def rank_statements(totals: Iterable[StatementTotal]) -> list[dict[str, Any]]:
    """Add up the servers' totals of each statement, and return the greatest."""
    sums: dict[int, StatementTotal] = {}
    for one in totals:
        known = sums.get(one.fingerprint, one._replace(calls=0, total_us=0))
        sums[one.fingerprint] = known._replace(
            calls=known.calls + one.calls, total_us=known.total_us + one.total_us
        )
    return [
        {"database": one.database, "statement": one.text, "calls": one.calls, "total_ms": one.total_us / 1000}
        for one in sorted(sums.values(), key=lambda one: -one.total_us)[: limits.STATEMENTS_SHOWN_MAX]
    ]
