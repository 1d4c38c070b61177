"""Copies, compares and mends one table, or one chunk of it, between two sessions.

Each server sums the hashes of its rows' text into buckets. Only the rows of differing buckets travel: both servers sort
them by hash, and a merge finds those that one side lacks. That needs no key, and constant memory.
"""

from __future__ import annotations

import heapq
import io
import os
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import groupby
from tempfile import TemporaryFile
from typing import IO, Literal

from ourodb.base import limits
from ourodb.connectors.importing.job import Compared
from ourodb.connectors.moving.batch import TOO_LARGE, Batch, Row, parse_line
from ourodb.connectors.moving.large_objects import Commit
from ourodb.connectors.moving.tables import Table
from ourodb.connectors.postgresql.session import Session, StatementFailed
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types.base import quote_string

Step = Literal["delete", "insert"]
Sums = dict[int, tuple[int, int]]
"""By bucket: its rows, and the sum of their hashes."""


class _CountingReader(io.FileIO):
    def __init__(self, descriptor: int, count: Callable[[int], None]) -> None:
        super().__init__(descriptor)
        self._count = count

    def read(self, size: int | None = -1) -> bytes:
        data = super().read(size)
        self._count(data.count(b"\n"))
        return data


def copy(source: Session, target: Session, table: Table, count: Callable[[int], None]) -> None:
    """Fill an empty table, within the target's transaction. After a TRUNCATE the cluster takes it as a bulk load."""
    if source.value(
        f"SELECT pg_table_size({table.oid}) >= {limits.MOVE_IN_LOAD_BYTES_MIN}"
    ) and not target.rows(f"SELECT FROM pg_constraint WHERE confrelid = {quote_string(table.sql)}::regclass"):
        target.rows(f"TRUNCATE ONLY {table.sql}")
    reading, writing = os.pipe()

    def send() -> None:
        with os.fdopen(writing, "wb", 2**16) as pipe:
            source.copy(f"COPY {table.with_columns} TO STDOUT", pipe)

    with ThreadPoolExecutor(1) as pool, _CountingReader(reading, count) as pipe:
        sent = pool.submit(send)
        target.copy(f"{table.settings.for_rows} COPY {table.with_columns} FROM STDIN", pipe)
        sent.result()


def unload(source: Session, chunk: Table, file: IO[bytes]) -> int:
    """Write a chunk to a file in COPY's text format, and return its number of rows."""
    return source.copy(f"{_without_scan(chunk)} COPY (SELECT * FROM {chunk.rows}) TO STDOUT", file)


def load(target: Session, table: Table, file: IO[bytes]) -> None:
    file.seek(0)
    target.copy(f"{table.settings.for_rows} COPY {table.with_columns} FROM STDIN", file)


def insert_absent(target: Session, table: Table, file: IO[bytes]) -> None:
    """Insert those rows of the file that the table lacks. COPY's escapes are also those of E'...'."""
    file.seek(0)
    head = target.charset.encode(f"{table.settings.for_rows} {table.insertion}")
    while lines := file.readlines(limits.MOVE_IN_BATCH_BYTES_MAX):
        # The line that passes the bound is the last.
        if len(lines[-1]) > limits.MOVE_IN_LITERAL_BYTES_MAX:
            _load_if_absent(target, table, lines.pop())
        if not lines:
            continue
        fields = b"".join(lines)[:-1].replace(b"'", b"''").replace(b"\t", b"',E'").replace(b"\n", b"'),(E'")
        target.raw(head + (b"(E'%b') ON CONFLICT DO NOTHING" % fields).replace(rb"E'\N'", b"NULL"))


def _load_if_absent(target: Session, table: Table, line: bytes) -> None:
    """COPY has no ON CONFLICT. Until the copy ends, the table has no unique index but that of its key."""
    if not (table.key and Batch(table).is_stored(target, parse_line(line))):
        load(target, table, io.BytesIO(line))


def refusal(what: str, failure: StatementFailed) -> ImportProblem:
    return ImportProblem(
        f"can't copy {what}: {failure.reason}. Correct that in the source, or leave the table out with"
        " --exclude-table, and run this command again"
    )


def _without_scan(table: Table) -> str:
    """The setting with which a chunk is read by its bounds, whatever the statistics say."""
    return "SET LOCAL enable_seqscan = off;" if table.condition else ""


def _bucket_mask(table: Table) -> int:
    wanted = 0 if table.condition else table.relation.rows // limits.MOVE_IN_BUCKET_ROWS
    return min(max(limits.IMPORT_BUCKETS, 1 << wanted.bit_length()), limits.MOVE_IN_BUCKETS_MAX) - 1


def with_generated(table: Table) -> Table:
    return replace(table, columns=table.columns + table.generated)


def _hash(table: Table) -> str:
    return f"hashtextextended({with_generated(table).row_text}, 0)"


def sums(session: Session, table: Table) -> Sums:
    found = session.rows(
        f"""{_without_scan(table)} SELECT hash & {_bucket_mask(table)}, count(*), sum(hash)
        FROM (SELECT {_hash(table)} AS hash FROM {with_generated(table).rows} OFFSET 0) AS hashes GROUP BY 1"""
    )
    return {bucket: (count, int(hashes)) for bucket, count, hashes in found}


def total(session: Session, table: Table) -> tuple[int, int]:
    """The number of rows, and the sum of their hashes."""
    [(count, hashes)] = session.rows(
        f"{_without_scan(table)} SELECT count(*), sum({_hash(table)}) FROM {with_generated(table).rows}"
    )
    return count, int(hashes or 0)


def printed(hashes: int) -> str:
    return f"{hashes % 2**64:016x}"


def checksum(found: Sums) -> str:
    return printed(sum(hashes for _, hashes in found.values()))


def compare(source: Session, target: Session, table: Table) -> tuple[Compared, list[int]]:
    """Also returns the buckets that differ."""
    with ThreadPoolExecutor(1) as pool:
        asked = pool.submit(sums, source, table)
        ours, theirs = sums(target, table), asked.result()
    their_rows, our_rows = (sum(count for count, _ in side.values()) for side in (theirs, ours))
    buckets = sorted({bucket for bucket, _ in theirs.items() ^ ours.items()})
    return Compared(table.name, their_rows, our_rows, checksum(theirs), checksum(ours)), buckets


def mend(
    source: Session,
    target: Session,
    table: Table,
    buckets: list[int],
    commit: Commit,
    rows_max: int,
    steps: Sequence[Step] = ("delete", "insert"),
) -> Compared:
    """Make these buckets equal, and compare again. All deletions come first, for the sake of unique indexes."""
    query = f"""{_without_scan(table)} COPY (SELECT {_hash(table)}, * FROM {with_generated(table).rows}
        WHERE {_hash(table)} & {_bucket_mask(table)} = ANY ('{{{str(buckets)[1:-1]}}}') ORDER BY 1) TO STDOUT"""
    keys: dict[str, None] = {}
    counts, written = dict.fromkeys(steps, 0), _with_enforced_key(target, table)

    def write(batch: Batch, last: Row) -> None:
        try:
            with commit():
                batch.write(target)
        except StatementFailed as failure:
            if failure.code == TOO_LARGE and len(batch) == 1:
                which = f"the row {_key_text(source, table, last)}" if table.key else "a row"
                raise refusal(f"{which} of {table.name}", failure) from None
            raise

    with TemporaryFile() as theirs, TemporaryFile() as ours:
        source.copy(query, theirs)
        target.copy(query, ours)
        for step in steps:
            batch, size = Batch(written), 0
            for line in _surplus(ours, theirs) if step == "delete" else _surplus(theirs, ours):
                row = parse_line(line)[1 : 1 + len(table.columns)]
                size += batch.add(row, None) if step == "delete" else batch.add(None, row)
                counts[step] += 1
                if table.key and len(keys) < limits.MOVE_IN_KEYS_SHOWN_MAX:
                    keys[_key_text(source, table, row)] = None
                if counts[step] % rows_max == 0 or size >= limits.MOVE_IN_BATCH_BYTES_MAX:
                    write(batch, row)
                    batch, size = Batch(written), 0
            if batch:
                write(batch, row)
    compared, _ = compare(source, target, table)
    compared.mended, compared.keys = max(counts.values()), list(keys)
    return compared


def _with_enforced_key(target: Session, table: Table) -> Table:
    """Only a primary key is there before the rows. A surplus row may share any other key with a row that must stay."""
    relation = table.relation
    is_usable = (
        relation.has_primary_key
        and not relation.is_deferrable
        and set(relation.key) <= set(table.columns)
        and target.rows(
            f"SELECT FROM pg_index WHERE indrelid = {quote_string(table.sql)}::regclass AND indisprimary"
        )
    )
    return replace(table, key=relation.key if is_usable else ())


def _key_text(source: Session, table: Table, row: Row) -> str:
    values = b", ".join(row[table.columns.index(name)] or b"" for name in table.key)
    return f"({', '.join(table.key)}) = ({source.charset.decode(values)})"


def _surplus(file: IO[bytes], other: IO[bytes]) -> Iterator[bytes]:
    """The lines that one file has more often than the other."""

    def signed(lines: IO[bytes], sign: int) -> Iterator[tuple[int, bytes, int]]:
        lines.seek(0)
        return ((int(line.partition(b"\t")[0]), line, sign) for line in lines)

    for _, group in groupby(heapq.merge(signed(file, 1), signed(other, -1)), key=lambda one: one[0]):
        counts: Counter[bytes] = Counter()
        for _, line, sign in group:
            counts[line] += sign
        yield from counts.elements()
