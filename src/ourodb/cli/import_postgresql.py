"""``ouro import SOURCE --into postgresql://CLUSTER/DATABASE``: runs a command of a move, and prints its outcome.

Exit codes: 0; 1 if the cluster would refuse something, rows differ, or the old database isn't ready; 2 if the move
couldn't go on; 130 after Ctrl-C.
"""

from __future__ import annotations

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from typing import Any

from ourodb.cli.import_progress import Progress
from ourodb.cli.output import refuse, say, say_json
from ourodb.cli.shell.output import harmless
from ourodb.connectors.importing.job import Compared, duration_text
from ourodb.connectors.moving.estimate import Estimate
from ourodb.connectors.moving.rehearsal import Rehearsal
from ourodb.connectors.moving.run import Command, run


def move(command: Command, *, as_json: bool) -> int:
    document: dict[str, Any] = {}
    lines: list[str] = []

    def report(found: Rehearsal) -> None:
        document["rehearsal"] = asdict(found) | {"can_catch_up": found.can_catch_up}
        del document["rehearsal"]["refused"]
        if command.verb == "rehearse":
            lines.extend(_lines(found))
        else:
            display.say("\n".join(_lines(found)))

    # libpq lets no Ctrl-C through, so another thread does the work. A move may end at any point.
    with ThreadPoolExecutor(1) as pool:
        try:
            with Progress() as display:
                outcome = pool.submit(run, command, display, report).result()
        except KeyboardInterrupt:
            refuse(
                "ouro import: interrupted; the same command goes on from here. The source may keep its log until then,"
                " or until --abandon"
            )
            sys.stderr.flush()
            os._exit(130)
    if as_json:
        tables = [asdict(one) | {"is_equal": one.is_equal} for one in outcome.tables]
        say_json(document | asdict(outcome) | {"tables": tables, "is_switched": outcome.state == "switched"})
    else:
        say(harmless("\n".join([*lines, *_comparison(outcome.tables), *outcome.notes])))
    return int(outcome.state in ("refused", "differs") or outcome.is_unfinished)


def _comparison(tables: list[Compared]) -> list[str]:
    if not tables:
        return []
    equal = [one.cluster_rows for one in tables if one.is_equal]
    return [
        f"Tables with equal checksums at their last comparison: {len(equal):,}, with {sum(equal):,} rows.",
        *(f"  {one.table}: {one.mended:,} mended" for one in tables if one.mended),
        *(
            f"  {one.table} DIFFERS: {one.source_rows:,} rows in the source, {one.cluster_rows:,} in the cluster"
            for one in tables
            if not one.is_equal
        ),
    ]


def _estimate_lines(estimate: Estimate) -> list[str]:
    if not estimate.copy_s:
        return []
    copy, build, verify = map(duration_text, (estimate.copy_s, estimate.build_s, estimate.verify_s))
    stages = f"Estimated from a sample: {copy} to copy, {build} for indexes, {verify} to verify"
    if estimate.total_s is not None:
        stages += f"; {duration_text(estimate.total_s)} with catching up"
    if estimate.log_bytes_per_s is None:
        return [f"{stages}."]
    log = f"The source writes {estimate.log_bytes_per_s * 3600 / 1e6:,.0f} MB of WAL an hour"
    if estimate.log_bytes is None:
        return [f"{stages}.", f"{log}, and must keep it until the move catches up."]
    return [
        f"{stages}.",
        f"{log}, and must keep about {estimate.log_bytes / 1e6:,.0f} MB for the move.",
    ]


def _lines(found: Rehearsal) -> list[str]:
    lines = [f"Tables: {found.tables:,}, with about {found.rows:,} rows."]
    for head, items in (
        ("The move would stop, even with --accept-loss:", found.obstacles),
        ("The cluster would refuse:", [one for one in found.refusals if one not in found.obstacles]),
        ("Warnings:", found.warnings),
        ("Before --follow, run this in the source as a superuser:", found.needs),
    ):
        if items:
            lines += [head, *(f"  {one}" for one in items)]
    if not found.refusals:
        lines.append("The cluster refuses nothing.")
    lines += _estimate_lines(found.estimate)
    if found.can_catch_up is None and found.obstacles:
        return lines
    if found.can_catch_up is None:
        return [*lines, "The replay wasn't timed, for lack of suitable rows."]
    verdict = "can catch up" if found.can_catch_up else "CAN'T catch up until the source writes less"
    return [
        *lines,
        (
            f"The source writes {found.written_per_s:,.0f} rows/s now, and a trial replayed"
            f" {found.replayed_per_s:,.0f} rows/s: the move {verdict}."
        ),
    ]
