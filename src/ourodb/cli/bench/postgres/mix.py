"""The interface of a workload for PostgreSQL, and the pieces of SQL that workloads share.

A statement names each table as ``:schema.table``, and the session fills in the schema. ``search_path`` would not be
safe: a pooler may drop that setting, and a statement would then change the application's table of the same name.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any, Final, NamedTuple, Protocol

from ourodb.base import limits
from ourodb.cli.bench.options import BenchError

SCHEMA_PREFIX: Final = ":schema."

Rows = list[tuple[Any, ...]]


class WrongAnswer(BenchError):
    """The server has returned something that the workload's tables can't contain."""


class Session(Protocol):
    """A connection that commits each statement outside of BEGIN. Parameters are written as ``%s``."""

    def ask(self, statement: str, *parameters: object) -> Rows: ...

    def value(self, statement: str, *parameters: object) -> Any:
        """Return the first column of the only row."""


class Check(NamedTuple):
    """A query for one number, which must equal the commits of one ``kind`` of transaction, or 0 without a kind."""

    subject: str
    query: str
    kind: str = ""


class Mix(Protocol):
    """Tables, and the kinds of transaction that clients run on them."""

    kinds: tuple[str, ...]

    def setup(self) -> Iterator[str]:
        """Yield the statements that create and fill the tables."""

    def choose(self, dice: Random) -> str:
        """Draw the kind of the next transaction."""

    def run(self, session: Session, kind: str, serial: int, dice: Random) -> None:
        """Run one transaction, whose statements depend only on the arguments. Raises ``WrongAnswer``."""

    def checks(self) -> Iterator[Check]:
        """Yield what must hold once all clients have stopped."""


def expect(holds: bool, otherwise: str) -> None:
    if not holds:
        raise WrongAnswer(otherwise)


def batches(first: int, count: int, rows: int = limits.BENCH_BATCH_ROWS) -> Iterator[str]:
    """Yield FROM items that together give ``count`` consecutive numbers ``i``."""
    for start in range(first, first + count, rows):
        yield f"generate_series({start}, {min(start + rows, first + count) - 1}) i"


def scaled(count: int, scale: float, least: int = 1) -> int:
    return max(round(count * scale), least)


def scattered(seed: str, count: int) -> str:
    """An SQL expression that hashes the expression ``seed`` to a number from 1 to ``count``."""
    return f"(1 + (hashtext(({seed})::text) & 2147483647) % {count})"
