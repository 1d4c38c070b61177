"""Computes the index entries of a table's records."""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping, Sequence
from typing import Final, TypeAlias

from ourodb.base.ports import Write
from ourodb.cql.schema.index_classes import IndexKind, indexed_type, kind_of
from ourodb.cql.schema.model import Column, ColumnKind, Index, Table
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import ListType, SetType
from ourodb.cql.types.vector import VectorType
from ourodb.storage.engine.families import DATA
from ourodb.storage.indexes.texts import words_of
from ourodb.storage.indexes.vectors import VectorGraph
from ourodb.storage.records.keys import ELEMENT_MARK, HEADER, ROW, STATIC_ELEMENT, TableKeys
from ourodb.storage.records.record import EXPIRING, ROW_FORMAT, cell_value, decode_element, static_record

_INCARNATION: Final = struct.Struct(">I")
_COLUMN: Final = struct.Struct(">H")

Terms: TypeAlias = Callable[[bytes], list[bytes]]
"""From a value to its terms."""

KEY_BYTES_MAX: Final = 0xFFFF
"""The greatest size of a view's partition key, which leaves room for the separators of its columns."""

NOTHING: Final = b""
"""The value of an entry."""


def terms_of(type_: CqlType, index: Index) -> Terms:
    """Return the function that gives an index's terms for a value of this type."""
    encode = type_.encode_ordered
    words = words_of(index) if type_ in (native.TEXT, native.ASCII) else None
    if words is None:
        return lambda value: [encode(value)]
    # The same word twice is one entry.
    return lambda value: [encode(word.encode()) for word in dict.fromkeys(words(value.decode()))]


class TableIndexes:
    """All indexes of a table.

    Attributes:
        all: the indexes.
        numbers: their incarnations, and those of the views.
        of_partitions: incarnations of those whose entries name whole partitions.
        are_dropped: the table was truncated, so its late writes get no entries.
        withdrawn: for each index that is being built, a set of the entries that writes delete (``backfill``).
    """

    def __init__(
        self, table: Table, keys: TableKeys, graphs: Mapping[int, VectorGraph], only: int | None = None
    ) -> None:
        """
        Args:
            graphs: of indexes on vectors that have one, by incarnation.
            only: make the entries of this index or view alone.
        """
        self.all = tuple(table.indexes.values())
        self.numbers = frozenset(table.indexed_by)
        self.of_partitions = frozenset(
            index.incarnation
            for index in self.all
            if table.columns[index.column].kind in (ColumnKind.PARTITION_KEY, ColumnKind.STATIC)
        )
        self.are_dropped = False
        self.withdrawn: dict[int, set[bytes]] = {}
        self._table = table
        self._has_multicell = keys.table.has_multicell
        self._keys = keys
        self._graphs = graphs
        self._types: dict[int, Sequence[CqlType]] = {}
        """By incarnation: the types of the values that make up a term."""
        self._regular: list[tuple[int, bytes, Terms]] = []
        """For single-cell columns: (column id, prefix of the entries, function for the terms)."""
        self._static: list[tuple[int, bytes, Terms]] = []
        self._elements: dict[int, list[Callable[[bytes, bytes], list[bytes]]]] = {}
        """For multicell columns, by id: functions from an element's path and value to prefixes of entries."""
        self._partition: list[tuple[int, bytes, Terms]] = []
        self._clustering: list[tuple[int, bytes, Terms]] = []
        self._vectors: list[tuple[int, VectorGraph]] = []
        self._views_of_cells: list[tuple[int, ViewTerms]] = []
        self._views_of_keys: list[ViewTerms] = []
        """The views whose keys consist only of the table's key columns."""
        self.views: dict[int, ViewTerms] = {}
        """By incarnation."""
        for view in table.views.values():
            if only not in (None, view.table.incarnation):
                continue
            made = self.views[view.table.incarnation] = ViewTerms(view.table, table, keys)
            if made.column is None:
                self._views_of_keys.append(made)
            else:
                self._views_of_cells.append((made.column.id, made))
        for index in self.all:
            if only in (None, index.incarnation):
                self._add(table.columns[index.column], index)

    def only(self, incarnation: int) -> TableIndexes:
        """Return indexes that make the entries of one of these alone."""
        return TableIndexes(self._table, self._keys, self._graphs, incarnation)

    def _add(self, column: Column, index: Index) -> None:
        types = column.type.parts if index.part == "entries" else (indexed_type(column, index.part),)
        self._types[index.incarnation] = types
        prefix = _INCARNATION.pack(index.incarnation)
        if is_of_vectors(column, index):
            if index.incarnation in self._graphs:
                self._vectors.append((column.id, self._graphs[index.incarnation]))
            return
        if column.type.is_multicell:
            self._elements.setdefault(column.id, []).append(_of_elements(column, index, prefix))
            return
        terms = terms_of(column.type, index)
        if column.kind is ColumnKind.PARTITION_KEY:
            self._partition.append((column.position, prefix, terms))
        elif column.kind is ColumnKind.CLUSTERING:
            self._clustering.append((column.position, prefix, terms))
        elif column.kind is ColumnKind.STATIC:
            self._static.append((column.id, prefix, terms))
        else:
            self._regular.append((column.id, prefix, terms))

    def graph(self, incarnation: int) -> VectorGraph | None:
        """Return the graph of an index on vectors, if it has one."""
        return self._graphs.get(incarnation)

    def term_end(self, incarnation: int, entry: bytes) -> int:
        """Where in the key of an entry the term ends."""
        if incarnation in self.views:
            return self.views[incarnation].end(entry)
        offset = _INCARNATION.size
        for type_ in self._types[incarnation]:
            _, offset = type_.decode_ordered(entry, offset)
        return offset

    def changes(
        self, position: bytes, suffix: bytes, before: bytes | None, after: bytes | None
    ) -> list[Write]:
        """Return the writes of entries for a record that changes from ``before`` to ``after``; None is no record."""
        if self._vectors:
            self._teach(position, suffix, before, after)
        old = [] if before is None else self.of(position, suffix, before)
        new = [] if after is None else self.of(position, suffix, after)
        if before is None:
            new += self._of_keys(position, suffix)
        elif after is None and not self._has_multicell:
            # Else other keys of the row may be left.
            old += self._of_clustering(position, suffix)
        if old == new:
            return []
        writes: list[Write] = [(DATA, entry, NOTHING) for entry in new if entry not in old]
        for entry in old:
            if entry not in new:
                writes.append((DATA, entry, None))
                if self.withdrawn:
                    for entries in self.withdrawn.values():
                        entries.add(entry)
        return writes

    def _teach(self, position: bytes, suffix: bytes, before: bytes | None, after: bytes | None) -> None:
        """Pass a changed row's vectors to the graphs."""
        if suffix[0] != ROW or (after or before or b"\x00")[0] != ROW_FORMAT:
            return
        for column_id, graph in self._vectors:
            was, now = _vector(before, column_id), _vector(after, column_id)
            if was != now:
                graph.put(position + suffix, now)

    def learn(self, position: bytes, suffix: bytes, record: bytes) -> None:
        """Add a record that is older than the graphs to them."""
        if self._vectors:
            self._teach(position, suffix, None, record)

    def of(self, position: bytes, suffix: bytes, record: bytes) -> list[bytes]:
        """The entries of a record, without those that all keys of a row share."""
        kind = suffix[0]
        if kind == ROW:
            if self._has_multicell:
                end = self._keys.clustering_end(suffix, 1)
                if end < len(suffix) and suffix[end] == ELEMENT_MARK:
                    return self._of_element(position, suffix, end + 1, record)
            found = _of_cells(self._regular, record, position + suffix)
            for column_id, view in self._views_of_cells:
                value = cell_value(record, column_id)
                if value is not None:
                    found += view.entries(position, suffix, value)
            return found
        if kind == HEADER:
            static = static_record(record) if self._static else None
            return [] if static is None else _of_cells(self._static, static, position + suffix)
        if kind == STATIC_ELEMENT:
            return self._of_element(position, suffix, 1, record)
        return []

    def all_of(self, position: bytes, suffix: bytes, record: bytes) -> list[bytes]:
        """The entries of a record."""
        return self.of(position, suffix, record) + self._of_keys(position, suffix)

    def _of_element(self, position: bytes, suffix: bytes, at: int, record: bytes) -> list[bytes]:
        column_id = _COLUMN.unpack_from(suffix, at)[0]
        makers = self._elements.get(column_id)
        if makers is None:
            return []
        _, kind, _, value, _ = decode_element(record)[0]
        if kind > EXPIRING:
            return []
        path = self._keys.element_path(column_id, suffix[at + 2 :])
        return [head + position + suffix for make in makers for head in make(path, value)]

    def _of_keys(self, position: bytes, suffix: bytes) -> list[bytes]:
        """Return a record's entries in indexes on columns of the primary key."""
        if not self._partition:
            return self._of_clustering(position, suffix)
        values = self._keys.partition_values(position)
        found = [
            prefix + term + position for at, prefix, terms in self._partition for term in terms(values[at])
        ]
        return found + self._of_clustering(position, suffix)

    def _of_clustering(self, position: bytes, suffix: bytes) -> list[bytes]:
        if suffix[0] != ROW:
            return []
        found = [entry for view in self._views_of_keys for entry in view.entries(position, suffix, b"")]
        if self._clustering:
            values, end = self._keys.clustering_values(suffix, 1)
            row = position + suffix[:end]
            found += [
                prefix + term + row for at, prefix, terms in self._clustering for term in terms(values[at])
            ]
        return found


def is_of_vectors(column: Column, index: Index) -> bool:
    """Whether an index serves searches for nearest vectors."""
    return isinstance(column.type, VectorType) and kind_of(index.class_name) is IndexKind.ATTACHED


def _vector(record: bytes | None, column_id: int) -> bytes | None:
    return None if record is None else cell_value(record, column_id) or None


class ViewTerms:
    """The terms of a materialized view: its rows' keys without the incarnation, as a table of its own would have them.

    Attributes:
        keys: of the view.
        column: the view's key column that isn't in the base table's key; None if there is none.
    """

    def __init__(self, view: Table, base: Table, base_keys: TableKeys) -> None:
        self.keys = TableKeys(view)
        self._base_keys = base_keys
        self._clustering_columns = len(base.clustering)
        of_base = [column.name for column in (*base.partition_key, *base.clustering)]
        names = [column.name for column in (*view.partition_key, *view.clustering)]
        self._sources = [of_base.index(name) if name in of_base else -1 for name in names]
        self.column = next((base.columns[name] for name in names if name not in of_base), None)
        self.stand_in = self.keys.position([b""] * self.keys.partition_columns)

    def entries(self, position: bytes, suffix: bytes, value: bytes) -> list[bytes]:
        """Return the entry of a base row with this value of ``column``; none if its key is incomplete.

        Writes of a key that is too long for the view are refused, but a row may be older than the view. It then gets an
        entry at ``stand_in``, by which a scan learns that it can't show all rows.
        """
        clustering, end = self._base_keys.clustering_values(suffix, 1)
        if len(clustering) < self._clustering_columns:
            return []
        values, keys, count = (
            self._values(position, clustering, value),
            self.keys,
            self.keys.partition_columns,
        )
        partition = keys.position(values[:count]) if _fits(values[:count]) else self.stand_in
        return [keys.row_key(partition, keys.clustering(values[count:])) + position + suffix[:end]]

    def fits(self, position: bytes, suffix: bytes, value: bytes) -> bool:
        """Whether the partition key that a base row has in the view is short enough."""
        clustering, _ = self._base_keys.clustering_values(suffix, 1)
        is_complete = len(clustering) >= self._clustering_columns
        return not is_complete or _fits(
            self._values(position, clustering, value)[: self.keys.partition_columns]
        )

    def _values(self, position: bytes, clustering: Sequence[bytes], value: bytes) -> list[bytes]:
        given = (*self._base_keys.partition_values(position), *clustering, value)
        return [given[source] for source in self._sources]

    def end(self, entry: bytes) -> int:
        """Where in an entry its term ends."""
        return self.keys.clustering_end(entry, self.keys.position_end(entry) + 1)


def _fits(partition_key: Sequence[bytes]) -> bool:
    """A key of several columns takes three more bytes for each."""
    return sum(map(len, partition_key)) + 3 * len(partition_key) * (len(partition_key) > 1) <= KEY_BYTES_MAX


def _of_cells(cells: list[tuple[int, bytes, Terms]], record: bytes, rest: bytes) -> list[bytes]:
    found = []
    for column_id, prefix, terms in cells:
        value = cell_value(record, column_id)
        if value is not None:
            found += [prefix + term + rest for term in terms(value)]
    return found


def _of_elements(column: Column, index: Index, prefix: bytes) -> Callable[[bytes, bytes], list[bytes]]:
    """Return the function from an element's path and value to the prefixes of its entries."""
    type_ = column.type
    if index.part == "entries":
        key, value = type_.parts
        return lambda path, element: [prefix + key.encode_ordered(path) + value.encode_ordered(element)]
    terms = terms_of(indexed_type(column, index.part), index)
    if index.part == "keys" or isinstance(type_, SetType):
        return lambda path, element: [prefix + term for term in terms(path)]
    assert isinstance(type_, ListType) or index.part == "values"
    return lambda path, element: [prefix + term for term in terms(element)]
