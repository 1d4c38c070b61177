"""A restore's replay of the change log, without a cluster.

If this fails, a restore loses commits that the log has, brings deleted rows back, or takes a log with a gap for whole.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from itertools import chain, pairwise
from pathlib import Path
from random import Random

import fsspec
import pytest
from tests.backup.by_hand import backup_of, flush
from tests.cluster.metadata.changes import CLUSTER, begun, changed
from tests.durability.folders import open_store

from ourodb.backup.contents.reader import BackupReader
from ourodb.backup.load import supervisor
from ourodb.backup.load.messages import Running
from ourodb.backup.log import segments
from ourodb.backup.log.segments import Head
from ourodb.backup.manifest import Backup, Copy, Cut, Span, encode_backup
from ourodb.backup.plan.options import RestoreError, RestoreOptions
from ourodb.backup.plan.search import find
from ourodb.backup.targets.target import Target, TargetError, manifest_path
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.base.timeline import NO_STEPS, ClockStep, moment_text
from ourodb.cluster.gossip.features import RELEASE_7
from ourodb.cluster.metadata.backups import Backups, ChangeLog, Schedule
from ourodb.cluster.metadata.change_log import derived_timeline
from ourodb.cluster.metadata.seat_rules import CREATIONS
from ourodb.cluster.metadata.snapshot import encode_view
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema import model
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.errors import InvalidRequest, StoreDamaged
from ourodb.replication.kv.gateway.spaces import state_key
from ourodb.replication.kv.messages.change_pages import page_of
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.key_values import MOVED, record_of, value_of
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.pieces import key_of, position_of
from ourodb.storage.records.record import greatest_timestamp


def with_log(view: ClusterView, log: ChangeLog) -> ClusterView:
    return replace(view, backups=Backups(schedule=Schedule("s3://dr/shop", 3600, log=log)))


WITHOUT_LOG = changed(changed(begun(RELEASE_7), CREATIONS[0], 3), CREATIONS[1], 3)
TIMELINE = derived_timeline(with_log(WITHOUT_LOG, ChangeLog((1, 1))))
VIEW = with_log(WITHOUT_LOG, ChangeLog((1, 1), TIMELINE))
TABLE = VIEW.schema.keyspaces[POSTGRES_KEYSPACE].tables[POSTGRES_TABLE]
PREFIX = TABLE.incarnation.to_bytes(4, "big")
ALL = [(b"", None)]
MOMENT_US = 10 * MICROS

Rows = dict[bytes, tuple[int, bytes]]
"""By key, a timestamp and a value."""


@pytest.fixture
def target(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Target:
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    return Target(str(tmp_path / "target"))


@pytest.fixture
def remote() -> Iterator[Target]:
    yield Target("memory://replay")
    fsspec.filesystem("memory").rm("/replay", recursive=True)


# The rows


def backup_with(target: Target, folder: Path, rows: Rows) -> Backup:
    with closing(open_store(folder / "store")) as store:
        batch = store.batch()
        batch.add(
            (DATA, PREFIX + position_of(key) + ROW_BYTE, record_of(value, at_us))
            for key, (at_us, value) in rows.items()
        )
        batch.write()
        flush(store)
        store.checkpoint(folder / "copy")
    return backup_of(target, VIEW, MOMENT_US, [(folder / "copy", [Span(POSTGRES_KEYSPACE)])])


def replayed(reader: BackupReader, at_us: int, spans=ALL) -> Rows:
    chunks = list(reader.replayed_chunks(TABLE, spans, TIMELINE, at_us))
    assert all(0 < len(chunk) <= limits.LOAD_BATCH_RECORDS for chunk in chunks)
    pairs = list(chain.from_iterable(chunks))
    assert all(one[0] < other[0] for one, other in pairwise(pairs))
    return {key_of(PREFIX + key): (greatest_timestamp(record), value_of(record)) for key, record in pairs}


def history(draw: Random, count: int) -> Iterator[tuple[int, bytes, bytes | None]]:
    """Writes in six tables of two databases, each a microsecond apart, half of them before the backup."""
    for at_us in range(MOMENT_US - count // 2, MOMENT_US + count // 2):
        space = draw.choice([b"\0\0\0\5", b"\0\0\1\0"]) + draw.choice([b"\0\0\0\1", b"\0\0\1\0", b"\xff" * 4])
        if draw.random() < 0.006:
            yield at_us, state_key(space[: draw.choice([4, 8, 8])]), MOVED
        else:
            key = space + bytes(draw.choices([0, 1, 255], k=draw.randrange(4)))
            yield at_us, key, draw.choice([None, MOVED, *[draw.randbytes(9)] * 4])


def rows_after(changes, until_us: int) -> Rows:
    rows: Rows = {}
    for at_us, key, value in changes:
        if at_us > until_us:
            break
        if key.startswith(bytes(8)):
            rows = {each: row for each, row in rows.items() if not each.startswith(key[8:])}
        elif value:
            rows[key] = at_us, value
        else:
            rows.pop(key, None)
    return rows


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_any_spans_as_of_any_segment(seed: int, remote: Target, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(limits, "LOAD_BATCH_RECORDS", 7)
    draw = Random(seed)
    changes = list(history(draw, 1200))
    backup = backup_with(remote, tmp_path, rows_after(changes, MOMENT_US))
    ends = range(MOMENT_US - 20, MOMENT_US + 600, 50)
    for after_us, at_us in pairwise(ends):
        # Segments overlap, and their pages have any order.
        after_us -= draw.choice([0, 70])
        some = [change for change in changes if after_us < change[0] <= at_us]
        draw.shuffle(some)
        segments.write(remote, None, Head(TIMELINE, after_us, at_us), map(page_of, [some[::2], some[1::2]]))
    with BackupReader(remote, backup, tmp_path) as reader:
        for at_us in ends[1::2]:
            rows = rows_after(changes, at_us) | {CEILING_KEY: (at_us, at_us.to_bytes(8))}
            bounds = sorted(map(position_of, draw.sample(sorted({key for _, key, _ in changes}), 3)))
            for spans in ([(bounds[0], bounds[1]), (bounds[2], None)], ALL, [(b"", bounds[1])]):
                assert replayed(reader, at_us, spans) == {
                    key: row
                    for key, row in rows.items()
                    if any(start <= position_of(key) < (end or b"\xff") for start, end in spans)
                }
    assert not list(tmp_path.glob("ouro-reading-*"))


@pytest.mark.slow
def test_the_log_is_read_once_and_only_to_the_pinned_end(target: Target, tmp_path: Path) -> None:
    backup, end_us = backup_with(target, tmp_path, {b"sequence": (1, b"32")}), MOMENT_US + 5
    page = page_of([(end_us, b"sequence", b"96"), (end_us - 1, b"sequence", b"64")])
    segments.write(target, None, Head(TIMELINE, 0, end_us), [page])
    segments.write(
        target, None, Head(TIMELINE, end_us, end_us + 1), [page_of([(end_us + 1, b"sequence", None)])]
    )
    with BackupReader(target, backup) as reader:
        assert replayed(reader, end_us)[b"sequence"] == (end_us, b"96")
        target.delete(*target.list(segments.LOG))
        assert list(replayed(reader, end_us, [(position_of(b"s"), None)])) == [b"sequence"]
    with BackupReader(target, backup) as reader, pytest.raises(TargetError, match="no segment that ends at"):
        replayed(reader, end_us)


@pytest.mark.slow
def test_damage_names_the_moment_before_the_first_damaged_segment(remote: Target, tmp_path: Path) -> None:
    backup = backup_with(remote, tmp_path, {b"key": (1, b"old")})
    paths = put_log(remote, *range(9, 30))
    for path in (paths[12], paths[14]):
        remote.put(path, remote.get(path)[:-13])
    with BackupReader(remote, backup) as reader:
        with pytest.raises(StoreDamaged, match=f"{paths[12]} is damaged.*--at '{time(21)}'"):
            replayed(reader, 29 * MICROS)
        assert replayed(reader, 21 * MICROS)[b"key"] == (21 * MICROS, b"21")


# The moment


def time(seconds: float) -> str:
    return moment_text(round(seconds * MICROS))


def put_backup(target: Target, at_s: int, since_s: int = 0, view: ClusterView = VIEW) -> None:
    spans = tuple(Span(name, since_us=since_s * MICROS) for name in ("app", POSTGRES_KEYSPACE))
    cut = Cut(CLUSTER, at_s * MICROS, encode_view(view), (Copy(1, spans),))
    name = f"{at_s:06}-0"
    target.put(manifest_path(name), encode_backup(Backup(name, "", at_s * MICROS, cut)))


def put_log(target: Target, *ends_s: int, timeline: str = TIMELINE, **of_head) -> list[str]:
    """Write a segment between each two seconds, and return the paths of the whole timeline."""
    for after_s, at_s in pairwise(ends_s):
        head = Head(timeline, after_s * MICROS, at_s * MICROS, **of_head)
        segments.write(target, None, head, [page_of([(head.at_us, b"key", b"%d" % at_s)])])
    return [segment.path for segment in segments.listed(target, timeline)]


def reached(
    target: Target, at: str | None = None, warning: str = "", **options
) -> dict[str, tuple[int, int]]:
    """By keyspace, the second of its backup, and the one that is restored."""
    warnings: list[str] = []
    found = find(RestoreOptions([], at=at, **options), target, warnings)
    assert [warning in each for each in warnings] == [True] * bool(warning), warnings
    return {
        one.choice.name.removeprefix("system-"): (int(one.saved.backup.name[:6]), one.at_us // MICROS)
        for one in found
    }


def advice(target: Target, at: str | None = None) -> list[str]:
    """The options that a refusal offers. Each of them must work."""
    with pytest.raises((RestoreError, StoreDamaged)) as caught:
        reached(target, at)
    for moment in re.findall(r"--at '(.*?)'", str(caught.value)):
        reached(target, moment)
    return re.findall(r"--at '.*?'|--backup \S+", str(caught.value))


def test_only_postgresql_goes_beyond_its_backup(target: Target) -> None:
    put_backup(target, 10)
    put_backup(target, 20, since_s=17)
    put_log(target, *range(9, 26, 2))
    assert reached(target) == {"app": (20, 20), "postgres": (20, 25)}
    assert reached(target, time(24.5)) == {"app": (20, 20), "postgres": (20, 23)}
    assert reached(target, time(20.5), keyspaces=[POSTGRES_KEYSPACE]) == {"postgres": (20, 20)}
    assert reached(target, time(15)) == {"app": (10, 10), "postgres": (10, 15)}
    assert reached(target, time(18)) == {"app": (20, 18), "postgres": (20, 18)}
    assert (
        reached(target, backup="20") == reached(target, merge=True) == {"app": (20, 20), "postgres": (20, 20)}
    )
    with pytest.raises(InvalidRequest, match="take a backup now"):
        reached(target, time(23), keyspaces=["app"])
    assert advice(target, time(25.001)) == [f"--at '{time(25)}'"]


def test_an_older_backup_can_stand_in_for_a_damaged_one(target: Target) -> None:
    put_backup(target, 10)
    put_backup(target, 20, since_s=17)
    put_log(target, *range(9, 26, 2))
    assert reached(target, time(25), backup="10") == {"app": (10, 10), "postgres": (10, 25)}
    assert reached(target, time(18), backup="20") == {"app": (20, 18), "postgres": (20, 18)}


def test_a_gap_is_never_taken_for_the_end(target: Target) -> None:
    put_backup(target, 10)
    paths = put_log(target, *range(9, 16))
    target.delete(paths[4])
    assert advice(target) == advice(target, time(13.5)) == advice(target, time(15)) == [f"--at '{time(13)}'"]
    assert reached(target, keyspaces=["app"]) == {"app": (10, 10)}
    target.delete(paths[1])
    assert advice(target) == ["--backup 000010-0"]
    put_backup(target, 20, since_s=17)
    assert advice(target, time(15)) == ["--backup 000010-0", f"--at '{time(17)}'"]


def test_a_damaged_last_segment_does_not_hide_those_before(target: Target) -> None:
    put_backup(target, 10)
    target.put(put_log(target, 9, 11, 12)[-1], b"noise")
    assert advice(target) == [f"--at '{time(11)}'"]


def test_a_moment_within_a_long_segment_is_refused(target: Target) -> None:
    put_backup(target, 10)
    put_log(target, 9, 11, 50)
    assert reached(target, time(16))["postgres"] == (10, 11)
    assert advice(target, time(16.1)) == [f"--at '{time(11)}'", f"--at '{time(50)}'"]


def test_a_time_goes_by_the_steps_of_the_clocks_after_the_backup(target: Target) -> None:
    put_backup(target, 10)
    put_log(target, 9, 999, 1000)
    step = ClockStep(500 * MICROS, 600 * MICROS, 1000 * MICROS, -400 * MICROS)
    put_log(target, *range(1000, 1200, 50), clock_steps=NO_STEPS.with_step(step))
    assert reached(target, time(800))["postgres"] == (10, 1100)
    assert find(RestoreOptions([], [POSTGRES_KEYSPACE]), target, [])[0].report()["at"] == time(900)
    with pytest.raises(RestoreError, match="ambiguous"):
        reached(target, time(550))


def test_commits_that_may_be_left_out_are_named(target: Target) -> None:
    put_backup(target, 10, view=WITHOUT_LOG)
    assert reached(target)["postgres"] == (10, 10)
    put_backup(target, 20)
    assert reached(target, warning="wrote a change log to s3://dr/shop")["postgres"] == (20, 20)
    put_log(target, 19, 21)
    put_log(target, 15, 18, timeline="earlier")
    assert reached(target)["postgres"] == (20, 21)
    put_log(target, 22, 23, timeline="later")
    assert reached(target, warning="began anew after backup 000020-0")["postgres"] == (20, 21)


def test_places_stay_those_of_the_backup(target: Target) -> None:
    placed = replace(
        VIEW.schema.keyspaces[POSTGRES_KEYSPACE], spans=(model.Span(b"", None, "", "", (("eu", 3),)),)
    )
    put_backup(target, 10, view=replace(VIEW, schema=VIEW.schema.with_keyspace(placed)))
    put_log(target, 9, 11)
    assert reached(target, warning="repeat ourodb.place")["postgres"] == (10, 11)
    assert reached(target, backup="10")["postgres"] == (10, 10)


def test_a_command_joins_only_its_own_restore_although_the_log_grows(target: Target) -> None:
    put_backup(target, 10)
    put_log(target, 9, 11, 12, seat=5_000)
    asked = [RestoreOptions([]), RestoreOptions([], at=time(12)), RestoreOptions([], backup="10")]
    found = [find(options, target, []) for options in asked]
    assert [supervisor._wanted(each[-1], None).seat for each in found] == [5_000, 5_000, 0]
    begun = [Running(1, target.address, 0, tuple(map(supervisor._source, each))) for each in found]
    put_log(target, 12, 13)
    for earlier, its_options in zip(begun, asked, strict=True):
        assert [one for one in asked if supervisor._same_as(earlier, one, target, [])] == [its_options]
