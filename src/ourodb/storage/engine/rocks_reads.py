"""Reads from RocksDB, and keeps cold reads from blocking the event loop.

While the data files are smaller than half of the machine's memory, they are assumed to be in the page cache, and are
read at once. A slow batch of gets refutes that for a while: other processes share the page cache, and it is empty after
a reboot. Thousands of direct gets for one write would then cost the node its leaderships.

A store that may be cold times its gets, since many still hit the page cache. Once they are slow, a key of DATA that
isn't in the engine's memory returns LATER, and a thread reads it (``readers``); after some hundred gets the store tries
a direct one again. A fetched value goes into the cache of records (``row_cache``), so the retried request finds it even
if it is too large for the engine's cache, or if many other keys are fetched too. If a write needs more rows than that
cache holds, those that have left it are read directly, from the page cache.

An iterator holds the GIL, so no thread can scan for the loop. The store times its seeks instead, whatever its size, and
says when they have taken their share of a pass (``is_held_up``).
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any
from weakref import WeakSet, ref

from rocksdict import ReadOptions

from ourodb.base import limits
from ourodb.base.machine import memory_bytes
from ourodb.base.ports import LATER, Later, Pairs
from ourodb.storage.engine.backward import backward
from ourodb.storage.engine.bursts import Bursts
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.health import Health
from ourodb.storage.engine.log_sync import ThreadScheduler
from ourodb.storage.engine.pairs import forward
from ourodb.storage.engine.readers import OnRead, Readers
from ourodb.storage.engine.row_cache import RowCache
from ourodb.storage.read.frozen import FrozenEngine


def _ignore(result: object) -> None:
    """Drop what was read ahead. The loop reads the key again, and then meets any error itself."""


class RocksReads:
    """The gets and iterators of one store, behind its overlay.

    Attributes:
        laters: the number of gets that returned LATER.
        always_cold: take the data files to be out of the page cache, however small they are; for tests.
    """

    def __init__(
        self, columns: list[Any], cache: RowCache, bursts: Bursts, health: Health, scheduler: ThreadScheduler
    ) -> None:
        self.laters = 0
        self.always_cold = False
        self._columns = columns
        self._cache = cache
        self._bursts = bursts
        self._health = health
        self._scheduler = scheduler
        self._readers: Readers | None = None
        self._gets = [column.get for column in columns]
        self.may_be_cold = False
        self._files_bytes = 0
        self._cold_until_ns = 0
        self._credit_ns = 0
        """What direct gets of keys that may be cold have saved, and the next ones may spend."""
        self.is_held_up = False
        self._sought_ns = 0
        """What the seeks of this pass have taken beyond the time of warm ones."""
        self._are_batches_slow = False
        """A batch of gets has met the disk, and no piece that was read ahead since has been quick."""
        self._read_ahead: deque[tuple[bytes, bytes]] = deque(maxlen=limits.PIECES_READ_AHEAD_MAX)
        """The first and the last key of the latest pieces that the reader threads have read ahead."""
        self._wary_gets = 0
        """So many more gets don't touch the disk."""
        self.fetching: dict[bytes, object] = {}
        """A mark for each key that a reader thread is fetching. A write removes it: what was read may be outdated."""
        self._frozen: WeakSet[FrozenEngine] = WeakSet()
        self._scans: set[ref[Any]] = set()
        """The scans that readers still hold. A ``WeakSet`` would cost each scan two calls in Python."""
        self._forget_scan: Callable[[ref[Any]], None] = self._scans.discard
        self._memory_bytes = memory_bytes()

    def get_many(
        self, family: int, keys: list[bytes], pending: dict[bytes, bytes | None]
    ) -> list[bytes | None | Later]:
        """Ask the engine once for all keys that neither overlay nor cache has. Neighbours then share their blocks."""
        cached = self._cache.records if family == DATA else {}
        self._bursts.reads += len(keys) if family == DATA else 0
        try:
            if cached.keys().isdisjoint(keys) and (not pending or pending.keys().isdisjoint(keys)):
                return list(self._get_batch(family, keys))
            values: list[bytes | None | Later] = [pending.get(key, cached.get(key, LATER)) for key in keys]
            places = [at for at, value in enumerate(values) if value is LATER]
            found: list[bytes | None] = self._get_batch(family, [keys[at] for at in places])
        except Exception as error:
            raise self._health.translate(error) from error
        for at, place in enumerate(places):
            values[place] = found[at]
        return values

    def _get_batch(self, family: int, keys: list[bytes]) -> list[bytes | None]:
        started_ns: int = time.perf_counter_ns()
        values: list[bytes | None] = self._gets[family](keys)
        most_ns = limits.DIRECT_CREDIT_NS_MAX + len(keys) * limits.COLD_GET_NS
        if self._files_bytes > limits.WARM_FILES_BYTES_MAX and time.perf_counter_ns() - started_ns > most_ns:
            self._note_cold()
            self._are_batches_slow = True
        return values

    def is_piece_warm(self, keys: list[bytes]) -> bool:
        """Whether the loop may read the keys of a large piece in batches, even while ``may_be_cold``.

        Single gets that may answer LATER cost several times as much as batches, and a replica begins the piece anew
        after each wait. So it goes by batches until one is slow. From then on it has each piece ``read_ahead`` first.
        """
        return not (self._are_batches_slow or self.always_cold) or (keys[0], keys[-1]) in self._read_ahead

    def read_ahead(self, keys: list[bytes], start: int) -> None:
        """Have the reader threads bring a piece's keys from an index on into memory. A later ``fetch`` ends later."""
        readers = self._started_readers()
        most_ns = limits.DIRECT_CREDIT_NS_MAX + (len(keys) - start) * limits.DIRECT_GET_NS
        for key in keys[start:-1]:
            readers.read(key, _ignore)
        readers.read(
            keys[-1], partial(self._on_read_ahead, keys[0], keys[-1], time.perf_counter_ns() + most_ns)
        )

    def _on_read_ahead(self, first: bytes, last: bytes, quick_until_ns: int, result: object) -> None:
        self._read_ahead.append((first, last))
        self._are_batches_slow = time.perf_counter_ns() > quick_until_ns

    def _note_cold(self) -> None:
        self.may_be_cold, self._cold_until_ns = True, time.perf_counter_ns() + limits.COLD_NS

    def get_stored(self, family: int, key: bytes) -> bytes | None:
        try:
            value: bytes | None = self._gets[family](key)
        except Exception as error:
            raise self._health.translate(error) from error
        return value

    def get_uncached(self, key: bytes) -> bytes | None | Later:
        """Ask the engine for a key of DATA, and offer its answer to the cache."""
        value: bytes | None
        self._bursts.reads += 1
        try:
            if not self.may_be_cold or self._cache.was_kept(key):
                value = self._gets[DATA](key)
            elif self._wary_gets == 0 and not self.always_cold:
                started_ns = time.perf_counter_ns()
                value = self._gets[DATA](key)
                self._count_wait(time.perf_counter_ns() - started_ns)
            else:
                self._wary_gets = max(self._wary_gets - 1, 0)
                may_exist, value = self._columns[DATA].key_may_exist(key, True)
                if may_exist and not value:
                    # The engine also returns an empty value if not even a data file's index is in memory.
                    self.laters += 1
                    return LATER
                if not may_exist:
                    value = None
        except Exception as error:
            raise self._health.translate(error) from error
        self._cache.offer(key, value)
        return value

    def _count_wait(self, waited_ns: int) -> None:
        """Turn to the reader threads for a while if direct gets have lately cost the loop more than those would."""
        credit_ns = self._credit_ns + limits.DIRECT_GET_NS - waited_ns
        self._credit_ns = min(max(credit_ns, 0), limits.DIRECT_CREDIT_NS_MAX)
        if credit_ns < 0:
            self._wary_gets = limits.WARY_GETS
            self._note_cold()

    def fetch(self, family: int, key: bytes, done: OnRead) -> None:
        assert family == DATA, "no other family answers LATER"
        mark = self.fetching.setdefault(key, object())
        self._started_readers().read(key, partial(self._on_fetched, key, mark, done))

    def _started_readers(self) -> Readers:
        if self._readers is None:
            self._readers = Readers(self._columns[DATA], self._scheduler.from_thread)
        return self._readers

    def _on_fetched(self, key: bytes, mark: object, done: OnRead, result: bytes | None | Exception) -> None:
        if self.fetching.get(key) is mark:
            del self.fetching[key]
            if not isinstance(result, Exception):
                self._cache.keep(key, result)
        done(self._health.translate(result) if isinstance(result, Exception) else result)

    def unmark(self, keys: list[bytes]) -> None:
        """Keep the running fetches of these written keys from caching what they have read."""
        for key in self.fetching.keys() & keys if self.fetching else ():
            del self.fetching[key]

    def scan(self, family: int, start: bytes, end: bytes, reverse: bool, fills: bool) -> Pairs:
        self._bursts.reads += family == DATA
        if reverse:
            iterator = self._columns[family].iter()
        else:
            # Only an upper bound: the binding's setter of the lower one has set the upper one in some versions.
            options: Any = ReadOptions()
            options.set_iterate_upper_bound(end)
            if not fills:
                options.fill_cache(False)
            iterator = self._columns[family].iter(options)
        return self._pairs(iterator, start, end, reverse)

    def freeze(
        self, families: tuple[int, ...], waiting: dict[int, dict[bytes, bytes | None]]
    ) -> FrozenEngine:
        iterators = {family: self._columns[family].iter() for family in families}
        frozen = FrozenEngine(iterators, waiting, self._pairs)
        self._frozen.add(frozen)
        return frozen

    def _pairs(self, iterator: Any, start: bytes, end: bytes, reverse: bool) -> Pairs:
        if reverse:
            pairs = backward(iterator, start, end, self._seek, self._check_status)
        else:
            pairs = forward(iterator, start, end, self._seek, self._check_status)
        self._scans.add(ref(pairs, self._forget_scan))
        return pairs

    def _seek(self, iterator: Any, key: bytes, reverse: bool = False) -> None:
        started_ns: int = time.perf_counter_ns()
        (iterator.seek_for_prev if reverse else iterator.seek)(key)
        self.count_seek(started_ns + limits.DIRECT_GET_NS)

    def count_seek(self, warm_end_ns: int) -> None:
        self._sought_ns += max(time.perf_counter_ns() - warm_end_ns, 0)
        self.is_held_up = self._sought_ns > limits.SEEKS_NS_MAX

    def _check_status(self, iterator: Any, end: bytes) -> None:
        """Raise if an iterator ended because of damage.

        Args:
            end: its bound, which has to live until here: the engine has only a pointer into these bytes.
        """
        try:
            iterator.status()
        except Exception as error:
            raise self._health.translate(error) from error

    def end_pass(self) -> None:
        self._sought_ns, self.is_held_up = 0, False

    def follow_size(self) -> None:
        """Decide whether gets may have to wait for the disk, by the size of the data files and by recent gets."""
        self._files_bytes = self._columns[DATA].property_int_value("rocksdb.total-sst-files-size") or 0
        is_large = self._files_bytes > self._memory_bytes // 2
        self.may_be_cold = self.always_cold or is_large or time.perf_counter_ns() < self._cold_until_ns

    def stop(self) -> None:
        if self._readers is not None:
            self._readers.close()

    def close(self) -> None:
        """End the open scans, and drop all references to the engine."""
        for frozen in list(self._frozen):
            frozen.let_go()
        while self._scans:
            scan = self._scans.pop()()
            if scan is not None:
                # The scans of pairs.c have no ``close``.
                with suppress(GeneratorExit):
                    scan.throw(GeneratorExit)
        self._gets.clear()
