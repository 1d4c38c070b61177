"""Draws statements of CQL about the keyspace ``ks`` as it is at the moment; all but transactions."""

from __future__ import annotations

import re
from collections.abc import Sequence
from random import Random

from tests.cql.drawn_terms import LITERALS, NATIVE, Terms

from ourodb.cql.schema.model import Column, Keyspace, Table
from ourodb.cql.types import BIGINT, INT, ListType, MapType, SetType, TupleType, UserType, native
from ourodb.cql.wire.primitives import Value

OPTIONS = """comment default_time_to_live gc_grace_seconds cdc compaction compression caching speculative_retry id
    read_repair tombstone_gc bloom_filter_fp_chance crc_check_chance min_index_interval memtable extensions""".split()
SETTINGS = """1|0|-1|true|'x'|''|NaN|1e999|99999999999|'99p'|'NaNms'|0x|{}|{'mode': 'immediate'}|{1: null}|{'class': ''}
    |{'class': 'SizeTieredCompactionStrategy', 'min_threshold': 'x'}|{'chunk_length_in_kb': 0}|{'keys': [1]}""".split(
    "|"
)
SASI = " USING 'org.apache.cassandra.index.sasi.SASIIndex'"
INDEXES = [
    *("", "", "", " USING 'sai'", " USING 'sai'", SASI),
    " USING 'sai' WITH OPTIONS = {'case_sensitive': false, 'ascii': true}",
    f"{SASI} WITH OPTIONS = {{'mode': 'CONTAINS'}}",
    f"{SASI} WITH OPTIONS = {{'analyzer_class': 'org.apache.cassandra.index.sasi.analyzer.StandardAnalyzer'}}",
]
COMPARISONS = ("=", "=", "<", "<=", ">", ">=")
TOKEN = re.compile(r"'[^']*'|[\w?.-]+|\S")


def names(columns: Sequence[Column]) -> str:
    return ", ".join([column.name for column in columns])


class Statements:
    def __init__(self, random: Random) -> None:
        self.draw = Terms(random)

    def next(self, keyspace: Keyspace) -> tuple[str, list[Value]]:
        """A statement and its bound values."""
        draw = self.draw
        draw.values, draw.has_markers = [], draw.one_in(3)
        if len(keyspace.tables) < 2:
            return self._create_table(keyspace), []
        table = draw.pick(*keyspace.tables.values())
        if draw.one_in(7):
            draw.has_markers = draw.one_in(30)
            text = self._definition(table)
        elif draw.one_in(4):
            selector = self._selector(list(table.columns.values()))
            text = f"SELECT {draw.maybe(3, 'JSON ')}{selector} FROM {table.name}"
        elif draw.one_in(2):
            text = self._select(draw.pick(table, table, *[view.table for view in table.views.values()]))
        elif draw.one_in(8):
            parts = draw.some(lambda: self._write(draw.pick(table, *keyspace.tables.values())), 0, "; ")
            kind = "COUNTER" if table.is_counter else draw.maybe(2, "UNLOGGED")
            text = f"BEGIN {kind} BATCH{self._using()} {parts} APPLY BATCH"
        else:
            text = self._write(table)
        if draw.one_in(15):
            text = self._mistyped(text)
        return re.sub(r"\?\d+", "?", text), [draw.values[int(at)] for at in re.findall(r"\?(\d+)", text)]

    def _mistyped(self, text: str) -> str:
        tokens = TOKEN.findall(text)
        tokens[self.draw.random.randrange(len(tokens))] = self.draw.pick("", "null", "?", '""', "*", *tokens)
        return " ".join(tokens)

    # Definitions

    def _option(self) -> str:
        return f"{self.draw.pick(*OPTIONS)} = {self.draw.pick(*SETTINGS)}"

    def _key(self, columns: Sequence[str], *options: str) -> tuple[str, str]:
        """PRIMARY KEY and WITH."""
        draw = self.draw
        cut = draw.pick(1, 1, 2)
        order = ", ".join([f"{name} {draw.pick('ASC', 'DESC')}" for name in columns[cut:]])
        chosen = [*options, order and f"CLUSTERING ORDER BY ({order})", draw.maybe(8, self._option)]
        with_ = " AND ".join(filter(None, chosen))
        key = ", ".join([f"({', '.join(columns[:cut])})", *columns[cut:]])
        return f"PRIMARY KEY ({key})", with_ and f" WITH {with_}"

    def _create_table(self, keyspace: Keyspace) -> str:
        draw = self.draw
        keys = "abcd"[: draw.random.randint(1, 4)]
        compact, counts = draw.maybe(6, "COMPACT STORAGE"), draw.maybe(8, "counter")
        columns = [f"{name} {draw.type_name(is_frozen=True)}" for name in keys]
        if keyspace.sharding and keyspace.sharding.key:
            columns[0] = "a text"
        for name in "vwxyz"[: draw.pick(0, 1, 1) if compact else draw.pick(0, 2, 4, 5, 5, 5, 5, 5)]:
            static = draw.maybe(4, " static") if len(keys) > 1 else ""
            columns.append(f"{name} {counts or draw.type_name()}{static}")
        key, with_ = self._key(keys, compact, draw.maybe(5, "cdc = true"))
        return f"CREATE TABLE t{draw.pick(1, 2, 3)} ({', '.join(columns)}, {key}){with_}"

    def _create_view(self, table: Table) -> str:
        draw = self.draw
        keys = [*table.partition_key, *table.clustering]
        keys += [draw.pick(*table.regulars)] if table.regulars and draw.one_in(2) else []
        draw.random.shuffle(keys)
        where = [f"{column.name} IS NOT NULL" for column in keys]
        where += [self._relation(table, draw.pick(*table.columns.values()))] if draw.one_in(2) else []
        return (
            f"CREATE MATERIALIZED VIEW m{draw.pick(1, 2, 3)} AS SELECT {draw.pick('*', names(keys))} FROM {table.name}"
            f" WHERE {' AND '.join(where)} {''.join(self._key([column.name for column in keys]))}"
        )

    def _create_index(self, table: Table) -> str:
        draw = self.draw
        column, using = draw.pick(*table.columns.values()), draw.pick(*INDEXES)
        part = draw.maybe(1 if column.type.is_collection else 20, "keys", "values", "entries", "full")
        target = f"{part}({column.name})" if part else column.name
        return f"CREATE {'CUSTOM ' * bool(using)}INDEX ON {table.name} ({target}){using}"

    def _definition(self, table: Table) -> str:
        draw, name = self.draw, table.name
        if draw.one_in(2):
            return self._create_view(table) if draw.one_in(3) else self._create_index(table)
        column, new, type_ = draw.pick(*table.columns), draw.pick(*"aevwxyz"), draw.type_name()
        view, index = draw.pick("m1", *table.views), draw.pick("i", *table.indexes)
        return draw.pick(
            f"ALTER TABLE {name} ADD {draw.maybe(3, 'IF NOT EXISTS')} {new} {type_}{draw.maybe(4, ' static')}",
            f"ALTER TABLE {name} DROP {column}{self._using()}",
            f"ALTER TABLE {name} RENAME {column} TO {new}",
            f"ALTER TABLE {name} {draw.pick(f'ALTER {column} TYPE {type_}', 'DROP COMPACT STORAGE')}",
            f"ALTER TABLE {name} WITH {self._option()}",
            f"ALTER MATERIALIZED VIEW {view} WITH {self._option()}",
            f"ALTER TYPE pair {draw.pick(f'ADD {new} {type_}', f'RENAME a TO {new}')}",
            f"ALTER KEYSPACE ks WITH {draw.pick('durable_writes', 'history_seconds', 'replication', 'sharding')}"
            f" = {draw.pick(*SETTINGS)}",
            f"CREATE TABLE t3 LIKE {draw.pick(name, view)}",
            f"CREATE OR REPLACE FUNCTION f (s {type_}, x int) CALLED ON NULL INPUT RETURNS {type_}"
            " LANGUAGE python AS 'return s'",
            f"CREATE AGGREGATE g (int) SFUNC f STYPE {type_} INITCOND {draw.term(draw.pick(*NATIVE))}",
            f"DROP {draw.pick('FUNCTION f', 'AGGREGATE g', f'INDEX {index}', f'TABLE {name}')}",
            f"DROP MATERIALIZED VIEW {view}",
            f"TRUNCATE {draw.pick(name, view)}",
            f"DESCRIBE {draw.pick(name, view, index, 'KEYSPACE', 'TYPES')}{draw.maybe(2, ' WITH INTERNALS')}",
            draw.pick("CREATE ROLE r", f"GRANT SELECT ON {view} TO r", "LIST ALL", "DROP ROLE r"),
            f"SELECT JSON * FROM system_schema.{draw.pick('views', 'indexes', 'types', 'dropped_columns')}",
        )

    # Clauses

    def _part(self, column: Column) -> tuple[str, object]:
        """The column, or an element or field of it; and its type."""
        draw, type_ = self.draw, column.type
        if isinstance(type_, UserType) and draw.one_in(2):
            at = draw.random.randrange(len(type_.parts))
            return f"{column.name}.{type_.field_names[at]}", type_.parts[at]
        if type_.is_collection and draw.one_in(2):
            key = draw.term(INT if isinstance(type_, ListType) else type_.parts[0])
            return f"{column.name}[{key}]", type_.parts[-1]
        return column.name, type_

    def _compared(self, target: str, type_: object, *operators: str) -> str:
        draw = self.draw
        operator = draw.pick(*operators)
        if operator == "IN" and draw.has_markers and draw.one_in(2):
            return f"{target} IN {draw.marker(ListType(type_.frozen()))}"
        if operator == "IN":
            return f"{target} IN ({draw.some(lambda: draw.term(type_))})"
        return f"{target} {operator} {draw.term(type_)}" + f" AND {draw.term(type_)}" * (
            operator == "BETWEEN"
        )

    def _condition(self, column: Column, *operators: str) -> str:
        draw, type_ = self.draw, column.type
        if type_.is_collection and draw.one_in(2):
            of_key = isinstance(type_, MapType) and draw.one_in(2)
            return f"{column.name} CONTAINS{' KEY' * of_key} {draw.term(type_.parts[0 if of_key else -1])}"
        return self._compared(*self._part(column), *COMPARISONS, "IN", *operators)

    def _relation(self, table: Table, column: Column) -> str:
        draw = self.draw
        if column in table.clustering and draw.one_in(2):
            columns = table.clustering[column.position :][: draw.pick(1, 2, 3)]
            type_ = TupleType([each.type for each in columns])
            return self._compared(f"({names(columns)})", type_, *COMPARISONS, "=", "IN", "BETWEEN")
        if column in table.partition_key and draw.one_in(3):
            return self._compared(f"token({names(table.partition_key)})", BIGINT, *COMPARISONS)
        return self._condition(column, "=", "BETWEEN", "LIKE")

    def _where(self, table: Table, *, is_whole: bool) -> list[str]:
        draw, keys = self.draw, table.partition_key + table.clustering
        count = len(keys) if is_whole else draw.random.randint(len(table.partition_key), len(keys))
        found = [self._compared(each.name, each.type, "=", "=", "=", "IN") for each in keys[:count]]
        return found + [self._relation(table, each) for each in keys[count:][:1] if draw.one_in(2)]

    def _using(self) -> str:
        draw = self.draw
        return draw.maybe(6, f" USING TTL {draw.constant(INT)}", f" USING TIMESTAMP {draw.constant(BIGINT)}")

    # Rows

    def _assignment(self, column: Column) -> str:
        draw, name, type_ = self.draw, column.name, column.type
        if type_.is_counter or (type_.is_collection and draw.one_in(2)):
            less = draw.term(SetType(type_.key) if isinstance(type_, MapType) else type_)
            more = draw.term(type_)
            return draw.pick(f"{name} += {more}", f"{name} = {name} - {less}", f"{name} = {more} + {name}")
        return self._compared(*self._part(column), "=")

    def _write(self, table: Table) -> str:
        draw, others = self.draw, table.statics + table.regulars or table.partition_key
        if not table.is_counter and draw.one_in(2):
            columns = [
                each for each in table.columns.values() if not draw.one_in(2 if each in others else 30)
            ]
            values = f"({names(columns)}) VALUES ({', '.join([draw.term(each.type) for each in columns])})"
            if draw.one_in(5):
                fields = ", ".join([f'"{each.name}": {draw.json(each.type)}' for each in columns])
                document = draw.maybe(8, draw.constant(native.TEXT)) or f"'{{{fields}}}'"
                values = f"JSON {document}{draw.maybe(2, ' DEFAULT UNSET')}"
            return f"INSERT INTO {table.name} {values}{draw.maybe(8, ' IF NOT EXISTS')}{self._using()}"
        conditions = draw.some(lambda: self._condition(draw.pick(*others), "!="), 1, " AND ")
        rest = " AND ".join(self._where(table, is_whole=not draw.one_in(3)))
        rest += draw.maybe(3, " IF EXISTS", f" IF {conditions}", f" IF {conditions}")
        if draw.one_in(3):
            deleted = draw.some(lambda: self._part(draw.pick(*others))[0])
            return f"DELETE {deleted} FROM {table.name}{self._using()} WHERE {rest}"
        assignments = ", ".join([self._assignment(draw.pick(*others)) for _ in range(draw.pick(1, 1, 1, 2))])
        return f"UPDATE {table.name}{self._using()} SET {assignments} WHERE {rest}"

    def _selector(self, columns: Sequence[Column]) -> str:
        draw = self.draw
        column = draw.pick(*columns)
        part, type_ = self._part(column)[0], column.type
        if type_.is_collection and draw.one_in(4):
            part = f"{column.name}[{draw.maybe(2, draw.term(type_.parts[0]))} .. {draw.term(type_.parts[0])}]"
        if type_.is_collection and draw.one_in(4):
            return f"collection_{draw.pick('min', 'max', 'sum', 'avg', 'count')}({part})"
        return draw.pick(
            part,
            f"{draw.pick('writetime', 'maxwritetime', 'ttl', 'to_json', 'mask_default')}({part})",
            f"{draw.pick('count', 'min', 'max', 'sum', 'avg')}({part})",
            f"CAST({part} AS {draw.pick('text', 'text', *LITERALS)})",
            draw.pick(f"[{part}]", f"{{{part}}}", f"{{{part}: {part}}}", f"({part}, {part})", "count(*)"),
            lambda: draw.call(None, columns),
            lambda: draw.call(None, columns),
            lambda: draw.operation(draw.pick(type_, *NATIVE[:8]), columns),
            lambda: f"({type_}) {draw.term(type_, columns)}",
        )

    def _select(self, table: Table) -> str:
        draw, columns = self.draw, list(table.columns.values())
        selectors = draw.maybe(3, lambda: draw.some(lambda: self._selector(columns))) or "*"
        selectors = draw.maybe(12, f"DISTINCT {names(table.partition_key + table.statics)}") or selectors
        where = self._where(table, is_whole=False) if draw.one_in(3) else []
        ordered = table.clustering if where else table.partition_key * table.is_ordered
        indexed = [table.columns[index.column] for index in table.indexes.values()]
        where += [
            self._relation(table, draw.pick(*columns, *indexed))
            for _ in range(draw.pick(0, 1, 1, 2) // (1 + bool(where)))
        ]
        is_reversed, near = draw.one_in(2), draw.pick(*indexed or columns)
        order = [
            each.name + " DESC" * (each.descending != is_reversed) for each in ordered[: draw.pick(0, 1, 3)]
        ]
        if near.type.cql_name.startswith("vector") and draw.one_in(2):
            order = [f"{near.name} ANN OF {draw.term(near.type)} LIMIT 2"]
        groups = names(table.partition_key + table.clustering[: draw.pick(0, 1, 2)])
        return "".join(
            [
                f"SELECT {draw.maybe(5, 'JSON ')}{selectors} FROM {table.name}",
                f" WHERE {' AND '.join(where)}" * bool(where),
                draw.maybe(8, f" GROUP BY {groups}{draw.maybe(5, f', floor({near.name}, 1h)')}"),
                f" ORDER BY {', '.join(order)}" * bool(order),
                draw.maybe(10, f" PER PARTITION LIMIT {draw.constant(INT)}"),
                draw.maybe(8, f" LIMIT {draw.constant(INT)}"),
                " ALLOW FILTERING" * (not draw.one_in(4)),
                draw.maybe(25, " AS OF '-1ms'", f" AS OF {draw.constant(native.TIMESTAMP)}"),
            ]
        )
