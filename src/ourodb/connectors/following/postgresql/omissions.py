"""The tables that the operator has asked for, and whose rows don't go back."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from ourodb.connectors.following.sink import Table
from ourodb.connectors.importing.plan import Plan
from ourodb.connectors.importing.source import ROW_NUMBER


def omissions(
    plan: Plan | None, asked: Mapping[Table, bool], followed: Collection[Table]
) -> dict[Table, str]:
    """Each with its reason. A table isn't missed if a followed one has all its columns of the same source.

    Args:
        asked: whether each table has ``cdc = true``.
    """
    planned = {} if plan is None else {Table(plan.keyspace, one.name): one for one in plan.tables}
    returning = {planned[table].source: planned[table] for table in followed if table in planned}
    reasons = {}
    for table, has_cdc in asked.items():
        if table in followed:
            continue
        own = planned.get(table)
        if own is not None and ROW_NUMBER in own.source_key:
            reasons[table] = f"{own.source} has no key by which its rows could be found"
        elif own is not None and (other := returning.get(own.source)):
            if lacking := [name for name in own.source_columns if name not in other.source_columns]:
                reasons[table] = f"{other.name} comes back without {', '.join(lacking)}; follow it by itself"
        else:
            cause = "the plan doesn't have it; " if plan is not None and own is None else ""
            needs = "" if has_cdc else "cdc = true and "
            reasons[table] = (
                f"{cause}give it {needs}a table of its own in PostgreSQL, and follow its keyspace"
            )
    return reasons
