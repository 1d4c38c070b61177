"""One file or one sheet, with the options by which it is read."""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field, replace
from typing import Final, Protocol

import xxhash

from ourodb.base import limits
from ourodb.connectors.importing.accounts import Account
from ourodb.connectors.importing.files.contents import CHUNK_BYTES, Contents
from ourodb.connectors.importing.files.delimited import Delimited
from ourodb.connectors.importing.files.exported import ExportedTable, open_exported
from ourodb.connectors.importing.files.layout import Layout
from ourodb.connectors.importing.files.objects import Objects, is_json
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.sheets import Sheet, inspect
from ourodb.connectors.importing.files.tables import Span, TextTable
from ourodb.connectors.importing.files.text import open_lines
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
            # DuckDB takes a while to load.
            from ourodb.connectors.importing.files.parquet import ParquetTable

            return ParquetTable(contents, options)
        if (options.get("format") or options.found("format", text_format(contents, options))) == "csv":
            return TextTable(Layout(Delimited(contents, options), options), options)
        wanted = [name for name in columns if name != ROW_NUMBER] if columns else None
        return TextTable(Objects(contents, options, wanted), options)


# The first characters tell CSV from JSON, and from the formats that the import doesn't read

_SQL: Final = re.compile(
    r"(?:\s++|(?:--|#|\\(?:restrict|connect|c|set) )[^\r\n]*+|/\*.*?\*/;?)*+"
    r"(?:(?:CREATE|DROP|ALTER)\s+(?:\w+\s+){0,2}(?:TABLE|DATABASE|SCHEMA|KEYSPACE|EXTENSION|TYPE|SEQUENCE|ROLE|USER)"
    r"\s+(?:IF\s|[^\s,;(]+\s*(?:\(|;\s|(?:WITH|AS|CASCADE|DEFAULT|CHARACTER)\b))"
    r"|(?:INSERT|REPLACE)\s+(?:\w+\s+){0,2}INTO\s+[^\s,;(]+\s*(?:\(|VALUES\b)|COPY\s[^\r\n]+FROM stdin"
    r"|(?:SET|PRAGMA)\s+(?:[@\w.]+\s*=|NAMES\s|\w+\s+(?:ON|OFF|TO)\s)|LOCK TABLES\s|USE\s+[^\s,;]+(?:;|\s+GO)[\r\n]"
    r"|(?:BEGIN|(?:BEGIN|START) TRANSACTION);[\r\n])",
    re.IGNORECASE | re.DOTALL,
)
_BANNER: Final = re.compile(r"^-- (?:PostgreSQL database|MySQL|MariaDB) (?:cluster )?dump", re.MULTILINE)
_HTML: Final = re.compile(
    r"<(?:!doctype html|html|head|body|table(?=[^<]*<(?:t[rhb]|c[ao][pl])))[\s>]", re.IGNORECASE
)
_MARKUP: Final = re.compile(r"<(?:\?xml|!doctype|!--|html|meta )|<[\w:.-]+(?:\s[^<>]*)?>\s*<", re.IGNORECASE)
_POSTGRESQL: Final = "ouro import postgresql://USER@HOST/DATABASE"
_OF_POSTGRESQL: Final = (
    "restores it as it is into a cluster with --postgres; ouro status shows the URL."
    f" For tables of CQL, restore it into another PostgreSQL, then {_POSTGRESQL}"
)
_RESTORES: Final = {
    "PostgreSQL|FROM stdin": f"psql -d URL -f FILE {_OF_POSTGRESQL}",
    "MySQL|MariaDB|ENGINE=": "mysql DATABASE < FILE, then ouro import mysql://USER@HOST/DATABASE",
    "PRAGMA": "sqlite3 new.db < FILE, then ouro import new.db",
}


def text_format(contents: Contents, options: Options) -> str:
    """``csv`` or ``json``. Raises ImportProblem for a dump, XML or HTML."""
    with contents.open() as stream:
        head = stream.read(CHUNK_BYTES)
    if head.startswith((b"PGDMP\x01", b"toc.dat\0")):
        raise options.problem(f"it is a dump of PostgreSQL; pg_restore -d URL FILE {_OF_POSTGRESQL}")
    # A dump's blobs are in no encoding, so the bytes come first.
    _refuse_foreign(head.decode("utf-8-sig", "replace").lstrip(), options)
    if b"\0" in head[:4]:
        with open_lines(contents, options) as lines:
            _refuse_foreign(lines.stream.read(CHUNK_BYTES).lstrip("\ufeff").lstrip(), options)
    return "json" if is_json(contents, options) else "csv"


def _refuse_foreign(start: str, options: Options) -> None:
    otherwise = f"If it is a table of text, use {options.flag('format', 'csv')}"
    if _SQL.match(start) or _BANNER.search(start[:200]):
        ways = [way for sign, way in _RESTORES.items() if re.search(sign, start)] or _RESTORES.values()
        listed = "".join(f"\n  {way}" for way in ways)
        raise options.problem(f"it is a SQL dump; restore it:{listed}\n{otherwise}")
    if _MARKUP.match(start) and ("</" in start or "/>" in start or start[1] in "!?"):
        name, call = (
            ("HTML", "read_html(FILE)[0]") if _HTML.search(start[:4096]) else ("XML", "read_xml(FILE)")
        )
        raise options.problem(
            f"it is {name}, which the import doesn't read; convert it to CSV or XLSX with a spreadsheet, or with"
            f" pandas.{call}.to_csv('table.csv', index=False), and import that. {otherwise}"
        )
