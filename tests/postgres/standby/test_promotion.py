"""``ouro promote`` on real clusters. If this fails, a switchover loses commits, or two clusters take writes."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import psycopg2
import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness.ring import eventually
from tests.postgres.standby.pairs import (
    TIMEOUT_S,
    archive,
    caught_up,
    follow,
    fresh_ring,
    promote,
    says,
    unpaired,
)
from tests.postgres.tables.sessions import connected, run

from ourodb.backup.targets.target import Target
from ourodb.cli.backup.keys import generate
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow

ORDERS = "CREATE TABLE orders (id bigserial PRIMARY KEY, xid bigint UNIQUE DEFAULT txid_current())"
INSERT = "INSERT INTO orders DEFAULT VALUES RETURNING id, xid"
PATIENT = ("--take-over", "--timeout", str(TIMEOUT_S))


def orders_of(ring: Ring) -> list[tuple[int, int]]:
    with connected(ring.postgres_url()) as connection:
        return run(connection, "SELECT id, xid FROM orders ORDER BY id")


def switch_over(old: Ring, new: Ring, acknowledged: list[tuple[int, int]]) -> None:
    """Promote a standby while a client that nobody has told goes on writing to the primary."""
    before, is_over = len(acknowledged), threading.Event()

    def write() -> None:
        with suppress(psycopg2.Error), connected(old.postgres_url(), autocommit=True) as connection:
            while not is_over.wait(0.02):
                acknowledged.append(run(connection, INSERT)[0])

    with ThreadPoolExecutor(1) as threads:
        writing = threads.submit(write)
        try:
            eventually(lambda: len(acknowledged) > before, "the client writes", TIMEOUT_S)
            report = promote(new, *PATIENT)
        finally:
            is_over.set()
        writing.result()
    assert (report["took_over"], report["is_complete"], report["warnings"]) == (True, True, [])
    assert set(acknowledged) <= set(orders_of(new))
    old.wait_for_postgres()
    with (
        connected(old.postgres_url()) as connection,
        pytest.raises(psycopg2.errors.ReadOnlySqlTransaction),
    ):
        run(connection, INSERT)
    assert orders_of(old) == orders_of(new)


def insert_later_numbers(ring: Ring, known: list[tuple[int, int]]) -> None:
    with connected(ring.postgres_url(), autocommit=True) as connection:
        row = run(connection, INSERT)[0]
    assert (row[0] > max(one[0] for one in known), row[1] > max(one[1] for one in known)) == (True, True)
    known.append(row)


def test_a_switchover_and_the_way_back_lose_nothing(postgres_programs: Path, tmp_path: Path) -> None:
    target, key, acknowledged = str(tmp_path / "target"), str(tmp_path / "key"), list[tuple[int, int]]()
    with unpaired() as (first, second):
        first.psql(ORDERS)
        archive(first, target, "--encrypt-to", generate(key), "--keep", "3d")
        follow(second, target, "--identity", key)
        switch_over(first, second, acknowledged)
        insert_later_numbers(second, acknowledged)
        assert answer(ouro_here("promote", *home(second), *PATIENT, "--json"))["is_repeated"]
        assert "add --force" in ouro_here("promote", *home(first), "--take-over").stderr
        schedule = second.nodes[0].status()["backups"]["schedule"]
        assert (schedule["keep_s"], schedule["is_continuous"]) == (3 * 86_400, True)
        eventually(lambda: len(Target(target).names()) == 2, "the new primary takes a backup", TIMEOUT_S)

        follow(first, target, "--identity", key)
        caught_up(second, first)
        switch_over(second, first, acknowledged)
        insert_later_numbers(first, acknowledged)


@pytest.mark.gate
@pytest.mark.soak
def test_a_lost_primary_is_replaced_and_fenced_when_it_returns(
    postgres_programs: Path, tmp_path: Path
) -> None:
    target = str(tmp_path / "target")
    with unpaired() as (primary, standby), fresh_ring() as other:
        primary.psql(ORDERS, INSERT)
        archive(primary, target)
        follow(other, target)
        follow(standby, target)
        caught_up(primary, standby)
        report = promote(standby)
        assert (report["took_over"], Target(target).list("timelines")) == (False, {})
        standby.psql("CREATE TABLE rehearsal ()")
        primary.psql(INSERT)
        assert "without --take-over" in ouro_here("promote", *home(standby), "--take-over").stderr

        follow(standby, target)
        caught_up(primary, standby)
        known = orders_of(primary)
        primary.nodes[0].kill()
        done = ouro_here("promote", *home(standby), "--take-over", "--timeout", "0")
        assert (done.returncode, "Any later ones are lost" in done.stdout) == (0, True), done.stderr
        standby.wait_for_postgres()
        insert_later_numbers(standby, known)
        standby.psql("ALTER TABLE orders ADD note text")
        caught_up(standby, other)
        assert (orders_of(other), says(other, "SELECT count(note) FROM orders")) == (known, "0")

        primary.nodes[0].start()
        first_answer = eventually(lambda: says(primary, "SELECT pg_is_in_recovery()"), "it serves", TIMEOUT_S)
        assert first_answer == "t"
        eventually(
            lambda: any(".end" in path for path in Target(target).list("timelines")),
            "its log ends",
            TIMEOUT_S,
        )
        insert_later_numbers(standby, known)
        caught_up(standby, other)
        assert orders_of(other) == known

        standby.nodes[0].kill()
        Path(target).rename(tmp_path / "away")
        done = ouro_here("promote", *home(other))
        assert (done.returncode, "With --force" in done.stderr) == (1, True), done.stderr
        assert len(promote(other, "--force")["warnings"]) == 1
        insert_later_numbers(other, known)

        (tmp_path / "away").rename(target)
        assert promote(primary, "--take-over", "--force")["was_fenced"]
        primary.psql(INSERT)
        follow(other, target)
        caught_up(primary, other)
        assert orders_of(other) == orders_of(primary)


@pytest.mark.soak
def test_a_standby_beyond_its_max_lag_catches_up_and_is_promoted(
    postgres_programs: Path, tmp_path: Path
) -> None:
    """Its servers refuse every login, so neither their start nor the replayer may need one."""
    target = str(tmp_path / "target")
    with unpaired() as (primary, standby):
        primary.psql(ORDERS, INSERT)
        archive(primary, target)
        follow(standby, target)
        primary.psql("ALTER SYSTEM SET ourodb.max_lag = '3s'", "SELECT pg_reload_conf()")
        caught_up(primary, standby)
        standby.nodes[0].kill()
        primary.psql("SELECT pg_sleep(4)", INSERT)
        standby.nodes[0].start()
        caught_up(primary, standby)

        known = orders_of(primary)
        primary.nodes[0].kill()
        eventually(lambda: says(standby, "SELECT 1") is None, "it refuses logins", TIMEOUT_S)
        standby.nodes[0].kill()
        standby.nodes[0].start()
        promote(standby, "--take-over", "--timeout", "0")
        assert orders_of(standby) == known
