"""For each rule of the cache, the order of events that needs it. The store begins with ``ROWS``."""

from __future__ import annotations

from tests.harness.seated import key, space
from tests.postgres.cache.backends import (
    ANSWERED,
    ASKED,
    AT_LOCK,
    Backend,
    expect,
    finish,
    hold,
)

from ourodb.replication.kv.messages.protocol import NEWEST, OK, encode_cells

A, B, C = key(1), key(2), key(3)
OLD, NEW, TOO_LONG = b"old", b"new", bytes(400)
ROWS = {A: OLD, C: OLD}
TABLE = space(1), space(2)
CONFIRMED_US = 100_000
DELETED_US = 10
"""After that time a scan tidies a deleted key away."""


def crowd(backend: Backend) -> None:
    """Evict all pages but the first, with rows that the store has always had."""
    rows = {key(at, in_space=3): bytes(300) for at in range(70)}
    for state in backend.store.states:
        state.update(rows)
    finish(backend.get(*rows))


def fill_first_page(backend: Backend) -> None:
    finish(backend.get(*(key(0) + bytes([at]) for at in range(12))))


def put_a_in_a_run(backend: Backend) -> None:
    """Store rows before A. A scan takes its first ones singly, while it makes room for more."""
    for state in backend.store.states:
        state.update({key(0) + bytes([at]): OLD for at in range(1, 6)})


def ask_for_neighbours(backend: Backend, moment: int) -> None:
    """Miss keys before the rows, until a request has asked for what follows them."""
    for at in range(20):
        finish(backend.get(key(0) + bytes([at]), moment=moment))
        if backend.store.neighbours_asked:
            return
    raise AssertionError("no miss has brought neighbours")


def neighbours_during_a_flight(writer: Backend, reader: Backend, _: Backend) -> None:
    reader.store.neighbours_status = OK
    commit = hold(writer.commit({A: NEW}), ASKED)
    ask_for_neighbours(reader, reader.store.now_us)
    hold(commit, ANSWERED)
    finish(reader.get(A))


def neighbours_of_an_old_snapshot(writer: Backend, reader: Backend, _: Backend) -> None:
    reader.store.neighbours_status = OK
    at_us = finish(writer.commit({A: TOO_LONG}))
    finish(writer.get(key(1, in_space=2)))
    ask_for_neighbours(reader, at_us - 1)
    finish(reader.get(A))


def neighbours_are_busy(reader: Backend, *_: Backend) -> None:
    ask_for_neighbours(reader, reader.store.now_us)
    finish(reader.get(A))


def neighbours_stop_early(reader: Backend, *_: Backend) -> None:
    reader.store.neighbours_status, reader.store.rows_max = OK, 1
    ask_for_neighbours(reader, reader.store.now_us)
    finish(reader.get(C))


def hit_during_a_flight(writer: Backend, reader: Backend, _: Backend) -> None:
    finish(reader.get(A))
    hold(writer.commit({A: NEW}), ANSWERED)
    finish(reader.get(A))


def fill_during_a_flight(writer: Backend, reader: Backend, _: Backend) -> None:
    commit = hold(writer.commit({A: NEW}), ASKED)
    finish(reader.get(A))
    hold(commit, ANSWERED)
    finish(reader.get(A))


def scan_during_a_flight(writer: Backend, reader: Backend, _: Backend) -> None:
    """The commit has more keys than its pending writes have spans, and the last is too long for an entry."""
    commit = hold(writer.commit(dict.fromkeys([*map(key, range(8)), key(8) + TOO_LONG], NEW)), ASKED)
    finish(reader.scan(TABLE))
    hold(commit, ANSWERED)
    finish(reader.get(A, B, key(8) + TOO_LONG, moment=reader.store.now_us))


def wide_commit(writer: Backend, reader: Backend, _: Backend) -> None:
    """A commit names a whole cached table. Others read on while it makes its holes, and while it fills them."""
    store, keys = reader.store, [key(at) for at in range(12)]
    store.states[0].update(dict.fromkeys(keys, OLD))
    finish(reader.scan(TABLE))
    before_us, pauses = store.now_us, []
    for pause in writer.commit(dict.fromkeys(keys, NEW)):
        pauses.append(pause)
        for moment in (before_us, store.now_us):
            finish(reader.scan(TABLE, moment=moment))
    for stage in (pauses[: pauses.index(ASKED)], pauses[pauses.index(ANSWERED) :]):
        expect(stage.count(AT_LOCK) > 2, "the commit has kept all others from the cache")


def commit_of_many_spaces(writer: Backend, reader: Backend, _: Backend) -> None:
    """Its keys alone take all spans of its pending writes, and it makes a space too."""
    keys = [key(1, in_space=number) for number in range(3, 7)]
    commit = hold(writer.commit(dict.fromkeys(keys, NEW), {space(2): {key(1, in_space=2): NEW}}), ASKED)
    finish(reader.get(*keys))
    hold(commit, ANSWERED)
    finish(reader.get(*keys))


def old_snapshot_scans_from_a_known_row(writer: Backend, reader: Backend, other: Backend) -> None:
    finish(reader.get(A))
    old_snapshot_scans(writer, reader, other)


def scan_from_a_known_row_during_a_flight(writer: Backend, reader: Backend, _: Backend) -> None:
    commit = hold(writer.commit({B + TOO_LONG: NEW}), ASKED)
    finish(reader.scan(TABLE))
    hold(commit, ANSWERED)
    finish(reader.get(B + TOO_LONG, moment=reader.store.now_us))


def old_snapshot_after_many_deletions(writer: Backend, reader: Backend, _: Backend) -> None:
    finish(reader.get(A, moment=finish(writer.commit(dict.fromkeys([A, B, C]))) - 1))
    finish(reader.get(A))


def racing_miss(writer: Backend, reader: Backend, _: Backend) -> None:
    read = hold(reader.get(A), ANSWERED)
    finish(writer.commit({A: TOO_LONG}))
    finish(read)
    finish(reader.get(A))


def old_snapshot_scans(writer: Backend, reader: Backend, _: Backend) -> None:
    at_us = finish(writer.commit({B + TOO_LONG: NEW}))
    finish(reader.scan(TABLE, moment=at_us - 1))
    finish(reader.scan(TABLE))


def old_snapshot_meets_a_later_row(writer: Backend, reader: Backend, _: Backend) -> None:
    finish(reader.get(A, moment=finish(writer.commit({A: NEW})) - 1))


def old_snapshot_passes_a_later_row(writer: Backend, reader: Backend, _: Backend) -> None:
    put_a_in_a_run(reader)
    finish(reader.scan(TABLE))
    finish(reader.scan(TABLE, moment=finish(writer.commit({A: NEW})) - 1))


def phantom(writer: Backend, reader: Backend, _: Backend) -> None:
    put_a_in_a_run(reader)
    finish(reader.scan(TABLE))
    finish(writer.commit({B + TOO_LONG: NEW}))
    finish(reader.scan(TABLE))
    finish(reader.scan(TABLE))


def abort(writer: Backend, reader: Backend, _: Backend) -> None:
    finish(reader.get(A))
    finish(writer.commit({A: NEW}, is_refused=True))
    finish(reader.get(A))


def commits_end_out_of_order(first: Backend, second: Backend, _: Backend) -> None:
    earlier = hold(first.commit({A: None}), ANSWERED)
    finish(second.commit({A: NEW}))
    finish(earlier)
    finish(first.get(A))


def commit_ends_during_the_next(first: Backend, second: Backend, _: Backend) -> None:
    earlier = hold(first.commit({A: None}), ANSWERED)
    hold(second.commit({A: NEW}), ANSWERED)
    finish(earlier)
    finish(first.get(A))


def death_during_a_flight(writer: Backend, reader: Backend, successor: Backend) -> None:
    commit = hold(writer.commit({A: NEW}), ASKED)
    finish(successor.commit({C: NEW}))
    finish(reader.get(A))
    hold(commit, ANSWERED)
    finish(reader.get(A))


def space_is_made_anew(writer: Backend, reader: Backend, _: Backend) -> None:
    finish(reader.scan(TABLE))
    commit = hold(writer.commit({}, {space(1): {A: NEW}}), ASKED)
    finish(reader.get(A))
    hold(commit, ANSWERED)
    finish(reader.get(A))
    finish(reader.get(A, moment=finish(commit) - 1))
    finish(reader.get(A))


def flushed_writes(writer: Backend, reader: Backend, _: Backend) -> None:
    """Their commit changes both ends of a cached table, and the row between them stays cached."""
    keys = [key(0), A, C, key(4) + TOO_LONG]
    reader.store.states[0][B] = OLD
    finish(reader.scan(TABLE))
    commit = hold(writer.commit({}, flushed=dict.fromkeys(keys, NEW)), ASKED)
    finish(reader.get(*keys))
    hold(commit, ANSWERED)
    finish(reader.get(*keys))
    finish(reader.get(*keys, moment=finish(commit) - 1))
    finish(reader.get(*keys))
    reader.asked.clear()
    finish(reader.get(B, moment=reader.store.moments[-1]))
    expect(not reader.asked, "the commit has removed a row that it didn't write")


def eviction_from_a_known_span(writer: Backend, reader: Backend, _: Backend) -> None:
    finish(writer.commit(dict.fromkeys(map(key, range(30)), NEW)))
    finish(reader.scan(TABLE))
    crowd(reader)
    finish(reader.scan(TABLE))


def eviction_of_a_later_row(writer: Backend, reader: Backend, _: Backend) -> None:
    fill_first_page(reader)
    at_us = finish(writer.commit({A: bytes(300)}))
    crowd(reader)
    finish(reader.get(A, moment=at_us - 1))
    finish(reader.get(A))


def old_snapshot_after_tidying(writer: Backend, reader: Backend, _: Backend) -> None:
    finish(reader.scan(TABLE))
    at_us = finish(writer.commit({A: None, C: None}))
    reader.store.now_us += DELETED_US
    finish(reader.scan(TABLE))
    finish(reader.scan(TABLE, moment=at_us - 1))


def other_writers(reader: Backend, *_: Backend) -> None:
    """The gateway writes keys of the catalog, and loads, without listing them as pending."""
    catalog = key(1, in_space=0)
    for value in (OLD, NEW):
        reader.store.commit({catalog: value, A: value})
        finish(reader.get(catalog))
        finish(reader.get(A, moment=NEWEST))


def commit_during_a_statement(writer: Backend, reader: Backend, _: Backend) -> None:
    reader.statement_us = reader.store.now_us
    finish(reader.get(A))
    finish(writer.commit({C: NEW}))
    finish(reader.get(C))


def seat_may_be_deposed(reader: Backend, *_: Backend) -> None:
    """Only a request would tell: that of the next statement, or of a long one."""
    store = reader.store
    store.now_us += CONFIRMED_US
    finish(reader.get(A))
    reader.statement_us = store.now_us + 1
    for pause_us in (0, CONFIRMED_US):
        store.now_us += pause_us
        reader.asked.clear()
        finish(reader.get(A))
        expect(bool(reader.asked), "nobody has confirmed the seat")


def commit_elsewhere(asker: Backend, sharer: Backend, _: Backend) -> None:
    """The sharer reads at each pause of the timestamp request that brings the invalidation, and after it."""
    store = asker.store
    sharer.statement_us = store.now_us
    finish(sharer.get(A))
    store.commit_elsewhere({A: NEW})
    for _pause in asker.get(C):
        finish(sharer.get(A))
    finish(sharer.get(A))


def racing_miss_of_a_commit_elsewhere(asker: Backend, reader: Backend, third: Backend) -> None:
    """A backend that has asked for the timestamp is stopped, and holds nobody up."""
    stopped = hold(third.get(C), ASKED)
    read = hold(hold(reader.get(A), ANSWERED), ANSWERED)
    asker.store.commit_elsewhere({A: NEW})
    finish(asker.get(C))
    finish(read)
    finish(asker.get(A))
    finish(stopped)


def late_values_from_elsewhere(reader: Backend, *_: Backend) -> None:
    """They fill their commit's holes, but not the one that a later commit has made."""
    store = reader.store
    store.commit_elsewhere({A: NEW, C: NEW})
    first_us = store.now_us
    store.commit_elsewhere({A: OLD})
    store.send_values(first_us, {A: NEW, C: NEW})
    finish(reader.get(key(0, in_space=2)))
    finish(reader.get(A))
    reader.asked.clear()
    finish(reader.get(C, moment=store.moments[-1]))
    assert not reader.asked


def wide_invalidation_from_elsewhere(reader: Backend, *_: Backend) -> None:
    """It names a whole cached table, which an old snapshot then reads again."""
    store, keys = reader.store, [key(at) for at in range(12)]
    store.states[0].update(dict.fromkeys(keys, OLD))
    finish(reader.scan(TABLE))
    store.commit_elsewhere(dict.fromkeys(keys, NEW), invalidation=encode_cells(TABLE))
    finish(reader.get(key(0, in_space=2)))
    finish(reader.get(*keys, moment=store.moments[1]))
    finish(reader.scan(TABLE))
