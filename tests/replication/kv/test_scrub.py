"""The scrub of PostgreSQL's ranges. If this fails, a wrong row stays, or a right replica fetches its rows."""

from __future__ import annotations

import pytest
from tests.harness.seated import Seated, key

from ourodb.base import limits
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.key_values import record_of
from ourodb.storage.records.pieces import position_of

pytestmark = pytest.mark.slow

DAMAGES = {
    "value": lambda at_us: (2, record_of(b"other", at_us)),
    "time": lambda at_us: (3, record_of(b"row", at_us + 1)),
    "loss": lambda at_us: (6, None),
    "purge": lambda at_us: (4, None),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_only_a_difference_in_live_rows_counts(damage, monkeypatch):
    monkeypatch.setattr(limits, "SCRUB_KEYS_MAX", 4)
    ring = Seated()
    ring.lead(key(0), 0)
    place, record = DAMAGES[damage](ring.connect().commit({key(number): b"row" for number in range(7)}))
    ring.connect().commit({key(4): None})
    ring.run_for(1)
    store, scrub = ring.node(1).ports.store, ring.node(0).range_store.scrub
    stored = next(each for each, _ in store.scan(DATA, b"", b"\xff") if position_of(key(place)) in each)
    right = store.get(DATA, stored)
    ring.soon(1, lambda: store.apply([(DATA, stored, record)]))
    scrub.gap_ms_max = 0
    ring.run_for(75)
    assert scrub.slices > 2
    assert (scrub.differences, store.get(DATA, stored)) == ((0, None) if damage == "purge" else (1, right))
