"""A literal finds its value in each of its spellings, wherever it stands. If this fails, a query lacks rows."""

from __future__ import annotations

import pytest
from tests.sql.in_process import InProcess

from ourodb.cql.types import INT, ListType, MapType, UserType, parse_type
from ourodb.errors import RequestError
from ourodb.sql.fetch.keys import of_literal

pytestmark = pytest.mark.slow

ID = "e132b130-ae79-11e4-ab27-0800200c9a66"
CASES = [
    ("inet", "2001:db8::1", "::1", ["2001:DB8::1", "2001:0db8:0:0:0:0:0:1", "2001:db8::0.0.0.1/128"]),
    ("inet", "10.0.0.1", "10.0.0.2", ["010.0.0.001", "10.0.0.1/32", "::FFFF:10.0.0.1"]),
    ("uuid", ID, ID.replace("e1", "f1"), [ID.upper(), ID.replace("-", ""), f"{{{ID}}}"]),
    ("blob", "cafe", "ca", [r"\xCAFE", r"\xca fe", r"\312\376"]),
    ("boolean", "true", "false", ["on", "TRUE", " y ", "1"]),
    ("decimal", "1.50", "2", ["1.500", "15e-1", "+1.5"]),
    ("varint", "7", "8", ["007", "+7", "7.0"]),
    ("int", "7", "8", ["007", " +7"]),
    ("double", "0.0", "1.5", ["-0", "0e5", ".0"]),
    ("duration", "1h30m", "1h", ["PT1H30M", "90 minutes", "1.5 hours", "01:30"]),
    ("date", "2020-01-02", "2020-02-01", ["2020-1-2", "2020-01-02 10:00", "2020/01/02"]),
    ("time", "01:02:00", "01:02:03", ["1:02:00", "01:02", "01:02:00.000000000"]),
    (
        "timestamp",
        "2020-01-02 03:04:00",
        "2020-01-02 05:04:00",
        [
            "2020-01-02 05:04:00+02",
            "2020-01-02T03:04Z",
            "2020-01-02 05:04:00 +0200",
            "2020-1-2 5:04:00+02:00",
            "2020-01-02 05:04:00.000000+02:00",
            "2020-01-02 05:04:00+2",
            " 2020-01-02 05:04:00+02 ",
            "2020-01-02 05:04:00 Europe/Athens",
        ],
    ),
]
"""A type, the value of row 1, that of row 2, and other spellings of the first."""
PLACES = [
    "NOT '$' <> v",
    "v IN ('$', '$')",
    "v BETWEEN '$' AND '$'",
    "nullif(v, '$') IS NULL",
    "CASE v WHEN '$' THEN true END",
    "(id, v) = (id, '$')",
    "v = CAST('$' AS TYPE)",
    "v = ANY(ARRAY['$']::TYPE[])",
    "(SELECT max(o.v) FROM TABLE o WHERE o.id = t.id) = '$'",
    "'$' IN (SELECT o.v FROM TABLE o WHERE o.id = t.id)",
    "EXISTS (SELECT 1 FROM TABLE o, LATERAL (SELECT o.v AS w) x WHERE o.id = t.id AND w = '$')",
    "'$' = ANY(l)",
    "l[1] = '$'",
    "(u).f = '$'",
    "m['$'] = 1",
    "EXISTS (SELECT 1 FROM unnest(l) e WHERE e = '$')",
]
IN_SQL = {"blob": "bytea", "varint": "numeric", "duration": "interval", "timestamp": "timestamptz"}
ONE = INT.encode(1)


@pytest.fixture(scope="module")
def engine() -> InProcess:
    tables = {}
    for number, (name, *values, _) in enumerate(CASES):
        type_ = parse_type(name)
        listed, user, keyed = ListType(type_), UserType("ks", "u", ["f"], [type_]), MapType(type_, INT)
        rows = [
            [str(id_), value, listed.join([value]), user.join([value]), keyed.join([(value, ONE)])]
            for id_, value in enumerate(map(type_.parse, values), 1)
        ]
        tables[f"t{number}"] = {"id": INT, "v": type_, "l": listed, "u": user, "m": keyed}, rows
    return InProcess(tables)


def found(engine: InProcess, number: int, condition: str) -> object:
    text = f"SELECT id FROM TABLE t WHERE {condition}".replace("TABLE", f"t{number}")
    try:
        return engine.ask(text)[1]
    except RequestError as error:
        return error


@pytest.mark.parametrize("number", range(len(CASES)), ids=[case[0] for case in CASES])
def test_a_literal_finds_its_value(engine: InProcess, number: int) -> None:
    name, value, _, spellings = CASES[number]
    conditions = [f"v = '{each}'" for each in spellings]
    conditions += [each.replace("$", spellings[0]).replace("TYPE", IN_SQL.get(name, name)) for each in PLACES]
    assert not {each: rows for each in conditions if (rows := found(engine, number, each)) != [[ONE]]}
    type_ = parse_type(name)
    for each in spellings:
        asked_of_nodes = of_literal(f"'{each}'", type_)
        assert asked_of_nodes is None or type_.decode(asked_of_nodes) == type_.decode(type_.parse(value))


@pytest.mark.parametrize(
    "condition",
    [
        "v = ANY('{::2, \"2001:DB8::1\", NULL}')",
        "v = upper('2001:db8::1')::inet",
        "v LIKE '2001:%'",
        "v || '/' || length(v) = '2001:db8::1/11'",
        "v = lower('2001:DB8::1')",
        "v > '2' AND v < '3' AND v <> 'nowhere'",
    ],
)
def test_an_address_is_also_a_text(engine: InProcess, condition: str) -> None:
    assert found(engine, 0, condition) == [[ONE]]
