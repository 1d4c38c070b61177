"""The intent table of PostgreSQL's keyspace, where one transaction may have a million intents.

It has the intents by transaction as well, and remembers which rows have changed since it was saved. So neither a read,
nor recovery, nor the compaction of the log goes through all of them.

The keys of a piece (``pieces``) share one intent in memory, and one dict of ``by_position``; so no such dict ever
changes. The store has a row for each key, since a split may come between any two.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from itertools import repeat

from ourodb.base import limits
from ourodb.base.ports import Store, Write
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.model import Table
from ourodb.replication.ranges.replica.flushed_intents import NAME_BYTES, VALUES, FlushedIntents, names_in
from ourodb.replication.ranges.replica.intents import Intents, Noted
from ourodb.replication.ranges.replica.pieces import (
    BLOCK,
    FLUSHED,
    INTENTS,
    IntentPiece,
    decode_block_piece,
    has_flushed_values,
)
from ourodb.replication.ranges.replica.transaction_records import LARGE, WRITES
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.mutation import Mutation


def mode_of(intent: Noted) -> int:
    """The mode of the lock that a ``RowIntent`` stands for."""
    return intent.row[-1] & ~(WRITES | LARGE)


def writes(intent: Noted) -> bool:
    """Whether a ``RowIntent`` has a change."""
    return bool(intent.row[-1] & WRITES)


class TransactionIntents:
    """The intents of one transaction in one range. They come and go nearly in the order of their positions.

    Attributes:
        positions: the intents' positions, ascending. Those before ``first`` are resolved, and later ones may be.
        at_us: when one of the first intents was written. The commit is later.
        asked_ms: when the leader last went on with their recovery; None: never.
    """

    def __init__(self, at_us: int) -> None:
        self.positions: list[bytes] = []
        self.first = 0
        self.at_us = at_us
        self.asked_ms: int | None = None


class RowIntents(Intents):
    """One replica's intents and records of open transactions.

    Attributes:
        transactions: the transactions that have intents in memory.
        flushed: the transactions that may have flushed intents here, by their names.
    """

    def __init__(self, table: Table) -> None:
        super().__init__(table)
        self.transactions: dict[bytes, TransactionIntents] = {}
        self.flushed: dict[bytes, FlushedIntents] = {}
        self._last_id = b""
        self._changed: dict[tuple[bytes, bytes], None] = {}
        """The position and transaction of the rows that the store lacks, or should lack."""
        self._unsaved: dict[IntentPiece, int] = {}
        """The pieces that have come since the last save, and how many intents are left of each."""
        self._unsaved_count = 0

    def find(self, position: bytes, transaction: bytes) -> Noted | None:
        """The transaction's intent at a position."""
        there = self.by_position.get(position)
        return None if there is None else there.get(transaction)

    def whole_piece(self, transaction: bytes, positions: list[bytes], at: int) -> IntentPiece | None:
        """The piece of the positions from ``at`` on, if it has all its intents, and shares no key with another."""
        there = self.by_position.get(positions[at])
        piece = None if there is None or len(there) > 1 else there.get(transaction)
        if not isinstance(piece, IntentPiece) or piece.position != positions[at]:
            return None
        own = piece.positions
        if len(own) == 1:
            return piece
        is_named = positions[at : at + len(own)] == own
        return piece if is_named and list(map(self.by_position.get, own)).count(there) == len(own) else None

    def between(self, transaction: bytes, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, Noted]]:
        """Yield a transaction's intents in [start, end), with their positions."""
        pending = self.transactions[transaction]
        positions = pending.positions
        last = len(positions) if end is None else bisect_left(positions, end, pending.first)
        for at in range(bisect_left(positions, start, pending.first), last):
            intent = self.find(positions[at], transaction)
            if intent is not None:
                yield positions[at], intent

    def hides(self, start: bytes, end: bytes | None, at_us: int) -> bool:
        return bool(self.hidden(start, end, at_us))

    def hidden(self, start: bytes, end: bytes | None, at_us: int, reader: bytes = b"") -> list[bytes]:
        """Return one position for each transaction that ``hides`` some, except for the reader's own."""
        found: list[bytes] = []
        for transaction, pending in self.transactions.items():
            if (not at_us or pending.at_us < at_us) and transaction != reader:
                for position, intent in self.between(transaction, start, end):
                    if writes(intent):
                        found.append(position)
                        break
        return found

    def load(self, store: Store, range_: Range) -> None:
        self.transactions.clear()
        self.flushed.clear()
        self._changed.clear()
        self._unsaved, self._unsaved_count = {}, 0
        super().load(store, range_)

    def adopt(self, store: Store, start: bytes, end: bytes | None) -> None:
        super().adopt(store, start, end)
        for name in names_in(store, start, end):
            self._listed(name).note_stored(start, end)

    def _listed(self, name: bytes) -> FlushedIntents:
        return self.flushed.get(name) or self.flushed.setdefault(name, FlushedIntents(name))

    def save(self, store: Store, is_ours: Callable[[bytes], bool]) -> None:
        for piece in self._unsaved:
            for position in piece.positions:
                self._changed[position, piece.transaction] = None
        self._unsaved, self._unsaved_count = {}, 0
        rows = {place: self._row_at(place[0], place[1]) for place in self._changed}
        changes: list[Write] = [
            (DATA, self._key(place), row)
            for place, row in rows.items()
            if self._saved.get(place) != row and is_ours(place[0])
        ]
        self._write(store, changes)
        self._changed.clear()
        for place, row in rows.items():
            if row is None:
                self._saved.pop(place, None)
            else:
                self._saved[place] = row

    @property
    def should_save(self) -> bool:
        return len(self._changed) + self._unsaved_count > limits.UNSAVED_INTENTS_MAX

    def keep(self, range_: Range) -> None:
        super().keep(range_)
        for transaction in list(self.transactions):
            self._pass_resolved(transaction)

    def _row_at(self, position: bytes, transaction: bytes) -> bytes | None:
        if self._has_record(position, transaction):
            return self.records[transaction].row
        intent = self.find(position, transaction)
        return None if intent is None else intent.row_at(position)

    def others(self, mutations: list[Mutation]) -> list[Mutation]:
        return [
            each for each in mutations if each.incarnation not in (self.incarnation, INTENTS, FLUSHED, BLOCK)
        ]

    def mark_commits(self, mutations: list[Mutation], changes: list[Mutation], now_ms: int) -> None:
        """Do nothing, since only reads of CQL need the mark."""

    def follow(self, mutations: list[Mutation]) -> bool:
        is_gone = False
        for mutation in mutations:
            if mutation.incarnation == self.incarnation:
                is_gone |= super().follow([mutation])
            elif mutation.incarnation == INTENTS:
                piece = IntentPiece(mutation)
                if piece.is_deletion:
                    self._strike(piece)
                    is_gone = True
                else:
                    self._add_piece(piece)
            elif mutation.incarnation == FLUSHED:
                flushed = self._listed(mutation.writes[0][0][:NAME_BYTES])
                flushed.note_singles(
                    mutation.position, flushed.has_single_values or has_flushed_values(mutation)
                )
            elif mutation.incarnation == BLOCK:
                name, layer, block = decode_block_piece(mutation)
                flushed = self._listed(name)
                (flushed.values if layer == VALUES else flushed.locks).widen(block.first, block.last)
        return is_gone

    def _add_piece(self, piece: IntentPiece) -> None:
        alone: dict[bytes, Noted] = {piece.transaction: piece}
        if not self.by_position or self.by_position.keys().isdisjoint(piece.positions):
            self.by_position.update(dict.fromkeys(piece.positions, alone))
        else:
            for position in piece.positions:
                there = self.by_position.get(position)
                self.by_position[position] = alone if there is None else {**there, **alone}
        self._unsaved[piece] = len(piece.positions)
        self._unsaved_count += len(piece.positions)
        self._add(piece.transaction, piece, piece.positions)

    def _strike(self, piece: IntentPiece) -> None:
        transaction = piece.transaction
        whole = self.whole_piece(transaction, piece.positions, 0)
        if whole is not None and len(whole.positions) == len(piece.positions):
            self._strike_whole(whole)
            return
        for position in piece.positions:
            there = self.by_position.get(position)
            intent = None if there is None else there.get(transaction)
            if there is None or not isinstance(intent, IntentPiece):
                self._follow(position, transaction, piece.row)
                continue
            if len(there) == 1:
                del self.by_position[position]
            else:
                self.by_position[position] = {id: each for id, each in there.items() if each is not intent}
            if (position, transaction) in self._saved:
                self._changed[position, transaction] = None
            self._count_down(intent)
        if transaction in self.transactions:
            self._pass_resolved(transaction)

    def _strike_whole(self, piece: IntentPiece) -> None:
        transaction, positions = piece.transaction, piece.positions
        for position in positions:
            del self.by_position[position]
        if self._saved:
            for place in filter(self._saved.__contains__, zip(positions, repeat(transaction))):
                self._changed[place] = None
        self._unsaved_count -= self._unsaved.pop(piece, 0)
        pending = self.transactions[transaction]
        if pending.positions[pending.first : pending.first + len(positions)] == positions:
            pending.first += len(positions) - 1
        self._pass_resolved(transaction)

    def _count_down(self, piece: IntentPiece) -> None:
        left = self._unsaved.get(piece, 0)
        if left > 1:
            self._unsaved[piece] = left - 1
        elif left:
            del self._unsaved[piece]
        self._unsaved_count -= min(left, 1)

    def _follow(self, position: bytes, transaction: bytes, row: bytes) -> bool:
        # The intents of a piece share one object as their id.
        if transaction != self._last_id:
            self._last_id = transaction
        transaction = self._last_id
        if position in self.by_position:
            self.by_position[position] = self.by_position[position].copy()
        has_ended = super()._follow(position, transaction, row)
        intent, place = self.find(position, transaction), (position, transaction)
        if intent is not None:
            self._add(transaction, intent, [position])
        elif has_ended:
            self._pass_resolved(transaction)
        if intent is not None or place in self._saved or self._has_record(position, transaction):
            self._changed[place] = None
        else:
            self._changed.pop(place, None)
        return has_ended

    def _add(self, transaction: bytes, intent: Noted, positions: list[bytes]) -> None:
        pending, at_us = self.transactions.get(transaction), intent.at_us
        if pending is None:
            pending = self.transactions[transaction] = TransactionIntents(at_us)
        pending.at_us = min(pending.at_us, at_us)
        start = bisect_left(pending.positions, positions[0], pending.first)
        end = bisect_left(pending.positions, positions[-1], start)
        among = pending.positions[start:end]
        pending.positions[start:end] = sorted(among + positions) if among else positions

    def _pass_resolved(self, transaction: bytes) -> None:
        pending = self.transactions[transaction]
        while self.find(pending.positions[pending.first], transaction) is None:
            pending.first += 1
            if pending.first == len(pending.positions):
                del self.transactions[transaction]
                return
