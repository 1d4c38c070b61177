"""The routes of the admin port that make, list and delete a node's snapshots (``snapshot``)."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from ourodb import __version__
from ourodb.backup.jobs import Job
from ourodb.backup.range_replicas import ranges_held, settle
from ourodb.backup.snapshot import MANIFEST, PARTIAL, SCHEMA, STORE, check_name, discard, read_manifest, seal
from ourodb.backup.taking.checkpoints import copy_store
from ourodb.cql.schema.describe import schema_text
from ourodb.cql.schema.snapshot import encode_schema
from ourodb.errors import InvalidRequest, StoreError
from ourodb.node.member import Member
from ourodb.server.admin import bodies
from ourodb.server.net.admin import answered
from ourodb.storage.engine.rocks import RocksStore

SNAPSHOTS: Final = "snapshots"
"""Folder in the data folder."""

WRITE_OUT_STEP_S: Final = 0.005
"""How often a snapshot polls whether RocksDB has flushed its memtables."""


class SnapshotRoutes:
    """A member's snapshots."""

    def __init__(self, node: Member, store: RocksStore, secret_file: str, options: dict[str, str]) -> None:
        """
        Args:
            secret_file: the absolute path of the node's secret, for manifests; empty if it was given as text.
            options: those that the operator has chosen, for manifests.
        """
        self._node = node
        self._store = store
        self._secret_file = secret_file
        self._options = options
        self._folder = node.config.data_path / SNAPSHOTS
        self._sealing: set[str] = set()
        """Names of snapshots that are being made, or deleted."""
        for left in self._folder.glob(PARTIAL.format("*")):
            # It was being made, or deleted, when the node was killed.
            shutil.rmtree(left, ignore_errors=True)

    async def take(self, asked: bodies.Snapshot) -> dict[str, Any]:
        """Copy the store as it is now, and seal the copy on a thread while requests go on."""
        name = check_name(asked.name)
        final = self._folder / name
        partial = final.with_name(PARTIAL.format(name))
        with self._reserved(name):
            if final.exists():
                raise InvalidRequest(f"there is a snapshot {name} already: {final}")
            try:
                for _ in self._store.write_out():
                    await asyncio.sleep(WRITE_OUT_STEP_S)
                leaderless = await answered(settle, self._node)
                facts, created_us = self._fill(partial), self._node.ports.clock.wall_us()
                await _check_blocks(name, partial.absolute() / STORE)
                manifest = await asyncio.get_running_loop().run_in_executor(
                    None, seal, partial, final, name, created_us, facts
                )
            except Exception as error:
                shutil.rmtree(partial, ignore_errors=True)
                if isinstance(error, OSError):
                    raise StoreError(f"the snapshot {name} can't be made: {error}") from error
                raise
        files, size = len(manifest.files), manifest.size
        made = {"name": name, "path": str(final.resolve()), "files": files, "bytes": size}
        if leaderless:
            warning = (
                f"ranges of keyspace {', '.join(leaderless)} have no leader now (ouro ranges shows them), or wait for"
                " a range without one: what they took last may be missing; make another snapshot once all have one"
            )
            made["warnings"] = [warning]
        return made

    def _fill(self, partial: Path) -> dict[str, Any]:
        """Copy the store and the schema into a new folder, and return the manifest's other fields."""
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir(parents=True)
        copy_store(self._store, partial / STORE)
        node = self._node
        view = node.view
        (partial / SCHEMA).write_bytes(encode_schema(view.schema))
        info, _ = node.infos()
        (partial / "schema.cql").write_text(schema_text(view.schema), encoding="utf-8")
        return {
            "version": __version__,
            "cluster_name": view.cluster_name,
            "cluster_id": str(view.cluster_id),
            "host_id": str(node.identity.host_id),
            "tokens": list(info.tokens),
            "members": [
                {
                    "host_id": str(member.host_id),
                    "data_center": member.data_center,
                    "rack": member.rack,
                    "host": member.host,
                    "tokens": list(member.tokens),
                }
                for member in view.members.values()
            ],
            "roles": sorted(view.access.roles),
            "schema_epoch": view.schema.epoch,
            "ranges": ranges_held(node),
            "options": self._options,
            "secret_file": self._secret_file,
        }

    def report(self) -> dict[str, Any]:
        """List the finished snapshots; one with an unreadable manifest has only ``name`` and ``error``."""
        found: list[dict[str, Any]] = []
        for path in sorted(self._folder.glob(f"[!.]*/{MANIFEST}")):
            try:
                manifest = read_manifest(path.parent)
            except StoreError as error:
                found.append({"name": path.parent.name, "error": str(error)})
                continue
            found.append({"name": manifest.name, "created_us": manifest.created_us, "bytes": manifest.size})
        return {"snapshots": found}

    async def delete(self, asked: bodies.Snapshot) -> dict[str, Any]:
        """Delete a snapshot; ``deleted`` says whether it existed."""
        name = check_name(asked.name)
        with self._reserved(name):
            deleted = await asyncio.get_running_loop().run_in_executor(None, discard, self._folder / name)
        return {"name": name, "deleted": deleted}

    @contextmanager
    def _reserved(self, name: str) -> Iterator[None]:
        """Refuse other requests for this snapshot meanwhile."""
        if name in self._sealing:
            raise InvalidRequest(f"a snapshot {name} is being made, or deleted")
        self._sealing.add(name)
        try:
            yield
        finally:
            self._sealing.discard(name)


async def _check_blocks(name: str, store: Path) -> None:
    """Raises StoreError unless the engine can read all of a copy. It holds the GIL meanwhile, so a job does that."""
    ended = asyncio.Event()
    job = Job(["snapshot-check", str(store)], {}, lambda job: ended.set(), nice=0)
    try:
        await ended.wait()
    finally:
        job.stop()
    if job.error:
        raise StoreError(
            f"the snapshot {name} can't be made: {job.error}; ouro backup takes the rows from other replicas"
        )
