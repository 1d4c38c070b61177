"""Reads tables and types from ``system_schema``, of the cluster or of a source that speaks CQL."""

from __future__ import annotations

from collections.abc import Sequence
from graphlib import TopologicalSorter
from typing import Final, Literal

from ourodb.connectors.cluster import Cluster, listed
from ourodb.connectors.importing.plan import Column, Table
from ourodb.connectors.importing.values import column_type
from ourodb.cql.schema.names import qualified
from ourodb.cql.types import TOKEN_MAX, TOKEN_MIN, parse_type
from ourodb.cql.types.identifiers import quote_identifier

MERGE: Final = "merge"
"""An option of a source that speaks CQL: the cluster's tables may have rows already, and the newer cell wins."""

OF_TABLE: Final = "WHERE keyspace_name = ? AND table_name = ?"

_SAMPLE_ROWS: Final = 2_000
_KINDS: Final = ("partition_key", "clustering", "static", "regular")
_decode_texts: Final = parse_type("list<text>").decode


def consistency_of(cluster: Cluster, keyspace: str) -> Literal["global", "eventual"] | None:
    """None if there is no such keyspace."""
    if not cluster.texts(
        "SELECT keyspace_name FROM system_schema.keyspaces WHERE keyspace_name = ?", keyspace
    ):
        return None
    return "global" if "consistency = 'global'" in _described(cluster, keyspace) else "eventual"


def is_sharded_by_key(cluster: Cluster, keyspace: str) -> bool:
    return "'by': 'key'" in _described(cluster, keyspace)


def _described(cluster: Cluster, keyspace: str) -> str:
    return cluster.texts(f"DESCRIBE ONLY KEYSPACE {quote_identifier(keyspace)}")[0][-1]


def table_id(cluster: Cluster, keyspace: str, name: str) -> str:
    """In hexadecimal; "" if there is no such table."""
    rows = cluster.rows(f"SELECT id FROM system_schema.tables {OF_TABLE}", [keyspace.encode(), name.encode()])
    return (next(rows, [None])[0] or b"").hex()


def layout_of(cluster: Cluster, keyspace: str, name: str) -> Table:
    """Return a table as a plan that copies it as it is; it has no columns if there is no such table."""
    statement = (
        f"SELECT position, column_name, type, kind, clustering_order FROM system_schema.columns {OF_TABLE}"
    )
    found = sorted(cluster.rows(statement, [keyspace.encode(), name.encode()]), key=lambda row: row[0] or b"")
    rows = [[(cell or b"").decode() for cell in row[1:]] for row in found]
    of_kind = {kind: tuple(column for column, _, its, _ in rows if its == kind) for kind in _KINDS}
    types = {column: type_ for column, type_, _, _ in rows}
    return Table(
        name=name,
        source=name,
        source_key=of_kind["partition_key"] + of_kind["clustering"],
        partition_key=of_kind["partition_key"],
        clustering_key=of_kind["clustering"],
        columns=tuple(Column(one, types[one], one) for kind in _KINDS for one in of_kind[kind]),
        descending=tuple(column for column, _, _, order in rows if order.lower() == "desc"),
        static=of_kind["static"],
    )


def fields_of(cluster: Cluster, keyspace: str) -> dict[str, list[tuple[str, str]]]:
    """Return the fields of a keyspace's types, each with its name and its type."""
    statement = "SELECT type_name, field_names, field_types FROM system_schema.types WHERE keyspace_name = ?"
    return {
        (name or b"").decode(): list(
            zip(_decode_texts(names or b""), _decode_texts(types or b""), strict=True)
        )
        for name, names, types in cluster.rows(statement, [keyspace.encode()])
    }


def create_types(cluster: Cluster, keyspace: str) -> list[str]:
    """Return the statements that make a keyspace's types, each after those that it uses."""
    fields = fields_of(cluster, keyspace)
    uses = {name: [column_type(type_) for _, type_ in own] for name, own in fields.items()}
    needs = {
        name: [one for one in fields if any(its.references_udt("", one) for its in uses[name])]
        for name in fields
    }
    return [create_type(name, fields[name]) for name in TopologicalSorter(needs).static_order()]


def create_type(name: str, fields: Sequence[tuple[str, str]]) -> str:
    inside = ", ".join(f"{quote_identifier(field)} {type_}" for field, type_ in fields)
    return f"CREATE TYPE {quote_identifier(name)} ({inside})"


def estimate_rows(cluster: Cluster, keyspace: str, layout: Table) -> int:
    """Tokens are spread evenly, so the token of the last of the first rows tells which share they are."""
    name = qualified(keyspace, layout.name)
    tokens = list(
        cluster.rows(f"SELECT token({listed(layout.partition_key)}) FROM {name} LIMIT {_SAMPLE_ROWS}")
    )
    partitioner = cluster.texts("SELECT partitioner FROM system.local")[0][0]
    if len(tokens) < _SAMPLE_ROWS or "Murmur3" not in partitioner:
        return len(tokens)
    last = int.from_bytes(tokens[-1][0] or b"", signed=True)
    return _SAMPLE_ROWS * (TOKEN_MAX - TOKEN_MIN) // max(last - TOKEN_MIN, 1)
