"""Reads Parquet with DuckDB, which never loads an extension here, and sees no path but that of an open file.

Dates and times come as text and are read as in other files: DuckDB's Python values would turn infinity into the year
9999, and drop nanoseconds.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from decimal import MAX_PREC, Context, Decimal
from functools import cached_property, partial
from typing import Any, Final

import duckdb
import msgspec

from ourodb.base import limits
from ourodb.connectors.importing.files import keys
from ourodb.connectors.importing.files.cells import batches, distinct_names
from ourodb.connectors.importing.files.contents import Contents
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.readings import TEXT_TYPES, Reading, reading, spells_bytes
from ourodb.connectors.importing.files.tables import Span
from ourodb.connectors.importing.manifest import PARQUET_KEY, Manifest
from ourodb.connectors.importing.source import ROW_NUMBER, Row, SourceColumn, SourceTable, Unreadable
from ourodb.connectors.importing.spelled import Read, cell_reader, joined
from ourodb.connectors.importing.values import plain_encoder
from ourodb.connectors.problems import Unfit
from ourodb.cql.types import DECIMAL, CqlType, MapType, TupleType, UserType

_SETTINGS: Final = {
    "autoinstall_known_extensions": "false",
    "autoload_known_extensions": "false",
    "allow_community_extensions": "false",
    "python_enable_replacements": "false",
    "threads": "1",
    "memory_limit": f"{limits.FILE_PARQUET_MEMORY_MB}MB",
    "temp_directory": "",
    "enable_external_file_cache": "false",
}
_SIMPLE: Final = {
    **{
        name.upper(): name
        for name in "boolean tinyint smallint bigint float double decimal uuid blob".split()
    },
    "INTEGER": "int",
    "UTINYINT": "smallint",
    "USMALLINT": "int",
    "UINTEGER": "bigint",
    "VARCHAR": "text",
    **dict.fromkeys(("UBIGINT", "HUGEINT", "UHUGEINT"), "varint"),
}
_ZONED: Final = "TIMESTAMP WITH TIME ZONE"
_TEMPORAL: Final = {
    **dict.fromkeys(("TIMESTAMP", "TIMESTAMP_S", "TIMESTAMP_MS", "TIMESTAMP_NS", _ZONED), "timestamp"),
    "TIMESTAMPTZ_NS": "timestamp",
    "DATE": "date",
    "TIME": "time",
    "TIME_NS": "time",
}
_FETCHED_ROWS: Final = 64


def _simple(kind: str) -> str:
    return "decimal" if kind.startswith("DECIMAL(") and kind.endswith(")") else _SIMPLE.get(kind, "")


def _as_text(column: str, kind: str) -> str:
    if kind == _ZONED:
        utc = f"CAST(make_timestamp(epoch_us({column})) AS VARCHAR) || 'Z'"
        return f"CASE WHEN isfinite({column}) THEN {utc} ELSE CAST({column} AS VARCHAR) END"
    is_nested = kind.endswith("]") or kind.startswith(("STRUCT", "MAP", "UNION", "VARIANT"))
    return f"CAST({f'to_json({column})' if is_nested else column} AS VARCHAR)"


@contextmanager
def query(contents: Contents, options: Options, statement: str) -> Iterator[Any]:
    try:
        with (
            contents.plain() as path,
            closing(duckdb.connect(":memory:", config=_SETTINGS)) as database,
        ):
            yield database.execute(statement.replace("{path}", f"'{path}'"))
    except duckdb.OutOfMemoryException:
        raise options.problem(
            f"a page of it needs more than {limits.FILE_PARQUET_MEMORY_MB} MB; write it with smaller row groups"
        ) from None
    except duckdb.Error as error:
        raise options.problem(f"it can't be read as Parquet: {str(error).splitlines()[0]}") from None


class ParquetTable:
    def __init__(self, contents: Contents, options: Options) -> None:
        self._query = partial(query, contents, options)
        self._options = options
        with self._query("DESCRIBE SELECT * FROM read_parquet({path})") as result:
            described = result.fetchall()
        self.kinds: list[str] = [row[1] for row in described]
        names = distinct_names(row[0] for row in described)
        self._columns: dict[str, tuple[str, str]] = {
            name: (f"#{position}", row[1])
            for position, (name, row) in enumerate(zip(names, described, strict=True), 1)
        }
        """Each name's expression and type. Positions need no quotes."""
        is_hidden = any(row[0].lower() == "file_row_number" for row in described)
        position = "row_number() OVER () - 1" if is_hidden else "file_row_number"
        renamed = ", ".join(f"c{index}" for index in range(len(names)))
        self._from = f"(SELECT *, {position} FROM read_parquet({{path}})) AS file({renamed}, ouro_position)"
        for name, start, step in self._pandas_indexes():
            if name not in self._columns:
                self._columns = {
                    name: (f"CAST({start} + ouro_position * {step} AS BIGINT)", "BIGINT")
                } | self._columns

    def _pandas_indexes(self) -> list[tuple[str, int, int]]:
        """pandas keeps an index of evenly spaced numbers only in the metadata: its name, start and step.

        An index without a name only counts the rows. pyarrow ignores one whose length isn't the file's.
        """
        with self._query("SELECT value FROM parquet_kv_metadata({path}) WHERE key = 'pandas'") as result:
            found = result.fetchone()
        try:
            ranges = {
                distinct_names([str(one["name"])])[0]: range(one["start"], one["stop"], one["step"])
                for one in (json.loads(found[0])["index_columns"] if found else ())
                if isinstance(one, dict) and one["name"] is not None
            }
            lengths = {name: len(numbers) for name, numbers in ranges.items()}
        except ValueError, TypeError, KeyError, OverflowError:
            self._options.note("its metadata of pandas is damaged, so an index may be missing")
            return []
        for name, length in lengths.items():
            if length != self._one("count(*)"):
                del ranges[name]
                self._options.note(
                    f"the file doesn't say which values of pandas' index {name} its rows have; to keep them, write it"
                    " with index=True"
                )
        return [(name, numbers.start, numbers.step) for name, numbers in ranges.items()]

    def _one(self, expression: str) -> Any:
        with self._query(f"SELECT {expression} FROM read_parquet({{path}})") as result:
            return result.fetchone()[0]

    def describe(self) -> SourceTable | None:
        columns = [self._describe(name, *column) for name, column in self._columns.items()]
        with self._query("SELECT name FROM parquet_schema({path}) WHERE precision > 38") as result:
            for (name,) in result.fetchall():
                loss = f"{name} is a decimal of more than 38 digits, and only about 15 are read; write it as text"
                self._options.accept_loss("long_decimals", "double", loss)
                self._options.note(loss)
        values = partial(self.read, span=(0, 2**62, 0, 0))
        return keys.with_key(columns, self._columns, self._one("count(*)"), values, self._options)

    def _describe(self, name: str, column: str, kind: str) -> SourceColumn:
        source_type, is_text = kind.lower(), self._options.may_stay_text(name)
        if self._options.get("type", name):
            return SourceColumn(name, source_type, "text")
        if _simple(kind):
            return SourceColumn(name, source_type, _simple(kind))
        if kind in _TEMPORAL:
            text = _as_text(column, kind)
            digits = self._one(rf"max(length(regexp_extract({text}, '\.(\d*[1-9])', 1)))") or 0
            if digits > 6:
                note = "stays text, since it has nanoseconds" if is_text else "it has nanoseconds"
                return SourceColumn(name, source_type, "text", note=note)
            is_timestamp = _TEMPORAL[kind] == "timestamp"
            note = (
                "its times are UTC unless you set the column's zone"
                if is_timestamp and kind not in (_ZONED, "TIMESTAMPTZ_NS")
                else ""
            )
            return SourceColumn(name, source_type, _TEMPORAL[kind], True, is_timestamp and digits > 3, note)
        element = _simple(kind.removesuffix("[]"))
        if element and not self._one(f"bool_or(len({column}) > list_count({column}))"):
            return SourceColumn(name, source_type, f"frozen<list<{element}>>")
        is_json = "to_json" in _as_text(column, kind) or kind == "JSON"
        return SourceColumn(name, source_type, "text", note="stored as JSON" if is_json and is_text else "")

    def spans(self, rows_each: int) -> list[Span]:
        count = self._one("count(*)")
        return [(before, min(rows_each, count - before), 0, 0) for before in range(0, count or 1, rows_each)]

    def _selected(self, name: str, cql_type: str) -> tuple[str, Reading | None]:
        """What to ask DuckDB for, and how to read it if it is text."""
        if name == ROW_NUMBER:
            return "ouro_position + 1", None
        if name not in self._columns:
            raise self._options.problem(f"it has no column {name!r}; make a new plan")
        column, kind = self._columns[name]
        if cql_type.lower() in TEXT_TYPES and kind != "BLOB":
            return _as_text(column, kind), None
        is_spelled = "BLOB" not in kind and spells_bytes(cql_type, name, self._options)
        if (
            not is_spelled
            and _simple(kind.removesuffix("[]"))
            and (kind != "VARCHAR" or cql_type.lower() == "blob")
        ):
            return column, None
        return _as_text(column, kind), reading(cql_type, name, self._options, is_typed=True)

    def read(self, types: Mapping[str, str], span: Span) -> Iterator[list[Row | Unreadable]]:
        selected = [self._selected(name, cql_type) for name, cql_type in types.items()]
        readers = [
            (index, name, reader)
            for index, (name, (_, reader)) in enumerate(zip(types, selected, strict=True))
            if reader
        ]
        rows = self.rows([expression for expression, _ in selected], span)
        for batch in batches(enumerate(rows, span[0] + 1), _size):
            yield [self._row(number, row, readers) for number, row in batch]

    def rows(self, expressions: Sequence[str], span: Span) -> Iterator[Row]:
        before, count, *_ = span
        statement = (
            f"SELECT {', '.join(expressions)} FROM {self._from}"
            f" WHERE ouro_position >= {before} AND ouro_position < {before + count}"
        )
        with self._query(statement) as result:
            for chunk in iter(lambda: result.fetchmany(_FETCHED_ROWS), []):
                yield from chunk

    def _row(self, number: int, row: Row, readers: Sequence[tuple[int, str, Reading]]) -> Row | Unreadable:
        values = list(row)
        for index, name, reader in readers:
            try:
                values[index] = None if row[index] is None else reader(row[index])
            except Unfit as error:
                return Unreadable(
                    f"{self._options.label}, row {number}, column {name}", str(error), repr(row)
                )
        return values


def _size(numbered: tuple[int, Row]) -> int:
    return sum(len(value) for value in numbered[1] if isinstance(value, str | bytes | list))


class ExportedParquet:
    """The Parquet of ``ouro export``. A column has either values that Python holds exactly, or their texts."""

    def __init__(self, contents: Contents, options: Options) -> None:
        self._contents = contents
        self._options = options
        self._positions: list[int] = []
        """Where the file has the exact values of each column."""
        self._places_min: list[int | None] = []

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
        if not manifest or len(manifest.table.columns) + len(manifest.spelled) != len(self._table.kinds):
            return None
        names = [column.name for column in manifest.table.columns]
        last = {name: position for position, name in enumerate([*names, *manifest.spelled])}
        self._positions = [last[name] for name in names]
        self._places_min = list(map(manifest.places_min.get, names))
        return manifest

    def spans(self, rows_each: int) -> list[Span]:
        return self._table.spans(rows_each)

    def records(self, span: Span) -> Iterator[Row]:
        return self._table.rows([f"#{position + 1}" for position in self._positions], span)

    def reader(self, position: int, type_: CqlType) -> Read:
        is_text = self._table.kinds[self._positions[position]] == "VARCHAR"
        return cell_reader(type_) if is_text else _encoder(type_, self._places_min[position])


def _unpadded(places_min: int, value: Decimal) -> bytes:
    exact = Context(prec=MAX_PREC)
    shortest = value.quantize(Decimal(1).scaleb(-places_min), context=exact)
    return DECIMAL.encode(shortest if shortest == value else value.normalize(exact))


def _encoder(type_: CqlType, places_min: int | None) -> Read:
    """DuckDB gives maps and structs as dicts."""
    if type_ == DECIMAL and places_min is not None:
        return partial(_unpadded, places_min)
    parts = [_encoder(part, places_min) for part in type_.parts]
    if isinstance(type_, MapType):
        return lambda value: joined(type_, parts, list(dict.items(value)))
    if isinstance(type_, TupleType | UserType):
        return lambda value: joined(type_, parts, list(dict.values(value)))
    return (lambda value: joined(type_, parts, value)) if parts else plain_encoder(type_)
