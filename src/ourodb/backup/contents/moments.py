"""Chooses the backup from which a keyspace is restored as of a moment.

A backup has the past of its keyspaces with leaders: they are read as of any moment from the time since which all their
spans and their schema are known (``cluster.metadata.history``), up to the backup's own. The first backup after a moment
is tried first. A keyspace of the ring has only the moments of its backups, and is taken from the last one before.

A keyspace's history ends with it. So one that was dropped has only the moments of the backups before that, and a new
one of its name has none from before it was created.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property

from ourodb.backup.manifest import Backup
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.base.timeline import NO_STEPS, ClockStep, Timeline
from ourodb.base.timeline import moment_text as moment_text
from ourodb.cluster.metadata.history import kept_tables, keyspace_at, known_since_us
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.model import Keyspace, Table
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.errors import InvalidRequest


@dataclass(frozen=True, slots=True)
class SavedKeyspace:
    """Where one keyspace is restored from.

    Attributes:
        at_us: the moment that is read; on the ring that of the backup.
        keyspace: as it was then.
        view: the backup's.
    """

    backup: Backup
    at_us: int
    keyspace: Keyspace
    view: ClusterView

    @property
    def time_us(self) -> int:
        """The time of the moment that is read."""
        return self.view.timeline.time_of(self.at_us)


class _Opened:
    """A backup, whose view is decoded when it is first needed."""

    def __init__(self, backup: Backup) -> None:
        self.backup = backup
        self.moment_us = backup.cut.moment_us

    @cached_property
    def view(self) -> ClusterView:
        return decode_view(self.backup.cut.view)

    @cached_property
    def keyspaces(self) -> dict[str, Keyspace]:
        """The users' keyspaces whose rows it has. Its view may be a little later than its moment."""
        later = [
            name
            for name, one in self.view.histories.items()
            if max(one.created_us, one.lost_us) > self.moment_us
        ]
        return {
            name: keyspace
            for name, keyspace in self.view.schema.keyspaces.items()
            if not is_system_keyspace(name) and name not in self.backup.cut.without and name not in later
        }

    @cached_property
    def since_us(self) -> dict[str, int]:
        """The earliest moment of each keyspace; that of the backup if it has no other."""
        since: dict[str, int] = {}
        for name in self.keyspaces:
            known_us = known_since_us(self.view, name)
            since[name] = self.moment_us if known_us is None else known_us
        for span in (span for copy in self.backup.cut.copies for span in copy.spans):
            if span.keyspace in since:
                since[span.keyspace] = max(since[span.keyspace], span.since_us)
        return {name: min(since_us, self.moment_us) for name, since_us in since.items()}

    def has_leaders(self, name: str) -> bool:
        return name in self.keyspaces and self.keyspaces[name].has_leaders

    def choice(self, name: str, at_us: int) -> SavedKeyspace:
        """A keyspace as of one of its moments."""
        known_us = max(at_us, known_since_us(self.view, name) or 0)
        keyspace = keyspace_at(self.view, name, known_us) or self.keyspaces[name]
        return SavedKeyspace(self.backup, at_us, keyspace, self.view)


def choose(
    backups: Iterable[Backup], keyspaces: Collection[str], at_us: int | None
) -> dict[str, SavedKeyspace]:
    """Return where to restore each keyspace from, by name.

    Args:
        keyspaces: empty: all that the cluster had.
        at_us: None: the newest backup that has the keyspace.
    Raises:
        InvalidRequest: no backup has a keyspace at that moment; names the nearest moments that there are.
    """
    opened = _in_order(backups)
    if at_us is None:
        newest = {name: _last_having(opened, name) for name in keyspaces or opened[-1].keyspaces}
        return {name: one.choice(name, one.moment_us) for name, one in newest.items()}
    return {name: _at(opened, name, at_us) for name in keyspaces or _names_at(opened, at_us)}


def last_with(backups: Iterable[Backup], keyspace: str, tables: Collection[str]) -> int:
    """Return the last moment at which a backup has all these tables: just before a DROP, if one reaches that.

    Raises:
        InvalidRequest: there is none.
    """
    opened = _in_order(backups)
    _last_having(opened, keyspace)
    for one in reversed(opened):
        if keyspace not in one.keyspaces:
            continue
        history = one.view.histories.get(keyspace)
        versions = () if history is None else history.after(one.since_us[keyspace])
        ends = [
            version.until_us - 1
            for version in versions
            if version.until_us <= one.moment_us
            and any(gone.table in tables and not gone.is_truncated for gone in version.gone)
        ]
        for at_us in (one.moment_us, *reversed(ends)):
            had = one.choice(keyspace, at_us).keyspace.tables
            if all(name in had for name in tables):
                return at_us
    names = ", ".join(f"{keyspace}.{name}" for name in tables)
    raise InvalidRequest(f"no backup has {names}{' at one moment' if len(tables) > 1 else ''}")


def last_before(backups: Iterable[Backup], keyspace: str, at_us: int) -> SavedKeyspace | None:
    """Return a keyspace with leaders as of its last backup before a moment; None if a backup has that very moment."""
    having = [one for one in _in_order(backups) if one.has_leaders(keyspace)]
    if any(one.since_us[keyspace] <= at_us <= one.moment_us for one in having):
        return None
    before = next((one for one in reversed(having) if one.moment_us < at_us), None)
    return None if before is None else before.choice(keyspace, before.moment_us)


def first_after(backups: Iterable[Backup], keyspace: str, at_us: int) -> SavedKeyspace | None:
    """Return a keyspace with leaders as of the first moment after a given one that a backup has, if there is one."""
    later = [
        one for one in _in_order(backups) if one.has_leaders(keyspace) and one.since_us[keyspace] > at_us
    ]
    first = min(later, key=lambda one: one.since_us[keyspace], default=None)
    return None if first is None else first.choice(keyspace, first.since_us[keyspace])


def moments_of(backups: Iterable[Backup]) -> dict[str, dict[str, int]]:
    """By the name of a backup, the earliest time of each keyspace with leaders; the latest is the backup's own."""
    return {
        one.backup.name: {
            name: one.view.timeline.time_of(since_us)
            for name, since_us in one.since_us.items()
            if one.has_leaders(name)
        }
        for one in map(_Opened, backups)
    }


def contents_of(backup: Backup) -> dict[str, list[Table]]:
    """By keyspace, the tables that a backup has as of any of its moments. Raises StoreDamaged."""
    one = _Opened(backup)
    contents = {}
    for name, since_us in one.since_us.items():
        present = one.choice(name, one.moment_us).keyspace.tables.values()
        contents[name] = [*kept_tables(one.view, name, since_us), *present]
    return contents


def timeline_of(backup: Backup) -> Timeline:
    """The steps of the clocks up to a backup."""
    timeline = NO_STEPS if backup.is_outline else decode_view(backup.cut.view).timeline
    ahead_us = backup.cut.moment_us - backup.ended_us
    if not timeline.steps and ahead_us > limits.RESTORE_AHEAD_SECONDS_MAX * MICROS:
        # Releases before 0.6.0 recorded no steps, so any time may be one whose commits have later timestamps.
        return timeline.with_step(ClockStep(0))
    return timeline


def moment_named(backups: Sequence[Backup], time_us: int) -> int:
    """Return the moment that a time names. The newest backup knows the most steps of the clocks.

    Raises:
        InvalidRequest: a step has made the time ambiguous.
    """
    newest = _in_order(backups)[-1].backup
    found = timeline_of(newest).timestamp_of(time_us)
    if not isinstance(found, ClockStep):
        return found
    advice = "name another time" if found.is_resolved else "take a backup once `ouro clock` shows their end"
    raise InvalidRequest(
        f"by backup {newest.name}, {found.refusal}; {advice}, or name a backup with --backup"
    )


def check_named_alike(saved: SavedKeyspace, newest: Backup, time_us: int, moment_us: int) -> None:
    """Raises InvalidRequest if the cluster that took a backup gave a time another moment than the newest backup does.

    A restored cluster may take its original's target over, and knows nothing of the steps of that one's clocks.
    """
    backup = saved.backup
    if backup.cut.cluster_id == newest.cut.cluster_id or saved.at_us != moment_us:
        return
    if timeline_of(backup).timestamp_of(time_us) != moment_us:
        raise InvalidRequest(
            f"backup {backup.name} is of an earlier cluster, and a step of the clocks lies between the two; add"
            " --backup with the first backup after that time"
        )


def _in_order(backups: Iterable[Backup]) -> list[_Opened]:
    """Oldest first. The numbers tell that, whatever the clocks said."""
    opened = [_Opened(backup) for backup in sorted(backups, key=lambda one: (len(one.name), one.name))]
    if not opened:
        raise InvalidRequest("there is no complete backup; `ouro backup TARGET` takes one")
    return opened


def _text(opened: Sequence[_Opened], at_us: int) -> str:
    return moment_text(opened[-1].view.timeline.time_of(at_us))


def _last_having(opened: Sequence[_Opened], name: str) -> _Opened:
    found = next((one for one in reversed(opened) if name in one.keyspaces), None)
    if found is None:
        others = ", ".join(sorted(opened[-1].keyspaces)) or "none"
        raise InvalidRequest(f"no backup has the keyspace {name}; the newest has {others}")
    return found


def _names_at(opened: Sequence[_Opened], at_us: int) -> list[str]:
    """The keyspaces that the backups on either side of a moment show to have been there, or that may have been."""
    before = next((one for one in reversed(opened) if one.moment_us <= at_us), None)
    after = next((one for one in opened if one.moment_us >= at_us), None)
    names = dict.fromkeys(() if before is None else before.keyspaces)
    if after is not None:
        for name in after.keyspaces:
            history = after.view.histories.get(name)
            # On the ring only the backup before tells that a keyspace is newer.
            is_newer = before is not None if history is None else history.created_us > at_us
            if not is_newer:
                names[name] = None
    if not names:
        raise InvalidRequest(f"no backup has a keyspace as of {_text(opened, at_us)}; name a later moment")
    return list(names)


def _at(opened: Sequence[_Opened], name: str, at_us: int) -> SavedKeyspace:
    before = next((one for one in reversed(opened) if one.moment_us <= at_us and name in one.keyspaces), None)
    for one in opened:
        if one.moment_us >= at_us and one.has_leaders(name) and one.since_us[name] <= at_us:
            return one.choice(name, at_us)
        if one.moment_us >= at_us and before is not None and not before.has_leaders(name):
            break
    if before is not None and not before.has_leaders(name):
        return before.choice(name, before.moment_us)
    raise _no_such_moment(opened, name, at_us, before)


def _no_such_moment(
    opened: Sequence[_Opened], name: str, at_us: int, before: _Opened | None
) -> InvalidRequest:
    _last_having(opened, name)
    later = [one.since_us[name] for one in opened if one.moment_us > at_us and name in one.keyspaces]
    nearest = [] if before is None else [f"before it is {_text(opened, before.moment_us)}"]
    if later:
        nearest.append(f"after it is {_text(opened, min(later))}")
    text = f"no backup has the keyspace {name} as of {_text(opened, at_us)}; the nearest moment "
    text += ", and the nearest ".join(nearest)
    if at_us > opened[-1].moment_us:
        text += ". The cluster may still know that moment: take a backup now, and try again"
    return InvalidRequest(text)
