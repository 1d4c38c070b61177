"""Names the way to the tables of the cluster's own PostgreSQL, for files, which go through psql's COPY."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Final

from ourodb.base.ports import Address
from ourodb.client.connection import ClientError
from ourodb.connectors.cluster import Cluster
from ourodb.errors import RequestError

USUAL_NAMES: Final = ("public", "postgres")
"""Of a schema and of a database. As a keyspace, they most likely mean PostgreSQL."""

WAY_OUT: Final = (
    "The export doesn't reach PostgreSQL's tables. For those, use pg_dump, or type in psql:\n"
    "    \\copy TABLE TO 'FILE' CSV HEADER"
)


def way_in(table: str = "TABLE") -> str:
    return (
        "PostgreSQL's tables take a PostgreSQL database by --into postgresql://..., and a dump by pg_restore. For a"
        " CSV file, create its table, and type in psql:\n"
        f"    \\copy {table} FROM 'FILE' CSV HEADER"
    )


def is_offered(cluster: Cluster) -> bool:
    """Whether a node shows ``--postgres`` among its settings."""

    def ask(host: Address) -> bool:
        with suppress(ClientError, RequestError), closing(cluster.open_client(host)) as client:
            rows = client.query("SELECT value FROM system_views.settings WHERE name = 'postgres'")
            return any(value and value.isdigit() and int(value) for (value,) in rows)
        return False

    with ThreadPoolExecutor() as pool:
        return any(pool.map(ask, cluster.members().values()))
