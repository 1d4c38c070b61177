"""Runs ``pg_dump --schema-only`` so that the application loses no deadlock to it.

It locks all tables, and later views and sequences. Suppose that it holds A and waits for B, which a job has truncated.
If the job now truncates A, the job finds the cycle and is aborted. So the dump is ended before it comes to that.
"""

from __future__ import annotations

import os
import re
import subprocess
from contextlib import suppress
from typing import Final

from psycopg2.extensions import make_dsn

from ourodb.base import limits
from ourodb.connectors.moving import exclusions
from ourodb.connectors.postgresql.session import Session
from ourodb.connectors.problems import ImportProblem, SourceAway
from ourodb.cql.types.base import quote_string
from ourodb.postgres.programs import find_programs

_OPTIONS: Final = (
    "--schema-only", "--no-tablespaces", "--no-table-access-method", "--no-subscriptions", "--no-password",
    "--exclude-schema=ouro_import(_[0-9a-f]+|)",
)  # fmt: skip
_SETTINGS: Final = "-c standard_conforming_strings=on -c TimeZone=UTC -c lc_monetary=C"


def run(session: Session, *, gives_way: bool) -> str | None:
    """Dump the schema of the session's database.

    Returns None if it has given way to another session's locks, or may have a new table that is excluded.
    """
    parameters = session.parameters
    parameters["application_name"] += " dump"
    environment = {**os.environ, "PGOPTIONS": _SETTINGS, "PGTZ": "UTC"}
    if password := parameters.pop("password", ""):
        environment["PGPASSWORD"] = password
    if "sslpassword" in parameters:
        raise ImportProblem("pg_dump would show sslpassword to other users; put it in libpq's service file")
    options = [*_OPTIONS, f"--encoding={session.encoding}", f"--dbname={make_dsn(**parameters)}"]
    if gives_way:
        # This covers only the tables, but it also holds if this process is killed.
        options.append(f"--lock-wait-timeout={limits.MOVE_IN_LOCK_TIMEOUT_MS}")
    excluded = {one.sql for one in exclusions.read(session)}
    omissions = [session.charset.encode(f"--exclude-table={name}") for name in excluded]
    with subprocess.Popen(
        [find_programs() / "pg_dump", *options, *omissions],
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as process:
        try:
            while True:
                with suppress(subprocess.TimeoutExpired):
                    text, errors = process.communicate(timeout=limits.MOVE_IN_LOCK_POLL_S)
                    break
                if gives_way and _end_if_in_conflict(session, parameters["application_name"]):
                    return None
        finally:
            process.terminate()
    if not process.returncode:
        return (
            session.charset.decode(text)
            if {one.sql for one in exclusions.read(session)} <= excluded
            else None
        )
    reason = " ".join(errors.decode(errors="replace").partition("pg_dump: detail")[0].split())
    if re.search("permission denied|version mismatch|authentication|out of shared", reason):
        raise ImportProblem(f"{session.address.text}: {reason}")
    if b"LOCK TABLE" in errors:
        return None
    raise SourceAway(f"{session.address.text}: {reason}")


def _end_if_in_conflict(session: Session, application: str) -> bool:
    """End the dump's backend if it waits for a lock, or blocks a session for which it may have to wait."""
    return bool(
        session.rows(
            f"""WITH locks AS MATERIALIZED (SELECT * FROM pg_locks)
            SELECT pg_terminate_backend(pid) FROM pg_stat_activity dump
            WHERE application_name = {quote_string(application)} AND EXISTS (
                SELECT FROM locks WHERE NOT granted AND (pid = dump.pid OR pid IN (
                    SELECT pid FROM locks WHERE granted AND locktype = 'relation' AND mode = 'AccessExclusiveLock'
                ) AND dump.pid = ANY (pg_blocking_pids(pid))))"""
        )
    )
