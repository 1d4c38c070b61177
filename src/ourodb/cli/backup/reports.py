"""What the commands of ``ouro backup`` print: a bar while they work, and then their result."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from shlex import quote
from typing import Any, Final

from ourodb.backup.contents.moments import moment_text, moments_of, timeline_of
from ourodb.backup.log.bases import base_of
from ourodb.backup.manifest import FORCED, Backup
from ourodb.backup.plan.selection import listed
from ourodb.backup.runner.runner import Outcome
from ourodb.backup.runner.upload_job import Progress
from ourodb.backup.targets.retention import Pruned
from ourodb.backup.targets.target import DAMAGED, OBJECTS, Target, lacking, mark_of
from ourodb.backup.targets.verification import Verified
from ourodb.base.ports import MICROS
from ourodb.cli.backup.amounts import rounded
from ourodb.cli.backup.log_reports import LogReport, as_listed, log_report
from ourodb.cli.console import Bar, console, plain_table, size
from ourodb.cli.output import nodes_are, say, say_json, say_result
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.server.admin.backups import duration_text

STAGES: Final = {
    "cutting": "the nodes copy their stores",
    "hashing": "the nodes read their new files",
    "uploading": "uploading",
    "finishing": "writing the manifest",
    "verifying": "verifying",
}
LINE_SECONDS: Final = 10.0
"""How often a log gets a line of progress."""
NAMED_MAX: Final = 6


@contextmanager
def showing_progress() -> Iterator[Callable[[Progress], None]]:
    """Show progress on standard error: a bar on a terminal, and else a line now and then."""
    pace = Pace()
    if sys.stderr.isatty():
        with Bar("") as bar:
            yield lambda one: bar.show(
                STAGES[one.stage], one.done, one.total, pace.text(one, time.monotonic())
            )
        return
    told_s = time.monotonic()

    def tell(progress: Progress) -> None:
        nonlocal told_s
        text = pace.text(progress, now_s := time.monotonic())
        if now_s - told_s >= LINE_SECONDS:
            told_s = now_s
            say(f"{STAGES[progress.stage]} {text}".strip(), sys.stderr)

    yield tell


class Pace:
    """The rate and the time left, since a stage began."""

    def __init__(self) -> None:
        self._first = Progress()
        self._first_s = 0.0

    def text(self, progress: Progress, now_s: float) -> str:
        if progress.stage != self._first.stage or progress.done < self._first.done:
            self._first, self._first_s = progress, now_s
        if not progress.total:
            return ""
        text = f"{size(progress.done)} of {size(progress.total)}"
        if progress.done == self._first.done or now_s <= self._first_s:
            return text
        rate = (progress.done - self._first.done) / (now_s - self._first_s)
        return f"{text}, {size(rate)}/s, {rounded(max(progress.total - progress.done, 0) / rate)} left"


def _facts(backup: Backup) -> dict[str, Any]:
    time_us = timeline_of(backup).time_of(backup.cut.moment_us)
    return {
        "name": backup.name,
        "moment": moment_text(time_us),
        "moment_us": time_us,
        "ended_us": backup.ended_us,
        "version": backup.version,
        "bytes": backup.size,
        "uploaded_bytes": backup.uploaded_bytes,
        "nodes": [copy.node for copy in backup.cut.copies],
        "without": list(backup.cut.without),
        "forced": list(backup.cut.forced),
        "encrypted_to": list(backup.encryption.hints) if backup.encryption else [],
    }


def _forced(facts: dict[str, Any]) -> list[str]:
    return [FORCED.format(keyspace, facts["name"]) for keyspace in facts["forced"]]


def print_outcome(target: Target, outcome: Outcome, took_s: float, *, as_json: bool) -> None:
    facts, pruned = _facts(outcome.backup), outcome.pruned
    warnings = [*outcome.warnings, *_forced(facts)]
    sizes = f"{size(facts['bytes'])}, of which {size(facts['uploaded_bytes'])} are new"
    lines = [
        f"backup {facts['name']} is in {target.address}: {sizes}, in {rounded(took_s)}",
        f"its moment is {facts['moment']}",
        *([f"it is encrypted to {' and '.join(facts['encrypted_to'])}"] if facts["encrypted_to"] else []),
        *([f"it leaves out {', '.join(facts['without'])}"] if facts["without"] else []),
        *([_pruned(pruned)] if pruned and (pruned.removed or pruned.deleted_bytes) else []),
        *(last_copies(pruned) if pruned else []),
        *(f"! {text}" for text in warnings),
    ]
    rest = {"seconds": round(took_s, 3), "pruned": pruned and asdict(pruned), "warnings": warnings}
    say_result({"target": target.address, **facts, **rest}, *lines, as_json=as_json)


def print_schedule(report: dict[str, Any], *, as_json: bool) -> None:
    schedule, former, down = report["schedule"], report["former"], report["untried"]
    address, every_s, keep_s = schedule["target"], schedule["every_s"], schedule["keep_s"]
    kept = f"keeps each for {duration_text(keep_s)}" if keep_s else "prunes none, unless you add --keep"
    what = "an encrypted backup" if "recipients" in schedule else "a backup"
    lines = [
        f"The cluster takes {what} to {address} every {duration_text(every_s)}, and {kept}.",
        "The first one begins now; ouro status shows how old the last one is.",
    ]
    if "is_continuous" in schedule:
        lines.append("Between backups, PostgreSQL's commits go there twice a second.")
    if "ends_log" in report:
        lines.append("! The change log has ended, since this schedule lacks --continuous")
    if former not in (None, address):
        lines.append(f"It takes no more to {former}; those that are there stay.")
    if down:
        lines.append(f"! {nodes_are(down)} down, and couldn't try the target")
    say_result(report, *lines, as_json=as_json)


def print_kept_schedule(schedule: dict[str, Any], *, as_json: bool) -> None:
    line = f"The cluster keeps its schedule of backups to {schedule['target']}."
    say_result({"schedule": schedule, "is_kept": True}, line, as_json=as_json)


def print_unscheduled(former: str | None, *, as_json: bool) -> None:
    text = f"The cluster takes no more backups to {former}; those that are there stay."
    if former is None:
        text = "The cluster had no schedule of backups."
    say_result({"schedule": None, "former": former}, text, as_json=as_json)


def print_pruned(pruned: Pruned, warnings: list[str], *, as_json: bool) -> None:
    lines = [_pruned(pruned), *last_copies(pruned), *(f"! {text}" for text in warnings)]
    say_result({**asdict(pruned), "warnings": warnings}, *lines, as_json=as_json)


def _pruned(pruned: Pruned) -> str:
    text = f"deleted {_backups(pruned.removed) if pruned.removed else 'no backup'}, and kept {pruned.kept}"
    if pruned.deleted_bytes:
        text += f"; {size(pruned.deleted_bytes)} are free again"
    if pruned.retired_bytes:
        text += f"; {size(pruned.retired_bytes)} that no backup needs go with a prune after a day"
    return text


def last_copies(pruned: Pruned) -> list[str]:
    unnamed = "some keyspace or table, which prune with --identity names"
    return [
        f"backup {name} stays, as the last that has {listed(names) if names else unnamed};"
        " prune with --last-copies deletes it"
        for name, names in pruned.last_copies.items()
    ]


def _backups(names: list[str]) -> str:
    if len(names) > NAMED_MAX:
        return f"{len(names)} backups from {names[0]} to {names[-1]}"
    return f"backup{'s' * (len(names) > 1)} {', '.join(names)}"


def print_list(target: Target, *, as_json: bool) -> None:
    """Print a target's backups, with one manifest in memory at a time."""
    names, unreadable = target.names(), dict[str, str]()
    sizes, marks = target.list(OBJECTS), target.list(DAMAGED)
    found, bases, histories = [], [], []
    for backup in target.each_backup(names, unreadable):
        facts, since_us = _facts(backup), {} if backup.is_outline else moments_of([backup])[backup.name]
        is_damaged = bool(lacking(backup, sizes)) or any(mark_of(one) in marks for one in backup.objects)
        found.append(
            {**facts, "since_us": since_us, "needs_key": backup.is_outline, "is_damaged": is_damaged}
        )
        bases.append(base_of(backup, is_whole=not is_damaged))
        if POSTGRES_KEYSPACE in since_us and not is_damaged:
            histories.append((since_us[POSTGRES_KEYSPACE], facts["moment_us"]))
    log = log_report(target, bases, histories)
    held_bytes = sum(sizes.values()) + (log.bytes if log else 0)
    warnings = [*unreadable.values(), *(text for one in found for text in _forced(one))]
    warnings += [f"the manifest of backup {name} is missing" for name in target.lost()]
    if damaged := [one["name"] for one in found if one["is_damaged"]]:
        warnings.append(
            f"damage in {_backups(damaged)}; ouro backup verify {quote(target.address)} says more"
        )
    if as_json:
        say_json({"backups": found, "bytes": held_bytes, "warnings": warnings, **_log_field(log)})
        return
    if found:
        _print_table(found)
        say(f"the target holds {size(held_bytes)}; times are in UTC")
        if any(one["needs_key"] for one in found):
            say("with --identity this shows how far an encrypted backup reaches back, and what it leaves out")
    elif not warnings:
        say(f"{target.address} has no backups; {_command(target)} takes one")
    for line in (*(log.lines() if log else ()), *(f"! {text}" for text in warnings)):
        say(line)


def _log_field(log: LogReport | None) -> dict[str, Any]:
    return {} if log is None else {"log": asdict(log)}


def _print_table(found: list[dict[str, Any]]) -> None:
    """Every keyspace with leaders has all moments from ``reaches back to`` on; ``--json`` has each one's own."""
    has_past, has_gaps = (any(one[name] for one in found) for name in ("since_us", "without"))
    columns = ["name", "moment", *["reaches back to"] * has_past, "size", "new", *["without"] * has_gaps]
    columns += ["encrypted to"] * any(one["encrypted_to"] for one in found)
    table = plain_table(*columns, right=("size", "new"))
    for one in found:
        since_us = max(one["since_us"].values(), default=0)
        cells = {
            "name": one["name"],
            "moment": as_listed(one["moment_us"]),
            "reaches back to": as_listed(min(since_us + -since_us % MICROS, one["moment_us"]))
            if since_us
            else "",
            "size": size(one["bytes"]),
            "new": size(one["uploaded_bytes"]),
            "without": ", ".join(one["without"]),
            "encrypted to": ", ".join(one["encrypted_to"]),
        }
        table.add_row(*(cells[name] for name in columns))
    console().print(table)


def _command(target: Target) -> str:
    """The one that takes a backup."""
    keys = " --encrypt-to THE_SAME_PUBLIC_KEY" if target.is_for_encrypted() else ""
    return f"ouro backup {quote(target.address)}{keys}"


def print_verified(target: Target, verified: Verified, log: LogReport | None, *, as_json: bool) -> None:
    read = f"read {verified.objects} objects, {size(verified.bytes)}"
    lines = [f"! {one.path} {one.reason}; it concerns {_backups(one.backups)}" for one in verified.damage]
    if verified.damage:
        whole = f"; whole: {_backups(verified.whole)}" if verified.whole else ""
        lines.append(f"{read}; damaged: {_backups(verified.damaged)}{whole}")
        lines.append(
            f"! the damage couldn't be noted, so later backups may inherit it: {verified.unmarked}"
            if verified.unmarked
            else f"The next backup will be whole, and mends the files that the nodes still have: {_command(target)}"
        )
    else:
        lines.append(f"{read}; no damage in {_backups(verified.whole)}")
    if log is not None:
        lines += [
            f"read {log.amount()}{'; no damage and no gap' * (log.is_sound and not log.warnings)}",
            *log.lines(),
        ]
    if verified.not_decrypted:
        lines.append(
            f"! this checked only the checksums of {_backups(verified.not_decrypted)}; give the private key with"
            " --identity to decrypt and read the rows"
        )
    say_result({**asdict(verified), **_log_field(log)}, *lines, as_json=as_json)
