"""What the tests of many seats share: a server's requests, and a server with nothing but a lock manager."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from tests.harness.seated import Client, Serving, cells_of
from tests.harness.virtual_ring import PASS, Message
from tests.replication.kv.locking import C, holder, lock

from ourodb.client.key_client import Answer
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.protocol import (
    COUNT,
    COUNTED,
    COUNTING,
    ENTRIES,
    HEAD_KEY,
    NO_WAIT,
    OK,
    READ_SET,
)
from ourodb.replication.kv.messages.read_messages import Advance, decode_question
from ourodb.replication.kv.replica.counters import STATE
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY

LAUNCHER, APPLIER, FIRST_LOCK_PROXY = 1, 2, 1_000
"""Their processes."""
NOT_AVAILABLE = b"55P03could not obtain lock"
RISING = (1, 1, 1 << 62, False)
"""The increment, the first and the last value, and whether it cycles."""


def word(number: int) -> bytes:
    return number.to_bytes(8, "big")


def names(invalidation: bytes, key: bytes) -> bool:
    cells = protocol.decode_cells(invalidation)
    pairs = zip(cells[::2], cells[1::2], strict=True)
    return any(first == key if end is None else first <= key < end for first, end in pairs if first)


def values_in(invalidation: bytes) -> list[tuple[int, dict[bytes, bytes | None]]]:
    cells = protocol.decode_cells(invalidation)
    found = [body for first, body in zip(cells[::2], cells[1::2], strict=True) if not first]
    pieces = [(int.from_bytes(body[:8], "big"), protocol.decode_cells(body, 8)) for body in found]
    return [(at_us, dict(zip(piece[::2], piece[1::2], strict=True))) for at_us, piece in pieces]


class Told(NamedTuple):
    """The answer to a ``MOMENT``."""

    moment: int
    head: int
    invalidations: list[tuple[int, bytes]]

    def time_of(self, key: bytes) -> int:
        """From which a cache may know the key; 0: it keeps what it has."""
        return max(
            (at_us for at_us, invalidation in self.invalidations if names(invalidation, key)), default=0
        )

    def values(self) -> list[tuple[int, dict[bytes, bytes | None]]]:
        """The times and the writes of the commits that have sent theirs."""
        return [each for _, invalidation in self.invalidations for each in values_in(invalidation)]


def told_in(answer: Answer) -> Told:
    first, *cells = answer.cells
    times = [int.from_bytes(cell, "big") for cell in cells[::2]]
    return Told(
        answer.moment, protocol.HEAD_AND_ERA.unpack(first)[0], list(zip(times, cells[1::2], strict=True))
    )


def told(client: Client, since_us: int = 0, least_us: int = protocol.NEW) -> Told:
    return told_in(client.ok(protocol.MOMENT, [word(since_us)], moment=least_us))


def next_entry(client: Client, piece: bytes = b"piece") -> dict[bytes, bytes | None]:
    """Lock the head, and return the writes that add an entry."""
    number = word(1 + int.from_bytes(lock(client, HEAD_KEY)[0] or b"", "big"))
    return {HEAD_KEY: number, ENTRIES + number + (1).to_bytes(4, "big"): piece}


def commit_fates(client: Client, fates: Mapping[bytes, bytes]) -> int:
    return client.ok(protocol.COMMIT, cells_of(fates) + cells_of(next_entry(client)), count=len(fates)).moment


def befall(ring: Serving, fate: str, is_meant: Callable[[Message], bool]) -> None:
    ring.fate = lambda message: fate if is_meant(message) else PASS


def is_notice(message: Message) -> bool:
    return message.verb == Verb.NOTICES


def is_fence(message: Message) -> bool:
    is_question = message.verb == Verb.SEAT_READ and not message.is_reply
    return is_question and isinstance(decode_question(message.body).item, Advance)


def is_from_oracle_to_follower(ring: Serving, message: Message) -> bool:
    number = ring.range_of(CEILING_KEY).id.to_bytes(4, "big")
    return message.verb == Verb.COPY and message.sender == 3 and message.body[:4] == number


def ask_broadcast(client: Client, *locks: bytes, held: int = 0, flags: int = 0) -> int:
    return client.send(protocol.BROADCAST_LOCKS, [bytes(4), *locks], count=held, flags=flags)


class Server:
    """A launcher, its lock proxies and an applier. All its locks are exclusive, and their waiters queue.

    Attributes:
        holders: the process that has each lock.
        victims: the processes whose waits the gateway has ended.
        entries: those that the applier has got. It adopts them at once, if ``adopts``.
    """

    def __init__(self, ring: Serving, index: int, *, adopted: int = 0, adopts: bool = True) -> None:
        self.holders: dict[bytes, int] = {}
        self.victims: list[int] = []
        self.entries: list[Answer] = []
        self.lock_proxies: list[Client] = []
        self.adopts = adopts
        self.is_open = False
        self._ring, self._index = ring, index
        self._waits: dict[int, tuple[bytes, int, Callable[[], None]]] = {}
        self._wanted: dict[int, list[bytes]] = {}
        self._applier = self._connect(APPLIER, self._have_entry)
        self.launcher = self._connect(LAUNCHER, self._watched)
        self.adopt(adopted)
        self._watch()

    def _connect(self, process: int, on_answer: Callable[[Answer], None]) -> Client:
        latest = self._ring.seat_index
        client = Client(self._ring.at(self._index))
        client.on_answer = on_answer
        client.send(protocol.HELLO, moment=self._ring.gateway.seat, count=process, flags=NO_WAIT)
        self._ring.at(latest)
        return client

    def adopt(self, number: int) -> None:
        self._applier.send(protocol.ADOPT, moment=number)

    def _have_entry(self, answer: Answer) -> None:
        self.entries.append(answer)
        if self.adopts:
            self.adopt(int.from_bytes(answer.cells[0], "big"))

    def stands_in(self, lock: bytes) -> bool:
        return self.holders.get(lock, 0) >= FIRST_LOCK_PROXY

    def take(self, process: int, lock: bytes, then: Callable[[], None] = lambda: None) -> None:
        if self.holders.setdefault(lock, process) == process:
            then()
        else:
            self._waits[process] = lock, self._ring.machines[self._index].clock.wall_us(), then
            self._watch()

    def free(self, lock: bytes) -> None:
        del self.holders[lock]
        for process, (wanted, _, then) in self._waits.items():
            if wanted == lock:
                del self._waits[process]
                self.take(process, lock, then)
                break
        self._watch()

    def _watch(self) -> None:
        waits, ahead = [], {lock: [holder] for lock, holder in self.holders.items()}
        for process, (wanted, since_us, _) in self._waits.items():
            waits += [protocol.WAIT.pack(process, blocker, since_us, wanted) for blocker in ahead[wanted]]
            ahead[wanted].append(process)
        flags = protocol.IS_OPEN * self.is_open
        self.launcher.send(protocol.WATCH, waits, count=len(self.lock_proxies), flags=flags)

    def _watched(self, answer: Answer) -> None:
        self.is_open |= bool(answer.flags & protocol.MORE)
        for wait in answer.cells:
            self.victims.append(protocol.WAIT.unpack(wait)[0])
            del self._waits[self.victims[-1]]
        while len(self.lock_proxies) < answer.moment:
            process = FIRST_LOCK_PROXY + len(self.lock_proxies)
            self.lock_proxies.append(self._connect(process, partial(self._carry_out, process)))
            self.lock_proxies[-1].send(protocol.LOCK_PROXY)
        self._watch()

    def _carry_out(self, process: int, request: Answer) -> None:
        client, kept = (
            self.lock_proxies[process - FIRST_LOCK_PROXY],
            int.from_bytes(b"".join(request.cells[1:2]), "big"),
        )
        locks = self._wanted[process] = self._wanted.get(process, [])[:kept] + request.cells[2:]
        if self._waits.pop(process, None):
            self._watch()
        for each in [each for each, owner in self.holders.items() if owner == process and each not in locks]:
            self.free(each)
        missing = [each for each in locks if self.holders.get(each) != process]
        if request.status != OK:
            self._ring.soon(self._index, client.session.close)
        elif not missing:
            client.send(protocol.LOCK_PROXY, moment=request.moment)
        elif request.flags & NO_WAIT and missing[0] in self.holders:
            client.send(protocol.LOCK_PROXY, [NOT_AVAILABLE], moment=request.moment)
        else:
            self.take(process, missing[0], partial(self._carry_out, process, request))


def open_servers(ring: Serving) -> tuple[Server, Server]:
    """Of the machines 0 and 4."""
    low, high = Server(ring, 0), Server(ring, 4)
    ring.until(lambda: low.is_open and high.is_open)
    return low, high


def reader_of(ring: Serving, read: bytes, locked: bytes) -> Client:
    client = holder(ring, locked)
    client.send(READ_SET, [read, read + b"\0"], moment=client.moment())
    return client


def ask_count(
    client: Client, wanted: int = 1, ticket: int = 0, kept: int = 0, *, kind: tuple = RISING, at: bytes = C
) -> int:
    return client.send(COUNT, [at, COUNTING.pack(*kind, wanted, ticket, kept)])


def counted(client: Client, number: int) -> tuple[int, int, bool, int]:
    return COUNTED.unpack(client.wait(number).cells[0])


def next_value(client: Client) -> int:
    return counted(client, ask_count(client))[0]


def two_clients(ring: Serving, first: int = 1) -> tuple[Client, Client]:
    """Of both seats. C is a new sequence."""
    other, client = ring.at(4).connect(), ring.at(0).connect()
    client.commit({C: STATE.pack(first, False)})
    return client, other
