"""Fetches the rows that a statement needs from each table, in the cheapest known way.

In order of preference: partitions whose keys the statement names; partitions whose keys appear in tables already read;
rows that an index finds for values from those tables; a full scan. Each way also applies the statement's conditions:
at the nodes, or here where that costs less (``batches``). A table may get more rows than it needs. It gets fewer
only where a part may satisfy LIMIT (``sql.translate.limit``), and the engine fetches more if it didn't.

If the statement names a table again, a scan of all rows takes the columns of all its sources. A scan is kept while
memory is to spare. The other sources are planned as ever, and then find their rows in it. So does a source with many
keys, if its table turns out to be small.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from functools import cmp_to_key
from itertools import chain, islice, product
from typing import Final, NamedTuple

from ourodb.client.connection import ClientError
from ourodb.client.readers import Pages, interleaved, token_ranges, within
from ourodb.cql.schema.names import qualified
from ourodb.cql.types import ListType
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.cql.wire.client_messages import Page
from ourodb.cql.wire.codes import LOCAL_SERIAL, SERIAL
from ourodb.cql.wire.primitives import Value
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import InvalidRequest, Overloaded, ReadFailure, ReadTimeout, Unavailable
from ourodb.query.sql_messages import Question
from ourodb.sql.fetch.arrow import Relation
from ourodb.sql.fetch.batches import Batch, Condition, batches_of
from ourodb.sql.fetch.cells import ORDERED
from ourodb.sql.fetch.connections import NodeClient, RingConnections
from ourodb.sql.fetch.keys import (
    TERM_BYTES_MAX,
    as_bound,
    as_partition_key,
    as_terms,
    converted,
    is_exact,
    of_literal,
)
from ourodb.sql.translate.compiler import Statement
from ourodb.sql.translate.limit import PART_ROWS_MAX
from ourodb.sql.translate.needs import Equality, Filter, Source

PAGE_ROWS: Final = 5_000
PAGE_CELLS: Final = 50_000
"""A scan's page has more rows if they have few columns: a page costs as much as a thousand of them."""
PAGES_AHEAD: Final = 2
"""Pages per node that may be fetched ahead of their use."""
SAMPLE_ROWS: Final = 100
SMALL_ROW_BYTES: Final = 512
"""If a table's first rows are no larger on average, a node sends them for less than it takes to decode a value."""
KEY_ROWS: Final = 8
"""A scan of so many rows costs a small part of what the read of one partition does."""
TRIED_ROWS_MIN: Final = 2_000
"""Reads by key that are worth a scan of fewer rows don't try one."""
KEPT_PARTS: Final = 4
"""Scans that are kept for other sources may use one part in this many of the memory."""
KEYS_MAX: Final = 5_000
"""Partitions that are read one by one; for more of them the whole table is read."""

LOOKUPS_MAX: Final = 100
"""Values that are looked for in an index one by one; each is asked of all nodes."""

SEEN_MAX: Final = 2 * KEYS_MAX
"""Values of a column that are noted, so that other tables can be read by them."""
COMBINATIONS_MAX: Final = 1_000
"""Combinations of clustering values that the IN lists of one partition's read may have."""
FIRST_KEYS: Final = 4
"""Partitions that are read at first where a part may do; then twice as many each time."""
IN_FLIGHT_MAX: Final = 64
IN_PART: Final = ", as far as LIMIT needs"
IN_SCAN: Final = ", among the rows of a scan"
AT_NODES: Final = ", counted and summed by the nodes"

_SIDES: Final = {"=": "<>", "IN": "<>", "<": "<", "<=": "<", ">": ">", ">=": ">"}
"""Which bounds of a column a condition sets."""

Key = tuple[bytes, ...]
Seen = dict[str, set[bytes]]


class AccessPath(NamedTuple):
    """How a source is read.

    Attributes:
        how: its description for EXPLAIN.
        columns: the columns whose values are known.
        keys: those values; None: a full scan.
    """

    how: str
    columns: Sequence[str] = ()
    keys: list[Key] | None = None


class Query(NamedTuple):
    """The CQL query for one source.

    Attributes:
        named: the columns that are bound to a key.
        order: a clustering column, and whether it descends.
        limit: rows for each key, or from each node.
    """

    source: Source
    named: Sequence[str]
    conditions: Sequence[Condition]
    order: tuple[str, bool] | None = None
    limit: int | None = None


@dataclass
class Fetched:
    """The rows fetched for one source.

    Attributes:
        how: the method's description for EXPLAIN.
        partitions: how many partitions or index values were requested; None: all.
        is_part: it may lack rows that matter.
        seen: the values of the columns by which other sources are looked up, unless there are too many.
    """

    relation: Relation
    how: str = ""
    partitions: int | None = None
    bytes: int = 0
    ms: float = 0.0
    is_part: bool = False
    seen: Seen = field(default_factory=dict)


@dataclass(eq=False)
class CachedScan:
    """The rows of a scan, kept for the other sources of its table.

    Attributes:
        query: what the nodes were asked.
    """

    query: Query
    batches: list[Batch] = field(default_factory=list)
    bytes: int = 0

    def add(self, batch: Batch) -> None:
        self.batches.append(batch)
        self.bytes += batch.wire_bytes

    def serves(self, query: Query) -> bool:
        """Whether it has all rows and columns of this query."""
        own = self.query
        return (
            query.source.table is own.source.table
            and set(query.source.columns) <= set(own.source.columns)
            and set(own.conditions) <= set(query.conditions)
        )


class Fetcher:
    """Fetches the rows of one statement.

    Attributes:
        fetched: by the number of the source.
        client: a connection to this process's node; the engine lends one for each ``run`` and ``plan``.
        borrowed: connections to other nodes, which are reusable only once everything is read.
    """

    def __init__(
        self,
        connections: RingConnections,
        statement: Statement,
        values: Sequence[bytes | None],
        question: Question,
        bytes_max: int,
        check: Callable[[], None],
    ) -> None:
        """Prepare the fetch; nothing is read yet.

        Args:
            bytes_max: the limit for all tables together.
            check: raises if the statement was cancelled.
        """
        self.fetched: dict[int, Fetched] = {}
        self.borrowed: list[NodeClient] = []
        self.client: NodeClient
        self._connections = connections
        self._sources = statement.sources
        self._markers = statement.markers
        self._values = values
        self._question = question
        self._bytes_max = bytes_max
        self._check = check
        self._bytes = 0
        self._kept: list[CachedScan] = []
        self._limit = statement.limit
        self._parts = [] if statement.limit is None else statement.limit.parts(values)
        self._looked_for_by = {
            (equality.other, equality.others_column)
            for source in self._sources
            for equality in source.equalities
            if equality.column
            in (*source.table.partition_key, *source.table.clustering, *source.table.indexed)
        }

    @property
    def is_part(self) -> bool:
        """Whether rows that matter may be missing: then a result is right only if it has all that LIMIT allows."""
        return any(each.is_part for each in self.fetched.values())

    def want_more(self) -> None:
        """Discard a part that was too small, and what was looked up by it, so that ``run`` reads more."""
        del self._parts[0]
        is_after_part = False
        for number, each in list(self.fetched.items()):
            is_after_part |= each.is_part
            if each.is_part or (is_after_part and each.partitions is not None):
                self._bytes -= self.fetched.pop(number).bytes

    def run(self) -> None:
        """Read each source that wasn't read yet.

        Raises:
            RequestError: the node refused, or there is too much.
        """
        while len(self.fetched) < len(self._sources):
            self._fetch(*self._next())
            self._kept = [each for each in self._kept if self._unread(each.query.source)]

    def plan(self) -> None:
        """Note in which order the sources will be read, and how, as far as it is known before."""
        while len(self.fetched) < len(self._sources):
            number, way = self._next()
            is_part = self._query(number, way).limit is not None
            how, partitions = way.how + IN_PART * is_part, None if way.keys is None else len(way.keys)
            seen = {column: set[bytes]() for column in self._sources[number].columns}
            self.fetched[number] = Fetched(Relation({}), how, partitions, is_part=is_part, seen=seen)

    # What comes next

    def _next(self) -> tuple[int, AccessPath]:
        left = [number for number in range(len(self._sources)) if number not in self.fetched]
        for find in (self._by_key, self._by_index):
            for number in left:
                way = find(number)
                if way is not None:
                    return number, way
        # One that others can't name the keys of has to be read anyway; of those best one with conditions.
        number = min(
            left,
            key=lambda each: (
                self._can_be_named(each, left),
                not self._sources[each].filters,
                each,
            ),
        )
        filters = [each.column for each in self._sources[number].filters if each.op == "="]
        indexed = next((column for column in filters if column in self._sources[number].table.indexed), None)
        how = "all partitions" if indexed is None else f"by the index on {indexed}"
        return number, AccessPath(how + AT_NODES * self._sources[number].is_totals)

    def _unread(self, source: Source) -> list[Source]:
        """The other sources of its table that weren't read yet."""
        return [
            each
            for number, each in enumerate(self._sources)
            if each.table is source.table and each is not source and number not in self.fetched
        ]

    def _can_be_named(self, number: int, left: Sequence[int]) -> bool:
        """Whether its keys may be known once some other source has been read."""
        source = self._sources[number]
        named = {each.column for each in source.filters if each.op in ("=", "IN")}
        others = {each.column for each in source.equalities if each.other in left and each.other != number}
        return set(source.table.partition_key) <= named | others or bool(source.table.indexed & others)

    def _by_index(self, number: int) -> AccessPath | None:
        """Plan index lookups for values from other sources; None if no index serves."""
        source = self._sources[number]
        for each in source.equalities:
            found = self._learnt(each, source) if each.column in source.table.indexed else None
            found = None if found is None else as_terms(source.table.columns[each.column], found)
            if found is not None and len(found) <= LOOKUPS_MAX:
                other = f"{self._sources[each.other].alias}.{each.others_column}"
                how = f"by the index on {each.column}, for the values in {other}"
                return AccessPath(how, [each.column], [(value,) for value in found])
        return None

    def _learnt(self, equality: Equality, source: Source) -> list[bytes] | None:
        """Return a column's possible values, from the other source's rows; None if they are unknown."""
        type_ = source.table.columns[equality.column]
        fetched = self.fetched.get(equality.other)
        if fetched is None or equality.others_column not in fetched.seen:
            return None
        other = self._sources[equality.other].table.columns.get(equality.others_column)
        return converted(fetched.seen[equality.others_column], other, type_)

    def _by_key(self, number: int) -> AccessPath | None:
        """Plan a read by partition keys; None if they aren't known."""
        source = self._sources[number]
        choices: list[list[bytes]] = []
        learnt: set[str] = set()
        key = source.table.partition_key
        for column in key:
            type_ = source.table.columns[column]
            found = next(
                (each for each in source.filters if each.column == column and each.op in ("=", "IN")), None
            )
            named = None if found is None else self._values_of(found, source)
            if named is None:
                equalities = [
                    (each, self._learnt(each, source)) for each in source.equalities if each.column == column
                ]
                other, named = next((each for each in equalities if each[1] is not None), (None, None))
                if other is None or named is None:
                    return None
                learnt.add(f"{self._sources[other.other].alias}.{other.others_column}")
            choice = as_partition_key(type_, named, is_alone=len(key) == 1)
            if choice is None:
                return None
            choices.append(choice)
        if math.prod(map(len, choices)) > KEYS_MAX:
            return None
        how = f"by the keys in {', '.join(sorted(learnt))}" if learnt else "by key"
        return AccessPath(how, source.table.partition_key, list(product(*choices)))

    def _values_of(self, condition: Filter, source: Source) -> list[bytes] | None:
        """Return the encoded values in a condition; None if their encoding isn't certain."""
        type_ = source.table.columns[condition.column]
        found: list[bytes | None] = []
        for value in condition.values:
            if isinstance(value, str):
                found.append(of_literal(value, type_))
                continue
            bound, bound_type = self._values[value], self._markers[value][1]
            if isinstance(bound_type, ListType) and bound is not None:
                # An element that is null equals nothing.
                found += [each for each in bound_type.split(bound) if each is not None]
                bound_type = bound_type.element
            else:
                found.append(bound)
            if bound_type != type_:
                return None
        named = [each for each in found if each is not None and (each or not type_.fixed_length)]
        return named if len(named) == len(found) else None

    # Reading

    def _fetch(self, number: int, way: AccessPath) -> None:
        source, started, bytes_before = self._sources[number], time.perf_counter(), self._bytes
        fetched = Fetched(Relation(source.types), way.how, None if way.keys is None else len(way.keys))
        query = self._query(number, way)
        batches: Iterable[Batch]
        first = None if query.order is None else self._first_in_order(query, way.keys or ())
        if first is not None:
            batches, fetched.is_part = first
        else:
            if query.order is not None:
                query = query._replace(order=None, limit=None)
            kept = None if query.limit is not None else self._kept_for(query, way.keys or ())
            if kept is not None:
                batches = self._among(kept, query, way.keys)
                fetched.how += IN_SCAN
            else:
                batches = self._scan(query) if way.keys is None else self._found(query, way.keys)
        watched = {
            column: set[bytes]() for column in source.columns if (number, column) in self._looked_for_by
        }
        for batch in batches:
            fetched.relation.add(list(batch.columns.values()))
            for column, seen in list(watched.items()):
                seen |= batch.columns[column].distinct()
                if len(seen) > SEEN_MAX:
                    del watched[column]
        if query.order is None and query.limit is not None:
            fetched.is_part = fetched.relation.rows >= query.limit
        if fetched.is_part:
            fetched.how += IN_PART
        fetched.seen, fetched.bytes = watched, self._bytes - bytes_before
        fetched.ms = (time.perf_counter() - started) * 1000
        self.fetched[number] = fetched

    def _query(self, number: int, way: AccessPath) -> Query:
        """Build the CQL query for a source, with a limit where a part may suffice."""
        source, limit = self._sources[number], self._limit
        whole = Query(source, way.columns, self._conditions(source, way))
        if limit is None or not self._parts or number not in limit.sources:
            return whole
        if limit.order is None:
            # Two parts that are read without regard to each other have few rows that fit together.
            return whole if way.keys is None and self.is_part else whole._replace(limit=self._parts[0])
        fixed = {each.column for each in whole.conditions if each.op == "="}
        first = next((column for column in source.table.clustering if column not in fixed), None)
        if first != limit.order[0] or way.columns != source.table.partition_key:
            return whole
        if len(way.keys or ()) * self._parts[0] > PART_ROWS_MAX:
            # They are all held as they came, until it is known where the part ends.
            return whole
        part = whole._replace(order=limit.order, limit=self._parts[0])
        return part if source.table.columns[first].cql_name in ORDERED and self._is_taken(part) else whole

    def _scan(self, query: Query) -> Iterator[Batch]:
        """Yield the rows from all partitions, and keep them if they serve other sources."""
        source = query.source
        others = [Query(each, (), self._conditions(each, AccessPath(""))) for each in self._unread(source)]
        asked, whole = query if query.limit is not None else _widened(query, others), None
        if asked != query:
            untested = asked._replace(conditions=[])
            sample = self._page(untested, SAMPLE_ROWS)
            if sample.paging_state is None:
                asked, whole = untested, [sample]
            elif len(sample.body) > SMALL_ROW_BYTES * sample.rows:
                asked = query
        kept = CachedScan(asked)
        if query.limit is None and any(map(kept.serves, others)):
            self._kept.append(kept)
        with closing(self._all_pages(asked)) as pages:
            for batch in batches_of(whole or pages, asked.source.columns):
                if kept in self._kept:
                    kept.add(batch)
                yield self._narrowed(
                    batch, source, [each for each in query.conditions if each not in asked.conditions]
                )

    def _kept_for(self, query: Query, keys: Sequence[Key]) -> CachedScan | None:
        """Return a scan that has the query's rows: an earlier one, or a new one that costs less than these keys."""
        if keys and self._question.consistency in (SERIAL, LOCAL_SERIAL):
            # Only a read by key goes through Paxos.
            return None
        if found := next((each for each in self._kept if each.serves(query)), None):
            return found
        slices = math.prod([len(each.values) for each in query.conditions])
        rows_left = len(keys) * (KEY_ROWS + slices - 1)
        if rows_left < TRIED_ROWS_MIN:
            return None
        bytes_max = min(rows_left * SMALL_ROW_BYTES, self._spare())
        kept, state = CachedScan(Query(query.source, (), ())), None
        # The keys may have all their replicas while others don't, and few tombstones while others have too many.
        with suppress(Overloaded, ReadFailure, ReadTimeout, Unavailable):
            while rows_left > 0 and kept.bytes < bytes_max:
                self._check()
                page = self._page(kept.query, min(rows_left, PAGE_ROWS) if state else SAMPLE_ROWS, state)
                kept.add(Batch.of([page], query.source.columns))
                rows_left, state = rows_left - page.rows, page.paging_state
                if state is None:
                    return kept
        return None

    def _among(self, kept: CachedScan, query: Query, keys: Sequence[Key] | None) -> Iterator[Batch]:
        """Yield the rows of a kept scan that the nodes would return for this query and these keys."""
        conditions = list(query.conditions)
        for place, column in enumerate(query.named):
            conditions.append(Condition(column, "IN", tuple([key[place] for key in keys or ()])))
        # A copy, since the scan may have to make way meanwhile.
        batches = kept.batches[::-1]
        while batches:
            yield self._narrowed(batches.pop(), query.source, conditions)

    def _narrowed(self, batch: Batch, source: Source, conditions: Sequence[Condition]) -> Batch:
        """Return what a source needs of a batch, and count it. Raises as ``_count``."""
        batch = batch.narrowed(source.columns, conditions, source.table.columns)
        self._count(batch.wire_bytes)
        return batch

    def _page(self, query: Query, rows: int, state: bytes | None = None) -> Page:
        """Read one page of a scan through this process's node."""
        parameters = self._parameters(query)
        parameters.page_size, parameters.paging_state = rows, state
        return self.client.page(self.client.prepare(self._text(query)), parameters)

    def _all_pages(self, query: Query) -> Pages:
        """Scan all partitions, with each node reading one token slice in parallel."""
        source = query.source
        clients = [self.client]
        if source.table.keyspace not in self._question.led:
            self.borrowed = self.borrowed or self._connections.others(self._question.role)
            clients += self.borrowed
        key, count = source.table.partition_key, len(clients)
        slices = [[within(key, *each)] if count > 1 else [] for each in token_ranges(count)]
        if query.conditions and not self._is_taken(query, slices[0]):
            query = query._replace(conditions=())
        parts = [self._slice(query, *each) for each in zip(clients, slices, strict=True)]
        yield from interleaved(parts, PAGES_AHEAD * len(parts), self._check)

    def _slice(self, query: Query, client: NodeClient, slice_: Sequence[str]) -> Pages:
        """Yield the pages of one node's token slice."""
        text, parameters = self._text(query, slice_), self._parameters(query)
        parameters.page_size = max(PAGE_ROWS, PAGE_CELLS // len(query.source.columns))
        try:
            yield from client.scan(text, parameters)
        except ClientError, InvalidRequest, ReadFailure:
            # The engine closes the connections of a statement that has failed.
            if client is self.client or self.client.socket.fileno() < 0:
                raise
            # This node can go on where the other was, which may have stopped, be behind in the schema, or have a
            # damaged file.
            client.close()
            with closing(self._connections.own(self._question.role)) as own:
                yield from own.scan(text, parameters)

    def _conditions(self, source: Source, way: AccessPath) -> list[Condition]:
        """Return the further conditions that CQL can apply; it takes one bound on each side of a column."""
        table = source.table
        wanted = [(each.column, each.op, self._values_of(each, source)) for each in source.filters]
        if way.keys is not None:
            wanted += [
                (each.column, "IN", self._learnt(each, source))
                for each in source.equalities
                if each.column in table.clustering
            ]
            # An index would be asked once for each key.
            apart = {
                *table.partition_key,
                *way.columns,
                *table.analysed,
                *(table.indexed - {*table.clustering[:1]}),
            }
            wanted = [each for each in wanted if each[0] not in apart]
        conditions: list[Condition] = []
        bounded: set[tuple[str, str]] = set()
        combinations = 1
        for column, op, named in sorted(wanted, key=lambda each: (each[1] != "=", each[1] != "IN")):
            sides, type_ = {(column, side) for side in _SIDES[op]}, table.columns[column]
            if named is None or sides & bounded or any(len(value) > TERM_BYTES_MAX for value in named):
                continue
            if op in ("=", "IN"):
                is_key = column in table.partition_key
                if column in table.analysed or not all(
                    is_exact(type_, each, is_key=is_key) for each in named
                ):
                    continue
            if op == "IN":
                if column not in table.clustering or combinations * len(named) > COMBINATIONS_MAX:
                    continue
                combinations *= max(len(named), 1)
            elif op != "=":
                named = [as_bound(type_, named[0], is_lower=op[0] == ">")]
            bounded |= sides
            conditions.append(Condition(column, op, tuple(named)))
        # They are applied to what comes anyway. Some indexes don't go with IN.
        for tried in (conditions, [each for each in conditions if each.op != "IN"]):
            if tried and self._is_taken(Query(source, way.columns, tried)):
                return tried
        return []

    def _is_taken(self, query: Query, slice_: Sequence[str] = ()) -> bool:
        try:
            self.client.prepare(self._text(query, slice_))
        except InvalidRequest:
            return False
        return True

    def _found(self, query: Query, keys: Sequence[Key]) -> Iterator[Batch]:
        """Yield the rows of these keys; with a limit, stop after the keys that reach it."""
        rows, start = 0, 0
        while start < len(keys) and (query.limit is None or rows < query.limit):
            end = len(keys) if query.limit is None else 2 * start + FIRST_KEYS
            pages = (page for _, page in self._pages_of(query, keys[start:end]))
            for batch in batches_of(pages, query.source.columns):
                rows += batch.rows
                yield batch
            start = end

    def _pages_of(self, query: Query, keys: Sequence[Key]) -> Iterator[tuple[int, Page]]:
        """Yield each page with its key's index; one key's pages come in order."""
        prepared = self.client.prepare(self._text(query))
        requests = [self._parameters(query, key) for key in keys]
        unfinished = []
        for number, page in self.client.page_of_each(prepared, requests, IN_FLIGHT_MAX):
            self._count(len(page.body))
            yield number, page
            if page.paging_state is not None:
                unfinished.append(number)
        for number in unfinished:
            for page in self.client.pages(prepared, requests[number]):
                self._count(len(page.body))
                yield number, page

    def _first_in_order(self, query: Query, keys: Sequence[Key]) -> tuple[list[Batch], bool] | None:
        """All rows of these partitions before some value of the sorted column, and whether there are others.

        Returns:
            None: the column has an empty value, or none. SQL sorts these as nulls, CQL as the least.
        """
        assert query.order is not None
        name, descends = query.order
        columns, types = query.source.columns, query.source.table.columns
        pages = list(self._pages_of(query, keys))
        whole = Batch.of([page for _, page in pages], columns)
        cells = whole.columns[name].listed()
        by_key: dict[int, list[bytes | None]] = {}
        left = iter(cells)
        for number, page in pages:
            by_key.setdefault(number, []).extend(islice(left, page.rows))
        longer = [number for number, found in by_key.items() if len(found) == query.limit]
        if not longer:
            return [whole], False
        other_end = query._replace(order=(name, not descends), limit=1)
        ends = [page for _, page in self._pages_of(other_end, [keys[each] for each in longer])]
        if not all(chain(cells, Batch.of(ends, columns).columns[name].listed())):
            return None
        lasts = [by_key[number][-1] or b"" for number in longer]
        bound = (max if descends else min)(lasts, key=cmp_to_key(types[name].compare))
        return [whole.narrowed(columns, [Condition(name, ">" if descends else "<", (bound,))], types)], True

    def _count(self, size: int) -> None:
        """Count a source's bytes; kept scans make way. Raises as ``check``, and InvalidRequest past the limit."""
        self._check()
        self._bytes += size
        while self._kept and self._spare() < 0:
            self._kept.pop().batches.clear()
        if self._bytes > self._bytes_max:
            raise InvalidRequest(
                f"The statement needs more than {self._bytes_max >> 20} MiB of rows (--joins-mb): name keys, or"
                " conditions"
            )

    def _spare(self) -> int:
        """How many more bytes of scans may be kept."""
        room = min(self._bytes_max // KEPT_PARTS, self._bytes_max - self._bytes)
        return room - sum([each.bytes for each in self._kept])

    def _has_moment(self, source: Source) -> bool:
        """Whether the source is read at the one timestamp that all tables with leaders share."""
        return bool(self._question.at_ms) and source.table.keyspace in self._question.led

    def _text(self, query: Query, slice_: Sequence[str] = ()) -> str:
        table = query.source.table
        columns = ", ".join(map(str if query.source.is_totals else quote_identifier, query.source.columns))
        text = f"SELECT {columns} FROM {qualified(table.keyspace, table.name)}"
        where = [f"{quote_identifier(column)} = ?" for column in query.named]
        where += [*(f"{quote_identifier(each.column)} {each.op} ?" for each in query.conditions), *slice_]
        if where:
            text += f" WHERE {' AND '.join(where)}"
        if query.order is not None:
            text += f" ORDER BY {quote_identifier(query.order[0])} {'DESC' if query.order[1] else 'ASC'}"
        if query.limit is not None:
            text += " LIMIT ?"
        # With these words an index finds decimals of all scales.
        if query.conditions or slice_ or (query.named and list(query.named) != list(table.partition_key)):
            text += " ALLOW FILTERING"
        return text + (" AS OF ?" if self._has_moment(query.source) else "")

    def _parameters(self, query: Query, key: Key = ()) -> QueryParameters:
        bound: list[Value] = [*key, *(each.bound for each in query.conditions)]
        if query.limit is not None:
            bound.append(query.limit.to_bytes(4, "big"))
        if self._has_moment(query.source):
            bound.append(self._question.at_ms.to_bytes(8, "big"))
        return QueryParameters(self._question.consistency, True, bound, page_size=PAGE_ROWS)


def _widened(query: Query, others: Sequence[Query]) -> Query:
    """Return the scan without conditions that the engine tests for less, and with the columns of those it may serve."""
    table = query.source.table
    # A node skips rows by these columns. For conditions on the rest it tests each row.
    skipping = {*table.partition_key, *table.clustering[:1], *table.indexed, *table.analysed}
    if any(each.column in skipping for each in query.conditions):
        # Further columns may be large, and a sample that meets the conditions may cost as much as the scan.
        return query
    wanted = {column for each in (query, *others) for column in each.source.columns}
    columns = [column for column in table.columns if column in wanted]
    cheap = [
        each
        for each in query.conditions
        if each.op != "IN" and table.columns[each.column].cql_name in ORDERED
    ]
    shared = [each for each in cheap if all(each in other.conditions for other in others)]
    return Query(replace(query.source, columns=columns), query.named, shared)
