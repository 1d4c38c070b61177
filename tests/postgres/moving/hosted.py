"""Sources as hosting providers run them, and what their users would notice of a move. None of this asks the move."""

from __future__ import annotations

import random
import re
from typing import Any
from urllib.parse import urlsplit

import psycopg2
from tests.harness.postgres import Postgres
from tests.postgres.moving.moves import sql

from ourodb.testing.process import until

PROVIDER = "provider"
PASSWORD = "hush"
OUTBOX = """
    CREATE TABLE outbox (writer xid8 DEFAULT pg_current_xact_id(), id bigserial, PRIMARY KEY (writer, id));
    CREATE TABLE reader (id int PRIMARY KEY, passed xid8); INSERT INTO reader VALUES (1, '0');
"""
_POLL = """UPDATE reader SET passed = writer FROM outbox
    WHERE writer > passed AND writer < pg_snapshot_xmin(pg_current_snapshot()) RETURNING 1"""
_POWERS = """SELECT rolsuper, rolcreaterole, rolcreatedb, rolreplication, rolbypassrls,
    pg_has_role('pg_read_all_data', 'USAGE'), pg_has_role('pg_monitor', 'USAGE'),
    EXISTS (SELECT FROM pg_roles other WHERE other.rolsuper AND pg_has_role(other.oid, 'SET'))
    FROM pg_roles WHERE rolname = current_user"""


class Hosted(Postgres):
    """Only the provider is a superuser. The customer's ``postgres`` may create roles, and the server is years old."""

    initdb_options = ("-U", PROVIDER, "-E", "UTF8", "--no-locale", "--no-sync")

    def start(self) -> Postgres:
        data = self.folder / "data"
        if data.exists():
            return super().start()
        assert self._launch("initdb", "-D", data, *self.initdb_options).wait() == 0, self.output
        (data / "pg_hba.conf").write_text(f"host all {PROVIDER} all trust\nhost all all all md5\n")
        self.reset_wal("-e", "500")
        super().start()
        self.run(
            "postgres",
            f"""CREATE ROLE customers IN ROLE pg_monitor;
            CREATE ROLE postgres LOGIN CREATEDB CREATEROLE IN ROLE customers PASSWORD '{PASSWORD}'""",
        )
        return self

    def reset_wal(self, *options: str) -> None:
        assert self._launch("pg_resetwal", *options, self.folder / "data").wait() == 0, self.output

    def url(self, database: str = "postgres", user: str = PROVIDER) -> str:
        return super().url(database, user if user == PROVIDER else f"{user}:{PASSWORD}")


class Application:
    """A database of three tenants, with roles whose names end with the seed.

    Attributes:
        mover: the role that runs the move. For two of three seeds it is no superuser.
    """

    def __init__(self, seed: int) -> None:
        self.random = draw = random.Random(seed)
        self.owner = owner = "postgres" if seed % 4 < 3 else f"owner_{seed}"
        self.mover = PROVIDER if seed % 3 == 0 else f"mover_{seed}"
        self.group, self.tenants = f"readers_{seed}", [f"tenant_{seed}_{n}" for n in range(3)]
        self.roles = [owner, self.group, *self.tenants]
        statements = [f"CREATE ROLE {self.group}", *[f"CREATE ROLE {owner}"] * (owner != "postgres")]
        if self.mover != PROVIDER:
            statements.append(
                f"CREATE USER {self.mover} REPLICATION BYPASSRLS IN ROLE {owner} PASSWORD '{PASSWORD}'"
            )
        for number, (tenant, method) in enumerate(
            zip(self.tenants, draw.sample(["md5", "scram-sha-256", ""], 3), strict=True)
        ):
            password = f"PASSWORD '{PASSWORD}'" if method else ""
            statements += [
                f"SET password_encryption = '{method or 'md5'}'; CREATE USER {tenant} {password}",
                f"ALTER ROLE {tenant} {draw.choice(['NOBYPASSRLS', 'NOBYPASSRLS', 'BYPASSRLS', 'CREATEDB'])}",
                f"GRANT {self.group if number else owner} TO {tenant} WITH INHERIT {draw.random() < 0.8}",
            ]
        self.schema = "; ".join(statements) + self._objects()

    def _objects(self) -> str:
        owner, group, choice = self.owner, self.group, self.random.choice
        return f""";
            DO $$BEGIN EXECUTE format('ALTER DATABASE %I OWNER TO {owner}', current_database()); END$$;
            SET ROLE {owner}; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO {group}; {OUTBOX}
            CREATE TABLE invoices (id serial PRIMARY KEY, tenant int, postgres text DEFAULT 'OWNER TO postgres;');
            INSERT INTO invoices (tenant) SELECT n % 3 FROM generate_series(1, 9) n;
            CREATE POLICY own ON invoices TO {choice(["PUBLIC", f"{owner}, {group}"])}
                USING (tenant = current_setting('app.tenant')::int);
            CREATE POLICY few ON invoices AS RESTRICTIVE TO {choice([owner, group])} USING (id > 3);
            ALTER TABLE invoices ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
            CREATE VIEW shown WITH (security_invoker = {choice(["off", "off", "on"])}) AS TABLE invoices;
            CREATE FUNCTION total() RETURNS bigint SECURITY DEFINER RETURN (SELECT sum(id) FROM public.invoices);
            GRANT SELECT (id) ON invoices TO {self.tenants[0]};
            SELECT lo_from_bytea(7, 'scan'); GRANT SELECT ON LARGE OBJECT 7 TO {group}"""


def seen_by(url: str, role: str) -> list[Any]:
    """The role's powers, and for each way to the rows what it gets: rows or a SQLSTATE."""
    found = []
    for query in (
        _POWERS,
        "SELECT * FROM invoices ORDER BY id",
        "SELECT id FROM invoices ORDER BY id",
        "SELECT * FROM shown ORDER BY id",
        "SELECT total()",
        "SELECT lo_get(7)::text",
        "BEGIN; CREATE TABLE later (); SELECT cardinality(relacl) FROM pg_class WHERE relname = 'later'",
    ):
        try:
            found.append(sql(url, f"SET SESSION AUTHORIZATION {role}; SET app.tenant = 1; {query}"))
        except psycopg2.Error as error:
            found.append(error.pgcode)
    return found


def logs_in(url: str, role: str) -> bool:
    parts = urlsplit(url)
    login = f"{role}:{PASSWORD}@{parts.netloc.rpartition('@')[2]}"
    try:
        return sql(parts._replace(netloc=login).geturl(), "SELECT current_user") == [(role,)]
    except psycopg2.OperationalError:
        return False


def delivers(url: str) -> bool:
    """Whether the outbox's reader gets a new message."""
    [(writer,)] = sql(url, "INSERT INTO outbox DEFAULT VALUES RETURNING writer")
    until(lambda: sql(url, f"SELECT WHERE '{writer}' < pg_snapshot_xmin(pg_current_snapshot())"))
    return bool(sql(url, _POLL))


def new_names(lines: list[str]) -> dict[str, str]:
    """The names that a report tells the operator to use."""
    return dict(re.findall(r"role (\w+) is no superuser.* arrives as (\w+)", "\n".join(lines)))
