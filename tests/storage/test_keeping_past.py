"""The entries of a log leave the same rows and old values, applied whole or one mutation at a time.

If this fails, copies of a range differ by how their entries were applied.
"""

from __future__ import annotations

from random import Random

import pytest
from tests.storage.tables import PLAIN

from ourodb.base.ports import MICROS
from ourodb.storage.engine.families import DATA, PAST
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import UniformShape
from ourodb.storage.rows import Rows
from ourodb.storage.write.past import Past

START_US = 1_700_000_000 * MICROS


def rows_of_one_node() -> tuple[Rows, MemoryStore]:
    store = MemoryStore()
    rows = Rows(store)
    rows.register(PLAIN)
    rows.follow_past(PLAIN.keyspace, Past(store, 7, 600))
    return rows, store


def position(key: int) -> bytes:
    return TableKeys(PLAIN).position([key.to_bytes(4, "big")])


def row(key: int, at_us: int, columns: list[int], value: int, *, marker: bool) -> Mutation:
    cells = b"\x00\x00\x00\x04" + value.to_bytes(4, "big")
    suffix = b"\x40" + TableKeys(PLAIN).clustering([b"\x00\x00\x00\x01"])
    record = UniformShape(columns, marker).record(at_us, cells * len(columns))
    return Mutation(PLAIN.incarnation, position(key), [(suffix, record)])


@pytest.mark.parametrize("seed", range(6))
def test_both_ways_leave_the_same(seed: int) -> None:
    """Rows written anew, over others, in part, twice in an entry, late, and once more after a restart."""
    random = Random(seed)
    whole, whole_store = rows_of_one_node()
    singly, singly_store = rows_of_one_node()
    at_us = START_US
    applied: list[list[Mutation]] = []
    for _ in range(60):
        entry = []
        for _ in range(random.randrange(1, 8)):
            at_us += 1
            columns = random.choice([[1], [2], [1, 2], [1, 2]])
            late_us = 5 if random.random() < 0.1 else 0
            entry.append(
                row(
                    random.randrange(12),
                    at_us - late_us,
                    columns,
                    random.randrange(9),
                    marker=random.random() < 0.8,
                )
            )
        applied.append(entry)
        for again in (entry, *(applied[-3:] if random.random() < 0.1 else ())):
            assert whole.apply_keeping_past(again, at_us // MICROS) is None
            for mutation in again:
                assert singly.apply_keeping_past([mutation], at_us // MICROS) is None
    for family in (DATA, PAST):
        found = list(whole_store.scan(family, b"", b"\xff"))
        assert found == list(singly_store.scan(family, b"", b"\xff"))
        assert len(found) >= 12
