"""The two databases of a move, with sessions that print and read values alike."""

from __future__ import annotations

import hashlib
import re
import secrets
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from typing import Final

from psycopg2.extras import LogicalReplicationConnection

from ourodb.base import limits
from ourodb.connectors.addresses import Address
from ourodb.connectors.postgresql.session import Session
from ourodb.connectors.postgresql.slots import slot_name
from ourodb.connectors.problems import ImportProblem, SourceAway

APPLICATION: Final = "ouro import"
EXCLUSION_SETTING: Final = "ouro_import.excluded"

_SETTINGS: Final = """
    SET ROLE NONE; SET lc_monetary = 'C'; SET xmloption = content; SET quote_all_identifiers = off;
    SET client_min_messages = warning; SET default_tablespace = ''; SET wal_sender_timeout = 0;
    SET tcp_keepalives_idle = 20; SET tcp_keepalives_interval = 10; SET tcp_keepalives_count = 3;
    SELECT set_config('session_replication_role', 'replica', false) WHERE current_setting('is_superuser')::bool
"""
"""With the keepalives a server frees the locks of a run whose machine is gone. As a replica, a session fires neither
triggers nor foreign keys, which have done their work on the other side, nor an audit of the move's own DDL."""
SYSTEM_ID: Final = "SELECT system_identifier FROM pg_control_system()"


class ClusterAway(SourceAway):
    """The source answers, but the cluster doesn't."""


def digest(*parts: object) -> str:
    return hashlib.sha256(ascii(parts).encode()).hexdigest()[:16]


class Ends:
    """Attributes:
    name: of the slot and the publication. It follows from both databases, so it can be found without the ledger.
    run: tells this command from all others.
    server: a session on another database of the cluster.
    jobs: how many sessions copy, compare or replay at once.
    excluded: the patterns of the tables that stay in the source.
    renamed: the cluster's names for those of the source's roles that can't keep their own.
    """

    def __init__(self, source: Address, target: Address, name: str, jobs: int = 0) -> None:
        self._hosts = target.host.split(",")
        self.jobs = jobs or min(max(limits.MOVE_IN_JOBS_MIN, len(self._hosts)), limits.MOVE_IN_JOBS_MAX)
        self.excluded: list[str] = []
        self.renamed: dict[str, str] = {}
        self.name, self.run = name, secrets.token_hex(6)
        # The move notices migrations by the xmin of the source's catalog rows, and each server of an OuroDB has its
        # own. A run that met another server than the last one would verify all tables again.
        self.source_address, self.target_address = _in_order(source), target
        self.source, self.target, self.server = self.new_source(), self.new_target(), _server(target)

    def _session(self, address: Address, settings: str, factory: type | None = None) -> Session:
        """A COPY may wait for longer than any bound on unread data."""
        name = f"{APPLICATION} {self.name} {self.run}"
        return Session(address, factory, settings, application_name=name, tcp_user_timeout="0")

    def exclude(self, patterns: Sequence[str]) -> None:
        self.excluded = list(patterns)
        self.source.close()
        self.source = self.new_source()

    def new_source(self) -> Session:
        qualified = [one if "." in one else f"public.{one}" for one in self.excluded]
        pattern = "|".join(f"^{'.*'.join(map(re.escape, one.split('*')))}$" for one in qualified)
        # A session's first statements must be in ASCII.
        escaped = "".join(f"\\U{ord(one):08x}" for one in pattern)
        return self._session(self.source_address, f"{_SETTINGS}; SET {EXCLUSION_SETTING} = E'{escaped}'")

    def new_replication(self) -> Session:
        return self._session(self.source_address, _SETTINGS, LogicalReplicationConnection)

    def new_target(self, worker: int | None = None) -> Session:
        """A session whose transaction the server ends if this run is dead or frozen.

        Each worker tries another of the address's hosts first.
        """
        settings = f"""{_SETTINGS}; SET client_connection_check_interval = '1s';
            SET idle_in_transaction_session_timeout = '1min'; SET ourodb.escalation_keys = 0;
            SET ourodb.lock_joined_rows = on"""
        address = self.target_address
        if worker is not None and "hostaddr" not in address.parameters:
            first = worker % len(self._hosts)
            hosts = ",".join(self._hosts[first:] + self._hosts[:first])
            # One name may stand for all servers.
            address = replace(_in_order(address), host=hosts) if "," in hosts else address
        return self._session(address, settings)

    @contextmanager
    def snapshot(self) -> Iterator[str]:
        """The name of a snapshot of the source as it is now."""
        with closing(self.new_source()) as session:
            yield session.value("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()")

    def _other_runs(self) -> str:
        return f"""FROM pg_stat_activity WHERE starts_with(application_name, '{APPLICATION} {self.name} ')
            AND application_name <> current_setting('application_name')"""

    def has_other_runs(self) -> bool:
        """Whether another command of this move has a session in the source."""
        return bool(self.source.rows(f"SELECT {self._other_runs()}"))

    def end_other_runs(self) -> None:
        """They may hold the slot, also after their death."""
        self.source.rows(f"SELECT pg_terminate_backend(pid) {self._other_runs()}")

    def close(self) -> None:
        for session in (self.source, self.target, self.server):
            session.close()


def connect(source: Address, target: Address, jobs: int = 0) -> Ends:
    """A target without a database gets the source's name."""
    with closing(Session(source)) as session, closing(_server(target)) as server:
        [(system, database)] = session.rows(f"SELECT ({SYSTEM_ID}), current_database()")
        try:
            is_superuser = server.value("SHOW is_superuser") == "on"
        except SourceAway as away:
            raise ClusterAway(str(away)) from None
        if not is_superuser:
            raise ImportProblem("--into needs a superuser, since the move creates roles and their objects")
        target = replace(target, database=target.database or database)
        return Ends(
            source,
            target,
            slot_name(digest(system, database, server.value(SYSTEM_ID), target.database)),
            jobs,
        )


def _in_order(address: Address) -> Address:
    """The address with which libpq tries the hosts from the first on."""
    return replace(
        address,
        parameters={name: one for name, one in address.parameters.items() if name != "load_balance_hosts"},
    )


def _server(target: Address) -> Session:
    return Session(replace(target, database="postgres"))
