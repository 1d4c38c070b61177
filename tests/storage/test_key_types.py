"""Keys of tables that order rows by user types which have gained fields. If these fail, rows that were written before
an ALTER TYPE are lost, found under another value, or come in the wrong order.
"""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.cql.types.values import model_compare, values

from ourodb.cql.schema.types import mapped
from ourodb.cql.types import (
    BOOLEAN,
    DECIMAL,
    INT,
    TEXT,
    UUID,
    VARINT,
    CqlType,
    ListType,
    MapType,
    SetType,
    TupleType,
    UserType,
    VectorType,
)
from ourodb.storage.records.key_types import key_codec, key_type

FOLLOWING = [b"", b"\x01\x00\x05\x20abc\x00\x01", b"\x20\x80\x00\x00\x05", b"\xdf\x7f\xff\xff\xfa", b"\xff"]
"""What comes after a clustering value in a key: nothing, an element, another column, a bound's end."""


def _types() -> st.SearchStrategy[CqlType]:
    def parameterised(inner: st.SearchStrategy[CqlType]) -> st.SearchStrategy[CqlType]:
        few = st.lists(inner, min_size=1, max_size=3)
        user_types = st.builds(_user_type, few)
        return st.one_of(
            user_types,
            user_types,
            user_types,
            st.builds(TupleType, few),
            st.builds(SetType, inner),
            st.builds(ListType, inner),
            st.builds(MapType, inner, inner),
            st.builds(VectorType, inner, st.integers(1, 2)),
        ).map(CqlType.frozen)

    leaves = st.sampled_from([INT, TEXT, BOOLEAN, DECIMAL, VARINT, UUID])
    return st.recursive(leaves, parameterised, max_leaves=5)


def _user_type(fields: list[CqlType]) -> UserType:
    return UserType("ks", f"u{hash(tuple(fields))}", [f"f{i}" for i in range(len(fields))], fields)


def _names(part: CqlType) -> dict[str, int]:
    """The number of fields of every user type in it."""
    found = {part.name: len(part.components)} if isinstance(part, UserType) else {}

    def look(inner: CqlType) -> CqlType:
        found.update(_names(inner))
        return inner

    mapped(part, look)
    return found


def _before(part: CqlType, key_fields: dict[str, int]) -> CqlType:
    """The type as it was when its user types had only so many fields."""
    part = mapped(part, lambda inner: _before(inner, key_fields))
    if isinstance(part, UserType):
        kept = key_fields[part.name]
        return UserType("ks", part.name, part.field_names[:kept], part.components[:kept], frozen=True)
    return part


@st.composite
def _grown(draw: st.DrawFn) -> tuple[CqlType, dict[str, int], list[bytes]]:
    part = draw(_types())
    key_fields = {name: draw(st.integers(1, count)) for name, count in _names(part).items()}
    return part, key_fields, draw(st.lists(values(part), min_size=2, max_size=2))


@pytest.mark.slow
@given(_grown(), st.booleans())
@settings(max_examples=60)
def test_keys_come_in_the_order_of_their_values(
    drawn: tuple[CqlType, dict[str, int], list[bytes]], descending: bool
) -> None:
    part, key_fields, (a, b) = drawn
    encode, _ = key_codec(key_type(part, key_fields), descending)
    order = model_compare(part, a, b)
    if order * (-1 if descending else 1) > 0:
        a, b = b, a
    if not order:
        assert encode(a) == encode(b)
        return
    # All that begins with one value is between its form and the same with 0xFF, and nothing else is.
    for following in FOLLOWING:
        assert encode(a) + following < encode(b)
        assert encode(a) + b"\xff" <= encode(b) + following


@pytest.mark.slow
@given(_grown(), st.booleans(), st.sampled_from(FOLLOWING), st.binary(max_size=3))
@settings(max_examples=60)
def test_a_value_is_read_from_its_key(
    drawn: tuple[CqlType, dict[str, int], list[bytes]], descending: bool, following: bytes, before: bytes
) -> None:
    part, key_fields, (value, _) = drawn
    encode, decode = key_codec(key_type(part, key_fields), descending)
    form = encode(value)
    assert decode(before + form + following, len(before)) == (part.canonical(value), len(before) + len(form))


@given(_types(), st.booleans(), st.data())
@settings(max_examples=40)
def test_keys_from_before_stay(part: CqlType, descending: bool, data: st.DataObject) -> None:
    key_fields = {name: data.draw(st.integers(1, count)) for name, count in _names(part).items()}
    before = _before(part, key_fields)
    value = data.draw(values(before))
    written = before.encode_ordered_desc(value) if descending else before.encode_ordered(value)
    assert key_codec(key_type(part, key_fields), descending)[0](value) == written
