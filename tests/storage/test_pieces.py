"""Pieces beside their twins in Python, and beside single merges. If this fails, replicas store or read other rows."""

from __future__ import annotations

from contextlib import closing
from itertools import takewhile
from pathlib import Path
from random import Random

import pytest
from rocksdict import Options, Rdict, RdictIter
from tests.durability.folders import HandScheduler
from tests.harness.native import twins

from ourodb.backup.contents.merging import chunks_of
from ourodb.base import limits
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.purge.dead_spans import DeadSpans
from ourodb.storage.records.key_values import MOVED, mutation_of, record_head, record_of, value_of
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.merge import merge
from ourodb.storage.records.pieces import CREDIT_STEPS_MAX, encode_piece, key_of, position_of
from ourodb.storage.records.record import TOMBSTONE, Row, encode_row
from ourodb.storage.write.apply import TableUse, apply_all
from ourodb.storage.write.past import Past
from ourodb.storage.write.pieces import write_piece

TABLE = b"\0\0\0\7"
WHOLE = (TABLE, b"\0\0\0\x08")


def outcome(function, *arguments):
    try:
        return function(*arguments)
    except ValueError:
        return ValueError


def some_value(random: Random) -> bytes | None:
    return random.choice([None, MOVED, random.randbytes(random.choice([1, 4, 8, 21, 900]))])


def test_both_twins_give_the_same() -> None:
    python, native = twins("ourodb.storage.records.pieces")
    random = Random(1)
    for _ in range(2_000):
        keys = [
            bytes(random.choices(b"\0\1\xff", k=random.randint(1, 9))) for _ in range(random.randrange(9))
        ]
        values = [some_value(random) for _ in keys]
        piece = python.encode_piece(keys, values)
        cut = piece[: random.choice([len(piece), random.randint(0, len(piece))])]
        stored = python.positions_in(piece, TABLE, ROW_BYTE)
        for name, *arguments in [
            ("encode_piece", keys, values[random.randrange(2) :]),
            ("encode_cells", values),
            ("decode_cells", cut, random.choice([0, 0, 1, 5_000])),
            ("positions_in", cut, TABLE, ROW_BYTE),
            ("records_in", cut, b"head"),
            ("is_ordered", cut, random.randint(7, 9), random.choice([20, 21, 900])),
            ("is_ordered", python.encode_piece(sorted(keys), values)[: len(cut)], 8, 900),
            ("is_ordered", python.encode_cells(values), 900, 900),
            ("cut_piece", cut, random.randrange(9), random.choice([random.randrange(60), 9_000]), None),
            *[("cut_piece", cut, 9, 9_000, position_of(key)) for key in keys],
            ("cut_piece", piece, 9, random.randrange(60), None, python.cut_piece(piece, 2, 9_000, None)[0]),
            *[("position_of", key) for key in keys],
            *[("key_of", key) for key in stored],
        ]:
            assert outcome(getattr(native, name), *arguments) == outcome(getattr(python, name), *arguments)
        records = [
            merge(record_of(some_value(random), 1), record_of(one, random.randint(2, 9))) for one in values
        ]
        bounds = (
            random.randint(7, 12),
            random.randint(1, 5),
            random.randint(1, 9),
            random.choice([9, 30, 9_000]),
        )
        copied = [twin.copy_rows(zip(stored, records, strict=True), *bounds) for twin in (python, native)]
        assert copied[0] == copied[1]
        pairs = sorted(dict(zip(stored, records, strict=True)).items())
        wanted = sorted(key + random.choice([b"", b"", b"\0"]) for key in (2 * stored)[: random.randrange(9)])
        parts = random.choice([[pairs], [pairs], [pairs[:6], pairs[6:]]])
        found, are_alone = native.find_records(map(iter, parts), wanted)
        assert (found, are_alone) == python.find_records(map(iter, parts), wanted)
        assert not are_alone or (len(found) == len(wanted) and dict(pairs).keys() <= set(wanted))
        assert found == [dict(pairs).get(key) for key in wanted[: len(found)]]
        skipped = native.skip_tombstones(iter(pairs), 4)
        assert skipped == python.skip_tombstones(iter(pairs), 4)
        dead = [key for key, _ in takewhile(lambda pair: not value_of(pair[1]), pairs[:4])]
        around = [None, *dict(pairs), None]
        assert (skipped[0], *skipped[2:]) == (len(dead), *around[len(dead) : len(dead) + 2])
        olds = random.choices([None, *records], k=len(keys))
        tombstones = record_of(None, 7), record_of(MOVED, 7)
        given = stored, python.records_in(piece, record_head(7)), olds, 7, *tombstones
        assert native.replace_records(*given) == python.replace_records(*given)
        given = stored, records, b"period", b"time"
        assert native.single_entries(*given) == python.single_entries(*given)


def test_a_scan_for_keys_gives_up_in_a_long_gap_whatever_it_has_saved() -> None:
    pairs = [(b"%05d" % at, b"record") for at in range(3_000)]
    keys = [key for key, _ in pairs[:1_000] + pairs[-1:]]
    for twin in twins("ourodb.storage.records.pieces"):
        scan = iter(pairs)
        assert twin.find_records(iter([scan]), keys) == ([b"record"] * 1_000, False)
        assert len(list(scan)) == 2_000 - CREDIT_STEPS_MAX - 1
        parts = map(iter, [pairs[:500], [], pairs[500:1_000]])
        assert twin.find_records(parts, keys) == ([b"record"] * 1_000 + [None], True)
        assert twin.find_records(map(iter, [[]] * 9), keys) == ([], False)


def test_tombstones_are_records_of_cql() -> None:
    assert record_of(None, 7, 5) == encode_row(Row(cells={1: (7, TOMBSTONE, 5, b"", 0)}))
    assert record_of(MOVED, 7, 5) == encode_row(Row(deletion=(7, 5)))


def test_a_scan_passes_values_and_tombstones_without_stopping() -> None:
    stored = TABLE + position_of(b"key") + ROW_BYTE
    pairs = [(stored, record_of(value, 5)) for value in (None, b"value")]
    for twin in twins("ourodb.storage.records.pieces"):
        assert twin.copy_rows(iter(pairs), 5, 9, 9, 99) == (encode_piece([b"key"], [b"value"]), 1, 2, None)


@pytest.mark.parametrize(("at_us", "rows_max"), [(9, 9), (9, 2), (2, 9)])
def test_rows_are_copied_straight_from_the_engine_as_from_pairs(
    at_us: int, rows_max: int, tmp_path: Path
) -> None:
    values = [b"one", None, b"two", b"three"]
    pairs = [
        (TABLE + position_of(b"%d" % at) + ROW_BYTE, record_of(one, at)) for at, one in enumerate(values, 1)
    ]
    python, native = twins("ourodb.storage.records.pieces")
    with Rdict(str(tmp_path), Options(raw_mode=True)) as engine:
        for key, record in pairs:
            engine[key] = record
        scan = twins("ourodb.storage.engine.pairs")[1].forward(
            engine.iter(), b"", b"z", RdictIter.seek, lambda *_: None
        )
        rest = iter(pairs)
        assert native.copy_rows(scan, at_us, rows_max, 9, 99) == python.copy_rows(
            rest, at_us, rows_max, 9, 99
        )
        assert list(scan) == list(rest)


@pytest.mark.parametrize("count", [1, limits.UNREAD_PIECE_KEYS_MIN - 1, limits.UNREAD_PIECE_KEYS_MIN])
def test_a_few_long_values_get_no_file(count: int, tmp_path: Path) -> None:
    keys, use = [bytes([1 + at]) for at in range(count)], TableUse(TABLE, 0, has_headers=False)
    piece = encode_piece(keys, [bytes(limits.FILE_PIECE_BYTES_MIN // count)] * count)
    with closing(RocksStore(tmp_path, None)) as store:
        use.past, use.dead_spans = Past(store, 1, 3_600), DeadSpans(store)
        write_piece(store, use, piece, 1, 5)
        assert len(store.files()) == (count == limits.UNREAD_PIECE_KEYS_MIN)
        assert [key_of(key) for key, _ in store.scan(DATA, *WHOLE)] == keys


def test_scattered_keys_of_a_cold_store_are_written_after_one_wait(tmp_path: Path) -> None:
    keys, use = [at.to_bytes(2, "big") for at in range(1, 6_001)], TableUse(TABLE, 0, has_headers=False)
    scheduler, piece = HandScheduler(), encode_piece(keys[::20], [b"new"] * 300)
    with closing(RocksStore(tmp_path, scheduler)) as store:
        use.past, use.dead_spans = Past(store, 1, 3_600), DeadSpans(store)
        write_piece(store, use, encode_piece(keys, [b"old"] * len(keys)), 1, 5)
        store.reads.always_cold = True
        wait, fetched = write_piece(store, use, piece, 2, 5), []
        store.fetch(DATA, wait.key, fetched.append)
        scheduler.run_until(lambda: bool(fetched))
        assert write_piece(store, use, piece, 2, 5) is None
        for at_us, first in ((1, b"old"), (2, b"new")):
            chunks = chunks_of(store, WHOLE, 1, at_us, has_pieces=True)
            assert [value_of(record) for chunk in chunks for _, record in chunk] == [
                first,
                *[b"old"] * 19,
            ] * 300


def some_piece(random: Random) -> dict[bytes, bytes | None]:
    sizes = [
        most - less
        for most in (2, limits.MULTI_GET_KEYS_MIN, limits.UNREAD_PIECE_KEYS_MIN)
        for less in (0, 1)
    ]
    first, is_load = 70 * random.randrange(12), random.random() < 0.5
    numbers = sorted(random.sample(range(first, first + 70), random.choice([*sizes, 70, 70])))
    return {one.to_bytes(2, "big"): random.randbytes(3) if is_load else some_value(random) for one in numbers}


@pytest.mark.parametrize("seed", range(4))
def test_pieces_and_their_repeats_leave_the_rows_of_merges_and_every_past(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if seed % 2:
        monkeypatch.setattr(limits, "FILE_PIECE_BYTES_MIN", 1)
        monkeypatch.setattr(limits, "FILE_PART_BYTES", 100)
    random, merged = Random(seed), MemoryStore()
    use, plain = (TableUse(TABLE, 0, has_headers=False) for _ in range(2))
    log = {at_us: some_piece(random) for at_us in range(1, 41)}
    with closing(RocksStore(tmp_path, None, row_cache_bytes=random.choice([1_000, 1 << 24]))) as store:
        use.past, use.dead_spans = Past(store, 1, 3_600), DeadSpans(store)
        for at_us, piece in log.items():
            stored = TABLE + position_of(min(piece)) + ROW_BYTE
            if random.random() < 0.3:
                store.get(DATA, stored)
            for each in (at_us, random.randint(1, at_us)):
                write_piece(store, use, encode_piece([*log[each]], [*log[each].values()]), each, 5)
            apply_all(
                merged, [(plain, mutation_of(7, position_of(key), piece[key], at_us)) for key in piece], 5
            )
            assert store.get(DATA, stored) == merged.get(DATA, stored)
        assert list(store.scan(DATA, *WHOLE)) == list(merged.scan(DATA, *WHOLE))
        model = {}
        for at_us, piece in log.items():
            model |= piece
            chunks = chunks_of(store, WHOLE, 1, at_us, has_pieces=True)
            found = {key_of(TABLE + key): value_of(record) for chunk in chunks for key, record in chunk}
            assert found == model
