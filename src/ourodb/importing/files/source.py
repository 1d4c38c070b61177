"""Files as the source of an import. Each file is a table, and so is each sheet of a workbook.

Types, keys and line numbers hold only for the bytes that were surveyed. So the plan has each file's checksum, each part
has it too, and a part is read only between two looks that find the file unchanged.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from ourodb import limits
from ourodb.importing.addresses import Address
from ourodb.importing.files import contents as file_contents
from ourodb.importing.files.ambiguity import Ambiguity, Question
from ourodb.importing.files.contents import Contents
from ourodb.importing.files.delimited import Delimited
from ourodb.importing.files.layout import Layout
from ourodb.importing.files.objects import Objects, is_json
from ourodb.importing.files.options import Options, checked, refuse_strays
from ourodb.importing.files.sheet_checks import inspect
from ourodb.importing.files.sheets import Sheet, sheet_names
from ourodb.importing.files.tables import Span, TextTable
from ourodb.importing.plan import Table
from ourodb.importing.problems import ImportProblem
from ourodb.importing.source import ROW_NUMBER, Description, Log, Part, Row, SourceTable, Unreadable


class _Table(Protocol):
    def describe(self) -> SourceTable | None: ...

    def spans(self, rows_each: int) -> list[Span]: ...

    def read(self, types: Mapping[str, str], span: Span) -> Iterator[list[Row | Unreadable]]: ...


@dataclass(frozen=True)
class _Entry:
    contents: Contents
    sheet: str | None
    options: Options


def open_source(address: Address, options: Mapping[str, str]) -> FileSource:
    return FileSource(address.paths, options)


class FileSource:
    def __init__(self, paths: Sequence[str], options: Mapping[str, str]) -> None:
        self._values = checked(options)
        self._given = list(self._values)
        self._files, self._passed = file_contents.find(paths)
        first = Path(paths[0])
        self._name = Contents(first).name if len(paths) == 1 and first.exists() else first.parent.name
        found = [(contents, sheet) for contents in self._files for sheet in _sheets(contents)]
        self._entries: dict[str, _Entry] = {}
        for name, (contents, sheet) in zip(_table_names(found), found, strict=True):
            label = contents.label if sheet is None else f"{contents.label}, sheet {sheet}"
            # A folder may get more files later; the options of its tables must not hold for those.
            is_alone = len(found) == 1 and first.is_file()
            if name in self._entries:
                raise ImportProblem(f"there are two files {label}; unpack them, and rename one")
            its_options = Options(self._values, name, label, is_alone, tables=self._entries)
            self._entries[name] = _Entry(contents, sheet, its_options)

    def describe(self) -> Description:
        tables, notes = [], []
        questions: list[Question] = []
        if self._passed:
            notes.append(
                f"folders and files with other endings are left out: {len(self._passed):,}, first"
                f" {', '.join(self._passed[:3])}; name such a file itself to import it"
            )
        for entry in self._entries.values():
            options = entry.options
            if options.get("skip") == "true":
                continue
            checksum = _planned_checksum(entry)
            if entry.sheet is not None:
                inspect(entry.contents, entry.sheet, options)
            try:
                table = _open(entry).describe()
            except Ambiguity as ambiguity:
                questions += ambiguity.questions
                continue
            if entry.contents.checksum() != checksum:
                raise options.problem("it changed while it was read; wait until it is complete")
            if table:
                self._values[options.key("checksum")] = checksum
                tables.append(table)
            else:
                options.note("it is empty")
            notes += options.notes
        if questions:
            raise Ambiguity(questions)
        if not tables:
            raise ImportProblem("; ".join(notes) or "the option skip leaves no table")
        columns = {table.name: [column.name for column in table.columns] for table in tables}
        refuse_strays(self._given, {name: columns.get(name, []) for name in self._entries})
        return Description(self._name, tuple(tables), options=dict(self._values), notes=tuple(notes))

    def _entry(self, table: Table) -> _Entry:
        if table.source not in self._entries:
            raise ImportProblem(f"the files have no table {table.source!r}, but {', '.join(self._entries)}")
        return self._entries[table.source]

    def parts(self, table: Table, rows_each: int) -> list[Part]:
        entry = self._entry(table)
        stamp, checksum = entry.contents.stamp(), _planned_checksum(entry)
        spans = _open(entry, table).spans(rows_each)
        if entry.contents.is_compressed:
            step = -(-len(spans) // limits.FILE_COMPRESSED_PARTS_MAX)
            groups = [spans[start : start + step] for start in range(0, len(spans), step)]
            spans = [(group[0][0], sum(span[1] for span in group), *group[0][2:]) for group in groups]
        return [Part(json.dumps([stamp, checksum, *span]), span[1]) for span in spans]

    def read(self, table: Table, part: Part) -> Iterator[Sequence[Row | Unreadable]]:
        entry = self._entry(table)
        stamp, checksum, before, count, offset, lines = json.loads(part.bounds)

        def refuse_change() -> None:
            if entry.contents.stamp() != stamp and entry.contents.checksum() != checksum:
                raise entry.options.problem(
                    "it has changed since the copy began; put the old file back, or begin anew: drop the imported"
                    " tables, delete the folder that ends with .import beside the plan, and make a new plan"
                )

        refuse_change()
        for batch in _open(entry, table).read(_types(table), (before, count, offset, lines)):
            refuse_change()
            yield batch
        refuse_change()

    def log(self, name: str, tables: Sequence[Table], folder: str) -> Log:
        raise ImportProblem("files have no log of changes; import them without --follow and --switch")

    def next_values(self) -> Mapping[str, int]:
        return {}

    def close(self) -> None:
        for contents in self._files:
            contents.close()


def _planned_checksum(entry: _Entry) -> str:
    options, checksum = entry.options, entry.contents.checksum()
    if (options.get("checksum") or checksum) != checksum:
        footer = f", and check {options.key('last_line')}" if options.get("last_line") else ""
        raise options.problem(
            "it has changed since the plan was made, so its types, key and lines may be others; make a new plan, or"
            f' keep this one: set {options.key("checksum")} = "{checksum}" in it{footer}'
        )
    return checksum


def _sheets(contents: Contents) -> Sequence[str | None]:
    return sheet_names(contents) if contents.binary_format() == "sheets" else [None]


def _table_names(found: Sequence[tuple[Contents, str | None]]) -> list[str]:
    """A table is called after its file, or after its sheet if there are several. Equal names get more of the path."""
    sheets = Counter(contents for contents, _ in found)
    choices = [
        [
            sheet if sheet and sheets[contents] > 1 else contents.name,
            f"{contents.label} {sheet or ''}".strip(),
            f"{contents.path.parent.name}/{contents.label} {sheet or ''}".strip(),
            f"{contents.path} {contents.member} {sheet or ''}".strip(),
        ]
        for contents, sheet in found
    ]
    counts = Counter(name for names in choices for name in set(names))
    return [next((name for name in names if counts[name] == 1), names[-1]) for names in choices]


def _types(table: Table) -> dict[str, str]:
    """The type by which each of the source's columns is read."""
    types = dict.fromkeys(table.source_columns, "timestamp")
    return types | {
        column.source: column.type for column in reversed(table.columns) if column.holds == "value"
    }


def _open(entry: _Entry, table: Table | None = None) -> _Table:
    contents, options = entry.contents, entry.options
    if entry.sheet is not None:
        return TextTable(Layout(Sheet(contents, entry.sheet), options), options)
    if contents.binary_format() == "parquet":
        from ourodb.importing.files.parquet import ParquetTable  # DuckDB takes a while to load.

        return ParquetTable(contents, options)
    if (
        options.get("format") or options.found("format", "json" if is_json(contents, options) else "csv")
    ) == "csv":
        return TextTable(Layout(Delimited(contents, options), options), options)
    wanted = [name for name in table.source_columns if name != ROW_NUMBER] if table else None
    return TextTable(Objects(contents, options, wanted), options)
