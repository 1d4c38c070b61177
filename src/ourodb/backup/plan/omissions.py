"""Names what a restore from backups leaves out, although the operator may expect it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from ourodb.backup.contents import moments
from ourodb.backup.manifest import Backup
from ourodb.backup.plan.options import RestoreOptions
from ourodb.backup.targets.target import Target, number_of
from ourodb.cql.schema.names import qualified

Saved = Mapping[str, moments.SavedKeyspace]
"""The keyspaces that are restored whole, by their saved names."""


def omissions(options: RestoreOptions, target: Target, saved: Saved, at_us: int | None) -> list[str]:
    """Return the warnings of a restore."""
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
                f" backups; --backup {one.backup.name} without --at has the state of {moments.moment_text(one.at_us)}"
            )


def _without_tables(options: RestoreOptions, target: Target, saved: Saved) -> Iterator[str]:
    """A cancelled restore leaves an empty keyspace, which the next backup takes."""
    for name, one in saved.items():
        if one.keyspace.tables:
            continue
        text = f"keyspace {name} has no tables at that moment of backup {one.backup.name}"
        older = [each for each in reversed(target.names()) if number_of(each) <= number_of(one.backup.name)]
        for backup in target.each_backup(older):
            if tables := moments.contents_of(backup).get(name):
                names = ", ".join(sorted({qualified(name, table.name) for table in tables}))
                yield f"{text}; backup {backup.name} has {names}, which --table restores"
                break
        else:
            if not options.is_everything:
                yield text
