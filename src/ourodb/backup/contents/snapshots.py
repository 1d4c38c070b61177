"""Reads the snapshots of one cluster's nodes as the copies of one backup.

If their schemas differ, the newest one counts: rows of a table that was dropped or truncated in between don't come
back. On the ring all of every copy is read, since a node may have rows that it has yet to hand over. With leaders each
range is read from one copy (``backup.taking.replica_selection``).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from typing import Any
from uuid import UUID

from ourodb.backup import snapshot
from ourodb.backup.contents.files import run_of
from ourodb.backup.contents.merging import Chunk, chunks_of
from ourodb.backup.plan.options import Progress, RestoreError
from ourodb.backup.snapshot import Manifest
from ourodb.backup.stores import ReadOnlyStore
from ourodb.backup.taking.replica_selection import holders, most_recent
from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.placement import Ring
from ourodb.cql.schema.model import Keyspace, Schema, Table
from ourodb.cql.schema.names import qualified
from ourodb.storage.spans import without
from ourodb.storage.tokens import PositionRange


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A snapshot that was verified, open for reading."""

    path: Path
    manifest: Manifest
    schema: Schema
    store: ReadOnlyStore


def open_all(paths: Sequence[Path], progress: Progress, stack: ExitStack) -> list[Snapshot]:
    """Verify every file of every snapshot against its manifest, and open the snapshots."""
    manifests = [snapshot.read_manifest(path) for path in paths]
    for path, manifest in zip(paths, manifests, strict=True):
        if _cluster_of(manifest) != _cluster_of(manifests[0]):
            raise RestoreError(
                f"{paths[0]} and {path} are snapshots of different clusters; restore one after the other"
            )
    progress("checking", 0, sum(manifest.size for manifest in manifests))
    opened = []
    for path, manifest in zip(paths, manifests, strict=True):
        snapshot.verify(path, manifest, progress)
        store = stack.enter_context(snapshot.open_snapshot(path, limits.OPEN_DATA_FILES_MAX // len(paths)))
        opened.append(Snapshot(path, manifest, snapshot.read_schema(path), store))
    return opened


def scans(
    snapshots: Sequence[Snapshot], keyspace: Keyspace, warnings: list[str], table: Table, start: bytes
) -> list[Iterator[Chunk]]:
    """A table's records from a position on, of each replica that is to be merged."""
    copies = []
    for one in snapshots:
        older = one.schema.table(keyspace.name, table.name)
        if older is not None and (older.id, older.incarnation) == (table.id, table.incarnation):
            copies.append(one)
        elif older is not None:
            warnings.append(
                f"rows of {qualified(keyspace.name, table.name)} in {one.path} are left out: the table was truncated"
                " or made anew since"
            )
    best = best_copies(keyspace.name, [one.manifest for one in copies]) if keyspace.has_leaders else None
    if best is None:
        return [chunks_of(one.store, run_of(table.incarnation, start, None)) for one in copies]
    parts = (
        chunks_of(copies[index].store, run_of(table.incarnation, max(first, start), end))
        for (first, end), index in best.items()
        if end is None or start < end
    )
    return [chain.from_iterable(parts)]


def best_copies(keyspace: str, manifests: Sequence[Manifest]) -> dict[PositionRange, int] | None:
    """By span, the index of the snapshot to read; None if a snapshot doesn't record its log indexes."""
    if any(manifest.facts.get("ranges") is None for manifest in manifests):
        return None
    held = [
        (*span, (range_, index))
        for index, manifest in enumerate(manifests)
        for span, range_ in _ranges(keyspace, manifest)
        if range_["applied"] is not None
    ]
    return {(start, end): most_recent(replicas) for start, end, replicas in holders(held) if replicas}


def gaps(keyspace: Keyspace, manifests: Sequence[Manifest]) -> Iterator[str]:
    """Warn if the snapshots don't cover a keyspace: each has only its own node's rows."""
    newest = max(manifests, key=lambda manifest: manifest.created_us)
    what = f"of keyspace {keyspace.name} aren't in what is restored: they were on other nodes"
    if keyspace.has_leaders:
        best, spans = best_copies(keyspace.name, manifests), dict(_ranges(keyspace.name, newest))
        if best is not None and (lacking := [span for span in spans if without([span], list(best))]):
            yield f"{len(lacking)} of the {len(spans)} ranges {what} than those of which snapshots were given"
    elif members := [member for member in _members(newest) if member.tokens]:
        have = {str(manifest.facts.get("host_id")) for manifest in manifests}
        nodes = {member.id for member in members if str(member.host_id) in have}
        ranges = Ring(members).placement(keyspace.replication).token_ranges()
        if missing := sum(one.share for one in ranges if nodes.isdisjoint(one.replicas.nodes)):
            count = "one node" if len(nodes) == 1 else f"{len(nodes)} nodes"
            yield (
                f"{missing:.0%} of the rows {what} of the ring of {len(members)} than the {count} of which snapshots"
                " were given"
            )


def is_of(manifest: Manifest, status: Mapping[str, Any]) -> bool:
    """Whether a snapshot was made in the cluster with this status report."""
    if manifest.facts.get("cluster_id") is None:
        return manifest.facts.get("host_id") in [member["host_id"] for member in status["members"]]
    return bool(manifest.facts["cluster_id"] == status["cluster_id"])


def _cluster_of(manifest: Manifest) -> object:
    return manifest.facts.get("cluster_id") or manifest.facts.get("cluster_name")


def _ranges(keyspace: str, manifest: Manifest) -> Iterator[tuple[PositionRange, dict[str, Any]]]:
    """The positions of each range of a keyspace, and what the manifest says of it."""
    for one in manifest.facts.get("ranges") or ():
        if one["keyspace"] == keyspace:
            end = None if one["end"] is None else bytes.fromhex(one["end"])
            yield (bytes.fromhex(one["start"]), end), one


def _members(manifest: Manifest) -> Iterator[Member]:
    """The ring as a snapshot knew it, without addresses; empty if it doesn't say."""
    for number, one in enumerate(manifest.facts.get("members", ()), 1):
        location = one["data_center"], one["rack"], one["host"]
        yield Member(NodeId(number), UUID(one["host_id"]), ("", 0), ("", 0), *location, tuple(one["tokens"]))
