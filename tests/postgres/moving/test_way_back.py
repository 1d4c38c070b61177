"""If these fail, an operator relies on an old database that doesn't follow, or can't return to it in an outage."""

import subprocess

import pytest
from tests.harness.nodes import free_port
from tests.postgres.moving.moves import Moving, before, sql

from ourodb.base import limits
from ourodb.connectors.moving.stages import Move
from ourodb.testing.process import until

pytestmark = pytest.mark.usefixtures("short_waits")


def without_cluster(move, folder):
    return Moving(move.source, f"postgresql://postgres@127.0.0.1:{free_port()}/gone", folder)


def test_a_stopped_subscription_is_reported_and_the_return_needs_no_cluster(moving, monkeypatch, tmp_path):
    move = moving(
        """CREATE TABLE orders (id serial PRIMARY KEY, falling int GENERATED ALWAYS AS IDENTITY (INCREMENT -2));
        CREATE TRIGGER always BEFORE UPDATE ON orders
            FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
        ALTER TABLE orders ENABLE ALWAYS TRIGGER always;
        CREATE TABLE migrations (id int PRIMARY KEY); CREATE SEQUENCE invoices;
        CREATE TABLE recovered (id int PRIMARY KEY);
        CREATE TABLE outbox (id bigint PRIMARY KEY DEFAULT txid_current())"""
    )
    monkeypatch.setattr(limits, "MOVE_IN_SUBSCRIBER_WAIT_S", 120)
    assert move.run("--switch", "--way-back")["old_database"] == "following"
    sql(
        move.target, "INSERT INTO orders SELECT FROM generate_series(1, 5); INSERT INTO outbox DEFAULT VALUES"
    )
    until(lambda: sql(move.source, "TABLE orders"))
    move.both("CREATE TABLE newer (id int PRIMARY KEY); INSERT INTO migrations VALUES (1)")
    monkeypatch.setattr(limits, "MOVE_IN_SUBSCRIBER_WAIT_S", 1)
    sql(move.target, "DROP TABLE recovered; CREATE TABLE recovered (id int PRIMARY KEY)")
    report = move.run("--switch", "--way-back", code=1)
    assert report["old_database"] in ("stopped", "behind")
    assert "tables: newer, recovered." in " ".join(report["notes"]), report

    alone = without_cluster(move, tmp_path)
    assert "add --accept-loss" in alone.run("--go-back", code=2)
    notes = " ".join(alone.run("--go-back", "--accept-loss", code=1)["notes"])
    assert ("switch: newer." in notes, "setval: invoices." in notes) == (True, True), notes
    [(epoch,)] = sql(move.source, "SELECT id >> 32 FROM outbox")
    assert ("outbox.id" in notes, f"pg_resetwal -e {epoch + 1} " in notes) == (True, True), notes
    assert sql(move.source, "INSERT INTO orders DEFAULT VALUES RETURNING *") == [(6, -11)]
    assert sql(move.source, "SELECT tgenabled FROM pg_trigger") == [("A",)]
    assert move.leftovers() == []
    assert "no way back" in move.run("--go-back", "--overwrite", code=2)


def test_a_move_is_abandoned_without_its_cluster(moving, monkeypatch, tmp_path):
    def abandon_during_the_copy():
        done = subprocess.run(
            without_cluster(move, tmp_path).command("--abandon"), capture_output=True, text=True, check=False
        )
        assert "A follower still reads" in done.stderr, done

    move = moving("CREATE TABLE orders (id int PRIMARY KEY)")
    before(monkeypatch, Move, "align", abandon_during_the_copy)
    move.catch_up()
    until(
        lambda: (
            not sql(
                move.source,
                "SELECT FROM pg_stat_activity WHERE application_name ~ '^ouro' AND datname = current_database()",
            )
        )
    )
    assert without_cluster(move, tmp_path).run("--abandon")["state"] == "abandoned"
    assert move.leftovers() == []
