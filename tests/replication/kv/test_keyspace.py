"""The keyspace of open transactions is closed. If this fails, a client gets past PostgreSQL's rights."""

from __future__ import annotations

import pytest
from cassandra import Unauthorized
from cassandra.auth import PlainTextAuthProvider
from tests.backup.restores import Backup
from tests.harness.candidates import Candidates
from tests.harness.seated import Seated, key

from ourodb.backup.load.requests import begin
from ourodb.backup.plan.options import RestoreError, RestoreOptions
from ourodb.backup.plan.selection import choose
from ourodb.cluster.metadata.seat_rules import ONLY_WHOLE
from ourodb.cql.schema.describe import schema_text
from ourodb.cql.schema.names import CLOSED, POSTGRES_KEYSPACE
from ourodb.server.admin.ranges import space_text
from ourodb.storage.records.pieces import position_of
from ourodb.testing import cluster

NAME = f'"{POSTGRES_KEYSPACE}"'
ROWS = f"{NAME}.rows"
INSERT = f"INSERT INTO {ROWS} (key, value) VALUES (0x01, 0x01)"
ONE_COPY = "replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"


@pytest.fixture(scope="module")
def ring():
    ring = Candidates(1)
    ring.holder()
    ring.set_up("CREATE TABLE ks.rows (id int PRIMARY KEY)", factor=1)
    return ring


@pytest.mark.parametrize(
    "statement",
    [
        f"USE {NAME}",
        f"SELECT * FROM {ROWS}",
        f"SELECT count(*) FROM {ROWS} WHERE key = 0x01",
        INSERT,
        f"UPDATE {ROWS} SET value = 0x01 WHERE key = 0x01 IF EXISTS",
        f"DELETE FROM {ROWS} WHERE key = 0x01",
        f"BEGIN BATCH INSERT INTO ks.rows (id) VALUES (1); {INSERT}; APPLY BATCH",
        f"BEGIN TRANSACTION {INSERT}; COMMIT TRANSACTION",
        f"BEGIN TRANSACTION LET a = (SELECT * FROM {ROWS} WHERE key = 0x01); SELECT a.value; COMMIT TRANSACTION",
        f"TRUNCATE {ROWS}",
        f"DROP TABLE {ROWS}",
        f"DROP KEYSPACE {NAME}",
        f"CREATE KEYSPACE IF NOT EXISTS {NAME} WITH {ONE_COPY}",
        f"ALTER TABLE {ROWS} WITH cdc = true",
        f"ALTER TABLE {ROWS} DROP value",
        f"CREATE TABLE {NAME}.more (key blob PRIMARY KEY)",
        f"CREATE TABLE ks.copied LIKE {ROWS}",
        f"CREATE TYPE {NAME}.pair (a int)",
        f"CREATE INDEX ON {ROWS} (value)",
        f"CREATE MATERIALIZED VIEW {NAME}.v AS SELECT * FROM {ROWS} WHERE key IS NOT NULL PRIMARY KEY (key)",
    ],
)
@pytest.mark.parametrize("is_prepared", [False, True])
def test_cql_is_refused(ring, statement, is_prepared):
    assert CLOSED in str(ring.reply(ring.ask(0, statement, is_prepared=is_prepared)).error)


@pytest.mark.parametrize(
    "statement",
    [
        "DESCRIBE KEYSPACES",
        "DESCRIBE TABLES",
        "DESCRIBE FULL SCHEMA",
        "SELECT keyspace_name FROM system_schema.keyspaces",
        "SELECT keyspace_name FROM system_schema.tables",
        "SELECT keyspace_name FROM system.size_estimates",
    ],
)
def test_drivers_do_not_see_it(ring, statement):
    names = {row[0].decode() for row in ring.done(0, statement).rows}
    assert "ks" in names
    assert POSTGRES_KEYSPACE not in names


def test_the_schema_of_a_snapshot_leaves_it_out(ring):
    assert POSTGRES_KEYSPACE not in schema_text(ring.node(0).view.schema)


def test_an_operator_sets_its_history_and_its_copies(ring):
    ring.trust_clients()
    ring.done(0, f"ALTER KEYSPACE {NAME} WITH {ONE_COPY} AND history_seconds = 7200")
    ring.soon(0, ring.node(0).seat.resign)
    ring.run_for(1)
    keyspace = ring.node(ring.holder()).view.schema.keyspaces[POSTGRES_KEYSPACE]
    assert (keyspace.history_seconds, keyspace.replication.options["replication_factor"]) == (7200, "1")


@pytest.mark.parametrize(
    ("options", "refusal"),
    [
        ("replication = {'class': 'SimpleStrategy', 'replication_factor': 0}", "No node"),
        ("replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 0}", "at least one"),
        ("replication = {'class': 'NetworkTopologyStrategy', 'nowhere': 3}", "Unrecognized"),
        ("replication = {'class': 'LocalStrategy'}", "reserved"),
        ("consistency = 'eventual'", "fixed"),
        ("sharding = {'by': 'key', 'key': 'int'}", "fixed"),
        ("history_seconds = 59", "60 or more"),
    ],
)
def test_options_that_would_break_it_are_refused(ring, options, refusal):
    ring.trust_clients()
    assert refusal in str(ring.reply(ring.ask(0, f"ALTER KEYSPACE {NAME} WITH {options}")).error)


@pytest.mark.slow
def test_its_rows_and_its_seat_outlast_the_other_options():
    ring = Seated()
    client = ring.connect()
    for options, copies in [
        (ONE_COPY, 1),
        ("replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 5}", 3),
        ("durable_writes = false AND timestamps = 'batch_order' AND history_seconds = 60", 3),
    ]:
        client.commit({key(1): options.encode()})
        ring.trust_clients()
        ring.done(0, f"ALTER KEYSPACE {NAME} WITH {options}")
        ring.run_for(10)
        assert (len(ring.range_of(key(1)).nodes), client.get(key(1))) == (copies, [options.encode()])


@pytest.mark.slow
def test_only_a_superuser_alters_it():
    statement = f"ALTER KEYSPACE IF EXISTS {NAME} WITH {ONE_COPY}"
    with cluster(nodes=1, login=True) as ring:
        ring.session.execute("CREATE ROLE ann WITH LOGIN = true AND PASSWORD = 'secret'")
        ring.session.execute("GRANT ALL ON ALL KEYSPACES TO ann")
        with pytest.raises(Unauthorized, match="Only superusers"):
            ring.connect(auth_provider=PlainTextAuthProvider("ann", "secret")).execute(statement)
        ring.session.execute(statement)


def test_reports_show_only_the_space_of_a_key():
    assert space_text(position_of(bytes(7) + b"\x05ann@example.org")) == "0x0000000000000005..."


@pytest.mark.parametrize(
    "named",
    [
        {"keyspaces": [f"{POSTGRES_KEYSPACE}=open"]},
        {"keyspaces": [f"ks={POSTGRES_KEYSPACE}"]},
        {"keyspaces": [POSTGRES_KEYSPACE], "as_keyspace": "open"},
        {"tables": [f"{POSTGRES_KEYSPACE}.rows=ks.open"]},
        {"tables": [f"{POSTGRES_KEYSPACE}.rows"]},
    ],
)
def test_the_command_restores_it_only_whole(ring, named):
    with pytest.raises(RestoreError, match="only whole"):
        choose(RestoreOptions([], **named), ring.node(0).view.schema.keyspaces, "the backup")


def test_the_node_restores_it_only_whole(ring):
    outcomes = []
    begin(ring.node(0), Backup(ring.node(0), POSTGRES_KEYSPACE, "0").request(name="open"), outcomes.append)
    assert [str(outcome) for outcome in outcomes] == [ONLY_WHOLE]


def test_its_table_is_no_namesake_of_a_users(ring):
    (choice,) = choose(RestoreOptions([], tables=["rows"]), ring.node(0).view.schema.keyspaces, "the backup")
    assert choice.source == "ks"
