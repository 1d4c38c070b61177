"""Tables whose types gain fields. If these fail, rows and elements from before an ALTER TYPE are lost, come back twice,
or mix with each other: at once, or, where it was made under the first release, after an upgrade.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.durability.folders import HandScheduler
from tests.storage.tables import GC_GRACE_S, table

from ourodb.cql.schema.model import Table
from ourodb.cql.schema.types import type_of_paths
from ourodb.cql.types import INT, TEXT, MapType, SetType, TupleType, UserType
from ourodb.errors import StoreReadOnly
from ourodb.node.migrations.key_migration import RestoredKeys
from ourodb.node.migrations.old_keys import respell
from ourodb.storage.engine.families import DATA, METADATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.purge.purge import purge
from ourodb.storage.read.row import LiveRow
from ourodb.storage.records.keys import ALL_ROWS, position_end
from ourodb.storage.records.mutation import Mutation, MutationBuilder
from ourodb.storage.records.record import CorruptRecord
from ourodb.storage.rows import Rows

NOW_S = 1_700_000_000
FIELDS = (INT, TEXT, INT)

Part = tuple[int | None, str | None, int | None]


def with_fields(count: int, descending: bool) -> Table:
    """A table that has the type everywhere in its keys, with so many fields."""
    part = UserType("ks", "part", ("a", "b", "c")[:count], FIELDS[:count], frozen=True)
    return table(
        [("p", INT)],
        [("c", TupleType([part, INT]), not descending), ("d", part, descending)],
        [("s", MapType(part, INT))],
        [("v", INT), ("e", SetType(SetType(part, frozen=True)))],
    )


_parts = st.tuples(
    st.none() | st.integers(0, 2), st.none() | st.sampled_from(["", "x", "y"]), st.none() | st.integers(0, 1)
)
_steps = st.lists(
    st.tuples(st.sampled_from(["row", "row", "element", "static", "delete", "range"]), _parts, _parts),
    max_size=8,
)


def take(rows: Rows, shape: Table, fields: int, steps: list[tuple[str, Part, Part]], timestamp: int) -> None:
    """Write as a node does that knows so many fields."""
    written = rows.of(shape)
    clustering = shape.clustering
    for kind, one, other in steps:
        timestamp += 1
        c = clustering[0].type.encode((other[:fields], 1))
        d = clustering[1].type.encode(one[:fields])
        builder = MutationBuilder(written.keys, written.keys.position((INT.encode(1),)), timestamp, NOW_S)
        if kind == "static":
            builder.static_row().element(shape.columns["s"], d, INT.encode(timestamp))
        elif kind == "range":
            builder.delete_range(*written.keys.slice([c]))
        elif kind == "delete":
            builder.row((c, d)).delete()
        elif kind == "element":
            kept = shape.columns["e"].type
            assert isinstance(kept, SetType)
            builder.row((c, d)).element(
                shape.columns["e"], kept.element.encode([one[:fields], other[:fields]]), b""
            )
        else:
            builder.row((c, d)).marker()
            builder.row((c, d)).cell(shape.columns["v"], INT.encode(timestamp))
        mutation = builder.build()
        assert mutation is not None
        assert written.apply(mutation, NOW_S) is None


def seen(rows: Rows, shape: Table) -> list[Any]:
    """All that a partition holds, as objects."""
    read = rows.register(shape)
    found: list[Any] = []
    for row in read.read(read.keys.position((INT.encode(1),)), NOW_S, ALL_ROWS, static_alone=True):
        assert isinstance(row, LiveRow)
        static = row.partition.static
        if not found and static is not None:
            found.append(elements_of(static, shape))
        if row.clustering_key is not None:
            columns = zip(shape.clustering, row.clustering, strict=True)
            cells = {column_id: cell[0] for column_id, cell in row.cells.items()}
            found.append(
                ([column.type.decode(value) for column, value in columns], cells, elements_of(row, shape))
            )
    return found


def elements_of(row: LiveRow, shape: Table) -> list[Any]:
    found = []
    for column_id, elements in row.elements.items():
        part = type_of_paths(shape.by_id[column_id].type)
        assert part is not None
        found += [(part.decode(path), value) for path, value, *_ in elements]
    return found


@pytest.mark.slow
@given(st.booleans(), st.booleans(), _steps, _steps)
@settings(max_examples=80, deadline=None)
def test_what_was_written_before_is_found(
    descending: bool,
    keeps_keys: bool,
    before: list[tuple[str, Part, Part]],
    after: list[tuple[str, Part, Part]],
) -> None:
    old, new = with_fields(1, descending), with_fields(3, descending)
    altered = replace(new, key_fields={"part": 1}) if keeps_keys else new
    store = MemoryStore()
    take(Rows(store), old, 1, before, 100)
    take(Rows(store), altered, 3, after, 200)
    found = Rows(store)
    found.register(altered)
    if not keeps_keys:
        respell(store, altered, found.of(altered).use)

    # As if the type had always had its fields.
    expected = Rows(MemoryStore())
    take(
        expected,
        new,
        3,
        [(kind, (one[0], None, None), (other[0], None, None)) for kind, one, other in before],
        100,
    )
    take(expected, new, 3, after, 200)
    for now_s in (NOW_S, NOW_S + GC_GRACE_S):
        for _ in (*purge(found, now_s), *purge(expected, now_s)):
            pass
        assert seen(found, altered) == seen(expected, new)


ROWS_AND_A_RANGE = [
    ("row", (1, None, None), (1, None, None)),
    ("row", (1, None, None), (2, None, None)),
    ("range", (1, None, None), (2, None, None)),
    ("element", (2, None, None), (0, None, None)),
]


@pytest.mark.slow
def test_a_kill_at_any_write_of_the_migration_loses_no_row(tmp_path) -> None:
    """A range tombstone makes the migration scan, and RocksDB's scans first write what is pending."""
    old, new = with_fields(1, False), with_fields(3, False)
    expected = Rows(MemoryStore())
    take(expected, new, 3, ROWS_AND_A_RANGE, 100)
    store = RocksStore(tmp_path, HandScheduler())
    take(Rows(store), old, 1, ROWS_AND_A_RANGE, 100)
    store.settle()
    states = []

    def keep_state(error=None):
        states.append(
            [(family, *pair) for family in (DATA, METADATA) for pair in store._columns[family].items()]
        )

    keep_state()
    store.follow_batches(keep_state)
    respell(store, new, Rows(store).register(new).use)
    store.close()
    assert states[-1] != states[0]
    for state in states:
        left = MemoryStore()
        left.apply(state)
        rows = Rows(left)
        respell(left, new, rows.register(new).use)
        assert seen(rows, new) == seen(expected, new)


def test_a_full_disk_leaves_the_old_keys() -> None:
    old, new, store = with_fields(1, False), with_fields(3, False), MemoryStore()
    take(Rows(store), old, 1, ROWS_AND_A_RANGE, 100)
    before, apply = list(store.scan(DATA, b"", b"\xff")), store.apply

    class Full:
        get, scan, settle = store.get, store.scan, store.settle

        def apply(self, writes):
            if any(value is not None for _, _, value in writes):
                raise StoreReadOnly("the disk is full")
            apply(writes)

    with pytest.raises(StoreReadOnly):
        respell(Full(), new, Rows(store).register(new).use)
    assert list(store.scan(DATA, b"", b"\xff")) == before


def test_rows_of_a_snapshot_get_the_present_keys() -> None:
    old, new = with_fields(1, False), with_fields(3, False)
    steps: list[tuple[str, Part, Part]] = [("element", (1, None, None), (2, None, None))]
    written = []
    for shape, fields in (old, 1), (new, 3):
        store = MemoryStore()
        take(Rows(store), shape, fields, steps, 100)
        written.append([(key[position_end(key) :], record) for key, record in store.scan(DATA, b"", b"\xff")])
    of_old, of_new = written
    assert of_old != of_new
    keys = RestoredKeys()
    for writes in written:
        assert keys.respelled(Mutation(new.incarnation, b"", writes), new).writes == of_new
    key, record = of_old[-1]
    with pytest.raises(CorruptRecord):
        keys.respelled(Mutation(new.incarnation, b"", [(key[:3], record)]), new)
