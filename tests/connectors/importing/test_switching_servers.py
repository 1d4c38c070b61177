"""Whole moves from servers into a real node. If these fail, a source is blocked, or a switch misjudges its writers."""

import gc
from contextlib import closing

import pytest
from tests.connectors.importing.imports import Import, Lines, after_the_comparison, new_name
from tests.connectors.importing.test_postgresql_in_use import ATTACH, DROP_KEY, PARTED, PLAIN, UPDATE
from tests.harness.postgres import Postgres

from ourodb.base import limits
from ourodb.connectors import addresses
from ourodb.connectors.importing import planner
from ourodb.connectors.problems import ImportProblem

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(limits, "IMPORT_COMMIT_WAIT_S", 0)
    monkeypatch.setattr(limits, "IMPORT_SETTLE_MS", 0)


class Move(Import):
    """Of the table t, by the plan that is proposed for it."""

    def __init__(self, folder, node, address, password=""):
        wishes = planner.Wishes(folder / "shop.toml", new_name(), ["t"], {})
        super().__init__(folder, [node], planner.make(addresses.parse(address, password), wishes, None).plan)

    def follow_briefly(self, **options):
        def end(text, _):
            if text.startswith("Following"):
                (self.path.with_suffix(".import") / "end").touch()

        self.run("follow", Lines(end), **options)

    def ids(self):
        return sorted(row["id"] for row in self.cql("SELECT JSON id FROM ks.t"))


@pytest.mark.parametrize(
    ("schema", "before", "during", "ids"),
    [
        (PARTED, "SELECT", ATTACH, [1, 2]),
        (PARTED + ATTACH, "SELECT", "DROP TABLE q", [1]),
        (
            PARTED,
            "CREATE UNLOGGED TABLE r PARTITION OF t FOR VALUES IN (3)",
            "INSERT INTO t VALUES (3)",
            [1, 3],
        ),
    ],
    ids=["attached", "dropped", "unlogged"],
)
def test_rows_that_partitions_bring_past_the_log_stop_the_switch(
    tmp_path, node, postgres, monkeypatch, schema, before, during, ids
):
    name = postgres.new_database(schema)
    move = Move(tmp_path, node, postgres.url(name))
    move.follow_briefly()
    postgres.run(name, before)
    after_the_comparison(monkeypatch, lambda: postgres.run(name, during))
    with pytest.raises(ImportProblem, match="still being written"):
        move.run("switch")
    assert move.run("switch").is_switched
    assert move.ids() == ids


def test_an_open_attachment_stops_the_switch(tmp_path, node, postgres):
    name = postgres.new_database(f"{PARTED} ALTER TABLE q ADD PRIMARY KEY (id)")
    move = Move(tmp_path, node, postgres.url(name))
    with closing(postgres.connect(name)) as loader:
        loader.cursor().execute(f"BEGIN; {ATTACH}")
        with pytest.raises(ImportProblem, match="can still commit"):
            move.run("switch")


@pytest.mark.parametrize("mode", ["EXCLUSIVE", "SHARE ROW EXCLUSIVE"])
def test_a_lock_that_keeps_writers_out_is_no_writer(tmp_path, node, postgres, mode):
    name = postgres.new_database(PLAIN)
    move = Move(tmp_path, node, postgres.url(name))
    move.follow_briefly()
    with closing(postgres.connect(name)) as operator:
        operator.cursor().execute(f"BEGIN; LOCK t IN {mode} MODE; {UPDATE}")
        with pytest.raises(ImportProblem, match="can still commit"):
            move.run("switch")
        operator.cursor().execute(f"ROLLBACK; BEGIN; LOCK t IN {mode} MODE")
        assert move.run("switch").is_switched


@pytest.mark.parametrize("is_elsewhere", [False, True])
def test_a_new_log_that_has_to_wait_does_not_hold_the_switch_up(tmp_path, node, postgres, is_elsewhere):
    name = postgres.new_database(PLAIN)
    move = Move(tmp_path, node, postgres.url(name))
    move.follow_briefly()
    (tmp_path / "shop.import/postgresql.json").unlink()
    postgres.run(name, "INSERT INTO t VALUES (2, 2)")
    with closing(postgres.connect("postgres" if is_elsewhere else name)) as other:
        held = "SELECT txid_current()" if is_elsewhere else "LOCK t IN EXCLUSIVE MODE"
        other.cursor().execute(f"SET idle_in_transaction_session_timeout = '120s'; BEGIN; {held}")
        assert move.run("switch").is_switched
        other.cursor().execute("COMMIT")
    assert move.ids() == [1, 2]
    assert not postgres.run(
        name,
        f"SELECT FROM pg_publication UNION ALL SELECT FROM pg_replication_slots WHERE database = '{name}'",
    )


def test_a_run_that_refuses_its_plan_still_frees_the_sources_writes(tmp_path, node, postgres):
    name = postgres.new_database(PLAIN)
    postgres.run(
        name,
        f"""CREATE ROLE {name} LOGIN REPLICATION PASSWORD 'pw'; ALTER TABLE t OWNER TO {name};
        GRANT CREATE ON DATABASE {name} TO {name}""",
    )
    move = Move(tmp_path, node, postgres.url(name, name), "pw")
    move.follow_briefly(password="pw")
    gc.collect()  # It ends the thread that guards the publication.
    planner.checked(move.path, "pw")
    [(slot,)] = postgres.run(name, "SELECT pubname FROM pg_publication WHERE pubupdate")
    postgres.run(name, DROP_KEY)
    with pytest.raises(ImportProblem, match="source_key"):
        planner.checked(move.path, "pw")
    assert postgres.run(name, UPDATE)
    postgres.run(name, f"SELECT pg_drop_replication_slot('{slot}')")


def test_a_switch_from_a_standby_says_that_it_cannot_see_the_primary(tmp_path, node):
    with Postgres() as server:
        name = server.new_database(PLAIN)
        server.stop()
        (server.folder / "data/standby.signal").touch()
        move = Move(tmp_path, node, server.start().url(name))
        with pytest.raises(ImportProblem, match=r"is a standby.*--accept-loss"):
            move.run("switch")
        outcome = move.run("switch", accepts_loss=True)
    assert outcome.is_switched
    assert "is a standby" in outcome.notes[0]


@pytest.mark.parametrize(
    "schema",
    [
        """CREATE TABLE p (id INT PRIMARY KEY); INSERT INTO p VALUES (1), (2);
        CREATE TABLE t (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES p (id) ON DELETE CASCADE) SELECT id FROM p""",
        """CREATE TABLE p (id INT PRIMARY KEY) ENGINE = MyISAM; INSERT INTO p VALUES (1), (2);
        CREATE TABLE t (id INT PRIMARY KEY) ENGINE = MERGE UNION = (p)""",
    ],
    ids=["cascade", "merge"],
)
def test_a_write_through_a_table_that_the_plan_lacks_stops_the_switch(
    tmp_path, node, mariadb, monkeypatch, schema
):
    name = mariadb.new_database(schema)
    user = f"{name}@'127.0.0.1'"
    mariadb.run(
        name,
        f"CREATE USER {user}; GRANT SELECT ON {name}.* TO {user};"
        f"GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {user}",
    )
    move = Move(tmp_path, node, mariadb.url(name, name))
    move.follow_briefly()
    after_the_comparison(monkeypatch, lambda: mariadb.run(name, "DELETE FROM p WHERE id = 2"))
    with pytest.raises(ImportProblem, match="still being written"):
        move.run("switch")
    assert move.run("switch").is_switched
    assert move.ids() == [1]
