"""What the gateways of many seats tell each other. Any message may be lost, late or repeated."""

from __future__ import annotations

from typing import Final, NewType, TypeAlias

import msgspec

from ourodb.replication.kv.messages.protocol import ClientStatus

Process: TypeAlias = tuple[int, int]
"""A seat, and a process of its server."""


class LockRequest(msgspec.Struct, array_like=True, frozen=True):
    """All table locks that an *origin*, a backend of the sender, wants its lock proxy on the recipient to hold.

    Attributes:
        origin: the number of the backend's connection to its gateway, which unlike ``process`` is never reused.
        number: rises with each lock request of its seat.
        no_wait: the lock proxy doesn't wait for the new locks.
        kept: how many leading locks the message omits, since the recipient has them from the request before.
        is_upgrade: the origin waits for the last lock, and already holds a lock that conflicts with it.
        new_count: how many of the last locks are new; the origin holds the others.
        passes: locks whose requesters must wait for this origin anyway. A lock broadcast that asks for such a lock
            gives way to this request.
        deadlock_timeout_ms: the origin's setting. With 0 the lock proxy uses its server's.
    """

    origin: int
    process: int
    number: int
    locks: tuple[bytes, ...]
    no_wait: bool = False
    kept: int = 0
    is_upgrade: bool = False
    new_count: int = 0
    passes: tuple[bytes, ...] = ()
    deadlock_timeout_ms: int = 0


class Result(msgspec.Struct, array_like=True, frozen=True):
    """A lock proxy has carried out the request with this number, or has failed.

    Attributes:
        queued: the number of a later request, for whose last lock the proxy is waiting. No other lock proxy wants that
            object, so the request may go on to the other servers.
        passed: the number of a request that is to give its new lock back, since another one ``passes`` it.
    """

    number: int
    error: bytes = b""
    queued: int = 0
    passed: int = 0


class Edge(msgspec.Struct, array_like=True, frozen=True):
    """An edge of the graph in which deadlocks are sought: a long wait for a process, or for a transaction by its id.

    A lock proxy counts as its origin, the backend for which it holds locks.
    """

    waiter: Process
    blocker: Process | bytes
    since_us: int
    tag: bytes = b""


class Report(msgspec.Struct, array_like=True, frozen=True):
    """The long waits on one server.

    Attributes:
        number: rises with each report.
        owners: the process of each open transaction, by the transaction's id, if that process may be waiting.
        far: the processes that wait for another server or its sessions, each with the start of its wait.
        broadcasts: by process, the table lock that it is still acquiring on all servers, if it may give that back.
        upgrades: the processes among these that hold a lock in conflict with their new one.
        server: in the report of a server's extra gateway, the seat of that server; otherwise 0.
    """

    number: int = 0
    edges: list[Edge] = []
    owners: dict[bytes, int] = {}
    far: dict[int, int] = {}
    broadcasts: dict[int, bytes] = {}
    upgrades: list[int] = []
    server: int = 0


class Acquire(msgspec.Struct, array_like=True, frozen=True, tag=0):
    """Asks the lock manager for a global lock.

    Attributes:
        number: rises with each such request of its seat.
        no_wait: the request fails instead of waiting.
        is_held: an earlier manager has granted it.
    """

    number: int
    process: int
    tag: bytes
    is_shared: bool
    no_wait: bool
    since_us: int
    is_held: bool = False


class Release(msgspec.Struct, array_like=True, frozen=True, tag=1):
    """Ends the lock or the wait of the request with this number."""

    number: int


class Reclaimed(msgspec.Struct, array_like=True, frozen=True, tag=2):
    """Tells a new lock manager that the sender has reported all its locks, and heeds no earlier manager."""


class LockAnswer(msgspec.Struct, array_like=True, frozen=True, tag=3):
    """The lock manager's answer: ``OK``, ``BUSY`` or ``DEADLOCK``, or before these ``WAITING``."""

    number: int
    status: ClientStatus


LockMessage: TypeAlias = Acquire | Release | Reclaimed | LockAnswer


class LockMessages(msgspec.Struct, array_like=True, frozen=True):
    """The next part of the stream from one seat to another.

    Attributes:
        offset: how many messages precede these.
        heard: how many of the recipient's messages the sender has carried out.
    """

    offset: int
    messages: list[LockMessage]
    heard: int


class ServerState(msgspec.Struct, array_like=True):
    """All that one seat has to tell another at present.

    Attributes:
        is_serving: its server can apply entries of the catalog's log, and start lock proxies.
        head: the last entry of the catalog's log that one of its backends wants all servers to have applied.
        adopted: the last entry that its server has applied, but at most the recipient's ``head``.
        lock_requests: the strong locks that the recipient's server is to hold for the sender's backends.
        results: the results of the recipient's ``lock_requests``, by their ``origin``.
        notifications, notified: the next numbered messages that the recipient lacks; the last number heard from it.
        server_number: the prefix of its process ids, sent with ``is_serving``. Status requests need one.
        locks: the messages about global locks. None until the sender's first state has come.
        queued: the number of the recipient's last message of notifications that the sender's server has put into
            PostgreSQL's queue.
        has_stopped: the server has no more sessions or counters to report.
    """

    is_serving: bool = False
    head: int = 0
    adopted: int = 0
    lock_requests: list[LockRequest] = []
    results: dict[int, Result] = {}
    report: Report = Report()
    notifications: list[tuple[int, list[bytes]]] = []
    notified: int = 0
    server_number: int = 0
    locks: LockMessages | None = None
    queued: int = 0
    has_stopped: bool = False


class Update(msgspec.Struct, array_like=True, tag=0):
    """A server state on its way to another seat, or the acknowledgement of one.

    Attributes:
        version: rises with each change of the server state.
        heard: the recipient's version that the state takes into account.
        state: None in a mere acknowledgement, which gets none itself.
    """

    version: int
    heard: int
    state: ServerState | None


class HolderQuestion(msgspec.Struct, array_like=True, tag=1):
    """Asks a transaction's gateway whether that transaction still holds its row locks."""

    number: int
    transaction: bytes


HolderState = NewType("HolderState", int)
"""What a transaction's own gateway says of its locks."""

HOLDING: Final = HolderState(0)
ENDING: Final = HolderState(1)
"""The transaction has given up some or all of its locks, and the leaders are about to hear of it."""
GONE: Final = HolderState(2)


class HolderAnswer(msgspec.Struct, array_like=True, tag=2):
    """The reply to the ``HolderQuestion`` with this number."""

    number: int
    transaction: bytes
    state: HolderState
    has_unlocked: bool = False
    """The transaction has given some locks back, perhaps only after a leader had named it as their holder."""


class StatusRequest(msgspec.Struct, array_like=True, tag=10):
    """Asks a server to carry out a request, and to send its encoded ``Status`` from ``offset`` on.

    Attributes:
        number: rises with each request of the sender.
        oldest: the lowest number for which the sender still waits for this recipient.
    """

    number: int
    oldest: int
    body: bytes
    offset: int


class StatusPiece(msgspec.Struct, array_like=True, tag=11):
    """A part of the encoded ``Status`` that replies to the request with this number."""

    number: int
    offset: int
    data: bytes
    is_last: bool


class Status(msgspec.Struct, array_like=True):
    """A status worker's reply, and what only its gateway knows of the server's processes.

    Attributes:
        body: the worker's reply; None if the worker has failed.
        origins: the origin of each lock proxy, by the proxy's process.
        owners: the process of each open transaction.
        row_waits: each process that waits for a row, the transaction that holds it, and since when.
    """

    body: bytes | None
    origins: dict[int, Process]
    owners: dict[bytes, int]
    row_waits: list[tuple[int, bytes, int]]


ServerMessage: TypeAlias = Update | HolderQuestion | HolderAnswer | StatusRequest | StatusPiece

encode_message = msgspec.msgpack.Encoder().encode
decode_message = msgspec.msgpack.Decoder(ServerMessage).decode
decode_status = msgspec.msgpack.Decoder(Status).decode
