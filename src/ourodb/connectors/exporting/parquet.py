"""Writes Parquet with DuckDB, which runs in a thread and reads Arrow's stream format from a pipe.

A file's types come before its rows, so the first rows choose them. If a later value doesn't fit, the pass goes on
without writing, and learns the types for a second one.
"""

from __future__ import annotations

import errno
import io
import os
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import chain, islice, takewhile
from typing import Any, Final

import duckdb
import nanoarrow
from nanoarrow.c_array_stream import CArrayStream
from nanoarrow.ipc import InputStream, StreamWriter

from ourodb.base import limits
from ourodb.connectors.exporting.parquet_columns import ParquetColumn
from ourodb.connectors.importing.manifest import PARQUET_KEY
from ourodb.cql.types import CqlType
from ourodb.cql.types.base import quote_string
from ourodb.cql.wire.client_messages import Page
from ourodb.sql.fetch.batches import Batch, batches_of

_SETTINGS: Final = {
    "autoinstall_known_extensions": "false",
    "autoload_known_extensions": "false",
    "temp_directory": "",
    # Only so does DuckDB bound a row group's bytes. Its one thread keeps the order all the same.
    "preserve_insertion_order": "false",
    "threads": "1",
}


class ParquetFile:
    def __init__(self, path: str, columns: Mapping[str, CqlType], manifest: str) -> None:
        self._columns = [ParquetColumn(name, type_) for name, type_ in columns.items()]
        self._is_outdated = False
        self._rows = 0
        self._statement = (
            f"COPY exported TO {quote_string(path)} (FORMAT parquet, USE_TMP_FILE false, ROW_GROUP_SIZE_BYTES"
            f" {limits.EXPORT_ROW_GROUP_BYTES}, KV_METADATA {{{PARQUET_KEY}: {quote_string(manifest)}}})"
        )

    def notes(self) -> list[str]:
        return [
            f"{one.name} is written as text, since it has {one.misfit}."
            for one in self._columns
            if one.misfit
        ]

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
                copied = pool.submit(self._copy, source)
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
        schema = nanoarrow.c_schema(nanoarrow.struct({one.name: one.arrow_type() for one in self._columns}))
        yield _message(schema, [])
        for batch in batches:
            self._rows += batch.rows
            arrays = [column.array(batch.columns[column.name]) for column in self._columns]
            yield _message(
                schema, [nanoarrow.c_array_from_buffers(schema, batch.rows, [None], children=arrays)]
            )

    def _copy(self, source: int) -> int:
        try:
            with (
                os.fdopen(source, "rb") as pipe,
                InputStream.from_readable(pipe) as stream,
                closing(duckdb.connect(":memory:", config=_SETTINGS)) as database,
            ):
                database.execute("SET enable_progress_bar = false")
                database.register("exported", stream.__arrow_c_stream__())
                return int(database.execute(self._statement).fetchone()[0])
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
