"""The data files of large pieces (``pieces``): a loader writes them, and the node's engine ingests them.

A piece names its file, which lies in a folder of the node's. The node's own loader writes it there. Any other loader
uploads it in parts, in order; a part that doesn't continue the file is refused, so a restart leaves no hole.
"""

from __future__ import annotations

import os
import uuid
import zlib
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Final

import msgspec
from rocksdict import SstFileWriter

from ourodb.backup.contents.reader import SCRATCH
from ourodb.backup.load.pieces import FILE_NAME
from ourodb.backup.write_behind import WriteBehind
from ourodb.base import limits
from ourodb.errors import InvalidRequest, Overloaded, StoreError
from ourodb.storage.engine.rocks_setup import options_of_rows

FOLDER: Final = f"{SCRATCH}pieces"
"""In the folder of a node's jobs."""
ENDS_BYTES: Final = 2 << 20
"""These hold a file's first block, and its last one with its index and filter."""
SHRUNK_MAX: Final = 7 / 8
"""The engine keeps a compressed block only if it has less than this part of its size."""


class _Part(msgspec.Struct, array_like=True, frozen=True):
    name: Annotated[str, msgspec.Meta(pattern=FILE_NAME, min_length=1)]
    offset: int
    content: memoryview


class FileWriter:
    """Implements ``loading.PieceFile``. Its methods raise StoreError."""

    def __init__(self, folder: Path, sample: list[bytes]) -> None:
        """
        Args:
            sample: some of its records. If they don't shrink, it isn't compressed, which halves the time to write it.
        """
        some = b"".join(sample)[: limits.LOAD_BATCH_BYTES]
        shrinks = len(zlib.compress(some, 1)) < SHRUNK_MAX * len(some)
        self.name = uuid.uuid4().hex
        self._path = folder / self.name
        self._behind = WriteBehind(self._path)
        self._writer = SstFileWriter(options_of_rows(is_compressed=shrinks))
        with _writing_into(folder):
            folder.mkdir(0o700, parents=True, exist_ok=True)
            self._writer.open(str(self._path))

    def add(self, keys: list[bytes], records: list[bytes]) -> None:
        with _writing_into(self._path.parent):
            deque(map(self._writer.__setitem__, keys, records), maxlen=0)
            self._behind.wrote(sum(map(len, records)))

    def finish(self) -> None:
        with _writing_into(self._path.parent):
            self._writer.finish()


@contextmanager
def _writing_into(folder: Path) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        # The engine's errors have no class of their own.
        raise StoreError(f"restored rows can't be written into {folder}: {error}") from error


def warm(path: Path) -> None:
    """Read a file's ends, which the ingest reads. Its writer drops it from the page cache, and the loop would wait."""
    with path.open("rb") as file:
        file.read(ENDS_BYTES)
        file.seek(max(path.stat().st_size - ENDS_BYTES, 0))
        file.read()


def parts_of(path: Path) -> Iterator[bytes]:
    """The bodies that upload a file."""
    with path.open("rb") as file:
        while content := file.read(limits.LOAD_PIECE_BYTES):
            yield msgspec.msgpack.encode(_Part(path.name, file.tell() - len(content), memoryview(content)))


def append(folder: Path, body: bytes) -> None:
    """Write an uploaded part to the disk; this blocks.

    Raises:
        InvalidRequest, StoreError: it is no part, or the disk fails.
        Overloaded: it doesn't continue its file.
    """
    try:
        part = msgspec.msgpack.decode(body, type=_Part)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidRequest(f"this is no part of a restore's file: {error}") from error
    with _writing_into(folder):
        folder.mkdir(parents=True, exist_ok=True)
        with (folder / part.name).open("ab") as file:
            if file.tell() == part.offset:
                file.write(part.content)
                file.flush()
                # Else the ingest would wait for all of it, on the loop.
                os.fsync(file.fileno())
                return
    raise Overloaded("this node has lost the start of a restore's file")
