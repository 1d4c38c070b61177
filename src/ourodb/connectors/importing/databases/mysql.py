"""MySQL and MariaDB as a source. ``mysql_types`` reads their values, and ``mysql_log`` follows their binlog.

The application goes on with the numbers of ``AUTO_INCREMENT`` and of MariaDB's sequences. A counter can be behind its
column, after an UPDATE of a key or an INSERT that names its own. The source would refuse the duplicate, but CQL's
INSERT replaces the row. So the next value lies beyond all that the counter's columns hold.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any, Final

from ourodb.base import limits
from ourodb.connectors.addresses import Address
from ourodb.connectors.importing.databases import keyset, mysql_charsets, mysql_types, mysql_writers
from ourodb.connectors.importing.databases.mysql_log import MysqlLog, obstacles
from ourodb.connectors.importing.databases.mysql_server import COLUMN_DENIED, Refused, Server, literal, quoted
from ourodb.connectors.importing.databases.mysql_types import Convert, Converters, Field, fields_of
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import (
    ROW_NUMBER,
    Description,
    Leftover,
    Part,
    Query,
    Row,
    SourceColumn,
    SourceTable,
)
from ourodb.connectors.problems import ImportProblem

_LEFTOVERS: Final = """
    SELECT 'trigger', TRIGGER_NAME, EVENT_OBJECT_TABLE FROM information_schema.TRIGGERS
    WHERE TRIGGER_SCHEMA = DATABASE()
    UNION ALL SELECT 'routine', ROUTINE_NAME, '' FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = DATABASE()
    UNION ALL SELECT 'event', EVENT_NAME, '' FROM information_schema.EVENTS WHERE EVENT_SCHEMA = DATABASE()
    UNION ALL SELECT 'history', '', TABLE_NAME FROM information_schema.TABLES
    WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE = 'SYSTEM VERSIONED'
"""
_COLUMNS: Final = """
    SELECT TABLE_NAME, COLUMN_NAME, COLUMN_DEFAULT FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE()
"""
_DISTINCT: Final = """
    SELECT COLUMN_NAME, CARDINALITY FROM information_schema.STATISTICS
    WHERE TABLE_SCHEMA = DATABASE() AND SEQ_IN_INDEX = 1
"""
_QUERIES: Final = f"""
    SELECT DIGEST_TEXT, COUNT_STAR FROM performance_schema.events_statements_summary_by_digest
    WHERE SCHEMA_NAME = DATABASE() AND DIGEST_TEXT REGEXP '^(SELECT .* FROM|UPDATE|DELETE|WITH) '
    AND DIGEST_TEXT NOT REGEXP '(information|performance)_schema'
    ORDER BY COUNT_STAR DESC LIMIT {limits.IMPORT_QUERIES_MAX}
"""


class MysqlSource:
    """Its one option is ``zero_dates``: 0000-00-00 is ``kept``, which only text can, or becomes ``null``."""

    def __init__(self, address: Address, options: Mapping[str, str]) -> None:
        for name, value in options.items():
            if name != "zero_dates" or value.strip().lower() not in ("null", "kept"):
                raise ImportProblem(
                    f"MySQL has no option {name}={value}; it has zero_dates=null and zero_dates=kept"
                )
        self._options = options
        self._nulls_zero_dates = options.get("zero_dates", "").strip().lower() == "null"
        self._server = Server(address)
        self._converters = Converters(self._server)

    def close(self) -> None:
        self._server.close()

    def describe(self) -> Description:
        from ourodb.connectors.importing.databases.reflection import reflect

        server = self._server
        fields = fields_of(server)
        reflected = reflect(
            "mysql+pymysql", partial(server.connect, sql_mode=""), name=server.address.database
        )
        rows = dict(self._ask_tables("TABLE_NAME, TABLE_ROWS"))
        tables = tuple(
            self._typed(one, fields[one.name], int(rows[one.name] or 0))
            for one in reflected.tables
            if one.name in fields
        )
        readable = {(table.name, column.name) for table in tables for column in table.columns}
        withheld = (
            Leftover("column", column.name, table.name, "this user may not read it")
            for table in reflected.tables
            for column in table.columns
            if (table.name, column.name) not in readable and column.name != ROW_NUMBER
        )
        queries, notes = self._queries()
        others = (Leftover(*row) for row in sorted(server.ask(_LEFTOVERS)))
        return replace(
            reflected,
            tables=tables,
            dialect="mysql",
            queries=queries,
            leftovers=(*reflected.leftovers, *others, *withheld),
            options=dict(self._options),
            notes=(*notes, *self._notes(tables)),
        )

    def _typed(self, table: SourceTable, fields: Sequence[Field], rows: int) -> SourceTable:
        odd, by_name = self._odd(table.name, fields), {one.name: one for one in fields}
        odd |= {
            one.name
            for one in fields
            if mysql_types.has_odd_default(one, nulls_zero_dates=self._nulls_zero_dates)
        }
        table = _readable(table, {*by_name, ROW_NUMBER})
        distinct = dict(self._server.ask(f"{_DISTINCT} AND TABLE_NAME = {literal(table.name)}"))

        def typed(reflected: SourceColumn) -> SourceColumn:
            if reflected.name not in by_name:
                return reflected
            field, is_key = by_name[reflected.name], reflected.name in table.key
            becomes_null = self._nulls_zero_dates and field.kind in mysql_types.DATES and not is_key
            return replace(
                mysql_types.column_of(field, is_odd=field.name in odd, is_key=is_key),
                is_nullable=reflected.is_nullable or becomes_null,
                is_long=field.is_long and not is_key,
                distinct=len(field.labels) or int(distinct.get(field.name) or 0),
            )

        # SQLAlchemy passes over a column that it can't parse, such as one with a line break in its name.
        columns = {name: SourceColumn(name, "", "", name not in table.key) for name in by_name}
        columns |= {one.name: one for one in table.columns}
        return replace(table, columns=tuple(map(typed, columns.values())), rows=rows)

    def _odd(self, table: str, fields: Sequence[Field]) -> set[str]:
        """The columns whose usual type can't hold a value of the first rows."""
        conditions = {one.name: condition for one in fields if (condition := mysql_types.oddity(one))}
        if not conditions:
            return set()
        if self._nulls_zero_dates:
            for one in fields:
                if one.kind in mysql_types.DATES:
                    conditions[one.name] += f" AND {quoted(one.name)} + 0 <> 0"
        columns, met = (
            ", ".join(map(quoted, conditions)),
            ", ".join(f"MAX({one})" for one in conditions.values()),
        )
        first = f"SELECT {columns} FROM {quoted(table)} LIMIT {limits.IMPORT_PROBED_ROWS_MAX}"
        found = self._server.ask(f"SELECT {met} FROM ({first}) AS t")
        return {name for name, is_odd in zip(conditions, found[0], strict=True) if is_odd == "1"}

    def _queries(self) -> tuple[tuple[Query, ...], list[str]]:
        lacking = "The frequent queries are unknown, since {}; or give them with --queries FILE."
        if self._server.variables("performance_schema").get("performance_schema") != "ON":
            return (), [
                lacking.format("performance_schema is off. Start the server with performance_schema=ON")
            ]
        try:
            found = self._server.ask(_QUERIES)
        except Refused:
            return (), [
                lacking.format("this user may not read them. GRANT SELECT ON performance_schema.* allows it")
            ]
        # A digest writes lists as (...) or ?, ..., and ends in ... if it was cut.
        texts = (
            (re.sub(r", \.\.\.", "", text.replace("(...)", "(?)")).strip(), calls) for text, calls in found
        )
        return tuple(Query(text, int(calls)) for text, calls in texts if not text.endswith("...")), []

    def _notes(self, tables: Sequence[SourceTable]) -> Iterator[str]:
        for obstacle in obstacles(self._server):
            yield f"For --follow, {obstacle}."
        if cascading := [table.name for table in tables if any(key.cascades for key in table.foreign_keys)]:
            yield (
                f"Foreign keys change rows of {', '.join(cascading)} by cascades, which the binlog lacks. While"
                " following, those rows stay as they were; --switch mends them."
            )
        if long := [
            f"{table.name}.{column.name}"
            for table in tables
            for column in table.columns
            if column.is_long and any(index[0] == column.name for index in (*table.indexes, *table.unique))
        ]:
            yield (
                f"No index is proposed for {', '.join(long)}: it would reject rows whose value reaches 64 KiB."
                " Add it to the plan if the values stay shorter."
            )
        folding = self._server.ask(
            "SELECT TABLE_NAME, COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE()"
            " AND COLUMN_KEY <> '' AND COLLATION_NAME LIKE '%\\_ci' AND DATA_TYPE NOT IN ('enum', 'set')"
        )
        known = {table.name for table in tables}
        if names := sorted(f"{table}.{column}" for table, column in folding if table in known):
            yield f"The source finds {', '.join(names)} in any letter case; the cluster only as they are written."

    def columns(self) -> Sequence[Sequence[str]]:
        kinds = dict(self._ask_tables("TABLE_NAME, TABLE_TYPE"))
        found = self._server.ask(
            "SELECT TABLE_NAME, COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE()"
            " ORDER BY ORDINAL_POSITION"
        )
        return [one for one in found if kinds.get(one[0]) in ("BASE TABLE", "SYSTEM VERSIONED")]

    def parts(self, table: Table, rows_each: int) -> list[Part]:
        fields = self._fields(table)
        rows = int(self._ask_tables("TABLE_ROWS", table.source)[0][0] or 0)
        if ROW_NUMBER in table.source_key or any(fields[name].is_short_year for name in table.source_key):
            return [Part(keyset.EVERYTHING, rows)]
        key = [fields[name] for name in table.source_key]
        select = f"SELECT {', '.join(one.ordered for one in key)} FROM {quoted(table.source)}"
        order = ", ".join(quoted(one.name) for one in key)

        def key_at(condition: str, offset: int) -> list[str] | None:
            found = self._server.ask_for_bytes(
                f"{select} WHERE {condition} ORDER BY {order} LIMIT 1 OFFSET {offset}"
            )
            return list(map(Field.literal, key, found[0])) if found else None

        return keyset.split(key_at, partial(_compared, key), rows_each, rows)

    def read(self, table: Table, part: Part) -> Iterator[Sequence[Row]]:
        fields = self._fields(table)
        readers = self._readers(table, fields)
        selected, texts = self._selection(table, fields)
        converts = [readers.get(name, int) for name in table.source_columns]
        numbered = table.source_columns.index(ROW_NUMBER) if ROW_NUMBER in table.source_key else None
        # Other engines keep writers out until the last row has been sent, or put aside.
        aside = "" if self._ask_tables("ENGINE", table.source) == [("InnoDB",)] else "SQL_BUFFER_RESULT "
        count = 0
        with self._server.stream(
            f"SELECT {aside}{selected} FROM {quoted(table.source)} WHERE {part.bounds}"
        ) as rows:
            while batch := keyset.batch(rows):
                if texts:
                    batch = [_with_texts(row, texts) for row in batch]
                converted: list[list[Any]] = [
                    [
                        None if value is None else convert(value)
                        for convert, value in zip(converts, row, strict=True)
                    ]
                    for row in batch
                ]
                if numbered is not None:
                    for row in converted:
                        row[numbered] = count = count + 1
                yield converted

    def log(self, name: str, tables: Sequence[Table], folder: str) -> MysqlLog:
        followed = [table for table in tables if ROW_NUMBER not in table.source_key]
        ways: dict[tuple[str, str], tuple[bool, bool]] = {}
        for table in followed:
            for column in table.source_columns:
                way = self._way(table, column)
                if ways.setdefault((table.source, column), way) != way:
                    raise ImportProblem(
                        f"give {table.source}.{column} one type and encoding in all tables of the plan"
                    )

        server = Server(self._server.address)
        converters = Converters(server)

        def reader(table: str, field: Field) -> Convert | None:
            way = ways.get((table, field.name))
            return None if way is None else converters.of(field, is_raw=way[0], nulls_zero_dates=way[1])

        return MysqlLog(server, followed, reader, Path(folder))

    def open_transactions(self, tables: Sequence[Table]) -> list[str]:
        return mysql_writers.open_writes(self._server, sorted({table.source for table in tables}))

    def next_values(self) -> Mapping[str, int]:
        server = self._server
        if not server.is_mariadb:
            # MySQL 8 would answer from a cache that is up to a day old.
            with suppress(Refused):
                server.ask("SET SESSION information_schema_stats_expiry = 0")
        counted = {
            table: column for table, column, _ in server.ask(f"{_COLUMNS} AND EXTRA LIKE '%auto_increment%'")
        }
        filled = server.ask(
            f"{_COLUMNS} AND COLUMN_DEFAULT LIKE 'nextval(%' AND NUMERIC_PRECISION IS NOT NULL"
        )
        tables = self._ask_tables("TABLE_NAME, TABLE_TYPE, AUTO_INCREMENT, TABLE_SCHEMA")
        values = {}
        for name, kind, counter, database in sorted(tables):
            if kind == "SEQUENCE":
                value, step = map(
                    int, server.ask(f"SELECT next_not_cached_value, increment FROM {quoted(name)}")[0]
                )
                calls = (f"nextval({quoted(database)}.{quoted(name)})", f"nextval({quoted(name)})")
                columns = [(table, column) for table, column, default in filled if default in calls]
                values[name] = _beyond(server, columns, value, step or 1)
            elif name in counted:
                values[f"{name}.{counted[name]}"] = _beyond(
                    server, [(name, counted[name])], int(counter or 1), 1
                )
        return values

    def _ask_tables(self, columns: str, table: str = "") -> list[Any]:
        only = f" AND TABLE_NAME = {literal(table)}" if table else ""
        return self._server.ask(
            f"SELECT {columns} FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE(){only}"
        )

    def _fields(self, table: Table) -> dict[str, Field]:
        fields = {one.name: one for one in fields_of(self._server, table.source).get(table.source, ())}
        if not fields:
            raise ImportProblem(
                f"the source has no table {table.source} that this user may read; correct the plan"
            )
        for name in table.source_columns:
            if name not in fields and name != ROW_NUMBER:
                raise ImportProblem(
                    f"the source's table {table.source} has no column {name}; correct the plan"
                )
        return fields

    def _way(self, table: Table, name: str) -> tuple[bool, bool]:
        """How the plan wants a column read: whether text stays bytes, and whether zero dates are null."""
        columns = [column for column in table.columns if column.source == name]
        is_dated = any(column.type in ("date", "timestamp") for column in columns)
        return any(column.encoding for column in columns), self._nulls_zero_dates and is_dated

    def _selection(self, table: Table, fields: Mapping[str, Field]) -> tuple[str, list[int]]:
        """What to select, and the places of the texts that the server converts."""
        selected = [fields[name].selected if name in fields else "NULL" for name in table.source_columns]
        texts = []
        for place, name in enumerate(table.source_columns):
            if (
                name in fields
                and mysql_charsets.needs_server(fields[name].charset)
                and not self._way(table, name)[0]
            ):
                selected[place], stored = mysql_charsets.selections(quoted(name))
                selected.append(stored)
                texts.append(place)
        return ", ".join(selected), texts

    def _readers(self, table: Table, fields: Mapping[str, Field]) -> dict[str, Convert]:
        ways = {name: self._way(table, name) for name in table.source_columns if name in fields}
        return {
            name: self._converters.of(fields[name], is_raw=is_raw, nulls_zero_dates=nulls)
            for name, (is_raw, nulls) in ways.items()
        }


def _readable(table: SourceTable, names: set[str]) -> SourceTable:
    """The table's definition also has the columns that grants withhold from this user."""
    columns, key = tuple(one for one in table.columns if one.name in names), table.key
    if not names.issuperset(key):
        columns, key = (*columns, SourceColumn(ROW_NUMBER, "", "bigint", is_nullable=False)), (ROW_NUMBER,)
    return replace(
        table,
        columns=columns,
        key=key,
        foreign_keys=tuple(one for one in table.foreign_keys if names.issuperset(one.columns)),
        unique=tuple(filter(names.issuperset, table.unique)),
        indexes=tuple(filter(names.issuperset, table.indexes)),
    )


def _with_texts(row: Row, places: Sequence[int]) -> Row:
    """The server has converted the texts at these places. What it says of their stored bytes ends the row."""
    values = list(row[: -len(places)])
    for place, stored in zip(places, row[-len(places) :], strict=True):
        values[place] = mysql_charsets.converted(values[place], stored)
    return values


def _compared(key: Sequence[Field], operator: str, values: Sequence[str]) -> str:
    """Spelt out column by column, since the servers use no index for ``(a, b) > (1, 2)``."""
    condition = f"{quoted(key[-1].name)} {operator} {values[-1]}"
    for field, value in zip(key[-2::-1], values[-2::-1], strict=True):
        name = quoted(field.name)
        condition = f"({name} {operator[0]} {value} OR {name} = {value} AND {condition})"
    return condition


def _beyond(server: Server, columns: list[tuple[str, str]], value: int, step: int) -> int:
    """The counter's first value, from this one on, that has passed all values of the columns."""
    for last in _extremes(server, columns, "MAX" if step > 0 else "MIN"):
        value += step * max((last - value) // step + 1, 0)
    return value


def _extremes(server: Server, columns: list[tuple[str, str]], function: str) -> Iterator[int]:
    for table, column in columns:
        try:
            [(last,)] = server.ask(f"SELECT {function}({quoted(column)}) FROM {quoted(table)}")
        except Refused as error:
            # A column that this user may not read isn't in the cluster.
            if error.number not in COLUMN_DENIED:
                raise
        else:
            if last is not None:
                yield int(Decimal(last))
