"""Reads a file as an import does, without a cluster: one source makes the plan, and another reads by it."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ourodb.connectors.importing.files.source import FileSource
from ourodb.connectors.importing.plan import Column, Table
from ourodb.connectors.importing.source import ROW_NUMBER, SourceTable, Unreadable


@dataclass
class Read:
    """Attributes:
    types, rows: without the row number, which is in ``numbers``.
    notes: of the file and of its columns.
    """

    key: tuple[str, ...]
    types: dict[str, str]
    rows: list[tuple[Any, ...]]
    numbers: list[int]
    rejected: list[Unreadable]
    notes: str
    options: dict[str, str]


def table_of(source: SourceTable, types: Mapping[str, str] | None = None) -> Table:
    columns = tuple(
        Column(one.name, (types or {}).get(one.name, one.cql_type), one.name) for one in source.columns
    )
    return Table(source.name, source.name, source.key, source.key, columns)


def read_all(
    path: Path,
    options: Mapping[str, str] | None = None,
    types: Mapping[str, str] | None = None,
    rows_each: int = 1000,
    into: Mapping[str, str] | None = None,
) -> dict[str, Read]:
    """Args:
    types: edits of the plan.
    into: the types of a table that exists.
    """
    options = {**(options or {}), "into": "own"} if into else options
    with closing(FileSource([str(path)], options or {})) as source:
        description = source.describe({"own": lambda name: into.get(name.lower(), "")} if into else None)
    tables = {}
    with closing(FileSource([str(path)], description.options)) as source:
        for described in description.tables:
            table = table_of(described, types)
            found = [
                row
                for part in source.parts(table, rows_each)
                for batch in source.read(table, part)
                for row in batch
            ]
            rows = [tuple(row) for row in found if not isinstance(row, Unreadable)]
            is_counted = described.key == (ROW_NUMBER,)
            notes = [
                *description.notes,
                *(f"{one.name}: {one.note}" for one in described.columns if one.note),
            ]
            tables[table.name] = Read(
                described.key,
                {column.name: column.type for column in table.columns if column.name != ROW_NUMBER},
                [row[:-1] for row in rows] if is_counted else rows,
                [row[-1] for row in rows] if is_counted else [],
                [row for row in found if isinstance(row, Unreadable)],
                "\n".join(notes),
                dict(description.options),
            )
    return tables


def read(path: Path, data: str | bytes | None = None, **how: Any) -> Read:
    """Write the file if there is data, and read its one table."""
    if data is not None:
        path.write_bytes(data.encode() if isinstance(data, str) else data)
    [table] = read_all(path, **how).values()
    return table
