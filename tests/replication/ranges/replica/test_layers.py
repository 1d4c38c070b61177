"""A layer of blocks against a dict. If this fails, some way of cutting blocks loses a key, or brings one back."""

from __future__ import annotations

import random

import pytest

from ourodb.base import limits
from ourodb.replication.ranges.replica.intent_blocks import LAST, Block, Cursor, Layer, block_of
from ourodb.storage.engine.families import LOG
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.records.pieces import decode_cells, encode_piece, position_of

KEYS = sorted({bytes(random.Random(seed).choices(b"\x00\x01\xff", k=1 + seed % 4)) for seed in range(60)})
"""Many are prefixes of others, and have the bytes that a position escapes."""
BOUNDS = [b"", *sorted(position_of(key) + tail for key in KEYS for tail in (b"", b"\0")), LAST]


def encoded(cells: dict[bytes, bytes | None]) -> Block:
    keys = sorted(cells)
    return block_of(encode_piece(keys, [cells[key] for key in keys]), len(keys))


def pairs_in(blocks: list[Block]) -> list[tuple[bytes | None, bytes | None]]:
    cells = [cell for block in blocks for cell in decode_cells(block.piece())]
    assert sum(block.count for block in blocks) == len(cells) // 2
    return list(zip(cells[::2], cells[1::2], strict=True))


def change(chance: random.Random, store: MemoryStore, layer: Layer, model: dict[bytes, bytes | None]) -> None:
    first = chance.randrange(len(KEYS))
    near = KEYS[first : first + chance.choice((3, 10, 40))]
    keys, action = chance.sample(near, min(len(near), chance.randint(1, 5))), chance.random()
    if action < 0.6:
        cells = {key: chance.choice((None, b"", chance.randbytes(chance.randint(1, 60)))) for key in keys}
        layer.put(store, encoded(cells))
        layer.widen(position_of(min(keys)), position_of(max(keys)))
        model.update(cells)
        return
    if action < 0.9:
        layer.remove(store, encoded({key: model.get(key) for key in keys}))
    else:
        start, end = sorted(chance.sample(BOUNDS, 2))
        store.delete_range(LOG, *layer.isolate(store, start, None if end == LAST else end))
        keys = [key for key in model if start <= position_of(key) < end]
    for key in keys:
        model.pop(key, None)


@pytest.mark.parametrize("seed", range(8))
def test_a_layer_is_a_map(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 5)
    monkeypatch.setattr(limits, "OPEN_PIECE_BYTES_MAX", 200)
    monkeypatch.setattr(limits, "COMPRESSED_PIECE_BYTES_MIN", 64)
    chance, store, layer = random.Random(seed), MemoryStore(), Layer(b"layer/")
    model: dict[bytes, bytes | None] = {}
    for _ in range(150):
        change(chance, store, layer, model)
        assert pairs_in([Block(data) for _, data in store.scan(LOG, b"", LAST)]) == sorted(model.items())

        cursor, positions = Cursor(store, layer), sorted(map(position_of, model))
        for key in chance.sample(KEYS, 10):
            assert cursor.cell_at(position_of(key)) == (model.get(key) or b"")
        for bound in chance.sample(BOUNDS, 10):
            assert cursor.first_from(bound) == next((each for each in positions if each >= bound), LAST)

        bounds, is_backward = (
            sorted(chance.choices(BOUNDS, k=2 * chance.randint(1, 5))),
            chance.random() < 0.5,
        )
        spans = list(zip(bounds[::2], bounds[1::2], strict=True))
        wanted = [
            pair
            for pair in sorted(model.items())
            if any(low <= position_of(pair[0]) < high for low, high in spans)
        ]
        found = pairs_in(layer.parts_among(store, spans[::-1] if is_backward else spans, is_backward))
        assert min(len(wanted), 1) <= len(found) <= 5
        assert found == (wanted[len(wanted) - len(found) :] if is_backward else wanted[: len(found)])


@pytest.mark.parametrize(("start", "count"), [(b"\x00" * 15, 1), (b"\x02" * 15, 3)], ids=["chunks", "rows"])
def test_one_entry_resolves_only_one_block_of_chunks(start: bytes, count: int) -> None:
    """Deletions are small, but a replica holds all the values that one entry deletes."""
    store, layer = MemoryStore(), Layer(b"layer/")
    keys = [b"database" + start + number.to_bytes(4) for number in range(30)]
    for first in range(0, 30, 10):
        layer.put(store, encoded(dict.fromkeys(keys[first : first + 10])))
    layer.widen(position_of(keys[0]), position_of(keys[-1]))
    assert len(layer.parts_among(store, [(b"", LAST)], False, 4)) == count
