"""If this fails, an uncompiled node cuts a request's values where those of an earlier request ended."""

import struct
from random import Random

import pytest

from ourodb.cql.wire import layouts
from ourodb.cql.wire.layouts import LAYOUTS_MAX, MISSES_PER_LAYOUT, Layouts
from ourodb.cql.wire.primitives import UNSET


def encoded(values):
    lengths = [-1 if each is None else -2 if each is UNSET else len(each) for each in values]
    return b"".join(
        struct.pack(">i", size) + (each or b"") for size, each in zip(lengths, values, strict=True)
    )


def test_values_of_other_sizes_are_read_rightly_though_their_sum_is_the_same():
    draw, known = Random(1), Layouts()
    for _ in range(3_000):
        values = [draw.choice([b"", b"\0", b"a", bytes(4), None, UNSET]) for _ in range(draw.choice((3, 4)))]
        head, tail = bytes(draw.randrange(3)), bytes(draw.choice((0, 4)))
        found, end = known.read_values(4, head + encoded(values) + tail, len(head), len(values))
        assert (list(found), end) == (values, len(head + encoded(values)))


def test_sizes_that_repeat_need_no_walk(monkeypatch):
    known = Layouts()
    for _ in range(MISSES_PER_LAYOUT):
        known.read_values(4, encoded([b"a", b"", b"bc"]), 0, 3)
    monkeypatch.setattr(layouts, "read_values", lambda *_: pytest.fail("it has walked"))
    assert known.read_values(4, b"head" + encoded([b"x", b"", b"yz"]), 4, 3) == ((b"x", b"", b"yz"), 19)


def test_a_value_that_is_cut_short_ends_beyond_the_body_and_layouts_are_bounded(monkeypatch):
    monkeypatch.setattr(layouts, "MISSES_PER_LAYOUT", 1)
    known = Layouts()
    for size in range(1, LAYOUTS_MAX + 3):
        body = encoded([b"", b"", bytes(size)])
        assert [known.read_values(4, each, 0, 3)[1] for each in (body[:-1], body[:-1], body)] == [
            len(body)
        ] * 3
        assert len(known._known) <= LAYOUTS_MAX
