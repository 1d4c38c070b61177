"""Changes of materialized views. Each function takes (schema, change) and gives (schema, events); see ``evolution``.

Source: Apache Cassandra 5, ``CreateViewStatement``, ``AlterViewStatement``, ``DropViewStatement``.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final

from ourodb.cql.schema.changes import Absent, AlterView, CreateView, DropView, Outcome, table_event
from ourodb.cql.schema.keyspaces import existing_keyspace
from ourodb.cql.schema.model import (
    ColumnKind,
    Keyspace,
    Schema,
    Table,
    View,
    arranged_columns,
    frozen_map,
    key_columns,
    without_entry,
)
from ourodb.cql.schema.names import check_table_name, find_column
from ourodb.cql.schema.options import altered_options, new_options
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.parser import parse
from ourodb.errors import AlreadyExists, InvalidRequest

NO_TTL: Final = (
    "Cannot set default_time_to_live for a materialized view. Data in a materialized view always expire at the same "
    "time than the corresponding data in the parent table."
)
NO_TTL_LATER: Final = (
    "Forbidden default_time_to_live detected for a materialized view. Data in a materialized view always expire at the "
    "same time than the corresponding data in the parent table. default_time_to_live must be set to zero, see "
    "CASSANDRA-12868 for more information"
)


def conditions_of(where: str) -> tuple[ast.WhereItem, ...]:
    """Parse a view's WHERE clause into its conditions."""
    if not where:
        return ()
    statement = parse(f"SELECT * FROM base WHERE {where}")
    assert isinstance(statement, ast.Select)
    return tuple(statement.where)


def columns_in(item: ast.WhereItem) -> tuple[str, ...]:
    """The names of the columns that a condition is about."""
    match getattr(item, "target", None):
        case ast.ColumnRef(name) | ast.ElementRef(name):
            return (name,)
        case ast.TupleRef(names):
            return names
        case _:
            return ()


def create_view(schema: Schema, change: CreateView) -> Outcome:
    keyspace = existing_keyspace(schema, change.keyspace)
    base = keyspace.tables.get(change.base)
    if base is None:
        raise InvalidRequest(f"Base table '{change.base}' doesn't exist")
    if change.view in keyspace.tables:
        raise InvalidRequest(
            f"Cannot create materialized view '{change.view}' - a table with the same name already exists"
        )
    if change.view in keyspace.views:
        if change.if_not_exists:
            return schema, ()
        raise AlreadyExists(change.keyspace, change.view)
    if base.is_counter:
        raise InvalidRequest("Materialized views are not supported on counter tables")
    selected = _selected(base, change)
    _check_primary_key(base, change, selected)
    _check_where(base, change)
    options = new_options(change.properties)
    if options.default_time_to_live:
        raise InvalidRequest(NO_TTL)
    check_table_name(keyspace.name, change.view)
    types = {name: column.type for name, column in base.columns.items()}
    keys = key_columns(types, change.partition_key, change.clustering, dict(change.clustering_order))
    named = {column.name for column in keys}
    others = [column for name, column in base.columns.items() if name in selected and name not in named]
    table = Table(
        keyspace=keyspace.name,
        name=change.view,
        id=change.id,
        incarnation=schema.next_incarnation,
        columns=arranged_columns([*keys, *others]),
        options=options,
        view_of=base.name,
    )
    view = View(table, change.where, not change.columns)
    grown = replace(schema, next_incarnation=schema.next_incarnation + 1)
    return _with_view(grown, keyspace, base, view), (table_event("CREATED", table),)


def alter_view(schema: Schema, change: AlterView) -> Outcome:
    keyspace, base, view = _existing(schema, change.keyspace, change.view)
    options = altered_options(change.properties, view.table.options)
    if options.default_time_to_live:
        raise InvalidRequest(NO_TTL_LATER)
    if options == view.table.options:
        return schema, ()
    table = replace(view.table, options=options)
    return _with_view(schema, keyspace, base, replace(view, table=table)), (table_event("UPDATED", table),)


def drop_view(schema: Schema, change: DropView) -> Outcome:
    keyspace, base, view = _existing(schema, change.keyspace, change.view)
    left = without_entry(base.views, change.view)
    after = schema.with_keyspace(keyspace.with_table(replace(base, views=left)))
    return after, (table_event("DROPPED", view.table),)


def with_added(base: Table) -> Table:
    """Add a table's new columns to those of its views that select all columns."""
    return _with_views(base, {name: _with_all(base, view) for name, view in base.views.items()})


def with_renamed(base: Table, renames: Mapping[str, str]) -> Table:
    """Apply the renaming of a table's key columns, from old to new, to its views."""
    return _with_views(base, {name: _renamed(view, renames) for name, view in base.views.items()})


def _with_views(base: Table, views: dict[str, View]) -> Table:
    return replace(base, views=frozen_map(views)) if views else base


def _with_all(base: Table, view: View) -> View:
    if not view.has_all:
        return view
    missing = [column for name, column in base.columns.items() if name not in view.table.columns]
    if any(column.kind is ColumnKind.STATIC for column in missing):
        raise InvalidRequest(
            f"Cannot add a static column to base table {base.name} with materialized view {view.table.name}"
        )
    if not missing:
        return view
    return replace(
        view, table=replace(view.table, columns=arranged_columns([*view.table.columns.values(), *missing]))
    )


def _renamed(view: View, renames: Mapping[str, str]) -> View:
    columns = [replace(column, name=renames.get(name, name)) for name, column in view.table.columns.items()]
    items = []
    for item in conditions_of(view.where):
        target = getattr(item, "target", None)
        if isinstance(target, ast.ColumnRef):
            item.target = ast.ColumnRef(renames.get(target.name, target.name))  # type: ignore[union-attr]
        elif isinstance(target, ast.TupleRef):
            target.columns = tuple([renames.get(name, name) for name in target.columns])
        items.append(str(item))
    return replace(
        view, table=replace(view.table, columns=arranged_columns(columns)), where=" AND ".join(items)
    )


def _selected(base: Table, change: CreateView) -> list[str]:
    selected = [find_column(base, name).name for name in change.columns or base.columns]
    for name in selected:
        if base.columns[name].kind is ColumnKind.STATIC:
            raise InvalidRequest(
                f"Cannot include static column '{name}' in materialized view '{change.view}'"
            )
    return selected


def _check_primary_key(base: Table, change: CreateView, selected: Iterable[str]) -> None:
    keys: list[str] = []
    for name in (*change.partition_key, *change.clustering):
        column = base.columns.get(name)
        if column is None or name not in selected:
            raise InvalidRequest(
                f"Unknown column '{name}' referenced in PRIMARY KEY for materialized view '{change.view}'"
            )
        if name in keys:
            raise InvalidRequest(
                f"Duplicate column '{name}' in PRIMARY KEY clause for materialized view '{change.view}'"
            )
        keys.append(name)
        type_ = column.type
        if type_.is_multicell:
            kind = "collection" if type_.is_collection else "user-defined"
            raise InvalidRequest(
                f"Invalid non-frozen {kind} type '{type_.class_name}' for PRIMARY KEY column '{name}'"
            )
        if type_.references_duration:
            raise InvalidRequest(f"duration type is not supported for PRIMARY KEY column '{name}'")
    ordered = tuple(name for name, _ in change.clustering_order)
    if ordered and ordered != change.clustering:
        raise InvalidRequest(
            "Clustering key columns must exactly match columns in CLUSTERING ORDER BY directive"
        )
    of_base = [column.name for column in (*base.partition_key, *base.clustering)]
    missing = [name for name in of_base if name not in keys]
    if missing:
        raise InvalidRequest(
            f"Cannot create materialized view '{change.view}' without primary key columns {', '.join(missing)} from "
            f"base table '{base.name}'"
        )
    others = [name for name in keys if name not in of_base]
    if len(others) > 1:
        raise InvalidRequest(
            "Cannot include more than one non-primary key column in materialized view primary key "
            f"(got {', '.join(others)})"
        )


def _check_where(base: Table, change: CreateView) -> None:
    restricted: list[str] = []
    illegal: list[str] = []
    for item in conditions_of(change.where):
        target = getattr(item, "target", None)
        columns = target.columns if isinstance(target, ast.TupleRef) else (getattr(target, "name", ""),)
        restricted += columns
        for name in columns:
            column = base.columns.get(name)
            is_regular = column is not None and column.kind is ColumnKind.REGULAR
            if is_regular and not isinstance(item, ast.NotNullRelation):
                illegal.append(name)
    free = [name for name in (*change.partition_key, *change.clustering) if name not in restricted]
    if free:
        raise InvalidRequest(
            f"Primary key columns {', '.join(free)} must be restricted with 'IS NOT NULL' or otherwise"
        )
    if illegal:
        raise InvalidRequest(
            "Non-primary key columns can only be restricted with 'IS NOT NULL' "
            f"(got: {','.join(dict.fromkeys(illegal))} restricted illegally)"
        )


def _with_view(schema: Schema, keyspace: Keyspace, base: Table, view: View) -> Schema:
    views = frozen_map({**base.views, view.table.name: view})
    return schema.with_keyspace(keyspace.with_table(replace(base, views=views)))


def _existing(schema: Schema, keyspace: str, name: str) -> tuple[Keyspace, Table, View]:
    holder = schema.keyspaces.get(keyspace)
    view = None if holder is None else holder.views.get(name)
    if holder is not None and view is not None:
        return holder, holder.tables[view.table.view_of], view
    raise Absent(f"Materialized view '{keyspace}.{name}' doesn't exist")
