"""Changes of tables. Each function takes (schema, change) and gives (schema, events); see ``evolution``.

Source: Apache Cassandra 5, ``CreateTableStatement``, ``AlterTableStatement``, ``TableMetadata.validate``.
"""

from __future__ import annotations

from dataclasses import replace

from ourodb.base import limits
from ourodb.cql.schema.changes import (
    Absent,
    AddColumns,
    AlterTableOptions,
    ColumnSpec,
    CopyTable,
    CreateTable,
    DropColumns,
    DropTable,
    Outcome,
    RenameColumns,
    TruncateTable,
    table_event,
)
from ourodb.cql.schema.indexes import names_of_dependents, with_new_incarnations
from ourodb.cql.schema.keyspaces import existing_keyspace
from ourodb.cql.schema.model import (
    KEY,
    Column,
    ColumnKind,
    DroppedColumn,
    Keyspace,
    Schema,
    Table,
    arranged_columns,
    frozen_map,
    key_columns,
    without_entry,
)
from ourodb.cql.schema.names import (
    SYSTEM_KEYSPACES,
    check_keyspace_name,
    check_table_name,
    find_column,
    is_system_keyspace,
    qualified,
)
from ourodb.cql.schema.options import altered_options, new_options
from ourodb.cql.schema.types import can_replace, check_nesting, statement_text, without_user_types
from ourodb.cql.schema.views import with_added, with_renamed
from ourodb.cql.types import CqlType, UserType
from ourodb.errors import AlreadyExists, ConfigurationException, InvalidRequest


def create_table(schema: Schema, change: CreateTable) -> Outcome:
    keyspace = existing_keyspace(schema, change.keyspace)
    if change.table in keyspace.tables:
        if change.if_not_exists:
            return schema, ()
        raise AlreadyExists(change.keyspace, change.table)
    if change.table in keyspace.views:
        raise AlreadyExists(change.keyspace, change.table)
    check_room(schema, change)
    table = _built(schema, keyspace, change)
    return _created(schema, keyspace, table, schema.next_incarnation + 1)


def copy_table(schema: Schema, change: CopyTable) -> Outcome:
    keyspace = existing_keyspace(schema, change.keyspace)
    if change.table in keyspace.tables or change.table in keyspace.views:
        if change.if_not_exists:
            return schema, ()
        raise AlreadyExists(change.keyspace, change.table)
    source = schema.table(change.source_keyspace, change.source)
    if source is None:
        raise InvalidRequest(f"Source table '{change.source_keyspace}.{change.source}' doesn't exist")
    if keyspace.name != source.keyspace and any(
        part.references_udt(source.keyspace, name)
        for name in schema.keyspaces[source.keyspace].types
        for part in [column.type for column in source.columns.values()]
    ):
        raise InvalidRequest(
            f"Cannot use CREATE TABLE LIKE across different keyspaces when source table {source.keyspace}.{source.name}"
            " has user types"
        )
    made, following = with_new_incarnations(replace(source, views=frozen_map({})), schema.next_incarnation)
    indexes = {}
    if change.with_indexes:
        for index in made.indexes.values():
            name = index.name.replace(source.name, change.table)
            name = name if name != index.name else f"{change.table}_{index.name}"
            indexes[name] = replace(index, name=name)
    table = replace(
        made,
        keyspace=keyspace.name,
        name=change.table,
        id=change.id,
        options=altered_options(change.properties, source.options),
        dropped=frozen_map({}),
        key_fields=frozen_map({}),
        is_ordered=keyspace.sharding is not None and keyspace.sharding.by == KEY,
        indexes=frozen_map(indexes),
    )
    return _created(schema, keyspace, table, following)


def _created(schema: Schema, keyspace: Keyspace, table: Table, next_incarnation: int) -> Outcome:
    _validate(table)
    wanted = keyspace.sharding.key if keyspace.sharding is not None else ""
    first = table.partition_key[0]
    if wanted and first.type.cql_name != wanted:
        raise InvalidRequest(
            f"Keyspace '{keyspace.name}' is sharded by keys of type {wanted}, so the first partition key column of its"
            f" tables has that type, and not {first.type.cql_name} as {first.name}"
        )
    grown = replace(schema, next_incarnation=next_incarnation)
    return grown.with_keyspace(keyspace.with_table(table)), (table_event("CREATED", table),)


def add_columns(schema: Schema, change: AddColumns) -> Outcome:
    keyspace, table = _existing(schema, change.keyspace, change.table)
    columns = dict(table.columns)
    next_id = table.next_column_id
    for spec in change.columns:
        if spec.name in columns:
            if change.if_not_exists:
                continue
            raise InvalidRequest(f"Column with name '{spec.name}' already exists")
        column = _added(table, spec, keyspace.parse_type(spec.type), next_id)
        columns[spec.name] = column
        next_id += column.id == next_id
    if len(columns) == len(table.columns):
        return schema, ()
    altered = with_added(replace(table, columns=arranged_columns(columns.values()), next_column_id=next_id))
    _check_column_count(altered)
    _validate(altered)
    return _updated(schema, keyspace, altered)


def drop_columns(schema: Schema, change: DropColumns) -> Outcome:
    keyspace, table = _existing(schema, change.keyspace, change.table)
    columns = dict(table.columns)
    dropped = dict(table.dropped)
    for name in change.columns:
        column = table.columns.get(name)
        if column is None:
            if change.if_column_exists:
                continue
            raise InvalidRequest(
                f"Column {name} was not found in table '{qualified(table.keyspace, table.name)}'"
            )
        if column.is_key:
            raise InvalidRequest(f"Cannot drop PRIMARY KEY column {name}")
        if table.views:
            raise InvalidRequest(
                f"Cannot drop column {name} on base table {table.name} with materialized views"
            )
        if indexes := names_of_dependents(table, name):
            raise InvalidRequest(
                f"Cannot drop column {name} because it has dependent secondary indexes ({indexes})"
            )
        if isinstance(column.type, UserType) and column.type.is_multicell:
            raise InvalidRequest(f"Cannot drop non-frozen column {name} of user type {column.type.cql_name}")
        columns.pop(name, None)
        type = without_user_types(column.type)
        dropped[name] = DroppedColumn(
            name, type, column.kind, change.dropped_at, column.id, change.keeps_later
        )
    if len(columns) == len(table.columns):
        return schema, ()
    return _updated(
        schema, keyspace, replace(table, columns=frozen_map(columns), dropped=frozen_map(dropped))
    )


def rename_columns(schema: Schema, change: RenameColumns) -> Outcome:
    keyspace, table = _existing(schema, change.keyspace, change.table)
    shown = qualified(table.keyspace, table.name)
    columns = dict(table.columns)
    for old, new in change.renames:
        # Cassandra refuses a missing column even with IF EXISTS.
        column = find_column(table, old)
        if not column.is_key:
            raise InvalidRequest(f"Cannot rename non PRIMARY KEY column {old}")
        if new in table.columns or new in columns:
            raise InvalidRequest(
                f"Cannot rename column {old} to {new} in table '{shown}'; another column with that name already exists"
            )
        if indexes := names_of_dependents(table, old):
            raise InvalidRequest(
                f"Can't rename column {old} because it has dependent secondary indexes ({indexes})"
            )
        columns.pop(old, None)
        columns[new] = replace(column, name=new)
    altered = with_renamed(replace(table, columns=arranged_columns(columns.values())), dict(change.renames))
    return _updated(schema, keyspace, altered)


def alter_options(schema: Schema, change: AlterTableOptions) -> Outcome:
    keyspace, table = _existing(schema, change.keyspace, change.table)
    options = altered_options(change.properties, table.options)
    if change.memtable is not None:
        options = replace(options, memtable=change.memtable)
    if table.is_counter and options.default_time_to_live > 0:
        raise InvalidRequest("Cannot set default_time_to_live on a table with counters")
    return _updated(schema, keyspace, replace(table, options=options))


def drop_table(schema: Schema, change: DropTable) -> Outcome:
    _check_no_view(
        schema,
        change,
        "Cannot use DROP TABLE on a materialized view. Please use DROP MATERIALIZED VIEW instead.",
    )
    keyspace, table = _existing(schema, change.keyspace, change.table)
    if table.views:
        raise InvalidRequest(
            f"Cannot drop a table when materialized views still depend on it ({keyspace.name})"
        )
    after = schema.with_keyspace(replace(keyspace, tables=without_entry(keyspace.tables, table.name)))
    return after, (table_event("DROPPED", table),)


def truncate_table(schema: Schema, change: TruncateTable) -> Outcome:
    """Give the table a new incarnation. Clients get no event."""
    keyspace = schema.keyspaces.get(change.keyspace)
    if keyspace is None:
        raise InvalidRequest(f"keyspace {change.keyspace} does not exist")
    _check_no_view(
        schema, change, "Cannot TRUNCATE materialized view directly; must truncate base table instead"
    )
    table = keyspace.tables.get(change.table)
    if table is None:
        raise InvalidRequest(f"table {change.table} does not exist")
    if table.virtual:
        raise InvalidRequest(f"Truncation is not supported by table {qualified(table.keyspace, table.name)}")
    at_us = 0 if is_system_keyspace(keyspace.name) else change.at_us
    emptied, following = with_new_incarnations(table, schema.next_incarnation, at_us)
    grown = replace(schema, next_incarnation=following)
    return grown.with_keyspace(keyspace.with_table(emptied)), ()


# --- CREATE TABLE ------------------------------------------------------------------------------------------------


def check_room(schema: Schema, change: CreateTable | CopyTable) -> None:
    """Refuse a new table whose id is taken, or that is one too many."""
    if change.id.int in schema.table_ids:
        other = schema.tables[schema.table_ids.index(change.id.int)]
        raise ConfigurationException(
            f"Table id {change.id} is already that of {qualified(other.keyspace, other.name)}"
        )
    of_system = sum(
        len(schema.keyspaces[name].tables) for name in SYSTEM_KEYSPACES if name in schema.keyspaces
    )
    if len(schema.tables) - of_system >= limits.TABLES_MAX:
        raise InvalidRequest(
            f"Cannot have more than {limits.TABLES_MAX} tables, aborting the creation of table {change.table}"
        )


def _built(schema: Schema, keyspace: Keyspace, change: CreateTable) -> Table:
    options = new_options(change.properties)
    if change.memtable is not None:
        options = replace(options, memtable=change.memtable)
    types = {spec.name: keyspace.parse_type(spec.type) for spec in change.columns}
    statics = [spec.name for spec in change.columns if spec.static]
    for part in types.values():
        check_nesting(part, "Non-frozen UDTs with nested non-frozen collections are not supported")
    _check_primary_key(change, types, statics)
    _check_clustering_order(change)
    if statics and not change.clustering:
        raise InvalidRequest(
            "Static columns are only useful (and thus allowed) if the table has at least one clustering column"
        )
    keys = change.partition_key + change.clustering
    is_counter = any(part.is_counter for part in types.values())
    if is_counter:
        if any(not part.is_counter for name, part in types.items() if name not in keys):
            raise InvalidRequest("Cannot mix counter and non counter columns in the same table")
        if options.default_time_to_live > 0:
            raise InvalidRequest("Cannot set default_time_to_live on a table with counters")
    columns = key_columns(types, change.partition_key, change.clustering, dict(change.clustering_order))
    others = [spec for spec in change.columns if spec.name not in keys]
    columns += [
        Column(
            spec.name,
            types[spec.name],
            ColumnKind.STATIC if spec.static else ColumnKind.REGULAR,
            id=column_id,
        )
        for column_id, spec in enumerate(others, 1)
    ]
    table = Table(
        keyspace=keyspace.name,
        name=change.table,
        id=change.id,
        incarnation=schema.next_incarnation,
        columns=arranged_columns(columns),
        options=options,
        next_column_id=len(others) + 1,
        is_counter=is_counter,
        compact_storage=change.compact_storage,
        is_ordered=keyspace.sharding is not None and keyspace.sharding.by == KEY,
    )
    _check_column_count(table)
    return table


def _check_primary_key(change: CreateTable, types: dict[str, CqlType], statics: list[str]) -> None:
    seen: list[str] = []
    for name in change.partition_key + change.clustering:
        part = types.get(name)
        if part is None:
            raise InvalidRequest(
                f"Unknown column '{name}' referenced in PRIMARY KEY for table '{change.table}'"
            )
        if name in seen:
            raise InvalidRequest(
                f"Duplicate column '{name}' in PRIMARY KEY clause for table '{change.table}'"
            )
        seen.append(name)
        if part.is_multicell:
            kind = "collection" if part.is_collection else "user-defined"
            shown = part.cql_name if part.is_collection else f'"{statement_text(part)}"'
            raise InvalidRequest(f"Invalid non-frozen {kind} type {shown} for PRIMARY KEY column '{name}'")
        if part.is_counter:
            raise InvalidRequest(f"counter type is not supported for PRIMARY KEY column '{name}'")
        if part.references_duration:
            raise InvalidRequest(f"duration type is not supported for PRIMARY KEY column '{name}'")
        if name in statics:
            raise InvalidRequest(f"Static column '{name}' cannot be part of the PRIMARY KEY")


def _check_clustering_order(change: CreateTable) -> None:
    ordered = [name for name, _ in change.clustering_order]
    strangers = [name for name in ordered if name not in change.clustering]
    if strangers:
        raise InvalidRequest(
            "Only clustering key columns can be defined in CLUSTERING ORDER directive: "
            f"[{', '.join(strangers)}] are not clustering columns"
        )
    for name, expected in zip(ordered, change.clustering, strict=False):
        if name == expected:
            continue
        if expected in ordered:
            raise InvalidRequest(
                "The order of columns in the CLUSTERING ORDER directive must match that of the clustering columns "
                f"({expected} must appear before {name})"
            )
        raise InvalidRequest(f"Missing CLUSTERING ORDER for column {expected}")


# --- shared ------------------------------------------------------------------------------------------------------


def _check_no_view(schema: Schema, change: DropTable | TruncateTable, message: str) -> None:
    keyspace = schema.keyspaces.get(change.keyspace)
    if keyspace is not None and change.table in keyspace.views:
        raise InvalidRequest(message)


def _existing(schema: Schema, keyspace: str, name: str) -> tuple[Keyspace, Table]:
    holder = schema.keyspaces.get(keyspace)
    table = holder.tables.get(name) if holder is not None else None
    if holder is not None and table is not None:
        return holder, table
    raise Absent(f"Table '{keyspace}.{name}' doesn't exist")


def _added(table: Table, spec: ColumnSpec, part: CqlType, column_id: int) -> Column:
    if spec.static and not table.clustering:
        raise InvalidRequest(
            "Static columns are only useful (and thus allowed) if the table has at least one clustering column"
        )
    check_nesting(
        part, f"Non-frozen UDTs with nested non-frozen collections are not supported for column {spec.name}"
    )
    kind = ColumnKind.STATIC if spec.static else ColumnKind.REGULAR
    dropped = table.dropped.get(spec.name)
    if dropped is not None:
        if not can_replace(part, dropped.type):
            raise InvalidRequest(
                f"Cannot add a column '{spec.name}' of type {part.cql_name}, incompatible with previously dropped "
                f"column '{spec.name}' of type {dropped.type.cql_name}"
            )
        if dropped.kind is not kind:
            raise InvalidRequest(
                f"Cannot re-add previously dropped column '{spec.name}' of kind {kind.name}, incompatible with "
                f"previous kind {dropped.kind.name}"
            )
        if table.is_counter:
            raise InvalidRequest(f"Cannot re-add previously dropped counter column {spec.name}")
        # Keys of elements are made of their types; all other values can be read as they are.
        if dropped.keeps_later and dropped.id and (part == dropped.type or not part.is_multicell):
            column_id = dropped.id
    return Column(spec.name, part, kind, id=column_id)


def _check_column_count(table: Table) -> None:
    if len(table.columns) > limits.COLUMNS_PER_TABLE_MAX:
        raise InvalidRequest(
            f"Tables cannot have more than {limits.COLUMNS_PER_TABLE_MAX} columns, but {len(table.columns)} provided "
            f"for table {table.name}"
        )
    if table.next_column_id > limits.COLUMN_IDS_PER_TABLE_MAX:
        raise InvalidRequest(
            f"Table {table.name} has had {limits.COLUMN_IDS_PER_TABLE_MAX} columns, dropped ones included, and can't "
            "be given more"
        )


def _validate(table: Table) -> None:
    check_keyspace_name(table.keyspace, ConfigurationException)
    check_table_name(table.keyspace, table.name)
    for column in table.statics + table.regulars:
        if column.type.is_counter != table.is_counter:
            have, want = ("non counter", "counter") if table.is_counter else ("counter", "non counter")
            raise ConfigurationException(
                f'{table.keyspace}.{table.name}: Cannot have a {have} column ("{column.name}") in a {want} table'
            )


def _updated(schema: Schema, keyspace: Keyspace, table: Table) -> Outcome:
    if table == keyspace.tables[table.name]:
        return schema, ()
    return schema.with_keyspace(keyspace.with_table(table)), (table_event("UPDATED", table),)
