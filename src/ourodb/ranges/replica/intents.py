"""The intents and records that transactions over several ranges leave in them until they are resolved.

An *intent* (``Promise``) has the changes for one partition, and the key of an earlier partition (``record_place``).
There a *record* says that the transaction committed, at the timestamp of the record's row. Both are rows of the
*ledger*, a table that no client sees, under the position of their partition. So they are in the log and on all
replicas, and move and split with the range like other rows.

Every replica also has them in memory: other reads and writes of a partition with an intent wait until the transaction's
outcome is known.
"""

from __future__ import annotations

from collections.abc import Sequence
from types import MappingProxyType
from typing import Final
from uuid import UUID

from ourodb.cluster.topology.ranges import Range
from ourodb.cql.types import BLOB
from ourodb.cql.types import UUID as UUID_TYPE
from ourodb.ports import Store, Write
from ourodb.ranges.replica.transaction_records import Promise, Record, decode, encode
from ourodb.schema.model import Column, ColumnKind, Table, TableOptions
from ourodb.storage.families import DATA
from ourodb.storage.keys import ROW_BYTE, TableKeys
from ourodb.storage.mutation import Mutation
from ourodb.storage.record import DELETION, Row, UniformShape, encode_row, greatest_timestamp

LEDGERS: Final = 0xC000_0000
"""A ledger's incarnation is this plus the number of its keyspace's first range."""

_ID_BYTES: Final = 17
"""The size of a transaction's id in a key, with the byte that says that it isn't null."""
_LENGTH_BYTES: Final = 4
_SHAPE: Final = UniformShape([1])
_STRUCK: Final = encode_row(Row(deletion=(1, 0)))


def ledger_keys(table: Table) -> TableKeys:
    """Return a ledger's key codec. It reads a key from the end, since the position may be of any table."""
    keys = TableKeys(table)
    keys.position_end = lambda key: len(key) - 1 - _ID_BYTES
    return keys


def ledger_table(keyspace: str, first: int) -> Table:
    """The ledger of a keyspace whose first range has this number."""
    columns = (
        Column("position", BLOB, ColumnKind.PARTITION_KEY, 0),
        Column("transaction", UUID_TYPE, ColumnKind.CLUSTERING, 0),
        Column("entry", BLOB, ColumnKind.REGULAR, id=1),
    )
    incarnation = LEDGERS + first
    return Table(
        keyspace,
        "",
        UUID(int=incarnation),
        incarnation,
        MappingProxyType({column.name: column for column in columns}),
        TableOptions(gc_grace_seconds=0),
        next_column_id=2,
    )


Noted = tuple[bytes, bytes, bytes]
"""A change of the ledger: the position, the rest of the key, and the record."""


def noted(incarnation: int, position: bytes, transaction: bytes, entry: Promise | Record) -> Mutation:
    """Return the change that puts an intent or a record into the ledger."""
    payload = encode(entry)
    record = _SHAPE.record(1, len(payload).to_bytes(_LENGTH_BYTES, "big") + payload)
    return Mutation(incarnation, position, [(_suffix(transaction), record)])


def struck(incarnation: int, position: bytes, transaction: bytes) -> Mutation:
    """Return the change that removes an intent or a record from the ledger."""
    return Mutation(incarnation, position, [(_suffix(transaction), _STRUCK)])


def _suffix(transaction: bytes) -> bytes:
    return ROW_BYTE + b"\x20" + transaction


class Intents:
    """One replica's intents and transaction records, in memory.

    Attributes:
        promises: the intents, by position, then by transaction.
        records: by transaction: the record's position, its commit timestamp (us), and the record.
    """

    __slots__ = ("_promised_us", "_start", "incarnation", "promises", "records")

    def __init__(self, table: Table) -> None:
        self.incarnation = table.incarnation
        self._start = self.incarnation.to_bytes(4, "big")
        self.promises: dict[bytes, dict[bytes, Promise]] = {}
        self._promised_us: dict[tuple[bytes, bytes], int] = {}
        """When, by position and transaction."""
        self.records: dict[bytes, tuple[bytes, int, Record]] = {}

    def load(self, store: Store, range_: Range) -> None:
        """Replace the content with the ledger's rows in the store."""
        self.promises.clear()
        self._promised_us.clear()
        self.records.clear()
        end = (self.incarnation + 1).to_bytes(4, "big") if range_.end is None else self._start + range_.end
        for key, record in store.scan(DATA, self._start + range_.start, end):
            self._follow(key[4 : -1 - _ID_BYTES], key[-_ID_BYTES + 1 :], record)

    def keep(self, range_: Range) -> None:
        """Drop what lies outside the range: after a split the new range's replica has it."""
        for position in [each for each in self.promises if not range_.has(each)]:
            for transaction in self.promises.pop(position):
                del self._promised_us[position, transaction]
        for transaction in [id for id, (position, _, _) in self.records.items() if not range_.has(position)]:
            del self.records[transaction]

    def split(self, mutations: Sequence[Mutation]) -> tuple[Sequence[Mutation], list[Noted]]:
        """Divide changes that are about to be applied into those of clients' rows and those of the ledger.

        The ledger's are not merged, and leave no tombstones: every replica applies the log in order, and nothing else
        writes there.
        """
        merged: list[Mutation] = []
        entries: list[Noted] = []
        for mutation in mutations:
            if mutation.incarnation != self.incarnation:
                merged.append(mutation)
            else:
                for suffix, record in mutation.writes:
                    entries.append((mutation.position, suffix, record))
        return merged, entries

    def writes(self, entries: Sequence[Noted]) -> list[Write]:
        """Return the store's writes for changes of the ledger."""
        return [
            (DATA, b"%b%b%b" % (self._start, position, suffix), None if record[1] & DELETION else record)
            for position, suffix, record in entries
        ]

    def follow(self, entries: Sequence[Noted]) -> bool:
        """Take in changes of the ledger that were applied; return whether one has ended an intent."""
        is_gone = False
        for position, suffix, record in entries:
            is_gone |= self._follow(position, suffix[-_ID_BYTES + 1 :], record)
        return is_gone

    def _follow(self, position: bytes, transaction: bytes, record: bytes) -> bool:
        # The row has one column, and an entry is never empty.
        entry = None if record[1] & DELETION else decode(record[_SHAPE.values_offset + _LENGTH_BYTES :])
        if isinstance(entry, Promise):
            self.promises.setdefault(position, {})[transaction] = entry
            self._promised_us[position, transaction] = greatest_timestamp(record)
            return False
        if entry is not None:
            self.records[transaction] = position, greatest_timestamp(record), entry
        elif transaction in self.records and self.records[transaction][0] == position:
            del self.records[transaction]
        # A record replaces an intent in its row, as a deletion does.
        left = self.promises.get(position, {})
        was_there = left.pop(transaction, None) is not None
        self._promised_us.pop((position, transaction), None)
        if was_there and not left:
            del self.promises[position]
        return was_there

    def blocks(self, position: bytes, transaction: bytes) -> bool:
        """Whether another transaction has an intent on a partition."""
        there = self.promises.get(position)
        return there is not None and any(each != transaction for each in there)

    def hides(self, start: bytes, end: bytes | None, at_us: int) -> bool:
        """Whether an intent keeps the partitions in [start, end) from being read as of a moment; 0: now.

        A transaction commits later than all its intents, so intents after the moment don't matter. A read of many
        partitions therefore waits only for the transactions that were in flight then, however many follow.
        """
        return any(
            start <= position
            and (end is None or position < end)
            and any(
                promise.changes and (not at_us or self._promised_us[position, transaction] < at_us)
                for transaction, promise in there.items()
            )
            for position, there in self.promises.items()
        )
