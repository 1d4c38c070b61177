"""Checks that this node's schema is current, before it refuses a statement that names something unknown.

A change is acknowledged when all live members have applied it. A node that was down, paused or cut off at that moment
learns of it a little later, from the epochs in messages and gossip. Until then it would tell clients that a table
doesn't exist which another client has created. So it first asks the voters for their epochs. Any majority of them
includes one that has every change acknowledged before the request. The node catches up with the highest epoch among the
responses, and retries the statement once. Valid statements pay nothing for this, invalid ones a round trip.

One round of requests runs at a time. A caller that arrives during a round waits for the next one, because the responses
may predate the change that its client has seen.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base import limits
from ourodb.base.ports import NodeId, Scheduler
from ourodb.cluster.metadata.consensus import Consensus
from ourodb.cluster.metadata.messages import AwaitEpoch, encode_body
from ourodb.cluster.metadata.peers import Peers
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.raft.leadership import majority

Answered = Callable[[], None]

Live = Callable[[tuple[NodeId, ...]], list[NodeId]]
"""Returns those of some voters that are alive as far as is known, this node included."""


class Inquiries:
    """This node's rounds of asking the voters for their epochs."""

    def __init__(self, consensus: Consensus, peers: Peers, scheduler: Scheduler, live: Live) -> None:
        self._consensus = consensus
        self._peers = peers
        self._scheduler = scheduler
        self._live = live
        self._waiting: list[Answered] = []
        self._next: list[Answered] = []
        self._asked: dict[int, NodeId] = {}
        self._heard: dict[NodeId, int] = {}
        self._until_ms = 0

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def ask(self, done: Answered) -> bool:
        """Return whether a majority can be asked; if so, call ``done`` once this node has caught up, or on timeout.

        ``done`` isn't called before this returns.
        """
        if not self._can_be_answered():
            return False
        if self._waiting:
            self._next.append(done)
        else:
            self._waiting.append(done)
            self._begin()
        return True

    def on_reply(self, sender: NodeId, request: int, epoch: int) -> None:
        """Record a voter's epoch; ``catch_up`` pulls the missing entries."""
        if self._asked.pop(request, None) is not None:
            self._heard[sender] = epoch
            self.check_round()

    def check_round(self) -> None:
        """End the round if a majority has responded and this node has caught up."""
        consensus = self._consensus
        if not self._waiting:
            return
        voters = consensus.view.voters
        epoch = consensus.view.epoch
        heard = sum(1 for voter in voters if voter == consensus.me or voter in self._heard)
        if heard >= majority(voters) and epoch >= max(self._heard.values(), default=0):
            self._end()

    def tick(self, now_ms: int) -> None:
        """End a round that timed out, or ask the voters that were unreachable before."""
        if self._waiting and now_ms >= self._until_ms:
            self._end()
        elif self._waiting:
            self._ask_voters()

    def stop(self) -> None:
        """Drop all callbacks."""
        self._waiting, self._next = [], []

    def _can_be_answered(self) -> bool:
        consensus = self._consensus
        voters = consensus.view.voters
        return voters != (consensus.me,) and len(self._live(voters)) >= majority(voters)

    def _begin(self) -> None:
        self._until_ms = self._consensus.now_ms + self._consensus.round_trips.timeout_ms(
            limits.METADATA_INQUIRY_MS, 3
        )
        self._heard = {}
        self._asked = {}
        self._ask_voters()

    def _ask_voters(self) -> None:
        """Ask each voter once; if a request is lost, that voter just isn't counted."""
        body = encode_body(AwaitEpoch(0))
        asked = (*self._asked.values(), *self._heard, self._consensus.me)
        for voter in self._consensus.view.voters:
            if voter not in asked:
                request = self._peers.ask(voter, Verb.AWAIT_EPOCH, body)
                if request:
                    self._asked[request] = voter

    def _end(self) -> None:
        waiting, self._waiting, self._next = self._waiting, self._next, []
        if self._waiting:
            self._begin()
        for done in waiting:
            # Later, because the node may be in the middle of applying an entry.
            self._scheduler.soon(done)
