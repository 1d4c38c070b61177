"""The nodes that ``ouro follow`` reads from, with the logins and TLS of all commands, and the tables that it means."""

from __future__ import annotations

import http.client
import re
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final
from urllib.parse import urlencode

from ourodb.base import limits
from ourodb.cli.admin import candidates
from ourodb.client.admin import (
    AdminError,
    call,
    stream,
)
from ourodb.connectors.following.sink import Away, FollowProblem, Say, Table
from ourodb.cql.types.identifiers import quote_identifier

_NAME: Final = re.compile(r'("[^"]+"|[^".]+)(?:\.("[^"]+"|[^".]+))?')


class AdminPorts:
    """Those that ``--admin`` names, or those of a folder's nodes. Raises AdminError as ``candidates``."""

    def __init__(self, admins: Sequence[str], data: str | None) -> None:
        named = [address for admin in admins for address in candidates(admin, data)]
        self.addresses = named or candidates(None, data)
        self.missed: list[Table] = []
        self._listings: dict[str, dict[str, Any]] = {}
        """What the nodes have said of each keyspace, by its name as it was written."""

    @contextmanager
    def get(self, address: str, path: str) -> Iterator[http.client.HTTPResponse]:
        """As ``Nodes.get``."""
        try:
            with stream(address, path, timeout_s=limits.FOLLOW_SILENCE_SECONDS_MAX) as response:
                yield response
        except AdminError as error:
            raise _problem(address, error) from None

    def tables(self, names: Sequence[str], say: Say) -> list[Table]:
        """The tables that these names of tables and keyspaces mean, as CQL reads them. Raises FollowProblem."""
        listings = self._listings
        has_cdc: dict[Table, bool] = {}
        named: list[Table] = []
        for name in names:
            parts = _NAME.fullmatch(name.strip())
            if parts is None:
                raise FollowProblem(f"'{name}' is neither KEYSPACE nor KEYSPACE.TABLE")
            if parts[1] not in listings:
                listings[parts[1]] = self._ask({"keyspace": parts[1]})
            keyspace, tables = listings[parts[1]]["keyspace"], listings[parts[1]]["tables"]
            if parts[2] is None and not tables:
                raise FollowProblem(f"the keyspace {keyspace} has no table that you may SELECT from")
            chosen = list(tables) if parts[2] is None else [_meant(parts[2], keyspace, tables)]
            has_cdc |= {Table(keyspace, one): tables[one] for one in chosen}
            if parts[2] is not None or not any(tables.values()):
                named += [Table(keyspace, one) for one in chosen]
        if lacking := [table for table in dict.fromkeys(named) if not has_cdc[table]]:
            statements = "".join(f"\n  ALTER TABLE {table} WITH cdc = true;" for table in lacking)
            raise FollowProblem(
                f"only tables with cdc = true can be followed; type in ouro shell:{statements}"
            )
        if left_out := [str(table) for table, is_on in has_cdc.items() if not is_on]:
            say(f"left out, without cdc = true: {', '.join(left_out)}")
        return [table for table, is_on in has_cdc.items() if is_on]

    def means_any(self, names: Sequence[str], tables: Sequence[Table], others: Sequence[str]) -> bool:
        """Whether one of the other tables is among the ``tables`` of these names, or was in a keyspace among them."""
        listings = [self._listings[name.strip()] for name in names if name.strip() in self._listings]
        prefixes = tuple(f"{quote_identifier(listing['keyspace'])}." for listing in listings)
        return any(one.startswith(prefixes) for one in others) or any(str(one) in others for one in tables)

    def listed(self, names: Sequence[str], *, asks_again: bool) -> dict[Table, bool]:
        """The tables of the keyspaces among these names, and whether each has cdc = true. Raises FollowProblem."""
        has_cdc: dict[Table, bool] = {}
        for written in [name.strip() for name in names if name.strip() in self._listings]:
            listing = self._ask({"keyspace": written}) if asks_again else self._listings[written]
            has_cdc |= {Table(listing["keyspace"], name): is_on for name, is_on in listing["tables"].items()}
        return has_cdc

    def watch(self, names: Sequence[str], say: Say, stop: threading.Event, *, stops: bool) -> None:
        """The work of a thread: tell of tables that the keyspaces among these names get after ``tables``.

        Args:
            stops: a new table with a feed is noted in ``missed``, and ends the following.
        """
        keyspaces = [name.strip() for name in names if name.strip() in self._listings]
        while keyspaces and not stop.wait(limits.FOLLOW_WATCH_SECONDS):
            for written in keyspaces:
                # The streams tell of nodes that don't answer.
                with suppress(FollowProblem):
                    known = self._listings[written]["tables"]
                    listing = self._listings[written] = self._ask({"keyspace": written})
                    for name, has_cdc in listing["tables"].items():
                        table = Table(listing["keyspace"], name)
                        if has_cdc and not known.get(name):
                            say(
                                f"{table} has cdc = true now, but isn't followed; start again with it or its keyspace"
                            )
                            self.missed += [table] * stops
                        elif name not in known:
                            say(f"left out, without cdc = true: {table}")
            if self.missed:
                stop.set()

    def _ask(self, query: dict[str, str]) -> dict[str, Any]:
        """The answer of the first node that gives one; another may be down."""
        refusal = None
        for address in self.addresses:
            try:
                return call(
                    address, f"/changes?{urlencode(query)}", timeout_s=limits.FOLLOW_SILENCE_SECONDS_MAX
                )
            except AdminError as error:
                problem = _problem(address, error)
                refusal = refusal if isinstance(problem, Away) else problem
        raise refusal or FollowProblem(
            f"{problem}; name a node with --admin HOST:PORT, or the folder of a ring with --data"
        )


def _meant(written: str, keyspace: str, tables: Sequence[str]) -> str:
    """A shell takes the quotes off a name with capitals, so that counts as it is written, too."""
    for name in [written[1:-1]] if written.startswith('"') else [written.lower(), written]:
        if name in tables:
            return name
    raise FollowProblem(f"the keyspace {keyspace} has no table {written} that you may SELECT from")


def _problem(address: str, error: AdminError) -> FollowProblem:
    if error.status >= 500:
        return Away(f"{address}: {error}")
    return Away(str(error)) if error.is_temporary else FollowProblem(str(error))
