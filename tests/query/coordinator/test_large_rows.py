"""Rows with many elements. Broken, a node writes or reads one in one piece, or loses some of its elements."""

from __future__ import annotations

import pytest
from tests.harness.virtual_ring import Ring

from ourodb.base import limits
from ourodb.cql.types import INT, TEXT, ListType, MapType
from ourodb.cql.wire.codes import Consistency

ELEMENTS = 3 * limits.SLICE_UNITS_MAX
LIST = ListType(INT)
MAP = MapType(INT, TEXT)


@pytest.mark.slow
@pytest.mark.parametrize("level", [Consistency.ONE, Consistency.QUORUM])
def test_all_elements_come_back_in_order(level: int) -> None:
    ring = Ring(4)
    ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY, l list<int>, m map<int, text>, v int)")
    written = [LIST.encode(range(ELEMENTS)), MAP.encode(dict.fromkeys(range(ELEMENTS), "x"))]
    values = [*written, INT.encode(5), INT.encode(1)]
    asked = ring.ask(0, "UPDATE ks.t SET l = ?, m = ?, v = ? WHERE k = ?", Consistency.ALL, values=values)
    assert ring.reply(asked).error is None
    ring.done(1, "DELETE m[7], v FROM ks.t WHERE k = 1", Consistency.ALL)
    left = MAP.encode({number: "x" for number in range(ELEMENTS) if number != 7})
    for index in range(4):
        (row,) = ring.done(index, "SELECT l, m, v FROM ks.t WHERE k = 1", level).rows
        assert list(row) == [written[0], left, None]
    slices = [ring.node(index).slicer.units_max for index in range(4)]
    assert max(slices) < 3 * limits.SLICE_UNITS_MAX
