"""Reads one data file of RocksDB, in the form that ``rocks_setup`` chooses.

The footer names the index and a list of further blocks, among them the file's properties and its deleted ranges. The
index has two levels. A reader keeps the upper one. The engine may delete the file at any time.

Source: RocksDB, table/format.h and table/block_based/block_based_table_builder.cc.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Final

from ourodb.base import limits
from ourodb.storage.engine.block_format import (
    SEAL_BYTES,
    TRAILER_BYTES,
    Handle,
    Index,
    block_at,
    entries_of,
    handle_at,
)

_FOOTER_BYTES: Final = 53
_XXH3: Final = 4
_FOOTER_END: Final = bytes.fromhex("05000000 f7cff485b741e288")
"""The format's version, and the magic number."""
_PROPERTIES: Final = {
    b"rocksdb.block.based.table.index.type": b"\x02\x00\x00\x00",
    b"rocksdb.comparator": b"leveldb.BytewiseComparator",
    b"rocksdb.index.key.is.user.key": b"\x01",
    b"rocksdb.index.value.is.delta.encoded": b"\x01",
    b"rocksdb.merge.operands": b"\x00",
}


class LastFile:
    """The one descriptor that a store's readers share. It holds a deleted file's space until it is closed."""

    __slots__ = ("_descriptor", "_path")

    def __init__(self) -> None:
        self._path = ""
        self._descriptor = -1

    def read(self, path: str, offset: int, size: int) -> bytes:
        if path != self._path:
            self.close()
            self._descriptor, self._path = os.open(path, os.O_RDONLY), path
        return os.pread(self._descriptor, size, offset)

    def close(self) -> None:
        if self._path:
            self._path = ""
            os.close(self._descriptor)


class FileReader:
    """Its reads raise ``OSError``, or ``ValueError`` if the file is damaged or has another form.

    Attributes:
        family: its name; None for an ingested file.
        deleted: the spans [start, end) that the file deletes.
    """

    __slots__ = ("_index", "_last_file", "_path", "_size", "deleted", "family")

    def __init__(self, path: str, size: int, last_file: LastFile) -> None:
        self._last_file = last_file
        self._path = path
        self._size = size
        footer = self._read(size - _FOOTER_BYTES, _FOOTER_BYTES)
        if not footer.endswith(_FOOTER_END) or footer[0] != _XXH3:
            raise ValueError("the file has another format")
        handle, at = handle_at(footer, 1)
        handles = dict(entries_of(self._block(handle)))
        properties = dict(self._entries(handles.get(b"rocksdb.properties")))
        if not _PROPERTIES.items() <= properties.items():
            raise ValueError("the file has other options")
        self.family = properties.get(b"rocksdb.column.family.name")
        deleted = self._entries(handles.get(b"rocksdb.range_del"))
        self.deleted = [(start[:-TRAILER_BYTES], end) for start, end in deleted]
        self._index = Index(self._block(handle_at(footer, at)[0]))

    def blocks(self, start: bytes, most_bytes: int = 0) -> Iterator[tuple[bytes, bytes]]:
        """Yield each block of rows with its bound, from the one that may have a key. The reads grow from a size."""
        data, data_at = b"", 0
        for upper_place in range(self._index.find(start), self._index.count):
            index = Index(self._block(self._index.entry(upper_place)[1]))
            for place in range(index.find(start), index.count):
                bound, (offset, size) = index.entry(place)
                if offset < data_at or offset + size + SEAL_BYTES > data_at + len(data):
                    data, data_at = self._read(offset, max(size + SEAL_BYTES, most_bytes)), offset
                    most_bytes = min(4 * len(data), limits.FILE_READ_BYTES_MAX)
                yield block_at(data, offset - data_at, size), bound

    def upper_fences(self, start: bytes, end: bytes) -> list[bytes]:
        """Return keys of the index's upper level between two keys, without a read.

        The engine often follows a full part of the lower level with a tiny one. These get no key of their own.
        """
        found: list[bytes] = []
        index_bytes = 0
        for place in range(self._index.find(start + b"\x00"), self._index.find(end)):
            bound, (_, size) = self._index.entry(place)
            index_bytes += size
            if index_bytes >= limits.SAMPLE_GROUP_BYTES_MIN:
                found.append(bound)
                index_bytes = 0
        return found

    def fences(self, start: bytes, end: bytes) -> list[bytes]:
        """Return the bounds of the blocks of rows between two keys."""
        found: list[bytes] = []
        for place in range(self._index.find(start), min(self._index.find(end) + 1, self._index.count)):
            found += Index(self._block(self._index.entry(place)[1])).bounds_between(start, end)
        return found

    def _entries(self, encoded_handle: bytes | None) -> list[tuple[bytes, bytes]]:
        return list(entries_of(self._block(handle_at(encoded_handle, 0)[0]))) if encoded_handle else []

    def _block(self, handle: Handle) -> bytes:
        offset, size = handle
        if offset + size > self._size:
            # The footer has no checksum.
            raise ValueError("a block lies outside its file")
        return block_at(self._read(offset, size + SEAL_BYTES), 0, size)

    def _read(self, offset: int, size: int) -> bytes:
        return self._last_file.read(self._path, offset, size)
