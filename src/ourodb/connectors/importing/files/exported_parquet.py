"""Reads the Parquet of ``ouro export``. A column has either values that Python holds exactly, or their texts."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

import msgspec

from ourodb.connectors.importing.files.contents import Contents
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.parquet import ParquetTable, query
from ourodb.connectors.importing.files.tables import Span
from ourodb.connectors.importing.manifest import PARQUET_KEY, Manifest
from ourodb.connectors.importing.source import Row
from ourodb.connectors.importing.spelled import Read, cell_reader, joined
from ourodb.connectors.importing.values import plain_encoder
from ourodb.cql.types import CqlType, MapType, TupleType, UserType


class ExportedParquet:
    def __init__(self, contents: Contents, options: Options) -> None:
        self._contents = contents
        self._options = options

    @cached_property
    def _table(self) -> ParquetTable:
        return ParquetTable(self._contents, self._options)

    def manifest(self) -> Manifest | None:
        """pyarrow carries the metadata over to a file that it has changed; DuckDB doesn't."""
        statement = (
            "SELECT value FROM parquet_kv_metadata({path}), parquet_file_metadata({path})"
            f" WHERE key = '{PARQUET_KEY}' AND created_by LIKE 'DuckDB%'"
        )
        with query(self._contents, self._options, statement) as result:
            found = result.fetchone()
        manifest = msgspec.json.decode(found[0], type=Manifest) if found else None
        return manifest if manifest and len(manifest.table.columns) == len(self._table.kinds) else None

    def spans(self, rows_each: int) -> list[Span]:
        return self._table.spans(rows_each)

    def records(self, span: Span) -> Iterator[Row]:
        return self._table.rows(["* EXCLUDE (ouro_position)"], span)

    def reader(self, position: int, type_: CqlType) -> Read:
        return cell_reader(type_) if self._table.kinds[position] == "VARCHAR" else _encoder(type_)


def _encoder(type_: CqlType) -> Read:
    """DuckDB gives maps and structs as dicts."""
    parts = [_encoder(part) for part in type_.parts]
    if isinstance(type_, MapType):
        return lambda value: joined(type_, parts, list(dict.items(value)))
    if isinstance(type_, TupleType | UserType):
        return lambda value: joined(type_, parts, list(dict.values(value)))
    return (lambda value: joined(type_, parts, value)) if parts else plain_encoder(type_)
