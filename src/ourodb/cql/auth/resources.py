"""The resources that permissions apply to, named as in ``system_auth.role_permissions``.

``data``, ``data/KEYSPACE``, ``data/KEYSPACE/*`` (its tables), ``data/KEYSPACE/TABLE``; ``functions``,
``functions/KEYSPACE``, ``functions/KEYSPACE/NAME[TYPE^TYPE]`` with types by their classes; ``roles``, ``roles/ROLE``;
``mbean``, ``mbean/NAME``, which here stands for the admin port. A permission on a resource covers all below it.

Source: Apache Cassandra 5, package ``auth``; recorded answers in ``tests/cql/auth``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from ourodb.cql.schema.model import Keyspace, Schema
from ourodb.cql.schema.names import meant_keyspace
from ourodb.cql.schema.type_names import types_of
from ourodb.cql.syntax import ast
from ourodb.cql.types import parse_class_name
from ourodb.errors import InvalidRequest

CREATE: Final = "CREATE"
ALTER: Final = "ALTER"
DROP: Final = "DROP"
SELECT: Final = "SELECT"
MODIFY: Final = "MODIFY"
AUTHORIZE: Final = "AUTHORIZE"
DESCRIBE: Final = "DESCRIBE"
EXECUTE: Final = "EXECUTE"
PERMISSIONS: Final = (
    CREATE, ALTER, DROP, SELECT, MODIFY, AUTHORIZE, DESCRIBE, EXECUTE, "UNMASK", "SELECT_MASKED",
)  # fmt: skip
"""In the order in which they are listed."""

DATA: Final = "data"
FUNCTIONS: Final = "functions"
ROLES: Final = "roles"
ADMIN: Final = "mbean"
ALL_TABLES: Final = "*"

_OF_DATA: Final = (ALTER, DROP, SELECT, MODIFY, AUTHORIZE, "UNMASK", "SELECT_MASKED")
_APPLICABLE: Final = {
    DATA: _OF_DATA,
    FUNCTIONS: (ALTER, DROP, AUTHORIZE, EXECUTE),
    ROLES: (ALTER, DROP, AUTHORIZE, DESCRIBE),
    ADMIN: (SELECT, MODIFY, AUTHORIZE, DESCRIBE, EXECUTE),
}
_CLASSES: Final = {
    DATA: "DataResource",
    FUNCTIONS: "FunctionResource",
    ROLES: "RoleResource",
    ADMIN: "JMXResource",
}


def of_keyspace(keyspace: str) -> str:
    return f"{DATA}/{keyspace}"


def of_tables(keyspace: str) -> str:
    """All tables of a keyspace."""
    return f"{DATA}/{keyspace}/{ALL_TABLES}"


def of_table(keyspace: str, table: str) -> str:
    return f"{DATA}/{keyspace}/{table}"


def of_functions(keyspace: str) -> str:
    """All functions of a keyspace."""
    return f"{FUNCTIONS}/{keyspace}"


def of_function(keyspace: Keyspace, name: str, types: Sequence[str]) -> str:
    """A function or an aggregate.

    Args:
        types: of its arguments, as in ``system_schema``.
    """
    classes = "^".join(keyspace.parse_type(text).class_name for text in types)
    return f"{FUNCTIONS}/{keyspace.name}/{name}[{classes}]"


def of_role(role: str) -> str:
    return f"{ROLES}/{role}"


def named(resource: ast.Resource, keyspace: str | None, schema: Schema) -> str:
    """Return the name of the resource in a statement.

    Args:
        keyspace: the session's current keyspace.
    Raises:
        InvalidRequest: the resource doesn't exist, or no keyspace is given.
    """
    if isinstance(resource, ast.RoleResource):
        return ROLES if resource.role is None else of_role(resource.role)
    if isinstance(resource, ast.JmxResource):
        return ADMIN if resource.name is None else f"{ADMIN}/{resource.name}"
    if isinstance(resource, ast.FunctionResource):
        if resource.function is not None:
            name = resource.function
            if name.keyspace is None:
                raise InvalidRequest(
                    "In this context function name must be explictly qualified by a keyspace"
                )
            types = types_of(resource.argument_types, name.keyspace, schema)
            return of_function(schema.keyspaces[name.keyspace], name.name, types)
        return FUNCTIONS if resource.keyspace is None else of_functions(resource.keyspace)
    if resource.table is None and resource.keyspace is None:
        return DATA
    holder = meant_keyspace(resource.keyspace, keyspace)
    if resource.table is not None:
        return of_table(holder, resource.table)
    return of_tables(holder) if resource.all_tables else of_keyspace(holder)


def with_parents(resource: str) -> Iterator[str]:
    """Yield the resource and then its ancestors."""
    kind, _, rest = resource.partition("/")
    yield resource
    if not rest:
        return
    if kind == DATA:
        keyspace, _, table = rest.partition("/")
        if table and table != ALL_TABLES:
            yield of_tables(keyspace)
        if table:
            yield of_keyspace(keyspace)
    if kind == FUNCTIONS and "/" in rest:
        yield of_functions(rest.partition("/")[0])
    yield kind


def applicable(resource: str) -> tuple[str, ...]:
    """Return the permissions that can be granted on the resource."""
    kind, _, rest = resource.partition("/")
    is_single = (
        (kind == FUNCTIONS and "/" in rest)
        or (kind == DATA and "/" in rest and not rest.endswith(f"/{ALL_TABLES}"))
        or (kind == ROLES and rest)
    )
    if is_single or kind == ADMIN:
        return _APPLICABLE[kind]
    return (CREATE, *_APPLICABLE[kind])


def class_of(resource: str) -> str:
    """Return the class name that Cassandra's errors use for this kind of resource."""
    return _CLASSES[resource.partition("/")[0]]


def shown(resource: str) -> str:
    """Format the resource as LIST statements and errors show it."""
    kind, _, rest = resource.partition("/")
    if kind == ROLES:
        return f"<role {rest}>" if rest else "<all roles>"
    if kind == ADMIN:
        return f"<mbean {rest}>" if rest else "<all mbeans>"
    if kind == FUNCTIONS and "/" in rest:
        keyspace, _, function = rest.partition("/")
        name, _, classes = function.removesuffix("]").partition("[")
        types = [parse_class_name(each).cql_name for each in classes.split("^") if each]
        return f"<function {keyspace}.{name}({', '.join(types)})>"
    if kind == FUNCTIONS:
        return f"<all functions in {rest}>" if rest else "<all functions>"
    if not rest:
        return "<all keyspaces>"
    keyspace, _, table = rest.partition("/")
    if not table:
        return f"<keyspace {keyspace}>"
    return f"<all tables in {keyspace}>" if table == ALL_TABLES else f"<table {keyspace}.{table}>"


def is_there(resource: str, schema: Schema) -> bool:
    """Whether the resource exists in the schema; roles aren't checked."""
    kind, _, rest = resource.partition("/")
    if not rest or kind not in (DATA, FUNCTIONS):
        return True
    name, _, table = rest.partition("/")
    keyspace = schema.keyspaces.get(name)
    if kind == FUNCTIONS and keyspace is not None and table:
        there = (*keyspace.functions, *keyspace.aggregates)
        return any(of_function(keyspace, *signature) == resource for signature in there)
    return keyspace is not None and (table in ("", ALL_TABLES) or table in keyspace.tables)
