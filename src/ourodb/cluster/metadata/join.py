"""Both sides of joining a cluster.

``Joiner`` runs on the newcomer. It asks its seeds in turn, until one admits or refuses it. The log makes that
decision, so it doesn't matter which seed it asks, how often, or whether a response is lost: a node that is a member
already gets the view again.

With ``--bootstrap on`` the first seed founds the cluster instead, once every other seed has answered that it is no
member either. Silence never counts: a seed that is down may hold the cluster, and this node may have lost its disk.

``Admissions`` runs on a member. It submits ``AddMember``, and responds with the view that the newcomer starts from. If
a dead member has the newcomer's address, it first submits what ``readmission`` says. For a machine of several
processes, ``machine_replacement`` says what comes before that.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final
from uuid import UUID

import msgspec

from ourodb.base import limits
from ourodb.base.ports import Address, Link, NodeId, Transport
from ourodb.cluster.gossip.features import NEWEST
from ourodb.cluster.metadata.catch_up import CatchUp
from ourodb.cluster.metadata.commands import AddMember, NewMember
from ourodb.cluster.metadata.consensus import Consensus
from ourodb.cluster.metadata.entries import decode_snapshot
from ourodb.cluster.metadata.machine_replacement import (
    Arrivals,
    is_of_machine,
    next_step_of_machine,
    with_number,
)
from ourodb.cluster.metadata.messages import Join, Joined, decode_body, encode_body
from ourodb.cluster.metadata.peers import Peers, Reports
from ourodb.cluster.metadata.readmission import Obstacle, address_text, former_self, loss, next_step
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.cluster.metadata.submissions import Applied, InDoubt, Submissions
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.raft.log import Stored
from ourodb.cluster.seeds import Seeds
from ourodb.cluster.topology.model import Member
from ourodb.config import Config
from ourodb.errors import (
    AddressOfDeadMember,
    ConfigurationProblem,
    OuroError,
    Overloaded,
    RequestError,
    StoreError,
    Unavailable,
)

OnJoined = Callable[[ClusterView | OuroError], None]
Progress = Callable[[str], None]

_NO_MEMBER: Final = "the node that was asked isn't a member of a cluster itself"
_NO_SEED: Final = "there is no node to join: give --join the address of another node than this one"
_CORES_MISSING: Final = "the other processes of this machine haven't asked to join yet"
_LATER: Final = (InDoubt, Overloaded, StoreError, Unavailable)
"""Errors that say nothing about the newcomer: the next seed is asked, or this one again."""


def new_member(config: Config, host_id: UUID, peer: Address, native: Address) -> NewMember:
    """Describe this node to the cluster that it joins."""
    return NewMember(
        host_id=host_id,
        peer=peer,
        native=native,
        data_center=config.dc,
        rack=config.rack,
        host=config.host_id,
        token_count=config.num_tokens,
        replaces=config.replace if isinstance(config.replace, int) else 0,
        knows=NEWEST,
    )


def join_request(config: Config, member: NewMember, asks: str) -> Join:
    """Build the request by which this node joins."""
    start, cores = config.start_of_new_cores
    # For several processes a number names the dead member's whole machine.
    name = str(config.replace) if config.replace and (cores or isinstance(config.replace, str)) else ""
    return Join(
        config.cluster_name,
        msgspec.structs.replace(member, replaces=0) if name else member,
        asks=asks,
        is_forced=config.force == "on",
        cores=cores,
        start=start,
        is_one_core=config.processes > 1 and not cores,
        replaces_name=name,
    )


@dataclass(slots=True)
class JoinAttempt:
    """A join: what the node asks for, and from ``until_ms`` on the state that ``Joiner`` keeps.

    Attributes:
        seeds: in the order in which they are asked.
        progress: called with progress reports for the operator.
        takes_back: replace a dead member with the same address, without ``--replace``.
        found: founds the cluster, if this node is the first seed and all are new. With it there is no time limit.
        asked: the addresses of the last requests, by id. A far seed answers after the next one was asked.
        dialled: all addresses that were asked.
        new: the seeds that answered that they are no members.
        has_met_member: a member has answered, so there is a cluster.
        reason: the last seed's response.
    """

    seeds: Seeds
    join: Join
    done: OnJoined
    progress: Progress
    takes_back: bool = False
    found: Callable[[], ClusterView] | None = None
    until_ms: int = 0
    next_ms: int = 0
    turn: int = 0
    asked: dict[int, Address] = field(default_factory=dict)
    dialled: dict[Address, None] = field(default_factory=dict)
    new: set[Address] = field(default_factory=set)
    has_met_member: bool = False
    reason: str = ""


class Joiner:
    """The newcomer's side of a join."""

    __slots__ = ("_attempt", "_consensus", "_peers", "_transport")

    def __init__(self, consensus: Consensus, peers: Peers, transport: Transport) -> None:
        self._consensus = consensus
        self._peers = peers
        self._transport = transport
        self._attempt: JoinAttempt | None = None

    def __bool__(self) -> bool:
        return self._attempt is not None

    def join(self, attempt: JoinAttempt) -> None:
        """See ``Metadata.join``."""
        assert self._attempt is None
        if all(seed == attempt.join.member.peer for seed in attempt.seeds.named):
            attempt.done(ConfigurationProblem(_NO_SEED))
            return
        now_ms = self._consensus.now_ms
        attempt.next_ms, attempt.until_ms = now_ms, now_ms + limits.JOIN_MS_MAX
        self._attempt = attempt
        self.tick(now_ms)

    def tick(self, now_ms: int) -> None:
        """Ask the next seed, or give up."""
        attempt = self._attempt
        if attempt is None or now_ms < min(attempt.next_ms, attempt.until_ms):
            return
        if now_ms >= attempt.until_ms:
            if attempt.found is None:
                self._end(ConfigurationProblem(_failure(attempt)))
                return
            attempt.until_ms = now_ms + limits.JOIN_MS_MAX
            attempt.progress(
                f"{_failure(attempt)}. The first seed founds a cluster only once all others answer"
            )
        addresses = attempt.seeds.addresses()
        if not addresses:
            return
        seed = addresses[attempt.turn % len(addresses)]
        attempt.turn += 1
        attempt.next_ms = now_ms + limits.JOIN_RETRY_MS
        attempt.progress(f"asking {address_text(seed)} to let this node join")
        attempt.dialled[seed] = None
        request = self._peers.ask_link(self._transport.link(seed), Verb.JOIN, encode_body(attempt.join))
        attempt.asked[request] = seed
        if len(attempt.asked) > limits.JOIN_MS_MAX // limits.JOIN_RETRY_MS:
            del attempt.asked[next(iter(attempt.asked))]

    def on_connected(self) -> None:
        """A seed has begun to listen: what was sent to it before is lost, so ask again at once."""
        if self._attempt is not None:
            self._attempt.next_ms = 0

    def on_reply(self, request: int, body: bytes) -> None:
        """A seed answered.

        Raises:
            ProtocolError, StoreDamaged: it can't be read.
        """
        attempt = self._attempt
        reply = decode_body(Joined, body)
        if attempt is None or (request not in attempt.asked and not reply.snapshot):
            return
        attempt.has_met_member |= reply.later != _NO_MEMBER
        if reply.replaces and attempt.takes_back and reply.replaces != attempt.join.member.replaces:
            attempt.progress(
                f"taking the place of node {reply.replaces}, which had this address and has lost its data"
            )
            member = msgspec.structs.replace(attempt.join.member, replaces=reply.replaces)
            attempt.join = msgspec.structs.replace(attempt.join, member=member)
            attempt.asked.clear()
            attempt.next_ms = 0
            self.tick(self._consensus.now_ms)
        elif reply.replaces:
            self._end(AddressOfDeadMember(reply.refusal, reply.replaces))
        elif reply.refusal:
            self._end(ConfigurationProblem(reply.refusal))
        elif reply.snapshot:
            self._take(attempt, reply.snapshot)
        else:
            attempt.reason = reply.later
            attempt.progress(reply.later)
            if reply.later == _NO_MEMBER:
                self._on_new_seed(attempt, attempt.asked[request])

    def _on_new_seed(self, attempt: JoinAttempt, seed: Address) -> None:
        attempt.new.add(seed)
        if attempt.found is not None and not attempt.has_met_member and attempt.seeds.let_found(attempt.new):
            attempt.progress("all seeds are new, so this node founds the cluster")
            outcome: ClusterView | OuroError
            try:
                outcome = attempt.found()
            except OuroError as error:
                outcome = error
            self._end(outcome)
        elif len(attempt.seeds.addresses()) == 1:
            # The seed is about to join, too: the nodes of one machine join in order, each through the last.
            attempt.next_ms = 0

    def _take(self, attempt: JoinAttempt, encoded: bytes) -> None:
        snapshot = decode_snapshot(encoded)
        view = decode_view(snapshot.data)
        if view.member_of_host(attempt.join.member.host_id) is None:
            attempt.reason = "a seed answered with a view that this node isn't in"
            return
        try:
            self._consensus.begin(Stored(snapshot.term, None, snapshot, ()), view)
        except OuroError as error:
            if type(error) is Overloaded and not self._consensus.me:
                # The store stalls. The next request gets the log again.
                attempt.reason = f"a welcome, but on this node {error}"
            else:
                self._end(error)
            return
        self._end(self._consensus.view)

    def _end(self, outcome: ClusterView | OuroError) -> None:
        attempt, self._attempt = self._attempt, None
        assert attempt is not None
        if isinstance(outcome, ClusterView):
            # A link redials for ever, and one to a member's second address would displace the member's own.
            members = {member.peer for member in outcome.members.values()}
            for address in attempt.dialled:
                if address not in members:
                    self._transport.forget(address)
        attempt.done(outcome)


def _failure(attempt: JoinAttempt) -> str:
    """Say why the time for a join has run out."""
    causes = [f"the name server gave no address for {name}" for name in attempt.seeds.unresolved()]
    if attempt.dialled:
        causes.append(f"the last answer was: {attempt.reason}" if attempt.reason else "none of them answered")
    names = ", ".join(map(address_text, attempt.seeds.named))
    why = "; ".join(causes) or _NO_SEED
    return f"couldn't join the cluster at {names} within {limits.JOIN_MS_MAX // 1000} seconds; {why}"


class Admissions:
    """The member's side of a join."""

    __slots__ = ("_arrivals", "_catch_up", "_consensus", "_peers", "_reports", "_submissions", "_waiting")

    def __init__(
        self,
        consensus: Consensus,
        peers: Peers,
        submissions: Submissions,
        catch_up: CatchUp,
        reports: Callable[[], Reports],
    ) -> None:
        self._consensus = consensus
        self._peers = peers
        self._submissions = submissions
        self._catch_up = catch_up
        self._reports = reports
        self._arrivals = Arrivals()
        # By host id of the newcomer: the last of its requests, which is the one that is answered.
        self._waiting: dict[UUID, tuple[Link, int]] = {}

    def on_join(self, link: Link, request: int, body: bytes) -> None:
        """Handle a request to join.

        Raises:
            ProtocolError: the request can't be read.
        """
        join = decode_body(Join, body)
        view, is_up = self._consensus.view, self._peers.is_up
        rejection = self._rejection_of_stranger(join)
        if rejection is None:
            try:
                numbered = with_number(view, join, is_up)
                if isinstance(numbered, Obstacle):
                    rejection = Joined(later=numbered.text)
                else:
                    join, rejection = numbered, self._rejection(link, numbered)
            except RequestError as error:
                rejection = Joined(refusal=str(error))
        processes: list[NewMember] | None = []
        if rejection is None and is_of_machine(view, join, is_up):
            processes = (
                self._arrivals.complete(view, join, is_up, self._consensus.now_ms)
                if join.cores
                else [join.member]
            )
        if rejection is not None or processes is None:
            self._answer(link, request, rejection or Joined(later=_CORES_MISSING))
            return
        is_under_way = join.member.host_id in self._waiting
        self._waiting[join.member.host_id] = (link, request)
        if not is_under_way:
            self._decide(join, processes)

    def _rejection_of_stranger(self, join: Join) -> Joined | None:
        """The response to a node that can't be in this cluster at all; None if it can."""
        view = self._consensus.view
        if not self._consensus.me:
            return Joined(later=_NO_MEMBER)
        if join.cluster_name != view.cluster_name or join.cluster_id not in (None, view.cluster_id):
            return Joined(
                refusal=f"the cluster there is called {view.cluster_name!r} (id {view.cluster_id}), and this node is to"
                f" be in {join.cluster_name!r}{'' if join.cluster_id is None else f' (id {join.cluster_id})'}"
            )
        if refusal := self._reports().refusal(join.asks):
            return Joined(refusal=refusal)
        return None

    def _rejection(self, link: Link, join: Join) -> Joined | None:
        """The response to a request that isn't put to the log; None if it is."""
        view, member = self._consensus.view, join.member
        replaces = NodeId(member.replaces)
        if replaces and self._peers.is_up(replaces) and view.member_of_host(member.host_id) is None:
            return Joined(refusal=f"node {replaces} is up: only a node that is gone for good can be replaced")
        if not join.is_forced and (refusal := loss(view, member, self._peers.is_up)):
            return Joined(refusal=refusal)
        if not link.is_connected and former_self(view, member) is not None:
            # A newcomer may claim a wrong address, so a member loses its address only to a node that answers there.
            return Joined(later="the node that was asked can't reach this one yet")
        return None

    def _decide(self, join: Join, processes: Sequence[NewMember]) -> None:
        """Submit the next command, until the newcomer is a member or is refused.

        Args:
            processes: all of its machine, if that is to replace a dead one.
        """
        view, wall_ms, is_up = self._consensus.view, self._consensus.wall_ms, self._peers.is_up
        # What a machine hasn't replaced as a whole, none of its processes replaces alone.
        member = msgspec.structs.replace(join.member, replaces=0) if processes else join.member
        try:
            of_machine = next_step_of_machine(view, processes, is_up, wall_ms, is_forced=join.is_forced)
            step = of_machine or (AddMember(member) if processes else next_step(view, member, is_up, wall_ms))
        except RequestError as error:
            self._decided(member, error)
            return

        def follow(outcome: Applied | OuroError) -> None:
            if isinstance(outcome, OuroError) or (of_machine is None and isinstance(step, AddMember)):
                self._decided(member, outcome)
            else:
                self._decide(join, processes)

        if isinstance(step, Obstacle):
            self._decided(member, step)
        else:
            self._submissions.submit_command(step, follow, spreads=False)

    def _decided(self, member: NewMember, outcome: Applied | Obstacle | OuroError) -> None:
        link, request = self._waiting.pop(member.host_id)
        if isinstance(outcome, Applied):
            self._answer(link, request, Joined(snapshot=self._catch_up.snapshot()))
        elif isinstance(outcome, Obstacle) and outcome.replaces:
            self._answer(link, request, Joined(refusal=outcome.text, replaces=outcome.replaces))
        elif isinstance(outcome, Obstacle):
            self._answer(link, request, Joined(later=outcome.text))
        elif isinstance(outcome, _LATER):
            self._answer(link, request, Joined(later=str(outcome)))
        else:
            self._answer(link, request, Joined(refusal=str(outcome)))

    def _answer(self, link: Link, request: int, joined: Joined) -> None:
        self._peers.answer(link, Verb.JOIN, request, encode_body(joined))


def check_place(config: Config, joined: Member) -> None:
    """Refuse a configuration with another data centre or rack than the node joined with.

    Args:
        joined: this node, as the cluster knows it.
    Raises:
        ConfigurationProblem: one of them differs.
    """
    usual = Config()
    for option, asked, default, present in (
        ("--dc", config.dc, usual.dc, joined.data_center),
        ("--rack", config.rack, usual.rack, joined.rack),
    ):
        if asked not in (default, present):
            raise ConfigurationProblem(
                f"{option} {asked}: this node joined with {option} {present}, by which copies are placed;"
                " let it leave, and join afresh"
            )
