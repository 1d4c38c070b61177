"""Unprepared statements that differ only in their literals share a plan, and no client can tell.

Two nodes with the same seed get the same requests; one of them keeps no shapes. If this fails, a statement means
something else the third time that a client sends its like.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from itertools import product
from typing import Any

import pytest
from tests.harness.connections import Connection
from tests.harness.virtual_ring import Ring

from ourodb.cql.wire.client_messages import Rows, decode_response, encode_query
from ourodb.cql.wire.codes import FLAG_TRACING, QUERY, Consistency
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import InvalidRequest, ProtocolError
from ourodb.query.session.statements import StatementCache
from ourodb.storage.engine.families import DATA

LITERALS = {
    "int": ["1", "2", "-3", "007", "-0", "2147483648", "1+2", "1 + 2", "1 -2", "- 2", "1--2\n", "(2)", "(int) 2"],
    "bigint": ["1", "-9223372036854775808", "9223372036854775808", "(int)(5)", "1..2", "1x"],
    "varint": ["1", "-123456789012345678901234567890", "١"],
    "double": ["1", "1.5", "1e3", "-1.5E-3", "1.", "1e", "NaN", "-Infinity", "1e999"],
    "decimal": ["1", "1.50", "1e+30", "1e99999999999"],
    "text": ["'a'", "''", "'it''s'", "''''", "'é☃'", "'?'", "'a, 5 = ''b'' '", "$$a, 5 $$", "'a' 'b'", "'a", "null"],
    "ascii": ["'a'", "'b'", "'é'", "'-- /*'"],
    "blob": ["0x01", "0XCAFE", "0x", "0x123", "0xg", "(int)(0x01)", "textAsBlob('a')", "intAsBlob(7)"],
    "boolean": ["true", "FALSE", "truely"],
    "uuid": [
        "12345678-1234-1234-8234-123456789abc",
        "abcdefab-1234-4234-8234-123456789ABC",
        "1e345678-1234-4234-8234-123456789abc",
        "12345678-1234",
    ],
    "timeuuid": ["12345678-1234-1234-8234-123456789abc", "abcdefab-1234-4234-8234-123456789abc", "now()"],
    "timestamp": ["5", "'2024-02-30 10:00+0100'", "'now'", "'NOW'", "''", "'soon'"],
    "date": ["5", "'2024-01-02'", "-1", "''"],
    "time": ["5", "'10:11:12.5'", "'25:00'"],
    "inet": ["'10.0.0.1'", "'::1'", "''", "10.0.0.1"],
    "duration": ["1h30m", "-2d", "1µs", "P1Y2M", "P0001-02-03T04:05:06", "5", "1m1h", "1h3"],
    "tuple<int, text>": ["(1, 'a')", "(2, 'b')", "'0000000400000001'", "0x0000000400000001", "5"],
    "frozen<set<int>>": ["{3, 2, 1}", "{ 1 }", "{}"],
}  # fmt: skip
ALL_LITERALS = [literal for literals in LITERALS.values() for literal in literals]

OF_EACH_TYPE = [
    "INSERT INTO {t} (k, c, v) VALUES ({key}, {int}, {value})",
    "update {t} set v={value} where k={key} and c={int};",
    "SELECT * FROM {t} WHERE k = {key} AND c = {int}",
    "DELETE FROM {t} WHERE k = {key} AND c > {int}",
]

SHARED = [
    "INSERT INTO t (k, c, v) VALUES ({text}, {int}, {int}) USING TTL {int} AND TIMESTAMP {int}",
    "INSERT INTO t (k, c, v, u) VALUES ({text},{int},null, uuid()) /* the same each time */",
    "INSERT INTO t (k, s) VALUES (\n\t{text},\r\n\t{int}\n)",
    'UPDATE t USING TTL {int} SET v = {int}, "1a\'" = {text} WHERE k = {text} AND c = {int}',
    "UPDATE listed SET l = l + [1], v = {int} WHERE k = {int}",
    "SELECT v, k AS name FROM t WHERE k = {text} AND c = {int} limit 1",
    "DELETE v FROM t USING TIMESTAMP {int} WHERE k = {text} AND c = {int}",
    "DELETE FROM t WHERE k = {text}",
]

NOT_SHARED = [
    "INSERT INTO t (k, c, v) VALUES ({text}, {int}, {int}) IF NOT EXISTS",
    "INSERT INTO t (k, c, v) VALUES ({text}, {int}, {int}) USING TTL {int} AND TTL {int}",
    "INSERT INTO t (k, c, v) VALUES ({text}, {int}, {int} / 2)",
    "INSERT INTO t (k, c, v) VALUES ({text}, {int}, (int)({int}))",
    "INSERT INTO t (k, c, v) VALUES ({text}, {int}, ?) -- {int} ",
    "INSERT INTO t (k, c, v) VALUES ({text}, {int}, :v) /* {int} */",
    'UPDATE t SET "a 1 " = {int} WHERE k = {text} AND c = {int}',
    "UPDATE counted SET v = v + {int} WHERE k = {int}",
    "UPDATE listed SET l[0] = 2, v = {int} WHERE k = {int}",
    "UPDATE t SET v = {int} WHERE k = {text} AND c IN ({int}, {int})",
    "SELECT v, (int) {int} FROM t WHERE k = {text} AND c = {int}",
    "SELECT v FROM t WHERE k = {text} AND c = {int} LIMIT  {int}",
    "SELECT v FROM t WHERE k = {text} AND c >= {int}",
    "SELECT l FROM listed WHERE k = {int}",
    "SELECT v FROM once_listed WHERE k = {int}",
    "SELECT key FROM system.local WHERE key = {text}",
    "BEGIN BATCH DELETE FROM t WHERE k = {text}; APPLY BATCH",
]

TABLES = [
    """CREATE TABLE t (k text, c int, s int STATIC, v int, u uuid, "1a'" text, "a 1 " int, PRIMARY KEY (k, c))""",
    "CREATE TABLE counted (k int PRIMARY KEY, v counter)",
    "CREATE TABLE listed (k int PRIMARY KEY, v int, l list<int>)",
    "CREATE TABLE once_listed (k int PRIMARY KEY, v int, l list<int>)",
    "ALTER TABLE once_listed DROP l",
]


class Twins:
    """A node that keeps shapes, and one that doesn't."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, consistency: str) -> None:
        self._rings = [Ring(1), Ring(1)]
        self._rings[1].node(0).processor._shapes._shapes = StatementCache(text_max=0)
        self._connections = [Connection(ring) for ring in self._rings]
        self._responses: list[tuple[Any, ...]] = []
        self.compiled: list[str] = []
        shapes = self._rings[0].node(0).processor._shapes
        shapes._compiler = _Counting(shapes._compiler, self.compiled)

        def decode(*response: Any) -> Any:
            self._responses.append(response)
            return decode_response(*response)

        monkeypatch.setattr("ourodb.sim.client.decode_response", decode)
        options = "replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"
        if consistency == "global":
            options += " AND consistency = 'global' AND timestamps = 'wish'"
        for text in (f"CREATE KEYSPACE ks WITH {options}", "USE ks", *TABLES):
            assert not isinstance(self.ask(text), Exception)

    def ask(self, text: str, flags: int = 0, spoiled: str = "", **parameters: Any) -> Any:
        """Send it to both, and compare the bytes of their responses. A ``spoiled`` letter is sent as invalid bytes."""
        parameters = {"consistency": Consistency.QUORUM, "skip_metadata": False, "values": [], **parameters}
        body = encode_query(4, text, QueryParameters(**parameters))
        body = body.replace(spoiled.encode(), b"\xff" * len(spoiled.encode()))
        self._responses.clear()
        answers = [connection.ask(QUERY, body, flags) for connection in self._connections]
        assert self._responses[0] == self._responses[1], text
        return answers[0]

    def compare(self) -> None:
        """Compare what they have stored and counted."""
        states = []
        for ring in self._rings:
            node = ring.node(0)
            tallies = node.processor.tallies.all(lambda keyspace, table: True)
            counted = {place: (tally.counts, tally.errors) for place, tally in tallies.items()}
            states.append((list(node.ports.store.scan(DATA, b"", b"\xff" * 8)), counted))
        assert states[0] == states[1]


class _Counting:
    """Wraps the compiler, whose compiled class can't be patched. Notes each text that gets a plan of its own."""

    def __init__(self, compiler: Any, compiled: list[str]) -> None:
        self._compiler = compiler
        self._compiled = compiled

    def __getattr__(self, name: str) -> Any:
        return getattr(self._compiler, name)

    def compile(self, text: str, keyspace: str | None) -> Any:
        self._compiled.append(text)
        return self._compiler.compile(text, keyspace)


class Drawn(dict[str, str]):
    """For ``format_map``: draws a literal for each field."""

    def __init__(self, chance: random.Random, choices: dict[str, list[str]]) -> None:
        self._chance = chance
        self._choices = choices

    def __missing__(self, field: str) -> str:
        return self._chance.choice(self._choices[field])


@pytest.fixture(scope="module", params=["eventual", pytest.param("global", marks=pytest.mark.slow)])
def twins(request: pytest.FixtureRequest) -> Iterator[Twins]:
    with pytest.MonkeyPatch.context() as monkeypatch:
        yield Twins(monkeypatch, request.param)


@pytest.mark.parametrize("template", SHARED + NOT_SHARED)
def test_which_statements_share_a_plan(twins: Twins, template: str) -> None:
    for number in range(1, 5):
        twins.compiled.clear()
        twins.ask(template.format(int=number, text=f"'key {number}'"), page_size=2)
    assert bool(twins.compiled) is (template in NOT_SHARED)
    twins.compare()


def test_a_row_that_is_read_as_a_page_has_the_state_of_its_own_text(twins: Twins) -> None:
    for key in range(4):
        twins.ask(f"INSERT INTO t (k, c) VALUES ('paged', {key})")
        text = f"SELECT c FROM t WHERE k = 'paged' AND c = {key}"
        twins.ask(text)
        page = twins.ask(text, page_size=1)
        assert page.metadata.paging_state
        twins.ask(text, paging_state=page.metadata.paging_state)
        twins.ask(text, consistency=Consistency.SERIAL)
        twins.ask(text, FLAG_TRACING)
    twins.compare()


def test_markers_of_the_client_are_not_taken_for_literals(twins: Twins) -> None:
    for key in range(3):
        twins.ask(f"INSERT INTO t (k, c, v) VALUES ('own', {key}, 1)")
    text = "INSERT INTO t (k, c, v) VALUES ('own', 7, ?)"
    assert isinstance(twins.ask(text), InvalidRequest)
    assert twins.ask(text, values=[bytes(4)]) is None
    assert isinstance(twins.ask(text.replace("?", "8"), values=[bytes(4)]), InvalidRequest)
    twins.compare()


def test_empty_parts_of_a_key(twins: Twins) -> None:
    twins.ask("CREATE TABLE parts (a text, b timestamp, c text, v int, PRIMARY KEY ((a, b), c))")
    for key in product(("'a'", "''"), ("1", "2", "''"), ("'c'", "''")):
        twins.ask("INSERT INTO parts (a, b, c, v) VALUES ({}, {}, {}, 1)".format(*key))
        twins.ask("SELECT * FROM parts WHERE a = {} AND b = {} AND c = {}".format(*key))
    twins.compare()


def test_a_text_that_is_no_utf_8_is_refused(twins: Twins) -> None:
    text = "INSERT INTO t (k, c) VALUES ('é{}', 1) /* ü */"
    for number in range(3):
        assert twins.ask(text.format(number)) is None
    for letter in "éü":
        assert isinstance(twins.ask(text.format(0), spoiled=letter), ProtocolError)
    twins.compare()


def test_a_shape_follows_the_schema(twins: Twins) -> None:
    for type_, stored in (("int", b"\0\0\0\3"), ("tinyint", b"\3")):
        twins.ask("DROP TABLE IF EXISTS changed")
        twins.ask(f"CREATE TABLE changed (k int PRIMARY KEY, v {type_})")
        for key in range(4):
            twins.ask(f"INSERT INTO changed (k, v) VALUES ({key}, {key})")
            found = twins.ask(f"SELECT v FROM changed WHERE k = {key}")
        assert isinstance(found, Rows)
        assert found.rows == [[stored]]


@pytest.mark.slow
@pytest.mark.parametrize("twins", ["eventual"], indirect=True)
@pytest.mark.parametrize("type_", LITERALS)
def test_each_literal_in_a_column_of_each_type(twins: Twins, type_: str) -> None:
    table, key_type = f"of_{list(LITERALS).index(type_)}", "int" if type_ == "duration" else type_
    assert not isinstance(
        twins.ask(f"CREATE TABLE {table} (k {key_type}, c int, v {type_}, PRIMARY KEY (k, c))"), Exception
    )
    keys, values = LITERALS[key_type], LITERALS[type_]
    for template in OF_EACH_TYPE:
        # The first three are right, and teach the shape.
        pairs = [(keys[0], values[0])] * 3 + [(key, values[0]) for key in keys]
        if "{value}" in template:
            pairs += [(keys[0], value) for value in (ALL_LITERALS if "INSERT" in template else values)]
        for number, (key, value) in enumerate(pairs):
            twins.ask(template.format(t=table, key=key, int=number, value=value))
    twins.compare()


@pytest.mark.slow
def test_random_literals(twins: Twins) -> None:
    chance = random.Random(1)
    drawn = Drawn(chance, {name: LITERALS[name][:3] * 8 + LITERALS[name] for name in ("int", "text")})
    for _ in range(600):
        twins.ask(chance.choice(SHARED * 3 + NOT_SHARED).format_map(drawn))
    twins.compare()
