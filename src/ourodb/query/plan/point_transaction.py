"""The fast path for transactions on single rows, each named by its whole key, as most payments are.

Each distinct key in the text is evaluated once, however often it appears. An update that sets simple columns builds its
record by joining bytes. Anything more complex falls back to the statements' own plans.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias

from ourodb.cql.schema.model import ColumnKind
from ourodb.cql.wire.primitives import Value
from ourodb.query.analysis.bound import BoundTerm, Marker
from ourodb.query.analysis.modifications import ModificationKind
from ourodb.query.plan.indexed_values import NEARLY_TOO_LONG, vector_indexes
from ourodb.query.plan.modification import ModificationPlan
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.select import PointPlan, SelectPlan
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.mutation import Mutation, row_suffix
from ourodb.storage.records.record import UniformShape

_pack_length: Final = struct.Struct(">i").pack

TIMESTAMP_US: Final = 1
"""A placeholder timestamp for the writes: the leader assigns the real one."""


class NamedRow:
    """The table, position and clustering key of one row."""

    __slots__ = ("clustering_key", "keys", "position")

    def __init__(self, keys: TableKeys, place: tuple[bytes, bytes]) -> None:
        self.keys = keys
        self.position, self.clustering_key = place


Make: TypeAlias = Callable[[Sequence[Value], ExecuteOptions, NamedRow], Mutation | None]
"""Builds an update's mutation from (values including references, options, row); None if it isn't simple."""

_Find: TypeAlias = Callable[[Sequence[Value], ExecuteOptions], tuple[bytes, bytes]]


class PointTransaction:
    """The fast path of one transaction.

    Attributes:
        reads: for each LET, and then for the SELECT whose row the client gets, its key's number and its value reader.
        read_keys: the numbers of the keys in ``reads``, each once.
        updates: for each update, its key's number and its ``Make``, if it is simple.
    """

    __slots__ = ("_finders", "read_keys", "reads", "updates")

    def __init__(self, selects: Sequence[SelectPlan], updates: Sequence[ModificationPlan]) -> None:
        """Args:
        selects: those of the LETs, then the one whose rows the transaction returns.
        """
        self._finders: list[tuple[TableKeys, _Find]] = []
        numbers: dict[object, int] = {}

        def number(keys: TableKeys, terms: Sequence[BoundTerm], find: _Find) -> int:
            named = (keys, *[term.index if isinstance(term, Marker) else term for term in terms])
            if named not in numbers:
                numbers[named] = len(self._finders)
                self._finders.append((keys, find))
            return numbers[named]

        def read(select: SelectPlan) -> tuple[int, PointPlan]:
            restrictions = select.checked.restrictions
            terms = [*(restrictions.partition_terms or (select,)), *(restrictions.clustering_terms or ())]
            assert select.point is not None
            return number(select.keys, terms, select.point.key), select.point

        self.reads = [read(select) for select in selects]
        self.read_keys = sorted({key for key, _ in self.reads})
        self.updates: list[tuple[int, Make | None]] = []
        for update in updates:
            key = update.modification.key
            assert key is not None
            assert key.clustering is not None
            terms = [*key.partition, *key.clustering]
            self.updates.append((number(update.keys, terms, partial(_row_of, update)), _maker(update)))

    def rows(self, values: Sequence[Value], options: ExecuteOptions) -> list[NamedRow]:
        """The row of each key.

        Raises:
            InvalidRequest: a value is missing or wrong.
        """
        return [NamedRow(keys, find(values, options)) for keys, find in self._finders]

    def named(self, found: Sequence[tuple[bytes, bytes]]) -> list[NamedRow]:
        """Like ``rows``, from (position, clustering key) pairs that the caller already has."""
        return [NamedRow(finder[0], found[at]) for at, finder in enumerate(self._finders)]


def _row_of(
    update: ModificationPlan, values: Sequence[Value], options: ExecuteOptions
) -> tuple[bytes, bytes]:
    clustering = update.row(values, options) or ()
    return update.position(values, options), update.keys.clustering(clustering)


def _maker(update: ModificationPlan) -> Make | None:
    modification, keys = update.modification, update.keys
    operations = sorted(modification.operations, key=lambda operation: operation.column.id)
    if (
        modification.kind is ModificationKind.DELETE
        or keys.normalizes
        or update.is_counter
        or vector_indexes(update.table)
        or update.table.options.default_time_to_live
        or len({operation.column.id for operation in operations}) < len(operations)
        or any(each.term is None or each.column.kind is not ColumnKind.REGULAR for each in operations)
    ):
        return None
    shape = UniformShape(
        [operation.column.id for operation in operations], marker=modification.kind is ModificationKind.INSERT
    )
    evaluators = [operation.term.evaluate for operation in operations if operation.term is not None]
    incarnation = update.table.incarnation

    def make(values: Sequence[Value], options: ExecuteOptions, row: NamedRow) -> Mutation | None:
        parts = []
        for evaluate in evaluators:
            value = evaluate(values, options)
            if value.__class__ is not bytes or len(value) >= NEARLY_TOO_LONG:
                return None
            parts.append(_pack_length(len(value)))
            parts.append(value)
        record = shape.record(TIMESTAMP_US, b"".join(parts))
        return Mutation(incarnation, row.position, [(row_suffix(row.clustering_key), record)])

    return make
