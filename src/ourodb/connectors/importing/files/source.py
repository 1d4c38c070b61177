"""Files as the source of an import. Each file is a table, and so is each sheet of a workbook. The files of a
partitioned folder are one table together, and so are all files under the option ``into``.

Types, keys and line numbers hold only for the bytes that were surveyed. So the plan has each file's checksum, each part
has it too, and a part is read only between two looks that find the file unchanged.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from ourodb.base import limits
from ourodb.connectors.addresses import Address
from ourodb.connectors.importing.accounts import Account
from ourodb.connectors.importing.files import contents as file_contents
from ourodb.connectors.importing.files import partitions, union
from ourodb.connectors.importing.files.contents import Contents
from ourodb.connectors.importing.files.entries import Entry
from ourodb.connectors.importing.files.options import Options, TypeLookup, checked, refuse_strays
from ourodb.connectors.importing.files.sheets import sheet_names
from ourodb.connectors.importing.files.survey import Ambiguity, Question
from ourodb.connectors.importing.files.union import Union
from ourodb.connectors.importing.names import unused
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import Description, Log, Part, Row, Unreadable
from ourodb.connectors.problems import ImportProblem


def open_source(address: Address, options: Mapping[str, str]) -> FileSource:
    return FileSource(address.paths, options)


class FileSource:
    def __init__(self, paths: Sequence[str], options: Mapping[str, str]) -> None:
        self._values = checked(options)
        self._given = list(self._values)
        # A plan has checksums, and says so if it was made with partitions.
        is_planned = any(key.rpartition(".")[2] == "checksum" for key in self._values)
        if not is_planned:
            self._values.setdefault("bytes", "prefixed")
        with_partitions = self._values.get("partitions", "false" if is_planned else "true") == "true"
        self._files, self._passed = file_contents.find(paths, with_partitions=with_partitions)
        first = Path(paths[0])
        self._name = Contents(first).name if len(paths) == 1 and first.exists() else first.parent.name
        found = [(contents, sheet) for contents in self._files for sheet in _sheets(contents)]
        self._entries: dict[str, Entry] = {}
        for name, (contents, sheet) in zip(_table_names(found), found, strict=True):
            label = contents.label if sheet is None else f"{contents.label}, sheet {sheet}"
            # A folder may get more files later; the options of its tables must not hold for those.
            is_alone = len(found) == 1 and first.is_file()
            if name in self._entries:
                raise ImportProblem(f"there are two files {label}; unpack them, and rename one")
            its_options = Options(self._values, name, label, is_alone, tables=self._entries)
            self._entries[name] = Entry(contents, sheet, its_options)
        self._notes: list[str] = []
        self._tables = self._grouped(self._partitioned(paths) if with_partitions else {})

    @property
    def file_names(self) -> list[str]:
        """What options call each file and sheet."""
        return list(self._entries)

    def _partitioned(self, paths: Sequence[str]) -> dict[Path, list[Entry]]:
        """The files of each partitioned folder. One folder such as run=3, which the operator has named, may be none."""
        roots: dict[Path, list[Entry]] = {}
        for entry in self._entries.values():
            root, entry.folder_columns = partitions.split(entry.contents.path / entry.contents.member)
            if entry.folder_columns:
                roots.setdefault(root, []).append(entry)
        named = {*map(Path, paths), *(Path(path).parent for path in paths)}
        for root, entries in list(roots.items()):
            folders = {(one.contents.path / one.contents.member).parent for one in entries}
            if (
                len(folders) == 1
                and folders <= named
                and self._values.keys().isdisjoint(("into", "partitions"))
            ):
                self._notes.append(
                    f"the folder {min(folders).name} gives the rows no column; --option partitions=true adds it"
                )
                del roots[root]
                continue
            file_contents.refuse_versioned(root)
            for one in entries:
                if not one.contents.member:
                    one.options.label = f"{one.contents.path.parent.relative_to(root)}/{one.options.label}"
        if roots:
            self._values["partitions"] = "true"
        return roots

    def _grouped(self, roots: Mapping[Path, list[Entry]]) -> dict[str, Entry | Union]:
        def united(name: str, entries: Sequence[Entry]) -> Union:
            taken = [one for one in entries if one.options.get("skip") != "true"]
            return Union(taken, Options(self._values, name, name, is_alone=False))

        if into := self._values.get("into"):
            for folder in dict.fromkeys(contents.path.parent for contents in self._files):
                file_contents.refuse_versioned(folder)
            return {into: united(into, list(self._entries.values()))}
        for key in self._given:
            if key.rpartition(".")[2] in ("name", "columns"):
                raise ImportProblem(f"the option {key} goes with --into; else rename the columns in the plan")
        members = {one for entries in roots.values() for one in entries}
        tables: dict[str, Entry | Union] = {
            name: one for name, one in self._entries.items() if one not in members
        }
        for root, entries in roots.items():
            name = unused(Contents(root).name, tables)
            tables[name] = united(name, entries)
        return tables

    def describe(self, types: Mapping[str, TypeLookup] | None = None) -> Description:
        """Args:
        types: of the tables that the cluster has already; these have their keys too.
        """
        tables, notes = [], list(self._notes)
        columns: dict[str, list[str]] = {name: [] for name in self._entries}
        questions: list[Question] = []
        guesses: list[str] = []
        if self._passed:
            notes.append(
                f"folders and files with other endings are left out: {len(self._passed):,}, first"
                f" {', '.join(self._passed[:3])}; name such a file itself to import it"
            )
        for name, files in self._tables.items():
            options = files.options
            if options.get("skip") == "true":
                columns.setdefault(name, [])
                continue
            if types and name in types:
                options.type_in_table, options.needs_key = types[name], False
            try:
                table = files.describe()
            except Ambiguity as ambiguity:
                questions += ambiguity.questions
                continue
            if table:
                tables.append(table)
                own = [column.name for column in table.columns]
                columns |= files.scopes if isinstance(files, Union) else {name: own}
            notes += options.notes
            guesses += options.guesses
        if questions:
            raise Ambiguity(questions)
        if not tables:
            raise ImportProblem("; ".join(notes) or "the option skip leaves no table")
        refuse_strays(self._given, columns)
        return Description(
            self._name, tuple(tables), options=dict(self._values), notes=tuple(notes), guesses=tuple(guesses)
        )

    def _files_of(self, table: Table) -> Entry | Union:
        if table.source not in self._tables:
            raise ImportProblem(f"the files have no table {table.source!r}, but {', '.join(self._tables)}")
        return self._tables[table.source]

    def entries_of(self, table: Table) -> Sequence[Entry]:
        files = self._files_of(table)
        return files.planned_entries() if isinstance(files, Union) else [files]

    def parts(self, table: Table, rows_each: int) -> list[Part]:
        return [part for entry in self.entries_of(table) for part in self._parts(entry, table, rows_each)]

    def _parts(self, entry: Entry, table: Table, rows_each: int) -> list[Part]:
        stamp, checksum = entry.contents.stamp(), entry.planned_checksum()
        if entry.options.get("exported") == "true" and len(
            {(one.source, one.type) for one in table.columns if one.holds == "value"}
        ) > len(table.source_columns):
            raise entry.options.problem(
                "a column of an exported file can have only one type in a table of the plan"
            )
        member = [] if self._files_of(table) is entry else [entry.options.table]
        spans = entry.spans(union.own_types(entry, reading_types(table)), rows_each)
        if member:
            # A table may have more files than a process can keep open.
            entry.contents.close()
        if entry.contents.is_compressed:
            step = -(-len(spans) // limits.FILE_COMPRESSED_PARTS_MAX)
            groups = [spans[start : start + step] for start in range(0, len(spans), step)]
            spans = [(group[0][0], sum(span[1] for span in group), *group[0][2:]) for group in groups]
        return [Part(json.dumps([stamp, checksum, *span, *member]), span[1]) for span in spans]

    def read(self, table: Table, part: Part) -> Iterator[Sequence[Row | Unreadable]]:
        stamp, checksum, before, count, offset, lines, *member = json.loads(part.bounds)
        files = self._files_of(table)
        entry = files.entry(*member) if isinstance(files, Union) else files
        read = union.read if member or table.append else Entry.read

        def refuse_change() -> None:
            if entry.contents.stamp() != stamp and entry.contents.checksum() != checksum:
                if table.append:
                    raise entry.options.problem(
                        "it has changed since the copy began; import it with --into again"
                    )
                raise entry.options.problem(
                    "it has changed since the copy began; put the old file back, or begin anew: drop the imported"
                    " tables, delete the folder that ends with .import beside the plan, and make a new plan"
                )

        refuse_change()
        for batch in read(entry, reading_types(table), (before, count, offset, lines)):
            refuse_change()
            yield batch
        refuse_change()
        if member:
            entry.contents.close()

    def accounts(self, table: Table, *, is_plain: bool) -> list[Account | None]:
        return [entry.account(is_plain=is_plain) for entry in self.entries_of(table)]

    def log(self, name: str, tables: Sequence[Table], folder: str) -> Log:
        raise ImportProblem("files have no log of changes; import them without --follow and --switch")

    def next_values(self) -> Mapping[str, int]:
        return {}

    def close(self) -> None:
        for contents in self._files:
            contents.close()
            if contents.archive:
                contents.archive.close()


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


def reading_types(table: Table) -> dict[str, str]:
    """The type by which each of the source's columns is read."""
    types = dict.fromkeys(table.source_columns, "timestamp")
    return types | {
        column.source: column.type for column in reversed(table.columns) if column.holds == "value"
    }
