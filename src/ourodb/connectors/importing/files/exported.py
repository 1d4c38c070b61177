"""Reads the files of ``ouro export`` by their manifests, without a survey. The option ``exported`` marks them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from itertools import islice
from typing import IO, Any, Final, Protocol

import msgspec
import xxhash

from ourodb.connectors.importing import names
from ourodb.connectors.importing.accounts import Account
from ourodb.connectors.importing.files import keys
from ourodb.connectors.importing.files.cells import batches
from ourodb.connectors.importing.files.contents import CHUNK_BYTES, Contents
from ourodb.connectors.importing.files.options import Options, shown
from ourodb.connectors.importing.files.readings import exact_reading, reading, spells_bytes, type_in_plan
from ourodb.connectors.importing.files.tables import Span
from ourodb.connectors.importing.manifest import Manifest, path_beside
from ourodb.connectors.importing.plan import Column
from ourodb.connectors.importing.source import ROW_NUMBER, Row, SourceColumn, SourceTable, Unreadable
from ourodb.connectors.importing.spelled import Read, cell_reader, decode_json, full_type, text_writer
from ourodb.connectors.importing.values import FAILURES, Cell
from ourodb.connectors.problems import ImportProblem, Unfit
from ourodb.cql.types import CqlType
from ourodb.errors import RequestError


class _Records(Protocol):
    def spans(self, rows_each: int) -> list[Span]: ...

    def records(self, span: Span) -> Iterator[Row]: ...

    def reader(self, position: int, type_: CqlType) -> Read: ...


def open_exported(contents: Contents, options: Options) -> ExportedTable | None:
    """Return None for other files. A plan that lacks the option has surveyed the file."""
    is_planned = options.get("checksum") is not None
    if (options.get("exported") or ("false" if is_planned else "")) == "false":
        return None
    records: _Records
    try:
        if contents.binary_format() == "parquet":
            # DuckDB takes a while to load.
            from ourodb.connectors.importing.files.parquet import ExportedParquet

            records = parquet = ExportedParquet(contents, options)
            manifest = parquet.manifest()
        elif manifest := manifest_beside(contents, options):
            records = ExportedLines(contents, manifest)
        if manifest:
            options.found("exported", "true")
            return ExportedTable(records, manifest, options)
        cause = "is missing, or describes other bytes"
    except (msgspec.DecodeError, ValueError, RequestError) as error:
        cause = f"is damaged, or of a newer OuroDB ({error})"
    else:
        if not options.get("exported"):
            return None
    raise options.problem(
        f"the schema that ouro export wrote for it {cause}; make a new plan with {options.flag('exported', 'false')}"
    )


class ExportedTable:
    def __init__(self, records: _Records, manifest: Manifest, options: Options) -> None:
        self._records = records
        self._manifest = manifest
        self._options = options
        table = manifest.table
        own = [column.name for column in table.columns]
        if not {*table.primary_key, *table.static} <= set(own):
            raise ValueError("it lacks a column of its key")
        self._sources = {name: names.unused(name, own) if name == ROW_NUMBER else name for name in own}
        """The import would count the rows anew for a source of that name."""
        self._types = {self._sources[one.name]: full_type(one.type, manifest.types) for one in table.columns}

    def describe(self) -> SourceTable:
        manifest, table, options = self._manifest, self._manifest.table, self._options
        rows = sum(span[1] for span in self.spans(2**62))
        columns = []
        for column, (name, type_) in zip(table.columns, self._types.items(), strict=True):
            is_text = options.get("type", name) and not options.type_in_table(name)
            cql_type = "text" if is_text else column.type
            columns.append(SourceColumn(name, type_.cql_name, cql_type, column.name not in table.primary_key))
        if not table.partition_key:
            return replace(
                keys.with_key(columns, self._types, rows, self._texts, options), types=manifest.types
            )
        key = tuple(self._sources[name] for name in table.primary_key)
        layout = msgspec.structs.replace(
            table,
            source=options.table,
            source_key=key,
            columns=tuple(
                Column(own, one.cql_type, one.name) for own, one in zip(self._sources, columns, strict=True)
            ),
        )
        return SourceTable(
            options.table,
            tuple(columns),
            key,
            rows,
            layout=layout,
            types=manifest.types,
            consistency=manifest.consistency,
        )

    def _texts(self, types: Mapping[str, str]) -> Iterator[list[Row | Unreadable]]:
        return self.read(dict.fromkeys(types, "text"), (0, 2**62, 0, 0))

    def spans(self, rows_each: int) -> list[Span]:
        return self._records.spans(rows_each)

    def account(self, *, is_plain: bool) -> Account | None:
        return (
            self._records.account(self._options.label) if isinstance(self._records, ExportedLines) else None
        )

    def read(self, types: Mapping[str, str], span: Span) -> Iterator[list[Row | Unreadable]]:
        readers = {name: self._reader(name, cql_type) for name, cql_type in types.items()}
        records = enumerate(self._records.records(span), span[0] + 1)
        return batches((self._row([*record, number], readers) for number, record in records), _size)

    def _reader(self, name: str, cql_type: str) -> tuple[int, Callable[[Any], Any]]:
        """A column's place in a record, and its reading. A value gets into another type through its text."""
        if name == ROW_NUMBER:
            return -1, int
        if name not in self._types:
            raise self._options.problem(f"it has no column {name!r}; make a new plan")
        position, own = list(self._types).index(name), self._types[name]
        read, write = self._records.reader(position, own), text_writer(own)
        wanted = type_in_plan(cql_type, self._options, self._manifest.types)
        if wanted == own:
            return position, lambda value: Cell(read(value))
        convert = exact_reading(wanted) if wanted.parts else str
        if not wanted.parts and spells_bytes(cql_type, name, self._options):
            convert = reading(cql_type, name, self._options, is_typed=True)
        return position, lambda value: convert(write(read(value)))

    def _row(self, record: Row, readers: Mapping[str, tuple[int, Callable[[Any], Any]]]) -> Row | Unreadable:
        row = []
        for name, (position, read) in readers.items():
            value = record[position]
            try:
                row.append(None if value is None else read(value))
            except (Unfit, *FAILURES) as error:
                where = f"{self._options.label}, row {record[-1]}, column {name}"
                reason = f'{shown(str(value))} doesn\'t fit its column; the type "text" keeps it'
                return Unreadable(
                    where, str(error) if isinstance(error, Unfit) else reason, repr(record[:-1])
                )
        return row


def _size(row: Row | Unreadable) -> int:
    if isinstance(row, Unreadable):
        return len(row.text)
    return len(row) + sum([len(value) for value in row if isinstance(value, bytes | str)])


# CSV and JSON lines. Their checksum shows that they are as the export wrote them.

_FIELD: Final = re.compile(r'((?:"[^"]*+")++|[^,\n]*+)[,\n]')
"""A field keeps its quotes, which tell an empty text from a null."""


def manifest_beside(contents: Contents, options: Options) -> Manifest | None:
    """Return it if it describes these bytes. Other programs write files with its ending too."""
    path = path_beside(contents.path.with_suffix("") if contents.is_compressed else contents.path)
    try:
        manifest = msgspec.json.decode(path.read_bytes(), type=Manifest)
    except (OSError, ValueError, msgspec.DecodeError) as error:
        if not isinstance(error, FileNotFoundError):
            options.note(f"{path.name} is no schema that this OuroDB can read ({error}), so it is ignored")
        return None
    if not contents.is_compressed:
        checksum = options.get("checksum") or contents.checksum()
    else:
        digest = xxhash.xxh3_64()
        for chunk in _chunks(contents):
            digest.update(chunk)
        checksum = digest.hexdigest()
    if checksum != manifest.checksum:
        options.note(
            f"it has changed since it was exported, so the types and the key in {path.name} are ignored"
        )
        return None
    return manifest


def _chunks(contents: Contents) -> Iterator[bytes]:
    with contents.open() as stream:
        yield from iter(lambda: stream.read(CHUNK_BYTES), b"")


class ExportedLines:
    def __init__(self, contents: Contents, manifest: Manifest) -> None:
        self._contents = contents
        self._manifest = manifest

    def _texts(self, stream: IO[bytes], offset: int) -> Iterator[bytes]:
        """The rows from there on."""
        stream.seek(offset)
        texts = _csv_records(stream) if self._manifest.format == "csv" else stream
        return islice(texts, self._manifest.has_header and not offset, None)

    def spans(self, rows_each: int) -> list[Span]:
        spans: list[Span] = []
        before = offset = 0
        with self._contents.open() as stream:
            texts = self._texts(stream, 0)
            while (count := sum(1 for _ in islice(texts, rows_each))) or not spans:
                spans.append((before, count, offset, 0))
                before, offset = before + count, stream.tell()
        return spans

    def account(self, label: str) -> Account:
        header = int(self._manifest.has_header)
        lines = sum(chunk.count(b"\n") for chunk in _chunks(self._contents))
        account = Account(label, lines, rows=-header, header=header)
        with self._contents.open() as stream:
            for text in _csv_records(stream) if self._manifest.format == "csv" else stream:
                account.rows += 1
                account.continued += text.count(b"\n") - 1
        return account

    def records(self, span: Span) -> Iterator[Row]:
        _, count, offset, _ = span
        split = _csv_values if self._manifest.format == "csv" else _json_values
        with self._contents.open() as stream:
            for text in islice(self._texts(stream, offset), count):
                values = split(text.decode())
                if len(values) != len(self._manifest.table.columns):
                    raise ImportProblem(
                        f"{self._contents.label} has other columns than its schema; export it again"
                    )
                yield values

    def reader(self, position: int, type_: CqlType) -> Read:
        return cell_reader(type_)


def _csv_records(stream: IO[bytes]) -> Iterator[bytes]:
    lines, quotes = [], 0
    for line in stream:
        lines.append(line)
        quotes += line.count(b'"')
        if quotes % 2 == 0:
            yield b"".join(lines)
            lines.clear()


def _csv_values(text: str) -> Row:
    return [one[1:-1].replace('""', '"') if one[:1] == '"' else one or None for one in _FIELD.findall(text)]


def _json_values(text: str) -> Row:
    return list(decode_json(text).values())
