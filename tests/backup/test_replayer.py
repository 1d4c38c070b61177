"""A standby's replayer, on virtual time. If this fails, a standby shows a state that its primary never had."""

from __future__ import annotations

import time
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
from tests.backup.replaying import RESTORED_US, TIMELINE, Following, VirtualClient
from tests.harness.seated import Client, key, space
from tests.replication.kv.servers.serving import told

from ourodb.backup.log import segments
from ourodb.backup.standby import replayer, tail, transaction
from ourodb.backup.standby.fates import NotCleared
from ourodb.backup.standby.replayer import Overtaken
from ourodb.backup.targets import claims
from ourodb.backup.targets.claims import Claim, Fork
from ourodb.backup.targets.target import Target
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.client.key_client import GatewayError
from ourodb.errors import StoreError
from ourodb.replication.kv.gateway.servers.catalog_log import entry_prefix
from ourodb.replication.kv.gateway.spaces import ABANDONED, BUILDING, DEAD, Spaces, state_key
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.protocol import (
    ADOPT,
    COMMIT,
    ENTRIES,
    FLUSH,
    MOMENT,
    MOVED,
    OPEN_XIDS,
    POSITIONS,
)

pytestmark = pytest.mark.slow

TABLE, DATABASE = space(1), space(1)[:4]
STATE = state_key(TABLE)
BEGUN = BUILDING + (1).to_bytes(8)
SEQUENCE = space(0) + b"s" + bytes(4)


@pytest.fixture
def ring(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Following:
    return Following(monkeypatch, tmp_path)


def with_small_bounds(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("REPLAY_MEMORY_BYTES_MAX", "REPLAY_COMMIT_BYTES_MAX", "REPLAY_FLUSH_BYTES"):
        monkeypatch.setattr(limits, name, 3 * limits.REPLAY_KEY_BYTES)


def adopted(ring: Following) -> list[list[bytes | None]]:
    """What the applier of a new server gets."""
    applier = ring.connect()
    applier.answers.clear()
    applier.send(ADOPT)
    ring.connect().send(MOMENT)
    ring.run_for(1)
    return [answer.cells for answer in applier.answers.values()]


def test_a_backlog_is_merged_and_each_keys_newest_change_counts(ring: Following) -> None:
    own = {POSITIONS + b"7": b"a promoted standby's", OPEN_XIDS + bytes(8): bytes(8)}
    ring.archive({key(1): b"1", key(2): b"1", key(3): b"1", **own}, {key(1): b"2"})
    ring.archive({key(2): None, key(3): MOVED})
    ring.archive({key(4): b"after an outage"}, seconds=4_000)
    ring.replayer.follow_forks()
    assert (ring.rows(), ring.rows(OPEN_XIDS)) == ({key(1): b"2", key(4): b"after an outage"}, {})
    assert [(one.at_us, one.seen_us) for one in ring.reports] == [
        (RESTORED_US + MICROS, ring.at_us),
        (ring.at_us, ring.at_us),
    ]
    assert ring.new_replayer().position().at_us == ring.at_us


def test_changes_up_to_the_position_are_dropped(ring: Following) -> None:
    """The segment begins before the restore's end, and its mark is of a space whose number is in use again."""
    ring.replay({key(1): b"restored"})
    ring.at_us -= 10
    ring.archive({STATE: MOVED, key(2): b"deleted since"})
    ring.replayer.follow_forks()
    assert (ring.rows(), ring.states()) == ({key(1): b"restored"}, {})


def test_an_interval_beyond_all_bounds_appears_at_once(
    ring: Following, monkeypatch: pytest.MonkeyPatch
) -> None:
    with_small_bounds(monkeypatch)
    ring.split(key(5))
    ring.replay({key(0): b"old", key(1): b"old"})
    catalog = {space(0) + b"r%d" % at: b"row" for at in range(9)} | {SEQUENCE: b"ceiling"}
    rows = {key(at): b"new" for at in range(2, 12)}
    tables = [ring.ddl({space(at): DEAD}) for at in range(20, 29)]
    seen = []

    def look(client: Client, verb: int, cells: list[bytes | None]) -> None:
        if verb in (FLUSH, COMMIT):
            assert len(cells) <= 2 * (9 + 6)
            seen.append((verb, ring.scratch.exists(), len(ring.rows())))

    ring.on_request = look
    ring.replay({key(2): b"first"}, {**catalog, **rows, key(0): None, key(1): MOVED}, *tables)
    assert set(seen) == {(FLUSH, True, 2), (COMMIT, True, 2)}
    assert (ring.rows(), ring.scratch.exists()) == (catalog | rows, False)
    assert told(ring.connect()).head == len(ring.rows(ENTRIES)) == 9
    ring.clean()
    assert (ring.states(), ring.ended) == ({}, [])


def test_each_snapshot_is_a_state_of_the_primary(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Flushed and ordinary intervals write the same keys, with no read between them that would resolve the blocks."""
    ring, dice = Following(monkeypatch, tmp_path, nodes=3), Random(1)
    with_small_bounds(monkeypatch)
    # The position and the transactions' status keys lie between the first two.
    keys = [space(1, 0) + name for name in (b"counters/", b"setting/", b"xids")] + [
        key(at) for at in range(9)
    ]
    keys += [space(0) + b"r%d" % at for at in range(3)]
    state: dict[bytes, bytes | None] = {}
    history = {}
    for turn in range(12):
        if turn in (2, 7):
            ring.split(key(turn))
        commits = [
            {one: dice.choice([None, MOVED, b"%d" % turn, b"%d" % at]) for one in dice.sample(keys, count)}
            for at, count in enumerate(dice.choice([(1,), (15, 2), (7, 7, 7)]))
        ]
        ring.replay(*commits)
        for writes in commits:
            state |= writes
        history[ring.replayer.position().committed_us] = [state.get(one) or None for one in keys]
    reader, before = ring.at(2).connect(), [None] * len(keys)
    reader.moment()
    for at_us, values in history.items():
        assert (reader.get(*keys, moment=at_us - 1), reader.get(*keys, moment=at_us)) == (before, values)
        before = values


@pytest.mark.parametrize("count", [1, 9])
def test_a_sequences_leader_finds_its_value_after_a_large_interval(
    ring: Following, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    """It reads only the stored row. A few sequences are never flushed, however much of the catalog precedes them."""
    with_small_bounds(monkeypatch)
    sequences = [SEQUENCE + bytes([at]) for at in range(count)]
    flushed: list[bytes | None] = []
    ring.on_request = lambda client, verb, cells: flushed.extend(cells if verb == FLUSH else [])
    ring.replay(dict.fromkeys([*(space(0) + b"r%d" % at for at in range(9)), *sequences], b"value"))
    assert (ring.stored(0, SEQUENCE), sequences[-1] in flushed) == (sequences, count > 1)


def test_a_promotion_finds_flushed_sequences_and_later_timestamps(
    ring: Following, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The last replayer has died right after its commit. The primary's clock is an hour ahead."""
    with_small_bounds(monkeypatch)
    sequences = [space(0, 2) + b"s%d" % at for at in range(9)]
    ahead_s = (ring.connect().moment() - ring.at_us) // MICROS + 3_600
    ring.archive({key(1): b"row", **dict.fromkeys(sequences, b"ceiling")}, seconds=ahead_s)
    with monkeypatch.context() as patch:
        patch.setattr(transaction, "resolve_sequences", lambda store: None)
        ring.replayer.follow_forks()
    position = ring.new_replayer().catch_up()
    assert ring.stored(0, space(0, 2)) == sequences
    assert position.committed_us > position.at_us == ring.at_us


def test_the_replayers_own_server_hears_what_it_writes(ring: Following) -> None:
    cache = ring.connect()
    before = told(cache)
    ring.replay({key(1): b"new"})
    assert told(cache, before.moment).time_of(key(1)) == ring.replayer.position().committed_us


def test_an_entry_that_names_the_standbys_own_seat_is_adopted(ring: Following) -> None:
    ring.replay(ring.ddl({TABLE: DEAD}, seat=ring.gateway.seat))
    assert adopted(ring) == [[(1).to_bytes(8)]]
    assert ring.gateway.cleaner.spaces.has_ended(key(1))


def test_an_entry_outlasts_the_primarys_deletion(ring: Following) -> None:
    ring.replay(ring.ddl({}), {entry_prefix(1) + bytes(4): None})
    assert (adopted(ring), ring.ended) == ([[(1).to_bytes(8)]], [])


@pytest.mark.parametrize("is_promoted", [False, True])
def test_a_build_survives_a_restart_but_not_a_promotion(ring: Following, is_promoted: bool) -> None:
    ring.replay({STATE: BUILDING + (ring.gateway.seat + 1).to_bytes(8)}, {key(1): b"first half"})
    if is_promoted:
        ring.become(None)
    ring.take_seat(0)
    ring.clean()
    assert ring.rows() == ({} if is_promoted else {key(1): b"first half"})


@pytest.mark.parametrize(
    ("arrived", "together", "stored"),
    [
        ([{STATE: BEGUN, key(1): b"row"}], [{STATE: ABANDONED}], ABANDONED),
        ([{STATE: BEGUN, key(1): b"row"}], [{key(2): b"row"}, {STATE: ABANDONED}, {STATE: MOVED}], ABANDONED),
        ([{key(1): b"row"}], [{key(2): b"row"}, {STATE: MOVED}], DEAD),
        ([], [{STATE: BEGUN, key(2): b"row"}, {STATE: MOVED}], None),
    ],
)
def test_a_space_that_the_primary_has_cleared_is_cleared_here(
    ring: Following, arrived: list, together: list, stored: bytes | None
) -> None:
    """A clearing leaves no tombstones. After an outage of the archiver, the mark may be all that the log has."""
    ring.replay(*arrived)
    ring.replay(*together)
    assert (ring.states().get(TABLE), key(2) in ring.rows()) == (stored, False)
    ring.clean()
    assert (ring.stored(0, TABLE), ring.states()) == ([], {})


def test_a_dropped_table_stays_for_the_standbys_own_snapshots(ring: Following) -> None:
    ring.replay({key(1): b"row"})
    before_us = ring.connect().moment()
    ring.replay(ring.ddl({TABLE: DEAD}))
    ring.replay({STATE: MOVED})
    ring.clean(60)
    assert ring.connect().get(key(1), moment=before_us) == [b"row"]
    ring.clean()
    assert (ring.stored(0, TABLE), ring.states()) == ([], {})


@pytest.mark.parametrize("prefix", [TABLE, DATABASE])
@pytest.mark.parametrize("is_one_interval", [False, True])
def test_a_number_that_is_used_again_has_only_its_new_rows(
    ring: Following, prefix: bytes, is_one_interval: bool
) -> None:
    ring.replay({key(1): b"old"})
    ring.archive({key(2): b"old"}, ring.ddl({prefix: DEAD}))
    if not is_one_interval:
        ring.replayer.follow_forks()
    ring.archive({state_key(prefix): MOVED}, {**ring.ddl({TABLE: None}), key(3): b"new"})
    if not is_one_interval:
        with pytest.raises(NotCleared, match=prefix.hex()):
            ring.replayer.follow_forks()
        ring.clean()
    ring.replayer.follow_forks()
    ring.clean()
    assert (ring.rows(), ring.states()) == ({key(3): b"new"}, {})


def test_a_cleaner_that_is_late_spares_a_number_that_is_in_use_again() -> None:
    spaces = Spaces(lambda: None)
    for state, at_us in ((DEAD, 1), (None, 2)):
        spaces.note(TABLE, state, at_us)
    assert spaces.take_ended(DEAD, 3, 1) == {}


@pytest.mark.parametrize("paused_before", [protocol.LOCK, COMMIT])
def test_a_paused_replayer_commits_nothing_after_its_successor(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, paused_before: int
) -> None:
    """If it has the position's lock, its seat must end first. It doesn't hear of that."""
    ring = Following(monkeypatch, tmp_path, nodes=3)
    ring.replayer.position()
    ring.archive({key(1): b"old"})

    def pause(client: Client, verb: int, cells: list[bytes | None]) -> None:
        if verb == paused_before:
            ring.on_request = lambda *request: None
            ring.at(1)
            if verb == COMMIT:
                ring.end_seat(0)
            ring.archive({key(1): b"new"})
            ring.new_replayer().follow_forks()

    ring.on_request = pause
    with pytest.raises((GatewayError, OSError) if paused_before == COMMIT else Overtaken):
        ring.replayer.catch_up(until_us=ring.at_us)
    assert (ring.rows(), ring.new_replayer().position().at_us) == ({key(1): b"new"}, ring.at_us)


def test_a_promoted_cluster_takes_no_replayer(ring: Following) -> None:
    ring.become(None)
    ring.take_seat(0)
    with pytest.raises(GatewayError, match="no standby"):
        VirtualClient(ring)


def test_a_replayer_that_dies_in_its_commit_spares_the_server(ring: Following) -> None:
    def die(client: Client, verb: int, cells: list[bytes | None]) -> None:
        if verb == COMMIT and key(1) in cells:
            ring.on_request = lambda *request: None
            client.send(verb, cells)
            raise SystemExit

    ring.on_request = die
    with pytest.raises(SystemExit):
        ring.replay({key(1): b"new"})
    assert not ring.ended
    assert (ring.new_replayer().position().at_us, ring.rows()) == (ring.at_us, {key(1): b"new"})


@pytest.mark.parametrize(
    ("fault", "error"),
    [
        ({"all_serve": False}, "with one server"),
        ({"mode_epoch": 5}, "with one server"),
        ({"postgres_format": 99}, "was upgraded"),
        ({"feature_level": 99}, "newer version"),
        ("damaged", "is damaged"),
        ("lost", "lacks the segments"),
    ],
)
def test_replay_stops_right_before_a_segment_that_it_cant_take(
    ring: Following, fault: dict | str, error: str
) -> None:
    ring.archive({key(1): b"before"})
    before_us = ring.at_us
    path = ring.archive({key(2): b"faulty"}, **(fault if isinstance(fault, dict) else {}))
    ring.archive({key(3): b"after"})
    if fault == "lost":
        ring.target.delete(path)
    elif fault == "damaged":
        ring.target.put(path, ring.target.get(path)[:-1])
    for _ in range(3):
        with pytest.raises(StoreError, match=error):
            ring.replayer.follow_forks()
    assert (ring.rows(), ring.replayer.position().at_us) == ({key(1): b"before"}, before_us)


def test_a_primary_that_was_restored_is_reported(ring: Following, monkeypatch: pytest.MonkeyPatch) -> None:
    ring.archive({key(1): b"before"})
    ring.archive({key(1): b"of another timeline"}, timeline="1234123412341234")
    now_s = [time.monotonic()]
    end_s = now_s[0] + 2 * limits.LOG_RETRY_SECONDS_MAX

    def sleep(seconds: float) -> None:
        now_s[0] += seconds
        if now_s[0] > end_s:
            ring.replayer.stop()

    monkeypatch.setattr(replayer, "time", SimpleNamespace(sleep=sleep, monotonic=lambda: now_s[0]))
    with pytest.raises(SystemExit):
        ring.replayer.run()
    assert "has begun anew" in ring.reports[-1].error
    assert ring.rows() == {key(1): b"before"}


def test_replay_leaves_a_timeline_at_its_fork(ring: Following) -> None:
    ring.archive({key(1): b"both have it"})
    fork = Fork(ring.at_us, ring.at_us + 5 * MICROS)
    ring.archive({key(2): b"of the former primary"})
    claims.put_claim(ring.target, Claim(1, "promoted", TIMELINE, "1234123412341234"))
    ring.replayer.follow_forks()
    assert ring.rows() == {}
    claims.put_fork(ring.target, 1, fork)
    ring.at_us = fork.since_us
    ring.archive({key(3): b"of the new one"}, timeline="1234123412341234", mode_epoch=8)
    ring.replayer.follow_forks()
    assert ring.rows() == {key(1): b"both have it", key(3): b"of the new one"}


def test_a_poll_lists_one_folder_or_at_a_minutes_end_two(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target, minute_us, listed = Target(f"memory://{tmp_path.name}"), 1_600_000_020 * MICROS, []
    ends = [minute_us + round(seconds * MICROS) for seconds in (30, 59.7, 60.2)]
    for after_us, at_us in zip([minute_us, *ends], ends, strict=False):
        segments.write(target, None, segments.Head(TIMELINE, after_us, at_us), [b"%d" % at_us])
    system = target._files._at("")[0]
    monkeypatch.setattr(
        system, "ls", lambda path, ls=system.ls, **how: listed.append(path) or ls(path, **how)
    )
    found = tail.due(target, TIMELINE, minute_us)
    assert ([one.at_us for one in found], len(listed)) == (ends[:2], 1)
    assert ([one.at_us for one in tail.due(target, TIMELINE, ends[1])], len(listed)) == (ends[2:], 3)
    assert [list(pages) for _, pages in tail.read(target, found)] == [[b"%d" % one] for one in ends[:2]]
