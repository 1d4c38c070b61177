"""If this fails, an import stores another value than its source has, or rejects one that fits."""

from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from ipaddress import ip_address, ip_interface
from uuid import UUID

import numpy as np
import pytest

from ourodb.connectors.importing.plan import Column, Table
from ourodb.connectors.importing.values import Converter, column_type
from ourodb.connectors.problems import ImportProblem, Unfit
from ourodb.cql.types import Duration

ID = Column("id", "int", "id")


def converter(*columns: Column, key: tuple[str, ...] = ("id",)) -> Converter:
    return Converter(Table("t", "t", ("id",), key[:1], (ID, *columns), key[1:]))


def literal(type_: str, value: object, **column: str) -> str:
    cell = converter(Column("v", type_, "v", **column)).cells([1, value])[1]
    column_type(type_).validate(cell)
    return column_type(type_).literal(cell)


KEPT = [
    ("tinyint", -128, "-128"),
    ("bigint", Decimal("12.00"), "12"),
    ("int", "7", "7"),
    ("varint", 2**70, str(2**70)),
    ("decimal", Decimal("12.50"), "12.50"),
    ("decimal", 0.1, "0.1"),
    ("double", Decimal("0.1"), "0.1"),
    ("double", float("-inf"), "-Infinity"),
    ("float", 0.1, "0.1"),
    ("boolean", 1, "true"),
    ("text", "Straße".encode(), "'Straße'"),
    ("text", [1, None, "ä"], "'[1, null, \"ä\"]'"),
    ("text", [{date(2024, 1, 2): 1}], """'[{"2024-01-02": 1}]'"""),
    ("text", timedelta(hours=-30), "'-30:00:00'"),
    ("blob", memoryview(b"\xff\0"), "0xff00"),
    ("blob", "a\udcff", "0x61ff"),
    ("timestamp", datetime(1969, 12, 31, 23, 59, 59, 999000), "'1969-12-31T23:59:59.999Z'"),
    ("timestamp", datetime(2024, 1, 1, tzinfo=timezone(timedelta(hours=2))), "'2023-12-31T22:00:00.000Z'"),
    ("timestamp", "2024-01-01 10:00:00", "'2024-01-01T10:00:00.000Z'"),
    ("timestamp", "2024-01-01T10:00:00 +0100", "'2024-01-01T09:00:00.000Z'"),
    ("date", date(1, 1, 1), "'0001-01-01'"),
    ("time", time(23, 59, 59, 999999), "'23:59:59.999999000'"),
    ("time", timedelta(minutes=1), "'00:01:00.000000000'"),
    ("duration", timedelta(days=-1, hours=-1), "-1d1h"),
    ("duration", Duration(14, 0, 0), "1y2mo"),
    ("uuid", str(UUID(int=5)), str(UUID(int=5))),
    ("inet", ip_address("10.0.0.1"), "'10.0.0.1'"),
    ("frozen<list<frozen<list<int>>>>", [[1], []], "[[1], []]"),
    ("set<text>", {"b", "a"}, "{'a', 'b'}"),
    ("frozen<map<text, int>>", {"b": 1, "a": 2}, "{'a': 2, 'b': 1}"),
    ("tuple<int, text>", (None, "a"), "(null, 'a')"),
    ("vector<float, 2>", [0.5, 1], "[0.5, 1.0]"),
]

UNFIT = [
    ("tinyint", 128),
    ("int", 1.5),
    ("int", "1_000"),
    ("int", b"1"),
    ("bigint", float("nan")),
    ("decimal", Decimal("NaN")),
    ("double", 2**53 + 1),
    ("float", 16777217.0),
    ("float", 1e300),
    ("boolean", 2),
    ("text", b"\xff"),
    ("text", "a\udcff"),
    ("ascii", "ä"),
    ("timestamp", "infinity"),
    ("timestamp", 1700000000),
    ("timestamp", datetime(2024, 1, 1, 0, 0, 0, 1)),
    ("timestamp", "2024-01-01 00:00:00.000000001"),
    ("date", datetime(2024, 1, 1, 12)),
    ("timestamp", "1701011231234"),
    ("timestamp", "2024-01-01+02:00"),
    ("timestamp", "2024-01-01 10:30:00.123000 PM+01:00"),
    ("date", "0000-00-00"),
    ("time", "10:30.5"),
    ("time", "24:00:00"),
    ("time", timedelta(hours=24)),
    ("time", time(1, tzinfo=UTC)),
    ("duration", Duration(1, -1, 0)),
    ("timeuuid", UUID(int=5)),
    ("inet", ip_interface("10.0.0.1/8")),
    ("frozen<list<int>>", [1, None]),
    ("frozen<list<text>>", "abc"),
    ("set<int>", [1, 1]),
    ("vector<float, 2>", [1.0]),
]


def test_values_are_kept():
    assert [literal(type_, value) for type_, value, _ in KEPT] == [text for _, _, text in KEPT]


def test_what_would_change_is_unfit_and_says_what_keeps_it():
    for type_, value in UNFIT:
        with pytest.raises(Unfit, match=r"^v: .*(keeps it|blob)"):
            literal(type_, value)


def test_zones_and_encodings_of_the_plan_count():
    assert (
        literal("timestamp", datetime(2024, 7, 1, 12), zone="Europe/Berlin") == "'2024-07-01T10:00:00.000Z'"
    )
    assert literal("timestamp", datetime(2024, 7, 1, 12), zone="-3") == "'2024-07-01T15:00:00.000Z'"
    assert literal("text", b"\xe4", encoding="latin-1") == "'ä'"
    with pytest.raises(Unfit, match="skipped"):
        literal("timestamp", datetime(2024, 3, 31, 2, 30), zone="Europe/Berlin")
    with pytest.raises(ImportProblem, match="no time zone"):
        literal("timestamp", None, zone="Mars")


def test_microseconds_have_their_column_and_are_never_null_in_a_key():
    columns = Column("at", "timestamp", "at"), Column("at_us", "smallint", "at", "microseconds")
    before = datetime(1969, 12, 31, 23, 59, 59, 999001)
    assert converter(*columns).cells([1, before])[1:] == [b"\xff" * 8, b"\0\1"]
    assert converter(*columns).cells([1, datetime(1970, 1, 1)])[2] is None
    assert (
        converter(*columns, key=("id", "at", "at_us")).key({"id": 1, "at": datetime(1970, 1, 1)})[2]
        == b"\0\0"
    )


def test_rows_that_the_cluster_would_refuse_are_unfit():
    text = Column("v", "text", "v")
    for key, value, reason in (
        (("id", "v"), None, "is null"),
        (("v", "id"), "", "is empty"),
        (("id", "v"), "x" * 70_000, "64 KiB"),
        (("id",), "x" * (16 << 20), "largest column"),
    ):
        with pytest.raises(Unfit, match=reason):
            converter(text, key=key).cells([1, value])


def test_the_shortest_spelling_of_a_float_gives_its_bits():
    table = Table("t", "t", ("x",), ("x",), (Column("x", "float", "x"),))
    converter = Converter(table)
    around_powers = [(power << 23) + step for power in range(1, 255) for step in (-1, 0, 1)]
    for bits in (1, 0x15AE43FD, 0x15AE43FE, 0x7F7FFFFF, *around_powers):
        for cell in (bits.to_bytes(4), (bits | 1 << 31).to_bytes(4)):
            spelt = str(np.frombuffer(cell, ">f4")[0])
            assert converter.cells([spelt]) == converter.cells([float(spelt)]) == [cell], spelt
