"""Changes of secondary indexes. Each function takes (schema, change) and gives (schema, events); see ``evolution``.

Source: Apache Cassandra 5, ``CreateIndexStatement``, ``DropIndexStatement``, ``IndexMetadata``.
"""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import count

from ourodb.cql.schema.changes import Absent, CreateIndex, DropIndex, Outcome, table_event
from ourodb.cql.schema.index_classes import check_options
from ourodb.cql.schema.keyspaces import existing_keyspace
from ourodb.cql.schema.model import (
    Column,
    ColumnKind,
    Index,
    Keyspace,
    Schema,
    Table,
    frozen_map,
    without_entry,
)
from ourodb.cql.schema.names import find_column
from ourodb.cql.schema.types import holders_of_durations
from ourodb.cql.types import UserType
from ourodb.cql.types.collection import MapType
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.errors import InvalidRequest

_NO_WORD = re.compile(r"\W", re.ASCII)


def target_of(index: Index) -> str:
    """Return the index's target as CQL: ``column`` or ``part(column)``."""
    column = quote_identifier(index.column)
    return column if index.part == "simple" else f"{index.part}({column})"


def create_index(schema: Schema, change: CreateIndex) -> Outcome:
    keyspace = existing_keyspace(schema, change.keyspace)
    table = keyspace.tables.get(change.table)
    if change.table in keyspace.views:
        raise InvalidRequest("Secondary indexes on materialized views aren't supported")
    if table is None:
        raise InvalidRequest(f"Table '{change.table}' doesn't exist")
    if change.index and _holder(keyspace, change.index) is not None:
        if change.if_not_exists:
            return schema, ()
        raise InvalidRequest(f"Index '{change.index}' already exists")
    if table.is_counter:
        raise InvalidRequest("Secondary indexes on counter tables aren't supported")
    column = find_column(table, change.column)
    part = _part(column, change.part)
    _check_target(table, column, part)
    index = Index(
        change.index or _free_name(keyspace, table, column),
        schema.next_incarnation,
        column.name,
        part,
        change.class_name,
        frozen_map(change.options),
    )
    for other in table.indexes.values():
        if replace(other, name=index.name, incarnation=index.incarnation) == index:
            if change.if_not_exists:
                return schema, ()
            raise InvalidRequest(f"Index {index.name} is a duplicate of existing index {other.name}")
    indexed = replace(table, indexes=frozen_map({**table.indexes, index.name: index}))
    check_options(indexed, index)
    grown = replace(schema, next_incarnation=schema.next_incarnation + 1)
    return grown.with_keyspace(keyspace.with_table(indexed)), (table_event("UPDATED", indexed),)


def drop_index(schema: Schema, change: DropIndex) -> Outcome:
    keyspace = schema.keyspaces.get(change.keyspace)
    table = None if keyspace is None else _holder(keyspace, change.index)
    if keyspace is None or table is None:
        raise Absent(f"Index '{change.keyspace}.{change.index}' doesn't exist'")
    altered = replace(table, indexes=without_entry(table.indexes, change.index))
    return schema.with_keyspace(keyspace.with_table(altered)), (table_event("UPDATED", altered),)


def with_new_incarnations(table: Table, next_incarnation: int, truncated_at_us: int = 0) -> tuple[Table, int]:
    """Return the table emptied, with new incarnations for it and its indexes and views, and the next free number.

    Args:
        truncated_at_us: see ``Table``.
    """
    emptied, following = reindexed(table, next_incarnation + 1)
    emptied = replace(emptied, restored_at=0, restored_at_us=table.restored_at_us if truncated_at_us else 0)
    return replace(emptied, incarnation=next_incarnation, truncated_at_us=truncated_at_us), following


def reindexed(table: Table, next_incarnation: int) -> tuple[Table, int]:
    """A table whose indexes and views are to be built anew, and the next free number."""
    numbers = count(next_incarnation)
    indexes = {name: replace(index, incarnation=next(numbers)) for name, index in table.indexes.items()}
    views = {
        name: replace(view, table=replace(view.table, incarnation=next(numbers)))
        for name, view in table.views.items()
    }
    return replace(table, indexes=frozen_map(indexes), views=frozen_map(views)), next(numbers)


def names_of_dependents(table: Table, column: str) -> str:
    """The indexes on a column, for a message."""
    return ", ".join(index.name for index in table.indexes.values() if index.column == column)


def _holder(keyspace: Keyspace, name: str) -> Table | None:
    return next((table for table in keyspace.tables.values() if name in table.indexes), None)


def _free_name(keyspace: Keyspace, table: Table, column: Column) -> str:
    name = _NO_WORD.sub("", f"{table.name}_{column.name}_idx")
    numbered = (f"{name}_{number}" if number else name for number in count())
    return next(each for each in numbered if _holder(keyspace, each) is None)


def _part(column: Column, part: str) -> str:
    """Return the indexed part; a collection's bare name means its values."""
    return "values" if part == "simple" and column.type.is_collection else part


def _check_target(table: Table, column: Column, part: str) -> None:
    type_ = column.type
    name = quote_identifier(column.name)
    if type_.references_duration:
        raise InvalidRequest(f"Secondary indexes are not supported on {holders_of_durations(type_)}")
    if table.compact_storage:
        if column.is_key:
            raise InvalidRequest(
                "Secondary indexes are not supported on PRIMARY KEY columns in COMPACT STORAGE tables"
            )
        if table.clustering:
            raise InvalidRequest(
                "Secondary indexes are not supported on compact value column of COMPACT STORAGE tables"
            )
    if column.kind is ColumnKind.PARTITION_KEY and len(table.partition_key) == 1:
        raise InvalidRequest(f"Cannot create secondary index on the only partition key column {name}")
    is_frozen = type_.is_collection and not type_.is_multicell
    if is_frozen and part != "full":
        raise InvalidRequest(
            f"Cannot create {part}() index on frozen column {name}. Frozen collections are immutable and must be fully"
            f" indexed by using the 'full({name})' modifier"
        )
    if not is_frozen and part == "full":
        raise InvalidRequest("full() indexes can only be created on frozen collections")
    if not type_.is_collection and part != "simple":
        raise InvalidRequest(
            f"Cannot create {part}() index on {name}. Non-collection columns only support simple indexes"
        )
    if part in ("keys", "entries") and not isinstance(type_, MapType):
        raise InvalidRequest(f"Cannot create index on {part} of column {name} with non-map type")
    if isinstance(type_, UserType) and type_.is_multicell:
        raise InvalidRequest(f"Cannot create index on non-frozen UDT column {name}")
