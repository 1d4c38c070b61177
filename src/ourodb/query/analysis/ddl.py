"""Checks statements that change the schema, and turns each into a change.

There are two steps. First this module resolves the statement (current keyspace, types, data centres, a new table's id,
the time of a DROP) into a change, which is plain data. Then it applies the change to the current schema as a dry run,
which checks everything that depends on the schema. The metadata log applies it again once it is committed.

Source: Apache Cassandra 5, the classes in ``cql3.statements.schema``, and ``ClientState``.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from uuid import UUID

from ourodb.base.ports import Clock, Random
from ourodb.cql.schema import changes
from ourodb.cql.schema.changes import Change
from ourodb.cql.schema.evolution import apply
from ourodb.cql.schema.index_classes import check_new_options
from ourodb.cql.schema.model import Schema
from ourodb.cql.schema.names import (
    REPLICATED_KEYSPACES,
    check_keyspace_name,
    check_open,
    is_local_keyspace,
    meant_keyspace,
)
from ourodb.cql.schema.options import new_options, with_present_names
from ourodb.cql.schema.properties import Properties, check_known, map_of, text_of
from ourodb.cql.schema.tables import check_room
from ourodb.cql.schema.type_names import is_plain, resolve_type, types_of
from ourodb.cql.schema.user_types import check_no_function_uses
from ourodb.cql.syntax import ast
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.timeuuid import timeuuid
from ourodb.errors import ConfigurationException, InvalidRequest, NotSupported, Unauthorized
from ourodb.query.analysis.ddl_functions import create_aggregate, create_function
from ourodb.query.analysis.ddl_keyspaces import alter_keyspace, create_keyspace
from ourodb.query.analysis.restrictions.views import check_new_view


@dataclass(frozen=True, slots=True)
class CheckedChange:
    """A statement that fits the schema it was checked against.

    Attributes:
        change: what to append to the metadata log; None when there is nothing to do (the result is void).
        warnings: for the client.
    """

    change: Change | None
    warnings: tuple[str, ...] = ()


def analyse_ddl(
    statement: ast.DdlStatement,
    schema: Schema,
    keyspace: str | None,
    datacenters: Mapping[str, int],
    clock: Clock,
    random: Random,
) -> CheckedChange:
    """Check a statement against the schema.

    Args:
        keyspace: the one in use, or None.
        datacenters: number of nodes in each DC of the cluster, in order of name.
    Raises:
        RequestError: with Cassandra's class and text.
    """
    warnings: list[str] = []
    change: Change | None
    match statement:
        case ast.CreateKeyspace():
            check_open(statement.name)
            change, warnings = create_keyspace(statement, schema, datacenters)
        case ast.AlterKeyspace():
            _authorize_keyspace(statement.name, "ALTER")
            change, warnings = alter_keyspace(statement, schema, datacenters)
        case ast.DropKeyspace():
            check_open(statement.name)
            _authorize_keyspace(statement.name, "DROP")
            change = changes.DropKeyspace(statement.name, statement.if_exists)
        case ast.CreateTable():
            change = _create_table(statement, schema, keyspace, clock, random)
        case ast.CreateTableLike():
            change = _create_table_like(statement, schema, keyspace, clock, random)
        case ast.CreateTrigger():
            _authorized_table(statement.table, keyspace, "ALTER")
            raise InvalidRequest(f"Trigger class '{statement.trigger_class}' couldn't be loaded")
        case ast.AlterTable():
            change = _alter_table(statement, schema, keyspace, clock)
        case ast.DropTable(table, if_exists):
            holder = _authorized_table(table, keyspace, "DROP")
            change = changes.DropTable(holder, table.name, if_exists)
        case ast.CreateIndex():
            change = _create_index(statement, schema, keyspace)
        case ast.DropIndex(index, if_exists):
            change = changes.DropIndex(_authorized_in(index, keyspace, "DROP"), index.name, if_exists)
        case ast.CreateView():
            change = _create_view(statement, schema, keyspace, clock, random)
        case ast.AlterView(view, properties, if_exists):
            holder = _authorized_in(view, keyspace, "ALTER")
            change = changes.AlterView(holder, view.name, dict(_checked(properties)), if_exists)
        case ast.DropView(view, if_exists):
            change = changes.DropView(_authorized_in(view, keyspace, "DROP"), view.name, if_exists)
        case ast.CreateFunction():
            change = create_function(statement, schema, meant_keyspace(statement.name.keyspace, keyspace))
        case ast.CreateAggregate():
            change = create_aggregate(statement, schema, meant_keyspace(statement.name.keyspace, keyspace))
        case ast.DropFunction(name, arguments, if_exists) | ast.DropAggregate(name, arguments, if_exists):
            holder = _authorized_in(name, keyspace, "DROP")
            types = None if arguments is None else types_of(arguments, holder, schema)
            drop = changes.DropFunction if isinstance(statement, ast.DropFunction) else changes.DropAggregate
            change = drop(holder, name.name, types, if_exists)
        case ast.CreateType():
            change = _create_type(statement, schema, keyspace)
        case ast.AlterType():
            change = _alter_type(statement, schema, keyspace)
        case ast.DropType(name, if_exists):
            holder = _authorized_in(name, keyspace, "DROP")
            change = changes.DropType(holder, name.name, if_exists)
        case ast.Truncate(table):
            change = changes.TruncateTable(meant_keyspace(table.keyspace, keyspace), table.name)
        case ast.DropTrigger(trigger, table, if_exists):
            holder = _authorized_in(table, keyspace, "DROP")
            if not if_exists:
                raise InvalidRequest(f"Trigger '{trigger}' on '{holder}.{table.name}' doesn't exist")
            change = None
    # Asking for the current replication cancels a pending change to another one.
    says_copies = isinstance(change, changes.AlterKeyspace) and change.replication is not None
    if change is None or (apply(schema, change)[0] is schema and not says_copies):
        return CheckedChange(None, tuple(warnings))
    # The metadata log can't check these: each start replays its entries, and older ones didn't pass these checks.
    if isinstance(change, changes.CopyTable):
        check_room(schema, change)
    elif isinstance(change, changes.DropType):
        check_no_function_uses(schema, change)
    return CheckedChange(change, tuple(warnings))


# --- tables --------------------------------------------------------------------------------------------------------


def _create_table(
    statement: ast.CreateTable, schema: Schema, in_use: str | None, clock: Clock, random: Random
) -> Change:
    table = statement.table
    written = table.name if table.keyspace is None else f"{table.keyspace}.{table.name}"
    _check_written(statement, written)
    keyspace = meant_keyspace(table.keyspace, in_use)
    if not statement.primary_keys:
        raise InvalidRequest(f"No PRIMARY KEY specifed for table '{written}' (exactly one required)")
    _authorize_in(keyspace, "CREATE")
    given = _checked(statement.properties)
    check_keyspace_name(keyspace, InvalidRequest)
    holder = schema.keyspaces.get(keyspace)
    for column in statement.columns:
        _check_column(column)
    columns: tuple[changes.ColumnSpec, ...] = ()
    if holder is not None and (table.name not in holder.tables):
        # Resolved in the order of their names, as Cassandra does: of several errors it tells the first.
        types = {
            column.name: resolve_type(column.type, keyspace, schema)
            for column in sorted(statement.columns, key=lambda column: column.name.encode())
        }
        columns = tuple(
            changes.ColumnSpec(column.name, types[column.name].cql_name, column.static)
            for column in statement.columns
        )
    [primary_key] = statement.primary_keys
    if statement.compact_storage and columns:
        _check_compact(statement, primary_key, types)
    return changes.CreateTable(
        keyspace=keyspace,
        table=table.name,
        id=_table_id(statement.properties, clock, random),
        columns=columns,
        partition_key=primary_key.partition_key,
        clustering=primary_key.clustering,
        clustering_order=statement.clustering_order,
        properties={name: value for name, value in given.items() if name != "id"},
        if_not_exists=statement.if_not_exists,
        compact_storage=statement.compact_storage,
    )


def _create_table_like(
    statement: ast.CreateTableLike, schema: Schema, in_use: str | None, clock: Clock, random: Random
) -> Change:
    """Source: Apache Cassandra 6, ``CopyTableStatement``."""
    keyspace = _authorized_in(statement.table, in_use, "CREATE")
    holder = meant_keyspace(statement.source.keyspace, in_use)
    source = schema.table(holder, statement.source.name)
    if source is None:
        raise InvalidRequest(f"Source table '{holder}.{statement.source.name}' doesn't exist")
    if source.view_of or source.virtual:
        raise InvalidRequest(f"Cannot copy {holder}.{source.name}: it isn't a table of its own")
    given = _checked(statement.properties)
    return changes.CopyTable(
        keyspace=keyspace,
        table=statement.table.name,
        source_keyspace=holder,
        source=source.name,
        id=_table_id(statement.properties, clock, random),
        with_indexes=statement.with_indexes,
        properties={name: value for name, value in given.items() if name != "id"},
        if_not_exists=statement.if_not_exists,
    )


def _checked(properties: Properties) -> Properties:
    """A table's options by their present names; raises as ``new_options``."""
    given = with_present_names(properties)
    new_options(given)
    return given


def _check_compact(
    statement: ast.CreateTable, primary_key: ast.PrimaryKey, types: Mapping[str, CqlType]
) -> None:
    """Refuse what COMPACT STORAGE doesn't allow."""
    if any(column.static for column in statement.columns):
        raise InvalidRequest("Static columns are not supported in COMPACT STORAGE tables")
    if any(type.is_multicell for type in types.values()):
        raise InvalidRequest("Non-frozen collections and UDTs are not supported with COMPACT STORAGE")
    keys = primary_key.partition_key + primary_key.clustering
    others = sorted(name for name in types if name not in keys)
    if not others and not primary_key.clustering:
        raise InvalidRequest("No definition found that is not part of the PRIMARY KEY")
    if len(others) > 1 and primary_key.clustering:
        raise InvalidRequest(
            "COMPACT STORAGE with composite PRIMARY KEY allows no more than one column not part of the PRIMARY KEY "
            f"(got: {', '.join(others)})"
        )


def _check_written(statement: ast.CreateTable, written: str) -> None:
    """Raise the errors that Cassandra raises while it parses a CREATE TABLE."""
    if (name := _repeated(column.name for column in statement.columns)) is not None:
        raise InvalidRequest(f"Duplicate column '{name}' declaration for table '{written}'")
    if len(statement.primary_keys) > 1:
        raise InvalidRequest(f"Multiple PRIMARY KEY specified for table '{written}' (exactly one required)")
    if (name := _repeated(name for name, _ in statement.clustering_order)) is not None:
        raise InvalidRequest(f"Duplicate column '{name}' in CLUSTERING ORDER BY clause for table '{written}'")


def _repeated(names: Iterable[str]) -> str | None:
    """The first name that comes a second time."""
    seen = set()
    for name in names:
        if name in seen:
            return name
        seen.add(name)
    return None


def _check_column(column: ast.ColumnDefinition) -> None:
    if column.is_masked:
        raise NotSupported("MASKED WITH")
    if column.is_checked:
        raise NotSupported("CHECK")


def _table_id(properties: Properties, clock: Clock, random: Random) -> UUID:
    text = text_of(properties, "id")
    if text is None:
        sequence = int.from_bytes(random.bytes(2), "big")
        node = int.from_bytes(random.bytes(6), "big") | 1 << 40
        return UUID(bytes=timeuuid(clock.wall_us() * 10, sequence, node))
    try:
        return UUID(text)
    except ValueError:
        raise ConfigurationException("Invalid table id") from None


def _alter_table(
    statement: ast.AlterTable, schema: Schema, in_use: str | None, clock: Clock
) -> Change | None:
    table, if_exists = statement.table, statement.if_exists
    keyspace = _authorized_table(table, in_use, "ALTER")
    where = (keyspace, table.name)
    altered = schema.table(*where)
    if altered is not None and altered.view_of:
        raise InvalidRequest(
            "Cannot use ALTER TABLE on a materialized view; use ALTER MATERIALIZED VIEW instead"
        )
    if altered is None and if_exists:
        return None
    if altered is None:
        raise InvalidRequest(f"Table '{keyspace}.{table.name}' doesn't exist")
    match statement.alteration:
        case ast.AddColumns(columns, if_not_exists):
            if altered.compact_storage:
                # Only here: the metadata log may have older entries that did add such a column.
                raise InvalidRequest("Cannot add new column to a COMPACT STORAGE table")
            for column in columns:
                _check_column(column)
            specs = tuple(
                changes.ColumnSpec(
                    column.name, resolve_type(column.type, keyspace, schema).cql_name, column.static
                )
                for column in columns
            )
            return changes.AddColumns(*where, specs, if_exists, if_not_exists)
        case ast.DropColumns(names, if_column_exists, timestamp):
            if altered.compact_storage and altered.clustering:
                raise InvalidRequest(
                    "Cannot drop the value of a COMPACT STORAGE table with clustering columns"
                )
            dropped_at = clock.wall_us() if timestamp is None else timestamp
            return changes.DropColumns(
                *where, names, dropped_at, if_exists, if_column_exists, keeps_later=timestamp is not None
            )
        case ast.RenameColumns(renames):
            return changes.RenameColumns(*where, renames, if_exists)
        case ast.SetTableProperties(properties):
            return changes.AlterTableOptions(*where, dict(_checked(properties)), if_exists)
        case ast.Unsupported.TYPE:
            raise InvalidRequest("Altering column types is no longer supported")
        case ast.Unsupported.MASKED | ast.Unsupported.CHECK:
            raise NotSupported(statement.alteration.value)
        case ast.Unsupported.DROP_MASKED:
            return None
        case ast.Unsupported.DROP_COMPACT_STORAGE:
            raise InvalidRequest("DROP COMPACT STORAGE is disabled. Enable in cassandra.yaml to use.")


# --- indexes -------------------------------------------------------------------------------------------------------


def _create_index(statement: ast.CreateIndex, schema: Schema, in_use: str | None) -> Change:
    """Source: ``CreateIndexStatement``, ``IndexAttributes``."""
    class_name = statement.custom_class or ""
    options = map_of(statement.properties, "options") or {}
    check_known(statement.properties, ("options",))
    if options and not (statement.custom or class_name):
        raise InvalidRequest("Cannot specify options for a non-CUSTOM index")
    if statement.custom and not class_name:
        raise ConfigurationException("Unable to find custom indexer class 'legacy_local_table'")
    for name in ("class_name", "target"):
        if name in options:
            raise InvalidRequest(f"Cannot specify {name} as a CUSTOM option")
    if class_name.lower() == "legacy_local_table":
        class_name = ""
    keyspace = _authorized_in(statement.table, in_use, "ALTER")
    if not statement.targets:
        raise InvalidRequest("Only CUSTOM indexes can be created without specifying a target column")
    if len(statement.targets) > 1:
        if not class_name:
            raise InvalidRequest("Only CUSTOM indexes support multiple columns")
        columns = ", ".join(target.column for target in statement.targets)
        raise InvalidRequest(f"A storage-attached index cannot be created over multiple columns: {columns}")
    (target,) = statement.targets
    holder = schema.keyspaces.get(keyspace)
    table = None if holder is None else holder.tables.get(statement.table.name)
    if table is not None and target.column in table.columns:
        check_new_options(class_name, table.columns[target.column], options)
    return changes.CreateIndex(
        keyspace=keyspace,
        table=statement.table.name,
        index=statement.name or "",
        column=target.column,
        part=target.kind.value,
        class_name=class_name,
        options={name: str(value) for name, value in options.items()},
        if_not_exists=statement.if_not_exists,
    )


# --- materialized views --------------------------------------------------------------------------------------------


def _create_view(
    statement: ast.CreateView, schema: Schema, in_use: str | None, clock: Clock, random: Random
) -> Change:
    """Source: ``CreateViewStatement``."""
    if statement.has_markers:
        raise InvalidRequest("Bind variables are not allowed in CREATE MATERIALIZED VIEW statements")
    columns = []
    for selector in statement.selectors:
        if selector.alias is not None:
            raise InvalidRequest(f"Cannot use aliases when defining a materialized view (got {selector})")
        if not isinstance(selector.expression, ast.ColumnRef):
            raise InvalidRequest(
                f"Can only select columns by name when defining a materialized view (got {selector})"
            )
        columns.append(selector.expression.name)
    keyspace = _authorized_in(statement.view, in_use, "CREATE")
    if statement.base.keyspace not in (None, keyspace):
        raise InvalidRequest("Cannot create a materialized view on a table in a separate keyspace")
    if any(isinstance(getattr(item, "target", None), ast.TokenRef) for item in statement.where):
        raise InvalidRequest("Cannot use token relation when defining a materialized view")
    given = with_present_names(statement.properties)
    change = changes.CreateView(
        keyspace=keyspace,
        view=statement.view.name,
        base=statement.base.name,
        id=_table_id(statement.properties, clock, random),
        columns=tuple(columns),
        where=" AND ".join(map(str, statement.where)),
        partition_key=statement.primary_key.partition_key,
        clustering=statement.primary_key.clustering,
        clustering_order=_order_of_view(statement, schema, keyspace),
        properties={name: value for name, value in given.items() if name != "id"},
        if_not_exists=statement.if_not_exists,
    )
    after, _ = apply(schema, change)
    view = after.keyspaces[keyspace].views.get(statement.view.name)
    if view is not None and after is not schema:
        check_new_view(after, view)
    return change


def _order_of_view(statement: ast.CreateView, schema: Schema, keyspace: str) -> tuple[tuple[str, bool], ...]:
    """(column, ascending) of each clustering column; where nothing is said, as the table has them."""
    holder = schema.keyspaces.get(keyspace)
    base = None if holder is None else holder.tables.get(statement.base.name)
    if statement.clustering_order or base is None:
        return statement.clustering_order
    columns = [(name, base.columns.get(name)) for name in statement.primary_key.clustering]
    return tuple((name, column is None or not column.descending) for name, column in columns)


# --- user types ----------------------------------------------------------------------------------------------------


def _create_type(statement: ast.CreateType, schema: Schema, in_use: str | None) -> Change:
    name = statement.name
    keyspace = _authorized_in(name, in_use, "CREATE")
    holder = schema.keyspaces.get(keyspace)
    fields: tuple[tuple[str, str], ...] = ()
    if holder is not None and name.name not in holder.types:
        if (twice := _repeated(field for field, _ in statement.fields)) is not None:
            raise InvalidRequest(f"Duplicate field name '{twice}' in type '{name.name}'")
        for _, field_type in statement.fields:
            _check_field_type(field_type)
        fields = tuple(
            (field, resolve_type(field_type, keyspace, schema).cql_name)
            for field, field_type in statement.fields
        )
    return changes.CreateType(keyspace, name.name, fields, statement.if_not_exists)


def _check_field_type(field_type: ast.TypeName) -> None:
    if is_plain(field_type, "counter"):
        raise InvalidRequest("A user type cannot contain counters")
    if isinstance(field_type, ast.UserTypeName):
        raise InvalidRequest("A user type cannot contain non-frozen UDTs")


def _alter_type(statement: ast.AlterType, schema: Schema, in_use: str | None) -> Change | None:
    name, if_exists = statement.name, statement.if_exists
    keyspace = _authorized_in(name, in_use, "ALTER")
    holder = schema.keyspaces.get(keyspace)
    found = holder.types.get(name.name) if holder is not None else None
    if found is None and if_exists:
        return None
    if found is None:
        raise InvalidRequest(f"Type {keyspace}.{name.name} doesn't exist")
    match statement.alteration:
        case ast.AddField(field, field_type, if_not_exists):
            _check_field_type(field_type)
            if field in found.field_names:
                resolved = ""
            else:
                resolved = resolve_type(field_type, keyspace, schema).cql_name
            return changes.AddField(
                keyspace, name.name, field, resolved, if_exists, if_not_exists, keeps_keys=True
            )
        case ast.RenameFields(renames, if_field_exists):
            return changes.RenameFields(keyspace, name.name, renames, if_exists, if_field_exists)
        case ast.Unsupported():
            raise InvalidRequest("Altering field types is no longer supported")


# --- whose keyspace it is --------------------------------------------------------------------------------------------


def _authorize_keyspace(keyspace: str, permission: str) -> None:
    if is_local_keyspace(keyspace):
        raise Unauthorized(f"{keyspace} keyspace is not user-modifiable.")
    if keyspace.lower() in REPLICATED_KEYSPACES and permission != "ALTER":
        raise Unauthorized(f"Cannot {permission} <keyspace {keyspace}>")


def _authorize_in(keyspace: str, permission: str) -> None:
    if is_local_keyspace(keyspace):
        raise Unauthorized(f"{keyspace} keyspace is not user-modifiable.")
    if keyspace.lower() in REPLICATED_KEYSPACES:
        raise Unauthorized(f"Cannot {permission} <all tables in {keyspace}>")


def _authorized_in(name: ast.QualifiedName, in_use: str | None, permission: str) -> str:
    keyspace = meant_keyspace(name.keyspace, in_use)
    _authorize_in(keyspace, permission)
    return keyspace


def _authorized_table(name: ast.QualifiedName, in_use: str | None, permission: str) -> str:
    keyspace = meant_keyspace(name.keyspace, in_use)
    if keyspace.lower() in REPLICATED_KEYSPACES:
        raise Unauthorized(f"Cannot {permission} <table {keyspace}.{name.name}>")
    _authorize_in(keyspace, permission)
    return keyspace
