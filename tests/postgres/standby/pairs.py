"""A primary cluster that archives its change log, and standby clusters that follow it. They meet only at the target."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from typing import Any

from tests.backup.commands import answer, home, ouro_here
from tests.harness.ring import eventually
from tests.postgres.rings import unstarted_ring

from ourodb.backup.targets.target import Target
from ourodb.testing.ring import Ring, RingError

OPTIONS = ("--durability=group",)
TIMEOUT_S = 120
MARKS = "CREATE TABLE IF NOT EXISTS caught_up (mark int PRIMARY KEY)"

_marks = itertools.count(1)
_databases = itertools.count(1)


@contextmanager
def fresh_ring(*options: str, nodes: int = 1) -> Iterator[Ring]:
    """A running cluster that can become a primary or a standby."""
    with closing(unstarted_ring(*OPTIONS, *options, nodes=nodes)) as ring:
        ring.start()
        yield ring


def archive(primary: Ring, target: str, *options: str) -> None:
    """Turn continuous backup on, and wait for the first backup."""
    primary.psql(MARKS)
    answer(ouro_here("backup", target, *home(primary), "--every", "1h", "--continuous", *options, "--json"))
    eventually(lambda: Target(target).newest(), "the first backup is whole", TIMEOUT_S)


def follow(standby: Ring, target: str, *options: str) -> Any:
    """Make a cluster a standby, wait for its servers, and return the command's report."""
    report = answer(ouro_here("restore", target, *home(standby), "--replace", "--follow", *options, "--json"))
    standby.wait_for_postgres()
    return report


def promote(standby: Ring, *options: str) -> Any:
    """Promote a standby, wait until it takes writes, and return the command's report."""
    report = answer(ouro_here("promote", *home(standby), *options, "--json"))
    eventually(lambda: says(standby, "SELECT pg_is_in_recovery()") == "f", "the promotion ends", TIMEOUT_S)
    standby.wait_for_postgres()
    return report


def says(ring: Ring, query: str, node: int | None = None) -> str | None:
    """The answer of psql in the database ``postgres``, or None after an error."""
    try:
        return ring.psql(query, url=ring.postgres_url(node=node))
    except RingError:
        return None


def caught_up(primary: Ring, standby: Ring) -> None:
    """Wait until the standby shows all that the primary has committed so far.

    It waits for a row of the table ``caught_up`` in the database ``postgres``, so it trusts no report of the lag.
    """
    mark = next(_marks)
    primary.psql(f"INSERT INTO caught_up VALUES ({mark})")
    try:
        eventually(
            lambda: says(standby, f"SELECT true FROM caught_up WHERE mark = {mark}") == "t",
            "the standby has caught up",
            TIMEOUT_S,
        )
    except AssertionError as error:
        raise AssertionError(
            "\n".join([str(error), *(node.last_words() for node in standby.nodes)])
        ) from None


@dataclass(frozen=True)
class Pair:
    primary: Ring
    standby: Ring
    target: str

    def caught_up(self) -> None:
        caught_up(self.primary, self.standby)

    def new_database(self) -> tuple[str, str]:
        """Create a database, and return its URLs on the primary and on the standby, which has it by then."""
        name = f"pair_{next(_databases)}"
        self.primary.psql(f"CREATE DATABASE {name}")
        self.caught_up()
        return self.primary.postgres_url(name), self.standby.postgres_url(name)


@contextmanager
def unpaired(*options: str, nodes: int = 1) -> Iterator[tuple[Ring, Ring]]:
    """Two running clusters, started side by side. For tests that prepare something before the backup."""
    with (
        closing(unstarted_ring(*OPTIONS, *options, nodes=nodes)) as first,
        closing(unstarted_ring(*OPTIONS, *options, nodes=nodes)) as second,
    ):
        with ThreadPoolExecutor() as threads:
            list(threads.map(Ring.start, (first, second)))
        yield first, second


@contextmanager
def paired(target: str, *options: str, nodes: int = 1) -> Iterator[Pair]:
    """A primary and its standby, each of so many nodes with these options of ``ouro serve``."""
    with unpaired(*options, nodes=nodes) as (primary, standby):
        archive(primary, target)
        follow(standby, target)
        yield Pair(primary, standby, target)
