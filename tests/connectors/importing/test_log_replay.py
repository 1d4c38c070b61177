"""Following and switching, from a real PostgreSQL into a real node. If these fail, a move loses or changes rows."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from tests.connectors.importing.imports import Import, Lines, new_name
from tests.harness.nodes import NodeProcess
from tests.harness.postgres import Postgres
from tests.harness.ring import eventually

from ourodb.cli.import_progress import print_outcome
from ourodb.connectors.importing import switchover
from ourodb.connectors.importing.plan import Column, Plan, Table
from ourodb.connectors.problems import ImportProblem

pytestmark = pytest.mark.slow

ORDERS = Table(
    "orders",
    "orders",
    ("id",),
    ("customer",),
    (Column("id", "int", "id"), Column("customer", "int", "customer"), Column("total", "int", "total")),
    ("id",),
)
"""Its key has more columns than the source's, and its ``total`` holds only whole numbers."""


class Shop(Import):
    def __init__(
        self, folder: Path, node: NodeProcess, server: Postgres, consistency: str = "global"
    ) -> None:
        self.server = server
        self.lines = Lines()
        self.database = server.new_database(
            """CREATE TABLE orders (id serial PRIMARY KEY, customer int NOT NULL, total numeric);
            ALTER TABLE orders REPLICA IDENTITY FULL;
            INSERT INTO orders (customer, total) SELECT n % 3, n FROM generate_series(1, 9) n"""
        )
        super().__init__(folder, [node], Plan(server.url(self.database), new_name(), (ORDERS,), consistency))

    def sql(self, statements: str) -> list[tuple[Any, ...]]:
        return self.server.run(self.database, statements)

    def is_equal(self, where: str = "true") -> bool:
        found = self.cql("SELECT JSON id, customer, total FROM ks.orders")
        wanted = self.sql(f"SELECT id, customer, total FROM orders WHERE {where} ORDER BY id")
        return sorted(tuple(row.values()) for row in found) == wanted

    def has_said(self, words: str) -> bool:
        return any(words in line for line in self.lines.said)

    def switch(self) -> int:
        """Returns how many rows the switch had to mend."""
        outcome = self.run("switch")
        assert outcome.is_whole
        assert self.is_equal()
        assert self.sql("SELECT FROM pg_replication_slots WHERE database = current_database()") == []
        assert self.sql("SELECT FROM pg_publication") == []
        return outcome.tables[0].mended


@pytest.mark.parametrize("consistency", ["global", pytest.param("eventual", marks=pytest.mark.slow)])
def test_the_log_alone_brings_all_changes(
    tmp_path: Path, node: NodeProcess, each_postgres: Postgres, consistency: str
) -> None:
    shop = Shop(tmp_path, node, each_postgres, consistency)
    with shop.following() as run:
        shop.sql(
            "TRUNCATE orders; INSERT INTO orders (customer, total) SELECT 1, n FROM generate_series(1, 500) n"
        )
        shop.sql(
            "UPDATE orders SET customer = 2 WHERE id < 20; UPDATE orders SET id = -id, total = NULL WHERE id > 499"
        )
        shop.sql("DELETE FROM orders WHERE id < 15 AND id > 0; INSERT INTO orders VALUES (10, 2, 7)")
        assert shop.switch() == 0
        assert run.result().is_whole
    shop.cql("UPDATE ks.orders SET total = 8 WHERE customer = 2 AND id = 10")
    assert shop.cql("SELECT JSON total FROM ks.orders WHERE customer = 2 AND id = 10") == [{"total": 8}]
    with pytest.raises(ImportProblem, match="has been switched"):
        shop.run("follow")


def test_a_source_that_crashes_or_restarts_loses_nothing(
    tmp_path: Path, node: NodeProcess, postgres: Postgres
) -> None:
    shop = Shop(tmp_path, node, postgres)
    with shop.following():
        for end in (postgres.kill, postgres.stop):
            shop.lines.said.clear()
            shop.sql("UPDATE orders SET customer = customer + 1")
            end()
            try:
                eventually(lambda: shop.has_said("is away"), "the source is missed")
            finally:
                postgres.start()
            shop.sql("UPDATE orders SET total = total + 1")
            eventually(lambda: shop.has_said("is back") and shop.is_equal(), "the changes")
        assert shop.switch() == 0


def test_a_changed_schema_and_a_lost_log_are_mended(
    tmp_path: Path, node: NodeProcess, each_postgres: Postgres
) -> None:
    shop = Shop(tmp_path, node, each_postgres)
    with shop.following() as run:
        shop.sql("ALTER TABLE orders ADD note text; DELETE FROM orders WHERE id = 1")
        with pytest.raises(ImportProblem, match=r"has a new column note.*shop.toml.*same command"):
            run.result(30)
    with shop.following():
        assert shop.is_equal()
    slot = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
    eventually(lambda: shop.sql(f"{slot} WHERE database = current_database() AND NOT active"), "no slot")
    shop.sql("DELETE FROM orders WHERE id = 2")
    with shop.following():
        eventually(shop.is_equal, "the comparison")
        assert shop.has_said("no replication slot")
        assert shop.switch() == 0


def test_a_rejected_update_leaves_no_old_values(
    tmp_path: Path, node: NodeProcess, postgres: Postgres
) -> None:
    shop = Shop(tmp_path, node, postgres)
    with shop.following():
        shop.sql("UPDATE orders SET total = 0.5 WHERE id = 4")
        eventually(lambda: shop.is_equal("id <> 4"), "the rejection")
        outcome = shop.run("switch", shop.lines)
    assert (print_outcome(outcome, as_json=True), outcome.is_switched) == (1, False)
    assert "--accept-loss" in outcome.notes[-1]
    assert [one["where"] for one in shop.rejected()] == ["id = 4"]
    assert shop.has_said("that log grows")

    shop.sql("UPDATE orders SET total = 77 WHERE id = 5")
    outcome = shop.run("switch", accepts_loss=True)
    assert (print_outcome(outcome, as_json=True), outcome.rejected, outcome.tables[0].mended) == (0, 1, 0)
    assert shop.is_equal("id <> 4")
    assert shop.sql("SELECT FROM pg_replication_slots WHERE database = current_database()") == []
    assert outcome.next_values == shop.run("switch").next_values == {"orders.id": 10}


def test_the_edit_that_a_rejection_names_leads_to_the_switch(
    tmp_path: Path, node: NodeProcess, postgres: Postgres
) -> None:
    shop = Shop(tmp_path, node, postgres)
    with shop.following():
        shop.sql("UPDATE orders SET total = 0.5 WHERE id = 4")
        assert not shop.run("switch").is_switched
    columns = (*ORDERS.columns[:2], Column("total", "decimal", "total"))
    shop.plan = replace(shop.plan, tables=(replace(ORDERS, columns=columns),))
    shop.cql("DROP TABLE ks.orders")
    shop.sql("DELETE FROM orders WHERE id = 1")
    shop.switch()


def test_a_move_that_fails_or_is_given_up_leaves_nothing_in_the_source(
    tmp_path: Path, node: NodeProcess, postgres: Postgres
) -> None:
    shop = Shop(tmp_path, node, postgres)
    slots = "FROM pg_replication_slots WHERE database = current_database()"
    shop.sql(
        """SELECT pg_create_physical_replication_slot('filling_' || n) FROM generate_series(1,
        current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots)) n"""
    )
    try:
        with pytest.raises(ImportProblem, match="replication slots are in use"):
            shop.run("follow")
    finally:
        shop.sql(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name ~ '^filling_'"
        )
    assert shop.sql("SELECT FROM pg_publication") == []

    def interrupt(text: str, done: int) -> None:
        if text.startswith("copying"):
            raise KeyboardInterrupt

    lines = Lines(interrupt)
    with pytest.raises(KeyboardInterrupt):
        shop.run("follow", lines)
    shop.sql(lines.said[-1].splitlines()[-1])
    assert shop.sql(f"SELECT {slots} UNION ALL SELECT FROM pg_publication") == []


def test_the_switch_refuses_writers_and_mends_a_late_write(
    tmp_path: Path, node: NodeProcess, postgres: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop = Shop(tmp_path, node, postgres)
    with shop.following(), pytest.raises(ImportProblem, match="is importing"):
        shop.run("follow")
    compare: Callable[..., Any] = switchover.compare

    def compare_and_write(*arguments: Any) -> Any:
        found = compare(*arguments)
        shop.sql("UPDATE orders SET total = 0 WHERE id = 1")
        return found

    with monkeypatch.context() as patch:
        patch.setattr(switchover, "compare", compare_and_write)
        with pytest.raises(ImportProblem, match="still being written"):
            shop.run("switch")
    shop.cql("UPDATE ks.orders SET total = 99 WHERE customer = 2 AND id = 2")
    assert shop.switch() == 1


def test_the_switch_notices_new_tables_and_a_writer_of_an_unlogged_one(
    tmp_path: Path, node: NodeProcess, postgres: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop = Shop(tmp_path, node, postgres)
    shop.sql("ALTER TABLE orders SET UNLOGGED; CREATE TABLE visits (day int) PARTITION BY LIST (day)")
    with shop.following():
        shop.sql(
            """CREATE TABLE monday PARTITION OF visits FOR VALUES IN (1); CREATE VIEW few AS SELECT 1;
            CREATE SCHEMA later; CREATE TABLE later.june () INHERITS (orders)"""
        )
        assert shop.run("switch").newer_than_plan == ["later.june"]
    compare: Callable[..., Any] = switchover.compare

    def compare_and_write(*arguments: Any) -> Any:
        found = compare(*arguments)
        shop.sql("DELETE FROM orders WHERE id = 1")
        return found

    monkeypatch.setattr(switchover, "compare", compare_and_write)
    with pytest.raises(ImportProblem, match="orders changed during the comparison"):
        shop.run("switch", accepts_loss=True)
