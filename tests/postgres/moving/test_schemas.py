"""If these fail, a move loses or changes something that an application has."""

from pathlib import Path

import pytest
from tests.harness.postgres import Postgres
from tests.postgres.moving.moves import mended, sql

SCHEMA, CHANGES = (Path(__file__).with_name(name).read_text() for name in ("schema.sql", "changes.sql"))
ANN = """SELECT rolpassword, rolconfig, pg_has_role('ann', 'Shop''s clerks', 'USAGE')
    FROM pg_authid JOIN (SELECT oid, rolconfig FROM pg_roles) AS r USING (oid) WHERE rolname = 'ann'"""


@pytest.fixture(scope="module")
def older():
    with Postgres() as server:
        yield server


@pytest.fixture
def own_roles(destination):
    yield
    destination.psql("""DROP ROLE IF EXISTS ann, "Shop's clerks\"""")


def test_everything_arrives_from_an_older_server_in_another_encoding(own_roles, older, moving):
    move = moving(SCHEMA, older, encoding="LATIN1")
    move.follow()
    sql(move.source, CHANGES)
    outcome = move.run("--switch")
    assert move.process.wait(30) == 0, move.output
    # Only what the log lacks needs mending.
    assert mended(outcome) == {"cache": 1, "keyless": 1, "ranks": 2}
    move.assert_equal_dumps("--create")
    assert sql(move.target, "TABLE doubled") == [(22,)]
    assert sql(move.target, ANN) == sql(move.source, ANN)
    assert move.leftovers() == []


def test_everything_goes_back(own_roles, moving):
    move = moving(SCHEMA)
    assert mended(move.run("--switch", "--way-back")) == {}
    sql(move.target, CHANGES)
    assert set(mended(move.run("--go-back"))) == {"cache", "keyless", "ranks", "full_keyless", "full_ranks"}
    move.assert_equal_dumps("--create")
    assert sql(move.source, "TABLE doubled") == [(22,)]
    assert move.leftovers() == sql(move.target, "TABLE pg_replication_slots") == []

    sql(move.source, "INSERT INTO cache VALUES (2)")
    assert move.run("--go-back", "--overwrite")["state"] == "returned"
    assert "has ended" in move.run("--switch", code=2)
    assert sql(move.source, "SELECT count(*) FROM cache") == [(2,)]
