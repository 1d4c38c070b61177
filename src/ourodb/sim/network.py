"""The simulated network: latency and reachability.

A *path* leads one way from one *place* to another. Places are numbers: machines count from 0, clients from ``CLIENTS``.
Each transmission draws its own latency, so messages of different pairs and lanes overtake each other. ``link``
keeps the order within a connection.

Latency depends on distance, and has a base, a jitter and a long tail. An ``Impairment`` makes a path slow, lossy or
narrow for a while. Paths carry streams, so a lost packet delays a message or breaks its connection. The network never
duplicates a message.

A cut path drops everything until it is healed. Cuts are counted, so faults may overlap. A machine without power is cut
off from all places. A connection with data in flight on a cut path is *troubled*: the network notifies it when a path
heals, and otherwise it times out.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final, Protocol

from ourodb.ports import Address
from ourodb.sim.chance import Chance
from ourodb.sim.loop import Loop
from ourodb.sim.trace import WORLD, Kind, Trace

CLIENTS: Final = 1_000
"""Places of clients begin here."""

Path = tuple[int, int]
"""(from, to)"""

PACKET_BYTES: Final = 60
"""Header bytes added to each transmission."""


@dataclass(frozen=True, slots=True)
class Latency:
    """The latency distribution of a path.

    Attributes:
        base_us: the minimum.
        jitter_us: up to this much more, uniformly distributed.
        spike_one_in: one in this many transmissions (0: none) is queued for up to ``spike_us`` more.
        spike_doublings: how often a spike's bound may double, each time with probability 1/2. This gives a long tail,
            in which twice the delay is half as likely.
    """

    base_us: int
    jitter_us: int
    spike_one_in: int = 0
    spike_us: int = 0
    spike_doublings: int = 0


RACK: Final = Latency(50, 150, 4_000, 5_000, 3)
"""Within a rack."""
LAN: Final = Latency(100, 300, 2_000, 10_000, 4)
"""Between two racks of a data centre, and from clients."""
WAN: Final = Latency(20_000, 5_000, 500, 60_000, 4)
"""Between two data centres."""
LOOPBACK: Final = Latency(10, 20)
"""Within a machine."""


@dataclass(frozen=True, slots=True)
class Impairment:
    """A temporary degradation of a path.

    Attributes:
        slowness: latency added to the path's own, or None.
        lost_permille: packet loss. A lost packet is retransmitted after ``RESEND_US``, with exponential backoff.
        bytes_per_second: bandwidth, shared by all connections on the path; None is unlimited.
    """

    slowness: Latency | None = None
    lost_permille: int = 0
    bytes_per_second: int | None = None

    @property
    def is_mild(self) -> bool:
        """Whether a cluster is expected to stay available under it."""
        return (
            (self.slowness is None or self.slowness.base_us <= 5_000)
            and self.lost_permille <= 10
            and self.bytes_per_second is None
        )


RESEND_US: Final = (10_000, 200_000)
"""(least, most) delay of the first retransmission: from a fast retransmit to a timeout."""
CLOGGED_NS_MAX: Final = 3_000_000_000
"""The longest wait on a path of limited bandwidth. Beyond it the queue is full and packets count as lost; connections
have timed out by then.
"""


class Host(Protocol):
    """What has an address in the network; see ``machine.Machine``."""

    index: int
    data_center: str
    rack: str
    process: Any


class Connection(Protocol):
    """What the network tells of changes to its path; see ``link.Connection``."""

    def on_cut(self) -> None: ...

    def on_mended(self) -> None: ...

    def look_again(self) -> None: ...

    def reset(self) -> None: ...


class Network:
    """All paths of a world.

    Attributes:
        loop, trace, chance: the world's.
        machines: by address.
        impaired: packets that an ``Impairment`` has lost or queued.
    """

    def __init__(self, loop: Loop, trace: Trace, chance: Chance) -> None:
        self.loop = loop
        self.trace = trace
        self.chance = chance
        self.machines: dict[Address, Host] = {}
        self.impaired = 0
        self._healed_ns = -1
        """When a path was last healed or mended; -1 if never."""
        self._latencies: dict[Path, Latency] = {}
        self._impairments: dict[Path, list[Impairment]] = {}
        self._clogged_until_ns: dict[Path, int] = {}
        self._cuts: dict[Path, int] = {}
        self._dark: dict[int, None] = {}
        self._troubled: dict[Connection, None] = {}
        self._connections: dict[Path, dict[Connection, None]] = {}
        """The open connections, by path."""

    # Latency

    def set_latency(self, source: int, target: int, latency: Latency) -> None:
        """Set the latency of one path, in one direction."""
        self._latencies[source, target] = latency

    def latency(self, source: int, target: int) -> Latency:
        if (source, target) not in self._latencies:
            self.set_latency(source, target, self._usual(source, target))
        return self._latencies[source, target]

    def delay_ns(self, source: int, target: int, size: int = 0) -> int:
        """Draw the delay of ``size`` bytes that are sent now."""
        path = (source, target)
        latency = self.latency(source, target)
        # One draw for both: its lower half is the jitter, its upper half decides a spike.
        word = self.chance.word()
        delay_ns = latency.base_us * 1000 + ((word & 0xFFFF_FFFF) * (latency.jitter_us * 1000 + 1) >> 32)
        if latency.spike_one_in and (word >> 32) * latency.spike_one_in < 1 << 32:
            delay_ns += self._spike_ns(latency)
        if path in self._impairments:
            delay_ns += self._impaired_ns(path, size)
        return delay_ns

    def _spike_ns(self, latency: Latency) -> int:
        spike_us = latency.spike_us
        for _ in range(latency.spike_doublings):
            if self.chance.below(2):
                break
            spike_us *= 2
        return self.chance.below(spike_us + 1) * 1000

    def _usual(self, source: int, target: int) -> Latency:
        if source == target:
            return LOOPBACK
        places = [
            (machine.data_center, machine.rack)
            for machine in self.machines.values()
            if machine.index in (source, target)
        ]
        if len(places) < 2:
            return LAN
        one, other = places
        if one[0] != other[0]:
            return WAN
        return RACK if one == other else LAN

    # Impairments

    def impair(self, paths: Iterable[Path], impairment: Impairment) -> None:
        """Degrade these paths. Impairments of one path add up."""
        for path in paths:
            self._impairments.setdefault(path, []).append(impairment)
            self.trace.note(self.loop.now_ns, WORLD, Kind.IMPAIRED, repr((path, impairment)).encode())

    def mend(self, paths: Iterable[Path], impairment: Impairment) -> None:
        """Undo one ``impair``. Connections then retransmit their delayed segments."""
        for path in paths:
            left = self._impairments[path]
            left.remove(impairment)
            self._healed_ns = self.loop.now_ns
            if not left:
                del self._impairments[path]
                self._clogged_until_ns.pop(path, None)
                for connection in list(self._connections.get(path, ())):
                    connection.on_mended()
            self.trace.note(self.loop.now_ns, WORLD, Kind.MENDED, repr((path, impairment)).encode())

    def is_good(self, source: int, target: int) -> bool:
        """Whether a path is open and at most mildly impaired."""
        return self.is_open(source, target) and all(
            impairment.is_mild for impairment in self._impairments.get((source, target), ())
        )

    @property
    def is_impaired(self) -> bool:
        return bool(self._impairments)

    def is_path_impaired(self, source: int, target: int) -> bool:
        return (source, target) in self._impairments

    def _impaired_ns(self, path: Path, size: int) -> int:
        chance = self.chance
        delay_ns = 0
        for impairment in self._impairments[path]:
            slowness = impairment.slowness
            if slowness is not None:
                delay_ns += slowness.base_us * 1000 + chance.below(slowness.jitter_us * 1000 + 1)
                if chance.one_in(slowness.spike_one_in):
                    delay_ns += self._spike_ns(slowness)
            if impairment.bytes_per_second is not None:
                delay_ns += self._queueing_ns(path, size, impairment.bytes_per_second)
            resend_ns = chance.between(*RESEND_US) * 1000
            while chance.below(1000) < impairment.lost_permille and delay_ns < CLOGGED_NS_MAX:
                self.impaired += 1
                delay_ns += resend_ns
                resend_ns *= 2
        return delay_ns

    def _queueing_ns(self, path: Path, size: int, bytes_per_second: int) -> int:
        """Return the delay of a packet that queues behind the earlier traffic on this path."""
        now_ns = self.loop.now_ns
        begin_ns = max(now_ns, self._clogged_until_ns.get(path, 0))
        end_ns = begin_ns + (size + PACKET_BYTES) * 1_000_000_000 // bytes_per_second
        if end_ns - now_ns > CLOGGED_NS_MAX:
            return CLOGGED_NS_MAX
        self._clogged_until_ns[path] = end_ns
        self.impaired += begin_ns > now_ns
        return end_ns - now_ns

    # Cuts

    def is_open(self, source: int, target: int) -> bool:
        """Whether the path delivers what is sent now."""
        return (source, target) not in self._cuts and source not in self._dark and target not in self._dark

    def cut(self, paths: Iterable[Path]) -> None:
        """Drop everything that is sent on these paths."""
        for path in paths:
            self._cuts[path] = self._cuts.get(path, 0) + 1
            self._tell_cut(*path)
            self.trace.note(self.loop.now_ns, WORLD, Kind.CUT, repr(path).encode())

    def heal(self, paths: Iterable[Path]) -> None:
        """Undo one ``cut`` of the same paths."""
        for path in paths:
            left = self._cuts.pop(path) - 1
            self._healed_ns = self.loop.now_ns
            if left:
                self._cuts[path] = left
            self.trace.note(self.loop.now_ns, WORLD, Kind.HEALED, repr(path).encode())
        self._look_at_troubled()

    def was_broken(self, within_ns: int) -> bool:
        """Whether any path is cut or impaired, or was within this time. Power losses don't count."""
        is_healed_lately = self._healed_ns >= 0 and self.loop.now_ns - self._healed_ns < within_ns
        return bool(self._cuts) or self.is_impaired or is_healed_lately

    def power(self, place: int, *, on: bool) -> None:
        """Record that a machine has gained or lost power."""
        if on:
            self._dark.pop(place, None)
            self._look_at_troubled()
        else:
            self._dark[place] = None
            for source, target in list(self._connections):
                if place in (source, target):
                    self._tell_cut(source, target)

    def register(self, connection: Connection, source: int, target: int) -> None:
        """Track a newly opened connection."""
        self._connections.setdefault((source, target), {})[connection] = None

    def unregister(self, connection: Connection, source: int, target: int) -> None:
        """Stop tracking a closed connection."""
        self._connections[source, target].pop(connection, None)

    def connections(self) -> list[Connection]:
        """Return the open connections."""
        return [connection for path in self._connections.values() for connection in path]

    def _tell_cut(self, source: int, target: int) -> None:
        for path in ((source, target), (target, source)):
            for connection in list(self._connections.get(path, ())):
                connection.on_cut()

    def trouble(self, connection: Connection) -> None:
        """Record that a connection has data that can't be delivered or acknowledged."""
        self._troubled[connection] = None

    def _look_at_troubled(self) -> None:
        troubled, self._troubled = self._troubled, {}
        for connection in troubled:
            connection.look_again()
