"""From live rows to the bytes of result rows: for each column ``[int length][bytes]``, length -1 for null.

A SELECT of plain columns, which nearly all are, has a copier (``storage.read.row_copier``) that goes from keys and
records straight to result rows. The functions here serve the rows that have been resolved.

Sources: ``ourodb.storage.records.record``; native_protocol_v5.spec, section 4.2.5.2.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Final, TypeAlias

from ourodb.cql.schema.model import Column, ColumnKind
from ourodb.cql.wire.primitives import NULL
from ourodb.query.analysis.row_values import row_value
from ourodb.storage.read.row import LiveRow
from ourodb.storage.read.row_copier import RowCopier
from ourodb.storage.records.record import NEVER

EncodeRow: TypeAlias = Callable[[LiveRow], bytes]

_pack_int: Final = struct.Struct(">i").pack

_NO_KEY: Final = (b"",)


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
