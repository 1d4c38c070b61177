"""Reads the short slices of a bundle (``query.session.bundles``): from a request's values to its result rows in one
step.

The statement's ``slice_recipe`` has found the partition. The rows come from the stream that a ``Read`` would open, so
deletions, expiry, static columns and the order mean the same. Left out is what only long reads need: a command, a
paging state, steps. A slice that turns out to need one of them, or a warning, is declined and read anew. If that
happens again soon, the next requests of its statement take the ordinary way at once (``SelectPlan.slice_debt``).
"""

from __future__ import annotations

from ourodb.base import limits
from ourodb.cql.wire.requests import QueryParameters
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.select import SelectPlan, bind_limit
from ourodb.storage.read.row import Pause
from ourodb.storage.read.runs import RUN_BYTES_MAX, CopiedRows, CopySettings, rows_in
from ourodb.storage.records.keys import ALL_ROWS
from ourodb.storage.rows import TableRows


def read_slice(
    plan: SelectPlan, rows: TableRows, position: bytes, parameters: QueryParameters, options: ExecuteOptions
) -> tuple[int, list[bytes]] | None:
    """Return the number of the result's rows and their bytes, or None to decline.

    Raises:
        InvalidRequest: a value is missing or wrong.
        StoreError: as ``TableRows.read``.
    """
    checked, copier, encode = plan.checked, plan.copier, plan.encode
    assert encode is not None
    limit = bind_limit(checked.limit, parameters.values, options)
    slices = checked.restrictions.slices(parameters.values, options)
    most = min(limit, parameters.page_size) if parameters.page_size > 0 else limit
    copying = None if copier is None else CopySettings(copier.run, most)
    watch = rows.watch()
    found: list[bytes] = []
    count, room = 0, RUN_BYTES_MAX
    for row in rows.read(
        position,
        options.now_s,
        ALL_ROWS if slices is None else slices,
        reverse=checked.is_reversed,
        static_alone=slices is None,
        pause_every=limits.ROWS_PER_STEP,
        watch=watch,
        copying=copying,
    ):
        if isinstance(row, Pause):
            return None
        found.append(row.body if isinstance(row, CopiedRows) else encode(row))
        count += rows_in(row)
        room -= len(found[-1])
        if room < 0 or limit > most <= count:
            return None
        if count >= most:
            break
        if copying is not None:
            copying.wanted = most - count
    return None if watch.most else (count, found)
