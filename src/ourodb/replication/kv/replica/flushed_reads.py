"""Holds back the answer to a read until the flushed intents among its keys are known not to change it.

The replica reads first, and asks for each transaction's status afterwards. A transaction that is still open then has
yet to ask for its commit timestamp. That timestamp will be later than the read's, so the answer stands.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import islice

from msgspec.structs import replace

from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork, waiting
from ourodb.errors import OuroError
from ourodb.replication.kv.messages.read_messages import Get, ReadReply, Scan
from ourodb.replication.kv.messages.steps import TransactionStatus
from ourodb.replication.kv.replica.flushing import key_at
from ourodb.replication.kv.replica.intent_resolver import IntentResolver
from ourodb.replication.kv.replica.leader_step import intents_of
from ourodb.replication.ranges.replica.flushed_intents import Batch, FlushedIntents, IntentReader, has_write
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.pieces import position_of

Encounter = tuple[FlushedIntents, Callable[[], Batch], bytes]
"""A transaction that a read has met, a function that returns the intents to resolve first, and the key at which a scan
stops once these are resolved; empty if it needn't stop.
"""

Met = list[Encounter]


def intents_met(store: Store, replica: RangeReplica, item: Get | Scan, answer: ReadReply) -> Met:
    """Return the large transactions whose flushed (on-disk) writes may change an answer that has just been read.

    Only the keys that the answer covers count. A transaction is left out if it has flushed only locks, if it is known
    to commit after the read's snapshot, or if the read is its own serializable check. Raises the store's errors.
    """
    met: Met = []
    checker = item.checker if isinstance(item, Scan) else b""
    for flushed in intents_of(replica).flushed.values():
        is_later = item.at_us <= flushed.after_us and not item.is_newest and not checker
        if is_later or not flushed.has_values or flushed.transaction == checker:
            continue
        reader = IntentReader(store, flushed)
        if isinstance(item, Scan):
            if (encounter := _met_by_scan(store, reader, item, answer)) is not None:
                met.append(encounter)
        elif _meets_write(reader, item, answer):
            positions = sorted(set(item.positions[: len(answer.values)]))
            met.append((flushed, partial(flushed.batch_at, store, positions), b""))
    return met


def _met_by_scan(store: Store, reader: IntentReader, item: Scan, answer: ReadReply) -> Encounter | None:
    """Return what a scan has met of a transaction's flushed writes; None if there is none in the answer's spans.

    Scattered spans may each lie in a block of their own, and too many to search at once. The scan then counts as having
    met a write. If the transaction is open, that costs only a question. Otherwise the scan is repeated as far as this
    search has come, after it has resolved a batch, which spares the next scan a block.
    """
    flushed, spans = reader.flushed, _spans_up_to(item, answer.last_key)
    for at, (start, end) in enumerate(spans):
        if reader.has_unresolved_in(start, end):
            return _nearest_piece(store, flushed, spans[at:], item.is_backward)
        # The outer spans may end at a range's bound, which is no key.
        if reader.has_searched_enough and 0 < at < len(spans) - 1:
            find = partial(flushed.batch_among, store, [(item.start, item.end)], item.is_backward)
            return flushed, find, key_at(start)
    return None


def _meets_write(reader: IntentReader, item: Get, answer: ReadReply) -> bool:
    """Whether a transaction may have flushed a write to a key in the answer to a get.

    Scattered keys may each lie in a block of their own, so that their resolution takes many log entries, and the
    request would expire meanwhile. So if the transaction is known to have committed, this cuts the answer off before
    the first key that is still unresolved, unless no key would be left. The gateway then asks for the rest.
    A key counts as written if too many blocks have been searched before it.
    """
    for at in range(len(answer.values)):
        if reader.has_searched_enough or reader.has_write_at(item.positions[at]):
            if not at or not reader.flushed.commit_us:
                return True
            del answer.values[at:]
            break
    return False


def _nearest_piece(
    store: Store, flushed: FlushedIntents, spans: list[tuple[bytes, bytes]], is_backward: bool
) -> Encounter:
    """Return what a scan must resolve of a transaction's flushed intents, and the key at which it then stops.

    If the transaction is known to have committed, the spans are narrowed now to the first batch of intents in the
    scan's direction. So concurrent scans all choose the same batch, rather than each resolving a further one. A batch
    may cover several spans, since ANALYZE scans thousands of spans with only a few rows each.
    """
    last_key = b""
    if flushed.commit_us:
        batch = flushed.batch_among(store, spans, is_backward)
        low, high = batch.first, batch.last + b"\0"
        spans = [(max(start, low), min(end, high)) for start, end in spans if start < high and low < end]
        last_key = key_at(batch.first if is_backward else batch.last)
    return flushed, partial(flushed.batch_among, store, spans, is_backward), last_key


def scan_up_to(item: Scan, last_key: bytes) -> Scan:
    """Return a copy of a scan that stops after ``last_key``, in the scan's direction."""
    spans = _spans_up_to(item, last_key)
    return replace(item, start=min(spans)[0], end=max(spans)[1], spans=spans if item.spans else None)


def has_run_of_new_rows(store: Store, replica: RangeReplica, start: bytes, end: bytes) -> bool:
    """Whether a large transaction has unresolved inserts in [start, end) that would distort a sample of blocks.

    Many new rows with neighbouring keys fall within few blocks of the stored rows, so a sample would get far too many
    of them or none. Only the first and the last batch of each transaction's intents are tested. A read error counts as
    True.
    """
    try:
        for flushed in intents_of(replica).flushed.values():
            for is_backward in (False, True):
                if _is_mostly_new(
                    store, flushed.table, flushed.batch_among(store, [(start, end)], is_backward)
                ):
                    return True
    except OuroError:
        return True
    return False


def _is_mostly_new(store: Store, table: int, batch: Batch) -> bool:
    writes = sum([has_write(intent) for _, intent in batch.singles]) + sum(
        [part.count for part in batch.parts]
    )
    half, prefix = writes // 2, table.to_bytes(4, "big")
    if not half:
        return False
    return len(list(islice(store.scan(DATA, prefix + batch.first, prefix + batch.last), half))) < half


def _spans_up_to(item: Scan, last_key: bytes | None) -> list[tuple[bytes, bytes]]:
    """Return a scan's spans, cut off after ``last_key`` in the scan's direction; without a key, all of them."""
    spans = list(item.spans or [(item.start, item.end)])
    if not last_key:
        return spans
    last = position_of(last_key)
    if item.is_backward:
        return [(max(start, last), end) for start, end in spans if last < end]
    after = position_of(last_key + b"\0")
    return [(start, min(end, after)) for start, end in spans if start <= last]


def push_all(resolver: IntentResolver, replica: RangeReplica, met: Met) -> SlicedWork[TransactionStatus]:
    """Find out whether the large transactions whose flushed intents a read has met change the read's answer.

    Return ``OPEN`` if each is still open or has aborted, so that the answer stands. Otherwise return the first other
    status: ``COMMITTED``, ``COMMITTING`` or ``UNKNOWN``.
    """
    for flushed, find, _ in met:
        status: TransactionStatus = yield from waiting(partial(resolver.push, replica, flushed, find))
        if status not in (TransactionStatus.OPEN, TransactionStatus.ABORTED):
            return status
    return TransactionStatus.OPEN
