"""The progress of a move: named facts in the schema ``ouro_import`` of the cluster's database.

One run owns the ledger. Each of its commits locks the owner's row, and the next run begins by updating that row. So it
waits for a killed run's last commit, and no earlier run commits afterwards.

Triggers note which tables anyone else writes to or alters, since their verification no longer counts. The move's
last commit removes all this, and leaves a *receipt* in ``information_schema``, which no dump includes.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final, Literal

from ourodb.base import limits
from ourodb.connectors.moving.ends import APPLICATION, Ends
from ourodb.connectors.postgresql.session import Session
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types.base import quote_string

Ending = Literal["copied", "switched", "returning", "returned"]

USER_SCHEMAS: Final = "n.nspname !~ '^(pg_|information_schema$|ouro_import(_[0-9a-f]+)?$)'"
_RECEIPT: Final = "information_schema.ouro_import"
_SCHEMA: Final = """
    CREATE SCHEMA ouro_import;
    CREATE TABLE ouro_import.owner (move text PRIMARY KEY, run text);
    CREATE TABLE ouro_import.facts (name text COLLATE "C" PRIMARY KEY, value text);
    CREATE TABLE ouro_import.touched (relation oid);
    CREATE FUNCTION ouro_import.touch() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = ''
        AS 'BEGIN INSERT INTO ouro_import.touched VALUES (tg_relid); RETURN NULL; END'
"""
_WATCH_DDL: Final = f"""
    DROP FUNCTION IF EXISTS ouro_import.migrate CASCADE;
    CREATE FUNCTION ouro_import.migrate() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = ''
        AS $$BEGIN
            IF starts_with(current_setting('application_name'), '{APPLICATION} ') THEN RETURN; END IF;
            INSERT INTO ouro_import.touched
            SELECT CASE WHEN object_type ~ '^table' THEN objid ELSE 0 END FROM pg_event_trigger_ddl_commands()
                WHERE schema_name IS DISTINCT FROM 'pg_temp'
            UNION SELECT 0 WHERE tg_tag ~ '^DROP '
            UNION SELECT adrelid FROM pg_attrdef d JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum
                JOIN pg_depend ON classid = d.tableoid AND objid = d.oid AND refclassid = 'pg_proc'::regclass
                WHERE tg_tag ~ ' FUNCTION$' AND attgenerated = 's';
        END$$;
    CREATE EVENT TRIGGER ouro_import ON ddl_command_end EXECUTE FUNCTION ouro_import.migrate();
    ALTER EVENT TRIGGER ouro_import ENABLE ALWAYS
"""
"""The relation 0 stands for DDL that changes no rows, but outdates the comparison of the schemas. When a function is
replaced, the replay may have computed generated columns with another version of it than the source."""


class Replaced(ImportProblem):
    """A later command has taken the move over."""


class Ledger:
    def __init__(self, ends: Ends) -> None:
        self._ends, self._target = ends, ends.target
        self.was_claimed = False
        self.facts: dict[str, Any] = {}

    def _has(self, relation: str) -> bool:
        if not self._target.value(f"SELECT to_regclass('{relation}') IS NOT NULL"):
            return False
        if self._target.value(f"SELECT move FROM {relation}") != self._ends.name:
            raise ImportProblem(
                f"{self._ends.target_address.text} was imported from another source; check both addresses"
            )
        return True

    def exists(self) -> bool:
        return self._has("ouro_import.owner")

    def ending(self) -> Ending | None:
        return self._target.value(f"SELECT ending FROM {_RECEIPT}") if self._has(_RECEIPT) else None

    def excluded(self) -> list[str]:
        """The patterns of ``--exclude-table`` that the move has stored, also after its end."""
        return list(self._lasting_fact("excluded") or ())

    def renamed(self) -> dict[str, str]:
        """The names that the move has given to roles, also after its end."""
        return dict(self._lasting_fact("renamed") or {})

    def _lasting_fact(self, name: str) -> Any:
        stored = None
        if self.exists():
            stored = self._target.value(f"SELECT value FROM ouro_import.facts WHERE name = '{name}'")
        elif self.ending():
            stored = self._target.value(f"SELECT to_json(r) ->> '{name}' FROM {_RECEIPT} r")
        return json.loads(stored or "null")

    def create(self, facts: Mapping[str, Any]) -> None:
        with self.commit(facts):
            self._target.rows(
                f"{_SCHEMA}; INSERT INTO ouro_import.owner VALUES ('{self._ends.name}', '{self._ends.run}')"
            )

    def claim(self) -> None:
        """Take the move over, and read its facts. After a lost connection, a run only takes over from itself."""
        run = self._ends.run
        if not self._target.rows(
            f"UPDATE ouro_import.owner SET run = '{run}' WHERE run = '{run}' OR {not self.was_claimed} RETURNING 1"
        ):
            raise Replaced
        self.was_claimed = True
        found = self._target.rows("SELECT name, value FROM ouro_import.facts WHERE value <> 'null'")
        self.facts = {name: json.loads(value) for name, value in found}

    def is_owner(self, session: Session) -> bool:
        owner = f"SELECT run FROM ouro_import.owner WHERE move = '{self._ends.name}' FOR SHARE"
        return bool(session.value(owner) == self._ends.run)

    def check_owner(self, session: Session) -> None:
        if not self.is_owner(session):
            raise Replaced

    @contextmanager
    def commit(self, facts: Mapping[str, Any], session: Session | None = None) -> Iterator[None]:
        """A transaction that also stores these facts, as they are at its end. None removes one."""
        session = session or self._target
        with transaction(session):
            yield
            self._write(facts, session)
        self.facts.update(facts)

    @contextmanager
    def commit_rows(self, facts: Mapping[str, Any], session: Session) -> Iterator[None]:
        """A short transaction of many rows, which stores the facts first.

        The cluster decides a commit in the range of the last locked row, and logs only that range's rows just once.
        """
        with transaction(session):
            self._write(facts, session)
            yield
        self.facts.update(facts)

    def _write(self, facts: Mapping[str, Any], session: Session) -> None:
        self.check_owner(session)
        rows = [f"({quote_string(name)}, {quote_string(json.dumps(one))})" for name, one in facts.items()]
        if rows:
            session.rows(
                f"INSERT INTO ouro_import.facts VALUES {', '.join(rows)}"
                " ON CONFLICT (name) DO UPDATE SET value = excluded.value"
            )

    def store(self, facts: Mapping[str, Any], session: Session | None = None) -> None:
        with self.commit(facts, session):
            pass

    def watch_tables(self) -> None:
        """Give each table its trigger. One that lacked it, or had it disabled, counts as written by others."""
        if not self._target.rows(
            "SELECT FROM pg_event_trigger WHERE evtname = 'ouro_import' AND evtenabled = 'A'"
        ):
            with self.commit({}):
                self._target.rows(_WATCH_DDL)
        while found := self._target.rows(
            f"""SELECT c.oid, c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE relkind IN ('r', 'p') AND {USER_SCHEMAS}
                AND NOT EXISTS (
                    SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = 'ouro_import' AND tgenabled = 'A')
            LIMIT {limits.MOVE_IN_ENTRIES_MAX}"""
        ):
            with self.commit({}):
                for oid, table in found:
                    self._target.rows(
                        f"""INSERT INTO ouro_import.touched VALUES ({oid});
                        CREATE OR REPLACE TRIGGER ouro_import AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table}
                            WHEN (NOT starts_with(current_setting('application_name'), '{APPLICATION} '))
                            EXECUTE FUNCTION ouro_import.touch();
                        ALTER TABLE ONLY {table} ENABLE ALWAYS TRIGGER ouro_import"""
                    )

    def is_touched(self) -> bool:
        return bool(self._target.rows("SELECT FROM ouro_import.touched LIMIT 1"))

    def take_touched(self) -> list[tuple[Any, ...]]:
        """Schema and name of the tables that others have written to, and of their partitions and heirs."""
        return self._target.rows(
            """WITH RECURSIVE taken AS (DELETE FROM ouro_import.touched RETURNING relation), family (oid) AS (
                SELECT relation FROM taken UNION SELECT inhrelid FROM family JOIN pg_inherits ON inhparent = oid)
            SELECT nspname, relname FROM family JOIN pg_class USING (oid) JOIN pg_namespace n ON n.oid = relnamespace"""
        )

    @contextmanager
    def end(self, ending: Ending) -> Iterator[None]:
        """The last commit. Dropping the triggers waits for the tables' other users."""
        with transaction(self._target):
            self.check_owner(self._target)
            self._target.rows(
                f"SET LOCAL lock_timeout = '{limits.IMPORT_COMMIT_WAIT_S}s'; DROP FUNCTION ouro_import.touch CASCADE"
            )
            if self.is_touched():
                raise ImportProblem(
                    "others are writing to the cluster's database already; stop them, and run this command again"
                )
            self._target.rows("DROP SCHEMA ouro_import CASCADE")
            self.write_receipt(ending)
            yield

    def write_receipt(self, ending: Ending) -> None:
        lasting = {"excluded": self._ends.excluded, "renamed": self._ends.renamed}
        more = "".join(f", {quote_string(json.dumps(one))} AS {name}" for name, one in lasting.items() if one)
        self._target.rows(
            f"CREATE OR REPLACE VIEW {_RECEIPT} AS SELECT '{self._ends.name}' AS move, '{ending}' AS ending{more}"
        )


@contextmanager
def transaction(session: Session) -> Iterator[None]:
    session.rows("BEGIN")
    try:
        yield
    except BaseException:
        session.close()
        raise
    session.rows("COMMIT")
