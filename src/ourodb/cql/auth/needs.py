"""The permissions that schema statements require."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from ourodb.cql.auth import resources
from ourodb.cql.auth.resources import ALTER, CREATE, DROP, MODIFY, SELECT
from ourodb.cql.schema.model import Schema
from ourodb.cql.schema.type_names import types_of
from ourodb.cql.syntax import ast

Need = tuple[str, str]
"""(permission, resource)."""

_OF_KEYSPACES: dict[type, str] = {ast.AlterKeyspace: ALTER, ast.DropKeyspace: DROP}
_OF_TABLES: dict[type, str] = {
    ast.AlterTable: ALTER,
    ast.DropTable: DROP,
    ast.Truncate: MODIFY,
    ast.CreateIndex: ALTER,
}
_IN_KEYSPACES: dict[type, str] = {
    ast.CreateTable: CREATE,
    ast.CreateTableLike: CREATE,
    ast.CreateType: CREATE,
    ast.AlterType: ALTER,
    ast.DropType: DROP,
}


def needs_of(statement: Any, keyspace: str | None, schema: Schema) -> Iterator[Need]:
    """Yield every permission that a schema statement requires; arguments as for ``need_of``."""
    if type(statement) is ast.CreateTableLike and (holder := statement.source.keyspace or keyspace):
        yield SELECT, resources.of_table(holder, statement.source.name)
    need = need_of(statement, keyspace, schema)
    if need is not None:
        yield need


def need_of(statement: Any, keyspace: str | None, schema: Schema) -> Need | None:
    """Return the permission that a schema statement requires on the object that it changes.

    Args:
        keyspace: the session's current keyspace.
        schema: resolves an index or a view to its table.
    Returns:
        None if the statement has no keyspace, for which it will be refused anyway.
    """
    kind = type(statement)
    if kind is ast.CreateKeyspace:
        return CREATE, resources.DATA
    if kind in _OF_KEYSPACES:
        return _OF_KEYSPACES[kind], resources.of_keyspace(statement.name)
    name = next(getattr(statement, each) for each in ("table", "view", "name") if hasattr(statement, each))
    holder = name.keyspace or keyspace
    if holder is None:
        return None
    if kind in _OF_TABLES:
        return _OF_TABLES[kind], resources.of_table(holder, name.name)
    if kind in (ast.CreateFunction, ast.CreateAggregate):
        return _of_function(statement, holder, schema)
    if kind in (ast.DropFunction, ast.DropAggregate):
        found = _functions(schema, holder, name.name)
        return DROP, found[0] if len(found) == 1 else resources.of_functions(holder)
    if kind is ast.CreateView:
        return ALTER, resources.of_table(statement.base.keyspace or holder, statement.base.name)
    if kind in (ast.DropIndex, ast.AlterView, ast.DropView):
        table = _holder(schema, holder, name.name)
        # A client learns that it doesn't exist only if the client might have had the permission.
        return ALTER, resources.of_table(holder, table) if table else resources.of_tables(holder)
    # What is left isn't carried out yet; nobody learns more than that.
    return _IN_KEYSPACES.get(kind, ALTER), resources.of_tables(holder)


def _of_function(statement: Any, keyspace: str, schema: Schema) -> Need:
    """Return the permission to create a function, or to replace it if it exists."""
    if statement.or_replace and keyspace in schema.keyspaces:
        names = getattr(statement, "parameters", None)
        given = statement.argument_types if names is None else [part for _, part in names]
        resource = resources.of_function(
            schema.keyspaces[keyspace], statement.name.name, types_of(given, keyspace, schema)
        )
        if resource in _functions(schema, keyspace, statement.name.name):
            return ALTER, resource
    return CREATE, resources.of_functions(keyspace)


def _functions(schema: Schema, keyspace: str, name: str) -> list[str]:
    """All functions and aggregates of a name."""
    found = schema.keyspaces.get(keyspace)
    if found is None:
        return []
    there = (*found.functions, *found.aggregates)
    return [resources.of_function(found, *signature) for signature in there if signature[0] == name]


def _holder(schema: Schema, keyspace: str, name: str) -> str:
    """Return the base table of an index or a view; empty if there is none of that name."""
    found = schema.keyspaces.get(keyspace)
    tables = () if found is None else found.tables.values()
    return next((table.name for table in tables if name in table.indexes or name in table.views), "")
