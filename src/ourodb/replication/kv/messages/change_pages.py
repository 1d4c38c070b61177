"""The *pages* of a change scan: changes of PostgreSQL's keys, each with its timestamp.

A page is a run of cells (``protocol``), in pairs: timestamps (u64 each), and a ``packed`` piece. There is either one
timestamp for each key of the piece, or one for all of them. So a leader passes the pieces of its log on as they are,
and two pages joined are a page. The segments of the change log store pages, so this is a stored format.

Changes come in no order, and a key may come several times. The one with the greatest timestamp counts.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from typing import Final

from ourodb.replication.kv.messages.protocol import MOVED, OWN_SPACE, decode_cells, encode_cells
from ourodb.replication.ranges.replica.packing import packed, unpacked

KeyChange = tuple[int, bytes, bytes | None]
"""A timestamp, a key, and its value from then on: None for a deletion, or ``MOVED``."""

_TIME: Final = struct.Struct(">Q")


def page_of(changes: Iterable[KeyChange]) -> bytes:
    """The inverse of ``changes_in``."""
    times: list[bytes] = []
    cells: list[bytes | None] = []
    for at_us, key, value in changes:
        times.append(_TIME.pack(at_us))
        cells += (key, value)
    return encode_cells([b"".join(times), packed(encode_cells(cells))]) if times else b""


def page_of_piece(at_us: int, packed_piece: bytes) -> bytes:
    """Return the page in which all keys of a packed piece change at one time."""
    return encode_cells([_TIME.pack(at_us), packed_piece])


def changes_in(page: bytes) -> Iterator[KeyChange]:
    """Decode a page. Raises ``ValueError`` if its cells don't fit together."""
    parts = decode_cells(page)
    for head, piece in zip(parts[::2], parts[1::2], strict=True):
        if not head or not piece or len(head) % _TIME.size:
            raise ValueError("a page of changes is damaged")
        cells = decode_cells(unpacked(piece, 0))
        times: list[int] = [at_us for (at_us,) in _TIME.iter_unpack(head)]
        if len(times) == 1:
            times *= len(cells) // 2
        for at_us, key, value in zip(times, cells[::2], cells[1::2], strict=True):
            yield at_us, key or b"", value


def cleared_prefix(key: bytes, value: bytes | None) -> bytes | None:
    """Return the prefix of the dropped or abandoned spaces whose rows this change says were cleared; else None.

    A clearing leaves no tombstones, so a reader must itself drop each key with that prefix and an earlier timestamp.
    The prefix is a space, or shorter for a whole database.
    """
    if value == MOVED and len(key) > len(OWN_SPACE) and key.startswith(OWN_SPACE):
        return key[len(OWN_SPACE) :]
    return None
