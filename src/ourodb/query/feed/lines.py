"""Makes a feed's lines for one version of a table: its columns, and events in Debezium's envelope.

The ``key`` of an event is decoded from the row's key in the store. So a key has one spelling, also where equal values
differ in bytes (1.0, 1.00), and after the row is gone.
"""

from __future__ import annotations

import binascii
from collections.abc import Iterable, Sequence
from typing import Any, Final

from ourodb.cql.schema.model import Column, Table
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.composite import UserType
from ourodb.query.analysis.row_values import stored_value
from ourodb.query.feed.json_values import Spell, object_template, spelling_of, to_json
from ourodb.query.feed.rows import STATICS, Found
from ourodb.storage.read.row import LiveRow
from ourodb.storage.rows import TableRows

CONNECTOR: Final = "ourodb"


def line(**entries: Any) -> bytes:
    return to_json(entries) + b"\n"


def shape_of(table: Table) -> int:
    """Return a checksum of the table's key and of its columns that were added again, which a position keeps."""
    key = table.partition_key + table.clustering
    added_again = [
        (name, one.dropped_at) for name, one in sorted(table.dropped.items()) if name in table.columns
    ]
    return binascii.crc32(to_json([[column.name for column in key], user_types(key), added_again]))


def user_types(columns: Iterable[Column]) -> dict[str, dict[str, str]]:
    """Return the fields of the user types in these columns, by the types' names."""
    found = {}
    left: list[CqlType] = [column.type for column in columns]
    while left:
        type = left.pop()
        if isinstance(type, UserType):
            if type.name in found:
                continue
            found[type.name] = dict(
                zip(type.field_names, [one.cql_name for one in type.components], strict=True)
            )
        left += type.parts
    return dict(sorted(found.items()))


class _Envelope:
    """The events of rows, or those of static columns."""

    def __init__(self, table: Table, key: Sequence[Column], others: Sequence[Column], **source: bool) -> None:
        self.key = object_template([column.name for column in key])
        self.after = object_template([column.name for column in (*key, *others)])
        self.values = [(stored_value(column), spelling_of(column.type)) for column in others]
        self.sources = {
            is_scanned: to_json(
                {
                    "connector": CONNECTOR,
                    "keyspace": table.keyspace,
                    "table": table.name,
                    "snapshot": is_scanned,
                }
                | source
            )
            for is_scanned in (False, True)
        }


class Lines:
    """Spells the rows of one version of a table.

    Attributes:
        rows: as given.
        shape: ``shape_of`` the table.
        columns: the line that describes it.
    """

    def __init__(self, rows: TableRows) -> None:
        table = rows.table
        self.rows = rows
        self.shape = shape_of(table)
        self.columns = line(
            columns={column.name: column.type.cql_name for column in table.select_order},
            partition_key=[column.name for column in table.partition_key],
            clustering_key=[column.name for column in table.clustering],
            static=[column.name for column in table.statics],
            types=user_types(table.select_order),
        )
        self._partition = [spelling_of(column.type) for column in table.partition_key]
        self._canonical = [spelling_of(column.type, is_canonical=True) for column in table.clustering]
        self._written = [spelling_of(column.type) for column in table.clustering]
        self._of_rows = _Envelope(table, table.partition_key + table.clustering, table.regulars)
        self._of_statics = _Envelope(table, table.partition_key, table.statics, static=True)

    def truncation(self, now_ms: int, version: int) -> bytes:
        return b'{"op":"t","key":null,"before":null,"after":null,"source":%b,"ts_ms":%d,"version":%d}\n' % (
            self._of_rows.sources[False],
            now_ms,
            version,
        )

    def events(self, found: Sequence[Found], now_ms: int, version: int, *, is_scanned: bool) -> bytes:
        """Return a line for each row. It touches nothing else, so any thread may run it."""
        op, end = b"r" if is_scanned else b"u", b'"ts_ms":%d,"version":%d}\n' % (now_ms, version)
        keys, lines = self.rows.keys, []
        for position, clustering_key, row in found:
            envelope = self._of_statics if clustering_key == STATICS else self._of_rows
            parts = [
                spell(one)
                for spell, one in zip(self._partition, keys.partition_values(position), strict=True)
            ]
            if self._canonical and clustering_key != STATICS:
                parts += _padded(self._canonical, keys.canonical_clustering(clustering_key))
            key, source = envelope.key % tuple(parts), envelope.sources[is_scanned]
            if row is None:
                lines.append(
                    b'{"op":"d","key":%b,"before":%b,"after":null,"source":%b,%b' % (key, key, source, end)
                )
            else:
                after = self._after(envelope, parts, row)
                lines.append(
                    b'{"op":"%b","key":%b,"before":null,"after":%b,"source":%b,%b'
                    % (op, key, after, source, end)
                )
        return b"".join(lines)

    def _after(self, envelope: _Envelope, key: list[bytes], row: LiveRow) -> bytes:
        if self.rows.keys.normalizes and envelope is self._of_rows:
            key = key[: len(self._partition)] + _padded(self._written, row.clustering)
        return envelope.after % (*key, *[spell(value(row)) for value, spell in envelope.values])


def _padded(spells: Sequence[Spell], values: Sequence[bytes]) -> list[bytes]:
    """Spell clustering values. Rows of compact tables may lack the last ones."""
    spelled = [spell(value) for spell, value in zip(spells, values, strict=False)]
    return spelled + [b"null"] * (len(spells) - len(values))
