"""Backups and snapshots of PostgreSQL's data, and the commands that must not reach them."""

from __future__ import annotations

import os
import shlex
import shutil
import time
from datetime import UTC, datetime
from pathlib import Path

import psycopg2
import pytest
from cassandra import InvalidRequest
from tests.backup.commands import answer, home, into, ouro_here, refusal, snapshots_of
from tests.backup.test_encrypted_backups import all_in
from tests.harness.keyspaces import keyspace_cql
from tests.postgres.rings import postgres_ring

from ourodb.backup.targets import retention
from ourodb.backup.targets.target import Target
from ourodb.cli.backup.keys import generate
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.testing.process import until
from ourodb.testing.ring import RingError

NOTES = "SELECT string_agg(body, ' ' ORDER BY id) FROM notes"


@pytest.fixture(scope="module")
def ring(postgres_programs):
    with postgres_ring() as ring:
        ring.session.execute(keyspace_cql("shop", 1))
        ring.session.execute("CREATE TABLE shop.items (id blob PRIMARY KEY)")
        yield ring


@pytest.fixture(scope="module")
def accident(ring, tmp_path_factory):
    """A backup from after a DROP TABLE, and a moment before it. The table has hidden keys."""
    ring.psql(
        "CREATE TABLE notes (id serial UNIQUE, body text); CREATE INDEX ON notes (body); CREATE ROLE clerk",
        "INSERT INTO notes (body) VALUES ('one'), ('two')",
        "SELECT pg_create_logical_replication_slot('reader', 'pgoutput')",
        "CREATE EXTENSION ourodb; SELECT ourodb.split('notes_id_key', 2)",
        "CREATE TABLE events (id int PRIMARY KEY, n int UNIQUE)",
        "SELECT ourodb.spread('events'), ourodb.spread('events_n_key')",
        "INSERT INTO events SELECT n, -n FROM generate_series(1, 50) n",
        "SELECT lo_from_bytea(7, 'scan')",
    )
    time.sleep(0.05)
    before = datetime.now(UTC).isoformat()
    time.sleep(0.05)
    ring.psql("INSERT INTO notes (body) SELECT 'late' FROM generate_series(1, 100)")
    ring.psql("SELECT lo_unlink(7)")
    ring.psql("DELETE FROM notes WHERE id = 1", "DROP TABLE notes; DROP ROLE clerk; CREATE TABLE later ()")
    target = str(tmp_path_factory.mktemp("backups"))
    answer(ouro_here("backup", target, *home(ring), "--json"))
    return target, before


def check_restores(ring, target, before):
    restore = ["restore", target, *home(ring), "--postgres", "--at", before]
    assert "has PostgreSQL's data" in refusal(ouro_here(*restore))
    answer(ouro_here(*restore, "--replace", "--json"))
    ring.wait_for_postgres()
    assert ring.psql("SELECT to_regclass('later'), to_regrole('clerk')") == "|clerk"
    assert ring.psql("SELECT wal_status FROM pg_replication_slots") == "lost"
    until(lambda: ring.psql("SELECT max(first) FROM ourodb.shards") == "2")
    with pytest.raises(RingError, match="its last restore"):
        ring.psql(f"SET ourodb.as_of = '{before}'", NOTES)
    ring.psql("CREATE TABLE fresh AS SELECT 1", "INSERT INTO notes (body) VALUES ('three')")
    assert ring.psql(NOTES) == "one two three"
    assert ring.psql("SELECT encode(lo_get(7), 'escape')") == "scan"
    assert ring.psql("SET enable_seqscan = off", "SELECT id FROM notes WHERE body = 'one'") == "1"
    assert ring.psql("SET enable_seqscan = off", "SELECT max(id), min(n) FROM events") == "50|-50"
    with pytest.raises(RingError, match="are spread"):
        ring.psql("REINDEX TABLE events", "SELECT ourodb.split('events_n_key', 2)")


def test_the_backup_has_a_format_that_older_releases_refuse(accident):
    assert any(each.read_bytes().startswith(b'{"format":2,') for each in Path(accident[0]).rglob("*.json"))


def test_a_restore_ends_the_server_and_brings_back_a_moment(ring, accident, connect):
    cursor = connect(ring.postgres_url()).cursor()
    cursor.execute("BEGIN; INSERT INTO later DEFAULT VALUES")
    check_restores(ring, *accident)
    with pytest.raises(psycopg2.DatabaseError):
        cursor.execute("COMMIT")


def test_an_encrypted_backup_hides_rows_names_and_passwords(ring, tmp_path):
    key, target, value = str(tmp_path / "key"), tmp_path / "target", os.urandom(200)
    ring.psql(
        f"CREATE TABLE patients AS SELECT '\\x{value.hex()}'::bytea AS scan; CREATE ROLE nurse PASSWORD 'long'"
    )
    hashed = ring.psql("SELECT rolpassword FROM pg_authid WHERE rolname = 'nurse'")
    before = datetime.now(UTC).isoformat()
    time.sleep(0.05)
    ring.psql("DROP TABLE patients")
    answer(ouro_here("backup", str(tmp_path / "plain"), *home(ring), "--json"))
    answer(ouro_here("backup", str(target), *home(ring), "--encrypt-to", generate(key), "--json"))
    secrets = [value[50:70], POSTGRES_KEYSPACE.encode(), b"patients", hashed[-30:-10].encode()]
    plain, hidden = all_in(tmp_path / "plain"), all_in(target)
    assert any(one in plain for one in secrets)
    assert not any(one in hidden for one in secrets)
    restore = ["restore", str(target), *home(ring), "--keyspace", POSTGRES_KEYSPACE, "--at", before]
    answer(ouro_here(*restore, "--identity", key, "--replace", "--json"))
    ring.wait_for_postgres()
    assert ring.psql("SELECT encode(scan, 'hex') FROM patients") == value.hex()


def test_a_new_cluster_takes_a_backup(accident):
    with postgres_ring(nodes=3) as new:
        check_restores(new, *accident)


def test_a_new_cluster_replaces_a_lost_one(postgres_programs, tmp_path):
    target, alter = Target(f"file://{tmp_path}"), f'ALTER KEYSPACE "{POSTGRES_KEYSPACE}" WITH'
    five = "{'class': 'NetworkTopologyStrategy', 'datacenter1': 5}"
    with postgres_ring() as old:
        old.session.execute(f"{alter} replication = {five} AND history_seconds = 600")
        old.psql("CREATE TABLE notes AS SELECT 1 id, 'old' body")
        answer(ouro_here("backup", target.address, *home(old), "--every=1h", "--keep=7d", "--json"))
        first = until(target.newest).name

    with postgres_ring() as new:
        (node,), backup = new.nodes, ["backup", target.address, *home(new)]
        restore = ["restore", target.address, *home(new), "--replace"]
        assert "restore from the target" in ouro_here(*backup, "--take-over").stderr
        printed = ouro_here(*restore).stdout
        until(
            lambda: (
                node.status("/overview", {"keyspaces": True})["keyspaces"][0]["replication"]
                == {"datacenter1": "5"}
            )
        )
        assert "another cluster" in ouro_here(*backup).stderr
        storage, schedule = (
            shlex.split(line) for line in printed.splitlines() if line.startswith("    ouro")
        )
        assert storage == ["ouro", "storage", "--history=10m"]
        assert schedule[3:] == ["--every", "1h", "--keep", "7d", "--take-over"]
        assert answer(ouro_here(*storage[1:], *home(new), "--json"))["history_s"] == 600
        new.wait_for_postgres()
        new.psql("INSERT INTO notes VALUES (2, 'new')")
        answer(ouro_here(*schedule[1:], *home(new), "--json"))
        until(lambda: node.status()["backups"]["last"], node.last_words)
        for options, notes in ((["--backup", first], "old"), ([], "old new")):
            assert answer(ouro_here(*restore, *options, "--json"))["next_steps"] == []
            new.wait_for_postgres()
            assert new.psql(NOTES) == notes


def test_a_merge_leaves_the_keyspace_out(ring, accident):
    merge = ["restore", accident[0], *home(ring), "--merge"]
    assert "only whole" in refusal(ouro_here(*merge, "--keyspace", POSTGRES_KEYSPACE))
    assert "--postgres restores PostgreSQL" in refusal(ouro_here(*merge, "--keyspace", "postgres"))
    report = answer(ouro_here(*merge, "--json"))
    assert list(report["keyspaces"]) == ["shop"]
    assert any(POSTGRES_KEYSPACE in warning for warning in report["warnings"])


def test_feed_joins_export_and_import_do_not_reach_the_keyspace(ring, tmp_path):
    node, rows = ring.nodes[0], f'"{POSTGRES_KEYSPACE}".rows'
    assert POSTGRES_KEYSPACE not in ring.session.cluster.metadata.keyspaces
    for query in (f"table=%22{POSTGRES_KEYSPACE}%22.rows", f"keyspace={POSTGRES_KEYSPACE}"):
        with pytest.raises(RingError, match="is closed"):
            node.status(f"/changes?{query}")
    with pytest.raises(InvalidRequest, match=POSTGRES_KEYSPACE):
        ring.session.execute(f"SELECT r.value FROM {rows} r LEFT JOIN shop.items i ON i.id = r.key")
    (tmp_path / "in.csv").write_text("key,value\n0x01,0x01\n")
    hosts = f"--hosts={node.address}:{node.port}"
    assert POSTGRES_KEYSPACE in ouro_here("export", rows, str(tmp_path / "out.csv"), hosts).stderr
    assert not (tmp_path / "out.csv").exists()
    assert ouro_here("import", str(tmp_path / "in.csv"), "--into", rows, "--yes", hosts).returncode == 2


def test_a_snapshot_comes_back_as_a_node_and_not_as_rows(ring, tmp_path):
    node = ring.nodes[0]
    ring.psql("CREATE TABLE kept AS SELECT 7")
    (snapshot,) = snapshots_of(ring, "monday", tmp_path)
    ring.psql("DROP TABLE kept")
    assert "only whole" in refusal(
        ouro_here("restore", snapshot, *into(ring), "--keyspace", POSTGRES_KEYSPACE)
    )
    node.stop()
    shutil.rmtree(node.data)
    answer(ouro_here("restore", snapshot, "--data", str(node.data), "--json"))
    ring.make_whole()
    assert ring.psql("TABLE kept") == "7"


def test_a_restore_of_one_table_names_the_way(ring, accident):
    for table in ("notes", "shop.notes", "postgres.public.notes"):
        said = refusal(ouro_here("restore", accident[0], *home(ring), "--table", table))
        assert "into a second cluster" in said


def test_a_prune_keeps_the_last_backup_of_a_dropped_table(postgres_programs, tmp_path, monkeypatch):
    """A restore ends the history, so that the later backups lack what was dropped before it."""
    monkeypatch.setattr(retention, "BACKUPS_KEPT_MIN", 1)
    key = str(tmp_path / "key")
    plain, encrypted = str(tmp_path / "plain"), f"file://{tmp_path}/encrypted"
    options = {plain: [], encrypted: ["--encrypt-to", generate(key)]}

    def back_up():
        for target, more in options.items():
            answer(ouro_here("backup", target, *home(ring), *more, "--json"))

    with postgres_ring() as ring:
        ring.psql(
            "CREATE SCHEMA old; CREATE TABLE old.invoices (id int PRIMARY KEY); CREATE TABLE again ()",
            "CREATE TABLE stays (id int UNIQUE)",
            "CREATE DATABASE shop",
            "\\c shop",
            "CREATE TABLE orders ()",
        )
        back_up()
        ring.psql(
            "CREATE TABLE brief ()",
            "DROP SCHEMA old CASCADE; DROP TABLE brief, again; CREATE TABLE again ()",
            "DROP DATABASE shop",
        )
        back_up()
        answer(ouro_here("restore", plain, *home(ring), "--replace", "--json"))
        ring.wait_for_postgres()
        ring.psql("TRUNCATE stays; ALTER TABLE stays RENAME TO renamed")
        back_up()
    dropped = [
        "postgres.old.invoices",
        "postgres.public.again",
        "postgres.public.brief",
        "shop.public.orders",
    ]
    for target, named in ((Target(plain), dropped), (Target(encrypted), [])):
        first, second, _ = target.names()
        pruned = retention.prune(target, 1, lambda: 2**62)
        assert (pruned.removed, pruned.last_copies) == ([first], {second: named})
