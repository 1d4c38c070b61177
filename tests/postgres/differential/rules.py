"""The differences that the manual states. Each rule quotes docs/applications/postgresql.md, and a test checks that."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from tests.postgres.differential.comparison import Difference
from tests.postgres.differential.scripts import Step


@dataclass(frozen=True)
class Rule:
    name: str
    quotation: str
    applies: Callable[[Difference, str, str], bool]
    """Gets the statements of the session's transaction so far, and those that others ran in their overlapping ones."""


def _fails(difference: Difference, state: str, words: str) -> bool:
    return difference.ours.error == state and words in difference.ours.message


def _changed_key(difference: Difference, own: str, others: str) -> bool:
    return _fails(difference, "40001", "changed the row's primary key") and "SET id =" in others


def _deleted_value(difference: Difference, own: str, others: str) -> bool:
    takes_value = re.search("INSERT INTO t|THEN INSERT|COPY|SET (id|k) =", difference.step.text)
    frees_value = re.search("DELETE|SET (id|k) =", others)
    return (
        _fails(difference, "40001", "concurrent delete")
        and "REPEATABLE" in own
        and bool(takes_value and frees_value)
    )


def _prompt_duplicate(difference: Difference, own: str, others: str) -> bool:
    meets_duplicate = difference.ours.error == "23505" or re.search(
        "CONFLICT.* DO NOTHING", difference.step.text
    )
    only_wait_lacks = replace(difference.ours, has_waited=True) == difference.plain
    return bool(meets_duplicate) and only_wait_lacks and " SET " in others


def _locked_duplicate(difference: Difference, own: str, others: str) -> bool:
    meets_duplicate = difference.ours.error == "23505" or re.search(
        "CONFLICT.* DO NOTHING", difference.step.text
    )
    only_wait_is_added = replace(difference.plain, has_waited=True) == difference.ours
    return bool(meets_duplicate) and only_wait_is_added and "FOR UPDATE" in others


RULES = (
    Rule(
        "duplicate without a wait", "not for a change of the existing row's other columns", _prompt_duplicate
    ),
    Rule("duplicate of a locked row", "also waits for `FOR UPDATE`", _locked_duplicate),
    Rule("changed primary key", "a row whose primary key another transaction has changed", _changed_key),
    Rule("deleted unique value", "inserts a unique value that was deleted since", _deleted_value),
)


def _transaction_at(steps: Sequence[Step], session: str, at: int) -> int:
    """Where the session's open transaction began, or else ``at``."""
    for before in reversed(range(at)):
        if steps[before].session == session:
            if steps[before].text.startswith("BEGIN"):
                return before
            if steps[before].text in ("COMMIT", "ROLLBACK"):
                break
    return at


def rule_for(difference: Difference, steps: Sequence[Step]) -> Rule | None:
    at, session = steps.index(difference.step), difference.step.session
    began = _transaction_at(steps, session, at)
    own = "\n".join(step.text for step in steps[began:at] if step.session == session)
    first = min(_transaction_at(steps, name, began) for name in {step.session for step in steps})
    others = "\n".join(step.text for step in steps[first:at] if step.session != session)
    return next((rule for rule in RULES if rule.applies(difference, own, others)), None)
