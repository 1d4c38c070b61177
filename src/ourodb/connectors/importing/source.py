"""What an import asks of a database or a file: a description, the rows, and the changes since a position.

A source gives rows as Python values, in the order of ``Table.source_columns``; ``values`` says which, and turns them
into cells. Its methods raise ``SourceAway`` if they may succeed later, and else ``ImportProblem``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pkgutil import resolve_name
from typing import Any, Final, Protocol, runtime_checkable

from ourodb.base.installer import how_to_install
from ourodb.connectors.addresses import Kind, parse
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.problems import ImportProblem

Row = Sequence[Any]

ROW_NUMBER: Final = "ouro_row"
"""A column that a source adds to a table without a key. It counts the rows from 1, or is SQLite's rowid."""


# The description


@dataclass(frozen=True)
class SourceColumn:
    """Attributes:
    source_type, cql_type: the type as the source calls it, and the one that keeps its values.
    has_microseconds: a timestamp that may be finer than CQL's.
    note: what the operator should know about the change of type.
    distinct: an estimate of its different values; 0 if there is none.
    is_long: its type is meant for values beyond the 64 KiB that an index takes.
    """

    name: str
    source_type: str
    cql_type: str
    is_nullable: bool = True
    has_microseconds: bool = False
    note: str = ""
    distinct: int = 0
    is_long: bool = False


@dataclass(frozen=True)
class ForeignKey:
    columns: tuple[str, ...]
    table: str
    its_columns: tuple[str, ...]
    cascades: bool = False


@dataclass(frozen=True)
class SourceTable:
    """Attributes:
    rows: an estimate.
    key: the primary key, else a unique key without nulls, else ``ROW_NUMBER``, which is then among the columns.
    layout: a source that speaks CQL gives its table as it is.
    types, consistency: of an exported file: the user types that it needs, and the kind of its former keyspace.
    why_key: for the report, if the source doesn't declare the key.
    """

    name: str
    columns: tuple[SourceColumn, ...]
    key: tuple[str, ...]
    rows: int = 0
    foreign_keys: tuple[ForeignKey, ...] = ()
    unique: tuple[tuple[str, ...], ...] = ()
    indexes: tuple[tuple[str, ...], ...] = ()
    layout: Table | None = None
    types: tuple[str, ...] = ()
    consistency: str = ""
    why_key: str = ""


@dataclass(frozen=True)
class Leftover:
    """Something that has no counterpart in the cluster.

    Attributes:
        kind: sequence, trigger, view, check, default, routine, ...
    """

    kind: str
    name: str
    table: str = ""
    detail: str = ""


@dataclass(frozen=True)
class Query:
    text: str
    calls: int = 1


@dataclass(frozen=True)
class Description:
    """Attributes:
    name: of the database or the file; the keyspace is called after it.
    dialect: of the queries, as sqlglot calls it.
    options: what the source has found out about itself, for ``Plan.options``.
    notes: for the report, such as what following would need.
    guesses: choices without evidence. The operator must have seen them before any row is written.
    """

    name: str
    tables: tuple[SourceTable, ...]
    dialect: str = ""
    queries: tuple[Query, ...] = ()
    leftovers: tuple[Leftover, ...] = ()
    types: tuple[str, ...] = ()
    options: Mapping[str, str] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    guesses: tuple[str, ...] = ()


# The rows


@dataclass(frozen=True)
class Part:
    """A piece of a table that one process copies, and that is copied again if that process dies.

    Attributes:
        bounds: only the source knows what they mean; they are stored, and go to other processes.
        rows: an estimate.
    """

    bounds: str
    rows: int


@dataclass(frozen=True)
class Unreadable:
    """Stands for a row that the source couldn't read.

    Attributes:
        where: the line or the key, and the column.
    """

    where: str
    reason: str
    text: str = ""


# The changes


@dataclass(frozen=True)
class Change:
    """A row of the source was inserted, updated or deleted.

    Attributes:
        old: the columns that the log has of the row before; None for an insert.
        new: all columns of the row after; None for a deletion.
        target: the one table of the plan that these values are for, if not for all that have this source.
    """

    table: str
    old: Mapping[str, Any] | None
    new: Mapping[str, Any] | None
    target: str = ""


@dataclass(frozen=True)
class Truncated:
    table: str


@dataclass(frozen=True)
class Reached:
    """All changes up to a position, which lies between transactions, were given.

    Attributes:
        lag_s: how much later the source's newest change is; 0 if there is none.
        stale: tables that have changed in a way that the log doesn't tell; the import compares and mends them.
    """

    position: str
    lag_s: float
    stale: tuple[str, ...] = ()


@dataclass(frozen=True)
class Notice:
    """A sentence that the import prints at once, and once in a run. It doesn't count as a change."""

    text: str


Event = Change | Truncated | Reached | Notice


class Log(Protocol):
    """The changes of a plan's tables, in the order in which they were committed."""

    def begin(self) -> str:
        """Have the source keep its changes from now on, and return that position. It comes before the copy."""

    def changes(self, position: str, *, until_now: bool = False) -> Iterator[Event]:
        """Give a ``Reached`` at least once a second. With ``until_now``, end after all that was committed before.

        The caller confirms each ``Reached`` before it takes more. Also raises ``LogLost`` and ``SchemaChanged``.
        """

    def confirm(self, position: str) -> None:
        """The cluster has all changes up to here; the source may forget them."""

    def drop(self) -> None:
        """Remove from the source what ``begin`` has made."""


class Source(Protocol):
    """Each process opens its own (``open_source``)."""

    def describe(self) -> Description:
        """Changes nothing."""

    def parts(self, table: Table, rows_each: int) -> list[Part]:
        """Together they hold each row once, also those that are inserted later."""

    def read(self, table: Table, part: Part) -> Iterator[Sequence[Row | Unreadable]]:
        """Give the rows in batches of bounded size."""

    def log(self, name: str, tables: Sequence[Table], folder: str) -> Log:
        """``name`` is unique to this import, and ``folder`` is its own. Raises if this source can't be followed."""

    def next_values(self) -> Mapping[str, int]:
        """Of the sequences, where the application has to go on after the switch."""

    def close(self) -> None: ...


@runtime_checkable
class Transactional(Protocol):
    """A source in which a write shows only with its commit. A switch asks it, with or without a log."""

    def open_transactions(self, tables: Sequence[Table]) -> list[str]:
        """Name each transaction, running or prepared, that may have written to these tables and can still commit.

        A name is a phrase by which the operator finds it: "the prepared transaction 'pay-7'". Changes nothing and
        doesn't wait. Raises ``Withheld`` if the source doesn't show them to this user.
        """


@runtime_checkable
class Publisher(Protocol):
    """A source in which an import's log can block the application's writes, after a migration."""

    def free_writes(self, name: str) -> None:
        """Give up the log of the import with this name, if it does."""


@runtime_checkable
class WaitingLog(Log, Protocol):
    """A log whose ``begin`` waits without a bound, also for transactions that write none of its tables."""

    def begin_within(self, wait_s: float) -> str:
        """Raises ImportProblem if they hold it up for longer, and leaves nothing in the source then."""


@runtime_checkable
class PartialLog(Log, Protocol):
    """A log that can't have the changes of every table with a key."""

    def logged_tables(self) -> list[str]:
        """The source's tables that can't have changed without a sign in it, by the catalog as it is now."""


@runtime_checkable
class Database(Protocol):
    """A source that may get tables and columns during its import."""

    def columns(self) -> Iterable[Sequence[str]]:
        """Give (table, column) for all tables, named as in ``describe``. It reads only the catalog."""


def column_names(source: Source) -> dict[str, tuple[str, ...]]:
    """By their tables; none for files."""
    found: dict[str, list[str]] = {}
    for table, column in source.columns() if isinstance(source, Database) else ():
        found.setdefault(table, []).append(column)
    return {table: tuple(found[table]) for table in sorted(found)}


_SOURCES: Final[dict[Kind, str]] = {
    "postgresql": "databases.postgresql:PostgresqlSource",
    "mysql": "databases.mysql:MysqlSource",
    "sqlite": "databases.sqlite:SqliteSource",
    "cassandra": "databases.cassandra:CassandraSource",
    "files": "files.source:open_source",
}
"""Each takes the address and the options."""


def open_source(address: str, password: str = "", options: Mapping[str, str] | None = None) -> Source:
    """Load only this source's libraries. ``password`` counts if the address has none; ``options`` are a plan's."""
    parsed = parse(address, password)
    with needing_libraries():
        source: Source = resolve_name(f"ourodb.connectors.importing.{_SOURCES[parsed.kind]}")(
            parsed, options or {}
        )
    return source


@contextmanager
def needing_libraries() -> Iterator[None]:
    """Turn a missing library into advice."""
    try:
        yield
    except ModuleNotFoundError as error:
        if (error.name or "ourodb").startswith("ourodb"):
            raise
        raise ImportProblem(
            f"the package {error.name} is missing; install what imports need: {how_to_install('import')}"
        ) from None
