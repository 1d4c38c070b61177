"""The locks and writes that large transactions have *flushed*: a replica has them on disk, and not in memory.

They lie in the LOG family under ``flushed/ | the transaction's name``, in three layers. Each goes by positions, so the
ranges of a node share these keys as they share a table's, and neither a split nor a merge moves any.

| after the name    | has                                                                                   |
| ----------------- | ------------------------------------------------------------------------------------- |
| position          | a *single* intent: locks on one key, and perhaps its new value if 0.5.0 wrote it    |
| 0xFF 1 position   | a block of locks (``intent_blocks``), whose cells are intents without values          |
| 0xFF 2 position   | a block of values, whose cells are as in a piece of rows                              |

The transaction has the locks of both layers on a key. Log entries put and delete a key's whole intent or value in one
layer, so they may be applied again in order.

name:   ``transaction (16) | u64 the time of its first flush | u32 the incarnation of the keys' table``
intent: ``u8 kind | u8 count | u32 the number of its last flush | count locks, the weakest first | value``
lock:   ``u8 mode | u64 the number of the request that took it | u64 the holder's xid``

See docs/internals/large-transactions.md.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.errors import OuroError
from ourodb.replication.ranges.replica.intent_blocks import LAST, Block, Cursor, Layer, Span
from ourodb.storage.engine.families import LOG
from ourodb.storage.engine.reserve import apply_with_reserve
from ourodb.storage.records.pieces import decode_cells
from ourodb.storage.write.range_deletion import RangeDeletion

NAME_BYTES: Final = 28
_PREFIX: Final = b"flushed/"
_POSITION_AT: Final[int] = len(_PREFIX) + NAME_BYTES

LOCKS: Final = 1
VALUES: Final = 2
"""The layers of blocks."""

_ONLY_LOCKED: Final = 0
_DELETED: Final = 1
_WRITTEN: Final = 2
_HEAD: Final = struct.Struct(">BBI")
_LOCK: Final = struct.Struct(">BQQ")
_HEAD_BYTES: Final = 6
_LOCK_BYTES: Final = 17

FlushedLock = tuple[int, int, int]
"""A lock's mode, the number of the request that took it, and the holder's xid."""

Found = list[tuple[bytes, bytes]]
"""Ascending positions, each with its single intent."""


def encode_intent(flush_number: int, locks: list[FlushedLock], value: bytes | int | None) -> bytes:
    """Encode an intent. With a number in place of the value, its key is only locked."""
    kind = _DELETED if value is None else _WRITTEN if isinstance(value, bytes) else _ONLY_LOCKED
    intent: bytes = _HEAD.pack(kind, len(locks), flush_number)
    for mode, request_number, holder_xid in locks:
        intent += _LOCK.pack(mode, request_number, holder_xid)
    return intent + value if isinstance(value, bytes) else intent


def flush_number_of(intent: bytes) -> int:
    return int.from_bytes(intent[2:_HEAD_BYTES], "big")


def locks_of(intent: bytes) -> list[FlushedLock]:
    return list(_LOCK.iter_unpack(intent[_HEAD_BYTES : _HEAD_BYTES + intent[1] * _LOCK_BYTES]))


def strongest_mode(intent: bytes) -> int:
    return intent[_HEAD_BYTES + (intent[1] - 1) * _LOCK_BYTES]


def has_write(intent: bytes) -> bool:
    return intent[0] != _ONLY_LOCKED


def written_value(intent: bytes) -> bytes | None:
    return None if intent[0] == _DELETED else intent[_HEAD_BYTES + intent[1] * _LOCK_BYTES :]


def layer_of(name: bytes, layer: int) -> Layer:
    return Layer(_PREFIX + name + LAST + bytes([layer]))


class Batch:
    """Flushed intents that one log entry resolves: either single ones, or parts of blocks of values. Both ascend.

    Attributes:
        first, last: their first and last position; empty if there are none.
    """

    def __init__(self, singles: Found, parts: list[Block]) -> None:
        self.singles = singles
        self.parts = parts
        self.first = parts[0].first if parts else singles[0][0] if singles else b""
        self.last = parts[-1].last if parts else singles[-1][0] if singles else b""


class FlushedIntents:
    """What a replica keeps in memory of one transaction's flushed intents. Its reads raise the store's errors.

    Attributes:
        locks, values: the layers of blocks.
        has_singles: False if the replica has no single intents.
        has_single_values: False if all its single intents are only locks.
        after_us: the transaction commits later than this, if at all.
        commit_us: the time of its commit; 0 until this replica has heard of one.
        resolving_until_ms: until then the leader counts on the resolution that it has under way in the background.
        weighed: the state in which its values were last weighed, their count and their bytes (``flushed_sizes``).
    """

    def __init__(self, name: bytes) -> None:
        self.name = name
        self.transaction = name[:16]
        self.table = int.from_bytes(name[-4:], "big")
        self.locks = layer_of(name, LOCKS)
        self.values = layer_of(name, VALUES)
        self.has_singles = self.has_single_values = False
        self.after_us = self.commit_us = self.resolving_until_ms = 0
        self.weighed: tuple[object, int, int] | None = None
        self._prefix = _PREFIX + name
        self._first_single = LAST
        """The replica has no single intent before this position. It spares scans the tombstones of resolved ones."""

    @property
    def has_values(self) -> bool:
        """False if the replica knows that it has only locks."""
        return self.has_single_values or self.values.first != LAST

    def note_singles(self, first: bytes, has_values: bool) -> None:
        """Note that the store may have single intents from a position on."""
        self._first_single = min(self._first_single, first)
        self.has_singles, self.has_single_values = True, self.has_single_values or has_values

    def note_stored(self, start: bytes, end: bytes | None) -> None:
        """Note that the store may have intents of any kind in [start, end), which the replica hasn't seen come."""
        self.note_singles(start, True)
        self.locks.widen(start, end or LAST)
        self.values.widen(start, end or LAST)

    # Single intents

    def single_at(self, store: Store, position: bytes) -> bytes:
        """Return the single intent at a position; empty if there is none."""
        intent = store.get(LOG, self._prefix + position) if self.has_singles else None
        assert intent is None or isinstance(intent, bytes), "only rows are read later"
        return intent or b""

    def _span(self, start: bytes, end: bytes | None) -> tuple[bytes, bytes]:
        last = LAST if end is None else end
        return self._prefix + min(max(start, self._first_single), last), self._prefix + last

    def first_single_in(self, store: Store, start: bytes, end: bytes | None) -> bytes:
        """Return the first position in [start, end) that has a single intent; empty if none has."""
        low, high = self._span(start, end)
        pair = next(store.scan(LOG, low, high), None) if low < high else None
        return b"" if pair is None else pair[0][_POSITION_AT:]

    def singles_among(self, store: Store, spans: Sequence[Span], is_backward: bool) -> Found:
        """Return the first or the last single intents in a scan's spans, as many as one log entry takes."""
        found: Found = []
        size = 0
        for key, intent in self._scan(store, spans, is_backward):
            size += len(key) + len(intent)
            if _is_full(found, size):
                break
            found.append((key[_POSITION_AT:], intent))
        return found[::-1] if is_backward else found

    def _scan(self, store: Store, spans: Sequence[Span], is_backward: bool) -> Iterator[tuple[bytes, bytes]]:
        for start, end in spans:
            low, high = self._span(start, end)
            if low < high:
                yield from store.scan(LOG, low, high, reverse=is_backward)

    def _singles_at(self, store: Store, positions: Sequence[bytes]) -> Found:
        found: Found = []
        size = 0
        for position in positions:
            if intent := self.single_at(store, position):
                size += len(position) + len(intent)
                if _is_full(found, size):
                    break
                found.append((position, intent))
        return found

    # Resolution. Locks need none, and stay until ``delete``. But where single intents may have values, a batch
    # takes the single locks among these too.

    def batch_among(self, store: Store, spans: Sequence[Span], is_backward: bool, blocks: int = 1) -> Batch:
        """Return the first or the last unresolved intents in a scan's spans, for a log entry of so many blocks."""
        parts = self.values.parts_among(store, spans, is_backward, blocks)
        if parts or not self.has_single_values:
            return Batch([], parts)
        return Batch(self.singles_among(store, spans, is_backward), [])

    def batch_at(self, store: Store, positions: Sequence[bytes]) -> Batch:
        """Return the unresolved intents at the first of some ascending positions."""
        parts = self.values.parts_among(store, [(each, each + b"\0") for each in positions], False)
        if parts or not self.has_single_values:
            return Batch([], parts)
        return Batch(self._singles_at(store, positions), [])

    def skip_resolved(self, store: Store, start: bytes, end: bytes | None) -> None:
        """Find the committed transaction's first unresolved values in the replica's range, so that reads begin there.

        If there are none, ``has_values`` is then False, though for many single locks only after further calls.
        """
        first = Cursor(store, self.values).first_from(start)
        self.values.first = first if first < (end or LAST) else LAST
        if self.has_single_values:
            self._first_single = self._after_single_locks(store, start, end)
            self.has_single_values = self._first_single != LAST

    def _after_single_locks(self, store: Store, start: bytes, end: bytes | None) -> bytes:
        """Return the position of the first single value, or of a lock if many precede that; ``LAST``: there is none.

        A leader that has seen only locks come deletes them without a log entry. A follower that has restarted doesn't
        know that there are only locks. If it didn't look for itself, it would wait for their resolution for ever.
        """
        locks_left = limits.SKIPPED_LOCKS_MAX
        for key, intent in self._scan(store, [(start, end or LAST)], False):
            if has_write(intent) or not locks_left:
                return key[_POSITION_AT:]
            locks_left -= 1
        return LAST

    def delete(self, store: Store, start: bytes, end: bytes | None) -> None:
        """Delete all intents in [start, end) at once, and have the store reclaim their space."""
        spans = [layer.isolate(store, start, end) for layer in (self.locks, self.values) if layer.last]
        if self.has_singles:
            spans.append((self._prefix + start, self._prefix + (end or LAST)))
        for low, high in spans:
            store.delete_range(LOG, low, high)


class IntentReader:
    """Looks up keys in all layers of one transaction's flushed intents, best in ascending order.

    It is valid until the replica applies another entry. Its methods raise the store's errors.
    """

    def __init__(self, store: Store, flushed: FlushedIntents) -> None:
        self.flushed = flushed
        self._store = store
        self._locks = Cursor(store, flushed.locks)
        self._values = Cursor(store, flushed.values)

    @property
    def has_searched_enough(self) -> bool:
        """Whether it has read so many blocks that further look-ups would hold up the event loop."""
        return self._locks.searched_bytes + self._values.searched_bytes > limits.SEARCHED_BLOCK_BYTES_MAX

    def intents_at(self, position: bytes) -> list[bytes]:
        """Return the intents that have the transaction's locks on a key: none, one, or one of each layer."""
        intents = self._locks.cell_at(position), self.flushed.single_at(self._store, position)
        return [intent for intent in intents if intent]

    def mode_at(self, position: bytes) -> int:
        """Return the mode of the strongest lock on a key; -1 if there is none."""
        mode = -1
        for intent in self.intents_at(position):
            mode = max(mode, strongest_mode(intent))
        return mode

    def holds_all(self, positions: list[bytes], mode: int) -> bool:
        """Whether a few blocks show that the transaction holds all these ascending keys in at least this mode.

        After False it may still do so, and the caller must ask ``mode_at`` for each key.
        """
        held: set[bytes] = set()
        # The blocks of locks end at other keys than those of values, so a further one may overlap at each end.
        most = len(positions) // limits.OPEN_PIECE_KEYS_MAX + 2
        for block in self.flushed.locks.blocks_between(self._store, positions[0], positions[-1], most):
            if all(
                intent and strongest_mode(intent) >= mode for intent in set(decode_cells(block.piece())[1::2])
            ):
                held.update(block.positions())
        return held.issuperset(positions)

    def has_write_at(self, position: bytes) -> bool:
        if self._values.has_any_in(position, position + b"\0"):
            return True
        intent = self.flushed.single_at(self._store, position) if self.flushed.has_single_values else b""
        return bool(intent) and has_write(intent)

    def has_unresolved_in(self, start: bytes, end: bytes | None) -> bool:
        """Whether ``batch_among`` would find anything in [start, end)."""
        if self._values.has_any_in(start, end or LAST):
            return True
        return self.flushed.has_single_values and bool(self.flushed.first_single_in(self._store, start, end))

    def has_any_in(self, start: bytes, end: bytes | None) -> bool:
        """Whether some key in [start, end) has a lock or a value."""
        if self._locks.has_any_in(start, end or LAST) or self._values.has_any_in(start, end or LAST):
            return True
        return bool(self.flushed.first_single_in(self._store, start, end))


def _is_full(found: Found, size: int) -> bool:
    return bool(found) and (size > limits.OPEN_PIECE_BYTES_MAX or len(found) >= limits.OPEN_PIECE_KEYS_MAX)


def write_intents(store: Store, suffixes: Sequence[bytes], intents: Sequence[bytes | None]) -> None:
    """Put or delete single intents, each under its name and position, also on a full disk."""
    apply_with_reserve(store, [(LOG, _PREFIX + suffix, intents[at]) for at, suffix in enumerate(suffixes)])


def _in_store(store: Store) -> Iterator[FlushedIntents]:
    """Yield the transactions in a store, descending, since a transaction's first keys may be many tombstones."""
    end = _PREFIX + LAST
    while (pair := next(store.scan(LOG, _PREFIX, end, reverse=True), None)) is not None:
        end = pair[0][:_POSITION_AT]
        flushed = FlushedIntents(end[len(_PREFIX) :])
        flushed.note_stored(b"", None)
        yield flushed


def names_in(store: Store, start: bytes, end: bytes | None) -> list[bytes]:
    """Return the names of the transactions that may have intents at the positions [start, end), ascending."""
    return sorted([flushed.name for flushed in _in_store(store) if may_have_any(store, flushed, start, end)])


def may_have_any(store: Store, flushed: FlushedIntents, start: bytes, end: bytes | None) -> bool:
    """Whether a transaction has a lock or a value in [start, end). What can't be read counts as one."""
    try:
        return IntentReader(store, flushed).has_any_in(start, end)
    except OuroError:
        return True


def clear_flushed(store: Store, deletion: RangeDeletion, start: bytes, end: bytes | None) -> None:
    """Add the intents of all transactions at the positions [start, end) to a deletion."""
    for flushed in _in_store(store):
        deletion.add(LOG, _PREFIX + flushed.name + start, _PREFIX + flushed.name + (end or LAST))
        for layer in (flushed.locks, flushed.values):
            low, high = layer.isolate(store, start, end)
            deletion.add(LOG, low, high)


def read_flushed(store: Store, start: bytes, end: bytes | None, cursor: bytes) -> list[tuple[bytes, bytes]]:
    """Return the next intents at the positions [start, end) for a replica that fetches them; none at the end.

    Each single intent or block comes with its key in the store, without ``flushed/``. The keys are at least ``cursor``.
    """
    for flushed in list(_in_store(store))[::-1]:
        name = flushed.name
        first = max(name + start, cursor)
        if first.startswith(name):
            if found := flushed.singles_among(store, [(first[NAME_BYTES:], end or LAST)], False):
                return [(name + position, intent) for position, intent in found]
        for layer in (flushed.locks, flushed.values):
            prefix = layer.prefix[len(_PREFIX) :]
            first = max(prefix + start, cursor)
            if first.startswith(prefix):
                if parts := layer.parts_among(store, [(first[len(prefix) :], end or LAST)], False):
                    return [(prefix + part.last, part.data) for part in parts]
    return []


def write_fetched(
    store: Store, fetched: Sequence[tuple[bytes, bytes]], start: bytes, end: bytes | None
) -> None:
    """Write what ``read_flushed`` has returned, as far as it lies in [start, end): the range may have split since."""
    singles = [pair for pair in fetched if start <= pair[0][NAME_BYTES:] < (end or LAST)]
    if singles:
        write_intents(store, [key for key, _ in singles], [intent for _, intent in singles])
    for key, data in fetched:
        if key[NAME_BYTES:] >= LAST and (block := Block(data).within(start, end)) is not None:
            layer_of(key[:NAME_BYTES], key[NAME_BYTES + 1]).put(store, block)
