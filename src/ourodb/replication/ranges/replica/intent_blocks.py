"""Stores flushed intents in *blocks*: up to a thousand neighbouring keys of one transaction as one entry of the store.

A *layer* is a map from keys to cells, kept as blocks that don't overlap. Each lies under the position of its last key,
so one seek finds the only block that may have a key.

Where one block ends is each node's own affair. A split may fall inside a block, so that two ranges share it. A retry
may be cut differently from its first copy, and a restart or a fetch applies old entries to newer blocks. So a log entry
never names a stored block. It only says "these keys now have these cells" or "these keys are gone", and the layer
rewrites the blocks that have such keys. Usually there are none, or there is one with the same bytes.

block: ``u32 keys | u32 the size of the piece | u8 some cell isn't empty | u16, u16 the lengths of the first and the
last key | these two keys | the packed piece``
"""

from __future__ import annotations

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Store, Write
from ourodb.replication.ranges.replica.packing import packed, unpacked
from ourodb.storage.engine.families import LOG
from ourodb.storage.engine.reserve import apply_with_reserve
from ourodb.storage.records.key_values import is_of_chunk
from ourodb.storage.records.pieces import cut_piece, decode_cells, encode_piece, position_of, positions_in

LAST: Final = b"\xff"
"""Follows every position."""

Span = tuple[bytes, bytes]
"""The positions [start, end)."""

_HEAD: Final = struct.Struct(">II?HH")
_HEAD_BYTES: Final[int] = _HEAD.size


class Block:
    """An encoded block. It unpacks its piece only to look between its first and its last key.

    Attributes:
        count, size: its keys, and the bytes of its unpacked piece.
        has_value: some cell is neither null nor empty.
        first, last: the positions of its first and its last key.
    """

    def __init__(self, data: bytes) -> None:
        count, size, has_value, first_bytes, last_bytes = _HEAD.unpack_from(data)
        self.data = data
        self.count: int = count
        self.size: int = size
        self.has_value: bool = has_value
        self._piece_at: int = _HEAD_BYTES + first_bytes + last_bytes
        self.first_key = data[_HEAD_BYTES : _HEAD_BYTES + first_bytes]
        self.first = position_of(self.first_key)
        self.last = position_of(data[_HEAD_BYTES + first_bytes : self._piece_at])
        self._piece = b""
        self._sought, self._offset, self._found = b"", 0, self.first
        """The position of the last ``_seek``, and the offset and the position of the pair that it has found."""

    def piece(self) -> bytes:
        if not self._piece:
            self._piece = unpacked(self.data, self._piece_at)
        return self._piece

    def positions(self) -> list[bytes]:
        return positions_in(self.piece(), b"", b"")

    def _seek(self, position: bytes) -> int:
        """Return the offset of the first pair at or after a position. Ascending calls pass the piece only once."""
        if position < self._sought:
            self._offset, self._found = 0, self.first
        self._sought = position
        if position > self.last:
            self._offset, self._found = self.size, LAST
        elif position > self._found:
            piece = self.piece()
            self._offset = cut_piece(piece, self.count, self.size, position, self._offset)[0]
            self._found = position_of(_cell_at(piece, self._offset))
        return self._offset

    def first_from(self, position: bytes) -> bytes:
        """Return the first of the block's positions at or after this one; ``LAST`` if there is none."""
        self._seek(position)
        return self._found

    def cell_at(self, position: bytes) -> bytes:
        """Return the cell of the key at a position; empty if it is null, or if the block lacks that key."""
        at = self._seek(position)
        if self._found != position:
            return b""
        piece = self.piece()
        return _cell_at(piece, at + 4 + _length_at(piece, at))

    def among(self, spans: Sequence[Span]) -> Block | None:
        """Return the block's keys within some ascending spans, as a block; None if there are none."""
        offsets = [(self._seek(start), self._seek(end)) for start, end in spans]
        size = sum([end - start for start, end in offsets])
        if size == self.size:
            return self
        if not size:
            return None
        piece = b"".join([self.piece()[start:end] for start, end in offsets])
        return block_of(piece, len(decode_cells(piece)) // 2)

    def within(self, start: bytes, end: bytes | None) -> Block | None:
        return self.among([(start, end or LAST)])

    def without(self, positions: list[bytes]) -> Block | None:
        """Return the block without the keys at some ascending positions; None if no key is left."""
        kept: list[bytes] = []
        piece, start = self.piece(), 0
        for position in positions:
            at = self._seek(position)
            if self._found == position:
                kept.append(piece[start:at])
                start = self._seek(position + b"\0")
        if not kept:
            return self
        count = self.count - len(kept)
        return block_of(b"".join([*kept, piece[start:]]), count) if count else None


def _length_at(piece: bytes, at: int) -> int:
    """Return the length of the cell at an offset; 0 for null."""
    return (
        0 if piece[at] & 0x80 else piece[at] << 24 | piece[at + 1] << 16 | piece[at + 2] << 8 | piece[at + 3]
    )


def _cell_at(piece: bytes, at: int) -> bytes:
    return piece[at + 4 : at + 4 + _length_at(piece, at)]


def block_of(piece: bytes, count: int) -> Block:
    """Encode a piece of so many keys, at least one, as a block."""
    first = _cell_at(piece, 0)
    _, last, has_value = cut_piece(piece, count, len(piece), None)
    return Block(
        _HEAD.pack(count, len(piece), has_value, len(first), len(last)) + first + last + packed(piece)
    )


def blocks_of(keys: list[bytes], cells: list[bytes | None]) -> list[Block]:
    """Encode ascending keys with their cells as few blocks of about the same size."""
    piece, blocks = encode_piece(keys, cells), []
    least = -(-len(keys) // limits.OPEN_PIECE_KEYS_MAX)
    start = at = 0
    while at < len(keys):
        end, last, _ = cut_piece(piece, -(-len(keys) // least), limits.OPEN_PIECE_BYTES_MAX, None, start)
        count = bisect_right(keys, last, at) - at
        blocks.append(block_of(piece[start:end], count))
        start, at = end, at + count
    return blocks


class Layer:
    """The blocks under one prefix of the LOG family. Its methods raise the store's errors.

    The blocks belong to all ranges of the node, and ``put``, ``remove`` and ``isolate`` take them as they are stored.
    The other methods serve one replica, and may ignore all that lies outside its hull.

    Attributes:
        first, last: the hull: the replica has no key in this layer before or after these positions. This spares most
            requests a seek, and the others the tombstones of resolved blocks.
        widenings: how often the replica has heard of further blocks.
    """

    def __init__(self, prefix: bytes) -> None:
        self.prefix = prefix
        self.first = LAST
        self.last = b""
        self.widenings = 0

    def widen(self, first: bytes, last: bytes) -> None:
        self.first, self.last = min(self.first, first), max(self.last, last)
        self.widenings += 1

    # Reading

    def _stored_from(self, store: Store, position: bytes) -> Block | None:
        # The block that has a range's last keys may lie under a key of the next range, so no span bounds this seek.
        pair = (
            next(store.scan(LOG, self.prefix + position, self.prefix + LAST), None)
            if position < LAST
            else None
        )
        return None if pair is None else Block(pair[1])

    def block_from(self, store: Store, position: bytes) -> Block | None:
        """Return the first block that ends at or after a position."""
        position = max(position, self.first)
        return None if position > self.last else self._stored_from(store, position)

    def ending_in(self, store: Store, start: bytes, end: bytes | None) -> Iterator[Block]:
        """Yield the blocks whose last keys lie in [start, end)."""
        low, high = max(start, self.first), end or LAST
        if low < high:
            for _, data in store.scan(LOG, self.prefix + low, self.prefix + high):
                yield Block(data)

    def _block_before(self, store: Store, end: bytes) -> Block | None:
        """Return the last block that begins before a position."""
        if end <= self.first:
            return None
        block = self._stored_from(store, end)
        if block is not None and block.first < end:
            return block
        pair = next(store.scan(LOG, self.prefix + self.first, self.prefix + end, reverse=True), None)
        return None if pair is None else Block(pair[1])

    def _blocks_among(
        self, store: Store, spans: list[Span], is_backward: bool
    ) -> Iterator[tuple[Block, list[Span]]]:
        """Yield each block that overlaps some of the ascending spans, together with these spans."""
        starts, ends = [span[0] for span in spans], [span[1] for span in spans]
        low, high = starts[0], ends[-1]
        while low < high:
            block = self._block_before(store, high) if is_backward else self.block_from(store, low)
            if block is None:
                return
            if met := spans[bisect_right(ends, block.first) : bisect_right(starts, block.last)]:
                yield block, met
            if is_backward:
                at = bisect_left(starts, block.first)
                high = min(block.first, ends[at - 1]) if at else low
            else:
                at = bisect_right(ends, block.last + b"\0")
                low = max(block.last + b"\0", starts[at]) if at < len(spans) else high

    def parts_among(
        self, store: Store, spans: Sequence[Span], is_backward: bool, blocks: int = 1
    ) -> list[Block]:
        """Return the first or the last keys within disjoint spans, as many as would fill so many blocks.

        They ascend, with one part for each stored block. To remove a part, each replica has to rewrite the rest of its
        block. So the size of the stored blocks bounds the result too, also of those that were searched in vain.
        """
        ascending = sorted([span for span in spans if span[0] < span[1]])
        parts: list[Block] = []
        count = size = stored_size = 0
        count_max = blocks * limits.OPEN_PIECE_KEYS_MAX
        if not ascending:
            return parts
        for block, met in self._blocks_among(store, ascending, is_backward):
            part = block.among(met)
            stored_size += block.size
            if parts and stored_size > limits.REWRITTEN_BLOCK_BYTES_MAX:
                break
            if part is None:
                continue
            count, size = count + part.count, size + part.size
            if parts and (size > limits.OPEN_PIECE_BYTES_MAX or count > count_max):
                break
            parts.append(part)
            # The deletion of a chunk is small here, but each replica copies the chunk to the history. The backend has
            # cut its blocks by that weight (``format/chunks.h``), so they must not be joined again.
            if count >= count_max or is_of_chunk(part.first_key):
                break
        return parts[::-1] if is_backward else parts

    def blocks_between(self, store: Store, first: bytes, last: bytes, most: int) -> list[Block]:
        """Return the first blocks that overlap the positions from ``first`` to ``last``, and at most so many."""
        return [block for block, _ in islice(self._blocks_among(store, [(first, last + b"\0")], False), most)]

    # Writing

    def _overlapping(self, store: Store, block: Block) -> list[Block]:
        found: list[Block] = []
        for _, data in store.scan(LOG, self.prefix + block.first, self.prefix + LAST):
            stored = Block(data)
            if stored.first <= block.last:
                found.append(stored)
            if stored.last >= block.last:
                break
        return found

    def _replace(self, store: Store, old: list[Block], new: list[Block]) -> None:
        """Exchange blocks in one batch, also on a full disk."""
        changes: dict[bytes, bytes | None] = {block.last: None for block in old}
        changes.update({block.last: block.data for block in new})
        writes: list[Write] = [(LOG, self.prefix + last, data) for last, data in changes.items()]
        if writes:
            apply_with_reserve(store, writes)

    def put(self, store: Store, block: Block) -> None:
        """Give the keys of a block their cells. All other keys keep theirs."""
        old, new = self._overlapping(store, block), [block]
        if old and [each.data for each in old] != [block.data]:
            by_key: dict[bytes | None, bytes | None] = {}
            for each in [*old, block]:
                cells = decode_cells(each.piece())
                by_key.update(zip(cells[::2], cells[1::2], strict=True))
            keys = sorted(filter(None, by_key))
            new = blocks_of(keys, list(map(by_key.get, keys)))
        self._replace(store, old, new)

    def remove(self, store: Store, block: Block) -> None:
        """Remove the keys of a block, whatever their cells."""
        old: list[Block] = []
        new: list[Block] = []
        for stored in self._overlapping(store, block):
            rest = None if stored.data == block.data else stored.without(block.positions())
            if rest is not stored:
                old.append(stored)
                new += [] if rest is None else [rest]
        self._replace(store, old, new)

    def isolate(self, store: Store, start: bytes, end: bytes | None) -> tuple[bytes, bytes]:
        """Cut the blocks at both ends of a span, and return the store's keys between which its blocks then lie.

        Without that, a range deletion would take along a neighbouring range's keys, and leave some of the span's own.
        """
        for border in (start, end):
            block = self._stored_from(store, border) if border else None
            if border and block is not None and block.first < border:
                halves = [block.within(b"", border), block.within(border, None)]
                self._replace(store, [block], [half for half in halves if half is not None])
        return self.prefix + start, self.prefix + (end or LAST)


class Cursor:
    """Looks up keys in a layer, with one seek for all that fall into the same block or the gap before it.

    It is valid until its replica applies another entry.

    Attributes:
        searched_bytes: the unpacked size of the blocks that it has read.
    """

    def __init__(self, store: Store, layer: Layer) -> None:
        self.searched_bytes = 0
        self._store = store
        self._layer = layer
        self._block: Block | None = None
        self._low, self._high = LAST, b""
        """A seek to any position from the first to the second would find ``_block``."""

    def _block_from(self, position: bytes) -> Block | None:
        if not self._low <= position <= self._high:
            block = self._block = self._layer.block_from(self._store, position)
            self._low = position if block is None else min(position, block.first)
            self._high = LAST if block is None else block.last
            self.searched_bytes += 0 if block is None else block.size
        return self._block

    def first_from(self, position: bytes) -> bytes:
        """Return the first position with a key at or after this one; ``LAST`` if there is none."""
        block = self._block_from(position)
        return LAST if block is None else block.first_from(position)

    def has_any_in(self, start: bytes, end: bytes) -> bool:
        return self._layer.first < end and self.first_from(start) < end

    def cell_at(self, position: bytes) -> bytes:
        """As ``Block.cell_at``."""
        block = None if position < self._layer.first else self._block_from(position)
        return b"" if block is None else block.cell_at(position)
