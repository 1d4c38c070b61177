"""Creates a plan's keyspace, types and tables, and decides which tables the import may write to.

A table belongs to the import if the import found it empty; the state keeps its id. So rows that others have written
before are never overwritten or mended away, and a table that was dropped since is copied again. So is one that was
emptied, unless the import had finished with it: an application may have deleted those rows. The import never drops a
table that has rows: it names the statement. A table with ``append`` never belongs to the import.
"""

from __future__ import annotations

import hashlib
import re
import shlex
from collections import Counter
from typing import Final

import msgspec

from ourodb.connectors import addresses
from ourodb.connectors.cluster import Cluster, listed
from ourodb.connectors.importing.job import Job
from ourodb.connectors.importing.layouts import (
    MERGE,
    OF_TABLE,
    consistency_of,
    create_types,
    layout_of,
    table_id,
)
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.state import Known
from ourodb.connectors.importing.values import Converter, column_type
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.schema.names import qualified
from ourodb.cql.types.identifiers import quote_identifier

_REPLICATION: Final = 3
_CREATE_TYPE: Final = re.compile(
    r'\s*CREATE\s+TYPE\s+(?:IF\s+NOT\s+EXISTS\s+)?(?P<name>"(?:[^"]|"")+"|\w+)(?P<fields>.*?);?\s*',
    re.IGNORECASE | re.DOTALL,
)


def prepare(job: Job) -> list[Table]:
    """Make the cluster ready for the plan. Return the tables with ``append`` that were there before this run.

    Raises ImportProblem, which names all tables that are in the way.
    """
    for table in job.plan.tables:
        Converter(table)
    _prepare_keyspace(job)
    obstacles = [text for table in job.plan.tables if (text := _obstacle(job, table))]
    if obstacles:
        raise ImportProblem("\n".join(obstacles))
    _prepare_types(job)
    existing = [table for table in job.plan.tables if table.append and _id(job, table)]
    job.state.keep_only([table.name for table in job.plan.tables])
    for done, table in enumerate(job.plan.tables):
        job.display.show(f"preparing {table.name}", done, len(job.plan.tables))
        _prepare_table(job, table)
    return existing


def create_table(keyspace: str, table: Table) -> str:
    columns = [
        f"{quote_identifier(one.name)} {one.type}{' STATIC' if one.name in table.static else ''}"
        for one in table.columns
    ]
    key = ", ".join(filter(None, [f"({listed(table.partition_key)})", listed(table.clustering_key)]))
    text = f"CREATE TABLE IF NOT EXISTS {qualified(keyspace, table.name)} ({', '.join(columns)}, PRIMARY KEY ({key}))"
    if table.descending:
        order = [f"{quote_identifier(name)} {_order(table, name).upper()}" for name in table.clustering_key]
        text += f" WITH CLUSTERING ORDER BY ({', '.join(order)})"
    return text


def _prepare_keyspace(job: Job) -> None:
    plan, cluster = job.plan, job.cluster
    name = quote_identifier(plan.keyspace)
    if not consistency_of(cluster, plan.keyspace):
        nodes = [cluster.texts(f"SELECT data_center FROM system.{table}") for table in ("local", "peers_v2")]
        sizes = Counter(centre for (centre,) in nodes[0] + nodes[1])
        factor = plan.replication or min(_REPLICATION, *sizes.values())
        if factor // 2 >= min(sizes.values()):
            raise ImportProblem(
                f"the plan asks for {factor} replicas, but there are {min(sizes.values())} nodes;"
                " add nodes, or lower replication in the plan"
            )
        cluster.execute(
            f"CREATE KEYSPACE IF NOT EXISTS {name} WITH replication = {{'class': 'NetworkTopologyStrategy',"
            f" 'replication_factor': {factor}}}"
            + (" AND consistency = 'global'" * (plan.consistency == "global"))
        )
    found = consistency_of(cluster, plan.keyspace)
    if found != plan.consistency:
        raise ImportProblem(
            f"keyspace {name} exists with consistency = '{found}', and the plan says \"{plan.consistency}\";"
            " change the plan's consistency, or its keyspace"
        )


def _prepare_types(job: Job) -> None:
    """A type with other fields would give the same bytes another meaning."""
    found = {_squeezed(text) for text in create_types(job.cluster, job.plan.keyspace)}
    for statement in job.plan.types:
        parts = _CREATE_TYPE.fullmatch(statement)
        if parts is None:
            raise ImportProblem(f"{statement!r} in the plan's types is no CREATE TYPE")
        name = f"{quote_identifier(job.plan.keyspace)}.{parts['name']}"
        if _squeezed(f"CREATE TYPE {parts['name']}{parts['fields']}") in found:
            continue
        if any(text.startswith(_squeezed(f"CREATE TYPE {parts['name']}(")) for text in found):
            raise ImportProblem(
                f"type {name} exists with other fields than the plan's; choose another keyspace"
            )
        job.cluster.execute(f"CREATE TYPE IF NOT EXISTS {name}{parts['fields']}")


def _squeezed(text: str) -> str:
    return "".join(text.split())


def view_in_the_way(cluster: Cluster, keyspace: str, name: str) -> str:
    """Return the refusal if a materialized view has this name, else ""."""
    statement = "SELECT base_table_name FROM system_schema.views WHERE keyspace_name = ? AND view_name = ?"
    return "".join(
        f"{qualified(keyspace, name)} is a materialized view, which gets its rows from {qualified(keyspace, base)};"
        " import into that table, or choose another name"
        for (base,) in cluster.texts(statement, keyspace, name)
    )


def _obstacle(job: Job, table: Table) -> str:
    """Say why the import can't use the table of this name, or return ""."""
    found = _id(job, table)
    if not found:
        return view_in_the_way(job.cluster, job.plan.keyspace, table.name)
    name, known = qualified(job.plan.keyspace, table.name), job.state.known(table.name)
    drop = f"ouro shell -e {shlex.quote(f'DROP TABLE {name}')}"
    mismatch = _mismatch(job, table)
    into = f"ouro import FILES --into {shlex.quote(name)}"
    if table.append:
        return mismatch and f"table {name} doesn't match the plan: {mismatch}. Make a new plan: {into}"
    if known is not None and known.id == found and not known.is_shared:
        if (known.plan == _digest(job, table) and not mismatch) or _is_empty(job, table):
            return ""
        cause = (
            mismatch
            if known.plan == _digest(job, table)
            else "its plan has changed since its rows were copied"
        )
        return f"table {name}: {cause}. To copy it anew, drop it, and run the import again:\n    {drop}"
    advice = f"Give the table another name in the plan, or drop it:\n    {drop}"
    if addresses.parse(job.plan.source).kind == "files":
        advice = f"Give the table another name in the plan, or add the rows to it, with its types and key:\n    {into}"
    if mismatch:
        return f"table {name} exists, and doesn't match the plan: {mismatch}. {advice}"
    if _is_empty(job, table):
        return ""
    if job.plan.options.get(MERGE, "").strip().lower() not in ("true", "yes"):
        return f"table {name} has rows that this import didn't write. {advice}"
    if job.plan.consistency == "global":
        return f"table {name} has rows, and leaders would take the source's for newer; {MERGE} needs a ring keyspace"
    return ""


def _prepare_table(job: Job, table: Table) -> None:
    """The table has no obstacle."""
    name, known = qualified(job.plan.keyspace, table.name), job.state.known(table.name)
    if not table.append and _id(job, table) and _mismatch(job, table):
        job.cluster.execute(f"DROP TABLE IF EXISTS {name}")
    if not _id(job, table):
        job.cluster.execute(create_table(job.plan.keyspace, table))
    found, is_empty = _id(job, table), _is_empty(job, table)
    if (
        known is None
        or (known.id, known.plan) != (found, _digest(job, table))
        or (is_empty and _had_rows(job, table) and not job.state.seal_of(table.name))
    ):
        job.state.begin_table(table.name, Known(found, _digest(job, table), is_shared=not is_empty))
    if known is None or known.id != found or job.state.get(f"indexes {name}") != listed(table.indexes):
        types = {column.name: column_type(column.type) for column in table.columns}
        for column in table.indexes:
            form = "FULL({})" if types[column].is_collection and not types[column].is_multicell else "{}"
            job.cluster.execute(f"CREATE INDEX IF NOT EXISTS ON {name} ({listed([column], form)})")
        if known is not None and known.id == found and not known.is_shared:
            _drop_indexes(job, table, job.state.get(f"indexes {name}"))
        job.state.set(f"indexes {name}", listed(table.indexes))


def _drop_indexes(job: Job, table: Table, before: str) -> None:
    """Drop the indexes that the plan listed before and no longer does: an index refuses long values."""
    unindexed = [quote_identifier(one.name) for one in table.columns if one.name not in table.indexes]
    gone = [name for name in unindexed if f", {name}, " in f", {before}, "]
    targets = {form.format(name) for name in gone for form in ("{}", "full({})", "values({})")}
    statement = f"SELECT index_name, toJson(options) FROM system_schema.indexes {OF_TABLE}"
    for index, options in job.cluster.texts(statement, job.plan.keyspace, table.name):
        # The import gives its indexes no names, so they have the cluster's.
        if re.search(r"_idx(_\d+)?$", index) and msgspec.json.decode(options).get("target") in targets:
            job.cluster.execute(f"DROP INDEX IF EXISTS {qualified(job.plan.keyspace, index)}")
            job.display.say(f"The index {index} is dropped, since the plan no longer has it.")


def _had_rows(job: Job, table: Table) -> bool:
    copied = sum(stored.part.rows for stored in job.state.parts(table.name) if stored.is_done)
    return copied > job.state.count_rejected(table.name)


def _id(job: Job, table: Table) -> str:
    return table_id(job.cluster, job.plan.keyspace, table.name)


def has_rows(cluster: Cluster, keyspace: str, table: str) -> bool:
    return any(page.rows for page in cluster.pages(f"SELECT * FROM {qualified(keyspace, table)} LIMIT 1"))


def _is_empty(job: Job, table: Table) -> bool:
    return not has_rows(job.cluster, job.plan.keyspace, table.name)


def _digest(job: Job, table: Table) -> str:
    """The options hold the checksums of files, so a file that has changed is appended from its start."""
    plain = msgspec.structs.replace(table, indexes=())
    # A plan of 0.3.0 lacks this default, and its import goes on when the same command makes the plan anew.
    options = sorted(job.plan.options.items() - {("bytes", "prefixed")})
    return hashlib.sha256(msgspec.json.encode([plain, options] if table.append else plain)).hexdigest()


def _order(table: Table, column: str) -> str:
    return "desc" if column in table.descending else "asc"


def _mismatch(job: Job, table: Table) -> str:
    return difference(layout_of(job.cluster, job.plan.keyspace, table.name), table)


def difference(found: Table, table: Table) -> str:
    """Name the first difference between the cluster's table and the plan's. The cluster's may have more columns."""
    if (found.partition_key, found.clustering_key) != (table.partition_key, table.clustering_key):
        return (
            f"its primary key is ({', '.join([f'({listed(found.partition_key)})', *found.clustering_key])})"
        )
    if set(found.descending) != set(table.descending):
        return "its rows have another order"
    types = {column.name: column.type for column in found.columns}
    for column in table.columns:
        if column.name not in types:
            return f"it has no column {column.name}"
        if column_type(types[column.name]) != column_type(column.type):
            return f"its column {column.name} is {types[column.name]}, not {column.type}"
        if (column.name in found.static) != (column.name in table.static):
            return f"its column {column.name} is{'' if column.name in found.static else ' not'} static"
    return ""
