"""How the admin API answers.

A function that has to wait takes a callback, ``done``. It raises InvalidRequest for a request that it refuses at once;
otherwise it calls ``done`` once. The error for an unknown keyspace or table lists the names that exist.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection
from typing import Any, Final

from ourodb.cluster.metadata.commands import Command
from ourodb.cluster.metadata.submissions import Applied
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member

NAMES_SHOWN: Final = 10
"""Existing names that one error lists."""


OnAnswer = Callable[[dict[str, Any] | OuroError], None]


def carry_out(node: Member, command: Command, done: OnAnswer, then: Callable[[Applied], None]) -> None:
    """Submit a command to the metadata log; call ``then`` once it is applied, or ``done`` with the error."""
    node.metadata.submit_member(
        command, lambda outcome: done(outcome) if isinstance(outcome, OuroError) else then(outcome)
    )


def no_keyspace(name: object, names: Collection[str]) -> InvalidRequest:
    return InvalidRequest(f"there is no keyspace {name}; there {_near(str(name), names)}")


def no_table(keyspace: object, name: object, names: Collection[str]) -> InvalidRequest:
    return InvalidRequest(
        f"there is no table {keyspace}.{name}; in {keyspace} there {_near(str(name), names)}"
    )


def _near(name: str, names: Collection[str]) -> str:
    """Finish the sentence "there ..." with the existing names; of many, with those alphabetically nearest."""
    ordered = sorted(names)
    if not ordered:
        return "is none"
    first = max(min(bisect_left(ordered, name) - NAMES_SHOWN // 2, len(ordered) - NAMES_SHOWN), 0)
    shown = ordered[first : first + NAMES_SHOWN]
    more = len(ordered) - len(shown)
    return f"{'is' if len(ordered) == 1 else 'are'} {', '.join(shown)}{f' and {more:,} more' if more else ''}"
