"""The loop over the entries of a data file's blocks. ``blocks.c`` does the same without objects for each."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from ourodb.base.ports import Pairs
from ourodb.storage.engine.block_format import TRAILER_BYTES, entries_of

_DELETION: Final = 0
_VALUE: Final = 1


def pairs_in(blocks: Iterator[bytes], start: bytes, end: bytes, with_deletions: bool, /) -> Pairs:
    """Yield the newest value of each key in [start, end). A deletion's is empty, if it is wanted.

    Raises:
        ValueError: a block is malformed, or has a kind of entry that no store writes.
    """
    last = None
    for block in blocks:
        for internal_key, value in entries_of(block):
            key = internal_key[:-TRAILER_BYTES]
            if len(internal_key) < TRAILER_BYTES or internal_key[len(key)] > _VALUE:
                raise ValueError("a block is malformed")
            if key >= end:
                return
            if key != last and key >= start and (with_deletions or internal_key[len(key)] != _DELETION):
                yield key, value
            last = key
