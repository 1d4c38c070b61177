"""``ouro split --at`` takes the keys that ``ouro ranges`` prints, and bare ones."""

from __future__ import annotations

import pytest

from ourodb.cql.types.names import native_type
from ourodb.server.admin.ranges import printed_value

BARE = {
    "text": ["it's", "0x41", "", "'", "a...", "'a'b'"],
    "ascii": ["a b"],
    "blob": ["00ff", ""],
    "bigint": ["-5"],
    "varint": ["123456789012345678901234567890"],
    "decimal": ["1.5E+30"],
    "double": ["1e-300", "-Infinity"],
    "float": ["0.1"],
    "boolean": ["true"],
    "date": ["2024-02-29"],
    "time": ["23:59:59.000000001"],
    "timestamp": ["2024-02-29 12:00:00.123+0100", "-1"],
    "inet": ["::1", "10.0.0.1"],
    "uuid": ["123e4567-e89b-12d3-a456-426614174000"],
}


@pytest.mark.parametrize("name", BARE)
def test_a_printed_key_means_what_the_bare_one_does(name: str) -> None:
    type_ = native_type(name)
    for text in BARE[name]:
        value = type_.parse(text)
        assert printed_value(type_, text) == value
        assert type_.encode_ordered(printed_value(type_, type_.literal(value))) == type_.encode_ordered(value)
