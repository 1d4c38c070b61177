"""An engine without nodes: its tables' rows are given, and DuckDB runs in this process."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import SimpleNamespace
from typing import Any

from ourodb.cql.types import CqlType, parse_type
from ourodb.query.analysis.functions.core import Factory
from ourodb.query.analysis.functions.native import functions_by_name
from ourodb.query.sql_messages import Ask, Question
from ourodb.sql.engine import engine as engines
from ourodb.sql.engine.engine import Engine, Task
from ourodb.sql.fetch.arrow import Relation
from ourodb.sql.fetch.catalog import Table
from ourodb.sql.fetch.cells import Cells
from ourodb.sql.fetch.fetcher import Fetched

Rows = Sequence[Sequence[str | bytes | None]]


class Given:
    """Stands for ``fetching.Fetcher``: all rows of each table, as many as it has."""

    rows: Mapping[str, Rows] = {}
    is_part = False

    def __init__(self, _connections: Any, statement: Any, *_: Any) -> None:
        self.fetched: dict[int, Any] = {}
        self.borrowed: list[Any] = []
        self._statement = statement

    def run(self) -> None:
        for number, source in enumerate(self._statement.sources):
            relation, rows = Relation(source.types), self.rows[source.table.name]
            column = _total if source.is_totals else _column
            # Two pages, as a ring gives them.
            for part in (rows[:1], rows[1:]):
                relation.add([Cells.of(column(source.table.columns, name, part)) for name in source.columns])
            self.fetched[number] = Fetched(relation)


def _column(types: Mapping[str, CqlType], name: str, rows: Rows) -> list[bytes | None]:
    place = list(types).index(name)
    return [_cell(types[name], row[place]) for row in rows]


def _total(types: Mapping[str, CqlType], selector: str, rows: Rows) -> list[bytes | None]:
    """What a node's aggregate makes of these rows."""
    function, name = (part.strip('")') for part in selector.split("("))
    if name == "*":
        return [len(rows).to_bytes(8, "big")]
    found = functions_by_name()[function]
    made = [each.make([types[name]], None) if isinstance(each, Factory) else each for each in found]
    state = next(each for each in made if each.argument_types[0] == types[name]).new_state(None)
    for value in _column(types, name, rows):
        state.add([value])
    return [state.result()]


def _cell(type_: CqlType, value: str | bytes | None) -> bytes | None:
    return type_.parse(value) if isinstance(value, str) else value


class InProcess:
    """Answers SQL about these tables."""

    def __init__(self, tables: Mapping[str, tuple[Mapping[str, str | CqlType], Rows]]) -> None:
        """
        Args:
            tables: the types of their columns in CQL, and their rows: values, or what stands within quotes in CQL.
        """
        found = {
            name: Table(
                "ks",
                name,
                {
                    column: parse_type(type_) if isinstance(type_, str) else type_
                    for column, type_ in columns.items()
                },
                [next(iter(columns))],
            )
            for name, (columns, _) in tables.items()
        }
        self._rows = {name: rows for name, (_, rows) in tables.items()}
        self._engine = Engine(("127.0.0.1", 9))
        self._engine._catalog = 1, {"ks": found}
        self._engine._connections = SimpleNamespace(own=lambda _: None, give_back=lambda _: None)  # type: ignore[assignment]

    def ask(self, text: str, *values: bytes | None) -> tuple[list[str], list[list[bytes | None]]]:
        """The types of the result, and its cells. Raises RequestError."""
        before = engines.Fetcher
        engines.Fetcher = Given  # type: ignore[assignment,misc]
        Given.rows = self._rows
        try:
            answer = self._engine.run(Question(Ask.RUN, text, "ks", 1, values), Task(60))
        finally:
            engines.Fetcher = before  # type: ignore[misc]
        columns = self._engine._compiled(Question(Ask.RUN, text, "ks", 1))[1]
        return [type_.cql_name for _, type_ in columns], [_cells(row) for row in answer.rows]


def _cells(row: bytes) -> list[bytes | None]:
    cells: list[bytes | None] = []
    at = 0
    while at < len(row):
        length = int.from_bytes(row[at : at + 4], "big", signed=True)
        at += 4
        cells.append(None if length < 0 else row[at : at + length])
        at += max(length, 0)
    return cells
