"""Decrypts all objects and segments that a restore of an encrypted backup needs, before it changes anything.

A reader refuses a damaged object, too. But by then a load has created keyspaces and roles, or a merge written rows.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence

from ourodb.backup.contents.files import holding, past_of, run_of
from ourodb.backup.manifest import File
from ourodb.backup.plan.log_end import LogEnd
from ourodb.backup.plan.options import Progress
from ourodb.backup.plan.search import RestorePoint
from ourodb.backup.targets.checksums import checked
from ourodb.backup.targets.encryption import Altered
from ourodb.backup.targets.target import Target
from ourodb.backup.targets.transfers import Meter, in_parallel
from ourodb.base.limits.backup import TARGET_FILES_AT_A_TIME
from ourodb.storage.records.keys import union


def precheck(target: Target, found: Sequence[RestorePoint], progress: Progress) -> None:
    """Raises StoreDamaged with the path of an object that is missing or has changed, or TargetError."""
    files = {file.object: file for one in found for file in _needed(one) if file.object}
    meter, total, shown = Meter(), sum(file.size for file in files.values()), 0

    def read(file: File) -> None:
        error = Altered(f"{target.address}/{file.object}", "doesn't match its checksum")
        deque(checked(file, meter.counted(target.content(file)), error), maxlen=0)

    def show() -> None:
        nonlocal shown
        before, shown = shown, meter.done
        progress("checking", shown - before, total)

    in_parallel(read, files.values(), TARGET_FILES_AT_A_TIME, meter.stop, show)
    for log in (one.log for one in found if one.log is not None):
        _check_log(log, progress)


def _check_log(log: LogEnd, progress: Progress) -> None:
    progress("checking the log", 0, sum(segment.size for segment in log.chain))
    log.replay.read(log.chain, lambda page: None, lambda segment: progress("checking the log", segment.size))


def _needed(one: RestorePoint) -> Iterator[File]:
    saved, keyspace = one.saved, one.choice.source
    tables = [saved.keyspace.tables[one.choice.saved_name(name)] for name in one.keyspace.tables]
    for copy in saved.backup.cut.copies if saved.backup.encryption else ():
        spans = [span for span in copy.spans if span.keyspace == keyspace]
        if runs := union(
            [run_of(table.incarnation, span.start, span.end) for table in tables for span in spans]
        ):
            yield from (file for file in copy.files if not file.family)
            yield from holding(copy.files, runs, past_of(saved.view, keyspace), saved.at_us)
