"""*Pieces*, the write batches of PostgreSQL's keys in a range's log: one mutation for all keys of a step.

A piece travels as a mutation of no table, at the position of its first key. It means the same as its *expansion*, a
mutation for each key. A replica goes by that where a split has cut the piece, and while it fetches its rows
(``within``). The logs of 0.3.0 have the expansions themselves.

Its incarnation says what it is:

- ``ROWS``: the suffix is ``u32 table | piece``. The record has the time, and is a tombstone if no key gets a value.
- ``INTENTS``: the suffix is ``u32 table | u32 intent table | transaction (16) | piece``. The record is the intent of
  each key without its changes, or the deletion of these intents.
- ``FLUSHED``: the suffix is ``the transaction's name | piece``, whose values are single ``flushed_intents``, or null to
  delete one. The record is a tombstone if a full disk may take it. It has no expansion.
- ``BLOCK``: the suffix is ``the transaction's name | u8 layer | block`` (``intent_blocks``), and puts the block's keys
  into that layer. With the layer ``UNLOCKED`` it removes them from the locks. The record is as for ``FLUSHED``.
- ``RESOLVED``: the suffix is ``the transaction's name | block``. It writes the block's piece as ``ROWS`` does, and
  removes these keys from the layer of values. Like ``BLOCK``, it has no expansion.

Each piece is packed (``packing``).
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.replication.ranges.replica.flushed_intents import (
    LOCKS,
    NAME_BYTES,
    VALUES,
    has_write,
    layer_of,
    write_intents,
)
from ourodb.replication.ranges.replica.intent_blocks import Block, block_of
from ourodb.replication.ranges.replica.intents import Noted, intent_table_change, intent_table_row
from ourodb.replication.ranges.replica.packing import packed, unpacked
from ourodb.replication.ranges.replica.transaction_records import WRITES, RowIntent
from ourodb.storage.read.row import Wait
from ourodb.storage.records.key_values import MOVED, mutation_of, record_of
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.pieces import decode_cells, encode_cells, encode_piece, position_of, positions_in
from ourodb.storage.records.record import DELETION, greatest_timestamp
from ourodb.storage.rows import Rows
from ourodb.storage.write.pieces import write_piece

ROWS: Final = 0xFFFF_FFFD
INTENTS: Final = 0xFFFF_FFFC
FLUSHED: Final = 0xFFFF_FFFA
BLOCK: Final = 0xFFFF_FFF9
RESOLVED: Final = 0xFFFF_FFF8
UNLOCKED: Final = 3
_HEAD: Final = struct.Struct(">II16s")
_HEAD_BYTES: Final[int] = _HEAD.size


def rows_piece(table: int, keys: Sequence[bytes], values: Sequence[bytes | None], at_us: int = 1) -> Mutation:
    """Return the write of ascending keys."""
    suffix = table.to_bytes(4, "big") + packed(encode_piece(keys, values))
    return Mutation(ROWS, position_of(keys[0]), [(suffix, record_of(b"." if any(values) else MOVED, at_us))])


def loaded_piece(table: int, position: bytes, piece: bytes) -> Mutation:
    """Return the write of a ``packed`` piece that has a value, and begins at this position."""
    return Mutation(ROWS, position, [(table.to_bytes(4, "big") + piece, record_of(b".", 1))])


def intent_piece(
    table: int,
    intent_table: int,
    transaction: bytes,
    keys: list[bytes],
    values: list[bytes | None],
    row: bytes,
) -> Mutation:
    """Return the change that gives ascending keys an intent, or deletes theirs."""
    suffix = _HEAD.pack(table, intent_table, transaction) + packed(encode_piece(keys, values))
    return Mutation(INTENTS, position_of(keys[0]), [(suffix, row)])


def flushed_piece(name: bytes, keys: list[bytes], intents: list[bytes | None], has_values: bool) -> Mutation:
    """Return the change that puts or deletes the flushed intents of ascending keys."""
    suffix = name + packed(encode_piece(keys, intents))
    return Mutation(FLUSHED, position_of(keys[0]), [(suffix, record_of(b"." if has_values else MOVED, 1))])


def has_flushed_values(mutation: Mutation) -> bool:
    """Whether a ``flushed_piece`` gives some key a value or a deletion."""
    intents = decode_cells(unpacked(mutation.writes[0][0], NAME_BYTES))[1::2]
    return any(map(has_write, filter(None, intents)))


def _flushed_within(mutation: Mutation, has: Callable[[bytes], bool]) -> list[Mutation]:
    suffix = mutation.writes[0][0]
    cells = decode_cells(unpacked(suffix, NAME_BYTES))
    places = [at for at in range(0, len(cells), 2) if has(position_of(cells[at] or b""))]
    keys, intents = [cells[at] or b"" for at in places], [cells[at + 1] for at in places]
    return [flushed_piece(suffix[:NAME_BYTES], keys, intents, False)] if keys else []


def block_piece(name: bytes, layer: int, block: Block) -> Mutation:
    """Return the change that puts a block's keys into a layer, or with ``UNLOCKED`` removes their locks."""
    record = record_of(b"." if layer == VALUES and block.has_value else MOVED, 1)
    return Mutation(BLOCK, block.first, [(name + bytes([layer]) + block.data, record)])


def decode_block_piece(mutation: Mutation) -> tuple[bytes, int, Block]:
    """The inverse of ``block_piece``."""
    suffix = mutation.writes[0][0]
    return suffix[:NAME_BYTES], suffix[NAME_BYTES], Block(suffix[NAME_BYTES + 1 :])


def resolved_piece(name: bytes, block: Block, at_us: int) -> Mutation:
    """Return the change that turns the flushed values in a block into rows."""
    record = record_of(b"." if block.has_value else MOVED, at_us)
    return Mutation(RESOLVED, block.first, [(name + block.data, record)])


def _block_within(mutation: Mutation, has: Callable[[bytes], bool]) -> list[Mutation]:
    suffix, record = mutation.writes[0]
    head_bytes = NAME_BYTES + (mutation.incarnation == BLOCK)
    block = Block(suffix[head_bytes:])
    places = [2 * at for at, position in enumerate(block.positions()) if has(position)]
    if len(places) == block.count:
        return [mutation]
    if not places:
        return []
    cells = decode_cells(block.piece())
    part = block_of(encode_cells([cells[at + side] for at in places for side in (0, 1)]), len(places))
    return [Mutation(mutation.incarnation, part.first, [(suffix[:head_bytes] + part.data, record)])]


class IntentPiece(Noted):
    """A decoded ``intent_piece``. In memory it stands for the intents of all its keys."""

    def __init__(self, mutation: Mutation) -> None:
        suffix, row = mutation.writes[0]
        super().__init__(mutation.position, row)
        table, intent_table, transaction = _HEAD.unpack_from(suffix)
        self.table: int = table
        self.intent_table: int = intent_table
        self.transaction: bytes = transaction
        self.is_deletion = bool(row[1] & DELETION)
        self._suffix = suffix
        self.positions = positions_in(unpacked(suffix, _HEAD_BYTES), b"", b"")
        self._cells: list[bytes | None] = []
        self._places: dict[bytes, int] = {}

    def resolution(self, at_us: int, deletion: bytes) -> list[Mutation]:
        """Return the changes that write the piece's values at a time, if there is one, and delete its intents."""
        suffix = self._suffix
        if not self.row[-1] & WRITES:
            return [Mutation(INTENTS, self.position, [(suffix, deletion)])]
        cells = decode_cells(unpacked(suffix, _HEAD_BYTES))
        has_values = any(cells[1::2])
        rows = suffix[:4] + suffix[_HEAD_BYTES:], record_of(b"." if has_values else MOVED, at_us)
        if has_values:
            cells[1::2] = [None] * len(self.positions)
            suffix = suffix[:_HEAD_BYTES] + packed(encode_cells(cells))
        strike = Mutation(INTENTS, self.position, [(suffix, deletion)])
        return [Mutation(ROWS, self.position, [rows]), strike] if at_us else [strike]

    def pair_at(self, position: bytes) -> tuple[bytes, bytes | None]:
        """Return the key and the value at a position, which a follower seldom needs."""
        if not self._cells:
            self._cells = decode_cells(unpacked(self._suffix, _HEAD_BYTES))
            self._places = {each: 2 * at for at, each in enumerate(self.positions)}
        at = self._places[position]
        return self._cells[at] or b"", self._cells[at + 1]

    def row_at(self, position: bytes) -> bytes:
        if self.is_deletion or not self.row[-1] & WRITES:
            return self.row
        changes = mutation_of(self.table, position, self.pair_at(position)[1]).encode()
        return intent_table_row(RowIntent(self.decoded.first, changes, False, self.row[-1]), self.at_us)


def expanded(mutations: list[Mutation]) -> list[Mutation]:
    """Return the mutations with the expansion of each piece in its place."""
    plain: list[Mutation] = []
    for mutation in mutations:
        if mutation.incarnation == ROWS:
            suffix, record = mutation.writes[0]
            table, at_us = int.from_bytes(suffix[:4], "big"), greatest_timestamp(record)
            cells = unpacked(suffix, 4)
            values = decode_cells(cells)[1::2]
            for at, position in enumerate(positions_in(cells, b"", b"")):
                plain.append(mutation_of(table, position, values[at], at_us))
        elif mutation.incarnation == INTENTS:
            piece = IntentPiece(mutation)
            plain += [
                intent_table_change(piece.intent_table, position, piece.transaction, piece.row_at(position))
                for position in piece.positions
            ]
        else:
            plain.append(mutation)
    return plain


def within(mutations: list[Mutation], has: Callable[[bytes], bool]) -> list[Mutation]:
    """Return the expansion at some positions. A load's large piece stays a piece, since it would hold up the loop."""
    kept: list[Mutation] = []
    for mutation in mutations:
        cells = decode_cells(unpacked(mutation.writes[0][0], 4)) if mutation.incarnation == ROWS else []
        if mutation.incarnation == FLUSHED:
            kept += _flushed_within(mutation, has)
        elif mutation.incarnation in (BLOCK, RESOLVED):
            kept += _block_within(mutation, has)
        elif len(cells) <= 2 * limits.OPEN_PIECE_KEYS_MAX or not all(cells):
            kept += [each for each in expanded([mutation]) if has(each.position)]
        elif places := [at for at in range(0, len(cells), 2) if has(position_of(cells[at] or b""))]:
            suffix, record = mutation.writes[0]
            keys, values = [cells[at] or b"" for at in places], [cells[at + 1] for at in places]
            kept.append(
                rows_piece(int.from_bytes(suffix[:4], "big"), keys, values, greatest_timestamp(record))
            )
    return kept


def write_pieces(rows: Rows, mutations: list[Mutation], now_s: int) -> Wait | None:
    """Write the committed pieces of rows and of flushed intents in their order; as ``Rows.apply_keeping_past``."""
    for mutation in mutations:
        if mutation.incarnation == ROWS:
            suffix, record = mutation.writes[0]
            if (wait := _write_rows(rows, suffix[:4], unpacked(suffix, 4), record, now_s)) is not None:
                return wait
        elif mutation.incarnation == RESOLVED:
            suffix, record = mutation.writes[0]
            name, block = suffix[:NAME_BYTES], Block(suffix[NAME_BYTES:])
            if (wait := _write_rows(rows, name[-4:], block.piece(), record, now_s)) is not None:
                return wait
            layer_of(name, VALUES).remove(rows.store, block)
        elif mutation.incarnation == BLOCK:
            name, layer, block = decode_block_piece(mutation)
            if layer == UNLOCKED:
                layer_of(name, LOCKS).remove(rows.store, block)
            else:
                layer_of(name, layer).put(rows.store, block)
        elif mutation.incarnation == FLUSHED:
            suffix = mutation.writes[0][0]
            piece = unpacked(suffix, NAME_BYTES)
            write_intents(
                rows.store, positions_in(piece, suffix[:NAME_BYTES], b""), decode_cells(piece)[1::2]
            )
    return None


def _write_rows(rows: Rows, incarnation: bytes, piece: bytes, record: bytes, now_s: int) -> Wait | None:
    table = rows.present_or_kept(int.from_bytes(incarnation, "big"))
    if table is None:
        return None
    return write_piece(rows.store, table.use, piece, greatest_timestamp(record), now_s)
