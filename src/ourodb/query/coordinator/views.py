"""Reads the rows of a materialized view.

A view isn't stored as a table. Its base table has index entries in the view's order (``storage.indexes``), which name
the rows to read. The coordinator reads these like any others, at the query's level, and converts them to rows of the
view. So a view always agrees with its table at that level, whichever nodes fail. The price is that a read of one
partition of the view has to ask all ranges of the table.

A row whose key in the view has just changed may have entries at the old and the new key; it is returned where its
values put it. Each replica serves entries and rows from one snapshot (``storage.read.frozen``), so the row can't be
missed at both.

The clustering key of a view's row ends with the key of the base row. Two base rows may have the same key in the view if
their values compare equal but differ in bytes, and a page may end between them.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.cql.schema.model import View
from ourodb.cql.types.ordered import COMPLEMENT
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.restrictions.filters import RowTest
from ourodb.query.analysis.row_values import row_value
from ourodb.query.coordinator.fetches import AnyFetch
from ourodb.query.coordinator.found import NODES_MAX, next_span
from ourodb.query.coordinator.named import Name, NamedRows
from ourodb.query.coordinator.rows import GROWTH
from ourodb.replication.replica.reads import RangeCommand
from ourodb.storage.indexes.entries import KEY_BYTES_MAX, ViewTerms
from ourodb.storage.indexes.search import Runs, after_prefix, cut_name
from ourodb.storage.read.chunk import Chunk, cut, shortest
from ourodb.storage.read.row import PAUSE, LivePartition, LiveRow, Pause
from ourodb.storage.read.runs import CopySettings
from ourodb.storage.read.tombstones import TombstoneWatch
from ourodb.storage.records.keys import ALL_ROWS, LAST, ROW_BYTE, Slice, intersect, is_in

AFTER_ALL: Final = b"\xff" * 9
"""Sorts after every position, since the greatest token is followed by the length of a key."""


class ViewRows:
    """Streams the rows of a view for one read, with the interface of ``ReplicatedRows``.

    Attributes:
        replicas: the source of the base table's rows.
        keys: of the view.
    """

    def __init__(self, named: NamedRows, view: View, tests: Sequence[RowTest], names_max: int) -> None:
        """
        Args:
            tests: the filters that base rows must pass.
            names_max: of the first request.
        """
        self.replicas = replicas = named.replicas
        self._rows = rows = replicas.rows
        self._terms = ViewTerms(view.table, rows.table, rows.keys)
        self.keys = self._terms.keys
        self._context = replicas.context
        self._named = named
        self._level = replicas.level
        self._tests = tests
        self._index = view.table.incarnation
        self._names_max = names_max
        self._partition: LivePartition | None = None
        columns = rows.table.columns
        self._partition_key = [row_value(columns[column.name]) for column in view.table.partition_key]
        self._clustering = [row_value(columns[column.name]) for column in view.table.clustering]
        self._value = None if self._terms.column is None else row_value(self._terms.column)

    def read(
        self,
        position: bytes,
        now_s: int,
        slices: Sequence[Slice] = ALL_ROWS,
        *,
        reverse: bool = False,
        static_alone: bool = False,
        pause_every: int = 0,
        watch: TombstoneWatch,
        copying: CopySettings | None = None,
    ) -> Iterator[LiveRow | Pause]:
        """As ``TableRows.read``."""
        runs = [(self._edge(position, low), self._edge(position, high)) for low, high in slices]
        return self._following(runs, now_s, watch, reverse=reverse)

    def scan(
        self,
        now_s: int,
        start: bytes = b"",
        end: bytes | None = None,
        slices: Sequence[Slice] = ALL_ROWS,
        *,
        resume_after: bytes | None = None,
        static_alone: bool = False,
        pause_every: int = 256,
        watch: TombstoneWatch,
        copying: CopySettings | None = None,
    ) -> Iterator[LiveRow | Pause]:
        """As ``TableRows.scan``."""
        if resume_after is not None:
            start = self._edge(start, resume_after + LAST)
        stop = AFTER_ALL if end is None else end
        is_all = tuple(slices) == ALL_ROWS
        for row in self._following([(start, stop)], now_s, watch, reverse=False):
            if not is_all and not isinstance(row, Pause):
                key = row.clustering_key or b""
                if not is_in(slices, key[: self.keys.clustering_end(key, 0)]):
                    continue
            yield row

    def _edge(self, position: bytes, bound: bytes) -> bytes:
        """Convert a clustering bound in a partition to a bound among index entries.

        An entry continues with a row's name, which may start with any byte. So a bound after a full clustering key has
        to sort after everything with that prefix.
        """
        edge = position + ROW_BYTE + bound
        try:
            values, is_after = self.keys.bound_values(bound)
        except ValueError, IndexError:
            # The bound already continues with a row's name.
            return edge
        return after_prefix(edge[:-1]) if is_after and len(values) == len(self._clustering) else edge

    def _following(
        self, runs: Sequence[tuple[bytes, bytes]], now_s: int, watch: TombstoneWatch, *, reverse: bool
    ) -> Iterator[LiveRow | Pause]:
        while runs:
            chunk = yield from self._fetching(runs, now_s, reverse=reverse)
            terms, names = _in_order(chunk, reverse=reverse)
            for row in self._named.read(names, now_s, watch):
                if isinstance(row, Pause):
                    yield PAUSE
                    continue
                term = terms[self._named.index]
                made = self._made(row, term.translate(COMPLEMENT) if reverse else term, watch)
                if made is not None and not made.partition.done:
                    yield made
            if chunk.end is None:
                return
            term = chunk.end[0]
            if reverse:
                runs = intersect(runs, ((b"", term.translate(COMPLEMENT)),))
            else:
                runs = intersect(runs, ((after_prefix(term), AFTER_ALL),))

    def _made(self, row: LiveRow, term: bytes, watch: TombstoneWatch) -> LiveRow | None:
        """Convert a base row to the view's row; return None if it has none, or if the entry is stale.

        Args:
            term: of the entry that named the row.
        """
        value = b"" if self._value is None else self._value(row)
        if value is None or row.clustering_key is None or not all(test(row) for test in self._tests):
            return None
        key = row.partition.position, ROW_BYTE + row.clustering_key
        if self._value is not None:
            # Otherwise the entry depends only on the row's key, and can't be stale.
            named = b"".join((self.keys.incarnation, term, *key))
            if self._terms.entries(*key, value) != [named]:
                return None
        at = self.keys.position_end(self.keys.incarnation + term) - len(self.keys.incarnation)
        position, clustering_key = term[:at], term[at + 1 :] + b"".join(key)
        if position == self._terms.stand_in and not self._terms.fits(*key, value):
            raise InvalidRequest(
                f"The view {self.keys.table.name} can't show a row of {self._rows.table.name}, whose partition key in"
                f" the view would exceed {KEY_BYTES_MAX} bytes; shorten or delete that row"
            )
        if self._partition is None or self._partition.position != position:
            self._partition = LivePartition(self.keys, position, watch)
        if self._rows.keys.normalizes:
            # The position has the base row's clustering values in canonical form.
            self._partition.show(tuple([value_of(row) or b"" for value_of in self._partition_key]))
        clustering = tuple([value_of(row) or b"" for value_of in self._clustering])
        return LiveRow(self._partition, clustering_key, None, row.cells, row.marker, row.elements, clustering)

    def _fetching(
        self, runs: Sequence[tuple[bytes, bytes]], now_s: int, *, reverse: bool
    ) -> Generator[Pause, None, Chunk]:
        """Fetch the next names from all ranges, as one chunk."""
        tries = 0
        while True:
            fetches = self._begin(Runs(self._index, runs, reverse), now_s)
            for fetch in fetches:
                yield from self.replicas.wait_for(fetch)
            failed = next((fetch for fetch in fetches if fetch.error is not None), None)
            if failed is None:
                self._names_max = min(self._names_max * GROWTH, limits.CHUNK_ROWS_MAX)
                return _together([fetch.chunk for fetch in fetches if fetch.chunk is not None])
            tries += 1
            if tries > limits.BEHIND_TRIES_MAX and failed.error is not None:
                raise failed.error

    def _begin(self, runs: Runs, now_s: int) -> list[AnyFetch]:
        """Ask all ranges."""
        fetches = []
        start: bytes | None = b""
        nodes_max = 0 if self._level == Consistency.EACH_QUORUM else NODES_MAX
        while start is not None:
            keyspace = self._rows.table.keyspace
            span = next_span(self._context, keyspace, (start, None), self._level, nodes_max)
            command = RangeCommand(
                self._rows,
                start,
                span.end,
                (),
                now_s,
                rows_max=min(self._names_max, limits.CHUNK_ROWS_MAX),
                bytes_max=limits.FIRST_CHUNK_BYTES,
                runs=runs,
            )
            fetches.append(span.ask(self._context, command, self._level))
            start = span.end
        return fetches


def _in_order(chunk: Chunk, *, reverse: bool) -> tuple[list[bytes], list[Name]]:
    """Return the terms and the names of a chunk in the order of their entries, which paging follows."""
    named: dict[bytes, list[Name]] = {}
    for partition in chunk.partitions:
        named.setdefault(partition.position, []).extend(cut_name(name) for name, _ in partition.writes)
    terms = [term for term, names in named.items() for _ in names]
    return terms, [name for names in named.values() for name in sorted(names, reverse=reverse)]


def _together(chunks: Sequence[Chunk]) -> Chunk:
    """Merge the names from several ranges, up to where the shortest chunk ends."""
    if len(chunks) == 1:
        return chunks[0]
    end = shortest(chunks)
    found = [partition for chunk in chunks for partition in cut(chunk, end)]
    return Chunk(sorted(found, key=lambda partition: partition.position), end)
