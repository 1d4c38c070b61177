"""The interfaces through which the deterministic core reaches the world: time, randomness, storage, timers, peers.

``net`` and ``storage.engine.rocks`` implement them for production, ``storage.engine.memory`` and the simulator for
tests. The core takes them as arguments and never bypasses them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NewType, Protocol, TypeVar

from ourodb.errors import OuroError

T = TypeVar("T")

MICROS: Final = 1_000_000
"""Microseconds in a second."""
MS_NS: Final = 1_000_000
"""Nanoseconds in a millisecond."""

NodeId = NewType("NodeId", int)
"""A member's number: small, assigned by the metadata log and never reused. 0 means no node."""

Address = tuple[str, int]
"""The (host, port) at which a node listens for peers; identifies the node before it is a member."""


class Later:
    """The type of ``LATER``, which a store returns for a value that isn't in memory: use ``Store.fetch``."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "LATER"


LATER: Final = Later()

Pairs = Iterator[tuple[bytes, bytes]]
"""The keys of a scan, each with its value."""


class Clock(Protocol):
    """The wall clock and the monotonic clock."""

    def wall_us(self) -> int:
        """Microseconds since the Unix epoch; may jump."""
        ...

    def monotonic_ns(self) -> int:
        """Nanoseconds that never go back."""
        ...


class Random(Protocol):
    """Randomness; seeded in the simulator."""

    def bytes(self, count: int) -> bytes: ...

    def below(self, bound: int) -> int:
        """A whole number in [0, bound)."""
        ...


class Timer(Protocol):
    """A scheduled callback, which can be cancelled."""

    def cancel(self) -> None: ...


class Scheduler(Protocol):
    """The loop that drives the core."""

    def soon(self, callback: Callable[[], None]) -> None:
        """Run after the present pass of the loop."""
        ...

    def after(self, delay_ms: int, callback: Callable[[], None]) -> Timer: ...


Write = tuple[int, bytes, bytes | None]
"""(family, key, value); a value of None deletes the key."""


class DiskRoom(IntEnum):
    """How much room a store has. Each stage takes all that the lower ones take (``storage.engine.reserve``)."""

    NONE = 0
    """The engine can't write at all."""
    CRITICAL = 1
    """It takes logs of consensus and the purge, and so DROP and TRUNCATE."""
    SCARCE = 2
    """It takes clients' deletions."""
    LOW = 3
    """It takes rows that other replicas have: a leader's entries, and repairs."""
    AMPLE = 4
    """The reserve is untouched, and it takes every write."""


class Batch(Protocol):
    """Writes that stay invisible until ``write`` applies them atomically."""

    def add(self, writes: Iterable[Write]) -> None:
        """Add writes as for ``Store.apply``; if a key repeats, its last value wins."""
        ...

    def write(self) -> None:
        """Apply the batch atomically, after all earlier writes. Call it once.

        Raises:
            Overloaded, StoreReadOnly, StoreDamaged: as for ``Store.apply`` and ``Store.settle``.
        """
        ...


class FrozenStore(Protocol):
    """A read-only snapshot from ``Store.frozen``; it lasts as long as it is referenced."""

    def get(self, family: int, key: bytes) -> bytes | None:
        """Return the value, or None; unlike ``Store.get`` it blocks on the disk."""
        ...

    def scan(self, family: int, start: bytes, end: bytes, *, reverse: bool = False) -> Pairs:
        """Yield the keys in [start, end) with their values, like ``Store.scan``."""
        ...


class Store(Protocol):
    """An ordered map of bytes to bytes in a few column families, with atomic batches and shared fsyncs.

    Families are small numbers (``storage.engine.families``): DATA, METADATA, LOG, HINTS, EXPIRY. The next ``get`` or
    ``scan`` sees what ``apply`` wrote. It survives a process crash once ``settle`` has returned, and a machine crash
    once the following ``sync`` has finished. A store may buffer the writes of one loop pass until ``settle``, so
    callers must not acknowledge anything before that returns.

    The buffered writes are a *batch*, which is written or lost as a whole. A batch can end in the middle of a pass:
    when a scan needs it written, or when another caller settles.
    """

    @property
    def is_held_up(self) -> bool:
        """Whether scans have waited for the disk since ``settle``, so further ones should go to ``Slicer.put_off``."""
        ...

    @property
    def space(self) -> DiskRoom:
        """Which writes the disk has room for."""
        ...

    @property
    def read_only(self) -> str | None:
        """Why the store refuses new rows; None while its space is AMPLE."""
        ...

    def get(self, family: int, key: bytes) -> bytes | None | Later:
        """The value, None when there is none, or, in DATA, LATER when answering would wait for the disk."""
        ...

    def get_all(self, family: int, keys: list[bytes], bytes_max: int) -> list[bytes | None | Later]:
        """What ``get`` returns for each key, in their order.

        The list may end early once its values have more than ``bytes_max``, but never before the first key.
        """
        ...

    def fetch(self, family: int, key: bytes, done: Callable[[bytes | None | Exception], None]) -> None:
        """Read a value for which ``get`` returned LATER off the loop, and call ``done`` on the loop with it or the
        error.

        The value is from some moment before ``done``; a write that doesn't read may have replaced it since.
        """
        ...

    def scan(self, family: int, start: bytes, end: bytes, *, reverse: bool = False) -> Pairs:
        """Keys in [start, end) in order (or in reverse) with their values, as of now; also while the engine stalls."""
        ...

    def frozen(self) -> FrozenStore:
        """Return a snapshot of the families DATA and METADATA, so that several reads see the same moment."""
        ...

    def apply(self, writes: Iterable[Write]) -> None:
        """Apply the writes atomically, in order.

        Raises:
            StoreReadOnly: the disk is nearly full, and they aren't ``storage.engine.reserve.is_housekeeping``.
            StoreDamaged: the store has damage that writing would make worse.
        """
        ...

    def apply_from_reserve(self, writes: Iterable[Write]) -> None:
        """As ``apply``, with any space but NONE."""
        ...

    def batch(self) -> Batch:
        """An atomic write that is put together over several passes of the loop."""
        ...

    def settle(self) -> None:
        """Write what was applied since the last call. The owner calls it at the end of each pass of the loop.

        Raises:
            Overloaded: the engine would have to stall.
            StoreReadOnly, StoreDamaged: as for ``apply``.
            Whatever is raised, the batch is lost; what was written before it in this pass isn't.
        """
        ...

    def follow_batches(self, ended: Callable[[OuroError | None], None]) -> None:
        """Call ``ended`` after each batch, with None or with the reason for its loss. It must only take note."""
        ...

    def delete_range(self, family: int, start: bytes, end: bytes) -> None:
        """Delete the keys in [start, end), and ``make_room`` there."""
        ...

    def make_room(self, family: int, start: bytes, end: bytes) -> None:
        """Give back the disk space of a deleted range soon, in the background."""
        ...

    def note_garbage(self, family: int, start: bytes, end: bytes, dead_bytes: int) -> None:
        """Report that so many more bytes in [start, end) were deleted. The store makes room once that pays."""
        ...

    def sync(self, done: Callable[[Exception | None], None]) -> None:
        """Call ``done`` on the loop once all that was applied before is on disk, or with the reason why it isn't.

        Settles first. Many share one fsync.
        """
        ...

    def sync_now(self) -> None:
        """Settle, and block until all is on disk: only for a node's start. Raises as ``settle``, or StoreError."""
        ...


def get_each(store: Store, family: int, keys: list[bytes], bytes_max: int) -> list[bytes | None | Later]:
    """``Store.get_all`` by one ``get`` for each key."""
    values: list[bytes | None | Later] = []
    for key in keys:
        value = store.get(family, key)
        values.append(value)
        if isinstance(value, bytes):
            bytes_max -= len(value)
            if bytes_max < 0:
                break
    return values


ScanSlice = Callable[[bytes, bytes, bool, int], Pairs]
"""(start, end, reverse, about how many pairs the reader wants) -> what ``Store.scan`` gives in the family DATA.

A store that caches the slices of partitions has this as its method ``scan_slice``.
"""


def value_of(store: Store | FrozenStore, family: int, key: bytes) -> bytes | None:
    """Return a key's value, or None. It is a scan, which waits for the disk where ``Store.get`` says LATER."""
    return next((value for _, value in store.scan(family, key, key + b"\x00")), None)


# Lanes of a link: each is a connection of its own, so that one can't hold up another.
URGENT: Final = 0
"""Gossip, consensus, and other small messages that are sensitive to latency."""
DATA: Final = 1
"""Reads, writes and their replies."""
BULK: Final = 2
"""Hints, streams: may wait, may be throttled."""


class Link(Protocol):
    """The connection to one peer. Messages of one lane arrive in order and at most once, but may be lost.

    Attributes:
        address: the peer's address.
        is_connected: whether messages on the DATA lane can currently arrive.
    """

    address: Address
    is_connected: bool

    def send(self, lane: int, message: bytes) -> bool:
        """Queue a message; it leaves with others at the end of this pass.

        Returns:
            False: it was dropped, since the peer isn't connected or doesn't keep up.
        """
        ...


class DivertibleLink(Link, Protocol):
    """A link whose messages can take another way (``replication.detours``); ``is_connected`` is about its own.

    Attributes:
        sent_bytes: of the messages that ``send`` has accepted for the DATA lane.
    """

    sent_bytes: int

    def when_sent(self, total: int, callback: Callable[[], None]) -> None:
        """Call back once ``sent_bytes`` reaches a total, perhaps at once. It replaces an earlier callback."""
        ...

    def divert(self, detour: Callable[[int, bytes], bool] | None) -> None:
        """Pass to ``detour`` the messages that wait for a connection, and all that ``send`` gets; None ends that."""
        ...

    def send_directly(self, lane: int, message: bytes) -> bool:
        """As ``send``, but never by a detour."""
        ...


class Transport(Protocol):
    """All links of a node. Incoming messages go to a ``Receive`` callback."""

    def link(self, address: Address) -> DivertibleLink:
        """The link to a peer, the same object each time; connects when something is sent, and again after losses."""
        ...

    def forget(self, address: Address) -> None:
        """Close the link; nothing will be sent there any more."""
        ...


Receive = Callable[[Link, bytes], None]
"""(the link to the sender, message). The sender has proved that it knows the cluster's secret."""


Resolve = Callable[[Address], list[Address]]
"""Returns the addresses that a seed is known to have, at once. It may begin a look-up, which a later call reflects."""


def without_names(seed: Address) -> list[Address]:
    """Resolve a seed in a world that has only addresses."""
    return [seed]


ThreadRunner = Callable[[Callable[[], None], Callable[[], None]], None]
"""Runs its first argument on a worker thread, then its second on the loop. The first may take long, but must not raise
or touch changing state.
"""


def at_once(work: Callable[[], None], done: Callable[[], None]) -> None:
    """Run the work and then the callback, in a world without worker threads."""
    work()
    done()


class ProcessRunner(Protocol):
    """Calls a module-level function in a worker process with low CPU priority."""

    def __call__(
        self, function: Callable[..., T], arguments: tuple[object, ...], done: Callable[[T], None]
    ) -> None:
        """Start the call.

        Args:
            function: must not raise.
            done: called on the loop with its result.
        """
        ...


def call_directly(
    function: Callable[..., T], arguments: tuple[object, ...], done: Callable[[T], None]
) -> None:
    """Call the function and then the callback, in a world without worker processes."""
    done(function(*arguments))


Answered = Callable[[bytes | OuroError], None]
"""Called once with an answer, or with the reason why there is none."""


class Engine(Protocol):
    """The process beside a node that joins rows; see ``ourodb.query.sql_messages``."""

    def ask(self, number: int, question: bytes, done: Answered) -> None: ...

    def drop(self, number: int, message: bytes) -> None:
        """Cancel a request, and send ``message`` to tell the process."""
        ...


class Functions(Protocol):
    """Runs user-defined functions; see ``ourodb.server.sandbox``."""

    def call(self, keyspace: str, question: bytes, done: Answered) -> None: ...


@dataclass(frozen=True, slots=True)
class Ports:
    """Everything that one node needs from the outside world.

    Attributes:
        arm: ensures that this loop pass ends with ``Node.settle``, before anything is sent.
        in_thread: runs long work that can't be sliced.
        in_worker_process: hashes passwords, so that a flood of logins doesn't delay other requests.
        engine: runs joins; None: only CQL is accepted.
        functions: runs user-defined functions; None: they are disabled.
        resolve: gives the addresses of a seed.
        holds_clock_steps: the cluster's time holds a step of the clocks back (``cluster.gossip.common_time``). If not,
            it follows at once and records nothing, so that a simulation can let days pass by setting the clocks.
        asleep_us: returns how long the machine has been suspended, which the monotonic clock leaves out.
    """

    clock: Clock
    random: Random
    scheduler: Scheduler
    store: Store
    transport: Transport
    arm: Callable[[], None]
    in_thread: ThreadRunner = at_once
    in_worker_process: ProcessRunner = call_directly
    engine: Engine | None = None
    functions: Functions | None = None
    resolve: Resolve = without_names
    holds_clock_steps: bool = False
    asleep_us: Callable[[], int] = int
