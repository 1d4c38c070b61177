"""The simulated network: latency and reachability.

A *path* leads one way from one *place* to another. Places are numbers: machines count from 0, clients from ``CLIENTS``.
Each transmission draws its own latency, so messages of different pairs and lanes overtake each other. ``link``
keeps the order within a connection.

Latency depends on distance, and has a base, a jitter and a long tail. An ``Impairment`` makes a path slow, lossy or
narrow for a while. Paths carry streams, so a lost packet delays a message or breaks its connection. The network never
duplicates a message. ``Network.set_link`` gives two machines a lasting distance and rate (``bottleneck``), which is no
fault: a cluster has to work over it.

A cut path drops everything until it is healed. Cuts are counted, so faults may overlap. A machine without power is cut
off from all places. A connection with data in flight on a cut path is *troubled*: the network notifies it when a path
heals, and otherwise it times out.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final, Protocol

from ourodb.base.ports import Address
from ourodb.sim.bottleneck import Bottleneck
from ourodb.sim.chance import Chance
from ourodb.sim.loop import Action, Loop
from ourodb.sim.trace import WORLD, Kind, Trace

CLIENTS: Final = 1_000
"""Places of clients begin here."""

Path = tuple[int, int]
"""(from, to)"""

PACKET_BYTES: Final = 60
PACKET_PAYLOAD_BYTES: Final = 1_440
"""The headers of a packet, and the most that it carries."""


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


class Channel:
    """The state of one path. Connections keep those of their two directions.

    Attributes:
        is_open: it delivers what is sent now.
        cuts, impairments: those that aren't undone yet.
        latency: None until it is set or first needed, since a path may be cut before its machines exist.
        clogged_until_ns: when a limited bandwidth has carried all that was sent so far.
        bottleneck: None: the path has no lasting limit of its rate.
        carried_bytes: all that nodes have sent on it, with the packets' headers.
    """

    __slots__ = (
        "_network",
        "bottleneck",
        "carried_bytes",
        "clogged_until_ns",
        "cuts",
        "impairments",
        "is_open",
        "latency",
        "path",
    )

    def __init__(self, network: Network, path: Path) -> None:
        self._network = network
        self.path = path
        self.is_open = True
        self.cuts = 0
        self.impairments: list[Impairment] = []
        self.latency: Latency | None = None
        self.clogged_until_ns = 0
        self.bottleneck: Bottleneck | None = None
        self.carried_bytes = 0

    @property
    def is_good(self) -> bool:
        """Whether it is open and at most mildly impaired."""
        return self.is_open and (not self.impairments or all(one.is_mild for one in self.impairments))

    def carry(self, action: Action, argument: Any = None) -> None:
        """Run ``action(argument)`` when a packet that is sent now reaches the other end, or would if it were open."""
        self._network.loop.after(self.delay_ns(), action, argument)

    def delay_ns(self, size: int = 0) -> int:
        """Draw the delay of ``size`` bytes that are sent now."""
        latency = self.latency or self._network.latency(*self.path)
        # One draw for both: its lower half is the jitter, its upper half decides a spike.
        word = self._network.chance.word()
        delay_ns = latency.base_us * 1000 + ((word & 0xFFFF_FFFF) * (latency.jitter_us * 1000 + 1) >> 32)
        if latency.spike_one_in and (word >> 32) * latency.spike_one_in < 1 << 32:
            delay_ns += self._spike_ns(latency)
        if self.bottleneck is not None:
            delay_ns += self.bottleneck.wait_ns
        if self.impairments:
            delay_ns += self._impaired_ns(size)
        return delay_ns

    def _spike_ns(self, latency: Latency) -> int:
        chance, spike_us = self._network.chance, latency.spike_us
        for _ in range(latency.spike_doublings):
            if chance.below(2):
                break
            spike_us *= 2
        return chance.below(spike_us + 1) * 1000

    def _impaired_ns(self, size: int) -> int:
        chance = self._network.chance
        delay_ns = 0
        for impairment in self.impairments:
            slowness = impairment.slowness
            if slowness is not None:
                delay_ns += slowness.base_us * 1000 + chance.below(slowness.jitter_us * 1000 + 1)
                if chance.one_in(slowness.spike_one_in):
                    delay_ns += self._spike_ns(slowness)
            if impairment.bytes_per_second is not None:
                delay_ns += self._queueing_ns(size, impairment.bytes_per_second)
            resend_ns = chance.between(*RESEND_US) * 1000
            while chance.below(1000) < impairment.lost_permille and delay_ns < CLOGGED_NS_MAX:
                self._network.impaired += 1
                delay_ns += resend_ns
                resend_ns *= 2
        return delay_ns

    def _queueing_ns(self, size: int, bytes_per_second: int) -> int:
        """Return the delay of a packet that queues behind the earlier traffic."""
        now_ns = self._network.loop.now_ns
        begin_ns = max(now_ns, self.clogged_until_ns)
        end_ns = begin_ns + (size + PACKET_BYTES) * 1_000_000_000 // bytes_per_second
        if end_ns - now_ns > CLOGGED_NS_MAX:
            return CLOGGED_NS_MAX
        self.clogged_until_ns = end_ns
        self._network.impaired += int(begin_ns > now_ns)
        return end_ns - now_ns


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
        self._channels: dict[Path, Channel] = {}
        self._faults = 0
        """Cuts and impairments of all paths together."""
        self._healed_ns = -1
        """When a path was last healed or mended; -1 if never."""
        self._dark: dict[int, None] = {}
        self._troubled: dict[Connection, None] = {}
        self._connections: dict[Path, dict[Connection, None]] = {}
        """The open connections, by path."""

    def channel(self, source: int, target: int) -> Channel:
        channel = self._channels.get((source, target))
        if channel is None:
            channel = self._channels[source, target] = Channel(self, (source, target))
            self._judge(channel)
        return channel

    def sent_bytes(self, source: int) -> int:
        """All that a machine has sent to other nodes."""
        return sum([channel.carried_bytes for path, channel in self._channels.items() if path[0] == source])

    # Latency

    def set_latency(self, source: int, target: int, latency: Latency) -> None:
        """Set the latency of one path, in one direction."""
        self.channel(source, target).latency = latency

    def set_link(self, one: int, other: int, round_trip_ms: int, bytes_per_second: int | None = None) -> None:
        """Set the distance of two places, with a jitter of 2 %, and the rate of each direction; None is unlimited."""
        for channel in (self.channel(one, other), self.channel(other, one)):
            channel.latency = Latency(round_trip_ms * 500, round_trip_ms * 10)
            channel.bottleneck = Bottleneck(self.loop, bytes_per_second) if bytes_per_second else None

    def latency(self, source: int, target: int) -> Latency:
        channel = self.channel(source, target)
        channel.latency = latency = channel.latency or self._usual(source, target)
        return latency

    def _usual(self, source: int, target: int) -> Latency:
        if source == target:
            return LOOPBACK
        ends = [machine for machine in self.machines.values() if machine.index in (source, target)]
        if len(ends) < 2:
            return LAN
        one, other = ends
        if one.data_center != other.data_center:
            return WAN
        return RACK if one.rack == other.rack else LAN

    # Impairments

    def impair(self, paths: Iterable[Path], impairment: Impairment) -> None:
        """Degrade these paths. Impairments of one path add up."""
        for path in paths:
            self.channel(*path).impairments.append(impairment)
            self._note(Kind.IMPAIRED, (path, impairment), 1)

    def mend(self, paths: Iterable[Path], impairment: Impairment) -> None:
        """Undo one ``impair``. Connections then retransmit their delayed segments."""
        for path in paths:
            channel = self._channels[path]
            channel.impairments.remove(impairment)
            if not channel.impairments:
                channel.clogged_until_ns = 0
                for connection in list(self._connections.get(path, {})):
                    connection.on_mended()
            self._note(Kind.MENDED, (path, impairment), -1)

    @property
    def is_impaired(self) -> bool:
        return any(channel.impairments for channel in self._channels.values())

    def _note(self, kind: int, what: object, more_faults: int) -> None:
        self._faults += more_faults
        if more_faults < 0:
            self._healed_ns = self.loop.now_ns
        self.trace.note(self.loop.now_ns, WORLD, kind, repr(what).encode())

    # Cuts

    def is_open(self, source: int, target: int) -> bool:
        return self.channel(source, target).is_open

    def are_in_touch(self, one: int, other: int) -> bool:
        """Whether the paths between two places are good in both directions."""
        return self.channel(one, other).is_good and self.channel(other, one).is_good

    def cut(self, paths: Iterable[Path]) -> None:
        """Drop everything that is sent on these paths."""
        for path in paths:
            self._judge(self.channel(*path), 1)
            self._tell_cut(*path)
            self._note(Kind.CUT, path, 1)

    def heal(self, paths: Iterable[Path]) -> None:
        """Undo one ``cut`` of the same paths."""
        for path in paths:
            self._judge(self._channels[path], -1)
            self._note(Kind.HEALED, path, -1)
        self._look_at_troubled()

    def _judge(self, channel: Channel, more_cuts: int = 0) -> None:
        channel.cuts += more_cuts
        assert channel.cuts >= 0
        channel.is_open = not channel.cuts and self._dark.keys().isdisjoint(channel.path)

    def was_broken(self, within_ns: int) -> bool:
        """Whether any path is cut or impaired, or was within this time. Power losses don't count."""
        return self._faults > 0 or (self._healed_ns >= 0 and self.loop.now_ns - self._healed_ns < within_ns)

    def power(self, place: int, *, on: bool) -> None:
        """Record that a machine has gained or lost power."""
        if on:
            self._dark.pop(place, None)
        else:
            self._dark[place] = None
        for channel in self._channels.values():
            self._judge(channel)
        if on:
            self._look_at_troubled()
        else:
            for source, target in list(self._connections):
                if place in (source, target):
                    self._tell_cut(source, target)

    def opened_on(self, path: Path) -> dict[Connection, None]:
        """Return the open connections of a path; each adds and removes itself."""
        return self._connections.setdefault(path, {})

    def connections(self) -> list[Connection]:
        """Return the open connections."""
        return [connection for path in self._connections.values() for connection in path]

    def _tell_cut(self, source: int, target: int) -> None:
        for path in ((source, target), (target, source)):
            for connection in list(self._connections.get(path, {})):
                connection.on_cut()

    def trouble(self, connection: Connection) -> None:
        """Record that a connection has data that can't be delivered or acknowledged."""
        self._troubled[connection] = None

    def _look_at_troubled(self) -> None:
        troubled, self._troubled = self._troubled, {}
        for connection in troubled:
            connection.look_again()
