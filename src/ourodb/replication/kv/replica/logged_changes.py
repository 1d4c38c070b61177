"""Reads a page of a change scan from a range's Raft log.

An entry's stamp is later than all its changes, and stamps never fall. So the changes after a time all follow the last
entry whose stamp is up to that time. There is no such bound at the other end: a resolution may put an early commit into
any later entry. The log is therefore read to its end, and each change is judged by its own timestamp.
"""

from __future__ import annotations

from typing import Final

from ourodb.base import limits
from ourodb.replication.kv.messages.change_pages import page_of, page_of_piece
from ourodb.replication.kv.messages.read_messages import LOG_CURSOR, Changes, ReadReply
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_POSITION
from ourodb.replication.ranges.replica.clearing import NO_TABLE
from ourodb.replication.ranges.replica.entries import changes_of, has_changes, head_of
from ourodb.replication.ranges.replica.flushed_intents import NAME_BYTES
from ourodb.replication.ranges.replica.intent_blocks import Block
from ourodb.replication.ranges.replica.packing import packed
from ourodb.replication.ranges.replica.pieces import BLOCK, FLUSHED, INTENTS, RESOLVED, ROWS
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.storage.records.key_values import value_of
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.pieces import key_of
from ourodb.storage.records.record import greatest_timestamp

_WITHOUT_ROWS: Final = (INTENTS, FLUSHED, BLOCK, NO_TABLE)


class UnknownMutation(Exception):
    """An entry has a mutation that may change rows in a way that this module doesn't know."""


def first_entry_after(replica: RangeReplica, after_us: int) -> int:
    """Return the index from which the log has all changes after a time, and only of this range's keys; else 0.

    Before the entry that marks the last split or merge, the log has other ranges' keys, or lacks the absorbed ones.
    """
    entry = replica.archive.last_entry_up_to(after_us, replica.applied)
    return entry.index + 1 if entry is not None and head_of(entry).epoch >= replica.range.since else 0


def read_log(
    replica: RangeReplica, table: bytes, item: Changes, first: int, last: int, answer: ReadReply
) -> bool:
    """Fill in a page from the committed entries [first, last], and where to go on. False: the log can't tell.

    Args:
        table: the incarnation of PostgreSQL's table.
    """
    parts: list[bytes] = []
    # An archive ends silently at a gap or at damage. Then no entry comes for the next index.
    entries = replica.archive.entries(first, last, limits.GATEWAY_ANSWER_BYTES_MAX) if first <= last else []
    if first <= last and not entries:
        return False
    work = 0
    for entry in entries:
        mutations = changes_of(entry) if has_changes(entry) else []
        try:
            parts += [_page_of_mutation(replica, table, item, each) for each in mutations]
        except UnknownMutation:
            return False
        first, work = entry.index + 1, work + 1 + len(mutations)
        if work >= limits.GATEWAY_SCAN_KEYS_MAX:
            break
    answer.cells = b"".join(parts)
    answer.values = [LOG_CURSOR.pack(first, last)] if first <= last else []
    return True


def _page_of_mutation(replica: RangeReplica, table: bytes, item: Changes, mutation: Mutation) -> bytes:
    """Return what one mutation adds to the scan. Its time is tested first, since the next scan may meet it again."""
    kind = mutation.incarnation
    if kind in _WITHOUT_ROWS or kind == replica.intents.incarnation or mutation.position == CEILING_POSITION:
        return b""
    if len(mutation.writes) != 1:
        raise UnknownMutation
    suffix, record = mutation.writes[0]
    at_us = greatest_timestamp(record)
    if not item.after_us < at_us <= item.at_us:
        return b""
    if kind == ROWS and suffix[:4] == table:
        return page_of_piece(at_us, suffix[4:])
    if kind == RESOLVED and suffix[NAME_BYTES - 4 : NAME_BYTES] == table:
        return page_of_piece(at_us, packed(Block(suffix[NAME_BYTES:]).piece()))
    if kind == int.from_bytes(table, "big"):
        # Intents that a replica has reloaded from its disk are resolved key by key.
        return page_of([(at_us, key_of(table + mutation.position + suffix), value_of(record))])
    raise UnknownMutation
