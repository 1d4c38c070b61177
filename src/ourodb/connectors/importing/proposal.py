"""Proposes what each table of a source becomes: its names, its key and its indexes.

A table keeps its primary key, so that the application's statements go on naming rows as they do. The key's first
columns are the partition key, as few as spread the rows over many partitions. Only frequent queries can put
another column in front: one by which they read far more often than by the key. Columns that the source indexes, or that
queries search, get an index unless they have only a few values.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec import structs

from ourodb.connectors.importing import names
from ourodb.connectors.importing.plan import Column, Plan, Table
from ourodb.connectors.importing.queries import Parsed, Use
from ourodb.connectors.importing.source import ROW_NUMBER, Description, SourceColumn, SourceTable

PARTITIONS_MIN: Final = 32
"""Fewer values than this are a handful, unless each has only ``FEW_ROWS``."""
FEW_ROWS: Final = 20
PARTITION_ROWS_MAX: Final = 100_000
"""On average; a partition never splits."""
INDEXED_VALUES_MIN: Final = 10
"""With fewer values an index saves little beside a scan."""
PREFERENCE: Final = 2
"""Queries by another column must be this many times as frequent as those by the key."""

_UNINDEXED: Final = (
    "list<",
    "set<",
    "map<",
    "frozen<",
    "tuple<",
    "vector<",
    "blob",
    "duration",
    "boolean",
    "counter",
)


@dataclass(frozen=True)
class Proposal:
    """Attributes:
    why: the reason for its key.
    why_indexed: the reason for each of its indexes.
    """

    table: Table
    why: str
    why_indexed: Mapping[str, str]


def propose(description: Description, queries: Sequence[Parsed]) -> dict[str, Proposal]:
    """For each table of the source, by its name there."""
    sources = {table.name: table for table in description.tables}
    table_names = names.table_names(list(sources))
    uses: dict[str, list[tuple[Use, int]]] = {name: [] for name in sources}
    for parsed in queries:
        for use in () if parsed.is_insert else parsed.uses:
            uses[use.table.name].append((use, parsed.query.calls))
    return {
        name: Proposal(
            _layout(source.layout, source, table_names[name]),
            "as in the source",
            dict.fromkeys(source.layout.indexes, "as in the source"),
        )
        if source.layout
        else _Proposer(source, sources, uses[name]).proposal(table_names[name])
        for name, source in sources.items()
    }


def _layout(layout: Table, source: SourceTable, name: str) -> Table:
    """An exported table is called after its file."""
    return structs.replace(layout, name=name) if source.consistency else layout


def plan_of(
    address: str, keyspace: str, description: Description, tables: Sequence[Table], options: Mapping[str, str]
) -> Plan:
    # Only a keyspace of the ring takes the timestamps of another CQL database.
    is_cql = any(table.layout and table.consistency != "global" for table in description.tables)
    return Plan(
        source=address,
        keyspace=keyspace,
        tables=tuple(tables),
        consistency="eventual" if is_cql else "global",
        options={**options, **description.options},
        types=tuple(
            dict.fromkeys([*description.types, *(one for table in description.tables for one in table.types)])
        ),
    )


def count_of_values(
    table: SourceTable, columns: Sequence[str], sources: Mapping[str, SourceTable]
) -> int | None:
    """An estimate of how many different values the columns have together; None if nothing tells."""
    if any(set(key) <= set(columns) for key in (table.key, *table.unique)):
        return max(table.rows, 1)
    count = 1
    for column in (one for one in table.columns if one.name in columns):
        parents = [sources.get(key.table) for key in table.foreign_keys if column.name in key.columns]
        bounds = [max(parent.rows, 1) for parent in parents if parent is not None]
        bounds += [2] if column.cql_type == "boolean" else [column.distinct] if column.distinct else []
        if not bounds:
            return None
        count *= min(bounds)
    return min(count, max(table.rows, 1))


def is_crowded(rows: int, values: int) -> bool:
    """Whether so many rows under so many values make too few partitions, or too large ones."""
    return rows > values * (PARTITION_ROWS_MAX if values >= PARTITIONS_MIN else FEW_ROWS)


class _Proposer:
    """Works with the source's names of columns, until ``proposal`` translates them."""

    def __init__(
        self, source: SourceTable, sources: Mapping[str, SourceTable], uses: Sequence[tuple[Use, int]]
    ) -> None:
        self._source = source
        self._sources = sources
        self._uses = uses
        self._columns = {column.name: column for column in source.columns}

    def proposal(self, name: str) -> Proposal:
        partition, clustering, why = self._by_queries() or self._by_key()
        columns = list(self._planned_columns((*partition, *clustering)))

        def planned(sources: Sequence[str]) -> tuple[str, ...]:
            return tuple(column.name for source in sources for column in columns if column.source == source)

        indexed = {planned([source])[0]: reason for source, reason in self._indexes(partition).items()}
        table = Table(
            name=name,
            source=self._source.name,
            source_key=self._source.key,
            partition_key=planned(partition),
            clustering_key=planned(clustering),
            columns=tuple(columns),
            indexes=tuple(indexed),
        )
        return Proposal(table, why, indexed)

    def _by_key(self) -> tuple[Sequence[str], Sequence[str], str]:
        key = self._source.key
        if key == (ROW_NUMBER,) and self._columns[ROW_NUMBER].source_type:
            return key, (), f"the source declares no key, so {ROW_NUMBER} names its rows"
        if key == (ROW_NUMBER,):
            return key, (), f"the source has no key, so {ROW_NUMBER} counts its rows"
        if len(key) == 1:
            return key, (), self._source.why_key or "the source's key"
        beginnings = [key[:length] for length in range(1, len(key))]
        referring = [one.columns for one in self._source.foreign_keys if set(one.columns) < set(key)]
        for partition in (*beginnings, *referring):
            if self._spreads(partition):
                rest = [name for name in key if name not in partition]
                return (
                    partition,
                    rest,
                    f"the source's key; the rows of one {', '.join(partition)} lie together",
                )
        return (
            key,
            (),
            "the source's key; no part of it is known to have enough values for partitions of its own",
        )

    def _by_queries(self) -> tuple[Sequence[str], Sequence[str], str] | None:
        usual = set(self._by_key()[0])
        served = sum(calls for use, calls in self._uses if usual <= self._known(use))
        wanted: Counter[str] = Counter()
        for use, calls in self._uses:
            if not usual <= self._known(use) and not use.is_changed:
                wanted.update(dict.fromkeys(sorted(use.fixed), calls))
        for name, calls in wanted.most_common():
            is_unique = (name,) in self._source.unique
            if calls > PREFERENCE * served and not is_unique and self._may_lead(name):
                rest = [one for one in self._source.key if one != name]
                share = 100 * calls // sum(calls for _, calls in self._uses)
                return (
                    (name,),
                    rest,
                    f"{share} % of its queries read the rows of one {name}, so these lie together",
                )
        return None

    @staticmethod
    def _known(use: Use) -> set[str]:
        return use.fixed | {name for name, _ in use.linked}

    def _may_lead(self, name: str) -> bool:
        """Only what refers to something or is in the key already: other values change, and may be empty."""
        refers = any(key.columns == (name,) for key in self._source.foreign_keys)
        return (
            (refers or name in self._source.key)
            and not self._columns[name].is_nullable
            and self._spreads((name,))
        )

    def _spreads(self, columns: Sequence[str]) -> bool:
        values = count_of_values(self._source, columns, self._sources)
        return values is not None and not is_crowded(self._source.rows, values)

    def _planned_columns(self, key: Sequence[str]) -> Iterator[Column]:
        given = names.column_names(list(self._columns))
        taken = set(given.values())
        for column in self._source.columns:
            name = given[column.name]
            yield Column(name, _key_type(column) if column.name in key else column.cql_type, column.name)
            if column.has_microseconds and column.cql_type == "timestamp":
                second = names.unused(f"{name}_us", taken)
                taken.add(second)
                yield Column(second, "smallint", column.name, "microseconds")

    def _indexes(self, partition: Sequence[str]) -> dict[str, str]:
        source = self._source
        wishes = [
            *([(source.key, "the source finds rows by it")] if source.key != (ROW_NUMBER,) else []),
            *((columns, "it is unique in the source") for columns in source.unique if len(columns) == 1),
            *((key.columns, f"it refers to {key.table}") for key in source.foreign_keys),
            *((columns, "the source has one") for columns in (*source.indexes, *source.unique)),
        ]
        chosen: dict[str, str] = {}
        for columns, why in wishes:
            if tuple(partition) != columns[:1] and self._may_index(columns[0]):
                chosen.setdefault(columns[0], why)
        for use, _ in self._uses:
            if not set(partition) <= self._known(use) and not self._known(use) & chosen.keys():
                for name in sorted(filter(self._may_index, use.fixed))[:1]:
                    chosen[name] = "a query searches it"
        return chosen

    def _may_index(self, name: str) -> bool:
        """An index is of use if a value has few of the rows."""
        column = self._columns.get(name)
        if column is None or column.is_long or column.cql_type.startswith(_UNINDEXED):
            return False
        values = count_of_values(self._source, (name,), self._sources)
        return values is None or values >= INDEXED_VALUES_MIN or not is_crowded(self._source.rows, values)


def _key_type(column: SourceColumn) -> str:
    if "duration" in column.cql_type:
        return "text"
    return (
        f"frozen<{column.cql_type}>"
        if column.cql_type.startswith(("list<", "set<", "map<"))
        else column.cql_type
    )
