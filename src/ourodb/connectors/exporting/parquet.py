"""Writes Parquet with DuckDB, which runs in a thread and reads Arrow's stream format from a pipe.

A file's types come before its rows, so the first rows choose them. If a later value doesn't fit, the pass goes on
without writing, and learns the types for a second one.

A column has a type of its own if that keeps all values, and else holds their text. A value counts as kept only if
pandas and DuckDB can read it too. So years are 1 to 9999, and times have microseconds.

Decimals get the greatest scale of their column. But 1.5 and 1.50 are two partition keys, so an import needs the places
of each. Mostly one number in the manifest tells them all; otherwise a further column has the text.
"""

from __future__ import annotations

import errno
import io
import os
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import chain, islice, takewhile
from typing import Any, Final, NamedTuple

import duckdb
import msgspec
import nanoarrow
import numpy as np
from nanoarrow.c_array_stream import CArrayStream
from nanoarrow.ipc import InputStream, StreamWriter
from numpy.typing import NDArray

from ourodb.base import limits
from ourodb.connectors.importing.manifest import PARQUET_KEY, Manifest
from ourodb.connectors.importing.names import unused
from ourodb.connectors.importing.spelled import text_writer
from ourodb.cql.types import TEXT, CqlType, MapType, UserType
from ourodb.cql.types.base import quote_string
from ourodb.cql.types.civil import DATE_EPOCH, MILLIS_PER_DAY, NANOS_PER_DAY, days_from_civil
from ourodb.cql.wire.client_messages import Page
from ourodb.sql.fetch import arrow
from ourodb.sql.fetch.batches import Batch, batches_of
from ourodb.sql.fetch.cells import STRINGS, WHOLE, Cells
from ourodb.sql.translate.kinds import DIGITS_MAX

_SETTINGS: Final = {
    "autoinstall_known_extensions": "false",
    "autoload_known_extensions": "false",
    "temp_directory": "",
    # Only so does DuckDB bound a row group's bytes. Its one thread keeps the order all the same.
    "preserve_insertion_order": "false",
    "threads": "1",
}


class ParquetFile:
    def __init__(self, path: str, columns: Mapping[str, CqlType], manifest: Manifest) -> None:
        self._columns = [ParquetColumn(name, type_) for name, type_ in columns.items()]
        self._is_outdated = False
        self._rows = 0
        self._path = path
        self._manifest = manifest

    def notes(self) -> list[str]:
        return [
            *(
                f"{one.name} is written as text, since it has {one.misfit}."
                for one in self._columns
                if one.misfit
            ),
            *(
                f"{one.name} is padded to one number of decimal places; {name} has its own spelling, for an import."
                for name, one in self._spelled().items()
            ),
        ]

    def _spelled(self) -> dict[str, ParquetColumn]:
        """The columns that need their text too, by its name. DuckDB ignores the case of names."""
        own = {one.name.lower() for one in self._columns}
        spelled: dict[str, ParquetColumn] = {}
        for one in self._columns:
            if one.form.is_spelled:
                spelled[unused(f"{one.name.lower()}_text", own | spelled.keys())] = one
        return spelled

    def _statement(self) -> str:
        manifest = msgspec.structs.replace(
            self._manifest,
            places_min={
                one.name: one.form.places_min for one in self._columns if one.form.places_min is not None
            },
            spelled=tuple(one.name for one in self._spelled().values()),
        )
        metadata = quote_string(msgspec.json.encode(manifest).decode())
        return (
            f"COPY exported TO {quote_string(self._path)} (FORMAT parquet, USE_TMP_FILE false, ROW_GROUP_SIZE_BYTES"
            f" {limits.EXPORT_ROW_GROUP_BYTES}, KV_METADATA {{{PARQUET_KEY}: {metadata}}})"
        )

    def write(self, pages: Iterable[Page]) -> bool:
        """Return whether the file is whole; if not, it needs all pages again. Raises OSError."""
        filled = (page for page in pages if page.rows)
        batches = map(self._adapt, batches_of(filled, [column.name for column in self._columns]))
        first = list(islice(batches, 1))
        self._is_outdated, self._rows = False, 0
        fitting = takewhile(lambda _: not self._is_outdated, chain(first, batches))
        source, sink = os.pipe()
        with ThreadPoolExecutor(1) as pool:
            # The pipe breaks if DuckDB fails, and the result has the cause.
            with suppress(BrokenPipeError), os.fdopen(sink, "wb") as pipe:
                copied = pool.submit(self._copy, source, self._statement())
                pipe.writelines(self._messages(fitting))
            if (rows := copied.result()) != self._rows:
                raise OSError(errno.EIO, f"DuckDB has written {rows:,} of {self._rows:,} rows")
        for _ in batches:
            pass
        return not self._is_outdated

    def _adapt(self, batch: Batch) -> Batch:
        for column in self._columns:
            self._is_outdated |= column.adapt(batch.columns[column.name])
        return batch

    def _messages(self, batches: Iterable[Batch]) -> Iterator[bytes]:
        types, spelled = {one.name: one.arrow_type() for one in self._columns}, self._spelled()
        schema = nanoarrow.c_schema(nanoarrow.struct(types | dict.fromkeys(spelled, arrow.arrow_type(TEXT))))
        yield _message(schema, [])
        for batch in batches:
            self._rows += batch.rows
            arrays = [column.array(batch.columns[column.name]) for column in self._columns]
            arrays += [column.texts(batch.columns[column.name]) for column in spelled.values()]
            yield _message(
                schema, [nanoarrow.c_array_from_buffers(schema, batch.rows, [None], children=arrays)]
            )

    def _copy(self, source: int, statement: str) -> int:
        try:
            with (
                os.fdopen(source, "rb") as pipe,
                InputStream.from_readable(pipe) as stream,
                closing(duckdb.connect(":memory:", config=_SETTINGS)) as database,
            ):
                database.execute("SET enable_progress_bar = false")
                database.register("exported", stream.__arrow_c_stream__())
                return int(database.execute(statement).fetchone()[0])
        except duckdb.Error as error:
            # DuckDB wraps the system's words in its own, which name the hidden file.
            causes = [os.strerror(code) for code in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)]
            cause = next((one for one in causes if one in str(error)), str(error).splitlines()[0])
            raise OSError(errno.EIO, cause) from None


def _message(schema: Any, arrays: list[Any]) -> bytes:
    """Encode batches, or without any the schema."""
    buffer = io.BytesIO()
    writer = StreamWriter.from_writable(buffer)
    writer.write_stream(CArrayStream.from_c_arrays(arrays, schema, validate=False), write_schema=not arrays)
    writer.release()
    return buffer.getvalue()


_DAYS: Final = (days_from_civil(1, 1, 1), days_from_civil(10_000, 1, 1))
_SPANS: Final = {
    "date": [day + DATE_EPOCH for day in _DAYS],
    "timestamp": [day * MILLIS_PER_DAY for day in _DAYS],
    "time": [0, NANOS_PER_DAY],
}
_KEYS: Final = (*WHOLE, *STRINGS, "boolean", "uuid", "timeuuid", "inet", "varint")
"""DuckDB would take other keys of a map for equal, such as 0.0 and -0.0."""


class Form(NamedTuple):
    """How the file holds a column. ``Manifest`` explains the last two."""

    is_text: bool = False
    scale: int = 0
    places_min: int | None = None
    is_spelled: bool = False


class ParquetColumn:
    """Attributes:
    misfit: the values that made it text, if any did.
    """

    def __init__(self, name: str, type_: CqlType) -> None:
        self.name = name
        self.misfit = ""
        self._type = type_
        self.form = Form(is_text=not _has_counterpart(type_))
        self._ends_in_zero: dict[int, bool] = {}
        """For each scale of its decimals, whether one of them does."""
        self._whole_digits = 0

    def adapt(self, cells: Cells) -> bool:
        """Make room for these cells too; return whether that changes the column's form."""
        if (before := self.form).is_text:
            return False
        self.misfit = self._misfit(self._type, cells)
        self.form = Form(is_text=True) if self.misfit else self._form_of_decimals()
        return self.form != before

    def _form_of_decimals(self) -> Form:
        least, scale = min(self._ends_in_zero, default=0), max([0, *self._ends_in_zero])
        if any(has_zero for own, has_zero in self._ends_in_zero.items() if own > least):
            return Form(scale=scale, is_spelled=True)
        return Form(scale=scale, places_min=least if least < scale else None)

    def arrow_type(self) -> Any:
        return arrow.arrow_type(TEXT if self.form.is_text else self._type, self.form.scale)

    def array(self, cells: Cells) -> Any:
        return (
            self.texts(cells)
            if self.form.is_text
            else arrow.column(self._type, cells, self.name, self.form.scale)
        )

    def texts(self, cells: Cells) -> Any:
        write = text_writer(self._type)
        texts = [None if cell is None else write(cell).encode() for cell in cells.listed()]
        return arrow.column(TEXT, Cells.of(texts), self.name)

    def _misfit(self, type_: CqlType, cells: Cells) -> str:
        kind = type_.cql_name
        if kind not in STRINGS and not cells.lengths.all():
            return "values of no bytes"
        if kind in _SPANS and cells.data:
            numbers, (least, end) = np.frombuffer(cells.data, WHOLE[kind]), _SPANS[kind]
            if not least <= int(numbers.min()) <= int(numbers.max()) < end:
                return "times beyond a day" if kind == "time" else "years outside 1 to 9999"
            if kind == "time" and (numbers % 1000).any():
                return "nanoseconds"
        if kind in ("decimal", "varint") and cells.data:
            return self._misfit_of_numbers(cells, has_scales=kind == "decimal")
        return next(filter(None, map(self._misfit, type_.parts, arrow.inside(type_, cells))), "")

    def _misfit_of_numbers(self, cells: Cells, *, has_scales: bool) -> str:
        skipped, too_long = 4 * has_scales, f"numbers of more than {DIGITS_MAX} digits"
        cells = cells.where(cells.lengths > 0)
        numbers = cells.varints(skipped)
        if numbers is None:
            numbers = np.array(
                [int.from_bytes(cell[skipped:], signed=True) for cell in cells.listed() if cell], object
            )
        if _magnitude(numbers) >= 10**DIGITS_MAX:
            return too_long
        if not has_scales:
            return ""
        scales = cells.scales()
        for scale in np.unique(scales).tolist():
            own = numbers[scales == scale]
            self._ends_in_zero[scale] = self._ends_in_zero.get(scale) or not (own % 10).all()
            self._whole_digits = max(self._whole_digits, len(str(_magnitude(own))) - scale)
            if self._whole_digits + max(0, *self._ends_in_zero) > DIGITS_MAX:
                return f"{too_long}, once all have the same decimal places"
        return ""


def _magnitude(numbers: NDArray[Any]) -> int:
    return max(int(numbers.max()), -int(numbers.min()))


def _has_counterpart(type_: CqlType) -> bool:
    if isinstance(type_, MapType) and type_.key.cql_name not in _KEYS:
        return False
    if isinstance(type_, UserType) and len(set(map(str.lower, type_.field_names))) < len(type_.parts):
        return False
    if type_.parts:
        # pandas can't read a file that has a list of UUIDs.
        return all(
            _has_counterpart(part) and part.cql_name not in ("uuid", "timeuuid") for part in type_.parts
        )
    return type_.cql_name in (*_KEYS, "float", "double", "decimal")
