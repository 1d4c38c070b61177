"""From the name of a table in a statement to the table."""

from __future__ import annotations

from ourodb.cql.schema.model import Table
from ourodb.cql.schema.names import meant_keyspace
from ourodb.cql.syntax.ast import QualifiedName
from ourodb.errors import InvalidRequest, Unauthorized
from ourodb.query.analysis.bound import Context


def find_table(name: QualifiedName, context: Context) -> Table:
    """The table that a statement names.

    Raises:
        InvalidRequest: there is no such table or keyspace.
    """
    keyspace = meant_keyspace(name.keyspace, context.keyspace)
    if keyspace not in context.schema.keyspaces:
        raise InvalidRequest(f"keyspace {keyspace} does not exist")
    table = context.schema.table(keyspace, name.name)
    if table is None:
        raise InvalidRequest(f"table {name.name} does not exist")
    return table


def modifiable_table(name: QualifiedName, context: Context) -> Table:
    """As ``find_table``, for a statement that writes.

    Raises:
        Unauthorized: the table is the system's own.
        InvalidRequest: there is no such table, or its rows are made on the fly.
    """
    table = find_table(name, context)
    if table.view_of:
        raise InvalidRequest("Cannot directly modify a materialized view")
    if table.virtual:
        if table.keyspace in ("system", "system_schema"):
            raise Unauthorized(f"{table.keyspace} keyspace is not user-modifiable.")
        raise InvalidRequest(f"Modification is not supported by table {table.keyspace}.{table.name}")
    return table
