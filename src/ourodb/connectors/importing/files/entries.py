"""One file or one sheet, with the options by which it is read."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field, replace
from typing import Final, Protocol

import xxhash

from ourodb.base import limits
from ourodb.connectors.importing.accounts import Account
from ourodb.connectors.importing.files.contents import Contents
from ourodb.connectors.importing.files.delimited import Delimited
from ourodb.connectors.importing.files.exported import ExportedTable, open_exported
from ourodb.connectors.importing.files.formats import text_format
from ourodb.connectors.importing.files.layout import Layout
from ourodb.connectors.importing.files.objects import Objects
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.sheet_checks import inspect
from ourodb.connectors.importing.files.sheets import Sheet
from ourodb.connectors.importing.files.tables import Span, TextTable
from ourodb.connectors.importing.source import ROW_NUMBER, Row, SourceTable, Unreadable

_ROW_BASES: Final = range(2**40, 2**52)
"""Above the numbers of a file that has a table to itself, and exact in JavaScript."""

_surveyed_spans: Final[dict[tuple[Hashable, int], list[Span]]] = {}
"""By a file's options, with its checksum. They spare a pass if the same process plans and copies."""


class _Table(Protocol):
    def describe(self) -> SourceTable | None: ...

    def spans(self, rows_each: int) -> list[Span]: ...

    def read(self, types: Mapping[str, str], span: Span) -> Iterator[list[Row | Unreadable]]: ...


@dataclass(eq=False)
class Entry:
    """Attributes:
    folder_columns: the values that its partitions give to all of its rows.
    """

    contents: Contents
    sheet: str | None
    options: Options
    folder_columns: Mapping[str, str | None] = field(default_factory=dict)

    def describe(self) -> SourceTable | None:
        """Survey it, and record its options. Return None if it is empty."""
        options, checksum = self.options, self.planned_checksum()
        if self.sheet is not None:
            inspect(self.contents, self.sheet, options)
        opened = self.open()
        table = opened.describe()
        if self.contents.checksum() != checksum:
            raise options.problem("it changed while it was read; wait until it is complete")
        if table is None:
            options.note("it is empty")
            return None
        options.values[options.key("checksum")] = checksum
        if isinstance(opened, TextTable) and opened.surveyed_spans:
            _surveyed_spans[options.of_file(), limits.IMPORT_PART_ROWS] = opened.surveyed_spans
        columns = [
            replace(one, cql_type=options.type_in_table(one.name) or one.cql_type) for one in table.columns
        ]
        return replace(table, columns=tuple(columns))

    def read(self, types: Mapping[str, str], span: Span) -> Iterator[list[Row | Unreadable]]:
        return self.open(types).read(types, span)

    def spans(self, columns: Iterable[str], rows_each: int) -> list[Span]:
        surveyed = _surveyed_spans.pop((self.options.of_file(), rows_each), None)
        return surveyed or self.open(columns).spans(rows_each)

    def account(self, *, is_plain: bool) -> Account | None:
        with closing(self.contents):
            table = None if self.contents.binary_format() == "parquet" else self.open()
            return table.account(is_plain=is_plain) if isinstance(table, TextTable | ExportedTable) else None

    def row_base(self) -> int:
        """The number before its first row, in a table that it shares with other files.

        It follows from the path and the bytes. The table's greatest number wouldn't do: an import that was killed, or
        that runs beside this one, hasn't written all of its numbers yet.
        """
        checksum = self.options.get("checksum") or self.contents.checksum()
        identity = ascii([str(self.contents.path), self.contents.member, self.sheet, checksum])
        base = _ROW_BASES[xxhash.xxh3_64_intdigest(identity.encode()) % len(_ROW_BASES)]
        return int(self.options.found("row_base", base))

    def planned_checksum(self) -> str:
        options, checksum = self.options, self.contents.checksum()
        if (options.get("checksum") or checksum) != checksum:
            footer = f", and check {options.key('last_line')}" if options.get("last_line") else ""
            raise options.problem(
                "it has changed since the plan was made, so its types, key and lines may be others; make a new plan, or"
                f' keep this one: set {options.key("checksum")} = "{checksum}" in it{footer}'
            )
        return checksum

    def open(self, columns: Iterable[str] | None = None) -> _Table:
        contents, options = self.contents, self.options
        if self.sheet is not None:
            return TextTable(Layout(Sheet(contents, self.sheet, options), options), options)
        if exported := open_exported(contents, options):
            return exported
        if contents.binary_format() == "parquet":
            from ourodb.connectors.importing.files.parquet import (
                ParquetTable,  # DuckDB takes a while to load.
            )

            return ParquetTable(contents, options)
        if (options.get("format") or options.found("format", text_format(contents, options))) == "csv":
            return TextTable(Layout(Delimited(contents, options), options), options)
        wanted = [name for name in columns if name != ROW_NUMBER] if columns else None
        return TextTable(Objects(contents, options, wanted), options)
