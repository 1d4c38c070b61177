"""Holds back the answer to a read until the flushed intents among its keys are known not to change it.

The replica reads first, and asks for each transaction's status afterwards. One that is still open then has yet to ask
for its commit timestamp, just as if its intents had arrived after the read.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from ourodb.base.ports import Store
from ourodb.errors import OuroError
from ourodb.replication.kv.messages.read_messages import Answer, Get, Scan
from ourodb.replication.kv.messages.steps import TransactionStatus
from ourodb.replication.kv.replica.intent_resolver import IntentResolver, OnStatus
from ourodb.replication.kv.replica.leader_step import intents_of
from ourodb.replication.ranges.replica.flushed_intents import FlushedIntents, Found, has_write
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.storage.records.pieces import position_of

Met = list[tuple[FlushedIntents, Callable[[], Found]]]
"""The transactions that a read has met, each with a function that returns the intents to resolve first."""


def intents_met(store: Store, replica: RangeReplica, item: Get | Scan, answer: Answer) -> Met:
    """Return the intents that may change an answer. Raises the store's errors."""
    met: Met = []
    checker = item.checker if isinstance(item, Scan) else b""
    for flushed in intents_of(replica).flushed.values():
        is_later = item.at_us <= flushed.after_us and not item.is_newest and not checker
        if is_later or flushed.transaction == checker:
            continue
        if isinstance(item, Scan):
            for start, end in _covered_spans(item, answer):
                if flushed.first_in(store, start, end):
                    met.append((flushed, partial(flushed.piece_in, store, start, end, item.is_backward)))
                    break
        elif written := _written(store, flushed, sorted(set(item.positions[: len(answer.values)]))):
            met.append((flushed, partial(flushed.piece_at, store, written)))
    return met


def has_flushed_rows(store: Store, replica: RangeReplica, start: bytes, end: bytes) -> bool:
    """Whether a transaction's intents in [start, end) begin with a write, or can't be read."""
    try:
        return any(
            _written(store, flushed, [flushed.first_in(store, start, end)])
            for flushed in intents_of(replica).flushed.values()
        )
    except OuroError:
        return True


def _written(store: Store, flushed: FlushedIntents, positions: list[bytes]) -> list[bytes]:
    return [each for each in positions if (intent := flushed.get(store, each)) and has_write(intent)]


def _covered_spans(item: Scan, answer: Answer) -> list[tuple[bytes, bytes]]:
    """Return a scan's spans as far as its answer reaches."""
    spans = list(item.spans or [(item.start, item.end)])
    if not answer.last_key:
        return spans
    last = position_of(answer.last_key)
    if item.is_backward:
        return [(max(start, last), end) for start, end in spans if last < end]
    return [(start, min(end, last + b"\0")) for start, end in spans if start <= last]


def push_all(
    resolver: IntentResolver, replica: RangeReplica, met: Met, done: OnStatus, status: TransactionStatus
) -> None:
    """Push each transaction in turn. ``done`` gets ``OPEN`` if the answer stands, or else the status against it."""
    if status not in (TransactionStatus.OPEN, TransactionStatus.ABORTED):
        done(status)
    elif met:
        resolver.push(replica, met[0][0], met[0][1], partial(push_all, resolver, replica, met[1:], done))
    else:
        done(TransactionStatus.OPEN)
