"""The checksums of a table: each row's hash is added to one of IMPORT_BUCKETS sums, by the hash of its key.

A row is hashed as the cluster stores it. The scales of clustering values don't count: a write doesn't change them.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final
from zlib import crc32

from mmh3 import mmh3_x64_128_uintdigest

from ourodb.base import limits
from ourodb.connectors.importing.encoded_rows import EncodedRows
from ourodb.connectors.importing.values import Converter
from ourodb.cql.wire.client_messages import Page

Sums = Counter[int]
"""By bucket: its rows times ``ROW``, plus their hashes."""
Entry = tuple[bytes, int]
"""A row's key and hash."""

ROW: Final = 1 << 112
_HASH_MASK: Final = (1 << 63) - 1
_length_at: Final = struct.Struct(">i").unpack_from


def source_entries(rows: EncodedRows) -> Iterator[Entry]:
    return _entries(rows.keys, rows.stored())


def page_entries(converter: Converter, page: Page) -> Iterator[Entry]:
    body, at, width = page.body, page.start, page.width
    ends = [at]
    for _ in range(page.rows * width):
        (length,) = _length_at(body, at)
        at += 4 + length if length > 0 else 4
        ends.append(at)
    starts, key_ends, row_ends = ends[:-1:width], ends[converter.key_length :: width], ends[width::width]
    keys = [body[start:end] for start, end in zip(starts, key_ends, strict=True)]
    if converter.has_spellings:
        keys = list(map(converter.identity, keys))
    return _entries(
        keys, [key + body[start:end] for key, start, end in zip(keys, key_ends, row_ends, strict=True)]
    )


def _entries(keys: list[bytes], rows: list[bytes]) -> Iterator[Entry]:
    return zip(keys, [one & _HASH_MASK for one in map(mmh3_x64_128_uintdigest, rows)], strict=True)


def bucket_of(key: bytes) -> int:
    return crc32(key) % limits.IMPORT_BUCKETS


def add(sums: Sums, entries: Iterable[Entry]) -> None:
    buckets = limits.IMPORT_BUCKETS
    for key, digest in entries:
        sums[crc32(key) % buckets] += ROW + digest


def total(sums: Sums) -> tuple[int, str]:
    """Return the rows and the checksum."""
    rows, hashes = divmod(sums.total(), ROW)
    return rows, f"{hashes % (1 << 64):016x}"
