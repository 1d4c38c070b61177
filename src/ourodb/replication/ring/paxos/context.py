"""The state that all proposers of a node share: the source of ballots, the queues, and the links to peers."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from ourodb.base import limits
from ourodb.base.ports import Ports
from ourodb.errors import Overloaded
from ourodb.replication.ring.paxos.acceptor import Acceptor
from ourodb.replication.ring.paxos.ballots import Ballot
from ourodb.replication.ring.write import WriteContext

Begin = Callable[[], None]


class PartitionQueues:
    """Queues a coordinator's conditional statements, so that one runs per partition at a time."""

    __slots__ = ("_later", "_queues")

    def __init__(self, later: Callable[[Begin], None]) -> None:
        """
        Args:
            later: runs something after the present pass.
        """
        self._later = later
        self._queues: dict[bytes, deque[Begin]] = {}
        """By partition: the running statement, then those that wait."""

    def take(self, key: bytes, begin: Begin) -> None:
        """Call ``begin`` now, or when the earlier statements have left.

        Raises:
            Overloaded: too many wait.
        """
        queue = self._queues.get(key)
        if queue is None:
            self._queues[key] = deque((begin,))
            begin()
        elif len(queue) < limits.CAS_QUEUE_MAX:
            queue.append(begin)
        else:
            raise Overloaded("too many conditional statements wait for the same partition")

    def leave(self, key: bytes) -> None:
        """End the running statement, and start the next."""
        queue = self._queues[key]
        queue.popleft()
        if queue:
            self._later(queue[0])
        else:
            del self._queues[key]


class PaxosContext:
    """The state that all proposers of a node share.

    Attributes:
        queues: queues the statements on each partition.
        contentions: how many ballots were lost to other proposers.
        unknown: how many statements ended with an unknown outcome.
    """

    def __init__(self, ports: Ports, acceptor: Acceptor, writing: WriteContext, generation: int) -> None:
        """
        Args:
            generation: of this run of the node: ballots of different runs differ, whatever the clock does.
        """
        self._last_us = 0
        self._generation = generation & 0xFFFF_FFFF
        self.peers = peers = writing.peers
        self.acceptor = acceptor
        self.writing = writing
        self.clock = ports.clock
        self.random = ports.random
        self.scheduler = ports.scheduler
        self.contentions = 0
        self.unknown = 0
        self.queues = PartitionQueues(peers.later)

    def next_ballot(self, above: Ballot) -> Ballot:
        """Return a new, unique ballot that is higher than ``above``."""
        self._last_us = max(self.peers.timestamps.next_us(), above[0] + 1, self._last_us + 1)
        return self._last_us, self.peers.me << 32 | self._generation
