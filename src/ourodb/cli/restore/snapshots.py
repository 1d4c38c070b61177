"""Turns a snapshot into a node's data folder, or reads snapshots for a running cluster.

For a cluster, the command first verifies every file against its manifest. Several snapshots of one cluster are merged
as they are read. If their schemas differ, the newest one counts: rows of a table that was dropped or truncated in
between don't come back. Each range of a keyspace with leaders is read from the snapshot with its most recent replica
(``best_copies``).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from uuid import UUID

from rich.progress import (
    Progress,
)

from ourodb.backup import snapshot
from ourodb.backup.merge.sender import Sender, TableWork, sent_text
from ourodb.backup.plan.options import Asked, RestoreError
from ourodb.backup.plan.selection import Choice, choose
from ourodb.backup.snapshot import Manifest, SnapshotStore
from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cli.output import say_result
from ourodb.cli.restart import how_to_restart
from ourodb.cli.restore import best_copies
from ourodb.cli.restore.bar import progress
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.placement import Ring
from ourodb.config import expanded
from ourodb.cql.schema.model import Keyspace, Schema
from ourodb.cql.schema.names import qualified


def into_folder(path: str, data: str, *, as_json: bool = False) -> None:
    """Restore a snapshot into an empty data folder, and print how to start its node."""
    source, target = expanded(path), expanded(data)
    manifest = snapshot.read_manifest(source)
    total = manifest.size
    with progress() as bar:
        tasks = {what: bar.add_task(what, total=total, figures="") for what in ("checking", "copying")}
        snapshot.restore(source, target, lambda what, count: bar.advance(tasks[what], count))
        for task in tasks.values():
            bar.update(task, completed=total)
    start, remarks = how_to_restart(manifest.facts, target)
    report = {"name": manifest.name, "data": str(target), "bytes": total, "start": start}
    text = f"restored {manifest.name} into {target}; start it with:"
    say_result(report, text, f"    {start}", *remarks, as_json=as_json)


def into_cluster(asked: Asked) -> None:
    """Restore snapshots into a running cluster, and print the result."""
    sender = Sender(asked)
    with ExitStack() as open_stores, progress() as bar:
        sources = _open(asked.sources, bar, open_stores)
        newest = max(sources, key=lambda source: source.schema.epoch)
        saved = newest.schema.keyspaces
        choices = choose(asked, saved, "the snapshot")
        sender.warn_of_roles(newest.manifest.facts.get("roles", ()))
        sender.warnings += _dropped(asked, sources, saved, choices)
        chosen = {}
        work = []
        for choice in choices:
            chosen[choice.name] = choice.part_of(saved[choice.source])
            work += _plan(sources, choice, saved[choice.source], sender.warnings)
        report = sender.run(bar, chosen, work, partial(_is_of, sources))
    warnings = [f"! {warning}" for warning in report["warnings"]]
    say_result(report, *warnings, sent_text(asked, report), as_json=asked.as_json)


@dataclass(slots=True)
class _Source:
    """A snapshot that was checked."""

    path: Path
    manifest: Manifest
    schema: Schema
    store: SnapshotStore


def _open(folders: Sequence[str], bar: Progress, open_stores: ExitStack) -> list[_Source]:
    """Verify every file of every snapshot against its manifest, then open the snapshots."""
    paths = [expanded(path) for path in folders]
    manifests = [snapshot.read_manifest(path) for path in paths]
    first = manifests[0]
    for path, manifest in zip(paths, manifests, strict=True):
        if _cluster_of(manifest) != _cluster_of(first):
            raise RestoreError(
                f"{paths[0]} and {path} are snapshots of different clusters; restore one after the other"
            )
    task = bar.add_task("checking", total=sum(manifest.size for manifest in manifests), figures="")
    for path, manifest in zip(paths, manifests, strict=True):
        snapshot.verify(path, manifest, lambda what, count: bar.advance(task, count))
    files_open_max = limits.OPEN_DATA_FILES_MAX // len(paths)
    return [
        _Source(
            path,
            manifest,
            snapshot.read_schema(path),
            open_stores.enter_context(SnapshotStore(path, files_open_max)),
        )
        for path, manifest in zip(paths, manifests, strict=True)
    ]


def _dropped(
    asked: Asked, sources: Sequence[_Source], saved: Mapping[str, Keyspace], choices: Sequence[Choice]
) -> Iterator[str]:
    """Warn of the tables that only the older snapshots have."""
    whole = [choice.source for choice in choices if not choice.tables]
    for source in sources:
        names = [
            qualified(name, table)
            for name, keyspace in source.schema.keyspaces.items()
            if asked.is_everything or name in whole
            for table in keyspace.tables
            if name not in saved or table not in saved[name].tables
        ]
        if names:
            yield f"this leaves out {', '.join(names)} of {source.path}: the newest snapshot has no such table"


def _plan(
    sources: Sequence[_Source], choice: Choice, keyspace: Keyspace, warnings: list[str]
) -> list[TableWork]:
    """The chosen tables of a saved keyspace in the order of sending, each with the snapshots that have it."""
    _warn_of_gaps(sources, keyspace, warnings)
    made_us = max(source.manifest.created_us for source in sources)
    work = []
    for name, table in sorted(choice.part_of(keyspace).tables.items()):
        saved = keyspace.tables[choice.saved_name(name)]
        stores = []
        manifests = []
        for source in sources:
            older = source.schema.table(keyspace.name, saved.name)
            if older is not None and (older.id, older.incarnation) == (saved.id, saved.incarnation):
                stores.append((source.store, older.incarnation))
                manifests.append(source.manifest)
            elif older is not None:
                warnings.append(
                    f"rows of {qualified(keyspace.name, saved.name)} in {source.path} are left out: the table was"
                    " truncated or made anew since"
                )
        stretches = best_copies.stretches(keyspace.name, manifests) if keyspace.has_leaders else None
        work.append(TableWork(choice.name, table, partial(_scans, stores, stretches), made_us))
    return work


def _scans(
    stores: Sequence[tuple[SnapshotStore, int]], stretches: Sequence[best_copies.Stretch] | None, start: bytes
) -> list[Iterator[tuple[bytes, bytes]]]:
    """A table's records from a position on.

    Args:
        stores: each with the table's incarnation there.
        stretches: the store to read for each span of positions; None: read all stores.
    """
    if stretches is not None:
        return [best_copies.scan(stretches, stores, start)]
    return [store.scan(incarnation, start) for store, incarnation in stores]


def _warn_of_gaps(sources: Sequence[_Source], keyspace: Keyspace, warnings: list[str]) -> None:
    """Warn if the snapshots don't cover the keyspace: each has only its own node's rows."""
    if keyspace.has_leaders:
        missing_ranges, ranges = best_copies.missing(keyspace.name, [source.manifest for source in sources])
        if missing_ranges:
            warnings.append(
                f"{missing_ranges} of the {ranges} ranges of keyspace {keyspace.name} aren't in what is restored:"
                " they were on other nodes than those of which snapshots were given"
            )
        return
    members = [member for member in _members_of(sources) if member.tokens]
    if not members:
        return
    have = {str(source.manifest.facts.get("host_id")) for source in sources}
    nodes = {member.id for member in members if str(member.host_id) in have}
    placement = Ring(members).placement(keyspace.replication)
    missing = sum(one.share for one in placement.token_ranges() if not nodes.intersection(one.replicas.nodes))
    if missing > 0:
        count = "one node" if len(nodes) == 1 else f"{len(nodes)} nodes"
        warnings.append(
            f"{missing:.0%} of the rows of keyspace {keyspace.name} aren't in what is restored: they were on other"
            f" nodes of the ring of {len(members)} than the {count} of which snapshots were given"
        )


def _cluster_of(manifest: Manifest) -> object:
    return manifest.facts.get("cluster_id") or manifest.facts.get("cluster_name")


def _is_of(sources: Sequence[_Source], cluster: Mapping[str, Any]) -> bool:
    """Whether the snapshots were made in this very cluster."""
    facts = sources[0].manifest.facts
    known = facts.get("cluster_id")
    if known is None:
        return facts.get("host_id") in [member["host_id"] for member in cluster["members"]]
    return bool(known == cluster["cluster_id"])


def _members_of(sources: Sequence[_Source]) -> list[Member]:
    """The ring as the newest snapshot knew it; empty where it didn't say."""
    newest = max(sources, key=lambda source: source.manifest.created_us)
    return [
        Member(
            NodeId(number),
            UUID(one["host_id"]),
            ("", 0),
            ("", 0),
            one["data_center"],
            one["rack"],
            one["host"],
            tuple(one["tokens"]),
        )
        for number, one in enumerate(newest.manifest.facts.get("members", ()), 1)
    ]
