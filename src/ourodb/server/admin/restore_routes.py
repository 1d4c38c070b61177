"""The admin port's routes for restores from backups (``backup.load.messages``), and a node's own loader.

While a node misses rows of a restore that isn't relayed, it runs ``ouro restore-job`` beside itself. If that fails, the
node starts it again after a growing pause, and the operator sees its error; if the backup is damaged, it cancels the
restore. The job fetches files into a folder of the node's, which is deleted when the job ends. Files that
other loaders upload lie there too, until the node misses nothing.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated, Final, cast

import msgspec
import structlog

from ourodb.backup.contents.reader import SCRATCH
from ourodb.backup.jobs import Job
from ourodb.backup.load.messages import Begin, Begun, Roles
from ourodb.backup.load.piece_files import FOLDER, append
from ourodb.backup.load.pieces import decode_piece
from ourodb.backup.load.receiver import Restorer
from ourodb.backup.load.requests import begin, bring_roles
from ourodb.backup.targets.target import Target
from ourodb.base import limits
from ourodb.cluster.metadata.commands import RestoreSeen
from ourodb.cluster.metadata.restore_state import Restore
from ourodb.errors import Overloaded, StoreReadOnly
from ourodb.node.member import Member
from ourodb.server.net.admin import Reply, answered
from ourodb.storage.engine.rocks import RocksStore

log = structlog.get_logger()


CACHE: Final = "restore"
"""Folder in the data folder."""
REASON_LENGTH_MAX: Final = 1_000


class RestoreEnd(msgspec.Struct, frozen=True):
    restore: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] = 0
    reason: str = ""


class RestoreRoutes:
    """One node's side of restores from backups; the node must be a member."""

    def __init__(self, node: Member, admin: str, for_jobs: Mapping[str, str]) -> None:
        """
        Args:
            admin: HOST:PORT of the node's admin port, for other machines.
            for_jobs: how a job calls it.
        """
        self._node = node
        self._store = cast(RocksStore, node.ports.store)
        self._cache: Path = node.config.data_path.absolute() / CACHE
        self._request = {**for_jobs, "cache": str(self._cache)}
        self.receiver = Restorer(node, admin, self._follow)
        self._job: Job | None = None
        self._restore = 0
        """The restore that the last job was for."""
        self._pause_s = 0
        self._next_ms = 0
        """No job starts earlier."""
        self._has_uploads = False
        # What a job had fetched when the node was killed.
        clear(self._cache)

    def stop(self) -> None:
        self.receiver.stop()
        self._follow(None)

    async def begin(self, asked: Begin) -> Begun:
        # It refuses an address with a password, which the log would keep.
        Target(asked.target)
        return await answered(begin, self._node, asked)

    async def piece(self, body: bytes) -> Reply:
        piece = decode_piece(body)
        path = self._cache / FOLDER / piece.file
        ingest = partial(self._store.bulk.ingest, path)
        try:
            return {"written": await answered(partial(self.receiver.take, ingest=ingest), piece)}
        finally:
            if piece.file:
                with suppress(OSError):
                    await asyncio.to_thread(path.unlink)

    async def file(self, body: bytes) -> Reply:
        if self._node.view.restores.run is None:
            raise Overloaded("this node knows of no restore")
        if self._store.read_only is not None:
            raise StoreReadOnly(f"this node is read-only: {self._store.read_only}")
        try:
            await asyncio.to_thread(append, self._cache / FOLDER, body)
        finally:
            self._has_uploads = True
        return {}

    async def access(self, roles: Roles) -> Reply:
        return {"created": await answered(bring_roles, self._node, roles)}

    async def cancel(self, asked: RestoreEnd) -> Reply:
        reason = asked.reason[:REASON_LENGTH_MAX]
        return {"restore": await answered(self.receiver.cancel, asked.restore, reason)}

    async def seen(self, asked: RestoreEnd) -> Reply:
        last = self._node.view.restores.last
        if last is not None:
            await answered(self._node.metadata.submit_member, RestoreSeen(asked.restore))
        return {}

    def _follow(self, run: Restore | None) -> None:
        """Have a job run for this restore, and for no other."""
        if self._job is not None:
            if run is None or run.id != self._restore:
                self._job.stop()
        elif run is None and self._has_uploads:
            self._has_uploads = False
            asyncio.get_running_loop().run_in_executor(None, clear, self._cache)
        elif run is not None and not run.is_relayed:
            if run.id != self._restore:
                self._restore, self._pause_s, self._next_ms = run.id, 0, 0
            if self._node.peers.now_ms() >= self._next_ms:
                self._job = Job(["restore-job"], self._request, self._ended, gives_way=True)

    def _ended(self, job: Job) -> None:
        if job.error and self.receiver.work().tables:
            log.error("the loader of a restore has failed, and starts again", reason=job.error)
            self.receiver.error = job.error
            if job.progress.get("is_damage"):
                self.receiver.cancel(self._restore, job.error[:REASON_LENGTH_MAX], lambda outcome: None)
            self._pause_s = min(2 * self._pause_s or 1, limits.RESTORE_JOB_PAUSE_SECONDS_MAX)
        else:
            self._pause_s = 0
        self._next_ms = self._node.peers.now_ms() + 1000 * (self._pause_s or 1)
        asyncio.get_running_loop().run_in_executor(None, clear, self._cache).add_done_callback(self._cleaned)

    def _cleaned(self, deleting: object) -> None:
        self._job = None


def clear(cache: Path) -> None:
    """Delete what jobs have fetched, and the folder unless an operator keeps other files in it."""
    with suppress(OSError):
        for folder in cache.glob(f"{SCRATCH}*"):
            shutil.rmtree(folder, ignore_errors=True)
        cache.rmdir()
