"""One export, from the connection to the finished file."""

from __future__ import annotations

import os
import re
import secrets
import shutil
import stat
import sys
from collections.abc import Generator, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import IO, Final

import msgspec
import xxhash
from msgspec.structs import replace

from ourodb.base.installer import how_to_install
from ourodb.base.secret import sync_folder
from ourodb.connectors import own_postgres
from ourodb.connectors.cluster import Access, Refused
from ourodb.connectors.exporting import csv_fields
from ourodb.connectors.exporting.scan import Nodes, scan
from ourodb.connectors.exporting.selection import select, table_of_query, user_types
from ourodb.connectors.importing.job import Display, Meter
from ourodb.connectors.importing.manifest import Format, Manifest, path_beside
from ourodb.connectors.importing.spelled import text_writer
from ourodb.connectors.importing.values import column_type
from ourodb.connectors.problems import ExportProblem
from ourodb.cql.types import CqlType, UserType
from ourodb.cql.types.civil import timestamp_text
from ourodb.cql.wire.cells import gathered, listed
from ourodb.cql.wire.client_messages import Page
from ourodb.cql.wire.column_types import type_of
from ourodb.cql.wire.columns import ColumnSpec
from ourodb.query.feed.json_values import object_template, spelling_of

_NOT_FOUND: Final = re.compile(r"does not exist|No keyspace has been specified")
_CHANGED: Final = "the table's columns have changed meanwhile; export it again"


@dataclass(frozen=True)
class Target:
    """Attributes:
    path: None for standard output.
    has_header, is_for_spreadsheet: of CSV.
    """

    path: Path | None
    format: Format
    has_header: bool = True
    is_for_spreadsheet: bool = False


@dataclass
class Outcome:
    """Attributes:
    as_of: the moment, if the export chose one.
    schema_file: the manifest, if it lies beside the file.
    """

    file: str
    format: str
    rows: int = 0
    bytes: int = 0
    as_of: str | None = None
    schema_file: str | None = None
    notes: list[str] = field(default_factory=list)


def run(source: str, target: Target, access: Access, display: Display) -> Outcome:
    """Export a table or a query. Raises OuroError, and BrokenPipeError if a pipe's reader has left."""
    with closing(Nodes(access, display.show)) as nodes:
        nodes.connect("name one with --user", "start it with `ouro up`, or name a node with --hosts")
        try:
            nodes.members()
            return _Export(nodes, source, target, display).run()
        except Refused as refusal:
            cause = refusal.error.message if refusal.error else str(refusal)
            if nodes.moment_ms and "history_seconds" in cause:
                cause = f"the export takes longer than the keyspace keeps its history. {cause}"
            if _NOT_FOUND.search(cause) and own_postgres.is_offered(nodes):
                cause = f"{cause}. {own_postgres.WAY_OUT}"
            raise ExportProblem(cause) from None
        except BrokenPipeError:
            raise
        except OSError as error:
            raise ExportProblem(
                f"can't write {target.path or 'all output'}: {error.strerror or error}"
            ) from None


class _Export:
    def __init__(self, nodes: Nodes, source: str, target: Target, display: Display) -> None:
        self._nodes = nodes
        self._target = target
        self._display = display
        self._selection = select(nodes, source)
        self._specs: tuple[ColumnSpec, ...] = ()
        self._columns: dict[str, CqlType] = {}
        self._outcome = Outcome(str(target.path or "-"), target.format)
        self._outcome.as_of = timestamp_text(nodes.moment_ms) if nodes.moment_ms else None

    def run(self) -> Outcome:
        target, path = self._target, self._target.path
        with ExitStack() as stack:
            beside = None
            is_direct = path is None or is_stream(path)
            if path is None:
                file: IO[bytes] = sys.stdout.buffer
            elif is_direct:
                file = stack.enter_context(path.open("ab"))
            else:
                file = stack.enter_context(replacing(path))
                # The manifest gets its name first: its checksum keeps it from describing an older file.
                if target.format != "parquet" and not target.is_for_spreadsheet:
                    self._outcome.schema_file = str(path_beside(path))
                    beside = stack.enter_context(replacing(path_beside(path)))
            rest = stack.enter_context(closing(self._pages()))
            pages = chain([next(rest)], rest)
            manifest = self._describe()
            if target.format != "parquet":
                manifest = replace(manifest, checksum=self._write_lines(file, pages))
            elif is_direct:
                spool = stack.enter_context(NamedTemporaryFile(prefix="ouro-export-"))
                self._write_parquet(spool.name, pages, manifest)
                shutil.copyfileobj(spool, file)
            else:
                self._write_parquet(file.name, pages, manifest)
            file.flush()
            self._selection.check_table(self._nodes)
            if beside is not None:
                beside.write(msgspec.json.format(msgspec.json.encode(manifest)) + b"\n")
                beside.flush()
        return self._outcome

    def _pages(self) -> Generator[Page]:
        table = self._selection.table
        meter = Meter(self._display, "exporting", 0, self._selection.rows)
        # Pages without metadata cost less. But a query's * may get a column meanwhile, and a user type a field.
        is_fixed = table is not None and not any(column_type(one.type).has(UserType) for one in table.columns)
        with closing(self._scan(skips_metadata=is_fixed)) as pages:
            for page in pages:
                self._specs = self._specs or page.specs
                if page.specs not in ((), self._specs):
                    raise ExportProblem(_CHANGED)
                yield page
                meter.add(table.name if table else "the query", page.rows)
        self._outcome.rows = meter.done

    def _scan(self, *, skips_metadata: bool) -> Generator[Page]:
        try:
            yield from scan(self._nodes, self._selection.statements, skips_metadata=skips_metadata)
        except Refused as refusal:
            self._selection.check_table(self._nodes)
            was_valid = self._specs or self._selection.table
            if was_valid and refusal.error and refusal.error.message.startswith("Undefined column"):
                raise ExportProblem(f"{refusal.error.message}: {_CHANGED}") from None
            raise

    def _describe(self) -> Manifest:
        """The first page has arrived."""
        table = self._selection.table or table_of_query(self._specs)
        types = [type_of(spec.type_option).frozen() for spec in self._specs]
        self._columns = dict(zip(table.source_columns, types, strict=True))
        return Manifest(
            self._target.format,
            table,
            user_types(self._nodes, types),
            "eventual" if table.partition_key and not self._nodes.moment_ms else "global",
            has_header=self._target.format == "csv" and self._target.has_header,
        )

    def _write_lines(self, file: IO[bytes], pages: Iterable[Page]) -> str:
        """Return their checksum."""
        target, digest = self._target, xxhash.xxh3_64()
        if target.format == "json":
            chunks = json_lines(self._columns, pages)
        else:
            chunks = csv_lines(
                self._columns,
                pages,
                has_header=target.has_header,
                is_for_spreadsheet=target.is_for_spreadsheet,
            )
        for chunk in chunks:
            digest.update(chunk)
            self._outcome.bytes += file.write(chunk)
        return digest.hexdigest()

    def _write_parquet(self, path: str, pages: Iterable[Page], manifest: Manifest) -> None:
        try:
            from ourodb.connectors.exporting.parquet import ParquetFile
        except ModuleNotFoundError as error:
            raise ExportProblem(
                f"Parquet needs the package {error.name}: {how_to_install('import')}."
                " CSV and JSON lines need none"
            ) from None
        parquet = ParquetFile(path, self._columns, manifest)
        is_whole = parquet.write(pages)
        while not is_whole:
            self._display.say("Later rows need other types in Parquet than the first did; reading all again.")
            with closing(self._pages()) as again:
                is_whole = parquet.write(again)
        self._outcome.bytes, self._outcome.notes = Path(path).stat().st_size, parquet.notes()


def is_stream(path: Path) -> bool:
    """Whether it is a pipe, a device or an inherited descriptor, which a rename would replace or miss."""
    is_inherited = str(path).startswith(("/dev/std", "/dev/fd/", "/proc/self/fd/"))
    return is_inherited or (path.exists() and not path.is_file())


@contextmanager
def replacing(path: Path) -> Iterator[IO[bytes]]:
    """Write a file under a hidden name, and give it the final one once it is whole and on the disk.

    After an exception an older file is as it was. Otherwise the new one has its permissions. Raises OSError.
    """
    path = Path(os.path.realpath(path))
    hidden = path.with_name(f".{path.name[:50]}.{secrets.token_hex(4)}.part")
    try:
        with hidden.open("xb") as file:
            with suppress(FileNotFoundError):
                hidden.chmod(stat.S_IMODE(path.stat().st_mode))
            yield file
            file.flush()
            os.fsync(file.fileno())
        hidden.replace(path)
    finally:
        hidden.unlink(missing_ok=True)
    # Some file systems can't sync a folder.
    with suppress(OSError):
        sync_folder(path.parent)


# CSV and JSON lines, in UTF-8 and with the change feed's spelling of values


def json_lines(columns: Mapping[str, CqlType], pages: Iterable[Page]) -> Iterator[bytes]:
    template = object_template(list(columns)) + b"\n"
    spells = [spelling_of(type_) for type_ in columns.values()]
    for page in pages:
        spelled = [map(spell, cells) for spell, cells in zip(spells, _columns(page), strict=True)]
        yield b"".join([template % row for row in zip(*spelled, strict=True)])


def csv_lines(
    columns: Mapping[str, CqlType], pages: Iterable[Page], *, has_header: bool, is_for_spreadsheet: bool
) -> Iterator[bytes]:
    field = csv_fields.spreadsheet_field if is_for_spreadsheet else csv_fields.exported_field
    if has_header:
        yield (
            ",".join(map(csv_fields.spreadsheet_name if is_for_spreadsheet else field, columns)) + "\n"
        ).encode()
    writers = [text_writer(type_) for type_ in columns.values()]
    for page in pages:
        fields = [
            ["" if cell is None else field(write(cell)) for cell in cells]
            for write, cells in zip(writers, _columns(page), strict=True)
        ]
        yield "".join([",".join(row) + "\n" for row in zip(*fields, strict=True)]).encode()


def _columns(page: Page) -> list[list[bytes | None]]:
    return [listed(*buffers) for buffers in gathered([(page.rows, page.body)], page.width)]
