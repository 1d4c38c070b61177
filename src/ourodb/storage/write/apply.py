"""Applies mutations: merges each record into the stored one, and writes everything in one atomic batch.

The batch also holds the entries of the index of changes (``storage.changes.entries``) and of the purge index. The
latter are written once and then assumed to be there, until the store loses a batch.

A table's *mark* says what its keys may hold. Every batch repeats it, since after a crash of the machine releases before
0.5.0 may lose one batch and keep a later one. A data file can't be ahead of the mark either: RocksDB syncs the logs
that hold its rows before it writes the file.

Most writes needn't read: a row that has every column that was ever written in its table, and is newer than all under
its key, is the result of any merge. The mark bounds what was stored before the node started, and ``recent`` the rest.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from ourodb.base.limits import (
    FETCHES_AT_ONCE_MAX,
    MARK_LAG_US_MAX,
    RECENT_AHEAD_S_MAX,
)
from ourodb.base.ports import LATER, DiskRoom, Later, Store, Write, value_of
from ourodb.cql.schema.tombstone_gc import TIMEOUT
from ourodb.errors import StoreError, StoreReadOnly
from ourodb.storage.changes.entries import ChangeEntries
from ourodb.storage.engine.families import DATA, EXPIRY, METADATA, TABLE_USE
from ourodb.storage.engine.reserve import apply_with_reserve, space_needed
from ourodb.storage.indexes.entries import NOTHING, TableIndexes
from ourodb.storage.purge.dead_spans import DeadSpans
from ourodb.storage.purge.expiry import FAR, entry, first_due
from ourodb.storage.read.row import Wait
from ourodb.storage.records.key_values import AFTER_PREFIX, space_prefix
from ourodb.storage.records.keys import RANGE_TOMBSTONE_BYTE, ROW
from ourodb.storage.records.merge import merge
from ourodb.storage.records.mutation import KeyedRecord, Mutation, latest_of
from ourodb.storage.records.range_tombstones import Fragment, add, overlapping
from ourodb.storage.records.record import (
    ANY_PARTS,
    RANGE_FORMAT,
    ROW_FORMAT,
    decode_range,
    encode_range,
    greatest_timestamp,
    is_of_counters,
    is_plain,
    restamp,
)
from ourodb.storage.write.checked_spans import Checks
from ourodb.storage.write.past import Past
from ourodb.storage.write.range_deletion import Cleared, is_empty
from ourodb.storage.write.recent import overtakes, summary_of

INDEXED_MAX: Final = 4096
"""Entries of the purge index remembered per table, so that steady writes to a partition don't write them again."""

HAS_HEADERS: Final = 0x01
_NO_SLOTS: Final = array("q")


class UnknownIncarnation(StoreError):
    """The mutation is for a table that was dropped or truncated, or that this node hasn't heard of."""


class TableUse:
    """The state of a table's stored keys, shared by all versions of its schema.

    Attributes:
        incarnation: the first four bytes of the table's keys.
        has_headers: a header, an element of a static column or a range tombstone was ever written. Reads don't look for
            them until then.
        mark: the write that stores ``has_headers``, ``parts`` and ``marked_us``; None until the table needs one.
        parts: all that its rows have ever had (``storage.records.record.parts_of``); ``ANY_PARTS`` if that isn't known.
        marked_us: no row is more than ``MARK_LAG_US_MAX`` newer.
        earlier_us: no row is newer that was stored before the mark was loaded, or that was far ahead of the clock.
        recent: the greatest timestamp of the other rows, by the hash of the key; all tables of a node share it.
        gc_grace_s: as in the newest version of the table.
        purge_mode: when tombstones may be purged (``cql.schema.tombstone_gc``).
        purged_after_s: the least time from a tombstone's arrival to its purge.
        carried_s: a younger write may still be sent to replicas that missed it, as no tombstone for it is purged yet.
        stamped_from_s: the earliest arrival time that a new tombstone gets, whatever the clock says; else a repair that
            never saw it would allow its purge (``storage.purge.compared``).
        indexed: the entries of the purge index last written.
        watched: the partition that the purge is working on; a write to it resets this to None.
        gathered: for each large write in progress (``storage.write.gather``), by partition: the suffixes of the keys
            that other writes have changed meanwhile.
        past: keeps the old values of rows, for reads as of a time; so every write reads. It stays once it is set.
        indexes: the table's current indexes; None if it has none.
        changes: makes the entries of its index of changes; None if it has none.
        is_written: the table has changed since repair last reset this, at ``unchanged_since_s``.
        dead_bytes: what deletions and the purge have removed since the store was last told.
        garbage_spaces: in PostgreSQL's table, the prefixes of the spaces that have lost values since then, each with
            the bytes of its purged tombstones.
        dead_spans, checks: the node's, if this is PostgreSQL's table.
        piece_keys: how many of PostgreSQL's keys were written since the start.
        cleared: will list the ranges that are deleted from now on.
    """

    def __init__(self, incarnation: bytes, gc_grace_s: int, *, has_headers: bool) -> None:
        self.incarnation = incarnation
        self.is_written = True
        self.unchanged_since_s = 0
        self.dead_bytes = 0
        self.garbage_spaces: dict[bytes, int] = {}
        self.dead_spans: DeadSpans | None = None
        self.checks = Checks()
        self.piece_keys = 0
        self.cleared = Cleared()
        self.gc_grace_s = self.purged_after_s = self.carried_s = gc_grace_s
        self.purge_mode = TIMEOUT
        self.stamped_from_s = 0
        self.indexed: dict[bytes, None] = {}
        self.watched: bytes | None = None
        self.gathered: dict[bytes, list[dict[bytes, None]]] = {}
        self.past: Past | None = None
        self.indexes: TableIndexes | None = None
        self.changes: ChangeEntries | None = None
        self.has_headers = has_headers
        self.mark: Write | None = None
        self.parts = ANY_PARTS
        self.marked_us = self.earlier_us = 0
        self.recent = _NO_SLOTS

    def note_garbage_at(self, keys: list[bytes], purged_bytes: int = 0) -> None:
        """Note the spaces of ascending keys whose values were replaced or deleted, if this is PostgreSQL's table.

        Args:
            purged_bytes: what the purge has removed with these keys. Each key is taken to have an equal share.
        """
        at = 0
        while at < len(keys) and self.dead_spans is not None:
            first, prefix = at, space_prefix(keys[at])
            at += 1
            if at < len(keys) and keys[at].startswith(prefix):
                at = bisect_left(keys, prefix + AFTER_PREFIX, at)
            share = purged_bytes * (at - first) // len(keys)
            self.garbage_spaces[prefix] = self.garbage_spaces.get(prefix, 0) + share

    @classmethod
    def stored(cls, store: Store, incarnation: bytes, gc_grace_s: int, recent: array[int]) -> TableUse:
        """Load a table's state from a store."""
        mark = value_of(store, METADATA, TABLE_USE + incarnation) or b"\x00"
        use = cls(incarnation, gc_grace_s, has_headers=bool(mark[0] & HAS_HEADERS))
        use.recent = recent
        if len(mark) > 1:
            use.marked_us = int.from_bytes(mark[1:9], "big")
            use.parts = int.from_bytes(mark[9:], "big", signed=True)
            use.earlier_us = use.marked_us + MARK_LAG_US_MAX
            use._renew_mark()
        elif is_empty(store, DATA, incarnation, (int.from_bytes(incarnation, "big") + 1).to_bytes(4, "big")):
            use.parts = 0
        return use

    @classmethod
    def widened_mark(
        cls, store: Store, incarnation: bytes, has_headers: bool, parts: int, newest_us: int
    ) -> Write:
        """Return the mark of a table that isn't in use yet, for its stored rows and for more with these properties."""
        use = cls.stored(store, incarnation, 0, _NO_SLOTS)
        use.has_headers = use.has_headers or has_headers
        use.parts |= parts
        use.marked_us = max(use.marked_us, newest_us)
        use._renew_mark()
        assert use.mark is not None
        return use.mark

    @property
    def is_followed(self) -> bool:
        """Whether a write concerns more than its rows and the mark."""
        has_entries = self.past is not None or self.indexes is not None or self.changes is not None
        return has_entries or self.dead_spans is not None or self.watched is not None or bool(self.gathered)

    def note(self, key: bytes, suffix: bytes, record: bytes, now_s: int) -> bool:
        """Take note of a record, before it is written. Returns whether the stored one needn't be read for that."""
        if suffix[0] != ROW and not self.has_headers:
            self.has_headers = True
            self._renew_mark()
        if record[0] != ROW_FORMAT or self.parts == ANY_PARTS:
            return False
        parts, least_us, greatest_us = summary_of(record)
        if parts & ~self.parts or greatest_us > self.marked_us + MARK_LAG_US_MAX:
            self.parts |= parts
            self.marked_us = max(self.marked_us, greatest_us)
            self._renew_mark()
        if self.past is not None:
            return False
        # In ``recent`` such a row would make the writes of other tables read, too.
        is_ahead = greatest_us > (now_s + RECENT_AHEAD_S_MAX) * 1_000_000
        is_newest = overtakes(self.recent, key, record, not is_ahead) and least_us > self.earlier_us
        if is_ahead:
            self.earlier_us = max(self.earlier_us, greatest_us)
        return is_newest and parts == self.parts and parts != ANY_PARTS and self.indexes is None

    def _renew_mark(self) -> None:
        mark = bytes((HAS_HEADERS if self.has_headers else 0,)) + self.marked_us.to_bytes(8, "big")
        mark += self.parts.to_bytes(self.parts.bit_length() // 8 + 1, "big", signed=True)
        self.mark = METADATA, TABLE_USE + self.incarnation, mark

    def note_written(self, mutation: Mutation) -> None:
        """Tell repair, the purge and the large writes in progress that a mutation is in the store."""
        self.is_written = True
        if self.watched is not None and self.watched == mutation.position:
            self.watched = None
        if self.gathered:
            self.touch(mutation.position, [suffix for suffix, _ in mutation.writes])
        if self.dead_spans is not None:
            for suffix, record in mutation.writes:
                keys = [self.incarnation + mutation.position + suffix]
                self.note_keys(keys, greatest_timestamp(record))
                if not is_plain(record):
                    self.dead_spans.note_merged_tombstone(keys[0])

    def note_keys(self, keys: list[bytes], at_us: int, replaced: Sequence[bytes] = ()) -> None:
        """Tell those who spare scans of PostgreSQL's table that ascending stored keys get records of a time.

        Args:
            replaced: those of the keys that are known to have records now.
        """
        assert self.dead_spans is not None
        self.dead_spans.note_written(keys, replaced)
        self.checks.note_written(keys, at_us)

    def touch(self, position: bytes, suffixes: Iterable[bytes]) -> None:
        """Report changed keys of a partition to the large writes in progress."""
        for touched in self.gathered.get(position, ()):
            touched.update(dict.fromkeys(suffixes))

    def forget_gathered(self, position: bytes, touched: dict[bytes, None]) -> None:
        """Unregister the large write that collected changes in ``touched``."""
        left = [other for other in self.gathered[position] if other is not touched]
        if left:
            self.gathered[position] = left
        else:
            del self.gathered[position]

    def remember(self, index_entry: bytes) -> None:
        """Note that an entry of the purge index is stored."""
        indexed = self.indexed
        if len(indexed) >= INDEXED_MAX:
            del indexed[next(iter(indexed))]
        indexed[index_entry] = None


def apply_all(
    store: Store,
    changes: Sequence[tuple[TableUse, Mutation]],
    now_s: int,
    *,
    keeps_past: bool = False,
    copied_us: int | None = None,
    least: DiskRoom = DiskRoom.AMPLE,
    are_new: bool = False,
) -> Wait | None:
    """Apply mutations in one atomic batch.

    Args:
        now_s: this node's time, seconds.
        keeps_past: a range has committed them: record the old values (``TableUse.past``), also on a full disk.
        copied_us: the records without a later timestamp are copies (``storage.changes.entries``); None: none is.
        least: the space with which the store takes them even if they add rows.
        are_new: the caller has just seen that none of their keys is stored.
    Returns:
        None if they are applied. Wait if none was: fetch the key and call again.
    """
    merged = Merged(store, now_s, keeps_past=keeps_past, are_new=are_new)
    for use, mutation in changes:
        merged.add(use, mutation, mutation.writes)
        if len(merged.cold) >= FETCHES_AT_ONCE_MAX:
            break
    if merged.cold:
        return wait_for(store, merged.cold)
    others = merged.others(changes, copied_us)
    writes: list[Write] = [(DATA, key, record) for key, record in merged.pending.items()]
    writes += others
    try:
        store.apply(writes)
    except StoreReadOnly:
        needed = DiskRoom.CRITICAL if keeps_past else space_needed([mutation for _, mutation in changes])
        apply_with_reserve(store, writes, min(needed, least))
    merged.applied(changes)
    return None


def apply_plain(store: Store, use: TableUse, mutations: list[Mutation], now_s: int) -> bool:
    """``apply_all`` for plain rows of one table that nothing else follows; False if it has applied nothing."""
    if use.is_followed:
        return False
    incarnation = mutations[0].incarnation
    for mutation in mutations:
        if (
            mutation.incarnation != incarnation
            or len(mutation.writes) != 1
            or not is_plain(mutation.writes[0][1])
        ):
            return False
    pending: dict[bytes, bytes] = {}
    for mutation in mutations:
        suffix, record = mutation.writes[0]
        key = use.incarnation + mutation.position + suffix
        is_blind = use.note(key, suffix, record, now_s)
        stored = pending[key] if key in pending else None if is_blind else store.get(DATA, key)
        if stored is None:
            pending[key] = record
        elif not isinstance(stored, bytes):
            return False
        elif (merged := merge(stored, record)) != stored:
            pending[key] = merged
    writes: list[Write] = [(DATA, key, record) for key, record in pending.items()]
    if use.mark is not None:
        writes.append(use.mark)
    try:
        store.apply(writes)
    except StoreReadOnly:
        return False
    use.is_written = True
    return True


def _named(changes: Sequence[tuple[TableUse, Mutation]], copied_us: int | None) -> list[Write]:
    """Return the entries that name these mutations in the indexes of changes."""
    by_table: dict[ChangeEntries, list[Mutation]] = {}
    for use, mutation in changes:
        if use.changes is not None:
            by_table.setdefault(use.changes, []).append(mutation)
    writes: list[Write] = []
    for entries, mutations in by_table.items():
        writes.extend(entries.of_writes(mutations, copied_us))
    return writes


def _marks(changes: Sequence[tuple[TableUse, Mutation]]) -> list[Write]:
    """Return the mark of each table once."""
    return list({use.incarnation: use.mark for use, _ in changes if use.mark is not None}.values())


class Merged:
    """Records merged with the stored ones, and not written yet.

    Attributes:
        pending: the merged records by key.
        cold: keys that aren't in memory; their records aren't merged yet.
        fetched: the values of such keys, once the caller has fetched them.
    """

    __slots__ = (
        "_are_new",
        "_before",
        "_entries",
        "_keeps_past",
        "_now_s",
        "_pasts",
        "_ranges",
        "_store",
        "_stored",
        "cold",
        "fetched",
        "pending",
    )

    def __init__(self, store: Store, now_s: int, *, keeps_past: bool = False, are_new: bool = False) -> None:
        self.pending: dict[bytes, bytes] = {}
        self.cold: dict[bytes, None] = {}
        self.fetched: dict[bytes, bytes | None] = {}
        self._store = store
        self._stored: dict[bytes, bytes | None] = {}
        """The old values of keys of tables with indexes."""
        self._now_s = now_s
        self._ranges: dict[bytes, list[Fragment]] = {}
        self._entries: dict[bytes, TableUse] = {}
        self._keeps_past = keeps_past
        self._are_new = are_new
        self._before: list[Write] = []
        """The writes that record old values in PAST."""
        self._pasts: dict[bytes, tuple[Past, int]] = {}
        """For range tombstones, by key prefix: their ``Past`` and the time of the change."""

    def add(
        self, use: TableUse, mutation: Mutation, writes: Sequence[KeyedRecord], *, keeps_all: bool = False
    ) -> None:
        """Merge some of a mutation's records. This is safe to repeat, and stops early if many keys are cold.

        Args:
            keeps_all: keep a record pending even if it changes nothing.
        """
        store, now_s, pending, cold = self._store, self._now_s, self.pending, self.cold
        prefix = use.incarnation + mutation.position
        past = use.past if self._keeps_past else None
        at_us = 0 if past is None else latest_of(mutation)
        arrived_s = max(now_s, use.stamped_from_s)
        foreign = mutation.stamped_at != arrived_s
        due_s = FAR
        for suffix, record in writes:
            may_delete = not (is_plain(record) or is_of_counters(record))
            if may_delete:
                if foreign:
                    record = restamp(record, arrived_s)
                due_s = min(due_s, first_due(record, use.purged_after_s, now_s))
            key = prefix + suffix
            is_blind = use.note(key, suffix, record, now_s) or self._are_new
            if record[0] == RANGE_FORMAT:
                end, deletion = decode_range(record)
                gathered = self._ranges.setdefault(prefix + RANGE_TOMBSTONE_BYTE, [])
                gathered.append((suffix[1:], end, deletion))
                if past is not None:
                    self._pasts[prefix + RANGE_TOMBSTONE_BYTE] = past, at_us
                continue
            stored = pending.get(key)
            if stored is None and not is_blind:
                found = store.get(DATA, key)
                if found is LATER:
                    if key not in self.fetched:
                        cold[key] = None
                        if len(cold) == FETCHES_AT_ONCE_MAX:
                            return
                        continue
                    found = self.fetched[key]
                assert not isinstance(found, Later)
                stored = found
                if use.indexes is not None:
                    self._stored[key] = found
            if stored is None:
                pending[key] = record
            else:
                merged = merge(stored, record)
                if merged == stored and not keeps_all:
                    continue
                pending[key] = merged
                if use.dead_spans is not None:
                    use.note_garbage_at([key])
                if may_delete and len(merged) < len(stored):
                    use.dead_bytes += len(stored) - len(merged)
            if past is not None:
                self._before.append(past.before(key, stored, at_us))
        if due_s != FAR:
            self._entries[entry(due_s, now_s, use.incarnation, mutation.position)] = use

    def others(
        self, changes: Sequence[tuple[TableUse, Mutation]], copied_us: int | None = None
    ) -> list[Write]:
        """Return the writes that accompany the records: marks, index entries, range tombstones, the purge index.

        The caller writes them at once, since the entries of an index of changes are in the order of their writing.

        Args:
            changes: the mutations that the records came from.
            copied_us: as for ``apply_all``.
        """
        writes = self._before + _marks(changes)
        has_cdc = False
        for use, mutation in changes:
            if use.indexes is not None and not use.indexes.are_dropped:
                writes.extend(self._indexed(use, use.indexes, mutation))
            if use.changes is not None:
                has_cdc = True
                writes.extend(use.changes.of_merged(mutation, self.pending))
        for base, fragments in self._ranges.items():
            changed, before = _refragment(self._store, base, fragments)
            writes.extend(changed)
            if base in self._pasts:
                past, at_us = self._pasts[base]
                writes.extend([past.before(key, before.get(key), at_us) for _, key, _ in changed])
        writes.extend(
            [(EXPIRY, entry, b"") for entry, use in self._entries.items() if entry not in use.indexed]
        )
        if has_cdc:
            writes.extend(_named(changes, copied_us))
        return writes

    def _indexed(self, use: TableUse, indexes: TableIndexes, mutation: Mutation) -> list[Write]:
        """Return the changes of entries for the current indexes, one of which may be newer than the first merge."""
        prefix = use.incarnation + mutation.position
        writes: list[Write] = []
        for suffix, _ in mutation.writes:
            record = self.pending.get(prefix + suffix)
            if record is not None:
                before = self._stored.get(prefix + suffix)
                writes.extend(indexes.changes(mutation.position, suffix, before, record))
        if self._keeps_past and use.past is not None and writes:
            at_us, past = latest_of(mutation), use.past
            return writes + [
                past.before(key, NOTHING if value is None else None, at_us) for _, key, value in writes
            ]
        return writes

    def applied(self, changes: Iterable[tuple[TableUse, Mutation]]) -> None:
        """Update the tables' state once the batch of these mutations is in the store."""
        for use, mutation in changes:
            use.note_written(mutation)
        for index_entry, use in self._entries.items():
            if index_entry not in use.indexed:
                use.remember(index_entry)


def wait_for(store: Store, cold: Mapping[bytes, None]) -> Wait:
    """Fetch all these keys at once, and wait for the last, which most likely arrives last."""
    *others, last = cold
    for key in others:
        store.fetch(DATA, key, lambda value: None)
    return Wait(last)


def _refragment(
    store: Store, base: bytes, arriving: Sequence[Fragment]
) -> tuple[list[Write], dict[bytes, bytes]]:
    """Return the writes that merge new fragments into the stored ones, and the stored records that they overlap."""
    start = min(fragment[0] for fragment in arriving)
    end = max(fragment[1] for fragment in arriving)
    before = list(overlapping(store, base, start, end))
    after = list(before)
    for low, high, deletion in arriving:
        add(after, low, high, deletion)
    kept = {fragment[0]: fragment for fragment in after}
    known = {fragment[0]: fragment for fragment in before}
    writes: list[Write] = [(DATA, base + low, None) for low in known if low not in kept]
    for low, high, deletion in after:
        if known.get(low) != (low, high, deletion):
            writes.append((DATA, base + low, encode_range(high, deletion)))
    return writes, {base + low: encode_range(high, deletion) for low, high, deletion in before}
