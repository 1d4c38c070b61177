"""The interface between a workload and the cluster that it runs on.

Scripts are generators. A script yields the object that a client or the stage returned, and resumes with its value. The
stage decides what that object is: a promise on virtual time, or the value itself with blocking clients.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, Protocol, TypeVar

from ourodb.cql.schema.model import EVENTUAL
from ourodb.cql.types.names import parse_type
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import (
    CasWriteUnknown,
    InvalidRequest,
    IsBootstrapping,
    OuroError,
    Overloaded,
    ReadFailure,
    ReadTimeout,
    RequestError,
    ServerError,
    Unavailable,
    WriteFailure,
    WriteTimeout,
)
from ourodb.sim.chance import Chance
from ourodb.sim.history import History, Operation, Outcome

T = TypeVar("T")
Script = Generator[Any, Any, T]
Values = Sequence[int | bytes | None]
"""The bound values of a statement: a number stands for a bigint, and bytes are in wire format."""

KEYSPACE: Final = "sim"
"""The keyspace in which workloads create their tables."""

SPARE: Final = "spare"
"""An unused column that a fault may add to, or drop from, any of those tables."""

TRIES_MAX: Final = 60
"""How often a statement is tried that must succeed."""

LIST: Final = parse_type("list<bigint>")


class NotSent(OuroError):
    """No node could be reached: the statement was never sent."""


class NoAnswer(OuroError):
    """The statement was sent, and then the connection was lost or time was up."""


@dataclass(frozen=True, slots=True)
class Reply:
    """The response to a statement.

    Attributes:
        error: None if it succeeded.
        columns: names of the result's columns.
        rows: cells in wire format.
        paging_state: where the next page begins, or None.
        epochs: lower and upper bound of the metadata epoch that the statement used at QUORUM; zeros if unknown.
    """

    error: RequestError | NotSent | NoAnswer | None = None
    columns: tuple[str, ...] = ()
    rows: list[list[bytes | None]] = field(default_factory=list)
    paging_state: bytes | None = None
    epochs: tuple[int, int] = (0, 0)

    @property
    def outcome(self) -> Outcome:
        """Whether a write took effect. It counts as refused only if it was rejected before any work began."""
        if self.error is None:
            return Outcome.DONE
        if isinstance(self.error, _REFUSALS):
            return Outcome.REFUSED
        return Outcome.UNKNOWN

    @property
    def is_explained(self) -> bool:
        """Whether there is no error, or one that faults can cause. Others mean a bug in the statement or a node."""
        error = self.error
        if isinstance(error, ServerError):
            return any(text in error.message for text in _STORE_FAILED)
        return error is None or isinstance(error, _OF_FAULTS)

    @property
    def error_name(self) -> str:
        """The error's class, and its message where the class says little."""
        if self.error is None:
            return ""
        name = type(self.error).__name__
        return f"{name} ({self.error})" if isinstance(self.error, ServerError | Overloaded) else name

    def cell(self, column: str, row: int = 0) -> bytes | None:
        """A cell of one row; None when it is null, or the result has no such column."""
        return self.rows[row][self.columns.index(column)] if column in self.columns else None

    def number(self, column: str) -> int | None:
        """A bigint of the first row; None as for ``cell``, or if there is no row."""
        return from_bigint(self.cell(column)) if self.rows else None

    def numbers(self) -> list[tuple[int | None, ...]]:
        """The rows of a result whose columns are all bigints."""
        return [tuple(map(from_bigint, row)) for row in self.rows]

    def ids(self) -> set[int]:
        """The bigints in the first column."""
        return {number for row in self.rows if (number := from_bigint(row[0])) is not None}

    def is_invalid(self, *texts: str) -> bool:
        """Whether the node rejected the statement as invalid, with one of these texts in its message."""
        return isinstance(self.error, InvalidRequest) and any(text in str(self.error) for text in texts)

    @property
    def is_applied(self) -> bool:
        """Whether a conditional statement's condition held. The statement must have succeeded."""
        return self.cell("[applied]") == b"\x01"


_REFUSALS = (NotSent, Unavailable, IsBootstrapping, InvalidRequest)
_OF_FAULTS = (
    NotSent,
    NoAnswer,
    Unavailable,
    IsBootstrapping,
    Overloaded,
    ReadTimeout,
    ReadFailure,
    WriteTimeout,
    WriteFailure,
    CasWriteUnknown,
)
"""The errors that faults can cause. A full disk or a stalling store is reported as ``Overloaded``."""
_STORE_FAILED = ("Restart the node", "the storage engine failed")
"""Texts in the error of a node whose fsync failed. The state of its writes is unknown, so it is read-only until it
restarts. The protocol has no better error for that than ``ServerError``.
"""


class Client(Protocol):
    """One client, connected to some node."""

    def execute(
        self,
        statement: str,
        values: Sequence[bytes | None] = (),
        *,
        consistency: int = Consistency.QUORUM,
        serial_consistency: int = Consistency.SERIAL,
        timeout_s: float = 5.0,
        page_size: int = 0,
        paging_state: bytes | None = None,
        is_prepared: bool = True,
    ) -> Any:
        """Run a statement at most once. Yield the return value to get a ``Reply``.

        Args:
            values: in wire format.
            page_size: rows; 0: unpaged.
            is_prepared: prepare it first, unless this connection already has.
        """
        ...


class Stage(Protocol):
    """The environment in which a workload runs.

    Attributes:
        random: the workload's random numbers.
        history: records its operations.
        replication_factor: for its tables.
        data_centers: replication factors by data centre, if clients are pinned to data centres (see ``sides``). If it
            is empty, clients use all nodes and ``replication_factor`` applies to the whole cluster.
        consistency: the keyspace's, "eventual" or "global".
        level: the clients' consistency level.
        is_over: time is up, and the clients' scripts must end.
    """

    random: Chance
    history: History
    replication_factor: int
    data_centers: Mapping[str, int]
    consistency: str
    level: Consistency
    is_over: bool

    def client(self, number: int) -> Client:
        """Return the client with this number. It may share its connection with others."""
        ...

    def sleep(self, seconds: float) -> Any:
        """Return the object that a script yields to sleep."""
        ...


class Workload(Protocol):
    """The operations that clients run, and the checks on their results.

    Attributes:
        name: selects it.
    """

    name: str

    def set_up(self) -> Script[None]:
        """Create the tables."""
        ...

    def run_client(self, number: int) -> Script[None]:
        """Run one client until time is up."""
        ...

    def finish(self) -> Script[None]:
        """Make the final reads, after all faults have healed."""
        ...

    def problems(self) -> list[str]:
        """Return a description of each violation."""
        ...


def set_up_tables(stage: Stage, tables: Sequence[str]) -> Script[None]:
    """Create the keyspace and tables, retrying until that succeeds.

    Args:
        tables: CREATE TABLE IF NOT EXISTS statements.
    """
    replication = f"'class': 'SimpleStrategy', 'replication_factor': {stage.replication_factor}"
    if stage.data_centers:
        factors = ", ".join(f"'{name}': {factor}" for name, factor in stage.data_centers.items())
        replication = f"'class': 'NetworkTopologyStrategy', {factors}"
    keyspace = f"CREATE KEYSPACE IF NOT EXISTS {KEYSPACE} WITH replication = {{{replication}}}"
    if stage.consistency != EVENTUAL:
        keyspace += f" AND consistency = '{stage.consistency}'"
    for statement in (keyspace, *tables):
        yield from insist(stage, statement, is_prepared=False)


def perform(
    stage: Stage,
    operation: Operation,
    statement: str,
    values: Values = (),
    result: Callable[[Reply], Any] = lambda reply: None,
    *,
    insists: bool = False,
    **options: Any,
) -> Script[Reply]:
    """Run an operation's statement on the operation's client, complete the operation, and return the reply.

    Args:
        result: takes the operation's result from the reply, which may be an error.
        insists: retry as ``insist`` does.
        options: for ``Client.execute``, or for ``insist``.
    """
    if insists:
        reply: Reply = yield from insist(stage, statement, values, number=operation.process, **options)
    else:
        reply = yield from execute(stage.client(operation.process), statement, values, **options)
    stage.history.complete(operation, reply.outcome, result(reply), reply.error_name)
    return reply


def insist(
    stage: Stage,
    statement: str,
    values: Values = (),
    *,
    number: int = 0,
    client: Client | None = None,
    is_answer: Callable[[Reply], bool] = lambda reply: reply.error is None,
    **options: Any,
) -> Script[Reply]:
    """Retry an idempotent statement until it succeeds, and return its reply. A scan goes on at the page that failed.

    Args:
        client: by default the stage's client with this ``number``.
        is_answer: decides which replies count as success; it may accept some errors.
        options: for ``Client.execute``.

    Raises:
        NeverDone: every attempt failed, although the cluster is healthy.
    """
    client = client or stage.client(number)
    reply = Reply()
    for attempt in range(TRIES_MAX):
        if attempt:
            yield stage.sleep(0.5)
        reply = yield from execute(client, statement, values, reply, **options)
        if is_answer(reply):
            return reply
    raise NeverDone(f"{statement}: {reply.error_name}: {reply.error}")


def execute(
    client: Client, statement: str, values: Values = (), earlier: Reply | None = None, **options: Any
) -> Script[Reply]:
    """Run a statement once, and return one reply with the rows of all its pages, up to the first that fails.

    Args:
        earlier: such a reply of an attempt that failed; this one goes on from there.
    """
    cells = [bigint(value) if isinstance(value, int) else value for value in values]
    rows, state = ([], None) if earlier is None else (earlier.rows, earlier.paging_state)
    while True:
        page: Reply = yield client.execute(statement, cells, paging_state=state, **options)
        if page.error is None:
            rows += page.rows
            state = page.paging_state
        if page.error is not None or state is None:
            return replace(page, rows=rows, paging_state=state)


def read_all(stage: Stage, statement: str, consistency: int, number: int = 0) -> Script[Reply]:
    """Read a whole table or index page by page; see ``insist``."""
    return insist(stage, statement, number=number, consistency=consistency, page_size=500)


class NeverDone(OuroError):
    """A statement that must succeed on a healed cluster kept failing."""


def bigint(number: int) -> bytes:
    """Encode a bigint in wire format."""
    return number.to_bytes(8, "big", signed=True)


def from_bigint(value: bytes | None) -> int | None:
    return None if value is None else int.from_bytes(value, "big", signed=True)


def from_list(value: bytes | None) -> tuple[int, ...]:
    return () if value is None else tuple(LIST.decode(value))
