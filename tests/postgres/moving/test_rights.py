"""If these fail, a move gives a role more than it had, locks it out without a word, or stops an outbox."""

import re

import pytest
from tests.harness import released
from tests.postgres.moving.hosted import PROVIDER, Application, delivers, logs_in, new_names, seen_by
from tests.postgres.moving.moves import sql

from ourodb.connectors.moving import renaming
from ourodb.testing.process import until

pytestmark = pytest.mark.usefixtures("short_waits")


@pytest.mark.parametrize(
    "statement",
    [
        "ALTER FUNCTION postgres.postgres(a text) OWNER TO {};",
        'GRANT SELECT(postgres, "a) TO postgres") ON TABLE postgres TO {} WITH GRANT OPTION;',
        "SET SESSION AUTHORIZATION {0};\nREVOKE ALL ON SCHEMA postgres FROM PUBLIC, {0};\nRESET SESSION AUTHORIZATION;",
        "ALTER DEFAULT PRIVILEGES FOR ROLE {0} IN SCHEMA postgres GRANT ALL ON TABLES TO {0};",
        "CREATE POLICY postgres ON postgres FOR SELECT TO a, {}, postgres_2 USING ((a IS DISTINCT FROM postgres));",
        "CREATE POLICY own ON t USING (EXISTS (SELECT (1) FROM postgres)); -- it's OWNER TO postgres",
        "CREATE POLICY own ON t USING (((a IS NULL) AND (b IS NULL) AND (a IS DISTINCT FROM postgres)));",
        "CREATE USER MAPPING FOR {} SERVER postgres OPTIONS (\"user\" 'it''s OWNER TO postgres');",
        "CREATE FUNCTION f() AS $_$ GRANT a TO postgres; $$ ' $_$; ALTER FUNCTION f() OWNER TO {};",
        'ALTER TABLE "x"" OWNER TO postgres" OWNER TO "Postgres";',
    ],
)
def test_only_a_role_is_renamed(statement):
    renamed = renaming.rename(statement.format("postgres"), {"postgres": "postgres_0a1b2c"})
    assert renamed == statement.format("postgres_0a1b2c")


@pytest.mark.parametrize(
    "code",
    [
        "CURRENT_USER = ANY ('{{{},api}}'::name[])",
        "CURRENT_USER <> ALL ('{{api, {}}}')",
        "BEGIN SET LOCAL role = {}; END",
        "EXECUTE 'SET ROLE {}'",
    ],
)
def test_code_that_spells_out_a_role_is_found(code):
    assert renaming.mentions(code.format("postgres"), "postgres")
    assert not renaming.mentions(code.format("postgres_fdw"), "postgres")


@pytest.mark.gate
def test_an_outbox_and_its_owner_go_back(hosted, guarded, moving):
    application = Application(1000)
    move = moving(application.schema, hosted, PROVIDER, cluster=guarded)
    assert delivers(move.source)
    before = seen_by(move.source, "postgres")
    rehearsed = move.run("--report", "--way-back")["rehearsal"]["warnings"]
    assert any("outbox.writer" in one and "pg_resetwal" in one for one in rehearsed)
    assert move.leftovers() == []
    owner = new_names(move.run("--switch", "--way-back")["notes"])["postgres"]
    assert logs_in(move.target, owner)
    assert delivers(move.target)
    sql(move.target, f"SET ROLE {owner}; SELECT lo_from_bytea(8, 'later')")

    notes = " ".join(move.run("--go-back", code=1)["notes"])
    assert sql(move.source, "SELECT DISTINCT lomowner::regrole::text FROM pg_largeobject_metadata") == [
        ("postgres",)
    ]
    assert seen_by(move.source, "postgres") == before
    hosted.stop()
    hosted.reset_wal(*re.search(r"outbox\.writer.*pg_resetwal (-e) (\d+)", notes).groups())
    hosted.start()
    assert move.run("--go-back")["state"] == "returned"
    assert delivers(move.source)


def test_the_rehearsal_names_roles_that_cannot_log_in_or_keep_their_name(hosted, guarded, moving):
    move = moving(
        """SET password_encryption = md5; CREATE USER old PASSWORD 'hush'; CREATE USER older PASSWORD 'hush';
        CREATE USER banned PASSWORD 'hush'; CREATE USER asleep PASSWORD 'hush'; CREATE ROLE legacy ROLE older;
        CREATE TABLE t (id int PRIMARY KEY); CREATE POLICY others ON t USING (current_user <> 'postgres')""",
        hosted,
        PROVIDER,
        cluster=guarded,
    )
    rules = "host all +legacy all md5\nhost all banned all reject\nhost all all all scram-sha-256"
    guarded.psql("CREATE ROLE asleep", f"ALTER SYSTEM SET ourodb.hba = '{rules}'", "SELECT pg_reload_conf()")
    try:
        until(lambda: guarded.psql("SELECT count(*) FROM pg_hba_file_rules") == "3")
        found = move.run(code=1)["rehearsal"]
    finally:
        guarded.psql("ALTER SYSTEM RESET ourodb.hba", "SELECT pg_reload_conf()")

    def named(cause):
        [line] = [one for one in found["warnings"] if cause in one]
        return {*line.rpartition(": ")[2].split(", ")} & {"old", "older", "banned", "asleep"}

    assert [named(one) for one in ("as MD5", "admits them", "... LOGIN")] == [{"old"}, {"banned"}, {"asleep"}]
    assert [one.partition(":")[0] for one in found["refusals"]] == ["policy t others"]
    assert "arrives as" in " ".join(found["warnings"])


def test_a_hosted_move_that_0_5_0_began_is_not_switched(hosted, guarded, moving, monkeypatch, tmp_path):
    """That release has given the customer's tables to the cluster's superuser."""
    move = moving(
        "CREATE TABLE t (id int PRIMARY KEY); ALTER TABLE t OWNER TO postgres",
        hosted,
        PROVIDER,
        cluster=guarded,
    )
    with monkeypatch.context() as old:
        old.setenv("PYTHONPATH", str(released.sources(tmp_path, released.RELEASE_6)))
        move.follow()
    move.kill()
    assert "role postgres: SUPERUSER only in the cluster" in move.differences("--switch")
