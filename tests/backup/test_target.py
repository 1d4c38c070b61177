"""A target without a cluster: uploads that are interrupted, damage, pruning, and what the commands say of them."""

from __future__ import annotations

import errno
import json
import os
import stat
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock
from uuid import UUID

import msgspec
import pytest
import typer
from tests.backup.by_hand import DAY_US, back_up, content_of, flip
from tests.backup.commands import answer, ouro_here
from xxhash import xxh3_128_hexdigest

from ourodb.backup import manifest
from ourodb.backup.manifest import Backup, File
from ourodb.backup.runner.upload_job import Progress
from ourodb.backup.targets import publication, transfers, upload
from ourodb.backup.targets.checksums import with_checksums
from ourodb.backup.targets.retention import prune, prune_at_once
from ourodb.backup.targets.target import OBJECTS, Target, TargetError, manifest_path
from ourodb.backup.targets.transfers import Meter, in_parallel
from ourodb.backup.targets.verification import verify
from ourodb.cli.backup.amounts import bytes_a_second, seconds
from ourodb.cli.backup.reports import Pace
from ourodb.errors import StoreDamaged, StoreError


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Target:
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    return Target(str(tmp_path / "deep" / "backups"))


def path_of(place: Target, backup: Backup, name: str) -> Path:
    return next(place.local_path(path) for path, file in backup.objects.items() if file.name == name)


def test_only_the_owner_may_read(place: Target) -> None:
    back_up(place, b"rows")
    found = [place.folder.parent, *place.folder.parent.rglob("*")]
    assert {(path.is_dir(), stat.S_IMODE(path.stat().st_mode)) for path in found} == {
        (True, 0o700),
        (False, 0o600),
    }


def test_ten_interruptions_end_whole_and_upload_nothing_twice(
    place: Target, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upload, "TARGET_FILES_AT_A_TIME", 1)
    contents = [b"file %02d" % number for number in range(25)]
    sent: list[str] = []

    def source(file: File) -> Iterator[bytes]:
        yield file.name.encode()[:3]
        if len(sent) == limit:
            raise KeyboardInterrupt
        yield file.name.encode()[3:]
        sent.append(file.name)

    for limit in range(2, 22, 2):
        with pytest.raises(KeyboardInterrupt):
            back_up(place, *contents, source=source)
        assert (place.backups(), len(place.list(OBJECTS))) == ([], limit)
    limit = -1
    backup = back_up(place, *contents, source=source)
    assert sorted(sent) == [one.decode() for one in contents]
    assert verify(place, Meter()).whole == [backup.name] == ["000011-ab"]


def test_other_bytes_than_were_hashed_make_no_object(place: Target) -> None:
    with pytest.raises(upload.SourceError, match="has changed since it was hashed"):
        back_up(place, b"rows", source=lambda file: [b"rowz"])
    assert place.list(OBJECTS) == {}


def test_a_file_is_hashed_once_unless_another_takes_its_name(tmp_path: Path) -> None:
    (copy := tmp_path / "copy").mkdir()

    def hashed() -> tuple[str, int]:
        (file,) = with_checksums(copy, [File("1.sst", 3)], tmp_path / "memory", meter := Meter())
        return file.checksum, meter.done

    (copy / "1.sst").write_bytes(b"old")
    assert [hashed(), hashed()] == [(xxh3_128_hexdigest(b"old"), 3), (xxh3_128_hexdigest(b"old"), 0)]
    (copy / "new").write_bytes(b"new")
    (copy / "new").rename(copy / "1.sst")
    assert hashed() == (xxh3_128_hexdigest(b"new"), 3)


def test_verify_reads_each_object_once(place: Target, monkeypatch: pytest.MonkeyPatch) -> None:
    for number in range(3):
        back_up(place, b"cold", b"hot %d" % number)
    opened, open_ = Counter(), place.chunks
    monkeypatch.setattr(place, "chunks", lambda path: opened.update([path]) or open_(path))
    assert len(verify(place, Meter()).whole) == 3
    assert [opened[path] for path in place.list(OBJECTS)] == [1] * 4


@pytest.mark.slow
@pytest.mark.parametrize("harm", [flip, Path.unlink, lambda path: path.write_bytes(b"co")])
def test_verify_names_the_backups_of_a_damaged_object_and_the_next_mends_it(place: Target, harm) -> None:
    first, second, third = (back_up(place, *one) for one in ([b"a"], [b"cold"], [b"cold", b"c"]))
    harm(path_of(place, second, "cold"))
    done = ouro_here("backup", "verify", place.address)
    assert done.returncode == 1
    assert f"it concerns backups {second.name}, {third.name}" in done.stdout
    assert f"whole: backup {first.name}" in done.stdout
    back_up(place, b"cold", b"d")
    assert place.list("damaged") == {}
    assert len(answer(ouro_here("backup", "verify", place.address, "--json"))["whole"]) == 4


@pytest.mark.parametrize("harm", [lambda path: path.write_bytes(b"-"), Path.unlink])
def test_verify_reads_the_statements_of_the_schema_too(place: Target, harm) -> None:
    first, second = back_up(place, b"a"), back_up(place, b"b")
    harm(place.local_path(f"backups/{first.name}.schema.cql"))
    verified = verify(place, Meter())
    assert (verified.damaged, verified.whole) == ([first.name], [second.name])


def test_a_run_does_not_publish_what_verify_has_marked_meanwhile(place: Target) -> None:
    flip(path_of(place, back_up(place, b"cold"), "cold"))

    def source(file: File) -> list[bytes]:
        verify(place, Meter())
        return content_of(file)

    with pytest.raises(publication.Incomplete):
        back_up(place, b"cold", b"new", source=source)


@pytest.mark.slow
def test_any_flipped_bit_of_a_manifest_is_found(place: Target) -> None:
    backup = back_up(place, b"a")
    path = place.local_path(manifest_path(backup.name))
    for bit in [*range(8 * 70), *range(8 * 70, 8 * path.stat().st_size, 13)]:
        flip(path, bit)
        damaged: dict[str, str] = {}
        assert (place.backups(damaged), list(damaged)) == ([], [backup.name]), bit
        flip(path, bit)


def test_a_prune_leaves_a_target_of_a_newer_format_alone(
    place: Target, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as newer:
        newer.setattr(manifest, "FORMAT", 4)
        back_up(place, b"a")
    with pytest.raises(StoreError, match="has format 4"):
        prune(place, 1, lambda: DAY_US)


def test_a_damaged_manifest_keeps_its_objects_until_it_is_reported_and_replaced(place: Target) -> None:
    first = back_up(place, b"a")
    flip(place.local_path(manifest_path(first.name)), 900)
    second = back_up(place, b"b")
    for day in (1, 3):
        assert prune(place, 0, lambda day=day: day * DAY_US).retired_bytes == 0
    done = ouro_here("backup", "verify", place.address, "--json")
    assert (done.returncode, json.loads(done.stdout)["damaged"]) == (1, [first.name])
    assert prune(place, 0, lambda: 4 * DAY_US).removed == [first.name]
    assert verify(place, Meter()).whole == place.names() == [second.name]


def test_a_prune_leaves_three_whole_backups_and_the_one_that_is_restored(place: Target) -> None:
    backups = [back_up(place, b"cold", b"hot %d" % number) for number in range(7)]
    names = [backup.name for backup in backups]
    path_of(place, backups[6], "hot 6").unlink()
    assert prune(place, 0, lambda: 9 * DAY_US).removed == []
    assert prune(place, 10 * 86_400, lambda: 9 * DAY_US).removed == []
    pruned = prune(place, 1, lambda: 9 * DAY_US, spared={names[1]})
    assert (pruned.removed, pruned.deleted_bytes, pruned.retired_bytes) == ([names[0], names[2]], 0, 10)
    assert prune(place, 0, lambda: 10 * DAY_US - 1).deleted_bytes == 0
    assert prune(place, 0, lambda: 10 * DAY_US).deleted_bytes == 10
    assert verify(place, Meter()).whole == [names[1], *names[3:6]]
    assert len(place.list("backups")) == 10


def test_a_backup_from_the_future_expires_with_the_one_after_it(place: Target) -> None:
    names = [back_up(place, b"hot %d" % number).name for number in range(5)]
    wrong = msgspec.structs.replace(place.read(names[0]), ended_us=365 * DAY_US)
    place.put(manifest_path(names[0]), manifest.encode_backup(wrong))
    assert prune(place, 10 * 86_400, lambda: 9 * DAY_US).removed == []
    assert prune(place, 86_400, lambda: 9 * DAY_US).removed == names[:2]


def test_a_full_target_says_how_to_make_room(place: Target, monkeypatch: pytest.MonkeyPatch) -> None:
    names = [back_up(place, b"hot %d" % number).name for number in range(4)]
    with monkeypatch.context() as full:
        full.setattr(os, "fsync", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))
        with pytest.raises(TargetError, match=r"No space left.*--now"):
            back_up(place, b"more")
    assert place.list("runs") == {}
    pruned = prune_at_once(place, 1, lambda: DAY_US)
    assert (pruned.removed, pruned.deleted_bytes, pruned.retired_bytes) == (names[:1], 5, 0)
    assert verify(place, Meter()).whole == names[1:]


def test_a_node_notices_that_the_address_leads_it_elsewhere(place: Target, tmp_path: Path) -> None:
    name = publication.begin(place, "ab")
    publication.check_sees_run(place, name)
    with pytest.raises(TargetError, match="All nodes must reach the same place"):
        publication.check_sees_run(Target(f"file://{tmp_path}/its-own"), name)


def test_a_target_belongs_to_one_cluster(place: Target) -> None:
    back_up(place, b"a")
    with pytest.raises(TargetError, match="another cluster"):
        publication.check_owner(place, UUID(int=2))


def test_no_path_leads_out_of_a_target(place: Target) -> None:
    with pytest.raises(StoreDamaged):
        place.delete("objects/../../other")


@pytest.mark.parametrize("name", [b"../other", b"/other"])
def test_no_name_of_a_file_leads_out_of_a_readers_folder(place: Target, name: bytes) -> None:
    backup = back_up(place, name)
    with pytest.raises(StoreDamaged, match="name"):
        place.read(backup.name)


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        (["list", "s3://key:secret@bucket/x"], "with a password"),
        (["list", "s3://key:sec/ret@bucket/x"], "with a password"),
        (["list", "s3:/bucket"], "neither a folder nor one address"),
        (["list", "simplecache::s3://key:secret@bucket/x"], "neither a folder nor one address"),
        (["list", "s3://"], "names no place"),
        (["list", "file://relative"], "three slashes"),
        (["list", "nowhere://x"], "no known kind of address"),
        (["verify", "absent"], "there is no folder"),
        (["verify", "."], "has no backups"),
        (["prune", "file"], "name a folder"),
        (["list"], "TARGET"),
        ([], "name a folder"),
        (["lst", "."], "none of list, verify, prune and keygen"),
        (["--keep", "7d", "list", "."], "--keep"),
        (["./list", "--keep", "7"], "such as 90m"),
        (["./list", "--rate", "50"], "such as 50MB"),
    ],
)
def test_mistakes_are_named(
    words: list[str], cause: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "file").touch()
    done = ouro_here("backup", *words)
    assert done.returncode == 2
    assert cause in " ".join(done.stderr.replace("│", " ").split())
    assert "secret@" not in done.stderr


def test_a_missing_package_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    import fsspec

    monkeypatch.setitem(sys.modules, "s3fs", None)
    monkeypatch.delitem(sys.modules["fsspec.registry"]._registry, "s3", raising=False)
    assert "s3" not in fsspec.registry
    assert "[s3]'`" in ouro_here("backup", "list", "S3://bucket/x").stderr


def test_amounts_as_people_write_them() -> None:
    said = ["90m", " 1H30M ", "1.5 hours", "7 days", "OFF"]
    assert [seconds(one, "--keep") for one in said] == [5400, 5400, 5400, 604_800, 0]
    assert [bytes_a_second(one) for one in ("50MB", "1 MiB/s", "2g", None)] == [
        50_000_000,
        1 << 20,
        2 * 10**9,
        0,
    ]
    for wrong in ("-1d", "1 month", "1h x", "0.1s", "999999y", ""):
        with pytest.raises(typer.BadParameter):
            seconds(wrong, "--keep")


@pytest.mark.parametrize("option", ["--keep", "--every"])
def test_months_are_never_read_as_minutes(option: str) -> None:
    for said in ("6M", " 1.5 M", "1y6m", "1Y 6M", "1M15d"):
        with pytest.raises(typer.BadParameter, match="months or minutes"):
            seconds(said, option)
    assert [seconds(said, option) for said in ("6m", "6MIN", "5M60S")] == [360] * 3


@pytest.mark.parametrize("address", ["s3://bucket//x", "s3:///bucket/x/"])
def test_a_slash_too_many_is_named(address: str) -> None:
    with pytest.raises(TargetError, match=r"write s3://bucket/x$"):
        Target(address)


def test_the_time_left_follows_the_present_stage() -> None:
    pace = Pace()
    pace.text(Progress("hashing", 0, 1 << 30), 0)
    assert pace.text(Progress("uploading", 0, 1 << 30), 100) == "0 B of 1.0 GiB"
    assert (
        pace.text(Progress("uploading", 1 << 28, 1 << 30), 108)
        == "256.0 MiB of 1.0 GiB, 32.0 MiB/s, 24 s left"
    )


def test_a_rate_holds_chunks_back(monkeypatch: pytest.MonkeyPatch) -> None:
    meter, pauses = Meter(100), []
    monkeypatch.setattr(meter, "pause", pauses.append)
    monkeypatch.setattr(transfers, "time", type("Still", (), {"monotonic": lambda: 7.0}))
    assert len(list(meter.paced([bytes(50)] * 3))) == 3
    assert [one for one in pauses if one] == [0.5, 1.0, 1.5]


def test_a_signal_during_the_start_of_the_threads_stops_their_work(monkeypatch) -> None:
    start, began, stopped, ended = threading.Thread.start, threading.Event(), threading.Event(), []

    def interrupted(thread: threading.Thread) -> None:
        start(thread)
        began.wait(60)
        raise KeyboardInterrupt

    monkeypatch.setattr(threading.Thread, "start", interrupted)
    with pytest.raises(KeyboardInterrupt):
        in_parallel(lambda item: (began.set(), stopped.wait(60), ended.append(item)), [1, 2], 2, stopped.set)
    assert ended == [1]


def test_files_travel_together_and_with_low_priority() -> None:
    before, together, found = os.nice(0), threading.Barrier(4), []
    in_parallel(lambda item: found.append((together.wait(60), os.nice(0))), range(4), 4, together.abort)
    assert [nice >= transfers.NICE for _, nice in found] == [True] * 4
    assert os.nice(0) == before
