"""Reads a keyspace of Apache Cassandra, ScyllaDB or another OuroDB cluster, with each cell's timestamp and TTL.

Tables keep their layout, and cells their bytes. A part is a range of tokens. ``writetime`` and ``ttl`` give one value
for a cell, and a list for a collection or a type that isn't frozen; ``stamped`` writes them. CQL doesn't show all:

- Tombstones aren't copied.
- A list can't be written element by element so that a second try does no harm. It gets the newest timestamp of its
  elements. If their TTLs differ, its row is rejected, unless the option ``element_ttls`` accepts the longest.
- A row without any value gets the present timestamp and no TTL.
- Servers before Cassandra 5 don't tell the times of elements. These get the newest timestamp and the longest TTL of the
  row's cells, so that a short-lived cell doesn't take them along. That takes the same option.

Source: Apache Cassandra 5, ``WritetimeOrTTLSelector``.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice, repeat, zip_longest
from typing import Any, Final

from msgspec.structs import replace

from ourodb.base.trust import Trust
from ourodb.client.readers import token_ranges, within
from ourodb.connectors.addresses import Address
from ourodb.connectors.cluster import Access, Cluster, Refused, listed
from ourodb.connectors.importing.layouts import MERGE, create_types, estimate_rows, fields_of, layout_of
from ourodb.connectors.importing.plan import Column, Table
from ourodb.connectors.importing.source import (
    Description,
    Leftover,
    Log,
    Part,
    Row,
    SourceColumn,
    SourceTable,
    Unreadable,
)
from ourodb.connectors.importing.stamped import Slot, Stamp, StampedRow
from ourodb.connectors.importing.values import Cell, Cells, column_type, split_cells
from ourodb.connectors.problems import ImportProblem, SourceAway
from ourodb.cql.schema.names import qualified
from ourodb.cql.types import COUNTER, CqlType, ListType, MapType, SetType, UserType, parse_type
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.cql.wire.codes import Consistency

_PORT: Final = 9042
_LONGEST: Final = "longest"
_ACCEPT: Final = f"--option element_ttls={_LONGEST}"
_OPTIONS: Final = ("element_ttls", "consistency", MERGE, "tls_ca", "tls_cert", "tls_key")
_LEVELS: Final = ("ONE", "LOCAL_ONE", "QUORUM", "LOCAL_QUORUM", "ALL")
_PARTS_MAX: Final = 100_000
_FAILING_SECONDS_MAX: Final = 5
_OF_KEYSPACE: Final = "WHERE keyspace_name = ?"
_decode_options: Final = parse_type("map<text, text>").decode


class _SourceCluster(Cluster):
    def wait(self, since_s: float, cause: str) -> None:
        if time.monotonic() - since_s > _FAILING_SECONDS_MAX:
            raise SourceAway(f"the source doesn't answer: {cause}")


class CassandraSource:
    def __init__(self, address: Address, options: Mapping[str, str]) -> None:
        options = {**address.parameters, **options}
        if unknown := sorted(options.keys() - set(_OPTIONS)):
            raise ImportProblem(f"cassandra:// has no option {unknown[0]}; there are {', '.join(_OPTIONS)}")
        level = options.get("consistency", "LOCAL_QUORUM").strip().upper()
        if level not in _LEVELS:
            raise ImportProblem(f"the option consistency is one of {', '.join(_LEVELS)}")
        if options.get("element_ttls", _LONGEST) != _LONGEST:
            raise ImportProblem(f"the option element_ttls can only be {_LONGEST}")
        if not address.database:
            raise ImportProblem("the address names no keyspace; write it as cassandra://HOST/KEYSPACE")
        hosts = tuple((host, address.port or _PORT) for host in (address.host or "127.0.0.1").split(","))
        trust = Trust(*(options.get(f"tls_{name}", "") for name in Trust._fields))
        self._keyspace = address.database
        self._options = dict(options)
        access = Access(hosts, address.user, address.password, trust)
        self._cluster = _SourceCluster(access, name="the source", level=Consistency[level])
        try:
            self._cluster.connect("write the address as cassandra://USER@HOST/KEYSPACE", "check its address")
        except Refused:
            raise
        except ImportProblem as problem:
            raise SourceAway(str(problem)) from None

    def describe(self) -> Description:
        cluster, keyspace = self._cluster, self._keyspace
        keyspaces = [name for (name,) in cluster.texts("SELECT keyspace_name FROM system_schema.keyspaces")]
        if keyspace not in keyspaces:
            own = ", ".join(sorted(name for name in keyspaces if not name.startswith("system")))
            raise ImportProblem(f"the source has no keyspace {keyspace}; it has {own or 'none'}")
        leftovers = [
            Leftover(
                kind, name, detail=f"Create it again as DESCRIBE {kind.upper()} prints it in the source."
            )
            for kind, table, column in (
                ("materialized view", "views", "view_name"),
                ("function", "functions", "function_name"),
                ("aggregate", "aggregates", "aggregate_name"),
            )
            for (name,) in cluster.texts(
                f"SELECT {column} FROM system_schema.{table} {_OF_KEYSPACE}", keyspace
            )
        ]
        statement = f"SELECT table_name, default_time_to_live FROM system_schema.tables {_OF_KEYSPACE}"
        tables = []
        for cell, ttl in list(cluster.rows(statement, [keyspace.encode()])):
            name = (cell or b"").decode()
            tables.append(self._describe_table(name, leftovers))
            if seconds := _number(ttl):
                detail = f"Run ALTER TABLE {quote_identifier(name)} WITH default_time_to_live = {seconds} afterwards."
                leftovers.append(Leftover("table option", "default_time_to_live", name, detail))
        notes = ['Each cell keeps its TTL. It keeps its timestamp too, unless consistency is "global".']
        if not all(self._tells_elements(table.layout) for table in tables if table.layout):
            if "element_ttls" not in self._options:
                raise ImportProblem(
                    "this source doesn't tell the TTLs of collections' elements, so those might never expire."
                    f" {_ACCEPT} gives them the longest TTL of their row's cells"
                )
            notes.append(
                "This source doesn't tell the times of elements; they get the newest timestamp and the longest TTL of"
                " their row's cells."
            )
        types = tuple(create_types(cluster, keyspace))
        return Description(
            keyspace,
            tuple(tables),
            leftovers=tuple(leftovers),
            types=types,
            options=self._options,
            notes=tuple(notes),
        )

    def columns(self) -> Sequence[Sequence[str]]:
        texts, keyspace = self._cluster.texts, self._keyspace
        tables = {
            name for (name,) in texts(f"SELECT table_name FROM system_schema.tables {_OF_KEYSPACE}", keyspace)
        }
        found = texts(f"SELECT table_name, column_name FROM system_schema.columns {_OF_KEYSPACE}", keyspace)
        return [one for one in found if one[0] in tables]

    def parts(self, table: Table, rows_each: int) -> list[Part]:
        layout = self._layout(table)
        rows = estimate_rows(self._cluster, self._keyspace, layout)
        count = min(rows // rows_each + 1, _PARTS_MAX)
        if count == 1:
            return [Part("", rows)]
        return [Part(f"{before} {last}", rows // count) for before, last in token_ranges(count)]

    def read(self, table: Table, part: Part) -> Iterator[Sequence[Row | Unreadable]]:
        layout = self._layout(table)
        stamper = _Stamper(
            table,
            fields_of(self._cluster, self._keyspace),
            self._tells_elements(layout),
            takes_longest="element_ttls" in self._options,
        )
        statement = f"SELECT {stamper.selection} FROM {qualified(self._keyspace, layout.name)}"
        if part.bounds:
            statement += f" WHERE {within(layout.partition_key, *map(int, part.bounds.split()))}"
        for page in self._cluster.pages(statement):
            yield [stamper.row(cells) for cells in page.cells()]

    def log(self, name: str, tables: Sequence[Table], folder: str) -> Log:
        raise ImportProblem(
            "cassandra:// can't be followed. Let the application write to both clusters, and then import with"
            f' {MERGE} = "true" among the plan\'s options: the newer timestamp wins'
        )

    def next_values(self) -> Mapping[str, int]:
        return {}

    def close(self) -> None:
        self._cluster.close()

    def _describe_table(self, name: str, leftovers: list[Leftover]) -> SourceTable:
        layout = layout_of(self._cluster, self._keyspace, name)
        plain = {
            quote_identifier(one.name): one.name
            for one in layout.columns
            if not column_type(one.type).is_collection
        }
        statement = (
            f"SELECT index_name, kind, options FROM system_schema.indexes {_OF_KEYSPACE} AND table_name = ?"
        )
        indexes = []
        for index, kind, options in self._cluster.rows(statement, [self._keyspace.encode(), name.encode()]):
            target = dict(_decode_options(options or b"") or ()).get("target", "")
            if kind != b"CUSTOM" and target in plain:
                indexes.append(plain[target])
            else:
                detail = "Create it again as DESCRIBE INDEX prints it in the source."
                leftovers.append(Leftover("index", (index or b"").decode(), name, detail))
        columns = [
            SourceColumn(one.name, one.type, one.type, one.name not in layout.primary_key)
            for one in layout.columns
        ]
        layout = replace(layout, indexes=tuple(indexes))
        return SourceTable(
            name,
            tuple(columns),
            layout.primary_key,
            estimate_rows(self._cluster, self._keyspace, layout),
            layout=layout,
        )

    def _layout(self, table: Table) -> Table:
        """Return the source's table. Cells are copied as they are, so the plan must leave their types alone."""
        layout = layout_of(self._cluster, self._keyspace, table.source)
        if not layout.columns:
            raise ImportProblem(f"the source has no table {table.source}; take it out of the plan")
        types = {column.name: column_type(column.type) for column in layout.columns}
        sources = {column.name: column.source for column in table.columns}
        is_same = (
            all(types.get(column.source) == column_type(column.type) for column in table.columns)
            and len(table.source_columns) == len(table.columns)
            and {sources[name] for name in table.primary_key} == set(layout.primary_key)
            and {sources[name] for name in table.static} == set(layout.static) & set(table.source_columns)
            and (
                not layout.static
                or {sources[name] for name in table.partition_key} == set(layout.partition_key)
            )
        )
        if not is_same:
            raise ImportProblem(
                f"table {table.name} of the plan has other types or keys than the source's {table.source}."
                " From cassandra://, a plan can rename columns, leave them out, and reorder a key; make it anew"
            )
        return layout

    def _tells_elements(self, layout: Table) -> bool:
        name = next((one.name for one in layout.columns if column_type(one.type).is_multicell), None)
        if name is not None:
            try:
                table = qualified(self._keyspace, layout.name)
                self._cluster.prepare(f"SELECT writetime({quote_identifier(name)}) FROM {table}")
            except Refused:
                return False
        return True


class _Stamper:
    """Selects the times of a table's cells, and sorts the cells by them.

    Attributes:
        selection: the columns in the plan's order, and then ``writetime`` and ``ttl`` of those that have them.
    """

    def __init__(
        self,
        table: Table,
        fields: Mapping[str, Sequence[tuple[str, str]]],
        tells_elements: bool,
        *,
        takes_longest: bool,
    ) -> None:
        self._table, self._takes_longest = table, takes_longest
        self._width = len(table.columns)
        self._slots: list[Slot] = []
        self._columns: list[tuple[int, CqlType, int, int]] = []
        """Of each column with times: its place, its type, its first slot, and the place of its times or 0."""
        timed: list[str] = []
        for place, column in enumerate(table.columns):
            type_ = column_type(column.type)
            if column.name in table.primary_key or type_ == COUNTER:
                continue
            is_told = tells_elements or not type_.is_multicell
            self._columns.append((place, type_, len(self._slots), (self._width + 2 * len(timed)) * is_told))
            self._slots += _slots(column, type_, fields)
            timed += [column.source] * is_told
        self.selection = ", ".join(
            filter(None, [listed(table.source_columns), listed(timed, "writetime({0}), ttl({0})")])
        )

    def row(self, cells: Cells) -> StampedRow | Unreadable:
        row = StampedRow([None if cell is None else Cell(cell) for cell in cells[: self._width]])
        row.slots, row.pieces = self._slots, {}
        untold = []
        for place, type_, slot, times in self._columns:
            cell = cells[place]
            if cell is None:
                continue
            if not times:
                untold.append((type_, slot, cell))
            elif not type_.is_multicell:
                row.pieces.setdefault((_number(cells[times]), _number(cells[times + 1])), {})[slot] = cell
            else:
                written, ttls = (split_cells((one or b"")[4:]) for one in cells[times : times + 2])
                stamps = [(_number(one), _number(ttl)) for one, ttl in zip_longest(written, ttls)]
                if (
                    isinstance(type_, ListType)
                    and len({ttl for _, ttl in stamps}) > 1
                    and not self._takes_longest
                ):
                    return self._rejected(cells, place)
                _spread(row, type_, slot, cell, stamps)
        newest = _latest(list(row.pieces)) if untold and row.pieces else (time.time_ns() // 1000, 0)
        for type_, slot, cell in untold:
            _spread(row, type_, slot, cell, repeat(newest))
        return row

    def _rejected(self, cells: Cells, place: int) -> Unreadable:
        columns = self._table.columns
        key = ", ".join(
            f"{column.name} = {column_type(column.type).literal(cell or b'')}"
            for column, cell in zip(columns, cells, strict=False)
            if column.name in self._table.primary_key
        )
        reason = f"the list's elements have different TTLs; {_ACCEPT} gives all of them the longest"
        return Unreadable(f"{key}, column {columns[place].name}", reason)


def _slots(column: Column, type_: CqlType, fields: Mapping[str, Sequence[tuple[str, str]]]) -> list[Slot]:
    if type_.is_multicell and isinstance(type_, UserType):
        return [Slot(column.name, field=name) for name, _ in fields[type_.name]]
    return [Slot(column.name, adds=type_.is_multicell and not isinstance(type_, ListType))]


def _spread(row: StampedRow, type_: CqlType, slot: int, cell: bytes, stamps: Iterable[Stamp]) -> None:
    """Sort the elements or fields of a value that isn't frozen by their times."""
    if isinstance(type_, ListType):
        own = list(islice(stamps, len(type_.split(cell))))
        row.pieces.setdefault(_latest(own), {})[slot] = cell
    elif isinstance(type_, (SetType, MapType)):
        groups: dict[Stamp, list[Any]] = {}
        for element, stamp in zip(type_.split(cell), stamps, strict=False):
            groups.setdefault(stamp, []).append(element)
        for stamp, elements in groups.items():
            row.pieces.setdefault(stamp, {})[slot] = type_.join(elements)
    else:
        for field, (value, stamp) in enumerate(zip(split_cells(cell), stamps, strict=False)):
            if value is not None:
                row.pieces.setdefault(stamp, {})[slot + field] = value


def _latest(stamps: Sequence[Stamp]) -> Stamp:
    """The newest timestamp, and the longest TTL."""
    ttls = [ttl for _, ttl in stamps]
    return max(stamps)[0], max(ttls) if all(ttls) else 0


def _number(cell: bytes | None) -> int:
    return int.from_bytes(cell or b"", "big", signed=True)
