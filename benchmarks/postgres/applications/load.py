"""What an application declares: its schema and its loads."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import KW_ONLY, dataclass
from random import Random
from typing import Final

from benchmarks.postgres.applications.session import Session
from ourodb.cli.bench.postgres.mix import scaled as scaled
from ourodb.cli.bench.postgres.mix import scattered as scattered

CLIENTS: Final = 16
ROUNDS: Final = 3


@dataclass(frozen=True, slots=True)
class Schema:
    """The tables of one application.

    Attributes:
        is_cold: nobody reads the tables between the servers' restart and the loads.
    """

    name: str
    create: Callable[[Session], object]
    is_cold: bool = False


@dataclass(frozen=True, slots=True)
class Load:
    """One kind of operation.

    Attributes:
        operation: gets its serial number, and dice seeded by it. These alone decide what it sends.
        alone: operations of a single client in a round.
        together: operations of all ``CLIENTS`` in a round; 0 for a load that only runs alone.
        target: the highest ratio of OuroDB's processor time to PostgreSQL's that passes.
        outcome: queries for what the load has written; empty if it only reads.
        prologue: unmeasured statements before the load, followed by VACUUM.
        reset: an unmeasured statement before each turn.
        settings: statements that each session runs first. Such a load isn't an application's SQL as it is, and so
            doesn't count for the median.
        interleaves: clients see each other's writes, so what they read together isn't compared.
    """

    name: str
    description: str
    schema: Schema
    operation: Callable[[Session, int, Random], object]
    _: KW_ONLY
    alone: int
    together: int = 0
    target: float | None = None
    outcome: tuple[str, ...] = ()
    prologue: tuple[str, ...] = ()
    reset: str = ""
    settings: tuple[str, ...] = ()
    prepares: bool = False
    interleaves: bool = False


def script(statements: Iterable[str]) -> Callable[[Session], object]:
    """Return a ``Schema.create`` that runs the statements as one transaction."""
    text = ";".join(statements)
    return lambda session: session.ask(text)


def sample(dice: Random, count: int, highest: int) -> str:
    """An SQL list of distinct keys from 1 to ``highest``."""
    return f"({','.join(str(key + 1) for key in dice.sample(range(highest), count))})"


def checksum(source: str, columns: str = "*") -> str:
    """A query that sums up rows, whatever their order."""
    return f"SELECT sum(hashtextextended(r::text, 0)), count(*) FROM (SELECT {columns} FROM {source}) r"
