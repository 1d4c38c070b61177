"""Checks whether a snapshot's rows fit another keyspace, whose tables are matched by name.

An operator may have created these tables, or the restore itself, from the old tables' statements (``missing_from``).
Unlike tables that are restored as they were (``cql.schema.definitions``), they have their own table and column ids, so
``backup.merge.row_adapter`` converts the rows.
"""

from __future__ import annotations

from collections.abc import Iterator

from ourodb.cql.schema import cql_text
from ourodb.cql.schema.model import Column, Keyspace, Table
from ourodb.cql.schema.names import qualified
from ourodb.cql.schema.types import in_dependency_order
from ourodb.errors import InvalidRequest


def missing_from(present: Keyspace | None, restored: Keyspace) -> Iterator[str]:
    """Yield, in order, the statements that create the missing parts of a keyspace.

    Args:
        present: the existing keyspace; None if there is none.
        restored: the snapshot's keyspace, under its new name.
    """
    if present is None:
        yield cql_text.create_keyspace(restored)
    for user_type in in_dependency_order(restored.types):
        if present is None or user_type.name not in present.types:
            yield cql_text.create_type(user_type)
    for signature, function in sorted(restored.functions.items()):
        if present is None or signature not in present.functions:
            yield cql_text.create_function(restored.name, function)
    for signature, aggregate in sorted(restored.aggregates.items()):
        if present is None or signature not in present.aggregates:
            yield cql_text.create_aggregate(restored.name, aggregate)
    for name, table in sorted(restored.tables.items()):
        if present is None or name not in present.tables:
            yield cql_text.create_table(table, virtual=False, internals=False)
            yield from (cql_text.create_index(table, index) for index in table.indexes.values())
            yield from (cql_text.create_view(view) for view in table.views.values())


def check_fits(present: Keyspace, restored: Keyspace) -> None:
    """Raise InvalidRequest, with the reason, if a table's rows don't fit the existing table of that name."""
    for name, user_type in restored.types.items():
        there = present.types[name]
        fields = [
            (field, part.cql_name) for field, part in zip(there.field_names, there.components, strict=True)
        ]
        for field, part in zip(user_type.field_names, user_type.components, strict=True):
            if not fields or fields.pop(0) != (field, part.cql_name):
                raise InvalidRequest(
                    f"the user type {qualified(present.name, name)} isn't that of the snapshot, whose fields are"
                    f" {', '.join(user_type.field_names)}; restore into another keyspace"
                )
    for name, table in restored.tables.items():
        _check_table(present.tables[name], table, qualified(present.name, name))


def dropped_columns(present: Keyspace, restored: Keyspace, *, by_names: bool) -> Iterator[str]:
    """Yield a warning for each restored column that the existing table has dropped."""
    for name, table in restored.tables.items():
        for column in table.by_id.values():
            there = present.tables[name]
            if not (column.name in there.columns if by_names else column.id in there.by_id):
                yield f"the column {column.name} is left out: {qualified(present.name, name)} has dropped it"


def _check_table(there: Table, table: Table, shown: str) -> None:
    if _primary_key(there) != _primary_key(table) or there.is_counter != table.is_counter:
        raise InvalidRequest(
            f"the table {shown} has another primary key than that of the snapshot, or only one of them has counters;"
            " drop it, and the restore makes it as it was"
        )
    for column in table.by_id.values():
        current = there.columns.get(column.name)
        if current is None and column.name in there.dropped:
            continue
        if current is None:
            raise InvalidRequest(
                f"the table {shown} has no column {column.name}, which that of the snapshot has; add it first, as"
                f" {column.type.cql_name}"
            )
        if _meaning(current) != _meaning(column):
            raise InvalidRequest(
                f"the column {column.name} of the table {shown} is {current.type.cql_name}, and"
                f" {column.type.cql_name} in the snapshot, or only one of them is static"
            )


def _primary_key(table: Table) -> object:
    columns = (*table.partition_key, *table.clustering)
    return [(column.name, column.kind, column.type.cql_name, column.descending) for column in columns]


def _meaning(column: Column) -> object:
    return column.kind, column.type.cql_name
