"""From live rows to the bytes of result rows: for each column ``[int length][bytes]``, length -1 for null.

A SELECT of plain columns, which nearly all are, has a copier (``row_copier``) that goes from keys and records straight
to result rows. The functions here serve the rows that have been resolved.

Sources: ``ourodb.storage.records.record``; native_protocol_v5.spec, section 4.2.5.2.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Final, TypeAlias

from ourodb.cql.schema.model import Column, ColumnKind
from ourodb.cql.types.fixed import FixedIntegerType
from ourodb.cql.types.text import BytesOrderedType
from ourodb.cql.types.uuids import TimeUuidType, UuidType
from ourodb.cql.wire.cells import gathered, listed, transposed
from ourodb.cql.wire.primitives import NULL
from ourodb.query.analysis.restrictions.filters import CellTest, RowTest
from ourodb.query.analysis.row_values import row_value
from ourodb.query.plan.row_copier import RowCopier
from ourodb.storage.read.resolve import known_columns, may_have_elements
from ourodb.storage.read.row import LiveRow
from ourodb.storage.records.key_types import Decoder
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.record import NEVER

EncodeRow: TypeAlias = Callable[[LiveRow], bytes]

_pack_int: Final = struct.Struct(">i").pack

_NO_KEY: Final = (b"",)


def copier_of(columns: Sequence[Column], keys: TableKeys, tests: Sequence[RowTest] = ()) -> RowCopier | None:
    """Return the copier of these columns of the rows that pass; None if a row's key and record don't tell them."""
    table = keys.table
    of_cells = [test for test in tests if isinstance(test, CellTest)]
    read = [*columns, *[test.column for test in of_cells]]
    if (
        table.view_of
        or len(of_cells) < len(tests)
        or keys.has_short_rows
        or may_have_elements(table)
        or any(column.type.is_counter for column in table.by_id.values())
        or any(column.kind is ColumnKind.STATIC for column in read)
        or len(columns) - len({column.name for column in columns}) > REPEATS_MAX
    ):
        return None
    ordered = [_form(column, column.type.decode_ordered) for column in table.partition_key]
    known = known_columns(table)
    return RowCopier(
        [(column.kind, column.id or column.position) for column in read],
        keys.partition_columns,
        ordered if table.is_ordered else [],
        [_form(column, keys.clustering_decoders[column.position]) for column in table.clustering],
        None if known is None else known.latest,
        [(test.passes, _shape(test.column), test.orders, test.value) for test in of_cells],
    )


def _form(column: Column, decode: Decoder) -> tuple[str, int, bool, Decoder]:
    return _shape(column), column.type.fixed_length or 0, column.descending, decode


def _shape(column: Column) -> str:
    kind = column.type
    if isinstance(kind, FixedIntegerType):
        return "signed" if kind.least < 0 else "unsigned"
    if isinstance(kind, UuidType):
        return "timeuuid" if isinstance(kind, TimeUuidType) else "uuid"
    return "bytes" if isinstance(kind, BytesOrderedType) else ""


REPEATS_MAX: Final = 8
"""Of columns in a selection that is copied. A bundle is bounded by its stored bytes, which repeats multiply."""


def split_columns(body: bytes, rows: int, width: int) -> list[list[bytes | None]]:
    """Return the values of each of the ``width`` columns of result rows."""
    columns = gathered([(rows, transposed(body, rows, width))], width) if width else []
    return [listed(*column) for column in columns]


def compile_values(functions: Sequence[Callable[[LiveRow], bytes | None]]) -> EncodeRow:
    """The row of these functions' values."""

    def encode(row: LiveRow) -> bytes:
        parts = []
        for function in functions:
            value = function(row)
            parts.append(NULL if value is None else _pack_int(len(value)) + value)
        return b"".join(parts)

    return encode


def compile_columns(columns: Sequence[Column]) -> EncodeRow:
    """The row of plain columns."""
    blocks: list[EncodeRow] = []
    for is_regular, run in groupby(columns, _is_simple_regular):
        if is_regular:
            blocks.append(_regular_block(list(run)))
        else:
            blocks.append(compile_values([row_value(column) for column in run]))
    if len(blocks) == 1:
        return blocks[0]
    return lambda row: b"".join([block(row) for block in blocks])


def _is_simple_regular(column: Column) -> bool:
    return column.kind is ColumnKind.REGULAR and not column.type.is_multicell


def _regular_block(columns: Sequence[Column]) -> EncodeRow:
    """Simple regular columns, copied from the row's record if it has one."""
    copy = RowCopier([(ColumnKind.REGULAR, column.id) for column in columns]).copy
    from_cells = compile_values([row_value(column) for column in columns])

    def encode(row: LiveRow) -> bytes:
        # The row is live, so nothing in its record has expired.
        copied = None if row.record is None else copy(_NO_KEY, (row.record,), NEVER)[0]
        return from_cells(row) if copied is None else copied

    return encode
