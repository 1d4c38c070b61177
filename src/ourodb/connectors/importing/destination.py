"""Plans files for a table that the cluster has already. That table decides the types and the key."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from ourodb.connectors import own_postgres
from ourodb.connectors.cluster import Cluster
from ourodb.connectors.importing import names, plan_file
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.layouts import consistency_of, layout_of
from ourodb.connectors.importing.plan import Column, Table
from ourodb.connectors.importing.source import ROW_NUMBER, SourceTable
from ourodb.connectors.importing.state import State
from ourodb.connectors.importing.tables import difference, has_rows, view_in_the_way
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.schema.names import is_system_keyspace, qualified


def keyspace_with(cluster: Cluster, table: str) -> str:
    """The keyspace for a table that the operator has named without one: that which is called like the table.

    A table of that name elsewhere may be meant, or may be an application's; so this asks.
    """
    own = names.keyspace_name(table)
    tables = cluster.texts("SELECT keyspace_name, table_name FROM system_schema.tables")
    tables += cluster.texts("SELECT keyspace_name, view_name FROM system_schema.views")
    found = [keyspace for keyspace, name in tables if name == table and not is_system_keyspace(keyspace)]
    if found not in ([], [own]):
        choices = " or ".join(qualified(keyspace, table) for keyspace in found)
        raise ImportProblem(f"name the keyspace too: --into {choices}")
    return own


def check_reachable(cluster: Cluster, keyspace: str, table: str) -> None:
    """Raise ImportProblem if ``--into`` names something that the import can't fill."""
    name = qualified(keyspace, table)
    if refusal := view_in_the_way(cluster, keyspace, table):
        raise ImportProblem(refusal)
    if (
        keyspace in own_postgres.USUAL_NAMES
        and not consistency_of(cluster, keyspace)
        and own_postgres.is_offered(cluster)
    ):
        raise ImportProblem(
            f"{name} looks like a table of PostgreSQL. {own_postgres.way_in(qualified('public', table))}\n"
            f"For a table of CQL, name another keyspace, or create the keyspace {keyspace} first"
        )


def prepared(cluster: Cluster, keyspace: str, tables: Sequence[Table], path: Path) -> dict[str, Destination]:
    """The empty tables that the operator has made for these files, where they differ from the proposed ones.

    Once the plan at ``path`` has begun to fill one, it needn't be empty.
    """
    found = {}
    for table in tables:
        layout = layout_of(cluster, keyspace, table.name)
        if layout.columns and difference(layout, table):
            before = _begun(path, keyspace, table.name)
            if before.append if before else not has_rows(cluster, keyspace, table.name):
                found[table.source] = Destination(keyspace, layout)
    return found


def _begun(path: Path, keyspace: str, table: str) -> Table | None:
    if not (path.exists() and path.with_suffix(".import").is_dir()):
        return None
    plan = plan_file.read(path)
    # The run names the cause if the state can't be read.
    with suppress(OSError, sqlite3.Error), closing(State(path)) as state:
        if plan.keyspace == keyspace and state.known(table):
            return next((one for one in plan.tables if one.name == table), None)
    return None


@dataclass(frozen=True)
class Destination:
    keyspace: str
    layout: Table

    def column_for(self, source: str) -> Column | None:
        """The column with that name, else the only one that an import would spell alike."""
        columns = self.layout.columns
        # A file's own column of row numbers gets this name.
        spelling = ROW_NUMBER if source == f"{ROW_NUMBER}_2" else _spelled(source)
        found = [one for one in columns if one.source == source and one.holds == "value"] or [
            one for one in columns if _spelled(one.name) == spelling
        ]
        return found[0] if len(found) == 1 else None

    def type_for(self, source: str) -> str:
        return column.type if (column := self.column_for(source)) else ""

    def table_for(self, source: SourceTable) -> Table:
        """Raises ImportProblem if a column of the files has no place, or the files lack a column of the key."""
        layout, columns = self.layout, self._matched(source)
        for spare in [one for one in layout.columns if one.name not in columns]:
            if spare.name == ROW_NUMBER:
                columns[spare.name] = spare
            elif moment := _timestamp_of(spare, columns):
                columns[spare.name] = replace(spare, source=moment.source, holds="microseconds")
            elif spare.name in layout.primary_key:
                raise ImportProblem(
                    f"{spare.name} is in the primary key of {self._name}, and the files have no such column; add it"
                    " to them"
                )
        return replace(
            layout,
            source=source.name,
            source_key=tuple(dict.fromkeys(columns[name].source for name in layout.primary_key)),
            columns=tuple(columns.values()),
            static=tuple(name for name in layout.static if name in columns),
            append=True,
        )

    @property
    def _name(self) -> str:
        return qualified(self.keyspace, self.layout.name)

    def _matched(self, source: SourceTable) -> dict[str, Column]:
        sources = [one.name for one in source.columns if one.name != ROW_NUMBER]
        spelled = names.column_names(sources)
        columns: dict[str, Column] = {}
        strangers = []
        for name in sources:
            found = self.column_for(name)
            if found and found.name != name and (found.name in columns or found.name in sources):
                found = self.column_for(spelled[name])
            if found is None or found.name in columns:
                strangers.append(name)
            else:
                columns[found.name] = replace(found, source=name)
        if strangers:
            raise ImportProblem(self._advice(strangers, has_header=bool(columns)))
        return columns

    def _advice(self, strangers: Sequence[str], *, has_header: bool) -> str:
        own = [one.name for one in self.layout.columns if one.name != ROW_NUMBER]
        flag = Options({}, "", "").flag
        text = (
            f"{self._name} has no column for {', '.join(strangers)}; it has {', '.join(own)}. Add columns with ALTER"
            f" TABLE, or use --into {self._name} with:"
            f"\n  {flag('name', 'COLUMN', strangers[0])} to name its column in the table"
            f"\n  {flag('name', '', strangers[0])} to leave it out"
        )
        if not has_header:
            text += f"\n  {flag('columns', ','.join(own))}, in the file's order, if the file has no header"
        return text


def _timestamp_of(spare: Column, columns: Mapping[str, Column]) -> Column | None:
    """The column whose microseconds it holds. Its name has a number if the files have a NAME_us of their own."""
    found = re.fullmatch(r"((.+)_us)(_[0-9]+)?", spare.name)
    if not found or (found[3] and not (found[1] in columns and columns[found[1]].holds == "value")):
        return None
    moment = columns.get(found[2])
    return moment if moment and (moment.type, spare.type) == ("timestamp", "smallint") else None


def _spelled(name: str) -> str:
    return names.column_names([name])[name]
