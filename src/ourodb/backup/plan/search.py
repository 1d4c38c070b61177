"""Finds, for each keyspace that a restore names, the backup and the moment to read.

Without ``--at`` that is the last moment that has what is named. So a table that was dropped comes back as it was just
before, or as the last backup with it has it. Only a name that the newest backup lacks makes the command read the older
manifests. After a change of keys, the search ends at the first backup that the operator's keys don't open.

PostgreSQL's keyspace goes on from its backup through the change log (``log_end``), unless a backup has the moment of
``--at``, or the operator names a backup and no moment. The log has no other keyspace, so these stay at that backup's
moment.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from math import inf
from typing import Any

from ourodb.backup.contents import moments
from ourodb.backup.contents.moments import moment_text
from ourodb.backup.log import forks
from ourodb.backup.log.bases import timeline_after
from ourodb.backup.manifest import FORCED, Backup
from ourodb.backup.plan import log_end
from ourodb.backup.plan.log_end import LogEnd
from ourodb.backup.plan.options import RestoreError, RestoreOptions
from ourodb.backup.plan.selection import NotThereError, Selection, choose
from ourodb.backup.targets.claims import claims_in
from ourodb.backup.targets.target import KeyNeeded, Target, manifest_path, number_of
from ourodb.cluster.metadata.history import kept_tables
from ourodb.cluster.metadata.restore_state import Follow
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, qualified
from ourodb.cql.types.civil import parse_timestamp
from ourodb.errors import InvalidRequest, StoreDamaged

MOMENT_US_MAX = 253_402_300_799_999_999
"""The end of the year 9999."""

Saved = Mapping[str, moments.SavedKeyspace]
"""The keyspaces that are restored whole, by their saved names."""


@dataclass(frozen=True, slots=True)
class RestorePoint:
    """What goes into one keyspace of the cluster, and where it is read.

    Attributes:
        note: tells the operator why this moment is read, if it is neither the newest nor the one that ``--at`` names.
        log: the segments of the change log that lead on from ``saved``.
        follow: how a standby goes on from there (``following``).
    """

    choice: Selection
    saved: moments.SavedKeyspace
    note: str = ""
    log: LogEnd | None = None
    follow: Follow | None = None

    @property
    def at_us(self) -> int:
        """The moment that is restored."""
        return self.saved.at_us if self.log is None else self.log.at_us

    @property
    def time_us(self) -> int:
        return self.saved.time_us if self.log is None else self.log.time_us

    @property
    def keyspace(self) -> Keyspace:
        """The chosen part, under the saved keyspace's name."""
        return self.choice.part_of(self.saved.keyspace)

    @property
    def names(self) -> list[str]:
        """What the operator calls it in the cluster: the keyspace, or its chosen tables."""
        return [qualified(self.choice.name, table) for table in self.choice.tables] or [self.choice.name]

    def report(self) -> dict[str, Any]:
        return {
            "from": self.choice.source,
            "backup": self.saved.backup.name,
            "at": moment_text(self.time_us),
            "at_us": self.at_us,
            **({} if self.log is None else {"segments": len(self.log.chain)}),
        }


def find(
    options: RestoreOptions,
    target: Target,
    warnings: list[str],
    newest: str | None = None,
    log_end_us: int | None = None,
) -> list[RestorePoint]:
    """Return what the options name.

    Args:
        newest: leave out the backups after this one.
        log_end_us: without ``--at``, take this for the end of the change log.
    Raises:
        RestoreError, OuroError: no backup has it.
    """
    at_us = None if options.at is None else parse_moment(options.at)
    is_search = options.backup is None and newest is None
    lost = {
        name: f"{target.address} lacks {manifest_path(name)}" for name in (target.lost() if is_search else ())
    }
    if lost and not target.names():
        raise RestoreError(f"{[*lost.values()][-1]}; put it back")
    names = _names(target, options.backup, newest)
    damaged: dict[str, str] = {}
    backups: list[Backup] = []
    unopened: list[str] = []
    claims = claims_in(target) if options.backup is None else []

    def newest_first() -> Iterator[Backup]:
        for backup in target.each_backup(reversed(names), damaged):
            if damaged and at_us is None:
                break
            if claims and forks.is_past_fork(claims, timeline_after(backup), backup.cut.moment_us):
                warnings.append(
                    f"this passes over backup {backup.name}: a former primary took it after a standby had taken its"
                    " place. --backup restores it"
                )
                continue
            if backup.is_outline:
                if not backups:
                    raise KeyNeeded(target, backup, has_older=backup.name != names[0])
                unopened.append(f"older backups weren't searched: {KeyNeeded(target, backup)}")
                break
            backups.append(backup)
            yield backup
        # An older one would be restored in its place.
        if damaged and (at_us is None or not backups):
            raise RestoreError(f"{next(iter(damaged.values()))}; name another backup with --backup")
        if not backups:
            raise _no_backup(target)

    unread = newest_first()
    what = f"backup {names[0]}" if options.backup is not None else target.address
    try:
        if at_us is None:
            found = [_last(choice, backups, unread) for choice in _choices(options, unread, what)]
            found = _to_log_end(options, target, found, log_end_us)
        else:
            time_us, at_us = at_us, moments.moment_named([*unread], at_us)
            found = _from_log(options, target, backups, time_us, at_us) or _as_of(
                options, backups, at_us, what
            )
            for one in found:
                moments.check_named_alike(one.saved, backups[0], time_us, at_us)
    except (RestoreError, InvalidRequest) as error:
        causes = [*lost.values(), *damaged.values(), *unopened]
        if causes := [cause for cause in causes if cause not in str(error)]:
            raise RestoreError("; ".join([str(error), *causes])) from error
        raise
    if is_search and target.identities is not None:
        _check_none_is_skipped(found, backups, lost | damaged, at_us)
    warnings += [*lost.values(), *damaged.values(), *unopened]
    warnings += [
        FORCED.format(one.choice.source, one.saved.backup.name)
        for one in found
        if one.choice.source in one.saved.backup.cut.forced
    ]
    whole = {one.choice.source: one.saved for one in found if not one.choice.tables}
    warnings += _omissions(options, target, whole, at_us)
    for one in found:
        if one.choice.source == POSTGRES_KEYSPACE and at_us is None and _may_replay(options):
            warnings += log_end.omissions(target, one.saved, one.log)
        if one.log is not None:
            warnings += log_end.lost_places(one.saved)
    if not found:
        raise RestoreError(f"backup {backups[0].name} has no keyspace; name another one with --backup")
    return found


def _check_none_is_skipped(
    found: Sequence[RestorePoint], backups: Sequence[Backup], unreadable: Mapping[str, str], at_us: int | None
) -> None:
    """Raises RestoreError if an older backup may stand in for an unreadable one. These come with their faults."""
    later = [number_of(one.name) for one in backups if at_us is not None and one.cut.moment_us >= at_us]
    earlier = [number_of(one.saved.backup.name) for one in found if one.saved.at_us != at_us]
    for name, fault in unreadable.items():
        if min(earlier, default=inf) < number_of(name) < min(later, default=inf):
            raise RestoreError(f"{fault}; put it back, or name another backup with --backup")


def newest_of(found: Sequence[RestorePoint]) -> moments.SavedKeyspace:
    """A keyspace of the newest backup that is read; that backup's roles count."""
    return max((one.saved for one in found), key=lambda saved: saved.backup.cut.moment_us)


def parse_moment(text: str) -> int:
    """Microseconds since the epoch of a timestamp as CQL writes it, which is in UTC unless it names a zone.

    Raises:
        RestoreError: it isn't one.
    """
    written = " ".join(text.split())
    at_ms = parse_timestamp(written)
    if at_ms is None or not 0 <= at_ms * 1_000 <= MOMENT_US_MAX:
        raise RestoreError(
            f"--at {text} is no moment; write it as '2026-12-18 10:00:00', which is UTC, or with a zone, as"
            " 2026-12-18T11:00:00.25+01:00"
        )
    fraction = re.search(r"\.\d{3}(\d{1,3})", written)
    return at_ms * 1_000 + (int(fraction[1].ljust(3, "0")) if fraction else 0)


def _names(target: Target, wanted: str | None, newest: str | None) -> list[str]:
    """The names of the backups to look at, the oldest first."""
    names = target.names()
    if not names:
        raise _no_backup(target)
    if wanted is None:
        return [name for name in names if newest is None or number_of(name) <= number_of(newest)]
    written = wanted.strip().lower()
    named = [name for name in names if written.lstrip("0") in (name.lstrip("0"), str(number_of(name)))]
    if not named:
        raise RestoreError(
            f"{target.address} has no backup {wanted}; its newest is {names[-1]}, and ouro backup list shows all"
        )
    return named[-1:]


def _no_backup(target: Target) -> RestoreError:
    return RestoreError(f"{target.address} has no complete backup; name the place that ouro backup wrote to")


def _choices(options: RestoreOptions, newest_first: Iterable[Backup], what: str) -> list[Selection]:
    """What the options name, by as few backups as it takes to know all their names."""
    known: dict[str, Keyspace] = {}
    failure = NotThereError()
    for backup in newest_first:
        view = decode_view(backup.cut.view)
        for name, keyspace in view.schema.keyspaces.items():
            if name not in backup.cut.without:
                kept = {table.name: table for table in kept_tables(view, name)}
                newer = known.get(name, keyspace).tables
                known[name] = replace(keyspace, tables={**kept, **keyspace.tables, **newer})
        try:
            return choose(options, known, what)
        except NotThereError as error:
            failure = error
    raise failure


def _last(choice: Selection, backups: Sequence[Backup], unread: Iterator[Backup]) -> RestorePoint:
    """A choice as of the last moment that has it.

    Args:
        backups: those that were read, the newest first; reading ``unread`` adds to them.
    """
    source, tables = choice.source, list(choice.tables.values())
    saved = moments.choose(backups, [source], None)[source]
    if any(table not in saved.keyspace.tables for table in tables):
        try:
            at_us = moments.last_with(backups, source, tables)
        except InvalidRequest:
            at_us = moments.last_with([*backups, *unread], source, tables)
        saved = moments.choose(backups, [source], at_us)[source]
    if saved.at_us == backups[0].cut.moment_us:
        return RestorePoint(choice, saved)
    last = "moment that a backup has of" if saved.at_us < saved.backup.cut.moment_us else "backup that has"
    return RestorePoint(choice, saved, f"the last {last} {'them' if len(tables) > 1 else 'it'}")


def _as_of(options: RestoreOptions, backups: Sequence[Backup], at_us: int, what: str) -> list[RestorePoint]:
    """What the options name as of a moment; ``backups`` has the newest first."""
    sources = [] if options.is_everything else [choice.source for choice in _choices(options, backups, what)]
    saved = moments.choose(backups, sources, at_us)
    keyspaces = {name: one.keyspace for name, one in saved.items()}
    time = moment_text(moments.timeline_of(backups[0]).time_of(at_us))
    note = f"the last before {time}: the ring has only the moments of its backups"
    return [
        RestorePoint(choice, saved[choice.source], "" if saved[choice.source].at_us == at_us else note)
        for choice in choose(options, keyspaces, f"as of {time}, {what}")
    ]


def _may_replay(options: RestoreOptions) -> bool:
    """A merge leaves PostgreSQL's keyspace out, so a fault in the log mustn't stop it.

    If the newest backup is damaged, only an older one and the log lead to the last commits. So a named backup goes on
    to a named moment.
    """
    is_backup_alone = options.backup is not None and options.at is None
    return not is_backup_alone and not options.merge and options.as_keyspace is None


def _to_log_end(
    options: RestoreOptions, target: Target, found: list[RestorePoint], pinned_us: int | None
) -> list[RestorePoint]:
    """Take PostgreSQL's keyspace on to the end of the change log, if one follows its backup."""
    saved = next((one.saved for one in found if one.choice.source == POSTGRES_KEYSPACE), None)
    log = log_end.latest(target, saved, pinned_us) if saved is not None and _may_replay(options) else None
    return found if log is None else _with_log(found, log, "")


def _from_log(
    options: RestoreOptions, target: Target, backups: Sequence[Backup], time_us: int, at_us: int
) -> list[RestorePoint]:
    """What the options name, if only the change log can have PostgreSQL's keyspace as of a time; else nothing."""
    saved = moments.last_before(backups, POSTGRES_KEYSPACE, at_us) if _may_replay(options) else None
    if saved is None:
        return []
    if not options.is_everything and all(
        choice.source != POSTGRES_KEYSPACE for choice in _choices(options, backups, target.address)
    ):
        return []
    try:
        has_log, log = log_end.at_time(target, saved, time_us)
    except (RestoreError, StoreDamaged) as error:
        # The log is pruned sooner than the backups, so the nearest moment may be that of a later backup.
        later = moments.first_after(backups, POSTGRES_KEYSPACE, at_us)
        hint = "" if later is None else f", and a later backup has --at '{moment_text(later.time_us)}'"
        raise RestoreError(f"{error}{hint}") from error
    if not has_log:
        return []
    found = _as_of(options, backups, saved.at_us, target.address)
    is_exact = log is not None and log.time_us == time_us
    return _with_log(found, log, "" if is_exact else f"the last moment before {moment_text(time_us)}")


def _with_log(found: Sequence[RestorePoint], log: LogEnd | None, note: str) -> list[RestorePoint]:
    return [
        replace(one, log=log, note=note)
        if one.choice.source == POSTGRES_KEYSPACE
        else replace(one, note=one.note or "the change log has no keyspaces of CQL")
        for one in found
    ]


def _omissions(options: RestoreOptions, target: Target, saved: Saved, at_us: int | None) -> list[str]:
    """Warn of what a restore leaves out, although the operator may expect it."""
    if not saved:
        return []
    read = {one.backup.name: one.backup for one in saved.values()}
    later = [] if at_us is None else list(_up_to(target, min(map(number_of, read)), at_us, saved))
    warnings = [*_without_tables(options, target, saved), *_too_new(options, later, saved)]
    if options.is_everything:
        warnings += [
            f"backup {backup.name} was taken without keyspace {name}"
            for backup in (*read.values(), *later)
            for name in backup.cut.without
            if name not in saved
        ]
    return list(dict.fromkeys(warnings))


def _up_to(target: Target, first: int, at_us: int, saved: Saved) -> Iterator[Backup]:
    """The backups from a number on, up to the first since a moment that leaves out none of the keyspaces."""
    for backup in target.each_backup(name for name in target.names() if number_of(name) >= first):
        if backup.is_outline:
            return
        yield backup
        if backup.cut.moment_us >= at_us and saved.keys().isdisjoint(backup.cut.without):
            return


def _too_new(options: RestoreOptions, later: Sequence[Backup], saved: Saved) -> Iterator[str]:
    """The ring doesn't record when a keyspace or a table was created, so those of the next backup may have existed."""
    for name, one in moments.choose(later[-1:], (), None).items() if later else ():
        if one.keyspace.has_leaders:
            continue
        if name in saved:
            tables = sorted(one.keyspace.tables.keys() - saved[name].keyspace.tables.keys())
            what = ", ".join(qualified(name, table) for table in tables)
        else:
            what = f"keyspace {name}" if options.is_everything else ""
        if what:
            yield (
                f"this leaves out {what}, which may have existed at that moment: the ring has only the moments of its"
                f" backups; --backup {one.backup.name} without --at has the state of {moment_text(one.time_us)}"
            )


def _without_tables(options: RestoreOptions, target: Target, saved: Saved) -> Iterator[str]:
    """A cancelled restore leaves an empty keyspace, which the next backup takes."""
    for name, one in saved.items():
        if one.keyspace.tables:
            continue
        text = f"keyspace {name} has no tables at that moment of backup {one.backup.name}"
        older = [each for each in reversed(target.names()) if number_of(each) <= number_of(one.backup.name)]
        for backup in target.each_backup(older):
            if not backup.is_outline and (tables := moments.contents_of(backup).get(name)):
                names = ", ".join(sorted({qualified(name, table.name) for table in tables}))
                yield f"{text}; backup {backup.name} has {names}, which --table restores"
                break
        else:
            if not options.is_everything:
                yield text
