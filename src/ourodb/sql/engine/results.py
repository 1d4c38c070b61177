"""Keeps results until their clients have fetched all pages.

Each result is a file, so it outlives the process: killing the process to end one statement doesn't affect clients that
are paging through other results. If the disk refuses a result, it stays in memory, up to a bound, and statements may
fetch that much less meanwhile.

A file is ``u32 length | msgpack of Head | where each row ends, as u64 | rows``; a paging state is ``16 bytes name | u64
row``.
"""

from __future__ import annotations

import secrets
import struct
import threading
import time
from array import array
from collections.abc import Sequence
from contextlib import suppress
from io import BytesIO
from itertools import pairwise
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from ourodb.errors import InvalidRequest, Overloaded
from ourodb.query.sql_messages import Answer

RESULT_BYTES_MAX: Final = 64 << 20
RESULTS_BYTES_MAX: Final = 4 * RESULT_BYTES_MAX
"""All kept results together."""
KEPT_S: Final = 600

NAME_BYTES: Final = 16
_LENGTH: Final = struct.Struct("<I")
_END_BYTES: Final = 8


class Head(msgspec.Struct, array_like=True):
    """The metadata that all pages of a result share.

    Attributes:
        role: the role that ran the statement.
        columns, tables: as in ``Answer``.
    """

    role: str
    columns: Sequence[tuple[str, bytes]]
    tables: Sequence[tuple[str, str]]
    rows: int = 0

    def page(self, rows: Sequence[bytes], state: bytes = b"") -> Answer:
        """A page of this result; the last one has no paging state."""
        return Answer(columns=self.columns, rows=rows, state=state, tables=self.tables)


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Head).decode


class Rows:
    """Encoded rows, packed: millions of small ones would take many times their size."""

    def __init__(self) -> None:
        self.data = bytearray()
        self.ends = array("Q", [0])

    def __len__(self) -> int:
        return len(self.ends) - 1

    def add(self, rows: Sequence[bytes]) -> None:
        """Append rows. Raises InvalidRequest if the result exceeds RESULT_BYTES_MAX."""
        end = len(self.data)
        for row in rows:
            end += len(row)
            self.ends.append(end)
        if end + len(self.ends) * _END_BYTES > RESULT_BYTES_MAX:
            raise InvalidRequest(
                f"The result has more than {RESULT_BYTES_MAX >> 20} MiB: ask for less, or with LIMIT"
            )
        self.data += b"".join(rows)

    def between(self, start: int, end: int) -> list[bytes]:
        """Return the rows [start, end)."""
        return _cut(bytes(self.data[self.ends[start] : self.ends[end]]), self.ends[start : end + 1])


def _cut(data: bytes, ends: Sequence[int]) -> list[bytes]:
    first = ends[0]
    return [data[start - first : end - first] for start, end in pairwise(ends)]


class Results:
    """The kept results of one node."""

    def __init__(self, folder: Path | None, memory_bytes_max: int) -> None:
        """Open the folder, with the results of an earlier process.

        Args:
            folder: where the files go; None keeps all results in memory.
            memory_bytes_max: the limit for results in memory.
        """
        self._folder = folder
        self._memory_bytes_max = memory_bytes_max
        self._lock = threading.Lock()
        self._kept: dict[bytes, tuple[float, int]] = {}
        """By name, oldest first: when it was made, and its bytes."""
        self._unwritten: dict[bytes, bytes] = {}
        if self._folder is not None:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            found = [(file.stat(), file) for file in self._folder.iterdir()]
            for stat, file in sorted(found, key=lambda each: each[0].st_mtime):
                self._kept[bytes.fromhex(file.name)] = stat.st_mtime, stat.st_size

    @property
    def memory_bytes(self) -> int:
        """The size of the results that are kept in memory, after dropping expired ones."""
        with self._lock:
            self._make_room(0, 0)
            return sum(map(len, self._unwritten.values()))

    def first_page(self, head: Head, rows: Rows, page_rows: int) -> Answer:
        """Return a result's first page, and keep the rest until it expires or is evicted.

        Raises:
            Overloaded: neither the disk nor the memory has room for it.
        """
        if not 0 < page_rows <= len(rows):
            return head.page(rows.between(0, len(rows)))
        head.rows = len(rows)
        body = _encode(head)
        name = secrets.token_bytes(NAME_BYTES)
        self._keep(name, (_LENGTH.pack(len(body)), body, memoryview(rows.ends).cast("B"), rows.data))
        return head.page(rows.between(0, page_rows), _state(name, page_rows))

    def page(self, state: bytes, page_rows: int, role: str) -> Answer:
        """Return a later page; ``page_rows`` of 0 means all remaining rows.

        Raises:
            InvalidRequest: the result is no longer kept, or belongs to another role.
        """
        name, at = state[:NAME_BYTES], int.from_bytes(state[NAME_BYTES:], "big")
        try:
            with self._open(name) as file:
                head = _decode(file.read(_LENGTH.unpack(file.read(_LENGTH.size))[0]))
                if head.role != role or at > head.rows:
                    raise FileNotFoundError
                end = min(at + page_rows, head.rows) if page_rows > 0 else head.rows
                start = file.tell()
                file.seek(start + at * _END_BYTES)
                ends = array("Q", file.read((end - at + 1) * _END_BYTES))
                file.seek(start + (head.rows + 1) * _END_BYTES + ends[0])
                rows = _cut(file.read(ends[-1] - ends[0]), ends)
        except FileNotFoundError:
            raise InvalidRequest(
                "The rest of this result isn't kept any more: run the statement again"
            ) from None
        return head.page(rows, _state(name, end) if 0 < page_rows == len(rows) else b"")

    def _open(self, name: bytes) -> BinaryIO:
        kept = self._unwritten.get(name)
        if kept is not None:
            return BytesIO(kept)
        if self._folder is None or name not in self._kept:
            raise FileNotFoundError
        return (self._folder / name.hex()).open("rb")

    def _keep(self, name: bytes, parts: Sequence[bytes | bytearray | memoryview]) -> None:
        size, is_written = sum(map(len, parts)), self._write(name, parts)
        if not is_written and size > self._memory_bytes_max:
            raise Overloaded(
                "The node's disk takes no result, and this one is too large to be kept in memory for its pages"
                " (--joins-mb): make room on the disk, or ask for less"
            )
        with self._lock:
            self._make_room(size, 0 if is_written else size)
            if not is_written:
                self._unwritten[name] = b"".join(parts)
            self._kept[name] = time.time(), size

    def _write(self, name: bytes, parts: Sequence[bytes | bytearray | memoryview]) -> bool:
        """Returns whether the disk took it."""
        if self._folder is None:
            return False
        try:
            with (self._folder / name.hex()).open("wb") as file:
                file.writelines(parts)
        except OSError:
            self._remove_file(name)
            return False
        return True

    def _make_room(self, bytes_: int, memory_bytes: int) -> None:
        """Remove results whose time is over, and the oldest ones until so much more fits."""
        while self._kept:
            oldest, (made, _) = next(iter(self._kept.items()))
            is_full = bytes_ and bytes_ + sum(size for _, size in self._kept.values()) > RESULTS_BYTES_MAX
            if not is_full and made >= time.time() - KEPT_S:
                break
            self._remove(oldest)
        while memory_bytes + sum(map(len, self._unwritten.values())) > self._memory_bytes_max:
            self._remove(next(iter(self._unwritten)))

    def _remove(self, name: bytes) -> None:
        del self._kept[name]
        if self._unwritten.pop(name, None) is None:
            self._remove_file(name)

    def _remove_file(self, name: bytes) -> None:
        if self._folder is not None:
            # A disk that has failed deletes nothing either.
            with suppress(OSError):
                (self._folder / name.hex()).unlink()


def _state(name: bytes, row: int) -> bytes:
    return name + row.to_bytes(8, "big")
