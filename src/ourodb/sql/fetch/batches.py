"""Rows of a table by column, and the conditions that the engine applies to them as they arrive.

A node tests whole numbers and texts on their stored bytes, but other values one by one, which costs more than sending
small rows. And a scan that serves several sources can't have the conditions of one. The engine then drops the rows that
the node would have dropped, before they count against the statement's memory.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final, NamedTuple

import numpy as np

from ourodb.cql.types import CqlType
from ourodb.cql.types.collection import join_collection
from ourodb.cql.wire.cells import gathered
from ourodb.cql.wire.client_messages import Page
from ourodb.sql.fetch.cells import WHOLE, Cells, Flags

BATCH_BYTES: Final = 512 << 10
"""Pages are gathered up to this size: a batch costs as much as thousands of rows, however few it has."""

_COMPARISONS: Final[dict[str, Callable[[Any, Any], Any]]] = {
    "=": operator.eq,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


@dataclass(frozen=True)
class Condition:
    """A condition in CQL's terms; only IN has more or fewer values than one."""

    column: str
    op: str
    values: tuple[bytes, ...]

    @cached_property
    def bound(self) -> bytes:
        """The value of its marker in a CQL statement."""
        return join_collection(self.values) if self.op == "IN" else self.values[0]


class Batch(NamedTuple):
    """Some rows of a table: the cells of one or more columns, by name."""

    columns: dict[str, Cells]

    @staticmethod
    def of(pages: Sequence[Page], names: Sequence[str]) -> Batch:
        """Join the columns of pages."""
        found = gathered([(page.rows, page.body) for page in pages], len(names))
        return Batch({name: Cells(*buffers) for name, buffers in zip(names, found, strict=True)})

    @property
    def rows(self) -> int:
        """Their number."""
        return len(next(iter(self.columns.values())))

    @property
    def wire_bytes(self) -> int:
        """What the rows take in a result."""
        return sum([cells.wire_bytes for cells in self.columns.values()])

    def narrowed(
        self, names: Sequence[str], conditions: Sequence[Condition], types: Mapping[str, CqlType]
    ) -> Batch:
        """These columns of the rows that meet all conditions."""
        kept = np.ones(self.rows, np.bool_)
        # Whole numbers cost least, and each further condition looks only at the rows that are left.
        for each in sorted(conditions, key=lambda each: types[each.column].cql_name not in WHOLE):
            kept[np.flatnonzero(kept)] = _meeting(
                self.columns[each.column].where(kept), types[each.column], each
            )
        return Batch({name: self.columns[name].where(kept) for name in names})


def batches_of(pages: Iterable[Page], names: Sequence[str]) -> Iterator[Batch]:
    """Yield the rows of pages as they arrive, several pages at a time."""
    waiting: list[Page] = []
    size = 0
    for page in pages:
        waiting.append(page)
        size += len(page.body)
        if size >= BATCH_BYTES:
            yield Batch.of(waiting, names)
            waiting, size = [], 0
    if waiting:
        yield Batch.of(waiting, names)


def _meeting(cells: Cells, type_: CqlType, condition: Condition) -> Flags:
    """Test cells as a node does, except that an empty whole number meets no condition: to SQL it is null."""
    op, values = condition.op, condition.values
    encoding = WHOLE.get(type_.cql_name)
    if encoding is not None:
        numbers, wanted = cells.fixed(encoding), Cells.of(values).fixed(encoding)
        found: Flags = np.isin(numbers, wanted) if op == "IN" else _COMPARISONS[op](numbers, wanted[0])
        return found & (cells.lengths > 0)
    listed = cells.listed()
    distinct = [cell for cell in set(listed) if cell is not None]
    if op in ("=", "IN"):
        equal = set(map(type_.canonical, values))
        met = {cell for cell in distinct if type_.canonical(cell) in equal}
    else:
        met = {cell for cell in distinct if _COMPARISONS[op](type_.compare(cell, values[0]), 0)}
    return np.fromiter(map(met.__contains__, listed), np.bool_, len(listed))
