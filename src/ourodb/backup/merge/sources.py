"""Gives a sender the tables of backups or of snapshots, and runs it."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from typing import Any

from ourodb.backup.contents import snapshots
from ourodb.backup.contents.reader import BackupReader
from ourodb.backup.merge.sender import Scans, Sender
from ourodb.backup.plan.options import RestoreError
from ourodb.backup.plan.search import RestorePoint, newest_of
from ourodb.backup.plan.selection import Selection, choose
from ourodb.backup.targets.target import Target
from ourodb.cluster.metadata.seat_rules import ONLY_WHOLE
from ourodb.config import expanded
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, qualified


def merge_backups(sender: Sender, target: Target, found: Sequence[RestorePoint]) -> dict[str, Any]:
    """Merge these keyspaces of a target, and return the report."""
    options, newest = sender.options, newest_of(found)
    found = [one for one in found if _can_merge(sender, one.choice, len(found))]
    sender.by_names = True
    sender.warn_of_roles(list(newest.view.access.roles))
    if options.at is None and options.backup is None and not any(one.note for one in found):
        sender.same_source = f"--backup {newest.backup.name} "
    with ExitStack() as stack:
        backups = {one.saved.backup.name: one.saved.backup for one in found}
        readers = {name: stack.enter_context(BackupReader(target, one)) for name, one in backups.items()}

        def scans(one: RestorePoint, table: Table, start: bytes) -> Scans:
            reader = readers[one.saved.backup.name]
            return [reader.chunks(one.choice.source, table, [(start, None)], one.saved.at_us)]

        for one in found:
            sender.add(one.choice, one.saved.keyspace, one.saved.at_us, partial(scans, one))
        report = sender.run(lambda status: status["cluster_id"] == str(newest.backup.cut.cluster_id))
    for one in found:
        report["keyspaces"][one.choice.name] |= one.report()
    return report


def merge_snapshots(sender: Sender) -> dict[str, Any]:
    """Merge the snapshots that the options name, and return the report."""
    options, warnings = sender.options, sender.warnings
    with ExitStack() as stack:
        copies = snapshots.open_all([expanded(text) for text in options.sources], sender.progress, stack)
        newest = max(copies, key=lambda copy: copy.schema.epoch)
        choices = choose(options, newest.schema.keyspaces, "the snapshot")
        choices = [choice for choice in choices if _can_merge(sender, choice, len(choices))]
        sender.warn_of_roles(newest.manifest.facts.get("roles", ()))
        whole = [choice.source for choice in choices if not choice.tables]
        for copy in copies:
            dropped = ", ".join(
                qualified(name, table)
                for name, keyspace in copy.schema.keyspaces.items()
                for table in keyspace.tables
                if (options.is_everything or name in whole) and newest.schema.table(name, table) is None
            )
            if dropped:
                warnings.append(
                    f"this leaves out {dropped} of {copy.path}: the newest snapshot has no such table"
                )
        manifests = [copy.manifest for copy in copies]
        made_us = max(manifest.created_us for manifest in manifests)
        incomplete = []
        for choice in choices:
            saved = newest.schema.keyspaces[choice.source]
            if gaps := list(snapshots.gaps(saved, manifests)):
                warnings += gaps
                incomplete.append(choice.name)
            sender.add(choice, saved, made_us, partial(snapshots.scans, copies, saved, warnings))
        return sender.run(partial(snapshots.is_of, manifests[0])) | {"incomplete": incomplete}


def _can_merge(sender: Sender, choice: Selection, choices: int) -> bool:
    """Leave out PostgreSQL's keyspace with a warning. Raises RestoreError if the operator can only have meant it."""
    if choice.source != POSTGRES_KEYSPACE:
        return True
    if choices == 1 or not sender.options.is_everything:
        raise RestoreError(ONLY_WHOLE)
    sender.warnings.append(f"this leaves out a keyspace: {ONLY_WHOLE}")
    return False
