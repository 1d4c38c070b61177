"""A reference model of a table's content after some writes, by the rules of CQL and independent of storage.

A write is a list of *changes*: it puts cells or collection elements, or deletes columns, rows, ranges or the partition.
The model keeps the newest version of each cell and the newest timestamp of each tombstone. A cell is visible only if it
is newer than every tombstone that covers it. Timestamps are unique within a partition, so ties never occur and writes
may be applied in any order.

A cell with a short TTL may or may not have expired. All such cells of one statement expire together, and the caller
says which statements' cells count as expired (``Expiry``). An expired cell still shadows older versions.

Source: Cassandra's reconciliation rules, implemented independently.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from functools import cache
from operator import itemgetter
from typing import Any, Final

from ourodb.cql.types.murmur3 import token
from ourodb.cql.types.names import parse_type
from ourodb.storage.records.keys import composite

Value = Any
"""A column's value: int, str, a sorted tuple of elements or of (key, value), or None for null."""
Key = tuple[Any, ...]
"""Values of the columns of a partition key, or of the clustering columns."""

MARKER: Final = ""
"""The column name that stands for the row marker of an INSERT."""
Expiry = tuple[int, int]
"""Identifies cells that expire together: (a write's number, the timestamp of one of its statements)."""
FOREVER: Final = (0, 0)
"""The ``Expiry`` of a cell that doesn't expire during the run."""
NOT_DELETED: Final = -(1 << 63)
WRITES_KEPT: Final = 8
"""Recent writes that each partition keeps for error messages."""

type_of = cache(parse_type)
"""A type by its CQL name."""


@dataclass(frozen=True, slots=True)
class Column:
    """A column. ``type`` is the CQL name of its type."""

    name: str
    type: str

    @property
    def is_collection(self) -> bool:
        return self.type.startswith(("set", "map"))

    def decode(self, cell: bytes | None) -> Value:
        """Decode a cell from its wire format."""
        if cell is None:
            return None
        value = type_of(self.type).decode(cell)
        # Of a map these are pairs.
        return tuple(sorted(value)) if self.is_collection else value


@dataclass(frozen=True, slots=True)
class Shape:
    """The columns of a table.

    Attributes:
        descending: whether each clustering column is in descending order.
    """

    name: str
    partition: tuple[Column, ...]
    clustering: tuple[Column, ...] = ()
    descending: tuple[bool, ...] = ()
    statics: tuple[Column, ...] = ()
    regulars: tuple[Column, ...] = ()
    gc_grace_seconds: int = 864_000

    def create(self) -> str:
        """Return the CREATE TABLE statement."""
        columns = [f"{column.name} {column.type}" for column in (*self.partition, *self.clustering)]
        columns += [f"{column.name} {column.type} STATIC" for column in self.statics]
        columns += [f"{column.name} {column.type}" for column in self.regulars]
        names = ", ".join(column.name for column in self.partition)
        key = ", ".join([f"({names})", *(column.name for column in self.clustering)])
        # No repair runs within a run's hours, so purging tombstones must not wait for one.
        options = [f"gc_grace_seconds = {self.gc_grace_seconds}", "tombstone_gc = {'mode': 'timeout'}"]
        if self.clustering:
            options.append(f"CLUSTERING ORDER BY ({self.order(False)})")
        return (
            f"CREATE TABLE IF NOT EXISTS {self.name} ({', '.join(columns)}, PRIMARY KEY ({key}))"
            f" WITH {' AND '.join(options)}"
        )

    def order(self, reverse: bool) -> str:
        """Return the clustering order as CQL, optionally reversed."""
        return ", ".join(
            f"{column.name} {'DESC' if down != reverse else 'ASC'}"
            for column, down in zip(self.clustering, self.descending, strict=True)
        )

    @property
    def columns(self) -> tuple[Column, ...]:
        return (*self.partition, *self.clustering, *self.statics, *self.regulars)

    def column(self, name: str) -> Column:
        return next(column for column in self.columns if column.name == name)

    def token(self, key: Key) -> int:
        parts = [type_of(column.type).encode(part) for column, part in zip(self.partition, key, strict=True)]
        return token(parts[0] if len(parts) == 1 else composite(parts))

    def sorted(self, rows: Iterable[Key], reverse: bool) -> list[Key]:
        """Sort clustering keys in the table's order, optionally reversed."""
        found = list(rows)
        # The sort is stable, so sort by the last column first.
        for index in reversed(range(len(self.clustering))):
            found.sort(key=itemgetter(index), reverse=self.descending[index] != reverse)
        return found


# --- Writes ----------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Slice:
    """The rows with this clustering prefix whose next clustering column lies within bounds.

    Attributes:
        low, high: (value, whether it is inclusive), or None.
        among: the allowed values of the next column, instead of bounds.
    """

    prefix: Key = ()
    low: tuple[Value, bool] | None = None
    high: tuple[Value, bool] | None = None
    among: tuple[Value, ...] | None = None

    def covers(self, row: Key) -> bool:
        count = len(self.prefix)
        if row[:count] != self.prefix:
            return False
        if self.among is not None:
            return row[count] in self.among
        if self.low is not None and not (
            row[count] > self.low[0] or (self.low[1] and row[count] == self.low[0])
        ):
            return False
        return self.high is None or row[count] < self.high[0] or (self.high[1] and row[count] == self.high[0])


@dataclass(frozen=True, slots=True)
class Put:
    """Writes one cell.

    Attributes:
        row: None for the static row.
        column: a name, or ``MARKER``.
        path: a set's element or a map's key; None if the column is no collection.
        value: None deletes the cell.
        expires: the cell has a short TTL.
    """

    row: Key | None
    column: str
    path: Value
    value: Value
    expires: bool = False


@dataclass(frozen=True, slots=True)
class Clear:
    """Deletes all elements of a collection. With ``before``, those that the same write puts survive."""

    row: Key | None
    column: str
    before: bool = False


@dataclass(frozen=True, slots=True)
class Delete:
    """Deletes a row, a range of rows, or the partition (None)."""

    what: Key | Slice | None


Change = Put | Clear | Delete


@dataclass(frozen=True, slots=True)
class Write:
    """The changes that one statement makes to one partition.

    Attributes:
        number: unique in a run, from 1.
        changes: (timestamp, change) pairs.
        text: for error messages.
    """

    number: int
    table: str
    key: Key
    changes: tuple[tuple[int, Change], ...]
    text: str = ""

    def __str__(self) -> str:
        return self.text


# --- What is there ---------------------------------------------------------------------------------------------

Version = tuple[int, Value, Expiry]
"""(timestamp, value, its ``Expiry`` or ``FOREVER``)"""


@dataclass(slots=True)
class Row:
    """The cells and tombstones of a row. Range and partition tombstones are in its ``Partition``."""

    deleted_at: int = NOT_DELETED
    cells: dict[tuple[str, Value], Version] = field(default_factory=dict)
    cleared_at: dict[str, int] = field(default_factory=dict)

    def put(self, change: Put, timestamp: int, number: int) -> None:
        at = (change.column, change.path)
        found = self.cells.get(at)
        if found is None or timestamp > found[0]:
            expires_with = (number, timestamp) if change.expires and change.value is not None else FOREVER
            self.cells[at] = (timestamp, change.value, expires_with)

    def live(self, shadow: int) -> Iterator[tuple[tuple[str, Value], Version]]:
        """Yield the cells that no tombstone shadows, including expired ones."""
        shadow = max(shadow, self.deleted_at)
        for at, version in self.cells.items():
            if version[1] is not None and version[0] > max(shadow, self.cleared_at.get(at[0], NOT_DELETED)):
                yield at, version

    def columns(
        self, shadow: int, dead: AbstractSet[Expiry], collections: AbstractSet[str]
    ) -> dict[str, Version] | None:
        """The columns that have a value; None when the row isn't there."""
        found: dict[str, Version] = {}
        elements: dict[str, list[Value]] = {}
        for (name, path), version in self.live(shadow):
            if version[2] in dead:
                continue
            if name in collections:
                elements.setdefault(name, []).append(path if version[1] is True else (path, version[1]))
            else:
                found[name] = version
        for name, values in elements.items():
            found[name] = (NOT_DELETED, tuple(sorted(values)), FOREVER)
        return found or None


@dataclass(slots=True)
class Partition:
    """The rows and tombstones of a partition.

    Attributes:
        writes: the most recently applied writes, for error messages.
    """

    deleted_at: int = NOT_DELETED
    static: Row = field(default_factory=Row)
    rows: dict[Key, Row] = field(default_factory=dict)
    ranges: dict[Slice, int] = field(default_factory=dict)
    writes: deque[Write] = field(default_factory=lambda: deque(maxlen=WRITES_KEPT))

    def apply(self, write: Write) -> None:
        self.writes.append(write)
        for timestamp, change in write.changes:
            if isinstance(change, Delete):
                self._delete(change.what, timestamp)
                continue
            row = self.static if change.row is None else self.rows.setdefault(change.row, Row())
            if isinstance(change, Put):
                row.put(change, timestamp, write.number)
            else:
                at = timestamp - change.before
                row.cleared_at[change.column] = max(row.cleared_at.get(change.column, NOT_DELETED), at)

    def _delete(self, what: Key | Slice | None, timestamp: int) -> None:
        if what is None:
            self.deleted_at = max(self.deleted_at, timestamp)
        elif isinstance(what, Slice):
            self.ranges[what] = max(self.ranges.get(what, NOT_DELETED), timestamp)
        else:
            row = self.rows.setdefault(what, Row())
            row.deleted_at = max(row.deleted_at, timestamp)

    def shadow(self, row: Key | None) -> int:
        """Return the timestamp of the newest range or partition tombstone that covers a row."""
        newest = self.deleted_at
        if row is not None:
            for covered, timestamp in self.ranges.items():
                if timestamp > newest and covered.covers(row):
                    newest = timestamp
        return newest

    def expiring(self) -> set[Expiry]:
        """Return the ``Expiry`` of each unshadowed cell that may expire."""
        found = {version[2] for _, version in self.static.live(self.shadow(None))}
        for key, row in self.rows.items():
            found.update(version[2] for _, version in row.live(self.shadow(key)))
        found.discard(FOREVER)
        return found


class RowModel:
    """The model of one table."""

    def __init__(self, shape: Shape) -> None:
        self.shape = shape
        self.partitions: dict[Key, Partition] = {}
        columns = (*shape.statics, *shape.regulars)
        self._collections = frozenset(column.name for column in columns if column.is_collection)

    def apply(self, write: Write) -> None:
        self.partitions.setdefault(write.key, Partition()).apply(write)

    def static(self, key: Key, dead: AbstractSet[Expiry]) -> dict[str, Version] | None:
        """The static columns that have a value, or None."""
        partition = self.partitions.get(key, Partition())
        return partition.static.columns(partition.shadow(None), dead, self._collections)

    def rows(
        self, key: Key, dead: AbstractSet[Expiry], reverse: bool
    ) -> Iterator[tuple[Key, dict[str, Version]]]:
        """Yield the live rows in order, with the columns that have a value."""
        partition = self.partitions.get(key, Partition())
        for row in self.shape.sorted(partition.rows, reverse):
            columns = partition.rows[row].columns(partition.shadow(row), dead, self._collections)
            if columns is not None:
                yield row, columns
