"""Makes one table of several files.

Each file is surveyed and read with its own options, so formats and spellings may differ. Columns are matched by name. A
column gets the type that keeps the values of all files, and else stays text. The option ``mapping`` of a file records
the columns that it lacks or calls otherwise.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any, Final

import xxhash
from msgspec import structs

from ourodb.connectors.importing.files import keys, partitions
from ourodb.connectors.importing.files.entries import Entry
from ourodb.connectors.importing.files.options import Options, TypeLookup
from ourodb.connectors.importing.files.survey import Ambiguity, Question
from ourodb.connectors.importing.files.tables import Span
from ourodb.connectors.importing.files.text import START
from ourodb.connectors.importing.source import ROW_NUMBER, Row, SourceColumn, SourceTable, Unreadable

_WIDENINGS: Final = (
    ("tinyint", "smallint", "int", "bigint", "varint", "decimal"),
    ("tinyint", "smallint", "int", "double"),
    ("float", "double"),
    ("date", "timestamp"),
    ("frozen<list<int>>", "frozen<list<bigint>>", "frozen<list<decimal>>"),
)
_ALL_ROWS: Final[Span] = (0, 2**62, *START)
_OTHER_FILES: Final = "files were added or removed since the plan was made; make a new plan, with --into"
_FOLDER: Final = "name of a folder"


class Union:
    """Attributes:
    options: those of the whole table.
    scopes: each file's own names of its columns, which options use.
    """

    def __init__(self, entries: Sequence[Entry], options: Options) -> None:
        self.entries = entries
        self.options = options
        self.scopes: dict[str, list[str]] = {options.table: []}
        self._by_name = {entry.options.table: entry for entry in entries}
        self._spellings: dict[str, str] = {}
        self._columns: dict[Entry, dict[str, SourceColumn]] = {}
        self._tables: dict[Entry, SourceTable] = {}

    def planned_entries(self) -> list[Entry]:
        """Those that aren't empty. Raises ImportProblem if the files aren't those of the plan."""
        names = [
            [name, entry.folder_columns, "" if entry.options.get("checksum") else entry.contents.checksum()]
            for name, entry in self._by_name.items()
        ]
        digest = xxhash.xxh3_64_hexdigest(json.dumps(names).encode())
        if self.options.found("files", digest) != digest:
            raise self.options.problem(_OTHER_FILES)
        return [entry for entry in self.entries if entry.options.get("checksum")]

    def entry(self, name: str = "") -> Entry:
        if name not in self._by_name:
            raise self.options.problem(_OTHER_FILES)
        return self._by_name[name]

    def describe(self) -> SourceTable | None:
        given, known = dict(self.options.values), self.options.type_in_table
        self._survey(known)
        if not self._columns:
            self.options.note("its files are empty")
            return None
        columns = self._united()
        if mixed := [name for name, column in columns.items() if column is None]:
            # What the survey has found for numbers and dates, such as their words for null, doesn't hold for text.
            self.options.values.clear()
            self.options.values.update(given)
            self._survey(lambda name: "text" if name in mixed else known(name))
        note = "stays text, since the files have it with different types or units"
        united = [column or SourceColumn(name, "text", "text", note=note) for name, column in columns.items()]
        self._record(list(columns))
        self._note_writers()
        self.options.notes += [note for entry in self.entries for note in entry.options.notes]
        self.options.guesses += [guess for entry in self.entries for guess in entry.options.guesses]
        if (count := len(self.planned_entries())) > 1:
            self.options.note(f"it has the rows of {count:,} files")
        tables = list(self._tables.values())
        rows = sum(one.rows for one in tables)
        types = tuple(dict.fromkeys(text for one in tables for text in one.types))
        layout, *others = {
            one.layout and structs.replace(one.layout, name="", source=self.options.table) for one in tables
        }
        if layout and not others and self.options.needs_key and layout.source_columns == tuple(columns):
            # Exports of one table keep its key.
            return replace(tables[0], name=self.options.table, rows=rows, layout=layout, types=types)
        table = replace(keys.with_key(united, columns, rows, self._values, self.options), types=types)
        if table.key == (ROW_NUMBER,) and (self.options.needs_key or known(ROW_NUMBER)):
            # The plan keeps the numbers, in case the files move.
            for entry in self._columns:
                entry.row_base()
        return table

    def _survey(self, known: TypeLookup) -> None:
        questions: list[Question] = []
        for entry in self.entries:
            options = entry.options
            options.notes.clear()
            options.guesses.clear()
            options.needs_key = False
            options.type_in_table = partial(self._type_in_table, known, entry)
            try:
                with closing(entry.contents):
                    table = entry.describe()
            except Ambiguity as ambiguity:
                questions += ambiguity.questions
                continue
            if table:
                self._columns[entry], self._tables[entry] = self._named(entry, table), table
        if questions:
            raise Ambiguity(questions)

    def _note_writers(self) -> None:
        """One part of an export may lack the signs by which the others are known."""
        files = [entry.options for entry in self._columns if entry.options.get("separator")]
        for option in ("written_by", "null_mark"):
            known = next((one for one in files if one.get(option)), None)
            plain = next((one for one in files if not one.get(option)), None)
            if known and plain:
                self.options.note(
                    f"{known.label} is read as a database's export, but {plain.label} isn't; if one program wrote"
                    f" all files, use --option {option}={known.get(option)}"
                )
                return

    def _type_in_table(self, known: TypeLookup, entry: Entry, column: str) -> str:
        """The survey asks nothing about text, so a column that is left out counts as text."""
        name = _renamed(entry, column)
        return known(name) or known(self._spellings.get(name.casefold(), name)) if name else "text"

    def _named(self, entry: Entry, table: SourceTable) -> dict[str, SourceColumn]:
        """A file's columns by their names in the table. Case counts only if it tells two of them apart."""
        own = [one for one in table.columns if one.name != ROW_NUMBER]
        for name, value in entry.folder_columns.items():
            if name.casefold() not in {one.name.casefold() for one in own}:
                is_text = entry.options.get("type", name)
                own.append(SourceColumn(name, _FOLDER, "text" if is_text else partitions.type_of([value])))
        self.scopes[entry.options.table] = [one.name for one in own]
        renamed = [_renamed(entry, one.name) for one in own]
        columns: dict[str, SourceColumn] = {}
        for name, column in zip(renamed, own, strict=True):
            if not name:
                continue
            spelling = self._spellings.setdefault(name.casefold(), name)
            if name in columns or name == ROW_NUMBER:
                raise entry.options.problem(
                    f"two columns would be called {name}; give one of them another name"
                )
            columns[name if spelling in renamed or spelling in columns else spelling] = column
        if not columns:
            raise entry.options.problem("the options leave out all of its columns")
        return columns

    def _united(self) -> dict[str, SourceColumn | None]:
        names = dict.fromkeys(name for columns in self._columns.values() for name in columns)
        return {name: self._column(name) for name in names}

    def _column(self, name: str) -> SourceColumn | None:
        """None if only text keeps the values of all files."""
        found = {entry: columns[name] for entry, columns in self._columns.items() if name in columns}
        cql_type = self.options.type_in_table(name)
        if not cql_type and len({one.cql_type for one in found.values()}) > 1:
            found = {entry: one for entry, one in found.items() if _has_values(entry, one)} or found
        units = {entry.options.get("unit", one.name) for entry, one in found.items()}
        are_units_mixed = len(units - {None}) > 1 or units == {"%", None}
        if cql_type and are_units_mixed:
            raise self.options.problem(f"the files have {name} in different units; import them one by one")
        cql_type = cql_type or _widest({one.cql_type for one in found.values()})
        if not cql_type or are_units_mixed:
            return None
        for option in ("date_order", "decimal"):
            ways = {
                way: entry for entry, one in found.items() if (way := entry.options.get(option, one.name))
            }
            if len(ways) > 1:
                each = ", ".join(f"{way} in {entry.options.label}" for way, entry in ways.items())
                self.options.note(f"the files differ in the {option} of {name}: {each}")
        notes = {one.note: entry.options.label for entry, one in reversed(found.items()) if one.note}
        return replace(
            next(iter(found.values())),
            name=name,
            cql_type=cql_type,
            has_microseconds=any(one.has_microseconds for one in found.values()),
            note="; ".join(f"{label}: {note}" if len(found) > 1 else note for note, label in notes.items()),
        )

    def _record(self, names: Sequence[str]) -> None:
        first, first_columns = next(iter(self._columns.items()))
        for entry, columns in self._columns.items():
            options = entry.options
            own = {name: one.name for name, one in columns.items() if one.source_type != _FOLDER}
            if first_columns.keys().isdisjoint(own):
                raise options.problem(
                    f"it shares no column with {first.options.label}, so they make no table together; check its"
                    f" header, or leave it out with {options.flag('skip', 'true')}"
                )
            mapping = {name: own.get(name) for name in names if own.get(name) != name}
            if mapping:
                options.values[options.key("mapping")] = json.dumps(mapping, ensure_ascii=False)
            if lacking := [name for name in names if name not in columns]:
                options.note(f"it has no column {', '.join(lacking)}; its rows get null there")

    def _values(self, types: Mapping[str, str]) -> Iterator[Sequence[Row | Unreadable]]:
        for entry in self._columns:
            with closing(entry.contents):
                yield from read(entry, types, _ALL_ROWS)


def read(
    entry: Entry, types: Mapping[str, str], span: Span, base: int | None = None
) -> Iterator[list[Row | Unreadable]]:
    """Read a file by the table's names of columns, and with row numbers after ``base``, or after its own."""
    mapping, own = _mapping(entry), own_types(entry, types)
    folders = {_renamed(entry, name).casefold(): value for name, value in entry.folder_columns.items()}
    fixed = [
        (at, folders.get(name.casefold())) for at, name in enumerate(types) if not mapping.get(name, name)
    ]
    counter = list(types).index(ROW_NUMBER) if ROW_NUMBER in types else None
    if base is None:
        base = 0 if counter is None else entry.row_base()

    def completed(row: Row) -> Row:
        values: list[Any] = list(row) if len(fixed) < len(types) else []
        for at, value in fixed:
            values.insert(at, value)
        if counter is not None:
            values[counter] += base
        return values

    for batch in entry.read(own, span):
        yield (
            [row if isinstance(row, Unreadable) else completed(row) for row in batch]
            if fixed or base
            else batch
        )


def own_types(entry: Entry, types: Mapping[str, str]) -> dict[str, str]:
    """The types of the columns that a file has, by its names for them. A reader needs at least one column."""
    mapping = _mapping(entry)
    found = {own: cql_type for name, cql_type in types.items() if (own := mapping.get(name, name))}
    return found or {ROW_NUMBER: "bigint"}


def _mapping(entry: Entry) -> dict[str, str | None]:
    try:
        return dict(json.loads(entry.options.get("mapping") or "{}"))
    except ValueError, TypeError:
        raise entry.options.problem("its option mapping is damaged; make a new plan") from None


def _renamed(entry: Entry, column: str) -> str:
    """The name that the operator has given a column; "" leaves it out."""
    if (name := entry.options.get("name", column)) is not None:
        return name.strip()
    listed = entry.options.get("columns")
    by_position = {
        f"column_{at}": name.strip() for at, name in enumerate(listed.split(",") if listed else (), 1)
    }
    return by_position.get(column, column)


def _has_values(entry: Entry, column: SourceColumn) -> bool:
    """A column without values says nothing of its type."""
    if column.source_type == _FOLDER:
        return entry.folder_columns[column.name] is not None
    with closing(entry.contents):
        rows = (row for batch in entry.read({column.name: column.cql_type}, _ALL_ROWS) for row in batch)
        return any(not isinstance(row, Unreadable) and row[0] is not None for row in rows)


def _widest(types: set[str]) -> str:
    if len(types) == 1:
        return min(types)
    return next((max(types, key=chain.index) for chain in _WIDENINGS if types <= set(chain)), "")
