"""Backups and a follower go on after a ring of release 3 is upgraded, from the target and the position that it left."""

from __future__ import annotations

import pytest
from tests.backup.commands import answer, ouro_here
from tests.harness.released import RELEASE_3, sources
from tests.harness.ring import SECRET, SIMPLE_3, connect_to
from tests.node.migrations.purses import rows, stop_and_upgrade
from tests.node.migrations.release_3.make import KEYSPACES, follow, in_each, ouro
from tests.node.migrations.release_3.test_written import followed

pytestmark = pytest.mark.slow


def test_backups_and_followers_go_on(make_ring, tmp_path, monkeypatch):
    monkeypatch.setenv("OURO_SECRET", SECRET)
    released = {"PYTHONPATH": str(sources(tmp_path / "released", RELEASE_3))}
    ring = make_ring(environment=lambda number: released).start()

    def through(node, *statements):
        session = connect_to(node)
        with session.cluster:
            return [rows(session, statement) for statement in statements]

    def change_follow_and_back_up(node, step):
        insert = f"INSERT INTO {{}}.items (id, color) VALUES ({step}, 'red')"
        through(node, *in_each([insert, f"DELETE FROM {{}}.items WHERE id = {step - 1}"]))
        follow(node, tmp_path)
        assert followed(tmp_path) == {(name, step): "red" for name in KEYSPACES}
        ouro(node, "backup", tmp_path / "target")

    def check_restore(node, step):
        names = [word for name in KEYSPACES for word in ("--keyspace", f"{name}={name}{step}")]
        ouro(node, "restore", tmp_path / "target", *names)
        assert through(node, *in_each([f"SELECT id FROM {{}}{step}.items"])) == [[(step,)]] * 2
        through(node, *in_each([f"DROP KEYSPACE {{}}{step}"]))

    first, second, third = ring.nodes
    through(
        first,
        f"CREATE KEYSPACE shop WITH replication = {{{SIMPLE_3}}}",
        f"CREATE KEYSPACE bank WITH replication = {{{SIMPLE_3}}} AND consistency = 'global'",
        *in_each(["CREATE TABLE {}.items (id int PRIMARY KEY, color text) WITH cdc = true"]),
    )
    change_follow_and_back_up(first, 1)
    stop_and_upgrade(ring)
    check_restore(second, 1)
    change_follow_and_back_up(third, 2)
    check_restore(first, 2)
    assert answer(ouro_here("backup", "verify", str(tmp_path / "target"), "--json"))["whole"]
