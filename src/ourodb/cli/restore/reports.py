"""Runs each way of restoring, with bars on a terminal, and prints its result."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache, partial
from typing import Any

from rich import progress as bars

from ourodb.backup import snapshot
from ourodb.backup.contents.moments import moment_text
from ourodb.backup.load.supervisor import GO_ON, Supervisor, names_of
from ourodb.backup.merge.sender import Sender
from ourodb.backup.merge.sources import merge_backups, merge_snapshots
from ourodb.backup.plan.options import Progress, RestoreError, RestoreOptions
from ourodb.backup.plan.precheck import precheck
from ourodb.backup.plan.search import RestorePoint, find
from ourodb.backup.plan.selection import listed
from ourodb.backup.targets.target import Target
from ourodb.cli.backup.keys import identities_of
from ourodb.cli.backup.signals import interruptible
from ourodb.cli.console import BAR_CELLS, console, size
from ourodb.cli.output import say, say_result
from ourodb.cli.restart import how_to_restart
from ourodb.cli.restore.next_steps import next_steps
from ourodb.client.admin import AdminError
from ourodb.config import expanded
from ourodb.cql.schema.names import qualified

STEPS = 10_000
SPEED_SECONDS = 300
"""The time left goes by the speed of this long: tables differ in size, and count alike."""


def _target(options: RestoreOptions) -> Target:
    return Target(options.sources[0], identities_of(options.identity_files))


@interruptible()
def load(options: RestoreOptions, addresses: Sequence[str], *, as_json: bool) -> None:
    target, supervisor, began_s = _target(options), Supervisor(options, addresses), time.monotonic()
    with _stage_bars() as progress:
        found, begun, ended_us = supervisor.begin(target, progress)
    try:
        roles = supervisor.create_roles(found) if options.is_everything else []
        report = supervisor.report(target, found, begun, roles)
        if not as_json:
            say("\n".join(_plan(found, report, is_over=bool(ended_us))))
        with _bars(BAR_CELLS) as bar:

            def show(share: float, words: str) -> None:
                if not bar.task_ids:
                    # What was loaded before this command doesn't count for the speed.
                    bar.add_task("loading", total=STEPS, completed=int(share * STEPS), words=words)
                bar.update(bar.task_ids[0], completed=int(share * STEPS), words=words)

            settings = supervisor.watch(begun.restore, show, lambda text: say(f"! {text}", sys.stderr))
    except KeyboardInterrupt:
        raise RestoreError(f"interrupted; {GO_ON}") from None
    except AdminError as error:
        raise RestoreError(f"{error}; {GO_ON}") from error
    report["seconds"] = round(time.monotonic() - began_s, 3)
    text = f"restored {listed([name for one in found for name in one.names])} in {report['seconds']:.1f} s"
    if ended_us:
        text = f"that restore ended at {moment_text(ended_us)}, after its command; another run would be a new one"
    if options.follow:
        text += "\nthe cluster is a read-only standby, and follows the change log; ouro status shows its lag"
    steps = report["next_steps"] = [] if settings is None else next_steps(found, settings, options)
    left = [f"! {step['text']}:\n    {step['command']}" for step in steps]
    say_result(report, text, *left, as_json=as_json)
    supervisor.acknowledge(begun.restore)


def cancel(options: RestoreOptions, addresses: Sequence[str], *, as_json: bool) -> None:
    running = Supervisor(options, addresses).cancel()
    text = f"cancelled the restore of {names_of(running)} from {running.target}; it has changed no table"
    say_result({"cancelled": running.id, "target": running.target}, text, as_json=as_json)


@interruptible()
def merge(options: RestoreOptions, addresses: Sequence[str], *, of_backups: bool, as_json: bool) -> int:
    """Return the exit code: 1 if the snapshots lack a part of a keyspace."""
    with _stage_bars() as progress:
        sender = Sender(options, addresses, progress)
        if of_backups:
            target = _target(options)
            found = find(options, target, sender.warnings)
            precheck(target, found, progress)
            report = merge_backups(sender, target, found)
        else:
            found, report = [], merge_snapshots(sender)
    tables = [qualified(name, table) for name, one in report["keyspaces"].items() for table in one["tables"]]
    names = ", ".join(tables if options.tables else report["keyspaces"]) or "no keyspace"
    read = f"{report['records']:,} records, {size(report['bytes'])}"
    text = f"restored {names}: sent {report['sent']:,} of {read}, in {report['seconds']:.1f} s"
    warnings = [f"! {warning}" for warning in report["warnings"]]
    if incomplete := report.get("incomplete"):
        text += f"\nthat is only a part of {listed(incomplete)}; add the other nodes' snapshots with --merge"
    say_result(report, *warnings, *_moments(found, "read"), text, as_json=as_json)
    return 1 if incomplete else 0


def into_folder(path: str, data: str, *, as_json: bool) -> None:
    """Restore a snapshot into an empty data folder, and print how to start its node."""
    source, target = expanded(path), expanded(data)
    manifest = snapshot.read_manifest(source)
    with _stage_bars() as progress:
        progress("checking", 0, manifest.size)
        progress("copying", 0, sum(one.size for one in manifest.files if one.path.startswith(snapshot.STORE)))
        snapshot.restore(source, target, progress)
    start, remarks = how_to_restart(manifest.facts, target)
    report = {"name": manifest.name, "data": str(target), "bytes": manifest.size, "start": start}
    text = f"restored {manifest.name} into {target}; start it with:"
    say_result(report, text, f"    {start}", *remarks, as_json=as_json)


def _plan(found: Sequence[RestorePoint], report: Mapping[str, Any], *, is_over: bool) -> list[str]:
    """What the operator reads while ``--cancel`` can still undo it."""
    lines = [f"! {warning}" for warning in report["warnings"]]
    if report["roles"]:
        lines.append(f"created the roles {listed(report['roles'])}")
    if is_over:
        return lines + _moments(found, "restored")
    lines += _moments(found, "going on with" if report["joined"] else "restoring")
    if report["replaced"]:
        lines.append(f"at its end this replaces {', '.join(report['replaced'])}")
    if report["dropped"]:
        lines.append(f"at its end this drops {', '.join(report['dropped'])}, which didn't exist then")
    return lines


def _moments(found: Sequence[RestorePoint], doing: str) -> list[str]:
    """A line for each moment that is read."""
    names: dict[str, list[str]] = {}
    for one in found:
        text = f"as of {moment_text(one.time_us)}, from backup {one.saved.backup.name}"
        if one.log is not None:
            text += " and the change log" + " up to its end" * one.log.is_latest
        names.setdefault(f"{text} ({one.note})" if one.note else text, []).extend(one.names)
    return [f"{doing} {listed(its)} {text}" for text, its in names.items()]


def _bars(cells: int, *columns: bars.ProgressColumn) -> bars.Progress:
    """On a terminal only: what isn't one gets the result, or one line of error."""
    shown = console(sys.stderr)
    return bars.Progress(
        bars.TextColumn("{task.description}", justify="right"),
        bars.BarColumn(cells),
        bars.TaskProgressColumn(),
        *columns,
        bars.TimeRemainingColumn(elapsed_when_finished=True),
        bars.TextColumn("{task.fields[words]}", markup=False),
        console=shown,
        disable=not shown.is_terminal,
        speed_estimate_period=SPEED_SECONDS,
    )


@contextmanager
def _stage_bars() -> Iterator[Progress]:
    """A bar of bytes for each stage."""
    with _bars(BAR_CELLS // 2, bars.DownloadColumn(binary_units=True)) as bar:
        task_of = cache(partial(bar.add_task, total=None, words=""))

        def show(stage: str, count: int, total: int | None = None, words: str = "") -> None:
            bar.update(task_of(stage), advance=count, total=total, words=words)

        yield show
