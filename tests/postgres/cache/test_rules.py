"""The cache's C beside a plain store with history. If this fails, a client may read a stale row, or never hit."""

from __future__ import annotations

import os
import random
from pathlib import Path

import pytest
from tests.harness.seated import key, space
from tests.postgres.cache.backends import (
    Backend,
    Operation,
    Rows,
    Span,
    Store,
    WrongRead,
    finish,
    pairs_of,
    started,
)
from tests.postgres.cache.mistakes import MISTAKES, Mistake
from tests.postgres.cache.schedules import ROWS, TABLE, crowd

from ourodb.replication.kv.messages.invalidations import ALL_KEYS
from ourodb.replication.kv.messages.protocol import BUSY, HISTORY_GONE, MOVED, NEW, OK, encode_cells

pytestmark = pytest.mark.slow

SEEDS = range(200 if os.environ.get("OURO_FULL") else 12)
SPACES = {space(254): space(255), space(255): space(256)[:-1], space(256): space(257)}
"""With their ends. One end is short, and one prefix ends with a zero."""
PIECES = (b"\0", b"\0", b"\1", b"a", b"\xff")
LONG_PIECES = (b"a" * 30, b"a" * 177)
"""Longer than the stem of a pending write, and half of the longest entry."""
VALUE_BYTES = (1, 2, 9, 40, 150, 340, 400)


class Load:
    """Draws operations. With ``fits``, all their keys and values fit the cache at once."""

    def __init__(self, seed: int, fits: bool = False) -> None:
        self.chance = chance = random.Random(seed)
        self.untold: list[tuple[int, Rows]] = []
        pieces = PIECES if fits else PIECES + LONG_PIECES[: seed % 3]
        self.sizes = VALUE_BYTES[: 3 if fits or seed % 2 else None]
        count = 10 if fits else chance.choice((8, 25, 60))
        self.keys = {
            prefix: [prefix + b"".join(chance.choices(pieces, k=chance.randrange(5))) for _ in range(count)]
            for prefix in SPACES
        }

    def some_keys(self, *prefixes: bytes) -> list[bytes]:
        chance = self.chance
        return [
            chance.choice(self.keys[each]) for each in chance.choices(prefixes, k=chance.choice((1, 2, 9)))
        ]

    def writes(self, *prefixes: bytes) -> Rows:
        values = [None, MOVED, *map(self.chance.randbytes, self.sizes)]
        return {each: self.chance.choice(values) for each in self.some_keys(*prefixes)}

    def spans(self) -> list[Span]:
        chance = self.chance
        whole = chance.choice(list(SPACES.items()))
        keys = chance.choices(self.keys[whole[0]], k=chance.choice((0, 2, 2, 8)))
        bounds = sorted(each + chance.choice((b"", b"\0")) for each in keys)
        return [(first, end) for first, end in pairs_of(bounds) if first < end] or [whole]

    def commit(self, backend: Backend) -> Operation:
        chance = self.chance
        fates = {prefix: self.writes(prefix) for prefix in SPACES if chance.random() < 0.02}
        if chance.random() < 0.01:
            fates[space(0)[:4]] = {}
        writes = self.writes(*SPACES)
        ahead = self.writes(*SPACES) if chance.random() < 0.15 else {}
        flushed = {each: value for each, value in ahead.items() if each not in writes}
        return backend.commit(writes, fates, is_refused=chance.random() < 0.15, flushed=flushed)

    def commit_elsewhere(self, store: Store) -> None:
        chance, writes = self.chance, self.writes(*SPACES)
        emptied = tuple(prefix for prefix in SPACES if chance.random() < 0.02)
        wide = (
            ALL_KEYS if emptied or chance.random() < 0.1 else encode_cells([min(writes), max(writes) + b"\0"])
        )
        store.commit_elsewhere(writes, emptied, wide if chance.random() < 0.2 else b"")
        self.untold += [] if emptied else [(store.now_us, writes)]
        while self.untold and chance.random() < 0.6:
            store.send_values(*self.untold.pop(chance.randrange(len(self.untold))))

    def operation(self, backend: Backend) -> Operation:
        chance, store = self.chance, backend.store
        store.rows_max, store.reads_between = chance.choice((1, 3, 100)), chance.random() < 0.2
        store.neighbours_status = chance.choice((OK, OK, OK, BUSY, HISTORY_GONE))
        backend.statement_us = chance.choice((backend.statement_us, store.now_us))
        moment = chance.choice((NEW, chance.choice(store.moments[-10:])))
        if (kind := chance.random()) < 0.25:
            return self.commit(backend)
        if kind < 0.5:
            return backend.get(*self.some_keys(*SPACES), moment=moment)
        return backend.scan(*self.spans(), moment=moment, count=chance.randint(1, 7), is_backward=kind < 0.75)

    def race(self, backends: list[Backend], steps: int) -> None:
        """The first backend is slow, so that whole operations of the others fall into its pauses."""
        running = [self.operation(backend) for backend in backends]
        places = range(len(backends))
        for at in self.chance.choices(places, [3**at for at in places], k=steps):
            if self.chance.random() < 0.02:
                self.commit_elsewhere(backends[at].store)
            if next(running[at], None) is None:
                running[at] = self.operation(backends[at])
        for operation in running:
            finish(operation)


@pytest.mark.parametrize("seed", SEEDS)
def test_racing_reads_equal_the_history(cache_driver: Path, seed: int) -> None:
    with started(cache_driver, 4) as backends:
        Load(seed).race(backends[:-1], 5000)


@pytest.mark.parametrize("seed", SEEDS[::3])
def test_a_second_read_asks_for_nothing(cache_driver: Path, seed: int) -> None:
    load = Load(seed, fits=True)
    with started(cache_driver, 2) as (first, second, _):
        for _ in range(60):
            finish(load.commit(first))
            keys, spans, moment = load.some_keys(*SPACES), load.spans(), first.store.now_us
            for backend in (first, second):
                finish(backend.scan(*spans, moment=moment, is_backward=load.chance.random() < 0.5))
                finish(backend.get(*keys, moment=moment))
            assert not second.asked


def test_a_full_cache_keeps_a_queue_without_its_deleted_rows(cache_driver: Path) -> None:
    with started(cache_driver, 2) as (writer, reader, _):
        crowd(writer)
        finish(writer.scan(TABLE))
        for at in range(1, 200):
            moment = finish(writer.commit({key(at - 1): None, key(at): b"job"}))
            assert finish(reader.scan(TABLE, moment=moment, is_backward=at > 100)) == 1
        assert not reader.asked


@pytest.mark.parametrize("is_full", [False, True])
def test_misses_bring_neighbours_only_while_the_cache_has_room(cache_driver: Path, is_full: bool) -> None:
    keys = [key(at * 17 % 40) for at in range(40)]
    with started(cache_driver, 2) as (other, reader, _):
        store = reader.store
        store.states[0].update(dict.fromkeys(keys, b"row"))
        if is_full:
            crowd(other)
        store.neighbours_status = OK
        for each in keys:
            finish(reader.get(each, moment=store.now_us))
        assert len(reader.asked) == len(keys) if is_full else len(reader.asked) < len(keys)


def test_reads_of_neighbours_take_all_that_misses_have_earned_and_no_more(cache_driver: Path) -> None:
    """Each missing key earns one row, and a read is due from eight on."""
    with started(cache_driver, 2) as (_, reader, _):
        store = reader.store
        store.states[0].update(dict.fromkeys(map(key, range(42)), b"row"))
        for first in range(0, 42, 6):
            finish(reader.get(*map(key, range(first, first + 6, 2)), moment=store.now_us))
        assert max(store.neighbours_asked) > 8
        assert sum(store.neighbours_asked) <= 21


def play(driver: Path, schedule, mistake: str = "") -> None:
    with started(driver, 2, mistake) as backends:
        backends[0].store.states[0].update(ROWS)
        schedule(*backends)


@pytest.mark.parametrize("schedule", list(dict.fromkeys(mistake.schedule for mistake in MISTAKES)))
def test_a_schedule_passes(cache_driver: Path, schedule) -> None:
    play(cache_driver, schedule)


@pytest.mark.parametrize("mistake", MISTAKES, ids=lambda mistake: mistake.name)
def test_a_schedule_finds_its_mistake(cache_driver: Path, mistake: Mistake) -> None:
    with pytest.raises(WrongRead):
        play(cache_driver, mistake.schedule, mistake.name)
