"""Recipes against the plans that they are made of, and ``recipe.c`` against ``recipe.py``.

If this fails, a prepared statement writes or reads another row than the same statement unprepared, or does so only in
a compiled installation; or a request's bytes crash a node, or make it grow.
"""

from __future__ import annotations

import gc
import struct
import sys
from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import count
from random import Random
from typing import Any, NamedTuple

import pytest
from tests.cql.schema.script import SIMPLE, Script
from tests.harness.draws import CountingRandom
from tests.harness.leaks import lasting_growth
from tests.harness.messages import decode_batch, encode_batch
from tests.harness.native import twins
from tests.query.plan.selecting import NOW_S, FixedClock

from ourodb.base import limits
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.parser import parse
from ourodb.cql.types import join_collection, join_map
from ourodb.cql.types.composite import join_components
from ourodb.cql.wire import codes
from ourodb.cql.wire.primitives import UNSET, write_short_bytes, write_value
from ourodb.cql.wire.requests import BatchRequest, BatchStatement, QueryParameters, decode_execute
from ourodb.errors import RequestError
from ourodb.query.analysis.bound import Context
from ourodb.query.analysis.modifications import analyse_modification
from ourodb.query.plan import recipe_builder as recipes
from ourodb.query.plan.modification import Changes, ModificationPlan
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.select import SelectPlan
from ourodb.storage.records.keys import TableKeys, single_position
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import NEVER

pytestmark = pytest.mark.slow

ONE, TWO = b"\0\0\0\1", b"\0\0\0\2"
TIME_UUID = bytes.fromhex("f81d4fae7dec11d0a76500a0c91e6bf6")
VALUES: dict[str, Callable[[Random], bytes]] = {
    "ascii": lambda draw: bytes(draw.choices(b"\0a\x7f", k=draw.randrange(1, 20))),
    "text": lambda draw: "".join(draw.choices("\0aé😀", k=draw.randrange(1, 9))).encode(),
    "blob": lambda draw: draw.randbytes(draw.randrange(1, 40)),
    **{
        name: lambda draw, size=size: draw.randbytes(size)
        for size, names in {
            1: "boolean tinyint",
            2: "smallint",
            4: "int float date",
            8: "bigint double timestamp",
            16: "uuid",
        }.items()
        for name in names.split()
    },
    "time": lambda draw: draw.randrange(86_400 * 10**9).to_bytes(8, "big"),
    "timeuuid": lambda draw: draw.randbytes(6) + TIME_UUID[6:],
    "inet": lambda draw: draw.randbytes(draw.choice((4, 16))),
    "varint": lambda draw: draw.choice((b"", b"\0")) + draw.randbytes(draw.randrange(1, 12)),
    "decimal": lambda draw: TWO + draw.randbytes(3),
    "duration": lambda draw: bytes(2 * draw.randrange(60) for _ in range(3)),
    "frozen<list<int>>": lambda draw: join_collection(draw.choices((ONE, TWO), k=draw.randrange(3))),
    "frozen<set<int>>": lambda draw: join_collection(draw.choices((ONE, TWO), k=draw.randrange(3))),
    "frozen<map<int, text>>": lambda draw: join_map([(key, b"a") for key in draw.sample((ONE, TWO), 2)]),
    "frozen<tuple<int, text>>": lambda draw: join_components((draw.choice((ONE, None)), b"a")),
    "frozen<pair>": lambda draw: join_components((ONE, b"a")[: draw.randrange(1, 3)]),
    "vector<float, 2>": lambda draw: draw.randbytes(8),
}
"""Valid values of each type."""
CONSTANTS = {"int": "7", "text": "'é'", "blob": "0x", "frozen<set<int>>": "{2, 1}", "boolean": "true"}
TABLES = 70
ROUNDS = 5


class Statement(NamedTuple):
    """
    Attributes:
        markers: the type of each, or "ttl" or "stamp".
        recipes: in Python and in C.
    """

    text: str
    markers: list[str]
    plan: Any
    recipes: tuple[Any, Any]


def plan_of(script: Script, text: str) -> Any:
    statement = parse(text)
    context = Context(script.schema, None, statement.markers)
    if isinstance(statement, ast.Select):
        table = script.schema.table(statement.table.keyspace, statement.table.name)
        return SelectPlan(statement, table, TableKeys(table), context, text)
    modification = analyse_modification(statement, context)
    return ModificationPlan(modification, TableKeys(modification.table), context)


def statement_of(script: Script, text: str, markers: list[str]) -> Statement:
    plans = []
    for module in twins("ourodb.query.plan.recipe"):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(recipes, "Recipe", module.Recipe)
            plans.append(plan_of(script, text))
    return Statement(text, markers, plans[0], (plans[0].recipe, plans[1].recipe))


def new_script() -> Script:
    script = Script()
    script.execute(f"CREATE KEYSPACE ring WITH replication = {SIMPLE}")
    by_key = "consistency = 'global' AND sharding = {'by': 'key', 'key': 'int', 'at': [3]}"
    script.execute(f"CREATE KEYSPACE ordered WITH replication = {SIMPLE} AND {by_key}")
    for keyspace in ("ring", "ordered"):
        script.execute(f"CREATE TYPE {keyspace}.pair (a int, b text)")
    return script


def statements_of_a_table(script: Script, number: int, draw: Random) -> list[Statement]:
    """Create a table. Each type is in some table's partition key, clustering key and cells."""
    in_keys = [name for name in VALUES if name != "duration"]
    is_ordered, is_compact = number % 7 == 6, number % 5 == 4
    partition = {f"p{at}": draw.choice(in_keys) for at in range(draw.choice((1, 1, 2, 3)))}
    clustering = {f"c{at}": draw.choice(in_keys) for at in range(draw.choice((0, 1, 1, 2)))}
    cells = {f"v{at}": draw.choice([*VALUES]) for at in range(1 if is_compact else draw.randrange(1, 5))}
    partition["p0"] = "int" if is_ordered else in_keys[number % len(in_keys)]
    cells["v0"] = [*VALUES][-number % len(VALUES)]
    if clustering:
        clustering["c0"] = in_keys[(number + 11) % len(in_keys)]
    types, name = partition | clustering | cells, f"{'ordered' if is_ordered else 'ring'}.t{number}"
    options = [f"default_time_to_live = {draw.choice((0, 0, 50))}", *["COMPACT STORAGE"] * is_compact]
    if clustering:
        order = ", ".join(f"{column} {draw.choice(('ASC', 'DESC'))}" for column in clustering)
        options.append(f"CLUSTERING ORDER BY ({order})")
    columns = ", ".join(f"{column} {type_}" for column, type_ in types.items())
    key = ", ".join([f"({', '.join(partition)})", *clustering])
    script.execute(f"CREATE TABLE {name} ({columns}, PRIMARY KEY ({key})) WITH {' AND '.join(options)}")

    markers: list[str] = []

    def term(column: str) -> str:
        if column in cells and draw.random() < 0.05:
            return "null"
        if types[column] in CONSTANTS and column != "p0" and draw.random() < 0.4:
            return CONSTANTS[types[column]]
        markers.append(types[column])
        return "?"

    def using(*, ttl: bool = True) -> str:
        parts = [draw.choice(("", "", "TTL ?", "TTL 9", "TTL 0")) if ttl else ""]
        parts.append("" if is_ordered else draw.choice(("", "", "TIMESTAMP ?", "TIMESTAMP -5")))
        markers.extend(kind for kind, part in zip(("ttl", "stamp"), parts, strict=True) if "?" in part)
        return f"USING {' AND '.join(filter(None, parts))}" if any(parts) else ""

    def equal(some: list[str], separator: str) -> str:
        return separator.join(f"{column} = {term(column)}" for column in draw.sample(some, len(some)))

    whole, short = [*partition, *clustering], [*partition, *clustering][: -1 if len(clustering) > 1 else None]
    some = draw.sample([*cells], draw.randrange(1, len(cells) + 1))
    given = [*(short if is_compact and number % 2 else whole), *(some if is_compact else some[1:])]
    texts = (
        lambda: f"INSERT INTO {name} ({', '.join(given)}) VALUES ({', '.join(map(term, given))}) {using()}",
        lambda: f"UPDATE {name} {using()} SET {equal(some, ', ')} WHERE {equal(whole, ' AND ')}",
        lambda: f"DELETE FROM {name} {using(ttl=False)} WHERE {equal(whole, ' AND ')}",
        lambda: f"DELETE FROM {name} WHERE {equal(draw.choice(([*partition], short)), ' AND ')}",
        lambda: f"SELECT * FROM {name} WHERE {equal(whole, ' AND ')}",
    )
    made = []
    for text in texts:
        markers.clear()
        made.append(statement_of(script, text(), markers.copy()))
    return made


@pytest.fixture(scope="module")
def statements() -> list[Statement]:
    """Those that have recipes."""
    script, draw = new_script(), Random(1)
    made = [each for number in range(TABLES) for each in statements_of_a_table(script, number, draw)]
    found = [each for each in made if each.recipes[0] is not None]
    assert len(found) > len(made) / 2
    return found


def value_of(kind: str, draw: Random, odd: float) -> Any:
    if draw.random() < odd:
        long = b"a" * draw.choice((300, 300, 300, 15_000, 65_531, 65_536))
        return draw.choice((None, None, UNSET, UNSET, b"", b"\xff", draw.randbytes(draw.randrange(18)), long))
    if kind == "ttl":
        edges = (-1, limits.TTL_SECONDS_MAX, limits.TTL_SECONDS_MAX + 1)
        return struct.pack(">i", draw.choice(edges if draw.random() < odd else (0, 1, 77)))
    if kind == "stamp":
        return struct.pack(">q", NEVER if draw.random() < odd / 2 else draw.choice((NEVER + 1, 0, 5, ~NEVER)))
    return VALUES[kind](draw)


def plain(item: Any) -> Any:
    return (
        (item.incarnation, item.position, item.writes, item.stamped_at)
        if isinstance(item, Mutation)
        else item
    )


def by_plan(plan: Any, values: list[Any], timestamp: int) -> Any:
    """The key that the plan reads, or the mutation that it writes; None if it refuses or writes nothing."""
    options = ExecuteOptions(FixedClock(), CountingRandom(), timestamp, NOW_S)
    changes = Changes()
    try:
        if isinstance(plan, SelectPlan):
            return plan.keys.row_key(*plan.point.key(values, options))
        plan.add_to(changes, values, options, None, None)
    except RequestError:
        return None
    return next(map(plain, changes.mutations()), None)


def test_a_recipe_makes_the_mutation_that_its_plan_makes(statements: list[Statement]) -> None:
    draw = Random(2)
    for statement in statements:
        if isinstance(statement.plan, SelectPlan):
            continue
        for odd in (0, 0, *[0.2] * 18):
            values = [value_of(kind, draw, odd) for kind in statement.markers]
            in_python, in_c = [plain(recipe.mutation(values, 123, NOW_S)) for recipe in statement.recipes]
            assert in_python == in_c, (statement.text, values)
            if in_python is not None or not odd:
                assert in_python == by_plan(statement.plan, values, 123), (statement.text, values)


def request_of(statements: list[Statement], number: int, version: int, draw: Random, odd: float) -> Any:
    """An EXECUTE whose id is the statement's number. ``odd`` is the chance of each flaw and rarity."""

    def now_and_then(usual: Any, *others: Any) -> Any:
        return draw.choice(others) if draw.random() < odd else usual

    markers = statements[number].markers
    # Few keys, so that statements meet in a partition.
    values = [
        value_of(kind, Random(draw.randrange(4)) if draw.random() < 0.5 else draw, 0) for kind in markers
    ]
    values = [
        value_of(kind, draw, 1) if draw.random() < 3 * odd else value
        for kind, value in zip(markers, values, strict=True)
    ]
    values = now_and_then(values, values[1:], [*values, ONE])
    flags = (0x01, 0x03, 0x07, 0x25, 0x37, 0x11)[now_and_then(number % 6, *range(6))]
    flags ^= now_and_then(0, *[1 << bit for bit in range(10 if version == 5 else 8)])
    body = write_short_bytes(now_and_then(str(number).encode(), b"", b"unknown"))
    body += write_short_bytes(now_and_then(b"metadata", b"")) if version == 5 else b""
    body += struct.pack(">HIH" if version == 5 else ">HBH", now_and_then(1, 0, 8, 10, 11), flags, len(values))
    body += b"".join(
        [now_and_then(write_value(value), write_value(value), b"\xff\xff\xff\xfd") for value in values]
    )
    if flags & codes.QUERY_PAGE_SIZE:
        body += struct.pack(">i", now_and_then(5_000, -1, 0, 1, 2))
    if flags & codes.QUERY_SERIAL_CONSISTENCY:
        body += struct.pack(">H", now_and_then(8, 9, 1, 11))
    if flags & codes.QUERY_TIMESTAMP:
        body += struct.pack(">q", now_and_then(draw.getrandbits(60), NEVER, -1))
    at = draw.randrange(len(body))
    flipped = body[:at] + bytes([body[at] ^ draw.choice((1, 0x80, 0xFF))]) + body[at + 1 :]
    body = now_and_then(body, body[:at], body[:at], flipped, flipped, body + b"\0")
    return (
        draw.randrange(1 << 15),
        now_and_then(codes.EXECUTE, codes.QUERY),
        now_and_then(0, 1, 2, 4),
        body,
        None,
    )


def recipe_in(statements: list[Statement], twin: int, id: bytes) -> Any:
    return statements[int(id)].recipes[twin] if id.isdigit() and int(id) < len(statements) else None


def bound_by(
    twin: int,
    statements: list[Statement],
    requests: list[Any],
    start: int,
    version: int,
    as_execute: Any = None,
) -> Any:
    """What ``bind`` returns, and the next timestamp."""
    stamps, recipe_of = count(1_000), partial(recipe_in, statements, twin)
    bind = twins("ourodb.query.plan.recipe")[twin].bind
    end, bound = bind(requests, start, version, recipe_of, stamps.__next__, NOW_S, as_execute)
    return end, [(*each[:6], [*map(plain, each[6])]) for each in bound], next(stamps)


def pipelines(statements: list[Statement], seed: int, number: int) -> list[tuple[int, list[Any]]]:
    """(version, requests), each of a few statements that mostly are of one table."""
    draw, made = Random(seed), []
    for _ in range(number):
        version, odd, first = (
            draw.choice((3, 4, 5)),
            draw.choice((0, 0.01, 0.05)),
            draw.randrange(len(statements)),
        )
        numbers = range(first, min(first + draw.randrange(1, 4), len(statements)))
        length = draw.choice((1, 5, 10, 20, 80))
        made.append(
            (
                version,
                [request_of(statements, draw.choice(numbers), version, draw, odd) for _ in range(length)],
            )
        )
    return made


def test_both_twins_bind_what_the_decoder_and_the_plan_would(statements: list[Statement]) -> None:
    taken = left = 0
    for version, requests in pipelines(statements, 3, 250):
        start = 0
        while start < len(requests):
            found = bound_by(0, statements, requests, start, version)
            assert found == bound_by(1, statements, requests, start, version), (version, requests[start:])
            end, bound, _ = found
            assert end - start <= limits.BUNDLE_REQUESTS_MAX
            assert sorted(id(one) for each in bound for one in each[4]) == sorted(
                map(id, requests[start:end])
            )
            partitions = []
            for statement_id, metadata_id, level, skips, some, positions, items in bound:
                plan = statements[int(statement_id)].plan
                partitions += {(plan.table.incarnation, position) for position in positions}
                for request, item in zip(some, items, strict=True):
                    execute = decode_execute(version, request[3])
                    said = execute.parameters
                    head = (
                        execute.statement_id,
                        execute.result_metadata_id,
                        said.consistency,
                        said.skip_metadata,
                    )
                    assert head == (statement_id, metadata_id, level, skips)
                    stamps = range(1_000, found[2]) if said.timestamp_us is None else [said.timestamp_us]
                    stamps = [
                        at
                        for at in stamps
                        if isinstance(item, tuple) and struct.pack(">q", at) in item[2][0][1]
                    ]
                    assert item in [by_plan(plan, said.values, at) for at in stamps or [0]]
            assert len(partitions) == len(set(partitions))
            taken, left = taken + end - start, left + (end == start)
            start = max(end, start + 1)
    assert taken > 3 * left > 600


@pytest.mark.parametrize("version", [3, 4, 5])
def test_a_request_that_is_cut_is_left_and_a_flipped_one_is_bound_alike(
    statements: list[Statement], version: int
) -> None:
    draw = Random(version)
    for number in draw.sample(range(len(statements)), 12):
        stream, opcode, _, body, _ = request_of(statements, number, version, draw, 0)
        for at in range(len(body)):
            cut = [(stream, opcode, 0, body[:at], None)]
            assert (
                bound_by(0, statements, cut, 0, version)
                == bound_by(1, statements, cut, 0, version)
                == (0, [], 1_000)
            )
            flipped = [
                (
                    stream,
                    opcode,
                    0,
                    body[:at] + bytes([body[at] ^ 1 << draw.randrange(8)]) + body[at + 1 :],
                    None,
                )
            ]
            assert bound_by(0, statements, flipped, 0, version) == bound_by(
                1, statements, flipped, 0, version
            )


def batches(statements: list[Statement], seed: int, number: int) -> list[tuple[int, bytes]]:
    """(version, body) of BATCHes whose ids are the numbers of statements. Most are of one partition."""
    draw, made = Random(seed), []
    for _ in range(number):
        version, table = draw.choice((3, 4, 5)), draw.choice(statements).plan.table
        alike = [at for at, each in enumerate(statements) if each.plan.table is table]
        writes = [at for at in alike if isinstance(statements[at].plan, ModificationPlan)] or alike
        parts = []
        for _ in range(draw.choice((0, 1, 2, 2, 3, 3, 8))):
            at = draw.choice(writes if draw.random() < 0.96 else draw.choice((alike, range(len(statements)))))
            markers = zip(statements[at].markers, statements[at].plan.variables, strict=True)
            values = [
                value_of(kind, Random(draw.random() < {"p": 0.02, "c": 0.5}[spec.name[0]]), 0)
                if spec.name[0] in "pc"
                else value_of(kind, draw, 0.05)
                for kind, spec in markers
            ]
            parts.append(BatchStatement(None, str(at).encode(), values))
        said = QueryParameters(draw.randrange(11), False, [], timestamp_us=draw.choice((None, 5)))
        said.serial_consistency = draw.choices((codes.SERIAL, codes.LOCAL_SERIAL, 1), (20, 20, 1))[0]
        body = encode_batch(version, BatchRequest(draw.choices((0, 1, 2), (20, 20, 1))[0], parts, said))
        at = draw.choice((draw.randrange(len(body)), len(body) - 1 - draw.randrange(6)))
        flipped = body[:at] + bytes([body[at] ^ 1 << draw.randrange(8)]) + body[at + 1 :]
        made.append((version, draw.choice((body, body, body, body, body[:at], flipped, flipped))))
    return made


def batch_bound_by(twin: int, statements: list[Statement], version: int, body: bytes) -> Any:
    bind_batch = twins("ourodb.query.plan.recipe")[twin].bind_batch
    found = bind_batch(body, version, partial(recipe_in, statements, twin), lambda: 1_000, NOW_S)
    return found and (*found[:2], plain(found[2]))


def test_both_twins_bind_a_batch_as_the_decoder_and_the_plans_would(statements: list[Statement]) -> None:
    rows = Counter[int]()
    for version, body in batches(statements, 7, 2_000):
        found = batch_bound_by(0, statements, version, body)
        assert found == batch_bound_by(1, statements, version, body), (version, body)
        rows[0 if found is None else min(len(found[2][2]), 2)] += 1
        if found is not None:
            batch, changes = decode_batch(version, body), Changes()
            said = batch.parameters
            timestamp = 1_000 if said.timestamp_us is None else said.timestamp_us
            options = ExecuteOptions(FixedClock(), CountingRandom(), timestamp, NOW_S)
            for one in batch.statements:
                statements[int(one.statement_id)].plan.add_to(changes, one.values, options, None, None)
            (mutation,) = changes.mutations()
            assert found == (batch.statements[0].statement_id, said.consistency, plain(mutation))
            assert batch.kind != codes.BATCH_COUNTER
    assert min(rows[0], rows[1], rows[2]) > 100


@pytest.mark.parametrize("twin", [0, 1])
def test_queries_are_bound_as_the_executes_that_they_stand_for(
    statements: list[Statement], twin: int
) -> None:
    other = {codes.EXECUTE: codes.QUERY, codes.QUERY: codes.EXECUTE}
    for version, requests in pipelines(statements, 8, 40):
        queries = [(each[0], other[each[1]], each[2], each[3][::-1], None) for each in requests]
        found = bound_by(twin, statements, queries, 0, version, lambda body: body[::-1] or None)
        expected = bound_by(twin, statements, requests, 0, version)
        assert found[::2] == expected[::2]
        for one, like in zip(found[1], expected[1], strict=True):
            assert (one[:4], one[5:]) == (like[:4], like[5:])
            assert one[4] == [queries[requests.index(request)] for request in like[4]]


@pytest.fixture(scope="module")
def insert() -> Statement:
    script = new_script()
    script.execute("CREATE TABLE ring.t (k blob PRIMARY KEY, v blob)")
    return statement_of(script, "INSERT INTO ring.t (k, v) VALUES (?, ?)", ["blob", "blob"])


def test_tokens_of_all_tail_lengths(insert: Statement) -> None:
    """Cassandra's hash takes the bytes of the tail as signed."""
    draw = Random(4)
    for size in range(1, 50):
        for key in (
            b"\xff" * size,
            b"\x80" * size,
            b"\x7f" * size,
            *[draw.randbytes(size) for _ in range(8)],
        ):
            assert insert.recipes[1].mutation([key, b""], 1, NOW_S).position == single_position([key])


@pytest.mark.parametrize("twin", [0, 1])
def test_a_bundle_is_bounded(insert: Statement, twin: int) -> None:
    def taken(size: int) -> int:
        body = write_short_bytes(b"0") + b"\0\1\1\0\2" + write_value(b"k")
        body += write_value(bytes(size - len(body) - 4))
        return bound_by(twin, [insert], [(0, codes.EXECUTE, 0, body, None)] * 100, 0, 4)[0]

    assert taken(30) == limits.BUNDLE_REQUESTS_MAX
    assert taken(limits.LARGE_REQUEST_BYTES) == limits.BUNDLE_BYTES_MAX // limits.LARGE_REQUEST_BYTES
    assert taken(limits.BUNDLED_EXECUTE_BYTES_MAX) == 2
    assert taken(limits.BUNDLED_EXECUTE_BYTES_MAX + 1) == 0


def test_the_twin_in_c_keeps_no_reference_and_no_memory(statements: list[Statement]) -> None:
    asked, batched = pipelines(statements, 5, 40), batches(statements, 5, 100)
    module = twins("ourodb.query.plan.recipe")[1]
    draw = Random(6)
    writes = [each for each in statements if isinstance(each.plan, ModificationPlan)]
    values = [(each.recipes[1], [value_of(kind, draw, 0.2) for kind in each.markers]) for each in writes]
    source = (0, None, -1, False, len)

    def fail(*_: object) -> None:
        raise KeyError

    def work() -> None:
        for version, requests in asked:
            start = 0
            while start < len(requests):
                start = max(bound_by(1, statements, requests, start, version)[0], start + 1)
            queries = [(0, codes.QUERY, 0, request[3], None) for request in requests]
            bound_by(1, statements, queries, 0, version, lambda body: body + b"\0")
        for version, body in batched:
            batch_bound_by(1, statements, version, body)
        for recipe, some in values:
            recipe.mutation(some, 1, NOW_S)
        request = 0, codes.EXECUTE, 0, b"\0\0\0\1\1\0\1" + write_value(b"key"), None
        for position, clustering_key, next_us in (
            (fail, b"".join, int),
            (None, fail, int),
            (None, b"".join, fail),
        ):
            recipe = module.Recipe(
                1, 1, 1, (source,), (source,), position, clustering_key, (), (), (None, None), 0
            )
            try:
                module.bind([request], 0, 4, {b"": recipe}.get, next_us, NOW_S)
            except KeyError:
                continue
            pytest.fail("a callback's exception is lost")

    watched = [UNSET, NOW_S, source, fail, *[each.recipes[1] for each in statements]]
    watched += [
        part
        for _, requests in asked
        for request in requests
        for part in (request, request[3])
        if len(part) > 1
    ]
    watched += [value for _, some in values for value in some if isinstance(value, bytes) and len(value) > 1]
    work()
    gc.collect(0)
    references = [*map(sys.getrefcount, watched)]
    grown = lasting_growth(work, ROUNDS)
    assert [*map(sys.getrefcount, watched)] == references
    assert grown < 1_000
