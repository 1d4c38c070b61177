"""The file in which a follower keeps the position of each table, as JSON.

The file is replaced as a whole, so a kill leaves the old one or the new one. Its lock is therefore a second file.
"""

from __future__ import annotations

import fcntl
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO

from msgspec import DecodeError, json

from ourodb.base import limits
from ourodb.base.secret import replace_file, sync_folder
from ourodb.connectors.following.sink import Batch, FollowProblem, Table


class PositionFile:
    """Without a path it keeps nothing."""

    def __init__(self, path: Path | None, sync: Callable[[], None] = lambda: None) -> None:
        """
        Args:
            sync: makes the rows durable that the positions stand for.
        """
        self._path = None if path is None else path.resolve()
        self._sync = sync
        self._lock: IO[bytes] | None = None
        self._positions: dict[str, str] = {}
        self._is_saved = True
        self._saved_s = 0.0

    def load(self, tables: Sequence[Table]) -> dict[Table, str]:
        """Lock the file, and read it. The positions of other tables stay in it."""
        path = self._path
        if path is not None:
            try:
                # Saving would replace a device or a pipe with a file.
                if path.exists() and not path.is_file():
                    raise FollowProblem(f"{path} is no plain file; name one that isn't there yet")
                self._lock = path.with_name(f"{path.name}.lock").open("ab")
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                text = path.read_bytes().strip() if path.exists() else b""
                self._positions = json.decode(text or b"{}", type=dict[str, str])
            except BlockingIOError:
                raise FollowProblem(
                    f"another ouro follow uses {path}; end it, or name another file"
                ) from None
            except OSError as error:
                raise FollowProblem(f"can't keep the position in {path}: {error.strerror}") from None
            except DecodeError, UnicodeDecodeError:
                raise FollowProblem(
                    f"{path} is no file of positions; name one that isn't there yet"
                ) from None
        return {table: self._positions.get(str(table), "") for table in tables}

    @property
    def followed(self) -> list[str]:
        """See ``Sink``."""
        return list(self._positions)

    def note(self, batches: Sequence[Batch]) -> None:
        """These have been delivered. Their positions are saved within a second, a connection's first one at once."""
        for batch in batches:
            if batch.position:
                self._positions[str(batch.table)] = batch.position
                self._is_saved = False
        is_due = time.monotonic() - self._saved_s >= limits.FOLLOW_SAVE_SECONDS
        if is_due or any(batch.is_first for batch in batches):
            self.save()

    def save(self) -> None:
        if self._path is None or self._is_saved:
            return
        self._sync()
        try:
            replace_file(self._path, json.encode(self._positions) + b"\n")
            sync_folder(self._path.parent)
        except OSError as error:
            raise FollowProblem(f"can't keep the position in {self._path}: {error.strerror}") from None
        self._is_saved, self._saved_s = True, time.monotonic()

    def close(self) -> None:
        if self._lock is not None:
            self._lock.close()
