"""``ouro backup`` and ``ouro restore`` on real nodes. If this fails, a backup doesn't bring the rows back."""

from __future__ import annotations

import shutil
import threading
import time
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest
from tests.backup.commands import answer, back_up, home, ouro_here, refusal
from tests.backup.conftest import Source
from tests.backup.everything import OLD_WRITES, assert_same, definition, run, view

from ourodb.backup.targets.target import Target
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow

RING = "replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
LEADERS = f"{RING} AND consistency = 'global'"
ROWS = [(number, f"old {number}") for number in range(20)]


@pytest.fixture(scope="module")
def saved(source: Source, tmp_path_factory: pytest.TempPathFactory) -> str:
    """A target with one backup of keyspace ``shop``, from a cluster of one node."""
    folder = tmp_path_factory.mktemp("target")
    back_up(source.ring, folder, "shop")
    return str(folder)


def restore(ring: Ring, folder: Path | str, *options: str) -> dict[str, Any]:
    return answer(ouro_here("restore", str(folder), *home(ring), *options, "--json"))


def orders(ring: Ring, keyspace: str, kind: str) -> None:
    """Make a keyspace with a table ``orders`` of ROWS."""
    run(ring.session, f"CREATE KEYSPACE {keyspace} WITH {kind}")
    run(ring.session, f"CREATE TABLE {keyspace}.orders (k int PRIMARY KEY, v text)")
    for row in ROWS:
        run(ring.session, f"INSERT INTO {keyspace}.orders (k, v) VALUES (%s, %s)", *row)


def rows(ring: Ring, table: str) -> list[tuple[Any, ...]]:
    return sorted(map(tuple, run(ring.session, f"SELECT * FROM {table}")))


def tables(ring: Ring, keyspace: str) -> list[str]:
    query = "SELECT table_name FROM system_schema.tables WHERE keyspace_name = %s"
    return sorted(name for (name,) in ring.session.execute(query, [keyspace]))


def now() -> datetime:
    """A moment after all that has happened, and before all that will."""
    time.sleep(0.02)
    moment = datetime.now(UTC)
    time.sleep(0.02)
    return moment


def test_everything_comes_back_in_a_larger_ring(source: Source, saved: str, target: Ring, name: str) -> None:
    """Broken, some kind of cell, deletion, index or function is lost between rings of two sizes."""
    report = restore(target, saved, "--keyspace", f"shop={name}", "--replication", "2")
    assert report["keyspaces"][name]["created"]
    session = target.session
    assert definition(session, name) == source.definition
    session.set_keyspace(name)
    for statement in OLD_WRITES:
        run(session, statement)
    assert_same(source.view, view(session, name))


def test_everything_with_leaders(source: Source, saved: str, target: Ring, name: str, tmp_path: Path) -> None:
    """Broken, ``--as`` loses cells of a backup, or a keyspace with leaders does in its own ring or a smaller one."""
    run(target.session, f"CREATE KEYSPACE {name} WITH {LEADERS}")
    restore(target, saved, "--as", name)
    before = view(target.session, name)
    assert_same(source.view, before)
    back_up(target, f"file://{tmp_path}", name)
    run(target.session, f"DROP KEYSPACE {name}")
    restore(target, f"file://{tmp_path}")
    assert_same(before, view(target.session, name))
    restore(source.ring, tmp_path, "--replication", "1")
    assert_same(before, view(source.ring.session, name))
    run(source.ring.session, f"DROP KEYSPACE {name}")


@pytest.mark.parametrize("kind", [RING, LEADERS], ids=["ring", "leaders"])
def test_a_dropped_table_is_back_with_one_command(target: Ring, name: str, kind: str, tmp_path: Path) -> None:
    """Broken, a newer backup hides the table, or its restore takes newer rows from the other tables."""
    session = target.session
    orders(target, name, kind)
    run(session, f"CREATE TABLE {name}.other (k int PRIMARY KEY)")
    first = back_up(target, tmp_path, name)
    run(session, f"INSERT INTO {name}.orders (k, v) VALUES (99, 'between the backups')")
    run(session, f"DROP TABLE {name}.orders")
    second = back_up(target, tmp_path, name)
    run(session, f"INSERT INTO {name}.other (k) VALUES (1)")
    command = ("restore", str(tmp_path), *home(target), "--table", f"{name}.Orders")
    done = ouro_here(*command)
    assert done.returncode == 0, done.stderr
    if kind == LEADERS:
        assert f"from backup {second['name']} (the last moment that a backup has of it)" in done.stdout
        assert rows(target, f"{name}.orders") == [*ROWS, (99, "between the backups")]
    else:
        assert f"from backup {first['name']} (the last backup that has it)" in done.stdout
        assert rows(target, f"{name}.orders") == ROWS
    assert rows(target, f"{name}.other") == [(1,)]
    refused = refusal(ouro_here(*command))
    assert all(
        way in refused for way in (f"has a table {name}.orders", "--replace", f"--table {name}.orders=NEW")
    )


@pytest.mark.smoke
def test_a_table_beside_itself(source: Source, saved: str) -> None:
    """Broken, its indexes and views collide with those of the original, or find nothing."""
    ring, session = source.ring, source.ring.session
    restore(ring, saved, "--keyspace", "shop=beside", "--table", "plain", "--table", "kinds")
    report = restore(ring, saved, "--table", "plain=beside.old", "--table", "shop.kinds=beside.kinds_2")
    assert report["keyspaces"]["beside"]["tables"] == {"old": {"from": "plain"}, "kinds_2": {"from": "kinds"}}
    assert rows(ring, "beside.old") == rows(ring, "beside.plain") == rows(ring, "shop.plain")
    assert list(run(session, "SELECT k FROM beside.old_by_v WHERE v = 'value 7'")) == [(7,)]
    assert list(run(session, "SELECT c FROM beside.kinds_2 WHERE w = 'two'")) == [(2,)]
    run(session, "DROP INDEX beside.kinds_2_by_w")
    run(session, "DROP KEYSPACE beside")


@pytest.mark.parametrize(
    "kind", [pytest.param(RING, marks=pytest.mark.slow), LEADERS], ids=["ring", "leaders"]
)
def test_a_replaced_table_shows_its_old_rows_until_the_end(
    target: Ring, name: str, kind: str, tmp_path: Path
) -> None:
    """Broken, clients see a part of the restored rows, or the deletion that was to be undone still hides them."""
    session = target.session
    orders(target, name, kind)
    back_up(target, tmp_path, name)
    run(session, f"DELETE FROM {name}.orders WHERE k IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9)")
    run(session, f"CREATE TABLE {name}.newer (k int PRIMARY KEY)")
    seen: list[Any] = []
    ended = threading.Event()

    def read() -> None:
        while not ended.wait(0.03):
            try:
                seen.append(rows(target, f"{name}.orders"))
            except Exception as error:
                seen.append(error)

    reader = threading.Thread(target=read)
    reader.start()
    try:
        done = ouro_here("restore", str(tmp_path), *home(target), "--keyspace", name, "--replace")
    finally:
        ended.set()
        reader.join()
    assert done.returncode == 0, done.stderr
    assert f"replaces {name}.orders" in done.stdout
    assert f"drops {name}.newer" in done.stdout
    old = seen.count(ROWS[10:])
    assert old
    assert seen == [ROWS[10:]] * old + [ROWS] * (len(seen) - old)
    assert rows(target, f"{name}.orders") == ROWS
    assert tables(target, name) == ["orders"]
    run(session, f"UPDATE {name}.orders SET v = 'new' WHERE k = 0")
    assert rows(target, f"{name}.orders")[0] == (0, "new")


def test_moments_across_changes_of_the_schema(target: Ring, name: str, tmp_path: Path) -> None:
    """Broken, ``--at`` gives the rows or the columns of another moment."""
    session, ring_name = target.session, f"{name}_ring"
    orders(target, name, LEADERS)
    orders(target, ring_name, RING)
    first = back_up(target, tmp_path, name, ring_name)
    run(session, f"TRUNCATE {ring_name}.orders")
    moments = []
    for statements in (
        ["UPDATE {} SET v = 'changed' WHERE k = 1", "DELETE FROM {} WHERE k = 2"],
        ["ALTER TABLE {} ADD w int", "UPDATE {} SET w = 7 WHERE k = 3", "ALTER TABLE {} DROP v"],
        ["TRUNCATE {}", "INSERT INTO {} (k, w) VALUES (50, 50)"],
    ):
        for statement in statements:
            run(session, statement.format(f"{name}.orders"))
        moments.append((now(), rows(target, f"{name}.orders")))
    run(session, f"DROP TABLE {name}.orders")
    dropped = now()
    second = back_up(target, tmp_path, name, ring_name)
    spellings = (
        f"{moments[0][0]:%Y-%m-%d %H:%M:%S.%f}",
        moments[1][0].astimezone(timezone(timedelta(hours=5, minutes=30))).isoformat(),
        f"{moments[2][0]:%Y-%m-%dT%H:%M:%S.%f}Z",
    )
    for number, (at, (moment, expected)) in enumerate(zip(spellings, moments, strict=True)):
        report = restore(target, tmp_path, "--table", f"{name}.orders=then_{number}", "--at", at)
        assert report["keyspaces"][name]["at"] == f"{moment:%Y-%m-%d %H:%M:%S.%f} UTC"
        assert rows(target, f"{name}.then_{number}") == expected
    command = ("restore", str(tmp_path), *home(target))
    assert "has no table" in refusal(ouro_here(*command, "--table", f"{name}.orders", "--at", str(dropped)))
    assert "nearest moment" in refusal(ouro_here(*command, "--keyspace", name, "--at", "2001-01-01"))
    both = restore(target, tmp_path, "--at", spellings[0], "--replace")["keyspaces"]
    assert (both[ring_name]["backup"], both[name]["backup"]) == (first["name"], second["name"])
    assert (rows(target, f"{ring_name}.orders"), rows(target, f"{name}.orders")) == (ROWS, moments[0][1])


def test_rows_are_merged_into_a_table_in_use(target: Ring, name: str, tmp_path: Path) -> None:
    """Broken, ``--merge`` undoes newer writes, or reads another backup than the one that is named."""
    orders(target, name, RING)
    back_up(target, tmp_path, name)
    run(target.session, f"TRUNCATE {name}.orders")
    run(target.session, f"INSERT INTO {name}.orders (k, v) VALUES (0, 'new')")
    back_up(target, tmp_path, name)
    restore(target, tmp_path, "--merge", "--backup", "1")
    assert rows(target, f"{name}.orders") == [(0, "new"), *ROWS[1:]]


@pytest.mark.parametrize("scheme", ["", pytest.param("file://", marks=pytest.mark.slow)])
def test_a_flipped_bit_is_refused(saved: str, target: Ring, name: str, scheme: str, tmp_path: Path) -> None:
    """Broken, damage in a backup becomes damage in the database, or blocks the next restore."""
    copy = Path(shutil.copytree(saved, tmp_path / "copy"))
    (backup,) = Target(str(copy)).backups()
    largest = copy / max(backup.objects.values(), key=lambda file: file.size).object
    content = bytearray(largest.read_bytes())
    content[len(content) // 2] ^= 1
    largest.write_bytes(content)
    options = ("--keyspace", f"shop={name}", "--json")
    done = ouro_here("restore", f"{scheme}{copy}", *home(target), *options)
    assert done.returncode == 2
    assert f"{largest} is damaged" in done.stderr.splitlines()[-1]
    assert tables(target, name) == []
    assert "no restore" in refusal(ouro_here("restore", "--cancel", *home(target)))


@pytest.mark.parametrize(
    ("options", "why"),
    [
        (["--keyspace", "nothing"], "has no keyspace nothing; it has shop"),
        (["--table", "shop.plain_by_v"], "a view comes with its table"),
        (["--table", "plain=a b"], "alphanumeric"),
        (["--table", "plain=x", "--table", "wide=x"], "both be called shop.x"),
        (["--backup", "7"], "has no backup 7; its newest is 000001-"),
        (["--at", "yesterday"], "is no moment; write it as"),
        (["--at", "2001-01-01 10:00"], "as of 2001-01-01 10:00:00.000000 UTC"),
        (["--merge", "--replace"], "don't go with --replace"),
        (["--resume-at", "shop.plain:1"], "goes on by itself"),
        (["--keyspace", "shop=x", "--replication", "{'class': 'NoSuchStrategy'}"], "NoSuchStrategy"),
        ([], "--replace"),
    ],
)
def test_what_does_not_fit(source: Source, saved: str, options: list[str], why: str) -> None:
    assert why in refusal(ouro_here("restore", saved, *home(source.ring), *options))


def test_what_is_no_backup(source: Source, saved: str, tmp_path: Path) -> None:
    """Broken, an option is ignored, or an older backup is restored in the place of a damaged one."""
    where = home(source.ring)
    assert "is a snapshot" in refusal(ouro_here("restore", source.snapshot, *where, "--replace"))
    assert "has no complete backup" in refusal(ouro_here("restore", str(tmp_path), *where, "--backup", "1"))
    shutil.copytree(f"{saved}/backups", tmp_path / "backups")
    (tmp_path / "backups" / "000002-ab.json").write_text("{")
    assert "is damaged" in refusal(ouro_here("restore", str(tmp_path), *where))
