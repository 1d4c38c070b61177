"""Deletes old backups from a target, and later the objects that no backup names.

A prune needs no lock. It may run beside a backup, a restore or another prune, and be killed at any step:

- It leaves the three newest whole backups, whatever clocks say.
- It leaves the *last copy* of each keyspace and table: a backup that has one which no newer whole backup has. A table
  that was created anew is another table; one that a restore put in its place stands for it. PostgreSQL's tables are
  known by their OIDs, which a rename, a rewrite and a restore keep.
- It touches only the objects of runs that are older than the newest backup. A run takes over no others than those of
  that backup and of later runs (``upload``).
- It first only notes an object as retired. A prune deletes it a day later, if no manifest has named it since. A run
  that took it over earlier has ended by then, and a restore of a deleted backup has had a day.

A damaged manifest may name any object of its own and earlier runs, so these stay as long as it does. It goes once
``verification`` has reported it and a newer backup is whole, or when a newer backup is too old. The missing manifest
of an encrypted backup counts as damaged.

The change log has rules of its own (``log.pruning``).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field

import msgspec

from ourodb.backup.contents.moments import contents_of
from ourodb.backup.contents.postgres_tables import tables_of
from ourodb.backup.log.bases import Base, base_of
from ourodb.backup.log.pruning import prune_log
from ourodb.backup.manifest import Backup
from ourodb.backup.targets.encryption import pseudonym
from ourodb.backup.targets.target import (
    BACKUPS,
    DAMAGED,
    NAME,
    OBJECTS,
    RETIRED,
    RUNS,
    Missing,
    Target,
    TargetError,
    in_order,
    lacking,
    manifest_path,
    mark_of,
    number_of,
    run_path,
    schema_path,
)
from ourodb.base.limits.backup import BACKUPS_KEPT_MIN, RETIRED_SECONDS
from ourodb.cql.schema.names import qualified
from ourodb.errors import StoreDamaged


@dataclass(slots=True)
class Pruned:
    """What a prune did.

    Attributes:
        removed: the names of the backups that it deleted.
        deleted_bytes: of the objects and the segments that it deleted.
        retired_bytes: of the objects that a later prune will delete.
        last_copies: the backups that are too old and stay, each with the keyspaces and tables that keep it; an
            outline names none.
    """

    kept: int = 0
    removed: list[str] = field(default_factory=list)
    deleted_bytes: int = 0
    retired_bytes: int = 0
    last_copies: dict[str, list[str]] = field(default_factory=dict)


@dataclass(slots=True)
class _Survey:
    """What a target's manifests say.

    Attributes:
        named: the objects of the backups that stay.
        newest: the number of the newest backup; 0 if there is none.
        unknown_to: the highest number of a damaged manifest that stays.
        bases: the other backups that stay, the newest first.
    """

    sizes: dict[str, int]
    marks: dict[str, int]
    kept: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    named: set[str] = field(default_factory=set)
    named_by_removed: set[str] = field(default_factory=set)
    newest: int = 0
    unknown_to: int = 0
    bases: list[Base] = field(default_factory=list)
    last_copies: dict[str, list[str]] = field(default_factory=dict)


def prune(
    target: Target,
    keep_s: int,
    clock_us: Callable[[], int],
    spared: Collection[str] = (),
    *,
    keeps_last: bool = True,
) -> Pruned:
    """Prune a target.

    Args:
        keep_s: backups that ended longer ago are deleted; 0: none is too old.
        spared: the names of backups that a restore reads.
        keeps_last: last copies stay.
    Raises:
        StoreError: the target fails, or a manifest has a newer format.
    """
    now_us = clock_us()
    notes = _notes(target)
    survey = _survey(
        target, now_us, now_us - keep_s * 1_000_000 if keep_s else 0, spared, keeps_last and keep_s > 0
    )
    unused = {path for path in survey.sizes if path not in survey.named and _is_settled(path, survey)}
    noted: set[str] = set()
    deleted: set[str] = set()
    for note, (at_us, paths) in notes.items():
        still = (paths & unused) - survey.named_by_removed
        if at_us + RETIRED_SECONDS * 1_000_000 <= now_us or not still:
            target.delete(*sorted(still), *sorted(survey.marks.keys() & map(mark_of, still)), note)
            deleted |= still
        elif still != paths:
            target.put(note, msgspec.json.encode(sorted(still)))
        noted |= still
    is_encrypted = target.is_for_encrypted()
    for name in survey.removed:
        if is_encrypted:
            # Else a kill between two deletions would look like a lost manifest. A full disk must not stop a prune.
            with suppress(TargetError):
                target.put(run_path(name), b"")
        target.delete(manifest_path(name), schema_path(name), mark_of(manifest_path(name)))
        if is_encrypted:
            target.delete(run_path(name))
    target.delete(*_strays(target, survey))
    if new := unused - noted:
        # The day begins now that the manifests are gone, however long this prune has taken.
        target.put(f"{RETIRED}/{clock_us()}.json", msgspec.json.encode(sorted(new)))
    deleted_bytes = sum(survey.sizes[path] for path in deleted)
    deleted_bytes += prune_log(target, survey.bases, now_us, spared, knows_all=not survey.unknown_to)
    retired_bytes = sum(survey.sizes[path] for path in unused - deleted)
    return Pruned(len(survey.kept), survey.removed, deleted_bytes, retired_bytes, survey.last_copies)


def prune_at_once(
    target: Target,
    keep_s: int,
    clock_us: Callable[[], int],
    spared: Collection[str] = (),
    *,
    keeps_last: bool = True,
) -> Pruned:
    """As ``prune``, without the day between retiring and deleting. A restore of a deleted backup then fails."""
    first = prune(target, keep_s, clock_us, spared, keeps_last=keeps_last)
    second = prune(target, 0, lambda: clock_us() + RETIRED_SECONDS * 1_000_000, spared)
    deleted_bytes = first.deleted_bytes + second.deleted_bytes
    return Pruned(
        second.kept, first.removed + second.removed, deleted_bytes, second.retired_bytes, first.last_copies
    )


def _survey(
    target: Target, now_us: int, oldest_us: int, spared: Collection[str], keeps_last: bool
) -> _Survey:
    """Decide which manifests stay, from the newest to the oldest, with one in memory at a time."""
    # In this order: a run writes its note, its objects and its manifest, and then deletes its note.
    lost, names, unchecked = target.lost(), target.names(), target.list(RUNS)
    survey = _Survey(target.list(OBJECTS), target.list(DAMAGED))
    whole, covered = 0, set[str]()
    has_expired, ended_us = False, now_us
    for name in reversed(in_order([*names, *lost])):
        try:
            backup = target.read(name)
        except StoreDamaged as error:
            if isinstance(error, Missing) and name not in lost:
                continue
            stays = name in spared or not (
                has_expired or (whole and mark_of(manifest_path(name)) in survey.marks)
            )
            survey.unknown_to = max(survey.unknown_to, number_of(name) if stays else 0)
        else:
            objects, is_checked = backup.objects, run_path(name) not in unchecked
            is_there = not lacking(backup, survey.sizes)
            # A backup from the future had a wrong clock. It is at least as old as the one after it.
            ended_us = backup.ended_us if backup.ended_us <= now_us else ended_us
            is_expired = whole >= BACKUPS_KEPT_MIN and ended_us < oldest_us
            is_void = not is_checked and not is_there and number_of(name) < survey.newest
            contents = coverage(backup) if keeps_last else {}
            lacked = {its for key, its in contents.items() if key not in covered and its not in covered}
            if is_expired and lacked and not is_void:
                survey.last_copies[name], is_expired = _names(backup, lacked), False
            stays = name in spared or not (is_expired or is_void)
            has_expired |= is_expired
            (survey.named if stays else survey.named_by_removed).update(objects)
            is_whole = is_checked and is_there and survey.marks.keys().isdisjoint(map(mark_of, objects))
            if is_checked:
                survey.newest = survey.newest or number_of(name)
            if is_whole:
                whole += 1
                covered.update(contents)
            if stays:
                survey.bases.append(base_of(backup, is_whole=is_whole))
        (survey.kept if stays else survey.removed).append(name)
    survey.removed.reverse()
    return survey


def coverage(backup: Backup) -> dict[str, str]:
    """As ``_contents``; of an encrypted backup, in pseudonyms."""
    return _contents(backup) if backup.encryption is None else backup.encryption.contents


def hidden_contents(backup: Backup) -> dict[str, str]:
    """The ``coverage`` of a backup that is to be encrypted. Its order says nothing of the names."""
    return dict(
        sorted((_hidden(backup, key), _hidden(backup, name)) for key, name in _contents(backup).items())
    )


def _hidden(backup: Backup, name: str) -> str:
    return pseudonym(backup.cut.cluster_id, "name", name)


def _names(backup: Backup, lacked: set[str]) -> list[str]:
    if backup.encryption is None:
        return sorted(lacked)
    return sorted({name for name in _contents(backup).values() if _hidden(backup, name) in lacked})


def _contents(backup: Backup) -> dict[str, str]:
    """The names of a backup's keyspaces and tables, each by what it stands for: all of that name, or one id."""
    contents = {}
    has_rows = any(copy.spans for copy in backup.cut.copies)
    for keyspace, tables in contents_of(backup).items() if has_rows else ():
        contents[keyspace] = keyspace
        for table in tables:
            name = qualified(keyspace, table.name)
            contents[name if table.restored_at_us else f"{name} {table.id}"] = name
    for (database, oid), name in tables_of(backup.cut).items():
        contents[f"postgres {database} {oid}"] = name
    return contents


def _is_settled(path: str, survey: _Survey) -> bool:
    """Whether only manifests can need an object: no run takes it over any more."""
    run = path.split("/")[1]
    return bool(NAME.fullmatch(run)) and survey.unknown_to < number_of(run) < survey.newest


def _strays(target: Target, survey: _Survey) -> list[str]:
    """What killed runs and prunes have left beside the manifests."""
    kept = set(survey.kept)
    return [
        path
        for path in target.list(BACKUPS)
        if NAME.fullmatch(name := path.split("/")[1].partition(".")[0])
        and name not in kept
        and number_of(name) < survey.newest
        and path.endswith((".cql", ".part"))
    ]


def _notes(target: Target) -> dict[str, tuple[int, set[str]]]:
    """The notes of retired objects by their paths: when each was written, and its objects."""
    notes = {}
    for path in target.list(RETIRED):
        at_us = path.removeprefix(f"{RETIRED}/").removesuffix(".json")
        if at_us.isdecimal():
            try:
                notes[path] = int(at_us), msgspec.json.decode(target.get(path), type=set[str])
            except Missing, msgspec.MsgspecError, UnicodeDecodeError:
                # Its objects are retired anew.
                notes[path] = int(at_us), set()
    return notes
