"""The messages of a transaction, when each node brings a range and clients of its own.

If this fails, something goes from each seat to every node, and so costs more with each machine that is added. Some
growth is by design: a client's own node leads one range in 6, but only one in 48.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import count
from statistics import mean

import pytest

from ourodb.base.ports import Link
from ourodb.cluster.metadata.commands import PlaceRanges, SplitRange
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.kv.messages.protocol import NO_KEY_UPDATE
from ourodb.sim.checkers.servers import ServerLog
from ourodb.sim.logs import captured
from ourodb.sim.ouro import build_unwatched
from ourodb.sim.tasks import Script
from ourodb.sim.workloads.open_transactions.applications import ACCOUNTS
from ourodb.sim.workloads.open_transactions.backend import Backend, key_of
from ourodb.sim.workloads.open_transactions.cache import Cache
from ourodb.sim.workloads.open_transactions.peer_server import PeerServer
from ourodb.sim.workloads.open_transactions.servers import Connection, Servers
from ourodb.sim.world import World
from ourodb.storage.records.pieces import position_of

pytestmark = pytest.mark.slow

ROWS = 1_000
"""In each range."""
PAUSE_US_MAX = 20_000
WINDOW_S = 0.5
"""Each seat beats twice in this time, and deletes its records once."""


class Cluster:
    """Each node has replicas of three ranges, and one client. No cache spares a read.

    Attributes:
        messages: those between nodes, by verb, but for gossip, pings and the metadata log; ``test_scale`` has gossip.
        transactions: how many have succeeded.
    """

    def __init__(self, world: World, size: int) -> None:
        self.messages: Counter[str] = Counter()
        self.transactions = 0
        self._world, self._size = world, size
        self._numbers = count(1)
        self._cache = Cache(0, world.chance)
        self._peer_servers: dict[int, PeerServer] = {}
        for machine in world.add_machines(size, build_unwatched):
            machine.tokens, machine.repair_every_s = 1, 0
        world.start(world.machines)
        self._nodes = [machine.program.member for machine in world.machines]
        for machine, node in zip(world.machines, self._nodes, strict=True):
            machine.program.receive = partial(self._receive, machine.program.receive)
            node.peers.gathers_ms = 0
            # The balancer would take minutes.
            node.metadata.range_placer._is_submitting = True
        self._connections = self._seat_all()
        self._spread_ranges()
        self._until(lambda: all(server.is_open for server in self._peer_servers.values()))

    def _receive(self, receive: Callable[[Link, bytes], None], link: Link, message: bytes) -> None:
        if not Verb.GOSSIP <= message[0] <= Verb.PING:
            self.messages[Verb(message[0]).name] += 1
        receive(link, message)

    def _until(self, condition: Callable[[], bool]) -> None:
        assert self._world.carry_out(self._world.poll(condition, 60, 0.01), 61)

    def _submit(self, command: object) -> None:
        outcomes: list[object] = []
        first = self._nodes[0]
        first.ports.scheduler.soon(partial(first.metadata.submit_member, command, outcomes.append))
        assert self._world.run_until(lambda: bool(outcomes), 60)
        assert not isinstance(outcomes[0], Exception), outcomes

    def _seat_all(self) -> list[Connection]:
        servers = Servers(self._world)
        servers.watch()
        self._until(lambda: len(servers.seated) == self._size)
        for launcher in map(servers.connect, servers.seated):
            server = PeerServer(launcher, self._cache, ServerLog(), self._world.chance)
            self._peer_servers[launcher.seat] = server
            self._world.spawn(server.run())
        return list(map(servers.connect, servers.seated))

    def _range(self, part: int) -> Range:
        position = position_of(key_of(ACCOUNTS, part))
        return next(each for each in self._nodes[0].view.ranges.values() if each.has(position))

    def _spread_ranges(self) -> None:
        parts, ids = range(self._size), [node.peers.me for node in self._nodes] * 2
        for part in parts:
            self._submit(SplitRange(self._range(part).id, position_of(key_of(ACCOUNTS, part))))
        places = {self._range(part).id: tuple(ids[part : part + 3]) for part in parts}
        self._submit(PlaceRanges(tuple(places.items())))
        self._until(lambda: all({*self._range(part).holders} == {*ids[part : part + 3]} for part in parts))

    def _begin(self, connection: Connection) -> Backend:
        return Backend(connection, self._peer_servers, self._cache, next(self._numbers), self._world.chance)

    def _meet_leaders(self, connection: Connection) -> Script[None]:
        """A seat's first step at a leader costs a redirection and an era."""
        backend = self._begin(connection)
        keys = [key_of(ACCOUNTS, part, ROWS + connection.seat) for part in range(self._size)]
        yield from backend.lock(NO_KEY_UPDATE, *keys)
        backend.roll_back()

    def _work(self, connection: Connection, writes_one_in: int) -> Script[None]:
        """Read or update a row in each of two ranges."""
        random = self._world.chance.child(f"client {connection.seat}")
        for turn in count(connection.seat):
            yield self._world.sleep(random.below(PAUSE_US_MAX) / 1e6)
            backend, parts = self._begin(connection), sorted(random.sample(range(self._size), 2))
            keys = [key_of(ACCOUNTS, part, random.below(ROWS)) for part in parts]
            if turn % writes_one_in == 0:
                for key in keys:
                    yield from backend.lock(NO_KEY_UPDATE, key)
                    backend.write(key)
                yield from backend.commit()
            else:
                yield from backend.get(*keys)
            self.transactions += 1

    def measure(self, writes_one_in: int) -> dict[str, float]:
        """The messages of one transaction, by verb. The window ends before a new seat sweeps the old records."""
        meetings = [self._world.spawn(self._meet_leaders(each)) for each in self._connections]
        self._until(lambda: all(meeting.is_kept for meeting in meetings))
        for connection in self._connections:
            self._world.spawn(self._work(connection, writes_one_in))
        self._world.run_for(WINDOW_S / 5)
        self.messages, self.transactions = Counter(), 0
        self._world.run_for(WINDOW_S)
        return {verb: number / self.transactions for verb, number in self.messages.items()}


def messages_of(size: int, writes_one_in: int = 4, seed: int = 1) -> dict[str, float]:
    world = World(seed)
    with captured(world) as bugs:
        found = Cluster(world, size).measure(writes_one_in)
    assert not bugs
    return found


def test_from_6_to_48_nodes_a_transactions_messages_grow_by_at_most_a_fifth() -> None:
    """The small cluster has few transactions, so it takes several seeds."""
    few, many = [messages_of(6, seed=seed) for seed in range(4)], messages_of(48)
    assert sum(many.values()) <= 1.2 * mean(sum(each.values()) for each in few), (few, many)
