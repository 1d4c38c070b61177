"""One SCAN for many spans. If this fails, PostgreSQL's cache may keep a gap where the store has a row."""

from __future__ import annotations

import random
from itertools import chain, combinations, combinations_with_replacement

import msgspec
import pytest
from tests.harness.seated import Client, Seated, space

from ourodb.base import limits
from ourodb.replication.kv.messages.protocol import BACKWARD, EACH, GET, MORE, SCAN, UPDATE, decode_cells
from ourodb.replication.kv.messages.read_messages import Get, Scan, encode
from ourodb.replication.kv.replica.read_server import _meets_unlogged
from ourodb.replication.kv.replica.versions import Versions
from ourodb.replication.ranges.replica.row_locks import RowLocks

KEYS = [space(1) + bytes([at]) + tail for at in range(10) for tail in (b"", b"\0", b"\xff")]


class ReleasedScan(msgspec.Struct, array_like=True, gc=False, tag=1):
    """``Scan`` as d9f7fa16 has it."""

    start: bytes
    end: bytes
    at_us: int
    is_newest: bool
    bytes_max: int
    rows_max: int
    is_backward: bool
    has_times: bool


def is_within(bounds: list[bytes], key: bytes) -> bool:
    return any(first <= key < end for first, end in zip(bounds[::2], bounds[1::2], strict=True))


def scan(
    client: Client, bounds: list[bytes], moment: int, count: int, flags: int
) -> list[tuple[bytes, bytes]]:
    answer = client.ok(SCAN, bounds, moment=moment, count=count, flags=flags)
    rows = list(zip(answer.cells[::2], answer.cells[1::2], strict=False))
    assert len(rows) <= count
    if answer.flags != MORE:
        return rows
    left = [(min if flags == BACKWARD else max)(bound, answer.cells[-1]) for bound in bounds]
    assert left != bounds
    return rows + scan(client, left, moment, count, flags)


@pytest.mark.parametrize("is_released", [False, True], ids=["new replica", "released replica"])
def test_spans_over_several_ranges_equal_a_dict(monkeypatch: pytest.MonkeyPatch, is_released: bool) -> None:
    """Some spans are empty, touch each other, or end where a range does."""
    monkeypatch.setattr(limits, "GATEWAY_SCAN_KEYS_MAX", 4)
    monkeypatch.setattr(limits, "GATEWAY_ANSWER_BYTES_MAX", 120)
    if is_released:
        read = Versions.scan
        monkeypatch.setattr(
            Versions,
            "scan",
            lambda self, item, answer: read(self, msgspec.structs.replace(item, spans=None), answer),
        )
    client, chance, state, states = Seated(1, splits=KEYS[5::7]).connect(), random.Random(1), {}, []
    for _ in range(5):
        writes = {
            key: chance.randbytes(chance.choice((0, 1, 5, 60))) or None for key in chance.sample(KEYS, 15)
        }
        state = state | writes
        states.append((client.commit(writes), state))
    for flags in (0, BACKWARD) * 60:
        moment, state = chance.choice(states)
        bounds = sorted(chance.choices(KEYS, k=2 * chance.randint(2, 8)))
        rows = scan(client, bounds, moment, chance.randint(1, 9), flags)
        if is_released:
            rows = [row for row in rows if is_within(bounds, row[0])]
        right = [(key, value) for key, value in state.items() if value and is_within(bounds, key)]
        assert rows == sorted(right, reverse=flags == BACKWARD)


@pytest.mark.parametrize("bytes_max", [40, 4000])
def test_each_span_gets_its_own_first_rows(monkeypatch: pytest.MonkeyPatch, bytes_max: int) -> None:
    """The spans lie in two spaces and several ranges, overlap, and come in any order."""
    monkeypatch.setattr(limits, "GATEWAY_EACH_BYTES_MAX", bytes_max)
    keys = [*KEYS, *(space(2) + key[len(space(1)) :] for key in KEYS)]
    client, chance = Seated(1, splits=keys[5::14]).connect(), random.Random(1)
    moment = client.commit({key: key[-2:] for key in keys[::2]})
    client.commit(dict.fromkeys(keys, b"later"))
    for flags in (0, BACKWARD) * 10:
        spans = [sorted(chance.sample(chance.choice([KEYS, keys[len(KEYS) :]]), 2)) for _ in range(8)]
        answers = client.ok(SCAN, list(chain(*spans)), moment=moment, count=3, flags=flags | EACH).cells
        assert any(answers)
        assert all(answers) == (bytes_max > 40)
        for span, answer in zip(spans, answers, strict=True):
            if answer is None:
                continue
            cells = decode_cells(answer[1:])
            if answer[0] == MORE:
                span[flags != BACKWARD] = cells.pop()
            right = sorted((key for key in keys[::2] if is_within(span, key)), reverse=flags == BACKWARD)
            assert len(right) <= 3
            assert cells == [cell for key in right for cell in (key, key[-2:])]


@pytest.mark.parametrize("parts", [1, 3, 4])
def test_each_part_gets_the_first_rows_of_its_spans(parts: int) -> None:
    client, chance = Seated(1, splits=KEYS[5::7]).connect(), random.Random(1)
    moment = client.commit({key: key[-2:] for key in KEYS[::2]})
    client.commit(dict.fromkeys(KEYS, b"later"))
    for _ in range(10):
        asked = [sorted(chance.sample(KEYS, 6)) for _ in range(parts)]
        answers = client.ok(SCAN, list(chain(*asked)), moment=moment, count=5, flags=EACH, mode=parts).cells
        for bounds, answer in zip(asked, answers, strict=True):
            cells = decode_cells(answer[1:])
            end = cells.pop() if answer[0] == MORE else bounds[-1]
            right = [key for key in KEYS[::2] if is_within(bounds, key) and key < end]
            assert len(right) <= 5
            assert cells == [cell for key in right for cell in (key, key[-2:])]


def test_each_part_of_a_get_has_its_own_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    """Eleven keys in three parts: the last has only three, and so is the only one that is read whole."""
    monkeypatch.setattr(limits, "GATEWAY_GET_KEYS_MAX", 3)
    client, stored = Seated(1, splits=KEYS[5::7]).connect(), {key: key[-2:] for key in KEYS[::2]}
    moment = client.commit(stored)
    client.commit(dict.fromkeys(KEYS, b"later"))
    keys = random.Random(1).sample(KEYS, 11)
    answers = client.ok(GET, keys, moment=moment, flags=EACH, mode=3).cells
    assert [(answer[0], decode_cells(answer[1:])) for answer in answers] == [
        (flags, [stored.get(key) for key in keys[at : at + 3]])
        for flags, at in ((MORE, 0), (MORE, 4), (0, 8))
    ]


def test_a_scan_waits_for_exactly_the_unlogged_intents_in_its_spans() -> None:
    for keys in chain.from_iterable(combinations(KEYS[:5], count) for count in range(4)):
        table = RowLocks(1, 1, None)
        grant = table.grant_of(b"transaction")
        for key in KEYS[:5]:
            table.take(grant, key, UPDATE, 1, 0)
        table.intend(grant, list(keys), 1)
        for bounds in map(list, combinations_with_replacement(KEYS[:5], 4)):
            spans = list(zip(bounds[::2], bounds[1::2], strict=True))
            for moment in (1, 2):
                item = Scan(bounds[0], bounds[-1], moment, False, 1, 1, False, False, spans)
                assert _meets_unlogged(table, item) == (
                    moment > 1 and any(is_within(bounds, key) for key in keys)
                )


@pytest.mark.parametrize("spans", [None, [(b"a", b"b"), (b"y", b"z")]])
def test_the_released_scan_and_ours_decode_each_other(spans: list[tuple[bytes, bytes]] | None) -> None:
    fields = (b"a", b"z", 5, False, 100, 10, True, False)
    assert msgspec.msgpack.decode(encode(Scan(*fields, spans)), type=Get | ReleasedScan) == ReleasedScan(
        *fields
    )
    assert msgspec.msgpack.decode(encode(ReleasedScan(*fields)), type=Get | Scan) == Scan(*fields)
