"""If these fail, a move ends with 0 although statements behave otherwise, or the cluster admits somebody new."""

import psycopg2
import pytest
from tests.harness.postgres import Postgres
from tests.postgres.moving.moves import sql

from ourodb.base import limits
from ourodb.testing.process import until

pytestmark = pytest.mark.usefixtures("short_waits")

SETTINGS = {
    "default_transaction_isolation": "serializable",
    "timezone": "Asia/Tokyo",
    "search_path": '"$user", app, public',
    "app.region": "north",
}
RULES = "host all postgres all trust\nhost all batch all reject\nhost all all all scram-sha-256"


@pytest.fixture
def own_source(postgres_programs):
    """A server whose files and roles a test may change. A test names it before ``moving``."""
    with Postgres(programs=postgres_programs) as server:
        yield server


def append(server, file, text):
    with (server.folder / "data" / file).open("a") as opened:
        opened.write(text)
    server.run("postgres", "SELECT pg_reload_conf()")


def admitted(url, names):
    def logs_in(name):
        try:
            return sql(f"postgresql://{name}:old@{url.rpartition('@')[2]}", "TABLE cards")
        except psycopg2.OperationalError:
            return False

    return {name for name in names if logs_in(name)}


def test_the_settings_of_the_sources_server_arrive(own_source, moving):
    append(
        own_source, "postgresql.conf", "".join(f"{name} = '{value}'\n" for name, value in SETTINGS.items())
    )
    move = moving("CREATE TABLE public.doctors (id int PRIMARY KEY)", own_source)
    move.catch_up()
    sql(move.source, f'ALTER DATABASE "{move.source.rpartition("/")[2]}" SET bytea_output = escape')
    assert "the setting bytea_output differs" in move.differences("--switch")
    sql(move.target, f'ALTER DATABASE "{move.source.rpartition("/")[2]}" SET bytea_output = escape')
    move.run("--switch")
    for name, value in {**SETTINGS, "bytea_output": "escape"}.items():
        assert move.both(f"SHOW {name}") == ([(value,)], [(value,)])


def test_a_switch_admits_nobody_whom_the_source_keeps_out(own_source, guarded, moving):
    names = {"leaked", "dismissed", "expired", "vendor", "dropped", "batch", "clerk"}
    (own_source.folder / "data" / "pg_hba.conf").write_text("")
    append(own_source, "pg_hba.conf", RULES)
    move = moving(
        "".join(f"CREATE USER {name} PASSWORD 'old';" for name in names)
        + "CREATE TABLE cards (id int PRIMARY KEY); INSERT INTO cards VALUES (1); GRANT SELECT ON cards TO PUBLIC",
        own_source,
        cluster=guarded,
    )
    database = f'DATABASE "{move.source.rpartition("/")[2]}"'
    sql(
        move.source,
        f"""REVOKE CONNECT ON {database} FROM PUBLIC;
        GRANT CONNECT ON {database} TO {", ".join(names)}""",
    )
    assert any("pg_hba.conf" in one and "batch" in one for one in move.run()["rehearsal"]["warnings"])
    move.catch_up()
    changes = f"""ALTER ROLE dismissed NOLOGIN; ALTER ROLE expired VALID UNTIL '2020-01-01';
        REVOKE CONNECT ON {database} FROM vendor, dropped; DROP ROLE dropped; ALTER ROLE leaked PASSWORD"""
    sql(move.source, f"{changes} 'new'")
    assert admitted(move.source, names) == {"clerk"}

    refusal = move.differences("--switch")
    assert {name for name in names if f"role {name}:" in refusal or f"of {name};" in refusal} == names - {
        "clerk"
    }
    [(hashed,)] = sql(move.source, "SELECT rolpassword FROM pg_authid WHERE rolname = 'leaked'")
    sql(move.target, f"{changes} '{hashed}'")
    rules = RULES.partition("\n")[2]
    guarded.psql(f"ALTER SYSTEM SET ourodb.hba = '{rules}'", "SELECT pg_reload_conf()")
    try:
        until(lambda: admitted(move.target, names) == {"clerk"})
        assert move.run("--switch")["state"] == "switched"
    finally:
        guarded.psql("ALTER SYSTEM RESET ourodb.hba", "SELECT pg_reload_conf()")


def test_an_existing_database_with_its_own_rights_is_refused(moving, destination):
    move = moving("CREATE TABLE items (id int PRIMARY KEY)")
    database = f'DATABASE "{move.source.rpartition("/")[2]}"'
    destination.psql(f"CREATE {database}", f"GRANT CREATE ON {database} TO PUBLIC")
    refusals = move.run("--yes", code=1)["rehearsal"]["refusals"]
    assert any("its own rights" in one for one in refusals)
    assert move.run("--yes", "--accept-loss")["state"] == "copied"


def test_going_back_needs_the_clusters_migrations(moving, monkeypatch):
    monkeypatch.setattr(limits, "MOVE_IN_SUBSCRIBER_WAIT_S", 120)
    move = moving(
        """CREATE TABLE users (id int PRIMARY KEY, mail text);
        CREATE TRIGGER always BEFORE UPDATE ON users
            FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
        ALTER TABLE users ENABLE ALWAYS TRIGGER always"""
    )
    move.run("--switch", "--way-back")
    migration = """CREATE UNIQUE INDEX one_mail ON users (mail);
        ALTER TABLE users ADD CONSTRAINT positive CHECK (id > 0);
        CREATE FUNCTION rate() RETURNS int RETURN 19"""
    sql(move.target, migration)
    refusal = move.differences("--go-back")
    assert [name in refusal for name in ("one_mail", "positive", "rate()", "always")] == [True] * 3 + [False]
    sql(move.source, migration)
    assert move.run("--go-back")["state"] == "returned"
