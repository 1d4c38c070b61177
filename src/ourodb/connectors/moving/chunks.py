"""Divides a table of the source into *parts*, one for a worker at a time, and finds each part's next *chunk*.

A sample gives the bounds of the parts, so the workers write to distant keys, and in time to different ranges of the
cluster. A chunk's end is found by counting along the key's index, so skewed keys don't make it larger. A table without
such an index is divided by its pages.

The source's session must be in a transaction that has locked the table.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any, Final

from ourodb.base import limits
from ourodb.connectors.moving.tables import Table
from ourodb.connectors.postgresql.session import Session, identifier
from ourodb.cql.types.base import quote_string

Bound = Any
"""A key as a list of SQL literals, or the number of a page. None is an end of the table."""

_TID_RANGES_SINCE: Final = 140_000
_IN_INDEX_ORDER: Final = "SET LOCAL enable_seqscan = off; SET LOCAL enable_sort = off;"


@dataclass(frozen=True)
class Part:
    """Attributes:
    after, end: the bounds of what remains.
    rows, hashes: the count and the sum of hashes of its finished chunks, without those that differ.
    differing: the WHERE clauses of the chunks that differed.
    """

    after: Bound
    end: Bound
    is_done: bool = False
    rows: int = 0
    hashes: int = 0
    differing: Sequence[str] = ()


class Sample:
    """Estimates a table's size from some of its pages, since its statistics may be old or missing."""

    def __init__(self, source: Session, table: Table) -> None:
        [(pages, size)] = source.rows(
            f"SELECT pg_relation_size({table.oid}) / current_setting('block_size')::int, pg_table_size({table.oid})"
        )
        self.pages: int = pages or 1
        self.bytes: int = size or 1
        fraction = min(1, limits.MOVE_IN_SAMPLE_PAGES / self.pages)
        self.sql = f"ONLY {table.sql} TABLESAMPLE SYSTEM ({100 * fraction}) REPEATABLE (0)"
        self.count: int = source.value(f"SELECT count(*) FROM {self.sql}")
        self.table_rows: int = round(self.count / fraction)

    def chunk_rows(self, rows_max: int, bytes_max: int) -> int:
        return max(1, min(rows_max, self.table_rows * bytes_max // self.bytes))


def has_ordered_key(session: Session, table: Table) -> bool:
    """Whether an index gives the rows in their key's order. Otherwise each range of keys would cost a whole scan."""
    key = ", ".join(map(identifier, table.relation.key))
    explain = f"{_IN_INDEX_ORDER} EXPLAIN SELECT FROM ONLY {table.sql} ORDER BY {key}"
    return bool(key) and bool(session.value(explain).startswith("Index"))


def has_page_ranges(source: Session) -> bool:
    """Whether the server can read a range of ``ctid`` alone. OuroDB, which may be the source too, has no pages."""
    return source.connection.server_version >= _TID_RANGES_SINCE and not source.rows(
        "SELECT FROM pg_settings WHERE name = 'ourodb.keys_max'"
    )


def sorts_alike(source: Session, target: Session, table: Table) -> bool:
    """Whether a range of keys surely has the same rows on both sides. Collations differ between machines.

    jsonb has no collation, but sorts its strings by the database's.
    """
    query = f"""SELECT format_type(atttypid, atttypmod),
            attcollation <> 0 OR typoutput = 'jsonb_out'::regproc OR typelem = 'jsonb'::regtype
        FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid
        WHERE attrelid = {quote_string(table.sql)}::regclass
            AND attname IN ({", ".join(map(quote_string, table.relation.key))}) ORDER BY attname"""
    theirs = source.rows(query)
    return theirs == target.rows(query) and not any(has_collation for _, has_collation in theirs)


class KeyChunks:
    """Chunks of so many rows, in the order of the table's key."""

    def __init__(self, table: Table, sample: Sample, rows: int) -> None:
        self._table, self._sample, self._rows = table, sample, rows
        self._columns = list(map(identifier, table.relation.key))
        self._key = ", ".join(self._columns)
        self._types = [table.relation.attributes[name].declared for name in table.relation.key]
        self._literals = ", ".join(
            f"format('%L::%s', {column}, {quote_string(declared)})"
            for column, declared in zip(self._columns, self._types, strict=True)
        )
        self.basis = f"{table.oid} {self._key} {self._types}"

    def divide(self, source: Session, count: int) -> list[Part]:
        bounds = source.rows(
            f"""SELECT {self._literals} FROM (
                SELECT {self._key}, row_number() OVER (ORDER BY {self._key}) AS ouro_import FROM {self._sample.sql}
            ) AS keys WHERE ouro_import % {self._sample.count // count + 1} = 0 ORDER BY ouro_import"""
        )
        return [Part(after, end) for after, end in pairwise([None, *map(list, bounds), None])]

    def take(self, source: Session, part: Part) -> tuple[Table, Part]:
        """Return the part's next chunk, and the part without it."""
        table = self._table
        found = source.rows(
            f"""{_IN_INDEX_ORDER} {table.relation.key_path} SELECT {self._literals} FROM (
                SELECT {self._key} FROM ONLY {table.sql} WHERE {self._test(">", part.after)}
                ORDER BY {self._key} OFFSET {self._rows - 1} LIMIT 1
            ) AS last WHERE {self._test("<", part.end)}"""
        )
        end = list(found[0]) if found else part.end
        chunk = replace(table, condition=f"WHERE {self._between(part.after, end)}")
        return chunk, replace(part, after=end, is_done=not found)

    def _between(self, after: Bound, end: Bound) -> str:
        """Equal first columns are pinned, since only the first column of a row comparison ends an index scan."""
        same = 0
        while after and end and same < len(end) - 1 and after[same] == end[same]:
            same += 1
        pins = [f"{self._columns[at]} = {end[at]}" for at in range(same)]
        return " AND ".join([*pins, self._test(">", after, same), self._test("<=", end, same)])

    def _test(self, operator: str, bound: Bound, first: int = 0) -> str:
        if bound is None:
            return "true"
        return f"({', '.join(self._columns[first:])}) {operator} ({', '.join(bound[first:])})"


class PageChunks:
    """Chunks of about so many rows, by their pages in the source. Rows change pages from one snapshot to the next."""

    def __init__(self, table: Table, sample: Sample, rows: int) -> None:
        self._table, self._pages = table, sample.pages
        self._step = max(1, sample.pages * rows // max(1, sample.table_rows))
        self.basis = f"{table.oid} pages"

    def divide(self, _source: Session, count: int) -> list[Part]:
        firsts = range(0, self._pages, math.ceil(self._pages / count))
        return [Part(first, end) for first, end in pairwise([*firsts, None])]

    def take(self, _source: Session, part: Part) -> tuple[Table, Part]:
        """Return the part's next chunk, and the part without it."""
        is_last = part.after + self._step >= (part.end or self._pages)
        end = part.end if is_last else part.after + self._step
        condition = f"WHERE ctid >= '({part.after},0)'" + (f" AND ctid < '({end},0)'" if end else "")
        return replace(self._table, condition=condition), replace(part, after=end, is_done=is_last)
