"""The state that all proposers of a node share: the source of ballots, the queues, and the links to peers."""

from __future__ import annotations

from ourodb.base.ports import Ports
from ourodb.replication.ring.paxos.acceptor import Acceptor
from ourodb.replication.ring.paxos.ballots import Ballot
from ourodb.replication.ring.paxos.queue import PartitionQueues
from ourodb.replication.ring.write import WriteContext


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
