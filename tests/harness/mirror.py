"""An import without a cluster: a source's rows and changes go into dictionaries, by the proposed plan."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from msgspec.structs import replace

from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.proposal import propose
from ourodb.connectors.importing.source import Change, Reached, Truncated, open_source
from ourodb.connectors.importing.values import Converter, column_type

Rows = dict[tuple[bytes | None, ...], list[bytes | None]]


class Mirror:
    """Attributes:
    tables: the plan's, by the source's names.
    copies: what the cluster would have.
    """

    def __init__(
        self, address: str, folder: Path, options: dict[str, str] | None = None, password: str = ""
    ) -> None:
        self.folder = folder
        first = open_source(address, password, options)
        self.description = first.describe()
        first.close()
        self.source = open_source(address, password, self.description.options)
        self.tables = {one.table.source: one.table for one in propose(self.description, []).values()}
        self.copies: dict[str, Rows] = {}
        self.position = ""

    def close(self) -> None:
        self.source.close()

    def types(self, table: str) -> dict[str, str]:
        return {column.name: column.type for column in self.tables[table].columns}

    def edit(self, table: str, column: str, **changes: str) -> None:
        columns = tuple(
            replace(one, **changes) if one.name == column else one for one in self.tables[table].columns
        )
        self.tables[table] = replace(self.tables[table], columns=columns)

    def rows(self, table: str, rows_each: int = 1000) -> list[Any]:
        plan = self.tables[table]
        parts = self.source.parts(plan, rows_each)
        return [row for part in parts for batch in self.source.read(plan, part) for row in batch]

    def read(self, table: str, rows_each: int = 1000) -> Rows:
        """Fails if two rows have one key."""
        converter, rows = Converter(self.tables[table]), self.rows(table, rows_each)
        found = {tuple(cells[: converter.key_length]): cells for cells in map(converter.cells, rows)}
        assert len(found) == len(rows)
        return found

    def values(self, table: str, column: str) -> list[Any]:
        """As a client would read them, in the order of the source's rows."""
        converter = Converter(self.tables[table])
        place = [one.name for one in converter.columns].index(column)
        decode = column_type(converter.columns[place].type).decode
        return [None if cells[place] is None else decode(cells[place]) for cells in self.read(table).values()]

    def log(self) -> Any:
        """A new one each time, as after a kill."""
        return self.source.log("test", list(self.tables.values()), str(self.folder))

    def begin(self) -> None:
        """Begin the log, and copy."""
        self.position = self.log().begin()
        self.copies = {name: self.read(name) for name in self.tables}

    def follow(self, *, confirms: bool = True) -> list[Change | Truncated]:
        """Apply what was committed, and return it."""
        log, changes = self.log(), []
        for event in log.changes(self.position, until_now=True):
            if not isinstance(event, Reached):
                changes.append(event)
                self.apply(event)
            elif confirms:
                self.position = event.position
                log.confirm(event.position)
        return changes

    def apply(self, change: Change | Truncated) -> None:
        table: Table = self.tables[change.table]
        rows, converter = self.copies[change.table], Converter(table)
        if isinstance(change, Truncated):
            rows.clear()
            return
        if change.old is not None:
            rows.pop(tuple(converter.key(change.old)), None)
        if change.new is not None:
            cells = converter.cells([change.new[name] for name in table.source_columns])
            rows[tuple(converter.key(change.new))] = cells

    def assert_follows(self) -> None:
        self.follow()
        for name in self.tables:
            assert self.copies[name] == self.read(name), name
