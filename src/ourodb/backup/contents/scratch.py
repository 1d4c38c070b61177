"""A scratch store, which sorts more of the change log than fits into memory. Nothing in it survives its process."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from rocksdict import BlockBasedOptions, DBCompactionStyle, Options, Rdict, WriteBatch, WriteOptions

from ourodb.base import limits
from ourodb.errors import StoreError

_LATEST_US: Final = (1 << 64) - 1


def newest_first(at_us: int) -> bytes:
    """The end of a name, by which the later of two timestamps sorts first."""
    return (_LATEST_US - at_us).to_bytes(8, "big")


def timestamp_in(name: bytes) -> int:
    """The inverse of ``newest_first``."""
    return _LATEST_US - int.from_bytes(name[-8:], "big")


class ScratchStore:
    """Names with values, in a folder that ``close`` deletes. Its methods raise StoreError if the disk fails."""

    def __init__(self, folder: Path, *, is_frugal: bool = False) -> None:
        """
        Args:
            is_frugal: it takes little memory, at the price of slow seeks.
        """
        self._folder = folder
        options = Options(raw_mode=True)
        options.set_write_buffer_size(
            limits.REPLAY_SORT_BUFFER_BYTES if is_frugal else limits.REPLAY_BUFFER_BYTES
        )
        if is_frugal:
            blocks = BlockBasedOptions()
            blocks.set_block_size(limits.REPLAY_SORT_BLOCK_BYTES)
            blocks.disable_cache()
            options.set_block_based_table_factory(blocks)
        options.set_compaction_style(DBCompactionStyle.universal())
        options.set_max_open_files(limits.READ_FILES_OPEN_MAX)
        self._unlogged = WriteOptions()
        self._unlogged.disable_wal = True  # type: ignore[method-assign, assignment]
        with self._sorting():
            self._db: Any = Rdict(str(folder), options)

    def close(self) -> None:
        # The engine flushes as it closes. That may fail on a full disk, and nobody needs these changes any more.
        with suppress(Exception):
            self._db.close()
        shutil.rmtree(self._folder, ignore_errors=True)

    def write(self, batch: WriteBatch) -> None:
        with self._sorting():
            self._db.write(batch, self._unlogged)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        with self._sorting():
            iterator = self._db.iter()
            iterator.seek(start)
            while iterator.valid() and (name := iterator.key()) < end:
                yield name, iterator.value()
                iterator.next()
            # An iterator that ends may have met an error instead of the end.
            iterator.status()

    @contextmanager
    def _sorting(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            # The engine's errors have no class of their own.
            raise StoreError(f"the change log can't be sorted in {self._folder}: {error}") from error
