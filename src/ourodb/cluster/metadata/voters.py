"""Chooses the voters of the metadata log, and replaces them.

A cluster of one or two members has one voter, from three members on three, from seven on five. The number is odd, since
one more makes the majority larger and not safer. With two voters of two members the loss of either would stop schema
changes; with one, only the loss of that one does.

Voters are spread over failure domains: data centres first, then racks, then hosts; ties go to the lower id. Where data
centres can't have equally many voters, those with more members have more, so the larger of two keeps the majority.
Where five voters would give one of three domains a majority, as with racks of five, one and one members, three vote.

A voter that has been down for ten seconds is replaced by a live member, if there is one. A voter that is about to leave
is replaced first, so that a failure right after its departure is tolerated; if it leads, it transfers the leadership
first. A removed voter is dropped before its successor is added: it counts against the majority and never returns, so
the successor would have to be alive for there to be one. Voters also move when a better spread becomes possible, as
with a new data centre. The leader makes one change at a time, and adds before it drops a voter that may return, so
fault tolerance never sinks. It grows an odd number only if it can make it odd again.

A new voter counts against the majority from the moment it is proposed, and the failure detector needs some seconds to
notice a death. So the leader proposes a candidate only after it has confirmed, within a second, that it has all
committed entries. A candidate that doesn't is skipped for a while.

Source: Ongaro 2014, "Consensus: Bridging Theory and Practice", section 4.2.1 (new servers catch up before they vote).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.consensus import Consensus
from ourodb.cluster.metadata.messages import AwaitEpoch, encode_body
from ourodb.cluster.metadata.peers import Peers
from ourodb.cluster.metadata.ranges import going_nodes
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.topology.failure_domains import DOMAINS_NEEDED, failure_domains
from ourodb.cluster.topology.model import Member

VOTERS_OF_MEMBERS: Final = ((7, 5), (3, 3), (1, 1))
"""(from so many members on, so many voters)."""


def voters_wanted(members: int) -> int:
    """How many voters a ring of so many members has."""
    return next((voters for least, voters in VOTERS_OF_MEMBERS if members >= least), 0)


def voter_count(members: Mapping[NodeId, Member], lost: Collection[NodeId]) -> int:
    """How many voters these members should have: as many as their number asks for, if their failure domains allow it.

    Args:
        lost: members that shouldn't vote.
    """
    wanted = voters_wanted(len(members))
    able = [member for node, member in members.items() if node not in lost]
    if wanted > DOMAINS_NEEDED and (
        _are_too_uneven(members.values(), wanted) or _are_too_uneven(able, wanted)
    ):
        return DOMAINS_NEEDED
    return wanted


def _are_too_uneven(members: Collection[Member], voters: int) -> bool:
    """Whether so many voters among these members would have a majority in one of three failure domains."""
    for domain_of in failure_domains(members):
        sizes = Counter(domain_of.values()).values()
        if len(sizes) >= DOMAINS_NEEDED:
            return sum(min(size, voters // 2) for size in sizes) < voters <= len(members)
    return False


def center_sizes(members: Mapping[NodeId, Member]) -> Counter[str]:
    """How many members each data centre has."""
    return Counter(member.data_center for member in members.values())


def crowding(chosen: Iterable[Member], sizes: Mapping[str, int]) -> tuple[int, ...]:
    """How much these members share data centres, use small ones, share racks, and share hosts; less is better.

    Args:
        sizes: from ``center_sizes``.
    """
    members = list(chosen)
    return (
        _squares(member.data_center for member in members),
        -sum(sizes[member.data_center] for member in members),
        _squares((member.data_center, member.rack) for member in members),
        _squares(member.host for member in members),
    )


def next_voters(
    members: Mapping[NodeId, Member], voters: Sequence[NodeId], lost: Iterable[NodeId], leader: NodeId
) -> tuple[NodeId, ...] | None:
    """The voters after the next change, which adds or removes one; None if no change is needed.

    Args:
        members: ascending.
        lost: members that shouldn't vote: they are down (voters: for long enough), or are about to leave.
        leader: stays a voter.
    """
    gone = frozenset(lost)
    wanted = voter_count(members, gone)
    unfit = [voter for voter in voters if voter not in members or voter in gone]
    fit = [voter for voter in voters if voter not in unfit]
    able = [node for node in members if node not in gone and node not in voters]
    removed = [voter for voter in voters if voter not in members]
    if removed and len(voters) > 1:
        return _sorted(voter for voter in voters if voter != removed[0])
    if (
        len(fit) < wanted
        and len(able) > (not unfit and len(fit) % 2)
        and len(voters) < limits.RAFT_VOTERS_MAX
    ):
        return _sorted((*voters, _least_crowding(members, fit, able)))
    if len(voters) > wanted or (len(voters) % 2 == 0 and not unfit and not able):
        # Drop a voter that is down first, else the one whose loss leaves the best spread.
        leaving = unfit or [voter for voter in fit if voter != leader]
        return _sorted(voter for voter in voters if voter != _most_crowding(members, voters, leaving))
    if not unfit and able and len(voters) == wanted > 1:
        return _better(members, voters, able, leader)
    return None


def _better(
    members: Mapping[NodeId, Member], voters: Sequence[NodeId], able: Sequence[NodeId], leader: NodeId
) -> tuple[NodeId, ...] | None:
    """The voters with one more, if swapping it for a present one improves the spread."""
    sizes = center_sizes(members)
    present = crowding((members[voter] for voter in voters), sizes)
    leaving = [voter for voter in voters if voter != leader]

    def best_with(newcomer: NodeId) -> tuple[int, ...]:
        grown = [members[voter] for voter in (*voters, newcomer)]
        return min(crowding((one for one in grown if one.id != leaver), sizes) for leaver in leaving)

    # Nodes in the same place are as good as each other.
    places = {(members[n].data_center, members[n].rack, members[n].host): n for n in reversed(able)}
    newcomer = min(places.values(), key=lambda node: (best_with(node), node))
    return _sorted((*voters, newcomer)) if best_with(newcomer) < present else None


def _least_crowding(
    members: Mapping[NodeId, Member], voters: Sequence[NodeId], able: Sequence[NodeId]
) -> NodeId:
    chosen, sizes = [members[voter] for voter in voters], center_sizes(members)
    return min(able, key=lambda node: (crowding([*chosen, members[node]], sizes), node))


def _most_crowding(
    members: Mapping[NodeId, Member], voters: Sequence[NodeId], leaving: Sequence[NodeId]
) -> NodeId:
    sizes = center_sizes(members)

    def without(leaver: NodeId) -> tuple[int, ...]:
        return crowding((members[voter] for voter in voters if voter != leaver), sizes)

    return min(leaving, key=lambda node: (without(node), -node))


def _squares(domains: Iterable[object]) -> int:
    return sum(count * count for count in Counter(domains).values())


def _sorted(voters: Iterable[NodeId]) -> tuple[NodeId, ...]:
    return tuple(sorted(voters))


class VoterUpkeep:
    """Changes the voters while this node leads the metadata log.

    Attributes:
        is_at_rest: no change was needed at the last check.
    """

    __slots__ = ("_consensus", "_down_since_ms", "_settled", "is_at_rest", "newcomers")

    def __init__(self, consensus: Consensus, peers: Peers) -> None:
        self._consensus = consensus
        self.newcomers = Newcomers(consensus, peers)
        self._down_since_ms: dict[NodeId, int] = {}
        # The members, voters and losses for which no change was needed.
        self._settled: tuple[object, object, object] = (None, None, None)
        self.is_at_rest = True

    @property
    def is_needed(self) -> bool:
        """Whether this node leads, and isn't alone."""
        consensus = self._consensus
        return consensus.is_leader and (len(consensus.view.members) > 1 or len(consensus.voters) > 1)

    def on_leader(self) -> None:
        """Restart all timeouts: a new leader doesn't know how long members have been down."""
        self._down_since_ms.clear()
        self.newcomers.forget()

    def tick(self, now_ms: int) -> None:
        """Make the next change of the voters, if one is needed."""
        consensus, members = self._consensus, self._consensus.view.members
        down = [node for node in members if not consensus.is_live(node)]
        since = self._down_since_ms
        self._down_since_ms = {node: since.get(node, now_ms) for node in down}
        voters = consensus.voters
        leaving = going_nodes(consensus.view)
        silent = self.newcomers.silent(now_ms)
        lost = [
            node
            for node in members
            if node in leaving
            or (node not in voters and (node in down or node in silent))
            or (node in down and now_ms - self._down_since_ms[node] >= limits.VOTER_DOWN_MS)
        ]
        if self._settled[0] is members and self._settled[1:] == (voters, lost):
            self.is_at_rest = True
            return
        after = next_voters(members, voters, lost, consensus.me)
        dead = [node for node in voters if node in leaving and node in down]
        if (
            after
            and dead
            and len(voters) % 2
            and any(not members[node].tokens for node in {*after} - {*voters})
        ):
            # If the dead voter's successor died with its new vote, half of the voters would be down for good.
            after = tuple(node for node in voters if node != dead[0])
        self.is_at_rest = after is None
        if after is None:
            self._settled = (members, voters, lost)
        elif consensus.me in voters and consensus.me not in after:
            consensus.hand_over()
        elif len(after) < len(voters) and 2 * sum(node in down for node in after) >= len(after):
            # The rest could commit nothing. Soon those that are down count as lost, and go first.
            return
        elif all(node in voters or self.newcomers.is_ready(node, now_ms) for node in after):
            consensus.change_voters(after)


class Newcomers:
    """Checks that a candidate for voter is alive and has caught up."""

    __slots__ = ("_asked", "_consensus", "_peers", "_ready", "_silent_until_ms")

    def __init__(self, consensus: Consensus, peers: Peers) -> None:
        self._consensus = consensus
        self._peers = peers
        # The pending request, and the last one that was answered in time: (node, request, term, when it was sent).
        self._asked: tuple[NodeId, int, int, int] | None = None
        self._ready: tuple[NodeId, int, int, int] | None = None
        self._silent_until_ms: dict[NodeId, int] = {}

    def forget(self) -> None:
        """The leader changed: discard earlier requests and responses."""
        self._asked = self._ready = None
        self._silent_until_ms.clear()

    def silent(self, now_ms: int) -> frozenset[NodeId]:
        """The candidates that didn't respond in time, and aren't asked again yet."""
        if self._asked is not None and now_ms - self._asked[3] >= self._consensus.round_trips.timeout_ms(
            limits.VOTER_ANSWER_MS, 3
        ):
            self._silent_until_ms[self._asked[0]] = now_ms + limits.VOTER_DOWN_MS
            self._asked = None
        silent = {node: until_ms for node, until_ms in self._silent_until_ms.items() if now_ms < until_ms}
        self._silent_until_ms = silent
        return frozenset(silent)

    def is_ready(self, node: NodeId, now_ms: int) -> bool:
        """Whether the node just confirmed that it has all committed entries; if not, ask it."""
        consensus, ready = self._consensus, self._ready
        if ready is not None and ready[0] == node and ready[2] == consensus.term:
            if now_ms - ready[3] < self._consensus.round_trips.timeout_ms(limits.VOTER_ANSWER_MS, 3):
                return True
            self._ready = None
        if self._asked is None or self._asked[0] != node:
            epoch = consensus.view.epoch
            body = encode_body(AwaitEpoch(epoch, consensus.log.term_at(epoch) or 0))
            request = self._peers.ask(node, Verb.AWAIT_EPOCH, body)
            self._asked = (node, request, consensus.term, now_ms)
        return False

    def on_reply(self, sender: NodeId, request: int) -> bool:
        """Handle a response to AWAIT_EPOCH; return whether a candidate has just become ready to vote."""
        asked = self._asked
        if asked is None or asked[:2] != (sender, request):
            return False
        self._asked, self._ready = None, asked
        return True
