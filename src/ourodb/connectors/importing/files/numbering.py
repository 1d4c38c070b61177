"""Finds the file that a table without a key was made from, among the files that are added to it.

A file that has a table to itself counts its rows from 1, and an appended one from its ``Entry.row_base``. Under that
base the first file would arrive twice. The table doesn't record its file, so its rows have to tell.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace

from ourodb.base import limits
from ourodb.connectors.cluster import Cluster, listed
from ourodb.connectors.importing import names
from ourodb.connectors.importing.files import union
from ourodb.connectors.importing.files.entries import Entry
from ourodb.connectors.importing.files.options import checked
from ourodb.connectors.importing.files.source import FileSource, reading_types
from ourodb.connectors.importing.files.text import START
from ourodb.connectors.importing.plan import Plan
from ourodb.connectors.importing.source import ROW_NUMBER, Unreadable
from ourodb.connectors.importing.values import Cells, Converter
from ourodb.connectors.problems import Unfit
from ourodb.cql.schema.names import qualified


def first_file(
    cluster: Cluster, plan: Plan, paths: Sequence[str], given: Mapping[str, str]
) -> tuple[str, str] | None:
    """Return the option that has to be 0 for that file, and a note.

    Args:
        plan: for one table, which exists.
        given: the operator's options.
    Raises:
        ImportProblem: a file may be that one or not, and the operator has to choose.
    """
    [table] = plan.tables
    stored = _StoredRows(cluster, plan)
    if ROW_NUMBER not in table.source_key or stored.has_any(range(1, limits.IMPORT_LOOKUPS_MAX + 1)) is False:
        return None
    question, values = None, checked(given)
    with closing(FileSource(paths, plan.options)) as source:
        entries = source.entries_of(table)
        if any(entry.row_base() == 0 for entry in entries):
            return None
        for entry in (one for one in entries if replace(one.options, values=values).get("row_base") is None):
            with closing(entry.contents):
                matches = stored.matches(entry)
                if matches.count(True) <= matches.count(False):
                    continue
                columns = union.own_types(entry, reading_types(table))
                rows = sum(span[1] for span in entry.spans(columns, limits.IMPORT_PART_ROWS))
            options, has_more = entry.options, stored.has_any([rows + 1])
            called = (entry.contents.name, entry.sheet or options.table)
            is_namesake = any(names.table_names([one])[one] == table.name for one in called)
            as_new = f"{options.flag('row_base', entry.row_base())} adds all of its rows as new ones"
            if is_namesake and all(matches) and stored.has_any([rows]) and not has_more:
                return options.key(
                    "row_base"
                ), f"{options.label}: the table was made from it, and has its rows; {as_new}"
            if is_namesake or not has_more:
                question = question or options.problem(
                    f"{stored.name} has no key but {ROW_NUMBER}, and begins with rows of this file. Choose one:"
                    f"\n  {options.flag('row_base', 0)} if the table was made from it; that adds only what is missing"
                    f"\n  {as_new}"
                )
    if question:
        raise question
    return None


def check_appending(cluster: Cluster, plan: Plan, paths: Sequence[str], given: Mapping[str, str]) -> None:
    """Raise ImportProblem if a file's rows would be added to a table that may have them, from before it has changed.

    Args:
        plan, given: as for ``first_file``.
    """
    [table] = plan.tables
    stored, values = _StoredRows(cluster, plan), checked(given)
    if ROW_NUMBER not in table.source_key or stored.is_empty():
        return
    with closing(FileSource(paths, plan.options)) as source:
        for entry in source.entries_of(table):
            chosen, base = replace(entry.options, values=values), entry.row_base()
            is_chosen = chosen.get("keyless") or chosen.get("row_base") is not None
            if (
                base
                and not is_chosen
                and not stored.has_any(range(base + 1, base + limits.IMPORT_LOOKUPS_MAX + 1))
            ):
                raise entry.options.problem(
                    f"{stored.name} has rows, and no key but {ROW_NUMBER}. If this file was imported before it was"
                    " changed or moved, its rows would be there twice. If they are new, add --option keyless=append"
                )


class _StoredRows:
    def __init__(self, cluster: Cluster, plan: Plan) -> None:
        [self._table] = plan.tables
        self.name = qualified(plan.keyspace, self._table.name)
        self._cluster = cluster
        self._converter = Converter(self._table)

    def is_empty(self) -> bool:
        return next(self._cluster.rows(f"SELECT {ROW_NUMBER} FROM {self.name} LIMIT 1"), None) is None

    def has_any(self, numbers: Sequence[int]) -> bool | None:
        """None if the key has further columns, so that only a scan could tell."""
        if self._table.source_key != (ROW_NUMBER,):
            return None
        return any(self._found([self._converter.key({ROW_NUMBER: number}) for number in numbers]))

    def matches(self, entry: Entry) -> list[bool | None]:
        """Whether the table has the values of each of the first rows, counted from 1; None if it lacks the row."""
        rows = []
        for batch in union.read(
            entry, reading_types(self._table), (0, limits.FILE_RECOGNIZED_ROWS_MAX, *START), base=0
        ):
            for row in batch:
                if not isinstance(row, Unreadable):
                    with suppress(Unfit):
                        rows.append(self._converter.cells(row))
        return [
            None if found is None else found == own
            for own, found in zip(rows, self._found(rows), strict=True)
        ]

    def _found(self, rows: Sequence[Cells]) -> list[Cells | None]:
        key, columns = self._table.primary_key, [one.name for one in self._converter.columns]
        statement = f"SELECT {listed(columns)} FROM {self.name} WHERE {listed(key, '{} = ?', ' AND ')}"
        return list(self._cluster.first_rows(statement, [cells[: len(key)] for cells in rows]))
