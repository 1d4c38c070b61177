"""Finds the tables and columns that a database has got since its plan was made.

The operator leaves something out by deleting it from the plan's tables. It stays in ``Plan.known``, and that tells it
from an addition, which the operator has never seen. For a plan without that list, the first run stores one.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Final

from ourodb.connectors.importing.job import Job
from ourodb.connectors.importing.source import column_names

_KNOWN: Final = "known"
_SHOWN_MAX: Final = 12


def additions(job: Job) -> list[str]:
    """As TABLE or TABLE.COLUMN. Raises SourceAway."""
    found = column_names(job.source)
    if not job.plan.known and not job.state.get(_KNOWN):
        job.state.set(_KNOWN, json.dumps(found))
    stored: Mapping[str, Sequence[str]] = json.loads(job.state.get(_KNOWN) or "{}")
    planned: dict[str, set[str]] = {}
    for table in job.plan.tables:
        planned.setdefault(table.source, set()).update(table.source_columns)
    added = []
    for name, columns in found.items():
        if name in planned:
            known = planned[name].union(job.plan.known.get(name, ()), stored.get(name, ()))
            added += [f"{name}.{column}" for column in columns if column not in known]
        elif name not in job.plan.known and name not in stored:
            added.append(name)
    return added


def accept_columns(job: Job) -> None:
    """The import stops for a changed table. Under a plan without the list, going on leaves its new columns out."""
    if not job.plan.known:
        found, stored = column_names(job.source), json.loads(job.state.get(_KNOWN) or "{}")
        job.state.set(_KNOWN, json.dumps({name: found.get(name, ()) for name in stored}))


def advice(job: Job, added: Sequence[str]) -> str:
    more = f" and {len(added) - _SHOWN_MAX:,} more" if len(added) > _SHOWN_MAX else ""
    return (
        f"Newer than the plan, and not imported: {', '.join(added[:_SHOWN_MAX])}{more}. To import them, make a second"
        f" plan with --plan new.toml, and copy their lines and options into {job.path}. To leave them out, list them"
        ' in its section [known], as TABLE = ["COLUMN", ...].'
    )
