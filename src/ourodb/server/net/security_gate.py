"""Keeps a member from serving clients if most other members demand more of their clients (``cql.auth.demands``)."""

from __future__ import annotations

import asyncio
from typing import Final

import structlog

from ourodb.cql.auth.demands import demands, is_as_before, lacking, refusal, waived
from ourodb.errors import ConfigurationProblem
from ourodb.node.member import Member

log = structlog.get_logger()

AGAIN_S: Final = 0.5


async def wait_until_allowed(node: Member) -> None:
    """Wait until this node may serve clients.

    Raises:
        ConfigurationProblem: it must not serve with its current settings.
    """
    is_told = False
    while True:
        answers = node.others_ask().values()
        meant = waived(node.config)
        lacked = [name for name in lacking(demands(node.config), answers) if name not in meant]
        if lacked:
            raise ConfigurationProblem(refusal(lacked))
        may_ask = any(role.can_login for role in node.view.access.roles.values())
        if any(answers) or len(node.view.members) == 1 or not may_ask or node.config.auth != "off":
            return
        if is_as_before(demands(node.config), node.identity.asked):
            # The others may be started only once this one serves.
            return
        if not is_told:
            is_told = True
            log.warning(
                "there are users, but this node would ask no client to log in: it serves clients once it hears that the"
                " others don't either, or with --auth password"
            )
        await asyncio.sleep(AGAIN_S)
