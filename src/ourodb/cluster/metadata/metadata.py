"""One node's part in the metadata log, put together. The head of the package says how the log works.

``Metadata`` creates the parts, dispatches incoming messages to them, and has one timer for all their deadlines. The
timer is armed only while something waits, so an idle single node has none.

A node calls ``recover``; then ``start`` if it is a member, else ``found`` or ``join``; and at last ``stop``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from uuid import UUID

from ourodb.base import limits
from ourodb.base.ports import Link, NodeId, Ports, Timer
from ourodb.base.time_slices import Slicer
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.round_trips import RoundTrips
from ourodb.cluster.gossip.state import LEADS
from ourodb.cluster.metadata.amnesia import Amnesia, branched
from ourodb.cluster.metadata.backups import paused
from ourodb.cluster.metadata.catch_up import CatchUp, Waiters
from ourodb.cluster.metadata.commands import (
    PROPOSAL_ID_BYTES,
    Command,
    FoundCluster,
    NewMember,
    Proposal,
    Suspect,
    decode_proposal,
    encode_proposal,
    summary,
)
from ourodb.cluster.metadata.consensus import Consensus, Listener
from ourodb.cluster.metadata.evolution import Outcome, apply
from ourodb.cluster.metadata.healing import Healing, Prospect
from ourodb.cluster.metadata.inquiries import Inquiries
from ourodb.cluster.metadata.join import Admissions, JoinAttempt, Joiner
from ourodb.cluster.metadata.levels import LevelRecorder
from ourodb.cluster.metadata.messages import AwaitEpoch, decode_body
from ourodb.cluster.metadata.move_driver import MoveDriver
from ourodb.cluster.metadata.peers import Peers, Reports, SendMessage
from ourodb.cluster.metadata.range_placement import RangePlacer
from ourodb.cluster.metadata.seat_rules import recovered
from ourodb.cluster.metadata.snapshot import encode_view
from ourodb.cluster.metadata.submissions import OnApplied, Proposals, Submissions
from ourodb.cluster.metadata.view import ClusterView, blank_view
from ourodb.cluster.metadata.voters import VoterUpkeep
from ourodb.cluster.peer.messages import FAILED, REPLY, Verb
from ourodb.cluster.raft.codec import decode_voters
from ourodb.cluster.raft.log import Stored, force_voters
from ourodb.cluster.raft.messages import Entry, EntryKind, Snapshot
from ourodb.cql.schema.changes import Change
from ourodb.cql.schema.snapshot import encode_schema
from ourodb.errors import InvalidRequest, OuroError, ProtocolError, StoreDamaged

VERBS = frozenset({Verb.RAFT, Verb.PROPOSE, Verb.PULL, Verb.AWAIT_EPOCH, Verb.JOIN})
"""The verbs that ``Metadata.receive`` handles."""


class Metadata:
    """The interface of the metadata log to the rest of the node."""

    def __init__(
        self,
        ports: Ports,
        host_id: UUID,
        links: Callable[[NodeId], Link | None],
        is_up: Callable[[NodeId], bool],
        send: SendMessage,
        send_large: SendMessage,
        round_trips: RoundTrips,
        reports: Callable[[], Reports],
    ) -> None:
        """Args:
        host_id: this node's permanent id.
        links: returns the link to a member.
        is_up: the failure detector's verdict on a member.
        send: adds the peer protocol's header to a body and sends it on the urgent lane.
        send_large: the same on the data lane.
        """
        self._ports = ports
        self._peers = Peers(links, is_up, send, send_large, round_trips)
        self._consensus = Consensus(ports, host_id, self._peers, self)
        self.applied_epoch = self._consensus.applied_epoch
        """Returns ``epoch`` without leaving compiled code."""
        self._catch_up = CatchUp(self._consensus, self._peers)
        self._waiters = Waiters(self._consensus, self._peers)
        self._submissions = Submissions(self._consensus, self._peers, self._catch_up, ports.random)
        self._proposals = Proposals(self._consensus, self._peers)
        self._upkeep = VoterUpkeep(self._consensus, self._peers)
        self.admissions = Admissions(self._consensus, self._peers, self._submissions, self._catch_up, reports)
        self._inquiries = Inquiries(self._consensus, self._peers, ports.scheduler, self._submissions.live)
        self._healing = Healing(self._consensus, self._submissions)
        long_down = self._healing.long_down
        self.moves = MoveDriver(
            self._consensus, self._submissions, reports, lambda: self._upkeep.is_at_rest, long_down
        )
        self.range_placer = RangePlacer(
            self._consensus, self._submissions, Slicer(ports.clock, ports.scheduler), long_down
        )
        self._levels = LevelRecorder(self._consensus, reports, ports.random)
        self._amnesia = Amnesia(self._consensus, self._submissions, self._catch_up, ports.clock)
        self._joining = Joiner(self._consensus, self._peers, ports.transport)
        self._timer: Timer | None = None
        self._timer_ms = 0
        self._check_ms = 0
        self._was_migrated = False
        # Members and voters as of the last view: once they change, the voters are looked at without delay.
        self._checked: tuple[object, object] = (self.view.members, self.view.voters)

    # State

    @property
    def view(self) -> ClusterView:
        """The view after the last entry applied."""
        return self._consensus.view

    @property
    def epoch(self) -> int:
        """Index of the last entry applied."""
        return self._consensus.view.epoch

    @property
    def me(self) -> NodeId:
        """This node's id; 0 while it is no member."""
        return self._consensus.me

    @property
    def wall_ms(self) -> int:
        """The time for commands that enter the history."""
        return self._consensus.wall_ms

    @property
    def is_removed(self) -> bool:
        """Whether this node was a member and isn't any more."""
        return self.epoch > 0 and not self._consensus.me

    @property
    def leader(self) -> NodeId:
        """The log's leader, as far as this node knows; 0 if unknown.

        A voter names only a leader that it hears itself, because an earlier hint may be stale.
        """
        consensus = self._consensus
        if consensus.is_leader:
            return consensus.me
        if consensus.me in consensus.voters and not consensus.hears_leader:
            return NodeId(0)
        return consensus.leader

    @property
    def leads(self) -> int:
        """The term in which this node leads the log; 0 when it doesn't."""
        return self._consensus.term if self._consensus.is_leader else 0

    @property
    def voters(self) -> tuple[NodeId, ...]:
        """The voters, according to the newest entry that this node has."""
        return self._consensus.voters

    @property
    def term(self) -> int:
        """The log's term, as far as this node knows."""
        return self._consensus.term

    @property
    def fault(self) -> OuroError | None:
        """Why this node can't follow the log any more."""
        return self._consensus.fault

    def last_entries(self, count: int) -> list[EntryInfo]:
        """The newest entries of this node's log, oldest first, for operators."""
        log, epoch = self._consensus.log, self.epoch
        count = min(count, limits.METADATA_ENTRIES_SHOWN_MAX)
        return [
            EntryInfo(entry.index, entry.term, _summary(entry), entry.index <= epoch)
            for entry in log.between(max(log.last_index - count, 0), log.last_index)
        ]

    def listen(self, listener: Listener) -> None:
        """Call ``listener(view, events)`` after each entry that changed more than the epoch, before its submitter."""
        self._consensus.listen(listener)

    # Start and stop

    def recover(self) -> ClusterView:
        """Read what is on disk; the first thing to do. The view is the last one known, whatever the others do.

        Raises:
            StoreDamaged: entries are missing, can't be read or can't be applied.
        """
        view = self._consensus.recover()
        # Tables keep their bytes, so the first snapshot doesn't make clients wait for all of them.
        encode_schema(view.schema)
        self._was_migrated = view.is_migrated
        return view

    def forget(self, is_restored: Callable[[NodeId], bool], on_over: Callable[[bool], None]) -> None:
        """Declare, before ``start``, that the store comes from a snapshot: this node may have forgotten votes.

        Args:
            is_restored: whether a member reports that it was restored, too.
            on_over: called once this node may vote again, with whether the others had a newer log.
        """
        self._consensus.is_forgetful = True
        self._amnesia.is_restored = is_restored
        self._amnesia.on_over = on_over

    def start(self) -> None:
        """Start as a member; run Raft if this node is a voter."""
        self._consensus.start()
        self._healing.track_liveness(self._consensus.now_ms)
        self._amnesia.tick(self._consensus.now_ms)
        self._arm()

    def hand_over(self) -> None:
        """Transfer the leadership, if this node has it. Call it a few milliseconds before ``stop``."""
        self._consensus.hand_over()

    def stop(self) -> None:
        """Stop Raft and all timers. Pending callbacks aren't called."""
        self._consensus.stop()
        self._inquiries.stop()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def found(self, cluster_name: str, member: NewMember, cluster_id: UUID) -> ClusterView:
        """Create a new cluster with this node as its first member. It is in force when this returns.

        Raises:
            StoreError, Overloaded: it couldn't be written.
        """
        assert self.epoch == 0, "this node is in a cluster"
        command = FoundCluster(cluster_id, cluster_name, member)
        proposal = Proposal(self._ports.random.bytes(PROPOSAL_ID_BYTES), 0, command)
        view, outcome = apply(blank_view(), Entry(1, 1, EntryKind.COMMAND, encode_proposal(proposal)))
        assert outcome.error is None
        snapshot = Snapshot(1, 1, view.voters, encode_view(view))
        self._consensus.begin(Stored(1, None, snapshot, ()), view)
        self._arm()
        return self.view

    def join(self, attempt: JoinAttempt) -> None:
        """Become a member of the seeds' cluster.

        ``attempt.done`` is called exactly once: with the view, once this node runs as a member; with
        ``ConfigurationProblem`` if the cluster refuses the node, or no seed admitted it within a minute; with the
        store's error if the view couldn't be written.
        """
        assert self.epoch == 0, "this node is in a cluster"
        self._joining.join(attempt)
        self._arm()

    # Changes

    def inquire(self, done: Callable[[], None]) -> bool:
        """Find out whether this node has missed an acknowledged change, and catch up.

        Returns:
            Whether other voters can be asked. If so, ``done`` is called once, later: when this node has applied every
            change that was acknowledged before this call, or after METADATA_INQUIRY_MS.
        """
        is_asked = self._inquiries.ask(done)
        self._arm()
        return is_asked

    def submit(self, change: Change, done: OnApplied, creator: str = "", least_us: int = 0) -> None:
        """Change the schema.

        ``done`` is called exactly once: with ``Applied`` when every live member has applied the change, or ten seconds
        after this node did, with a warning that names the lagging nodes; with Cassandra's error if the change doesn't
        fit the schema; within two seconds with ``Unavailable`` if there is no majority, or ``InDoubt`` if the outcome
        is unknown; with the store's error if this node can't write.

        Args:
            creator: the role that gets all rights to the new object.
            least_us: the change's earliest time in the schema's history.
        """
        self._submissions.submit_change(change, done, creator, least_us)
        self._arm()

    def talk(self, gossip: Gossip, me: NodeId, up: Mapping[NodeId, bool]) -> None:
        """Announce by gossip that this node leads; on a non-voter, learn the leader from gossip.

        Voters ignore gossip here: it may be a second old, and the leader may be gone since.
        """
        states = gossip.states
        if self.leads or states[me].number(LEADS):
            gossip.update(leads=self.leads)
        if me in self.voters:
            return
        leading = [node for node in self.voters if up.get(node) and states[node].number(LEADS)]
        if leading:
            self._consensus.hint_leader(max(leading, key=lambda node: states[node].number(LEADS)))

    def heal_after(self, seconds: int) -> None:
        """Suspect members that have been down for this long; 0: never."""
        self._healing.heal_after_ms = seconds * 1000

    def prospects(self) -> list[Prospect]:
        """For each member that is down, whether and when it will be evicted, as this node sees it."""
        return self._healing.prospects(self._consensus.now_ms)

    def submit_member(self, command: Command, done: OnApplied, *, spreads: bool = True) -> None:
        """Change members, ranges or roles. ``done`` is called as for ``submit``; a misfit is an ``InvalidRequest``.

        Args:
            spreads: wait until the other live members have applied it.
        """
        self._submissions.submit_command(command, done, spreads=spreads)
        self._arm()

    def catch_up(self, done: OnApplied) -> None:
        """Commit an entry without effect. Unlike ``inquire`` it fails if this node may still have missed a change."""
        self._submissions.submit_entry(Suspect(self.me, self.me, is_down=False), done)
        self._arm()

    def recover_majority(self) -> None:
        """Abandon a majority that is lost for good, and make this node the only voter.

        Every entry that this node has counts as committed; entries that only the lost nodes had are lost. The lost
        nodes must never be started with their data while they can't reach the others: they would go on as the old
        cluster. Once they reach a member they adopt its view. Run this on one survivor only, the one with the highest
        epoch.

        Raises:
            InvalidRequest: the log has a leader, or a live member has applied more than this node.
            StoreError, Overloaded: it couldn't be written.
        """
        consensus, view = self._consensus, self._consensus.view
        if not consensus.me:
            raise InvalidRequest("this node isn't a member of a cluster")
        if self.leader and (self.leader == consensus.me or self._peers.is_up(self.leader)):
            raise InvalidRequest(
                f"the metadata log has a leader, node {self.leader}: there is nothing to recover"
            )
        for node in view.members:
            if self._peers.is_up(node) and self._catch_up.epoch_of(node) > view.epoch:
                raise InvalidRequest(
                    f"node {node} has applied entry {self._catch_up.epoch_of(node)}, this one only {view.epoch};"
                    " recover there, so that less is lost"
                )
        chosen = (consensus.me,)
        log = consensus.log
        for entry in log.between(view.epoch, log.last_index):
            view, _ = apply(view, entry)
        term = force_voters(log.stored, chosen).term
        view = replace(
            view, epoch=view.epoch + limits.RECOVERY_EPOCHS, voters=chosen, recoveries=view.recoveries + 1
        )
        view = recovered(view)
        if consensus.is_forgetful:
            view = replace(view, backups=paused(view.backups))
            term = branched(term, self._ports.clock.wall_us())
        snapshot = Snapshot(view.epoch, term, chosen, encode_view(view))
        self._amnesia.give_up()
        consensus.begin(Stored(term, None, snapshot, ()), view)
        self._arm()

    # Messages

    def receive(
        self, link: Link, sender: NodeId | None, verb: Verb, request: int, flags: int, body: bytes
    ) -> None:
        """Handle a message with one of ``VERBS``.

        Args:
            sender: the member at the other end; None for a node that isn't a member, which may only JOIN and PULL.

        Raises:
            ProtocolError: the message can't be read; the caller closes the connection.
        """
        try:
            if verb is Verb.JOIN:
                self._on_join(link, request, flags, body)
            elif verb is Verb.PULL and not flags & REPLY:
                self._catch_up.on_pull(link, request, body)
            elif sender and sender in self.view.members:
                self._on_member(link, sender, verb, request, flags, body)
            elif verb is Verb.PULL and not flags & FAILED:
                self._catch_up.on_reply_of_stranger(request, body)
            elif not flags & REPLY and request:
                self._peers.refuse(link, verb, request, "the sender isn't a member of this cluster")
        except StoreDamaged as error:
            raise ProtocolError(f"a peer sent what can't be read: {error}") from error
        self._arm()

    def on_connected(self) -> None:
        """A connection to another node was opened; if this node is joining, it asks again."""
        if self._joining:
            self._joining.on_connected()
            self.tick()

    def on_reachable(self) -> None:
        """A member went up or down, so the voters may have to change."""
        self._check_ms = 0
        self._healing.track_liveness(self._consensus.now_ms)
        self._arm()

    def on_stranger(self, link: Link, epoch: int) -> None:
        """An unknown node sent ``epoch``. It joined by an entry that this node lacks; the leader has that, too."""
        self._catch_up.on_stranger(link)
        leader = self.leader
        if leader and leader != self.me:
            self.on_epoch_seen(leader, epoch)

    def on_epoch_seen(self, node: NodeId, epoch: int) -> None:
        """A message or gossip shows that the node has applied ``epoch``. Call it only for new epochs."""
        self._catch_up.on_seen(node, epoch)
        self._arm()

    def _on_join(self, link: Link, request: int, flags: int, body: bytes) -> None:
        if not flags & REPLY:
            self.admissions.on_join(link, request, body)
        elif not flags & FAILED:
            self._joining.on_reply(request, body)

    def _on_member(
        self, link: Link, sender: NodeId, verb: Verb, request: int, flags: int, body: bytes
    ) -> None:
        if verb is Verb.RAFT:
            self._consensus.step(sender, body)
        elif flags & FAILED:
            # Treated as no response: the request is retried, here or at another node.
            return
        elif flags & REPLY:
            if verb is Verb.PROPOSE:
                self._submissions.on_propose_reply(sender, request, body)
            elif verb is Verb.PULL:
                self._catch_up.on_reply(sender, request, body)
            elif verb is Verb.AWAIT_EPOCH:
                kept = decode_body(AwaitEpoch, body).epoch
                self._catch_up.on_seen(sender, kept)
                self._submissions.on_kept(sender, kept)
                self._inquiries.on_reply(sender, request, kept)
                if self._upkeep.newcomers.on_reply(sender, request):
                    self._check_ms = 0
        elif verb is Verb.PROPOSE:
            self._proposals.on_propose(link, request, body)
        elif verb is Verb.AWAIT_EPOCH:
            asked = decode_body(AwaitEpoch, body)
            self._consensus.note_committed(asked.epoch, asked.term)
            self._catch_up.on_seen(sender, asked.epoch)
            self._waiters.on_await(link, request, asked)

    # Callbacks of ``consensus.Observer``

    def on_applied(self, entry: Entry, outcome: Outcome) -> None:
        self._proposals.on_applied(entry, outcome)
        self._submissions.on_applied(entry, outcome)

    def on_restored(self) -> None:
        self._submissions.on_restored()

    def on_progress(self) -> None:
        self._catch_up.on_progress()
        self._inquiries.check_round()
        view = self._consensus.view
        if view.is_migrated and not self._was_migrated:
            # Members that ran an earlier release until now seemed to be down, and must not be evicted for that time.
            self._was_migrated = True
            self._healing.restart_liveness(self._consensus.now_ms)
        if (view.members, view.voters) != self._checked:
            self._checked = (view.members, view.voters)
            self._check_ms = 0
            self._healing.track_liveness(self._consensus.now_ms)
        self._arm()

    def on_kept(self) -> None:
        self._waiters.on_kept()
        self._submissions.on_kept(self._consensus.me, self._consensus.kept_epoch)

    def on_leader(self) -> None:
        self._upkeep.on_leader()
        self._levels.on_leader()
        self.moves.on_leader()
        self.range_placer.on_leader()
        self._healing.on_leader()
        self._proposals.on_leader()
        self._submissions.on_leader()
        self._arm()

    def on_refused(self, error: OuroError) -> None:
        self._submissions.on_refused(error)
        self._arm()

    # Time

    def tick(self) -> None:
        """Check the deadlines of all parts."""
        now_ms = self._consensus.now_ms
        self._submissions.tick(now_ms)
        self._waiters.tick(now_ms)
        self._inquiries.tick(now_ms)
        self._catch_up.pull_if_due(now_ms)
        self._joining.tick(now_ms)
        self._levels.tick(now_ms)
        if self.view.is_migrated:
            self.moves.tick(now_ms)
            self.range_placer.tick(now_ms)
            self._healing.tick(now_ms)
        self._amnesia.tick(now_ms)
        if self.view.is_migrated and self._upkeep.is_needed and now_ms >= self._check_ms:
            self._check_ms = now_ms + limits.VOTERS_CHECK_MS
            self._upkeep.tick(now_ms)
        self._arm()

    def _arm(self) -> None:
        """Schedule ``tick``: soon while something waits, seldom while this node leads others, else not at all."""
        now_ms = self._consensus.now_ms
        is_waiting = self._submissions or self._waiters or self._inquiries or self._joining
        if is_waiting or self._catch_up.is_needed or self._levels.is_needed:
            due_ms = now_ms + limits.METADATA_TICK_MS
        elif self._amnesia.is_needed:
            due_ms = now_ms + limits.METADATA_RETRY_MS
        elif not self.view.is_migrated:
            return
        elif self.moves.is_needed or self.range_placer.is_needed:
            due_ms = now_ms + limits.METADATA_MOVES_MS
        elif self._upkeep.is_needed:
            due_ms = max(self._check_ms, now_ms)
        elif self._healing.is_needed:
            due_ms = max(self._healing.due_ms, now_ms)
        else:
            return
        if self._timer is not None:
            if self._timer_ms <= due_ms:
                return
            self._timer.cancel()
        self._timer_ms = due_ms
        self._timer = self._ports.scheduler.after(due_ms - now_ms, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self.tick()


@dataclass(frozen=True, slots=True)
class EntryInfo:
    """A log entry as operators see it.

    Attributes:
        text: the command in a few words.
        is_applied: on this node.
    """

    index: int
    term: int
    text: str
    is_applied: bool


def _summary(entry: Entry) -> str:
    if entry.kind is EntryKind.NOOP:
        return "new leader"
    try:
        if entry.kind is EntryKind.VOTERS:
            return f"voters {', '.join(map(str, decode_voters(entry.payload)))}"
        return summary(decode_proposal(entry.payload).command)
    except (StoreDamaged, ProtocolError) as error:
        return str(error)
