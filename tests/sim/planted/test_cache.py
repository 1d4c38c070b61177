"""Mistakes against each rule of the cache of rows, planted in its twin. The workload ``open`` has to find them.

If this fails, clean seeds no longer say that the rule is enough. ``tests/postgres/cache`` plants mistakes in the C.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import cycle
from typing import Any

import pytest
from tests.sim.planted.hunt import Mistake
from tests.sim.planted.open_cases import (
    INDEX,
    LOADED,
    MONEY,
    STALE,
    Case,
    always,
    around,
    hunt_case,
    under,
    with_servers_that_survive,
)

from ourodb.replication.kv.gateway.requests import Refused
from ourodb.replication.kv.gateway.session_writes import SessionWrites
from ourodb.replication.kv.messages.invalidations import InvalidationLog
from ourodb.replication.kv.messages.protocol import ABORTED, COMMIT, NEW, SPACE_BYTES
from ourodb.sim.tasks import Script
from ourodb.sim.workloads.open_transactions.backend import Backend, Failed, columns_of
from ourodb.sim.workloads.open_transactions.cache import AFTER_ALL, Cache, Part, PendingWrites, Span, span_of
from ourodb.sim.workloads.open_transactions.servers import Servers
from ourodb.sim.workloads.open_transactions.workload import OpenWorkload, Setting

pytestmark = pytest.mark.slow

BANK = Setting(("bank",), pause_ms_max=5, cache_parts_max=32)
LISTS, NAMES, FAMILIES, SPACES = (
    replace(BANK, applications=(name,)) for name in ("append", "unique", "orphan", "spaces")
)
TIGHT = replace(NAMES, cache_parts_max=16)
NESTED = replace(FAMILIES, nests_one_in=1)


def looked_before_the_moment(right: Any, self: Backend, spans: list[Span]) -> Script[Any]:
    found = self.cache.read(spans, self._moment or self.server.applied_us)
    if self._moment == NEW:
        yield self.think()
        yield from self.take_moment()
    return found


def not_confirmed(right: Any, self: Backend) -> Any:
    self._moment_ns = self._loop.now_ns
    self._confirmed_until_ns = self._moment_ns + 1
    return right(self)


def filled_with_neighbours(right: Any, self: Cache, hole: Span, *given: Any) -> None:
    """Only the first key that has missed is looked up in the pending writes."""
    in_flight = self._in_flight
    self._in_flight = in_flight if self._is_changing(Part(*span_of(hole[0]))) else []
    right(self, hole, *given)
    self._in_flight = in_flight


def only_rows_forgotten(right: Any, self: Cache, part: Part, at_us: int) -> Any:
    return (part.value or not part.is_known) and right(self, part, at_us)


def ended_alone(right: Any, self: Cache, pending: PendingWrites, at_us: int) -> None:
    others, self._in_flight = [each for each in self._in_flight if each is not pending], [pending]
    right(self, pending, at_us)
    self._in_flight = others


def overwritten(right: Any, self: Cache, part: Part, at_us: int) -> Any:
    if at_us:
        part.since_us = 0
    return right(self, part, at_us)


def latest_us(cache: Cache) -> int:
    return max(part.since_us for part in cache._parts)


def unlisted_without_an_answer(right: Any, self: Backend, *fates: Any) -> Script[None]:
    try:
        yield from right(self, *fates)
    finally:
        self.cache._in_flight = [
            each for each in self.cache._in_flight if each.writes is not self.transcript.writes
        ]


def joined_without_a_time(*, is_known: bool) -> Mistake:
    def joined(right: Any, *given: Any) -> Any:
        part = right(*given)
        return replace(part, since_us=0) if part.is_known == is_known else part

    return around(Cache, "_joined", joined)


def locked_with_cached_values(patch: pytest.MonkeyPatch) -> None:
    lock = Backend.lock

    def wrong(self: Backend, mode: int, *keys: bytes, **options: Any) -> Script[Any]:
        hits, _ = self.cache.read(list(map(span_of, keys)), self.server.applied_us)
        rows = yield from lock(self, mode, *keys, **options)
        return [columns_of(hits.get(key)) or row for key, row in zip(keys, rows, strict=True)]

    patch.setattr(Backend, "lock", wrong)


def cache_kept_as_current(patch: pytest.MonkeyPatch) -> None:
    """A node's next server takes over the last one's rows, and asks only for the invalidations from its start on."""

    def start(right: Any, self: OpenWorkload, launcher: Any) -> None:
        kept = vars(self).setdefault("kept", {})
        self._caches[launcher.seat] = kept.setdefault(launcher._process, self._cache_of(launcher.seat))
        right(self, launcher)

    def since(right: Any, self: InvalidationLog, since_us: int, reader: int) -> Any:
        return right(self, since_us or self._floor_us, reader)

    around(OpenWorkload, "_start_server", start)(patch)
    around(InvalidationLog, "since", since)(patch)


def with_many_readers(patch: pytest.MonkeyPatch) -> None:
    """Three clients read everything."""
    around(OpenWorkload, "run_client", lambda right, self, number: right(self, 1 if number < 3 else number))(
        patch
    )


def with_readers_at_old_seats(patch: pytest.MonkeyPatch) -> None:
    """Backends go on for a while after their seat has ended."""
    with_many_readers(patch)
    around(
        Servers,
        "serves",
        lambda right, self, seat: (
            right(self, seat) or seat >= max(each.seat for each in self.gateways.values()) - 3
        ),
    )(patch)


def with_slow_answers(patch: pytest.MonkeyPatch) -> None:
    """A backend hears of some commits late, so that others overtake it."""
    ask = Backend._ask

    def slowly(self: Backend, verb: int, *given: Any, **fields: int) -> Script[Any]:
        answer = yield from ask(self, verb, *given, **fields)
        if verb == COMMIT:
            yield self.connection.world.sleep(self.random.below(30) / 1000)
        return answer

    with_many_readers(patch)
    patch.setattr(Backend, "_ask", slowly)


def with_lost_answers(patch: pytest.MonkeyPatch) -> None:
    """Some backends die once the gateway has answered their commits, so the seat goes on."""
    ask = Backend._ask

    def lost(self: Backend, verb: int, *given: Any, **fields: int) -> Script[Any]:
        answer = yield from ask(self, verb, *given, **fields)
        if verb == COMMIT and self.random.one_in(2):
            raise Failed("closed")
        return answer

    with_many_readers(patch)
    with_servers_that_survive(patch)
    patch.setattr(Backend, "_ask", lost)


def with_refused_commits(patch: pytest.MonkeyPatch) -> None:
    turns = cycle((False, False, True))

    def refused(right: Any, self: SessionWrites, *given: Any) -> None:
        if next(turns):
            raise Refused("a lock is lost", ABORTED)
        right(self, *given)

    with_many_readers(patch)
    around(SessionWrites, "_commit", refused)(patch)


def with_spaces_known_as_empty(patch: pytest.MonkeyPatch) -> None:
    """As when a storage number returns."""

    def load(right: Any, self: Backend, rows: Any) -> Script[None]:
        if not self._loaded:
            space = min(rows)[:SPACE_BYTES]
            self.cache.fill((space, space + AFTER_ALL), {}, self.server.applied_us)
        yield from right(self, rows)

    around(Backend, "load", load)(patch)


def stale(
    mistake: Mistake,
    setting: Setting = NAMES,
    circumstances: Mistake = with_slow_answers,
    seconds: float = 0.6,
) -> Case:
    return Case(mistake, STALE, setting, circumstances, seconds)


CASES = {
    # Hits
    "an old moment hits a later row": stale(
        around(Cache, "_hits", lambda right, self, part, moment: part.is_known)
    ),
    "a look comes before its moment": stale(around(Backend, "_look", looked_before_the_moment)),
    "a hit needs no confirmation": stale(
        around(Backend, "_fix_moment", not_confirmed),
        replace(under(LISTS, "usurp"), gap_ms_max=600),
        with_readers_at_old_seats,
        2,
    ),
    "a nested query keeps its statement's moment": Case(
        around(Backend, "nest", lambda right, self: self.take_moment()),
        "an orphan",
        NESTED,
        side_effects=STALE,
    ),
    # Fills
    "a racing miss fills": stale(
        around(
            Cache, "fill", lambda right, self, hole, rows, moment: right(self, hole, rows, latest_us(self))
        )
    )._replace(first=2),
    "a miss brings a stale neighbour": stale(around(Cache, "fill", filled_with_neighbours)),
    # Commits that leave
    "a commit in flight makes no holes": stale(
        around(Cache, "_forget", lambda right, self, part, at_us: at_us and right(self, part, at_us))
    ),
    "an insert leaves its gap known": stale(around(Cache, "_forget", only_rows_forgotten)),
    "a commit lists no pending writes": stale(always(Cache, "_spans_around", [])),
    "a new space makes no hole": Case(
        around(Cache, "begin_commit", lambda right, self, writes, spaces: right(self, writes, [])),
        LOADED,
        SPACES,
        with_spaces_known_as_empty,
    ),
    # Commits that end
    "the holes get too early a time": stale(
        around(
            Cache,
            "end_commit",
            lambda right, self, pending, at_us: right(self, pending, at_us and latest_us(self) + 1),
        )
    ),
    "the last commit to end wins": stale(around(Cache, "_forget", overwritten)),
    "a commit fills the holes of the next": stale(around(Cache, "end_commit", ended_alone)),
    "an abort stores its values": Case(
        around(
            Cache,
            "end_commit",
            lambda right, self, pending, at_us: right(self, pending, at_us or latest_us(self) + 1),
        ),
        "a refused transaction",
        LISTS,
        with_refused_commits,
    ),
    "a lost answer counts as an abort": Case(
        around(Backend, "commit", unlisted_without_an_answer),
        INDEX,
        NAMES,
        with_lost_answers,
        side_effects=STALE,
    ),
    # Room
    "an evicted row joins its gap": stale(
        around(
            Cache,
            "_joined",
            lambda right, self, left, other: replace(
                right(self, left, other), is_known=left.is_known and other.is_known
            ),
        ),
        TIGHT,
    ),
    "an eviction loses the time": stale(joined_without_a_time(is_known=False), TIGHT),
    "a deleted key loses its time": stale(joined_without_a_time(is_known=True), TIGHT),
    # What passes the cache by, and what ends it
    "a lock takes its row from the cache": Case(locked_with_cached_values, MONEY, BANK),
    "a space is cached while it is loaded": Case(
        around(Backend, "scan", lambda right, self, *prefix: self._loaded.clear() or right(self, *prefix)),
        LOADED,
        SPACES,
        with_spaces_known_as_empty,
    ),
    "a server keeps its cache for a later seat": stale(
        cache_kept_as_current,
        under(LISTS, "resign"),
        with_many_readers,
        2,
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_seeds_find_mistakes(name: str) -> None:
    hunt_case(CASES[name])
