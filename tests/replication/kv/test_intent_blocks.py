"""Flushed intents in blocks. If this fails, a large transaction loses a row or a lock, or stores each key by itself."""

from __future__ import annotations

import random

import pytest
from tests.harness.seated import Seated, cells_of, key, space
from tests.harness.virtual_ring import HOLD, LOSE, PASS, everything_passes
from tests.replication.kv.locking import (
    NEW,
    OLD,
    UPHEAVALS,
    A,
    C,
    D,
    ask_lock,
    depose,
    far_ranges,
    flush_single_intents,
    flushed,
    has_flushed,
    holder,
    is_free,
    lock,
    restart,
    waits,
)

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    BACKWARD,
    FAILED,
    FLUSH,
    KEY_SHARE,
    MORE,
    NO_KEY_UPDATE,
    OK,
    SCAN,
    SHARE,
    TOO_LARGE,
    UNLOCK,
    UPDATE,
)
from ourodb.replication.ranges.replica.flushed_intents import LOCKS, NAME_BYTES, VALUES
from ourodb.replication.ranges.replica.intent_blocks import Block, Cursor
from ourodb.storage.engine.families import LOG
from ourodb.storage.records.pieces import decode_cells

pytestmark = pytest.mark.slow

ROWS = [key(number, 2) for number in range(8)]
"""Machine 2 leads them."""
LEFT, RIGHT = ROWS[:4], ROWS[4:]
PREFIX = b"flushed/"


@pytest.fixture
def far() -> Seated:
    return far_ranges()


def stored_intents(ring: Seated, index: int) -> list[tuple[bytes, bytes]]:
    """What a machine's store has of flushed intents, with the part of each key that follows the name."""
    pairs = ring.node(index).ports.store.scan(LOG, PREFIX, PREFIX + b"\xff")
    return [(stored[len(PREFIX) + NAME_BYTES :], data) for stored, data in pairs]


def stored_blocks(ring: Seated, index: int, layer: int) -> list[list[bytes | None]]:
    """The keys of each block in one layer."""
    blocks = [data for rest, data in stored_intents(ring, index) if rest[:2] == bytes([0xFF, layer])]
    return [decode_cells(Block(data).piece())[::2] for data in blocks]


def count_singles(ring: Seated, index: int) -> int:
    return sum(rest[0] != 0xFF for rest, _ in stored_intents(ring, index))


def resolve_only_on_demand(ring: Seated) -> None:
    for machine in ring.machines:
        ring.node(machine.index).lock_server.shared.recovery.check_flushed = lambda replica: None


def split_rows(ring: Seated, at: bytes) -> None:
    ring.split(at)
    ring.lead(at, 2)


# What is stored


def test_keys_that_are_appended_to_two_tables_share_blocks(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MERGED_BLOCKS_MAX", 0)
    client, others = far.connect(), [key(number, 3) for number in range(8)]
    for at in (0, 4):
        lock(client, *ROWS[at : at + 4], *others[at : at + 4])
        flushed(client)
    flushed(client, dict.fromkeys(ROWS, NEW))
    assert stored_blocks(far, 2, LOCKS) == [LEFT, RIGHT, others[:4], others[4:]]
    assert (stored_blocks(far, 2, VALUES), count_singles(far, 2)) == ([ROWS], 0)
    client.commit({})
    far.until(lambda: not has_flushed(far))
    assert far.stored(2, space(2)) == ROWS


def test_an_entry_flushes_or_resolves_several_blocks(far: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first entry of a resolution has only one, since its leader can't know yet how long a block takes."""
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    rows, leader = [key(number, 2) for number in range(26)], far.replica(2, C)
    before = leader.applied
    client = flushed(far.connect(), dict.fromkeys(rows, NEW))
    assert (len(stored_blocks(far, 2, VALUES)), leader.applied - before) == (13, 4)
    client.commit({})
    far.until(lambda: not has_flushed(far))
    assert (far.stored(2, space(2)), leader.applied - before) == (rows, 8)


def test_jobs_that_outrun_the_background_resolve_blocks_themselves(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One job is much larger than the later ones, which mustn't pile up behind it."""
    monkeypatch.setattr(limits, "RESOLUTIONS_AT_ONCE_MAX", 0)
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    rows, client = [key(number, 2) for number in range(160)], far.connect()
    for batch in [rows[:80], *[rows[at : at + 10] for at in range(80, 160, 10)]]:
        flushed(client, dict.fromkeys(batch, NEW)).commit({})
        far.run_for(0.3)
        assert len(far.replica(2, C).intents.flushed) <= limits.UNRESOLVED_TRANSACTIONS_MAX + 1
    monkeypatch.undo()
    far.until(lambda: not has_flushed(far))
    assert far.stored(2, space(2)) == rows


def test_a_block_ends_at_its_size(far: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_BYTES_MAX", 1_000)
    writes = dict.fromkeys(ROWS, b"x" * 300) | {ROWS[3]: b"y" * 2_000}
    client = flushed(far.connect(), writes)
    assert stored_blocks(far, 2, VALUES) == [ROWS[:3], ROWS[3:4], ROWS[4:7], ROWS[7:]]
    client.commit({})
    assert client.get(*ROWS) == list(writes.values())


def test_locks_in_no_order_are_merged_into_a_few_blocks_or_stay_single(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 4)
    monkeypatch.setattr(limits, "MERGED_BLOCKS_MAX", 1)
    client, rows = far.connect(), [key(number, 2) for number in range(12)]
    for first in range(3):
        lock(client, *rows[first::3])
        flushed(client)
    assert stored_blocks(far, 2, LOCKS) == [
        [rows[at] for at in some] for some in ((0, 1, 3, 4), (6, 7, 9, 10))
    ]
    assert count_singles(far, 2) == 4
    assert not any(is_free(far, row) for row in rows)
    # Without a value, nothing has to be resolved through the log.
    applied = far.replica(2, C).applied
    client.commit({A: NEW})
    far.until(lambda: not has_flushed(far))
    assert far.replica(2, C).applied == applied


def test_a_restarted_follower_deletes_single_locks_by_itself(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MERGED_BLOCKS_MAX", 0)
    monkeypatch.setattr(limits, "SKIPPED_LOCKS_MAX", 2)
    far.lead(C, 1)
    client = flushed(holder(far, ROWS[0], ROWS[7]))
    lock(client, *ROWS[1:7])
    flushed(client)
    far.until(lambda: count_singles(far, 2) == 6)
    far.machines[2].kill()
    far.machines[2].start()
    far.until(lambda: far.machines[2].is_ready and far.replica(2, C).intents.flushed)
    client.commit({A: NEW})
    far.run_for(3)
    assert not has_flushed(far)


@pytest.mark.parametrize(
    ("cells", "status"),
    [
        ([key(1, 0), NEW, key(2, 0), NEW], FAILED),
        ([key(1, 0), NEW, A, NEW], FAILED),
        ([A, NEW, A, NEW], FAILED),
        ([A, NEW, C], FAILED),
        ([None, NEW, C, NEW], FAILED),
        ([A, NEW, C + bytes(limits.GATEWAY_KEY_BYTES_MAX), NEW], TOO_LARGE),
    ],
    ids=["the catalog", "two spaces", "a key twice", "no value", "no key", "a long key"],
)
def test_bad_writes_enter_no_block(far: Seated, cells: list[bytes | None], status: int) -> None:
    assert far.connect().ask(FLUSH, cells).status == status
    assert not has_flushed(far)


# Splits within a block


def test_one_half_of_a_split_block_is_resolved(far: Seated) -> None:
    resolve_only_on_demand(far)
    client = flushed(far.connect(), dict.fromkeys(ROWS, NEW))
    split_rows(far, RIGHT[0])
    client.commit({})
    assert client.get(RIGHT[1]) == [NEW]
    assert (far.stored(2, space(2)), stored_blocks(far, 2, VALUES)) == (RIGHT, [LEFT])
    assert client.get(*ROWS) == [NEW] * 8


@pytest.mark.parametrize("leaving", [LEFT, RIGHT], ids=["left", "right"])
def test_one_half_of_a_split_block_moves_away(far: Seated, leaving: list[bytes]) -> None:
    client, staying = flushed(holder(far, *ROWS), dict.fromkeys(ROWS, NEW)), sorted({*ROWS} - {*leaving})
    split_rows(far, RIGHT[0])
    far.move(leaving[0], 0, 1, 3)
    far.lead(leaving[0], 0)
    far.run_for(2 * limits.MOVE_CLEAN_MS / 1000)
    for layer in (LOCKS, VALUES):
        assert (stored_blocks(far, 2, layer), stored_blocks(far, 0, layer)) == ([staying], [leaving])
    client.commit({})
    assert client.get(*ROWS) == [NEW] * 8
    far.until(lambda: not has_flushed(far))


def test_a_range_within_a_block_finds_its_keys_after_a_restart(far: Seated) -> None:
    client = flushed(far.connect(), dict.fromkeys(ROWS, NEW))
    for at in (ROWS[5], ROWS[2]):
        split_rows(far, at)
    restart(far)
    far.lead(ROWS[2], 2)
    assert not is_free(far, ROWS[3])
    far.merge(ROWS[5])
    client.commit({})
    assert client.scan(space(2), space(3), backward=True) == [(row, NEW) for row in reversed(ROWS)]
    far.until(lambda: not has_flushed(far))


def test_a_range_within_the_gap_of_a_block_has_no_intents(far: Seated) -> None:
    client = flushed(far.connect(), {ROWS[0]: NEW, ROWS[7]: NEW})
    for at in (ROWS[5], ROWS[2]):
        split_rows(far, at)
    assert not far.replica(2, ROWS[2]).intents.flushed
    client.commit({})
    assert client.scan(space(2), space(3)) == [(ROWS[0], NEW), (ROWS[7], NEW)]


def test_an_entry_from_before_a_split_is_applied_only_to_its_own_half(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A restart applies it again, when the other half has gone on by its own log."""
    client = flushed(holder(far, *ROWS, savepoint=2))
    entries = far.replica(2, C)._log.between(far.replica(2, C).applied - 1, far.replica(2, C).applied)
    split_rows(far, RIGHT[0])
    client.send(UNLOCK, count=2)
    far.until(lambda: not stored_intents(far, 2))
    left = far.replica(2, C)
    far.soon(2, lambda: [left.machine.apply(entry, left.range, left.changes) for entry in entries])
    far.run_for(0.01)
    assert stored_blocks(far, 2, LOCKS) == [LEFT]


# Retries and losses


def test_a_retry_that_is_cut_differently_replaces_its_first_copy(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = flushed(far.connect(), {A: NEW})
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 3)
    monkeypatch.setattr(limits, "ENTRY_BLOCKS_MAX", 1)
    far.fate = lambda each: (
        LOSE if (each.verb, each.sender, each.receiver) == (Verb.RANGE_WRITE, 2, 0) else PASS
    )
    number = client.send(FLUSH, cells_of(dict.fromkeys(ROWS, NEW)))
    far.until(lambda: stored_blocks(far, 2, VALUES) == [[A], ROWS[:3]])
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 8)
    far.fate = everything_passes
    assert client.wait(number).status == OK
    assert stored_blocks(far, 2, VALUES) == [[A], ROWS]


def test_flushes_whose_keys_interleave_lose_none(far: Seated) -> None:
    client = flushed(flushed(far.connect(), dict.fromkeys(ROWS[1::2], NEW)), dict.fromkeys(ROWS[::2], OLD))
    client.commit({})
    assert client.get(*ROWS) == [OLD, NEW] * 4


def test_a_block_does_not_overwrite_a_row_whose_lock_was_lost(far: Seated) -> None:
    client = holder(far, A)
    depose(far, A, 1, 2)
    holder(far, A).commit({A: b"other"})
    assert client.ask(FLUSH, [A, NEW]).status == ABORTED


# Other transactions


@pytest.mark.parametrize("is_flushed", [False, True])
def test_a_write_resolves_a_committed_block_first(
    far: Seated, monkeypatch: pytest.MonkeyPatch, is_flushed: bool
) -> None:
    """Otherwise the earlier version of an index entry, which nobody locks, would never enter the history."""
    monkeypatch.setattr(limits, "UNREAD_PIECE_KEYS_MIN", 1)
    resolve_only_on_demand(far)
    first, second = far.connect(), far.connect()
    at_us = flushed(first, dict.fromkeys(ROWS, OLD)).commit({})
    flushed(second, {ROWS[3]: NEW} if is_flushed else None)
    assert far.stored(2, space(2)) == (ROWS if is_flushed else [])
    second.commit({} if is_flushed else {ROWS[3]: NEW})
    assert first.get(ROWS[3], moment=at_us) + first.get(ROWS[3]) == [OLD, NEW]


@pytest.mark.parametrize("tested_together", [1, 64])
def test_the_keys_of_a_block_are_held_until_it_is_applied(
    far: Seated, monkeypatch: pytest.MonkeyPatch, tested_together: int
) -> None:
    monkeypatch.setattr(limits, "UNREAD_PIECE_KEYS_MIN", tested_together)
    client, builder, leader = flushed(far.connect(), {A: NEW}), holder(far, C), far.replica(2, C)
    far.fate = lambda message: HOLD if (message.verb, message.sender) == (Verb.COPY, 2) else PASS
    flush = client.send(FLUSH, cells_of(dict.fromkeys(ROWS, NEW)))
    far.until(lambda: leader.last[1] > leader.applied)
    number = ask_lock(builder, ROWS[3])
    assert waits(far, builder, number)
    far.let_all_pass()
    assert client.wait(flush).status == OK
    assert waits(far, builder, number)
    client.commit({})
    assert builder.wait(number).cells == [NEW]


def test_a_block_holds_only_its_own_keys(far: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "UNREAD_PIECE_KEYS_MIN", 2)
    locker = flushed(holder(far, ROWS[3]))
    first = flushed(far.connect(), dict.fromkeys(ROWS[::2], OLD))
    second = flushed(far.connect(), {ROWS[1]: NEW, ROWS[7]: NEW})
    assert [row for row in ROWS if is_free(far, row, KEY_SHARE)] == [ROWS[5]]
    for client in (locker, second, first):
        client.commit({})
    assert first.get(*ROWS) == [OLD, NEW, OLD, None, OLD, None, OLD, NEW]


@pytest.mark.parametrize("is_flushed", [False, True])
def test_a_block_waits_for_the_holder_of_one_of_its_keys(
    far: Seated, monkeypatch: pytest.MonkeyPatch, is_flushed: bool
) -> None:
    monkeypatch.setattr(limits, "UNREAD_PIECE_KEYS_MIN", 2)
    other, client = holder(far, ROWS[3]), far.connect()
    if is_flushed:
        flushed(other)
    number = client.send(FLUSH, cells_of(dict.fromkeys(ROWS, NEW)))
    assert waits(far, client, number)
    other.commit({ROWS[3]: OLD})
    assert client.wait(number).status == OK
    client.commit({})
    assert client.get(*ROWS) == [NEW] * 8


@pytest.mark.parametrize("locked", [ROWS, ROWS[1:]], ids=["too weakly", "in part"])
def test_a_block_waits_for_a_holder_that_its_own_locks_have_let_in(far: Seated, locked: list[bytes]) -> None:
    client = flushed(holder(far, *locked, mode=SHARE if locked == ROWS else UPDATE))
    other = holder(far, ROWS[0], mode=SHARE)
    number = client.send(FLUSH, cells_of(dict.fromkeys(ROWS, NEW)))
    assert waits(far, client, number)
    other.commit({})
    assert client.wait(number).status == OK


def test_a_get_of_scattered_keys_resolves_a_bounded_part_with_each_request(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolve_only_on_demand(far)
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 4)
    rows, client = [key(number, 2) for number in range(24)], far.connect()
    flushed(client, dict.fromkeys(rows, NEW)).commit({})
    block_bytes = Block(stored_intents(far, 2)[0][1]).size
    monkeypatch.setattr(limits, "REWRITTEN_BLOCK_BYTES_MAX", 2 * block_bytes)
    wanted = rows[1::4]
    assert client.get(*wanted) == [NEW] * 6
    assert far.stored(2, space(2)) == wanted
    assert client.get(*reversed(rows)) == [NEW] * 24


# Scattered keys between those of the blocks


class Searches:
    """A large transaction has eight blocks, each with a key ``between`` its two. A request may search one at a time."""

    def __init__(self, ring: Seated, patch: pytest.MonkeyPatch, is_committed: bool) -> None:
        resolve_only_on_demand(ring)
        rows = [key(number, 2) for number in range(24)]
        self.between, self.last = rows[1::3], rows[-1]
        ring.connect().commit(dict.fromkeys(self.between, OLD))
        with patch.context() as small:
            small.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
            self.writer = flushed(ring.connect(), {row: NEW for row in rows if row not in self.between})
        if is_committed:
            self.writer.commit({})
        patch.setattr(limits, "SEARCHED_BLOCK_BYTES_MAX", 1)
        self.most_blocks = 0
        """The most that one cursor has read."""
        block_bytes, seek = Block(stored_intents(ring, 2)[0][1]).size, Cursor._block_from

        def counted(cursor: Cursor, position: bytes) -> Block | None:
            block = seek(cursor, position)
            self.most_blocks = max(self.most_blocks, cursor.searched_bytes // block_bytes)
            return block

        patch.setattr(Cursor, "_block_from", counted)


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_get_searches_few_blocks_at_a_time(
    far: Seated, monkeypatch: pytest.MonkeyPatch, is_committed: bool
) -> None:
    searches = Searches(far, monkeypatch, is_committed)
    found = far.connect().get(*searches.between, searches.last)
    assert (found, searches.most_blocks) == ([OLD] * 8 + [NEW if is_committed else None], 1)


@pytest.mark.parametrize("is_backward", [False, True])
@pytest.mark.parametrize("is_committed", [False, True])
def test_a_scan_of_many_spans_searches_few_blocks_at_a_time(
    far: Seated, monkeypatch: pytest.MonkeyPatch, is_committed: bool, is_backward: bool
) -> None:
    searches, client = Searches(far, monkeypatch, is_committed), far.connect()
    left = sorted([ROWS[0], *searches.between] if is_backward else [*searches.between, searches.last])
    wanted = [(row, OLD if row in searches.between else NEW) for row in sorted(left, reverse=is_backward)]
    found: list[bytes | None] = []
    while left:
        bounds = [bound for row in left for bound in (row, row + b"\0")]
        _, flags, _, cells = client.ok(SCAN, bounds, count=100, flags=BACKWARD * is_backward)
        rest = cells.pop() if flags & MORE else None
        left = [row for row in left if rest and (row < rest if is_backward else row >= rest)]
        found += cells
    assert list(zip(found[::2], found[1::2], strict=True)) == wanted[: 8 + is_committed]
    assert searches.most_blocks <= 3


@pytest.mark.parametrize("how", ["lock", "commit", "flush"])
def test_a_write_searches_few_blocks_at_a_time(
    far: Seated, monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    searches, client = Searches(far, monkeypatch, False), far.connect()
    writes = dict.fromkeys(searches.between, b"newer")
    if how == "lock":
        assert lock(client, *writes) == [OLD] * 8
    if how == "flush":
        flushed(client, writes)
    client.commit({} if how == "flush" else writes)
    assert searches.most_blocks == 1
    assert client.get(*writes) == list(writes.values())


def test_a_lock_that_has_paused_still_waits_for_a_block(far: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    searches, client = Searches(far, monkeypatch, False), far.connect()
    number = ask_lock(client, *searches.between, searches.last)
    assert waits(far, client, number)
    searches.writer.commit({})
    assert client.wait(number).cells == [OLD] * 8 + [NEW]


# Savepoints


def test_each_lock_in_a_block_keeps_its_savepoint_and_its_mode(far: Seated) -> None:
    client = holder(far, ROWS[7], mode=KEY_SHARE)
    for at, row in enumerate(ROWS):
        lock(client, row, savepoint=2 + at)
    assert stored_blocks(far, 2, LOCKS) == []
    flushed(client).send(UNLOCK, count=6)
    assert [is_free(far, row, NO_KEY_UPDATE) for row in ROWS] == [False] * 4 + [True] * 4
    assert stored_blocks(far, 2, LOCKS) == [[*LEFT, ROWS[7]]]


def test_a_key_has_the_locks_of_both_layers(far: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MERGED_BLOCKS_MAX", 0)
    client = flushed(holder(far, *ROWS, mode=KEY_SHARE))
    lock(client, ROWS[3], savepoint=2)
    flushed(client)
    assert count_singles(far, 2) == 1
    assert not is_free(far, ROWS[3], NO_KEY_UPDATE)
    client.send(UNLOCK, count=2)
    assert (is_free(far, ROWS[3], NO_KEY_UPDATE), is_free(far, ROWS[3])) == (True, False)


@pytest.mark.parametrize("seed", range(3))
def test_rollbacks_leave_the_locks_of_a_model(
    far: Seated, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 3)
    monkeypatch.setattr(limits, "MERGED_BLOCKS_MAX", 1)
    chance, client, rows = random.Random(seed), far.connect(), [key(number, 2) for number in range(16)]
    taken: list[list[bytes]] = []
    for step in range(12):
        if step == 6:
            split_rows(far, chance.choice(rows[1:]))
        if taken and chance.random() < 0.3:
            del taken[chance.randrange(len(taken)) :]
            client.send(UNLOCK, count=len(taken) + 1)
            flushed(client)
            assert {row for row in rows if not is_free(far, row)} == {row for some in taken for row in some}
        taken.append(chance.sample(rows, 4))
        lock(client, *taken[-1], savepoint=len(taken))
        flushed(client)
    assert {row for row in rows if not is_free(far, row)} == {row for some in taken for row in some}


# Upgrades


@pytest.mark.parametrize("upheaval", UPHEAVALS)
def test_single_values_commit_beside_blocks(upheaval: str) -> None:
    ring = far_ranges()
    with pytest.MonkeyPatch.context() as patch:
        flush_single_intents(patch)
        client = flushed(flushed(holder(ring, C, *ROWS[::2], mode=NO_KEY_UPDATE)), dict.fromkeys(LEFT, NEW))
    assert count_singles(ring, 2) == len(stored_intents(ring, 2)) == 7
    lock(client, D)
    flushed(client, dict.fromkeys(RIGHT, NEW))
    assert (stored_blocks(ring, 2, LOCKS), stored_blocks(ring, 2, VALUES)) == ([[D]], [RIGHT])
    UPHEAVALS[upheaval](ring)
    assert [is_free(ring, row, KEY_SHARE) for row in ROWS] == [True, False] * 4
    client.commit({C: NEW})
    ring.until(lambda: not has_flushed(ring))
    assert client.get(C, *ROWS) == [NEW] * 9
