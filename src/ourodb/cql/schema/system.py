"""The system keyspaces as schema objects: what a new cluster starts with.

To clients ``system``, ``system_schema``, ``system_auth``, ``system_distributed`` and ``system_traces`` are ordinary
keyspaces, and ``system_views`` and ``system_virtual_schema`` are virtual ones, as in Cassandra. Of all their tables
only those of ``system_traces`` are stored; the rows of the others are made when they are asked for
(``Table.virtual``, ``cql.schema.virtual``).

Ids are Cassandra's. Incarnations are below 1024: those of stored tables are fixed for ever, since they begin keys on
disk.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from functools import cache
from types import MappingProxyType
from typing import Final
from uuid import UUID

from ourodb.cql.schema.keyspaces import LOCAL, SIMPLE
from ourodb.cql.schema.model import (
    Column,
    ColumnKind,
    Keyspace,
    Replication,
    Schema,
    Table,
    TableOptions,
    frozen_map,
)
from ourodb.cql.schema.names import VIRTUAL_KEYSPACES
from ourodb.cql.schema.options import altered_options
from ourodb.cql.schema.system_tables import (
    SYSTEM,
    SYSTEM_AUTH,
    SYSTEM_DISTRIBUTED,
    SYSTEM_SCHEMA,
    SYSTEM_TRACES,
    SYSTEM_VIEWS,
    SYSTEM_VIRTUAL_SCHEMA,
)
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.parser import parse
from ourodb.cql.types import parse_type

HOUR_MS: Final = 3_600_000
DAY_SECONDS: Final = 86_400

_STORED: Final = {("system_traces", "events"): 1, ("system_traces", "sessions"): 2}
"""Incarnations of the stored tables."""

_FIRST_UNSTORED: Final = 64

_LOCAL_OPTIONS: Final = TableOptions(gc_grace_seconds=0, memtable_flush_period_in_ms=HOUR_MS)

_KEYSPACES: Final[tuple[tuple[str, str, Replication, TableOptions], ...]] = (
    ("system", SYSTEM, Replication(LOCAL), _LOCAL_OPTIONS),
    (
        "system_schema",
        SYSTEM_SCHEMA,
        Replication(LOCAL),
        replace(_LOCAL_OPTIONS, gc_grace_seconds=7 * DAY_SECONDS),
    ),
    (
        "system_auth",
        SYSTEM_AUTH,
        Replication(SIMPLE, MappingProxyType({"replication_factor": "1"})),
        TableOptions(gc_grace_seconds=90 * DAY_SECONDS),
    ),
    (
        "system_distributed",
        SYSTEM_DISTRIBUTED,
        Replication(SIMPLE, MappingProxyType({"replication_factor": "3"})),
        TableOptions(),
    ),
    (
        "system_traces",
        SYSTEM_TRACES,
        Replication(SIMPLE, MappingProxyType({"replication_factor": "2"})),
        TableOptions(gc_grace_seconds=0),
    ),
    ("system_virtual_schema", SYSTEM_VIRTUAL_SCHEMA, Replication(LOCAL), TableOptions()),
    ("system_views", SYSTEM_VIEWS, Replication(LOCAL), TableOptions()),
)

RELEASE_VERSION = "5.0.0"
"""The Apache Cassandra release whose behaviour clients may expect."""

PARTITIONER = "org.apache.cassandra.dht.Murmur3Partitioner"


@cache
def initial_schema() -> Schema:
    """The schema of a new cluster, epoch 0: the system keyspaces and nothing else. Always the same object."""
    keyspaces = {}
    unstored = _FIRST_UNSTORED
    for name, script, replication, options in _KEYSPACES:
        tables = {}
        for text in script.rstrip(";\n").split(";"):
            statement = parse(text)
            assert isinstance(statement, ast.CreateTable)
            incarnation = _STORED.get((name, statement.table.name))
            if incarnation is None:
                incarnation = unstored
                unstored += 1
            tables[statement.table.name] = _table(name, statement, options, incarnation)
        virtual = name in VIRTUAL_KEYSPACES
        keyspaces[name] = Keyspace(name, replication, tables=frozen_map(tables), virtual=virtual)
    return Schema(keyspaces=frozen_map(keyspaces))


def system_table_id(keyspace: str, table: str) -> UUID:
    """The id that Cassandra gives to a table of its own."""
    return UUID(bytes=hashlib.md5(f"{keyspace}{table}".encode()).digest(), version=3)


def _table(keyspace: str, statement: ast.CreateTable, options: TableOptions, incarnation: int) -> Table:
    [key] = statement.primary_keys
    columns = {}
    next_id = 1
    for written in statement.columns:
        name, part = written.name, parse_type(str(written.type))
        if name in key.partition_key:
            columns[name] = Column(name, part, ColumnKind.PARTITION_KEY, key.partition_key.index(name))
        elif name in key.clustering:
            columns[name] = Column(name, part, ColumnKind.CLUSTERING, key.clustering.index(name))
        else:
            columns[name] = Column(name, part, ColumnKind.REGULAR, id=next_id)
            next_id += 1
    return Table(
        keyspace=keyspace,
        name=statement.table.name,
        id=system_table_id(keyspace, statement.table.name),
        incarnation=incarnation,
        columns=frozen_map(columns),
        options=altered_options(statement.properties, options),
        next_column_id=next_id,
        virtual=(keyspace, statement.table.name) not in _STORED,
    )


@dataclass(frozen=True, slots=True)
class NodeInfo:
    """One node.

    Attributes:
        native_address, native_port: where clients connect (``rpc_address``).
        broadcast_address, broadcast_port: where the other nodes connect.
        tokens: decimal strings, as clients see them.
        generation: seconds since the epoch at which the node started.
        views_built: up to which incarnation it has built all materialized views, as gossip tells.
        addresses: all in text form, IPv4 or IPv6.
    """

    cluster_name: str
    data_center: str
    rack: str
    host_id: UUID
    tokens: tuple[str, ...]
    native_address: str = "127.0.0.1"
    native_port: int = 9042
    broadcast_address: str = "127.0.0.1"
    broadcast_port: int = 7000
    generation: int = 0
    views_built: int = 0
