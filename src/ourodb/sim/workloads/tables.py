"""Generates random tables, writes and SELECTs, both as CQL and as objects of the checker's model.

Values come from small sets, so that writes collide: the same row is inserted, updated, deleted and covered by range
tombstones again and again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, TypeVar

from ourodb.sim.chance import Chance
from ourodb.sim.checkers.rows import (
    MARKER,
    Change,
    Clear,
    Column,
    Delete,
    Key,
    Put,
    Shape,
    Slice,
    Value,
    Write,
    type_of,
)
from ourodb.sim.checkers.selects import Select
from ourodb.sim.workloads.stage import KEYSPACE

T = TypeVar("T")

KEYS_PER_CLIENT: Final = 4
"""Partitions of each client in each table."""
VALUES: Final = 5
"""Distinct values of a clustering column, and of a collection's elements."""
TEXTS: Final = ("", "a", "b", "ba", "ü")
CLIENTS_MAX: Final = 1_000

LONG_TTL_S: Final = 864_000
"""A TTL that outlasts every run."""
SHORT_TTL_S_MAX: Final = 3

DEFAULT_GRACE_S: Final = 864_000
SHORT_GRACE_S: Final = 1_800
"""A grace period that lets tombstones be purged in a run of some hours; see ``swept``."""

TIMESTAMP_STEP: Final = 10
"""Distance between consecutive timestamps. The values in between are for late writes."""


def swept(shape: Shape) -> bool:
    """Whether the table's tombstones may be purged during a run.

    If so, all replicas must acknowledge each write before the next one to that partition, because a replica that missed
    a deletion could legally resurrect the data. Nor may a write be older than earlier ones, because the tombstone that
    should shadow it may be gone.
    """
    return shape.gc_grace_seconds < DEFAULT_GRACE_S


Part = str | tuple[Value, str]
"""Text, or a value with its type."""


class Cql:
    """A statement builder: text, and values that become literals or bound values."""

    def __init__(self, *parts: Part) -> None:
        self.parts = list(parts)

    def add(self, *parts: Part) -> None:
        self.parts += parts

    def values(self, typed: Iterable[tuple[Value, str]]) -> None:
        """Append ``(1, 2)``."""
        self.add("(")
        for index, value in enumerate(typed):
            self.add(", " if index else "", value)
        self.add(")")

    def equal(self, columns: Sequence[Column], values: Sequence[Value], before: str = " AND ") -> None:
        """Append `` AND a = 1 AND b = 2`` for the first columns, one for each value. ``before`` is the first AND."""
        for index, value in enumerate(values):
            self.add(" AND " if index else before, f"{columns[index].name} = ", (value, columns[index].type))

    def text(self) -> str:
        """Return the statement with literals."""
        return "".join(part if isinstance(part, str) else literal(*part) for part in self.parts)

    def bound(self) -> tuple[str, list[bytes | None]]:
        """Return the statement with bind markers, and their values."""
        text = "".join(part if isinstance(part, str) else "?" for part in self.parts)
        return text, [encoded(*part) for part in self.parts if not isinstance(part, str)]


def literal(value: Value, type: str) -> str:
    if value is None:
        return "null"
    if isinstance(value, str):
        return "'" + value.replace("'", "''") + "'"
    if type.startswith("set"):
        return "{" + ", ".join(literal(element, "") for element in value) + "}"
    if type.startswith("map"):
        return "{" + ", ".join(f"{literal(key, '')}: {literal(element, '')}" for key, element in value) + "}"
    return str(value)


def encoded(value: Value, type: str) -> bytes | None:
    if value is None:
        return None
    return type_of(type).encode(dict(value) if type.startswith("map") else value)


def some(random: Chance, items: Sequence[T]) -> list[T]:
    """Return a random subset of the items, in their order."""
    return [item for item in items if random.below(2)]


# --- Tables ----------------------------------------------------------------------------------------------------


def draw_shape(random: Chance, name: str) -> Shape:
    """Draw a random table."""
    partition = [Column("p", random.choice(["int", "text"]))]
    if random.below(3) == 0:
        partition.append(Column("q", "int"))
    clustering = [
        Column(f"c{number}", random.choice(["int", "int", "text"])) for number in range(random.below(3))
    ]
    statics = [Column("s", "int")] if clustering and random.below(3) else []
    if statics and random.below(2):
        statics.append(Column("t", "set<int>"))
    regulars = [Column("v", "int"), Column("w", "text")]
    regulars += some(random, [Column("e", "set<int>"), Column("m", "map<text, int>"), Column("x", "bigint")])
    return Shape(
        f"{KEYSPACE}.{name}",
        tuple(partition),
        tuple(clustering),
        tuple(random.below(2) == 1 for _ in clustering),
        tuple(statics),
        tuple(regulars),
        SHORT_GRACE_S if random.below(3) == 0 else DEFAULT_GRACE_S,
    )


def key_of(shape: Shape, client: int, number: int) -> Key:
    """Return the key of one of a client's own partitions."""
    first = number * CLIENTS_MAX + client
    values: list[Value] = [first if shape.partition[0].type == "int" else f"key {first}"]
    return tuple(values + [number % 2] * (len(shape.partition) - 1))


def draw_value(random: Chance, type: str) -> Value:
    """A value, or None one time in six."""
    if random.below(6) == 0:
        return None
    if type == "text":
        return random.choice(TEXTS)
    if type.startswith("set"):
        return tuple(some(random, range(VALUES)))
    if type.startswith("map"):
        return tuple((key, random.below(100)) for key in some(random, TEXTS))
    return random.below(100) - 50 if type == "int" else random.below(1 << 40) - (1 << 39)


def draw_part(random: Chance, column: Column) -> Value:
    """A value of a clustering column."""
    return random.choice(TEXTS) if column.type == "text" else random.below(VALUES) - 1


def draw_row(random: Chance, shape: Shape) -> Key:
    return tuple(draw_part(random, column) for column in shape.clustering)


def draw_slice(random: Chance, shape: Shape, *, may_list: bool) -> Slice:
    """Draw a slice of a table with clustering columns: never all rows, and never one row by its full key."""
    prefix: Key = ()
    if len(shape.clustering) > 1 and random.below(2):
        prefix = (draw_part(random, shape.clustering[0]),)
        if random.below(3) == 0:
            return Slice(prefix)
    column = shape.clustering[len(prefix)]
    if may_list and random.below(4) == 0:
        return Slice(prefix, among=tuple(sorted({draw_part(random, column) for _ in range(3)})))
    low, high = (
        (draw_part(random, column), random.below(2) == 1) if random.below(3) else None for _ in range(2)
    )
    if low is None and high is None:
        low = (draw_part(random, column), True)
    return Slice(prefix, low, high)


def add_slice(cql: Cql, shape: Shape, rows: Slice) -> None:
    """Append `` AND c0 = 1 AND c1 > 2``."""
    cql.equal(shape.clustering, rows.prefix)
    if len(rows.prefix) == len(shape.clustering):
        return
    column = shape.clustering[len(rows.prefix)]
    for bound, sign in ((rows.low, ">"), (rows.high, "<")):
        if bound is not None:
            cql.add(f" AND {column.name} {sign}{'=' * bound[1]} ", (bound[0], column.type))
    if rows.among is not None:
        cql.add(f" AND {column.name} IN ")
        cql.values((value, column.type) for value in rows.among)


# --- Writes ----------------------------------------------------------------------------------------------------


@dataclass(slots=True)
class Scribe:
    """Generates the sequence of writes to one partition."""

    shape: Shape
    key: Key
    random: Chance
    _newest: int = TIMESTAMP_STEP
    _used: set[int] = field(default_factory=set)

    def draw(self, number: int) -> tuple[Write, Cql]:
        """Draw the next write. ``number`` must be unique in the run."""
        cql = Cql()
        changes: list[tuple[int, Change]] = []
        count = 1 if self.random.below(10) else 2 + self.random.below(3)
        if count > 1:
            cql.add(f"BEGIN {'UNLOGGED ' * self.random.below(2)}BATCH ")
        for _ in range(count):
            timestamp = self._timestamp()
            changes += [(timestamp, change) for change in self._statement(cql, timestamp)]
            cql.add("; " if count > 1 else "")
        if count > 1:
            cql.add("APPLY BATCH")
        return Write(number, self.shape.name, self.key, tuple(changes), cql.text()), cql

    def _timestamp(self) -> int:
        """Draw a unique timestamp: usually the newest, sometimes an older one, as of a late write."""
        may_be_late = not swept(self.shape) and self._newest > 20 * TIMESTAMP_STEP
        if may_be_late and self.random.below(6) == 0:
            timestamp = self._newest - self.random.below(20 * TIMESTAMP_STEP)
            # A collection's tombstone has the write's timestamp minus one.
            if not self._used & {timestamp - 1, timestamp, timestamp + 1}:
                self._used.add(timestamp)
                return timestamp
        self._newest += TIMESTAMP_STEP
        self._used.add(self._newest)
        self._used.difference_update([old for old in self._used if old < self._newest - 30 * TIMESTAMP_STEP])
        return self._newest

    def _statement(self, cql: Cql, timestamp: int) -> list[Change]:
        drawn = self.random.below(12)
        if drawn < 4:
            return self._insert(cql, timestamp)
        if drawn < 8:
            return self._update(cql, timestamp)
        return self._delete(cql, timestamp)

    def _expires(self) -> bool:
        """Draw whether a statement's cells get a short TTL.

        Static cells never do: they appear in many rows of a result, and could expire between two of its pages.
        """
        return self.random.below(16) == 0

    def _using(self, cql: Cql, timestamp: int, expires: bool) -> None:
        cql.add(" USING TIMESTAMP ", (timestamp, "bigint"))
        if expires or self.random.below(16) == 0:
            cql.add(" AND TTL ", (1 + self.random.below(SHORT_TTL_S_MAX) if expires else LONG_TTL_S, "int"))

    def _insert(self, cql: Cql, timestamp: int) -> list[Change]:
        shape, random = self.shape, self.random
        expires = self._expires()
        statics = [] if expires else some(random, shape.statics)
        is_static = bool(statics) and random.below(4) == 0
        row = None if is_static else draw_row(random, shape)
        chosen = [*statics, *([] if is_static else some(random, shape.regulars))]
        keys = [*shape.partition, *(() if row is None else shape.clustering)]
        columns = [*zip(keys, [*self.key, *(row or ())], strict=True)]
        columns += [(column, draw_value(random, column.type)) for column in chosen]
        cql.add(f"INSERT INTO {shape.name} ({', '.join(column.name for column, _ in columns)}) VALUES ")
        cql.values((value, column.type) for column, value in columns)
        self._using(cql, timestamp, expires)
        changes: list[Change] = [] if row is None else [Put(row, MARKER, None, True, expires)]
        for column, value in columns[len(keys) :]:
            changes += overwritten(None if column in shape.statics else row, column, value, expires)
        return changes

    def _update(self, cql: Cql, timestamp: int) -> list[Change]:
        shape, random = self.shape, self.random
        expires = self._expires()
        columns = some(random, [*(() if expires else shape.statics), *shape.regulars]) or [
            random.choice(shape.regulars)
        ]
        is_static = all(column in shape.statics for column in columns)
        row = None if is_static else draw_row(random, shape)
        cql.add(f"UPDATE {shape.name}")
        self._using(cql, timestamp, expires)
        cql.add(" SET ")
        changes: list[Change] = []
        for index, column in enumerate(columns):
            cql.add(", " if index else "")
            changes += self._assign(cql, None if column in shape.statics else row, column, expires)
        self._where(cql, row)
        return changes

    def _assign(self, cql: Cql, row: Key | None, column: Column, expires: bool) -> list[Change]:
        random, name = self.random, column.name
        drawn = random.below(3) if column.is_collection else 0
        value = draw_value(random, column.type)
        if drawn == 0:
            cql.add(f"{name} = ", (value, column.type))
            return overwritten(row, column, value, expires)
        if drawn == 1:
            cql.add(f"{name} = {name} + ", (value or (), column.type))
            return elements(row, column, value or (), expires)
        if column.type.startswith("map"):
            key, element = random.choice(TEXTS), draw_value(random, "int")
            cql.add(f"{name}[", (key, "text"), "] = ", (element, "int"))
            return [Put(row, name, key, element, expires)]
        cql.add(f"{name} = {name} - ", (value or (), column.type))
        return [Put(row, name, element, None) for element in value or ()]

    def _delete(self, cql: Cql, timestamp: int) -> list[Change]:
        shape, random = self.shape, self.random
        drawn = random.below(12)
        row: Key | None = draw_row(random, shape)
        changes: list[Change] = []
        rows: Slice | None = None
        cql.add("DELETE ")
        if drawn < 4:
            columns = some(random, shape.regulars) or [random.choice(shape.regulars)]
            if shape.statics and random.below(4) == 0:
                columns, row = list(shape.statics), None
            for index, column in enumerate(columns):
                cql.add(", " if index else "", column.name)
                changes.append(self._delete_column(cql, row, column))
            cql.add(" ")
        elif drawn < 8 and shape.clustering:
            changes.append(Delete(row))
        elif drawn < 11 and shape.clustering:
            row, rows = None, draw_slice(random, shape, may_list=False)
            changes.append(Delete(rows))
        else:
            row = None
            changes.append(Delete(None))
        cql.add(f"FROM {shape.name} USING TIMESTAMP ", (timestamp, "bigint"))
        self._where(cql, row)
        if rows is not None:
            add_slice(cql, shape, rows)
        return changes

    def _delete_column(self, cql: Cql, row: Key | None, column: Column) -> Change:
        if not column.is_collection:
            return Put(row, column.name, None, None)
        if self.random.below(2):
            return Clear(row, column.name)
        is_map = column.type.startswith("map")
        element = self.random.choice(TEXTS) if is_map else self.random.below(VALUES)
        cql.add("[", (element, "text" if is_map else "int"), "]")
        return Put(row, column.name, element, None)

    def _where(self, cql: Cql, row: Key | None) -> None:
        cql.equal(self.shape.partition, self.key, " WHERE ")
        cql.equal(self.shape.clustering, row or ())


def overwritten(row: Key | None, column: Column, value: Value, expires: bool) -> list[Change]:
    """Return the changes that set a column to a value, or to null."""
    if not column.is_collection:
        return [Put(row, column.name, None, value, expires)]
    return [Clear(row, column.name, before=True), *elements(row, column, value or (), expires)]


def elements(row: Key | None, column: Column, value: Value, expires: bool) -> list[Change]:
    """Return the changes that add elements to a collection."""
    if column.type.startswith("map"):
        return [Put(row, column.name, key, element, expires) for key, element in value]
    return [Put(row, column.name, element, True, expires) for element in value]


# --- SELECTs ---------------------------------------------------------------------------------------------------


def draw_select(random: Chance, shape: Shape, keys: Sequence[Key]) -> tuple[Select, Cql]:
    """Draw a SELECT of some partitions.

    Args:
        keys: distinct partition keys. Several go into one IN list.
    """
    # An IN list returns its partitions in the order of their keys.
    chosen = sorted(keys)
    cql = Cql()
    if len(chosen) == 1:
        cql.equal(shape.partition, chosen[0], " WHERE ")
    else:
        chosen = _add_lists(cql, shape, chosen)
    rows: Slice | None = None
    reverse = sorts = False
    distinct = random.below(8) == 0
    if shape.clustering and not distinct:
        drawn = random.below(4)
        if drawn == 0:
            rows = Slice(draw_row(random, shape))
        elif drawn == 1:
            rows = draw_slice(random, shape, may_list=True)
        if rows is not None:
            add_slice(cql, shape, rows)
        if random.below(3) == 0:
            reverse = random.below(2) == 1
            sorts = len(chosen) > 1
            cql.add(f" ORDER BY {shape.order(reverse)}")
    select = Select(
        shape.name, (), distinct=distinct, keys=tuple(chosen), rows=rows, reverse=reverse, sorts=sorts
    )
    return _finished(random, shape, select, cql)


def draw_scan(random: Chance, shape: Shape, near: Callable[[], Key]) -> tuple[Select, Cql]:
    """Draw a SELECT of all partitions, or of a token range.

    Args:
        near: returns keys whose tokens become the bounds.
    """
    cql = Cql()
    low, high = -(1 << 63), (1 << 63) - 1
    names = ", ".join(column.name for column in shape.partition)
    before = " WHERE "
    for is_low in (True, False):
        if random.below(3) == 0:
            bound, is_in = shape.token(near()), random.below(2) == 1
            cql.add(before, f"token({names}) {'>' if is_low else '<'}{'=' * is_in} ", (bound, "bigint"))
            before = " AND "
            if is_low:
                low = bound + (not is_in)
            else:
                high = bound - (not is_in)
    distinct = random.below(6) == 0
    equals: tuple[str, Value] | None = None
    if not distinct and random.below(6) == 0:
        equals = ("w", random.choice(TEXTS))
        cql.add(before, "w = ", (equals[1], "text"))
    select = Select(shape.name, (), distinct=distinct, tokens=(low, high), equals=equals)
    return _finished(random, shape, select, cql)


def _add_lists(cql: Cql, shape: Shape, keys: Sequence[Key]) -> list[Key]:
    """Append `` WHERE p IN (1, 2) AND q = 3``. Return the keys that it selects, which differ only in ``p``."""
    alike = [key for key in keys if key[1:] == keys[0][1:]]
    cql.add(f" WHERE {shape.partition[0].name} IN ")
    cql.values((key[0], shape.partition[0].type) for key in alike)
    cql.equal(shape.partition[1:], keys[0][1:])
    return alike


def _finished(random: Chance, shape: Shape, select: Select, where: Cql) -> tuple[Select, Cql]:
    """Complete a SELECT by drawing its columns and limits."""
    distinct = select.distinct
    counts = not distinct and not select.sorts and random.below(12) == 0
    columns: list[str] = [column.name for column in shape.partition]
    if distinct:
        columns += [column.name for column in shape.statics]
    else:
        cells = [*shape.statics, *shape.regulars]
        columns += [column.name for column in shape.clustering]
        columns += [column.name for column in (cells if random.below(2) else some(random, cells))]
        columns += [
            f"writetime({column.name})" for column in cells if not column.is_collection and random.below(2)
        ]
    shown = "count(*)" if counts else ", ".join(columns)
    cql = Cql(f"SELECT {'DISTINCT ' * distinct}{shown} FROM {shape.name}", *where.parts)
    per_partition = limit = None
    if not distinct and not counts and random.below(4) == 0:
        per_partition = 1 + random.below(3)
        cql.add(" PER PARTITION LIMIT ", (per_partition, "int"))
    if not counts and random.below(4) == 0:
        limit = 1 + random.below(8)
        cql.add(" LIMIT ", (limit, "int"))
    if select.equals is not None:
        cql.add(" ALLOW FILTERING")
    select = replace(select, columns=("count",) if counts else tuple(columns), counts=counts)
    return replace(select, limit=limit, limit_per_partition=per_partition, text=cql.text()), cql
