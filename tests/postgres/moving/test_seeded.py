"""If this fails, a move says "Switched" although the dumps differ, or doesn't switch although nothing is in its way.

A seed places events between the steps of a move. An undisturbed seed has only those that a move takes by itself, and
none during the switch. The others also have migrations, which a careless operator repeats in the cluster or not, and
changes of the copy. The judge is ``pg_dump`` with rows, whose text no code of the move reads.

Other seeds build a hosted source with policies, passwords and an outbox, and put obstacles in the move's way. There the
judges are the roles themselves, which log in and read on both sides.
"""

import os
import random
import subprocess
from contextlib import suppress

import psycopg2
import pytest
from tests.harness import conda
from tests.postgres.moving.hosted import PROVIDER, Application, delivers, logs_in, new_names, seen_by
from tests.postgres.moving.moves import before, sql

from ourodb.connectors.moving import schema, source_log, switch
from ourodb.connectors.moving.stages import Move

pytestmark = pytest.mark.usefixtures("short_waits")

SCHEMA = """
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE FUNCTION rate() RETURNS int RETURN 1;
    CREATE TABLE keyed (id serial PRIMARY KEY, n int, mood mood DEFAULT 'sad');
    CREATE TABLE keyless (LIKE keyed INCLUDING DEFAULTS);
    CREATE TABLE parted (LIKE keyed INCLUDING ALL) PARTITION BY RANGE (id);
    CREATE TABLE part PARTITION OF parted FOR VALUES FROM (0) TO (1000);
    ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO pg_monitor;
"""
EACH_TABLE = """
    INSERT INTO {t} (n) SELECT generate_series(1, 10); CREATE INDEX {t}_n ON {t} (n);
    CREATE POLICY own ON {t} USING (id > 0); GRANT SELECT ON {t} TO pg_monitor;
"""
TABLES = ("keyed", "keyless", "parted")
HARMLESS = (
    "INSERT INTO {t} (n) VALUES ({k})",
    "UPDATE {t} SET n = {k} WHERE id % 3 = {k} % 3",
    "DELETE FROM {t} WHERE id % 5 = {k} % 5",
    "TRUNCATE {t}; INSERT INTO {t} (n) VALUES ({k}), (0)",
    "VACUUM FULL {t}",
    "ALTER TABLE {t} ADD x float8 DEFAULT random(); ALTER TABLE {t} DROP x",
    "ALTER TABLE {t} ALTER n TYPE int USING n + 1",
    "CREATE INDEX i{k} ON {t} ((id + {k}))",
    "CREATE TABLE t{k} AS SELECT {k} AS n; REVOKE ALL ON t{k} FROM pg_monitor",
    "CREATE TABLE p{k} PARTITION OF parted FOR VALUES FROM ({k}000) TO ({k}999); INSERT INTO parted VALUES ({k}000)",
    "CREATE VIEW v{k} AS SELECT id FROM {t}",
    """ALTER TYPE mood RENAME VALUE 'sad' TO 'x'; ALTER TYPE mood RENAME VALUE 'glad' TO 'sad';
    INSERT INTO {t} (mood) VALUES ('sad');
    ALTER TYPE mood RENAME VALUE 'sad' TO 'glad'; ALTER TYPE mood RENAME VALUE 'x' TO 'sad'""",
)
MIGRATIONS = (
    "ALTER TABLE {t} ADD c{k} float8 DEFAULT random()",
    "ALTER TABLE {t} ALTER n SET DEFAULT {k}",
    "ALTER TABLE {t} ADD CONSTRAINT k{k} CHECK (id <> -{k}) NOT VALID",
    "ALTER TABLE {t} RENAME TO r{k}",
    "ALTER TABLE {t} ENABLE ROW LEVEL SECURITY",
    "ALTER TABLE {t} OWNER TO pg_checkpoint",
    "ALTER POLICY own ON {t} USING (id > {k})",
    "DROP INDEX {t}_n",
    "CREATE OR REPLACE FUNCTION rate() RETURNS int RETURN {k}",
    "GRANT UPDATE (n) ON {t} TO pg_monitor",
    "REVOKE SELECT ON {t} FROM pg_monitor",
    "REVOKE EXECUTE ON FUNCTION rate FROM PUBLIC",
    "ALTER DEFAULT PRIVILEGES GRANT INSERT ON TABLES TO pg_monitor",
)
STEPS = (
    (schema, "dump"), (source_log, "cut"), (Move, "align"), (Move, "align"), (Move, "marks"), (Move, "copy_objects"),
    (switch, "check"),
)  # fmt: skip
FRESH = int(os.environ.get("OURO_SEED", "100"))


def dump(url):
    """The schema in its order, and the sorted rows."""
    command = [conda.programs("postgresql") / "pg_dump", "--restrict-key=k", "--inserts", url]
    lines = [
        one for one in subprocess.check_output(command, text=True).splitlines() if one and one[:2] != "--"
    ]
    return sorted(lines, key=lambda line: line if line.startswith("INSERT") else "")


class Story:
    def __init__(self, move, seed):
        self.move, self.random, self.is_disturbed = move, random.Random(seed), seed % 2 == 1
        self.events, self.migrations = [], []

    def happen(self):
        is_migration = self.is_disturbed and self.random.random() < 0.5
        pattern = self.random.choice(MIGRATIONS if is_migration else HARMLESS)
        statement = pattern.format(t=self.random.choice(TABLES), k=len(self.events) + 1)
        self.execute("target" if self.is_disturbed and self.random.random() < 0.1 else "source", statement)
        if is_migration and self.random.random() < 0.9:
            self.migrations.append(statement)

    def execute(self, side, statement):
        self.events.append(f"{side}: {statement}")
        # An earlier event may have removed what this one needs.
        with suppress(*[psycopg2.Error] * self.is_disturbed):
            sql(getattr(self.move, side), statement)

    def command(self, *options, events):
        while self.migrations:
            self.execute("target", self.migrations.pop(0))
        with pytest.MonkeyPatch.context() as monkeypatch:
            for _ in range(events):
                before(monkeypatch, *self.random.choice(STEPS), self.happen, call=self.random.randint(1, 3))
            done = self.move.attempt(*options)
        self.events.append(f"{options}: {done.stderr}{done.stdout}")
        # An unexpected exception would exit with 1 too.
        assert done.returncode in (0, 2) or "Not switched, because" in done.stdout, self
        return "Switched" in done.stdout

    def __repr__(self):
        return "\n".join(self.events)


@pytest.mark.parametrize(
    "seed", [0, 1, 3, *(pytest.param(FRESH + more, marks=pytest.mark.soak) for more in range(30))]
)
def test_switched_means_equal_dumps(moving, seed):
    move = moving(SCHEMA + "".join(EACH_TABLE.format(t=table) for table in TABLES))
    story = Story(move, seed)
    story.command("--follow", events=4)
    for _ in range(4):
        story.happen()
    if story.is_disturbed:
        story.command("--follow", *story.random.choice([[], ["--accept-loss"]]), events=2)
    is_switched = (story.is_disturbed and story.command("--switch", events=3)) or story.command(
        "--switch", events=0
    )
    print(story)
    assert is_switched or story.is_disturbed
    if is_switched:
        assert dump(move.source) == dump(move.target)


def obstacles(application):
    """The side, the statement that makes the obstacle, the words that must name it, and its remedy."""
    mover, owner, tenant = application.mover, application.owner, application.tenants[1]
    namesake, group = f"CREATE ROLE {application.group}", application.group
    found = [
        ("cluster", f"{namesake} BYPASSRLS", f"{group}: BYPASSRLS", f"ALTER ROLE {group} NOBYPASSRLS"),
        ("cluster", f"{namesake} IN ROLE pg_read_all_data", f"{group}: a member", f"DROP ROLE {group}"),
        ("cluster", f"CREATE USER {tenant} CREATEROLE", f"{tenant}: CREATEROLE", f"DROP ROLE {tenant}"),
    ]
    if mover != PROVIDER:
        found += [
            (
                "source",
                f"ALTER ROLE {mover} NOBYPASSRLS",
                "invoices: a policy",
                f"ALTER ROLE {mover} BYPASSRLS",
            ),
            (
                "source",
                "CREATE SEQUENCE theirs",
                "sequence theirs",
                f"ALTER SEQUENCE theirs OWNER TO {owner}",
            ),
            ("source", "SELECT lo_create(9)", "large objects", "SELECT lo_unlink(9)"),
            (
                "source",
                f"REVOKE SELECT ON reader FROM {owner}",
                "table reader",
                f"GRANT SELECT ON reader TO {owner}",
            ),
        ]
    return found


@pytest.mark.parametrize(
    "seed", [0, 1, 2, *(pytest.param(FRESH + more, marks=pytest.mark.soak) for more in range(30))]
)
def test_switched_means_equal_rights(hosted, guarded, moving, seed):
    application = Application(seed)
    move = moving(application.schema, hosted, application.mover, cluster=guarded)
    old = hosted.url(move.source.rpartition("/")[2])
    sides = {"source": old, "cluster": guarded.postgres_url()}
    assert delivers(old)
    side, statement, words, remedy = application.random.choice(obstacles(application))
    sql(sides[side], statement)
    # Nobody can accept that the move may not read the source.
    refusals = move.run("--follow", *["--accept-loss"] * (side == "source"), code=1)["rehearsal"]["refusals"]
    assert any(words in one for one in refusals), refusals
    assert move.leftovers() == []
    sql(sides[side], remedy)

    outcome = move.run("--switch")
    warnings = outcome["rehearsal"]["warnings"]
    names = new_names(warnings)
    locked_out = {
        name for one in warnings if "password" in one for name in one.rpartition(": ")[2].split(", ")
    }
    for role in application.roles:
        name = names.get(role, role)
        assert seen_by(move.target, name) == seen_by(old, role), role
        if logs_in(old, role) and not logs_in(move.target, name):
            assert name in locked_out, warnings
            assert application.mover != PROVIDER or role == "postgres"
    assert delivers(move.target)
