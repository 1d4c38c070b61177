"""Makes and removes the import's publication, and keeps it from blocking the source's writes.

PostgreSQL refuses the updates and deletions of a published table that has no replica identity, or, since version 18,
one with a generated column that isn't published. A migration can bring that about at any time. The publication is then
suspended: it publishes nothing, so the writes go on, and the log counts as lost.

An event trigger does that in the migration's own transaction, also while no import runs. Only a superuser can create
one. For other users a thread of the import does it.

Source: CheckCmdReplicaIdentity in PostgreSQL's src/backend/executor/execReplication.c.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection
from contextlib import closing, suppress
from threading import Event

from ourodb.base import limits
from ourodb.connectors.addresses import Address
from ourodb.connectors.postgresql.catalog import NAME, with_partitions
from ourodb.connectors.postgresql.publication import GENERATED_SINCE
from ourodb.connectors.postgresql.session import Locked, Session
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types.base import quote_string


class Publication:
    def __init__(self, session: Session, name: str) -> None:
        self._session = session
        self._name = name
        self._row = f"pg_publication WHERE pubname = '{name}'"
        self._suspension = f"ALTER PUBLICATION {name} SET (publish = '')"
        self._trigger_removal = (
            f"DROP EVENT TRIGGER IF EXISTS {name}; DROP FUNCTION IF EXISTS {name}.guard(); DROP SCHEMA {name}"
        )

    def create(self, tables: Collection[str], wait_s: float, companion: str = "") -> None:
        """The last check runs under the tables' locks, before other sessions see the publication.

        Args:
            companion: a statement that creates another publication, in the same transaction.
        """
        session = self._session
        statement = f"CREATE PUBLICATION {self._name}" + (f" FOR TABLE {', '.join(tables)}" if tables else "")
        if session.connection.server_version >= GENERATED_SINCE:
            statement += " WITH (publish_generated_columns = stored)"
        self._begin_with(f"{statement}; {companion}", wait_s)
        if table := self.unfit_table():
            session.rows("ROLLBACK")
            raise ImportProblem(
                f"the source would refuse updates of {table} if the import published it; give it a primary key and"
                " REPLICA IDENTITY DEFAULT, or leave it out of the plan"
            )
        if session.value(
            "SELECT rolsuper FROM pg_roles, pg_language WHERE rolname = current_user AND lanname = 'plpgsql'"
        ):
            self._create_trigger()
        session.rows("COMMIT")

    def alter(self, statements: str) -> str:
        """Change the members of this publication or its companion. Returns an unfit table's name if one prevents it."""
        self._begin_with(statements, math.inf)
        table = self.unfit_table()
        self._session.rows("ROLLBACK" if table else "COMMIT")
        return table

    def _begin_with(self, statements: str, wait_s: float) -> None:
        end_s, timeouts = time.monotonic() + wait_s, self._timeouts()
        while True:
            # While this waits for one table it holds others, and writers would queue behind a migration of those.
            try:
                self._session.wait_for(f"BEGIN; {timeouts}; {statements}")
                break
            except Locked:
                if time.monotonic() > end_s:
                    raise
            time.sleep(limits.IMPORT_GUARD_S)

    def _timeouts(self) -> str:
        """The settings with which a wait for a table is short, but long enough for autovacuum to give way.

        That happens only once the waiter's ``deadlock_timeout`` has passed, which only a superuser may shorten.

        Source: ProcSleep in PostgreSQL's src/backend/storage/lmgr/proc.c.
        """
        [(deadlock_ms, is_superuser)] = self._session.rows(
            """SELECT setting::int, current_setting('is_superuser')::bool
            FROM pg_settings WHERE name = 'deadlock_timeout'"""
        )
        lock_ms, margin_ms = limits.IMPORT_GUARD_LOCK_MS, limits.IMPORT_GUARD_LOCK_MS // 2
        if is_superuser:
            return f"SET LOCAL deadlock_timeout = {min(deadlock_ms, margin_ms)}; SET LOCAL lock_timeout = {lock_ms}"
        if deadlock_ms <= limits.IMPORT_GUARD_DEADLOCK_MS_MAX:
            lock_ms = max(lock_ms, deadlock_ms + margin_ms)
        return f"SET LOCAL lock_timeout = {lock_ms}"

    def _create_trigger(self) -> None:
        """The trigger goes with the publication, and its errors don't fail the statement that fired it."""
        name = self._name
        body = f"""BEGIN
            IF tg_tag = 'DROP PUBLICATION' THEN
                IF NOT EXISTS (SELECT FROM {self._row}) THEN {self._trigger_removal}; END IF;
            ELSIF tg_tag ~ '^(ALTER T|DROP )' AND EXISTS (SELECT FROM {self._row} AND pubupdate) THEN
                IF EXISTS ({self._unfit_query()}) THEN {self._suspension}; END IF;
            END IF;
        EXCEPTION WHEN OTHERS THEN
            RAISE WARNING 'ouro import could not check its publication {name}: %', SQLERRM;
        END"""
        self._session.rows(
            f"""CREATE SCHEMA {name};
            CREATE FUNCTION {name}.guard() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
                SET search_path = pg_catalog, pg_temp SET jit = off SET lock_timeout = {limits.IMPORT_GUARD_LOCK_MS}
                AS {quote_string(body)};
            CREATE EVENT TRIGGER {name} ON ddl_command_end EXECUTE FUNCTION {name}.guard();
            ALTER EVENT TRIGGER {name} ENABLE ALWAYS"""
        )

    def has_trigger(self) -> bool:
        query = f"SELECT evtenabled = 'A' FROM pg_event_trigger WHERE evtname = '{self._name}'"
        return bool(self._session.value(query))

    def is_active(self) -> bool:
        """False if it is suspended or gone."""
        return bool(self._session.value(f"SELECT pubupdate FROM {self._row}"))

    def unfit_table(self) -> str:
        """A table whose updates the source refuses while the publication is active; empty if there is none."""
        return self._session.value(self._unfit_query()) or ""

    def _unfit_query(self) -> str:
        index = """SELECT FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
            AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END"""
        test = f"relreplident <> 'f' AND NOT EXISTS ({index})"
        if self._session.connection.server_version >= GENERATED_SINCE:
            test += f""" OR EXISTS (
                SELECT FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped
                    AND attgenerated <> '' AND attgenerated <> (SELECT pubgencols FROM {self._row})
                    AND (relreplident = 'f' OR EXISTS ({index} AND attnum = ANY (indkey))))"""
        published = f"SELECT prrelid FROM pg_publication_rel WHERE prpubid = (SELECT oid FROM {self._row})"
        return f"""{with_partitions(published)}
            SELECT {NAME} FROM members JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace
            WHERE relkind = 'r' AND relpersistence = 'p' AND ({test})"""

    def suspend_if_unfit(self) -> None:
        if self.is_active() and self.unfit_table():
            self._session.rows(self._suspension)

    def drop(self) -> None:
        if self._session.value(f"SELECT true FROM {self._row}"):
            self._session.wait_for(f"DROP PUBLICATION IF EXISTS {self._name}")
        if self._session.value(f"SELECT true FROM pg_namespace WHERE nspname = '{self._name}'"):
            self._session.rows(self._trigger_removal)


def watch(address: Address, name: str, ended: Event) -> None:
    """Guard a publication that has no trigger. A thread runs this, since no stream is open during a copy."""
    with closing(Session(address)) as session:
        publication = Publication(session, name)
        while not ended.wait(limits.IMPORT_GUARD_S):
            # The import's own connections report what is wrong with the source.
            with suppress(ImportProblem):
                if publication.has_trigger() or not publication.is_active():
                    return
                publication.suspend_if_unfit()
