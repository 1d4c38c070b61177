"""SQLite as a source. ``sqlite_file`` reads it, ``sqlite_types`` chooses types, and ``sqlite_log`` polls it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

from ourodb.base import limits
from ourodb.connectors.addresses import Address
from ourodb.connectors.importing.databases import keyset
from ourodb.connectors.importing.databases.sqlite_file import SqliteFile, quoted
from ourodb.connectors.importing.databases.sqlite_log import Followed, SqliteLog
from ourodb.connectors.importing.databases.sqlite_types import UNITS, Survey, moment
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import (
    ROW_NUMBER,
    Description,
    Leftover,
    Part,
    Row,
    SourceColumn,
    SourceTable,
)
from ourodb.connectors.problems import ImportProblem

_ROWID: Final = "rowid"
_TOKEN: Final = re.compile(
    r"""(?P<comment>--[^\n]*|/\*.*?\*/)|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|[\w$\x80-\U0010ffff]+|\S""",
    re.DOTALL,
)
_SHADOWS: Final = {
    "fts3": ("content", "segments", "segdir", "stat"),
    "fts4": ("content", "segments", "segdir", "stat", "docsize"),
    "fts5": ("content", "data", "idx", "config", "docsize"),
    **dict.fromkeys(("rtree", "rtree_i32", "geopoly"), ("node", "parent", "rowid")),
}
"""The endings of the tables in which SQLite's own modules keep a virtual table."""
_UNLESS: Final = {"content": r"\bcontent\s*=", "docsize": r"\b(columnsize\s*=\W*0|matchinfo\s*=)"}
"""With such an argument the module makes no such table, and one of that name is the application's."""


class SqliteSource:
    """Its options are ``TABLE.COLUMN = UNIT``, for times that are stored as numbers, and ``ouro_row = rowid``.

    Without that one, the rows of a table without a key are counted.
    """

    def __init__(self, address: Address, options: Mapping[str, str]) -> None:
        self._keeps_rowids = options.get(ROW_NUMBER) == _ROWID
        self._units = {
            name: " ".join(unit.lower().replace("_", " ").split())
            for name, unit in options.items()
            if (name, unit) != (ROW_NUMBER, _ROWID)
        }
        for name, unit in self._units.items():
            if "." not in name or unit not in UNITS:
                raise ImportProblem(
                    f"SQLite has no option {name}={unit}. It has {ROW_NUMBER}={_ROWID}, and TABLE.COLUMN=UNIT for"
                    f" times that are stored as numbers; the units are {', '.join(UNITS)}"
                )
        self._file = SqliteFile(address.paths[0])

    def close(self) -> None:
        self._file.close()

    def describe(self) -> Description:
        from ourodb.connectors.importing.databases.reflection import reflect

        virtual, shadows = self._virtual_tables()
        triggers = self._file.ask(
            "SELECT name, tbl_name FROM sqlite_master WHERE type = 'trigger' ORDER BY name"
        )
        reflected = reflect(
            "sqlite", self._file.connect, name=Path(self._file.path).stem, skip={*virtual, *shadows}
        )
        units: dict[str, str] = {}
        notes: list[str] = []
        tables = tuple(self._surveyed(table, units, notes) for table in reflected.tables)
        known = {f"{table.name}.{column.name}" for table in tables for column in table.columns}
        if unknown := sorted(self._units.keys() - known):
            raise ImportProblem(
                f"the option {unknown[0]} names no column; write TABLE.COLUMN as the source does"
            )
        aliases = dict(self._rowid_aliases())
        hidden = [one for one in tables if one.name not in aliases and self._file.rowid(one.name)]
        rowids = {ROW_NUMBER: _ROWID} if any(one.key == (ROW_NUMBER,) for one in hidden) else {}
        if keyed := [one.name for one in hidden if one.key != (ROW_NUMBER,)]:
            notes.append(
                f"These have keys of their own, so their rowids aren't imported: {', '.join(keyed)}."
            )
        leftovers = (
            *(
                replace(one, detail=self._formulas(one.table)[one.name]) if one.kind == "generated" else one
                for one in reflected.leftovers
            ),
            *(Leftover("sequence", column, table) for table, column in aliases.items()),
            *(Leftover("trigger", name, table) for name, table in triggers),
            *(
                Leftover("virtual table", name, detail=f"kept in {', '.join(own)}" if own else "")
                for name, own in virtual.items()
            ),
        )
        return replace(
            reflected,
            tables=tables,
            dialect="sqlite",
            leftovers=tuple(dict.fromkeys(leftovers)),
            options=units | self._units | rowids,
            notes=tuple(notes),
        )

    def _formulas(self, table: str) -> dict[str, str]:
        """Of the generated columns. SQLAlchemy's pattern misses the short form, and runs on to the end of a line."""
        [(text,)] = self._file.ask("SELECT sql FROM sqlite_master WHERE type = 'table' AND name = ?", table)
        formulas, depth, start = [], 0, 0
        for before, token in pairwise(one for one in _TOKEN.finditer(text) if not one["comment"]):
            depth += {"(": 1, ")": -1}.get(token[0], 0)
            if (depth, before[0].upper(), token[0]) == (2, "AS", "("):
                start = token.end()
            elif start and depth == 1:
                formulas.append(text[start : token.start()])
                start = 0
        names = self._file.ask("SELECT name FROM pragma_table_xinfo(?) WHERE hidden > 1 ORDER BY cid", table)
        return {name: formula for (name,), formula in zip(names, formulas, strict=True)}

    def _surveyed(self, table: SourceTable, units: dict[str, str], notes: list[str]) -> SourceTable:
        """Give the columns their types, by the first rows."""
        declared = dict(self._file.ask("SELECT name, type FROM pragma_table_xinfo(?)", table.name))
        surveys = {
            one.name: Survey(one.name, declared[one.name]) for one in table.columns if one.name in declared
        }
        rows = 0
        for batch in self._file.batches(table.name, list(map(quoted, surveys))):
            for survey, values in zip(surveys.values(), zip(*batch, strict=True), strict=True):
                survey.add(values)
            rows += len(batch)
            if rows >= limits.IMPORT_PROBED_ROWS_MAX:
                notes.append(
                    f"The types of {table.name} suit its first {rows:,} rows; later ones may be rejected."
                )
                rows = sum(part.rows for part in self._file.parts(table.name, limits.IMPORT_PART_ROWS))
                break
        key = table.key
        if key != (ROW_NUMBER,) and (flaw := self._flaw(table.name, [surveys[name] for name in key])):
            notes.append(f"The key of {table.name} {flaw}, so its rows are numbered instead.")
            key = (ROW_NUMBER,)
        columns = []
        for reflected, survey in zip(table.columns, surveys.values(), strict=False):
            column, unit = survey.column(is_key=survey.name in key)
            option = f"{table.name}.{survey.name}"
            if option in self._units:
                is_finer = float in survey.kinds or column.has_microseconds
                column = replace(column, cql_type="timestamp", has_microseconds=is_finer, note="")
            elif unit:
                units[option] = unit
            columns.append(replace(column, is_nullable=reflected.is_nullable or survey.has_nulls))
        if key == (ROW_NUMBER,) and self._file.rowid(table.name):
            note = (
                f'the rowid with the option {ROW_NUMBER} = "{_ROWID}", as proposed; else a count of the rows'
            )
            columns.append(SourceColumn(ROW_NUMBER, _ROWID, "bigint", is_nullable=False, note=note))
        elif key == (ROW_NUMBER,):
            columns.append(SourceColumn(ROW_NUMBER, "", "bigint", is_nullable=False))
        return replace(table, columns=tuple(columns), key=key, rows=rows)

    def _flaw(self, table: str, key: Sequence[Survey]) -> str:
        """Why the key can't name the rows in the cluster. SQLite allows nulls in it, and has both 1 and '1'."""
        if any(survey.has_nulls for survey in key):
            return "has nulls"
        if any(len(survey.kinds) > 1 for survey in key):
            spelt = ", ".join(f"CAST({quoted(survey.name)} AS BLOB)" for survey in key)
            if self._file.ask(f"SELECT 1 FROM {quoted(table)} GROUP BY {spelt} HAVING count(*) > 1 LIMIT 1"):
                return "has values that differ only in their type"
        return ""

    def columns(self) -> Iterator[Sequence[str]]:
        """Only its module knows the columns of a virtual table, and this process may lack the module."""
        self._file.version()  # It opens a file that has taken the place of the old one.
        found = self._file.ask(
            "SELECT own.name, part.name FROM sqlite_master AS own, pragma_table_xinfo(own.name) AS part"
            " WHERE own.type = 'table' AND own.rootpage AND own.name NOT GLOB 'sqlite_*' ORDER BY part.cid"
        )
        virtual, shadows = self._virtual_tables()
        yield from (one for one in found if one[0] not in shadows)
        yield from ((name, _ROWID) for name in virtual)

    def open_transactions(self, tables: Sequence[Table]) -> list[str]:
        """SQLite has one lock for all tables."""
        return [
            f"the open transaction of {f'process {process}' if process else 'another program'}"
            for process in self._file.writers()
        ]

    def _kept_rowid(self, table: str) -> str:
        return self._file.rowid(table) if self._keeps_rowids else ""

    def parts(self, table: Table, rows_each: int) -> list[Part]:
        parts = self._file.parts(table.source, rows_each)
        if ROW_NUMBER in table.source_key and not self._kept_rowid(table.source):
            return [Part(keyset.EVERYTHING, sum(part.rows for part in parts))]
        return parts

    def read(self, table: Table, part: Part) -> Iterator[Sequence[Row]]:
        names, units = table.source_columns, self._units_of(table)
        rowid = self._kept_rowid(table.source)
        is_numbered = ROW_NUMBER in table.source_key and not rowid
        columns = [(rowid or "NULL") if name == ROW_NUMBER else quoted(name) for name in names]
        timed = [(place, partial(moment, units[name])) for place, name in enumerate(names) if units[name]]
        count = 0
        for batch in self._file.batches(table.source, columns, part.bounds):
            if not timed and not is_numbered:
                yield batch
                continue
            rows: list[list[Any]] = list(map(list, batch))
            for row in rows:
                for place, convert in timed:
                    row[place] = convert(row[place])
                if is_numbered:
                    row[names.index(ROW_NUMBER)] = count = count + 1
            yield rows

    def _units_of(self, table: Table) -> dict[str, str]:
        """For each column of the source, the unit of its numbers if they become times, else ""."""
        timed = {column.source for column in table.columns if column.type in ("timestamp", "date")}
        return {
            name: self._units.get(f"{table.source}.{name}", "") if name in timed else ""
            for name in table.source_columns
        }

    def log(self, name: str, tables: Sequence[Table], folder: str) -> SqliteLog:
        followed: dict[str, Followed] = {}
        for table in tables:
            if ROW_NUMBER in table.source_key:
                continue
            one = followed.setdefault(table.source, Followed(table.source, table.source_key))
            one.kept.update(column.source for column in table.columns if column.name in table.primary_key)
            for column, unit in self._units_of(table).items():
                if one.units.setdefault(column, unit) != unit:
                    raise ImportProblem(
                        f"give {table.source}.{column} the same type in all tables of the plan"
                    )
        return SqliteLog(self._file.path, list(followed.values()), Path(folder))

    def next_values(self) -> Mapping[str, int]:
        has_sequences = self._file.ask("SELECT 1 FROM sqlite_master WHERE name = 'sqlite_sequence'")
        given = (
            dict(self._file.ask("SELECT name, CAST(ifnull(seq, 0) AS INTEGER) FROM sqlite_sequence"))
            if has_sequences
            else {}
        )
        values = {}
        for table, column in self._rowid_aliases():
            greatest = self._file.ask(f"SELECT max({quoted(column)}) FROM {quoted(table)}")[0][0]
            values[f"{table}.{column}"] = max(greatest or 0, given.get(table, 0)) + 1
        for table in self._ordinary_tables():
            has_key = self._file.ask("SELECT 1 FROM pragma_table_info(?) WHERE pk", table)
            if not has_key and (rowid := self._kept_rowid(table)):
                greatest = self._file.ask(f"SELECT max({rowid}) FROM {quoted(table)}")[0][0]
                values[f"{table}.{rowid}"] = (greatest or 0) + 1
        return values

    def _rowid_aliases(self) -> list[tuple[str, str]]:
        """The columns that SQLite numbers itself. They are the only primary keys without an index."""
        alias = (
            "SELECT name FROM pragma_table_info(?) WHERE pk"
            " AND NOT EXISTS (SELECT 1 FROM pragma_index_list(?) WHERE origin = 'pk')"
        )
        return [
            (table, column)
            for table in self._ordinary_tables()
            for (column,) in self._file.ask(alias, table, table)
        ]

    def _ordinary_tables(self) -> list[str]:
        virtual, _ = self._virtual_tables()
        return sorted({table for table, _ in self.columns()} - virtual.keys())

    def _virtual_tables(self) -> tuple[dict[str, list[str]], set[str]]:
        """Each with the tables in which it is kept, and all of those.

        ``PRAGMA table_list`` goes by their names alone, so it takes an application's table for one of them.
        """
        listed = self._file.ask(
            "SELECT name, rootpage, sql FROM sqlite_master WHERE type = 'table' ORDER BY name"
        )
        stored = {name for name, page, _ in listed if page}
        virtual = {
            name: [shadow for ending in _shadow_endings(sql) if (shadow := f"{name}_{ending}") in stored]
            for name, page, sql in listed
            if not page
        }
        return virtual, {name for own in virtual.values() for name in own}


def _shadow_endings(statement: str) -> list[str]:
    found = re.search(r"\busing\W+(\w+)(.*)", statement.lower(), re.DOTALL)
    module, arguments = found.groups() if found else ("", "")
    return [
        one for one in _SHADOWS.get(module, ()) if not (one in _UNLESS and re.search(_UNLESS[one], arguments))
    ]
