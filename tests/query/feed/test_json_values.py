"""Values in a feed's lines. If this fails, a follower gets another value than the table has."""

from __future__ import annotations

import json

import pytest

from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import ListType, MapType
from ourodb.cql.types.composite import TupleType, UserType
from ourodb.cql.types.json_text import from_json, parse_json
from ourodb.query.feed.json_values import spelling_of

NAN = native.DOUBLE.parse("NaN")


@pytest.mark.parametrize(
    ("type", "text", "spelled"),
    [
        ("bigint", "-9223372036854775808", "-9223372036854775808"),
        ("int", "", '""'),
        ("varint", "1" + "0" * 30, '"1' + "0" * 30 + '"'),
        ("decimal", "12.50", '"12.50"'),
        ("decimal", "1E+2", '"1E+2"'),
        ("double", "0.1", "0.1"),
        ("double", "-Infinity", '"-Infinity"'),
        ("float", "0.1", "0.1"),
        ("float", "3e10", "3.0E10"),
        ("float", "NaN", '"NaN"'),
        ("boolean", "false", "false"),
        ("text", "'é\n\"%", '"\'é\\n\\"%"'),
        ("text", "", '""'),
        ("blob", "00ff", '"0x00ff"'),
        ("blob", "", '"0x"'),
        ("timestamp", "2026-12-27 05:00:01.12+01", '"2026-12-27T04:00:01.120Z"'),
        ("date", "2026-12-27", '"2026-12-27"'),
        ("time", "04:00:01", '"04:00:01.000000000"'),
        ("duration", "14mo3d", '"1y2mo3d"'),
        ("duration", "0s", '"0s"'),
        ("inet", "127.0.0.1", '"127.0.0.1"'),
        ("uuid", "01234567-89ab-4def-8123-456789abcdef", '"01234567-89ab-4def-8123-456789abcdef"'),
    ],
)
def test_insert_json_gives_the_same_bytes(type: str, text: str, spelled: str) -> None:
    found = native.NATIVE_TYPES[type]
    assert spelling_of(found)(found.parse(text)).decode() == spelled
    assert from_json(found, parse_json(spelled)) == found.parse(text)
    assert spelling_of(found)(None) == b"null"


def test_values_inside_others_are_spelled_alike() -> None:
    pair = TupleType([native.INT, native.DOUBLE])
    doubles: CqlType = ListType(native.DOUBLE, frozen=True)
    by_pair = MapType(pair, doubles, frozen=True)
    thing = UserType("ks", "thing", ["100%", "Later"], [by_pair, native.TEXT])
    value = thing.join([by_pair.join([(pair.join([native.INT.encode(1), None]), doubles.join([NAN]))])])
    assert json.loads(spelling_of(thing)(value)) == {"100%": {"[1,null]": ["NaN"]}, "Later": None}
