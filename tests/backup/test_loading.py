"""Records of replicas, merged and written in pieces, against a store that got all their mutations."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise
from random import Random

import msgspec
import pytest
from tests.backup.by_hand import ports_of, write_piece
from tests.harness.mutations import START_S, TABLES, Changes, Copy, scattered, without
from tests.storage.tables import COUNTERS, GC_GRACE_S, KEY_VALUE, PLAIN, WIDE

from ourodb.backup.contents.files import run_of
from ourodb.backup.contents.merging import chunks_of, merged
from ourodb.backup.load.piece_builder import pieces
from ourodb.backup.load.pieces import Batch, Piece, decode_piece, encode_batch, writing
from ourodb.base import limits
from ourodb.base.ports import MICROS, Store
from ourodb.base.time_slices import finish
from ourodb.cql.schema.model import Table
from ourodb.cql.types.native import INT
from ourodb.errors import InvalidRequest, Overloaded
from ourodb.storage.engine.families import DATA, EXPIRY
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.purge.purge import purge
from ourodb.storage.read.row import LiveRow
from ourodb.storage.records.counter import increment, total
from ourodb.storage.records.keys import TableKeys, position_end
from ourodb.storage.records.mutation import MutationBuilder
from ourodb.storage.records.record import ANY_PARTS, RANGE_FORMAT, decode_range
from ourodb.storage.rows import Rows, TableRows

RESERVED = 5000
ALL = [(b"", None)]


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOAD_BATCH_RECORDS", 3)
    monkeypatch.setattr(limits, "LOAD_PIECE_BYTES", 400)


def pieces_of(table: Table, stores: list[Store], spans=ALL, cuts: list[bytes] = ()) -> list[Piece]:
    """
    Args:
        cuts: keys at which a window ends.
    """
    runs = []
    for span in spans:
        low, high = run_of(table.incarnation, *span)
        runs += pairwise([low, *sorted({cut for cut in cuts if low < cut < high}), high])
    chunks = merged(([chunks_of(store, run) for store in stores] for run in runs), TableKeys(table))
    return list(pieces(chunks, table, RESERVED, spans))


def restored(table: Table, made: list[Piece], now_s: int = START_S) -> Rows:
    store = MemoryStore()
    for piece in made:
        write_piece(store, piece, now_s)
    rows = Rows(store)
    rows.register(replace(table, incarnation=RESERVED))
    return rows


def seen(rows: TableRows, now_s: int) -> list[object]:
    """What a client sees; of a counter its sum."""

    def values(row: LiveRow | None) -> object:
        if row is None:
            return None
        cells = {id_: cell for id_, cell in row.cells.items() if id_ in rows.table.by_id}
        return row.marker, cells, dict(row.elements)

    return [
        (row.partition.position, row.clustering_key, values(row), values(row.partition.static))
        for row in rows.scan(now_s, static_alone=True, pause_every=0)
    ]


def keys_of(store: Store, family: int = DATA) -> list[bytes]:
    return [key for key, _ in store.scan(family, b"", b"\xff")]


def check(name: str, seed: int) -> None:
    draw, table = Random(seed), TABLES[name]
    changes = Changes(table, draw)
    mutations = [changes.random(START_S) for _ in range(draw.randrange(3, 25))]
    copies, model = [Copy(table) for _ in range(draw.randrange(1, 4))], Copy(table)
    scattered(mutations, copies, draw, everything=seed % 4 == 0)
    scattered(mutations, [model], draw, everything=True)
    stores = [copy.rows.store for copy in copies]
    keys = [key for store in stores for key in keys_of(store)]
    made = pieces_of(table, stores, cuts=draw.sample(keys, min(3, len(keys))))
    now_s = START_S + 200
    rows = restored(table, made + made[draw.randrange(len(made)) :] * (seed % 2), now_s)
    here = rows.known(RESERVED)
    assert seen(here, now_s) == seen(model.rows, now_s)
    fragments = [
        (key, key[: position_end(key) + 1] + decode_range(record)[0])
        for key, record in rows.store.scan(DATA, b"", b"\xff")
        if record[0] == RANGE_FORMAT
    ]
    assert all(first[1] <= second[0] for first, second in pairwise(fragments))
    # Later writes merge as they do there, also those that needn't read.
    for _ in range(0 if table.is_counter else 6):
        mutation = changes.random(now_s)
        model.apply(mutation)
        mutation.incarnation = RESERVED
        assert here.apply(mutation, now_s) is None
    assert seen(here, now_s) == seen(model.rows, now_s)
    for _ in range(3):
        now_s = model.now_s = now_s + 3 * GC_GRACE_S
        model.purge()
        list(purge(rows, now_s))
    assert [key[4:] for key in keys_of(rows.store)] == [key[4:] for key, _ in model.stored()]
    assert seen(here, now_s) == seen(model.rows, now_s)
    assert not keys_of(rows.store, EXPIRY)


@pytest.mark.parametrize("name", TABLES)
@pytest.mark.slow
def test_restored_rows_read_merge_and_expire_as_the_old_ones(name: str) -> None:
    for seed in range(12):
        check(name, seed)


@pytest.mark.soak
@pytest.mark.parametrize("name", TABLES)
def test_many_more_of_them(name: str) -> None:
    for seed in range(12, 200):
        check(name, seed)


def filled(table: Table, partitions: int, rows: int, timestamp: int = 5) -> Copy:
    copy, keys = Copy(table), TableKeys(table)
    for partition in range(partitions):
        builder = MutationBuilder(keys, keys.position([INT.encode(partition)]), timestamp, START_S)
        for row in range(rows):
            for column in table.regulars:
                builder.row([INT.encode(row)]).cell(column, INT.encode(row))
        copy.apply(builder.build())
    return copy


def test_a_span_is_complete_only_with_its_last_row() -> None:
    """Broken, a loader that starts again leaves out the rest of a partition that is larger than a piece."""
    store = filled(PLAIN, 9, 20).rows.store
    spans = [(b"", b"\x20"), (b"\x30", b"\x31"), (b"\x60", None)]
    wanted = [key[4:] for span in spans for key, _ in store.scan(DATA, *run_of(PLAIN.incarnation, *span))]
    here, completed = MemoryStore(), []

    def within(key: bytes, some: list) -> bool:
        return any(start <= key and (end is None or key < end) for start, end in some)

    for piece in pieces_of(PLAIN, [store], spans):
        before = set(keys_of(here))
        write_piece(here, piece, START_S)
        assert all(within(key[4:], piece.spans) for key in set(keys_of(here)) - before)
        assert not any(within(start, completed) for start, _ in piece.spans)
        completed += piece.completes
        assert {key for key in wanted if within(key, completed)} <= {key[4:] for key in keys_of(here)}
    assert [key[4:] for key in keys_of(here)] == wanted
    gaps = [(one[1], other[0]) for one, other in pairwise(completed) if one[1] != other[0]]
    assert (completed[0][0], gaps, completed[-1][1]) == (b"", [(b"\x20", b"\x30"), (b"\x31", b"\x60")], None)


def test_a_restored_table_writes_without_reading() -> None:
    """But only what is newer than all restored rows, and has all their columns."""
    at_us = START_S * MICROS
    source = filled(PLAIN, 3, 3, at_us)
    use = restored(PLAIN, pieces_of(PLAIN, [source.rows.store])).known(RESERVED).use
    assert (use.has_headers, use.parts) == (False, source.rows.use.parts)
    assert use.parts != ANY_PARTS
    for later_us, is_blind in ((0, False), (limits.MARK_LAG_US_MAX + 1, True)):
        ((key, record),) = filled(PLAIN, 1, 1, at_us + later_us).stored()
        assert use.note(key, key[position_end(key) :], record, START_S + 86_400) == is_blind


def test_the_mark_covers_the_pieces_of_earlier_loaders() -> None:
    first = Copy(PLAIN)
    builder = MutationBuilder(TableKeys(PLAIN), TableKeys(PLAIN).position([bytes(4)]), 9, START_S)
    builder.delete_partition()
    builder.row([bytes(4)]).delete()
    first.apply(builder.build())
    made = [*pieces_of(PLAIN, [first.rows.store]), *pieces_of(PLAIN, [filled(PLAIN, 1, 1).rows.store])]
    use = restored(PLAIN, made).known(RESERVED).use
    assert (use.has_headers, use.parts, use.marked_us) == (True, ANY_PARTS, 9)


@pytest.mark.parametrize(("table", "gone"), [(WIDE, ("s", "sm", "w", "m")), (PLAIN, ("w",))])
def test_cells_of_absent_columns_are_left_out(table: Table, gone: tuple[str, ...]) -> None:
    """Broken, a column that is added after the restore shows old values."""
    source, changes = filled(PLAIN, 3, 3) if table is PLAIN else Copy(table), Changes(table, Random(1))
    for _ in range(0 if table is PLAIN else 40):
        source.apply(changes.random(START_S))
    narrow = without(table, *gone)
    rows = restored(table, pieces_of(narrow, [source.rows.store]))
    with_all = seen(rows.known(RESERVED), START_S)
    assert with_all != seen(source.rows, START_S)
    source.drop_columns(narrow)
    assert with_all == seen(source.rows, START_S)


def test_counters_count_on() -> None:
    """The node that counted before the backup begins a new shard, and the old one stays."""
    keys, node = TableKeys(COUNTERS), bytes(6) + b"\x40" + bytes(9)
    position, column = keys.position([bytes(4)]), COUNTERS.columns["n"]

    def count(rows: TableRows, timestamp: int, delta: int) -> None:
        builder = MutationBuilder(rows.keys, position, timestamp, START_S)
        builder.row([bytes(4)]).counter(column, increment(None, node, 1, timestamp, delta))
        rows.apply(builder.build(), START_S)

    source = Copy(COUNTERS)
    count(source.rows, 1, 40)
    here = restored(COUNTERS, pieces_of(COUNTERS, [source.rows.store] * 2)).known(RESERVED)
    count(here, 2, 2)
    assert total(here.get_shards(position, keys.clustering([bytes(4)]), START_S)[column.id])[-1] == 42


def test_a_row_larger_than_a_request_travels_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RESTORE_RECORD_BYTES", 600)
    source, keys = filled(PLAIN, 2, 3), TableKeys(PLAIN)
    builder = MutationBuilder(keys, keys.position([bytes(4)]), 9, START_S)
    for column in PLAIN.regulars:
        builder.row([INT.encode(1)]).cell(column, bytes(500), ttl=100)
    source.apply(builder.build())
    made = pieces_of(PLAIN, [source.rows.store])
    assert max(sum(map(len, piece.batches)) for piece in made) < 700
    rows = restored(PLAIN, made + made)
    assert seen(rows.known(RESERVED), START_S) == seen(source.rows, START_S)
    assert len(keys_of(rows.store, EXPIRY)) == 1


def test_a_piece_stops_once_it_isnt_wanted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Broken, its later batches overwrite what clients wrote after the restore had ended."""
    monkeypatch.setattr(limits, "LOAD_PIECE_BYTES", 10_000)
    (piece,) = pieces_of(PLAIN, [filled(PLAIN, 1, 9).rows.store])
    store, answers = MemoryStore(), iter([True, False])
    assert not finish(writing(ports_of(store, START_S), piece, lambda: next(answers)))
    assert len(keys_of(store)) == limits.LOAD_BATCH_RECORDS


def test_a_piece_waits_for_the_engine_but_not_for_ever() -> None:
    (piece,) = pieces_of(PLAIN, [filled(PLAIN, 1, 1).rows.store])
    store = MemoryStore()
    store.is_behind = True
    with pytest.raises(Overloaded):
        finish(writing(ports_of(store, START_S), piece, lambda: True))
    assert not keys_of(store)


def test_a_piece_pauses_only_while_the_node_serves_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOAD_PIECE_BYTES", 10_000)
    (piece,) = pieces_of(PLAIN, [filled(PLAIN, 1, 12).rows.store])
    served = iter([0, 0, 7, 7, 9])
    steps = writing(ports_of(MemoryStore(), START_S), piece, lambda: True, lambda: next(served))
    assert [callable(step) for step in steps] == [False, True, False, False, True, False]


def test_pieces_side_by_side_keep_each_others_mark(monkeypatch: pytest.MonkeyPatch) -> None:
    """Broken, a later write that doesn't read replaces a newer restored row."""
    monkeypatch.setattr(limits, "LOAD_PIECE_BYTES", 10_000)
    (older,), (newer,) = (pieces_of(PLAIN, [filled(PLAIN, 1, 9, at_us).rows.store]) for at_us in (5, 50))
    store = MemoryStore()
    steps = writing(ports_of(store, START_S), older, lambda: True)
    next(steps)
    write_piece(store, newer, START_S)
    assert finish(steps)
    assert Rows(store).register(replace(PLAIN, incarnation=RESERVED)).use.marked_us == 50


def test_what_is_no_piece_is_refused() -> None:
    with pytest.raises(InvalidRequest):
        decode_piece(b"rows")
    (piece,) = pieces_of(KEY_VALUE, [MemoryStore()], [(b"\x10", b"\x20")])
    for batch in (Batch([b"\x20"], [b""]), Batch([b"\x11"], []), "rows"):
        with pytest.raises(InvalidRequest):
            write_piece(MemoryStore(), msgspec.structs.replace(piece, batches=[encode_batch(batch)]), START_S)
