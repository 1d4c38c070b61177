"""Names of keyspaces, tables and columns: which are allowed, what they mean, and which belong to the system.

Source: Apache Cassandra 5, ``SchemaConstants``, ``KeyspaceMetadata``, ``TableMetadata``.
"""

from __future__ import annotations

import re
from typing import Final

from ourodb.cql.schema.model import Column, Table
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.errors import ConfigurationException, InvalidRequest

KEYSPACE_NAME_MAX: Final = 48
TABLE_NAME_MAX: Final = 222

LOCAL_KEYSPACES: Final = ("system", "system_schema")
VIRTUAL_KEYSPACES: Final = ("system_views", "system_virtual_schema")
REPLICATED_KEYSPACES: Final = ("system_auth", "system_distributed", "system_traces")
SYSTEM_KEYSPACES: Final = (*LOCAL_KEYSPACES, *VIRTUAL_KEYSPACES, *REPLICATED_KEYSPACES)

POSTGRES_KEYSPACE: Final = "system-postgres"
"""Holds the keys of open transactions, and is closed to CQL. No release lets a user's keyspace have this name. It is
no system keyspace: nodes store, place and back it up as they do a user's.
"""
POSTGRES_TABLE: Final = "rows"
CLOSED: Final = (
    f"keyspace {POSTGRES_KEYSPACE} has PostgreSQL's data, and is closed to all else; connect to PostgreSQL"
)

NO_KEYSPACE: Final = (
    "No keyspace has been specified. USE a keyspace, or explicitly specify keyspace.tablename"
)

_WORD = re.compile(r"\w+", re.ASCII)


def is_local_keyspace(name: str) -> bool:
    """Whether it is a system keyspace that each node has for itself, made on the fly or not."""
    return name.lower() in LOCAL_KEYSPACES or name.lower() in VIRTUAL_KEYSPACES


def is_system_keyspace(name: str) -> bool:
    """Whether it belongs to the database rather than to its users."""
    return name.lower() in SYSTEM_KEYSPACES


def meant_keyspace(written: str | None, in_use: str | None) -> str:
    """The keyspace that a statement names, else the session's. Raises InvalidRequest if there is no open one."""
    keyspace = written or in_use
    if keyspace is None:
        raise InvalidRequest(NO_KEYSPACE)
    check_open(keyspace)
    return keyspace


def check_open(keyspace: str) -> None:
    """Raise InvalidRequest for PostgreSQL's keyspace, whatever rights the client has."""
    if keyspace == POSTGRES_KEYSPACE:
        raise InvalidRequest(CLOSED)


def check_keyspace_name(name: str, error: type[InvalidRequest | ConfigurationException]) -> None:
    """Refuse a name that no keyspace may have."""
    if _WORD.fullmatch(name) is None and name != POSTGRES_KEYSPACE:
        raise error(
            "Keyspace name must not be empty and must contain alphanumeric or underscore characters only "
            f'(got "{name}")'
        )
    if len(name) > KEYSPACE_NAME_MAX:
        raise error(
            f"Keyspace name must not be more than {KEYSPACE_NAME_MAX} characters long "
            f'(got {len(name)} characters for "{name}")'
        )


def check_table_name(keyspace: str, name: str) -> None:
    """Refuse a name that no table may have.

    Raises:
        ConfigurationException: with Cassandra's text.
    """
    if _WORD.fullmatch(name) is None:
        raise ConfigurationException(
            f"{keyspace}.{name}: Table name must not be empty or not contain non-alphanumeric-underscore characters "
            f'(got "{name}")'
        )
    if len(name) > TABLE_NAME_MAX:
        raise ConfigurationException(
            f"{keyspace}.{name}: Table name must not be more than {TABLE_NAME_MAX} characters long "
            f'(got {len(name)} characters for "{name}")'
        )


def qualified(keyspace: str, name: str) -> str:
    """``keyspace.name``, each quoted where CQL needs it."""
    return f"{quote_identifier(keyspace)}.{quote_identifier(name)}"


def find_column(table: Table, name: str) -> Column:
    """The column of that name.

    Raises:
        InvalidRequest: there is none.
    """
    column = table.columns.get(name)
    if column is None:
        where = qualified(table.keyspace, table.name)
        raise InvalidRequest(f"Undefined column name {quote_identifier(name)} in table {where}")
    return column
