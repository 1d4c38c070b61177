"""The gossip protocol of one node.

Once a round a node raises its heartbeat and sends a digest of all states to a few live peers (SYN). Each peer responds
with what is newer on its side (ACK), and gets what is newer on the other (ACK2). So news doubles its reach each round.
Membership is not gossiped: the metadata log decides it and ``set_members`` passes it in. States of other nodes are
dropped, and rumours of them refused.

**Liveness** is decided in ``liveness``. A peer comes UP only when it is heard directly, so a node that hears a new
rumour of a DOWN peer probes it at once. Each round it also probes some DOWN peers in turn, with a tiny SYN, and every
peer that has been silent suspiciously long, before convicting it. A node that starts, or wakes from a pause, contacts
many peers at once. At its start all peers are DOWN.

**Bad input** is refused and counted: messages from non-members or with another sender than their link's, rumours of
non-members, generations from the future, impossible leaps of heartbeats and versions. A rumour about this node that is
newer than the truth (after a restart within one second, a clock set back, or a faulty peer) can't just be refused,
since others may believe it. The node takes a greater generation than the rumour's, which overrides it everywhere. A
node whose clock was ahead at its start, and is right since, lowers its generation once it hears that the others don't
know it: they would refuse it for as long as it runs.

Every method takes the time as an argument, and returns the messages to send in an ``Output``.

Sources: van Renesse et al. 2008 (see ``state``); Apache Cassandra, ``gms/Gossiper``.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Final, cast

from ourodb.base.limits import (
    GENERATION_AHEAD_SECONDS_MAX,
    GOSSIP_BEAT_MS,
    GOSSIP_BURST_MAX,
    GOSSIP_DELTA_BYTES_MAX,
    GOSSIP_DIGEST_NODES_MAX,
    GOSSIP_DOUBTED_PER_ROUND,
    GOSSIP_ENTRIES_PER_ROUND,
    GOSSIP_LEAP_MAX,
    GOSSIP_PEERS_MAX,
    GOSSIP_PROBES_PER_ROUND,
    GOSSIP_ROUND_MS,
    PHI_MAX,
)
from ourodb.base.ports import DiskRoom, NodeId, Random
from ourodb.cluster.gossip.liveness import Liveness, Peer
from ourodb.cluster.gossip.messages import (
    Ack,
    Ack2,
    Digest,
    Entry,
    MalformedGossip,
    Syn,
    decode,
    encode,
    encoded_bytes,
)
from ourodb.cluster.gossip.round_trips import RoundTrips
from ourodb.cluster.gossip.state import DISK_SHORTAGE, STOPPING, Delta, NodeState, Value

REFUSALS: Final = (
    "malformed",
    "unknown kind",
    "wrong sender",
    "unknown sender",
    "unknown node",
    "future generation",
    "leap",
    "rumour about me",
)


@dataclass(slots=True)
class Output:
    """The effects of a call, in order: the changes first, then the messages.

    Attributes:
        changes: (node, True when it came UP, False when it went DOWN).
        sends: (node, body), for the urgent lane.
    """

    changes: list[tuple[NodeId, bool]] = field(default_factory=list)
    sends: list[tuple[NodeId, bytes]] = field(default_factory=list)


class Gossip:
    """The gossip state machine of one node.

    Attributes:
        generation: of this process, as others know it; grows when a rumour claims a greater one.
        rounds: ticks so far.
        messages_sent, bytes_sent, messages_received, bytes_received: bodies only.
        refusals: count by reason; has each of ``REFUSALS``.
    """

    def __init__(
        self,
        me: NodeId,
        generation: int,
        now_ms: int,
        random: Random,
        *,
        round_ms: int = GOSSIP_ROUND_MS,
        round_trips: RoundTrips | None = None,
    ) -> None:
        """A node that has just started.

        Args:
            generation: seconds since the epoch at its start; greater than that of its last run if that is known.
            now_ms: monotonic, as everywhere here.
            round_ms: from one call of ``tick`` to the next.
            round_trips: gets a sample from each exchange.
        """
        self._me = me
        self._own = NodeState.of_new_process(generation)
        self._born_s = generation
        self._born_ms = now_ms
        self._generation_max = generation + GENERATION_AHEAD_SECONDS_MAX
        self._wall_s = 0
        self._random = random
        self._round_ms = round_ms
        self._round_trips = round_trips or RoundTrips()
        self._liveness = Liveness(now_ms, round_ms, self._round_trips)
        self._states: dict[NodeId, NodeState] = {me: self._own}
        self.states: Mapping[NodeId, NodeState] = MappingProxyType(self._states)
        self._asked_last = 0
        self._is_burst_due = False
        self._is_stopping = False
        self.rounds = 0
        self.messages_sent = 0
        self.bytes_sent = 0
        self.messages_received = 0
        self.bytes_received = 0
        self.refusals = dict.fromkeys(REFUSALS, 0)

    @property
    def generation(self) -> int:
        return self._own.generation

    def state_of(self, node: NodeId) -> NodeState:
        """The known state of a node; a blank one if there is none."""
        return self._states.get(node) or NodeState()

    def texts_of_others(self, name: str) -> dict[NodeId, str]:
        """The text field ``name`` of every other live node."""
        return {
            node: state.text(name)
            for node, state in self._states.items()
            if node != self._me and self.is_up(node)
        }

    def is_up(self, node: NodeId) -> bool:
        """Whether the node is UP. This node always is, a non-member never."""
        peer = self._liveness.peers.get(node)
        return peer.is_up if peer is not None else node == self._me

    def phi(self, node: NodeId, now_ms: int) -> float:
        """Suspicion against the node, in [0, PHI_MAX]; PHI_MAX when it is DOWN or no member."""
        peer = self._liveness.peers.get(node)
        if peer is None:
            return 0.0 if node == self._me else PHI_MAX
        return self._liveness.phi(peer, now_ms)

    def update(self, **changes: Value) -> None:
        """Set fields of this node's state: ``epoch``, ``load_bytes``, ``hints``, and texts for display.

        They are sent with the next round. Small changes of ``load_bytes`` and ``hints`` are ignored.

        Raises:
            OversizedState: the state would be too large for gossip; nothing was changed.
        """
        self._own.change(changes)

    def set_members(self, now_ms: int, nodes: Sequence[NodeId]) -> Output:
        """Set the members as of the latest epoch; this node need not be among them yet.

        New members are probed at once. Former members are forgotten, without a change in the output.
        """
        output = Output()
        self._listen(now_ms)
        others = sorted({*nodes} - {self._me})
        news = self._liveness.set_members(now_ms, others, self._peers_per_round(len(others) + 1))
        self._round_trips.keep(others)
        self._states.clear()
        for node in sorted((*others, self._me)):
            self._states[node] = self._own if node == self._me else self._liveness.peers[node].state
        self._burst(now_ms, news, output)
        return output

    def tick(self, now_ms: int, wall_us: int = 0) -> Output:
        """Run one round.

        Args:
            wall_us: this node's clock, microseconds since 1970, to detect generations from the future. Without it, the
                node's own generation and uptime serve.
        """
        output = Output()
        self._listen(now_ms)
        if self._is_stopping:
            return output
        self.rounds += 1
        self._beat(now_ms)
        self._wall_s = wall_us // 1_000_000
        expected_s = max(self._born_s + (now_ms - self._born_ms) // 1_000, self._wall_s)
        self._generation_max = expected_s + GENERATION_AHEAD_SECONDS_MAX
        doubted = self._liveness.judge(now_ms, output.changes)
        live = [peer for peer in self._liveness.peers.values() if peer.is_up]
        if self._is_burst_due:
            self._is_burst_due = False
            self._burst(now_ms, live, output)
        else:
            self._exchange(now_ms, self._draw(live, self._peers_per_round(len(self._states))), output)
        for peer in doubted[:GOSSIP_DOUBTED_PER_ROUND]:
            if peer.asked_ms != now_ms:
                self._ask(now_ms, peer, output)
        self._ask_down(now_ms, output)
        return output

    def receive(self, now_ms: int, sender: NodeId, body: bytes) -> Output:
        """Handle a message from the link to ``sender``.

        Raises:
            MalformedGossip: it can't be read; nothing of it was merged.
        """
        self.messages_received += 1
        self.bytes_received += len(body)
        output = Output()
        try:
            message = decode(body)
            if message is None:
                self.refusals["unknown kind"] += 1
                return output
            peer = self._liveness.peers.get(sender)
            if peer is None:
                self.refusals["unknown sender"] += 1
                return output
            if message.sender != sender or (not isinstance(message, Ack2) and message.own.node != sender):
                self.refusals["wrong sender"] += 1
                return output
            self._listen(now_ms)
            rumoured: list[Peer] = []
            if isinstance(message, Syn):
                self._on_syn(now_ms, peer, message, rumoured, output)
            elif isinstance(message, Ack):
                self._on_ack(now_ms, peer, message, rumoured, output)
            else:
                self._take_deltas(now_ms, message.deltas, rumoured, output)
        except (MalformedGossip, ValueError) as error:
            self.refusals["malformed"] += 1
            raise MalformedGossip(f"from node {sender}: {error}") from error
        for news in rumoured[:GOSSIP_BURST_MAX]:
            if not news.is_up and 2 * (now_ms - news.asked_ms) >= self._round_ms:
                self._ask(now_ms, news, output)
        return output

    def mark_seen(self, now_ms: int, node: NodeId) -> None:
        """Any other message from the node shows that it is alive. If it is DOWN, the next round probes it first."""
        peer = self._liveness.peers.get(node)
        if peer is None:
            return
        if peer.is_up:
            peer.window.alive_ms = now_ms
            peer.refused_ms = None
        else:
            peer.is_speaking = True

    def convict(self, now_ms: int, node: NodeId) -> Output:
        """The node's connections are refused or reset: probe it, and mark it DOWN unless it is heard within a round.

        May be called for each failed attempt; only the first counts.
        """
        output = Output()
        peer = self._liveness.peers.get(node)
        if peer is not None and peer.is_up and peer.refused_ms is None:
            peer.refused_ms = now_ms
            self._ask(now_ms, peer, output)
        return output

    def connected(self, now_ms: int, node: NodeId) -> Output:
        """A connection to the node was opened: if it is DOWN or suspect, probe it at once."""
        output = Output()
        peer = self._liveness.peers.get(node)
        if peer is not None and (not peer.is_up or peer.refused_ms is not None):
            self._ask(now_ms, peer, output)
        return output

    def stop(self, now_ms: int) -> Output:
        """Announce a clean stop, so that peers mark this node DOWN at once. It gossips no more."""
        output = Output()
        self._beat(now_ms)
        self._own.change({STOPPING: 1})
        self._is_stopping = True
        live = [peer for peer in self._liveness.peers.values() if peer.is_up]
        for peer in self._draw(live, GOSSIP_BURST_MAX):
            self._ask(now_ms, peer, output)
        return output

    # Time

    def _listen(self, now_ms: int) -> None:
        if self._liveness.listen(now_ms):
            self._is_burst_due = True

    def _beat(self, now_ms: int) -> None:
        self._own.beat = max(self._own.beat + 1, (now_ms - self._born_ms) // GOSSIP_BEAT_MS)

    # Sending

    def _peers_per_round(self, nodes: int) -> int:
        return max(1, min(GOSSIP_PEERS_MAX, GOSSIP_ENTRIES_PER_ROUND // nodes))

    def _draw(self, peers: list[Peer], count: int) -> list[Peer]:
        """A random sample of ``count`` peers."""
        peers = list(peers)
        for at in range(min(count, len(peers) - 1)):
            other = at + self._random.below(len(peers) - at)
            peers[at], peers[other] = peers[other], peers[at]
        return peers[:count]

    def _burst(self, now_ms: int, peers: list[Peer], output: Output) -> None:
        """Contact many peers at once: a full exchange with a few, a probe of the others."""
        drawn = self._draw(peers, GOSSIP_BURST_MAX)
        whole = self._peers_per_round(len(self._states))
        self._exchange(now_ms, drawn[:whole], output)
        for peer in drawn[whole:]:
            self._ask(now_ms, peer, output)

    def _exchange(self, now_ms: int, peers: list[Peer], output: Output) -> None:
        """Begin a whole exchange."""
        if not peers:
            return
        entries = list(self._states.items())
        if len(entries) > GOSSIP_DIGEST_NODES_MAX:
            first = self._random.below(len(entries))
            entries = (entries[first:] + entries[:first])[:GOSSIP_DIGEST_NODES_MAX]
        body = self._syn(now_ms, entries)
        for peer in peers:
            peer.asked_ms = now_ms
            self._send(peer.node, body, output)

    def _ask(self, now_ms: int, peer: Peer, output: Output) -> None:
        """Probe a peer: begin an exchange whose digest has only the two nodes."""
        peer.asked_ms = now_ms
        self._send(peer.node, self._syn(now_ms, [(self._me, self._own), (peer.node, peer.state)]), output)

    def _syn(self, now_ms: int, states: list[tuple[NodeId, NodeState]]) -> bytes:
        digest = Digest.of([(node, state.generation, state.beat, state.version) for node, state in states])
        return encode(Syn(self._me, now_ms, self._own.delta(self._me, 0), digest))

    def _ask_down(self, now_ms: int, output: Output) -> None:
        """Probe some DOWN peers: first those that sent other messages, then each in turn."""
        down = [peer for peer in self._liveness.peers.values() if not peer.is_up]
        turn = [peer for peer in down if peer.node > self._asked_last]
        turn += [peer for peer in down if peer.node <= self._asked_last]
        turn.sort(key=lambda peer: not peer.is_speaking)
        for peer in turn[:GOSSIP_PROBES_PER_ROUND]:
            if not peer.is_speaking:
                self._asked_last = peer.node
            peer.is_speaking = False
            if peer.asked_ms != now_ms:
                self._ask(now_ms, peer, output)

    def _send(self, node: NodeId, body: bytes, output: Output) -> None:
        self.messages_sent += 1
        self.bytes_sent += len(body)
        output.sends.append((node, body))

    # Receiving

    def _on_syn(self, now_ms: int, peer: Peer, syn: Syn, rumoured: list[Peer], output: Output) -> None:
        entries = syn.digest.entries()
        if not self._hear(now_ms, peer, syn.own, None, output):
            return
        newer: list[Entry] = []
        wanted: list[Entry] = []
        lacking = self._contradictions(peer, syn.own)
        peers = cast(Mapping[int, Peer], self._liveness.peers)
        for node, generation, beat, version in entries:
            other = peers.get(node)
            if other is None:
                if node == self._me:
                    self._hear_of_me(generation, beat, version)  # The ACK has this node's whole state anyway.
                else:
                    self.refusals["unknown node"] += 1
                continue
            state = other.state
            if generation == state.generation:
                if beat > state.beat:
                    self._take_beat(now_ms, other, beat, rumoured)
                elif beat < state.beat:
                    newer.append((node, generation, state.beat, 0))
                if version > state.version:
                    wanted.append((node, generation, 0, state.version))
                elif version < state.version:
                    lacking.append((node, version))
            elif generation < state.generation:
                lacking.append((node, 0))
            elif generation > self._generation_max:
                self.refusals["future generation"] += 1
            else:
                wanted.append((node, generation, 0, 0))
        ack = Ack(
            self._me,
            syn.asked_ms,
            self._own.delta(self._me, 0),
            Digest.of(newer),
            self._deltas(lacking),
            Digest.of(wanted),
        )
        self._send(peer.node, encode(ack), output)

    def _on_ack(self, now_ms: int, peer: Peer, ack: Ack, rumoured: list[Peer], output: Output) -> None:
        newer, wanted = ack.newer.entries(), ack.wanted.entries()
        generation = self._own.generation
        if not self._hear(now_ms, peer, ack.own, ack.asked_ms, output):
            return
        self._round_trips.measured(peer.node, ack.asked_ms, now_ms)
        for node, of_generation, beat, _ in newer:
            self._hear_beat(now_ms, node, of_generation, beat, rumoured)
        self._take_deltas(now_ms, ack.deltas, rumoured, output)
        lacking = self._contradictions(peer, ack.own)
        for node, of_generation, _, version in wanted:
            state = self._states.get(NodeId(node))
            if state is not None and state.generation >= of_generation:
                lacking.append((node, version if state.generation == of_generation else 0))
        deltas = self._deltas(lacking)
        if deltas:
            self._send(peer.node, encode(Ack2(self._me, deltas)), output)
        if self._own.generation != generation:
            # Until the peer hears what overrides the rumour, it may have this node DOWN.
            self._ask(now_ms, peer, output)

    def _contradictions(self, peer: Peer, own: Delta) -> list[tuple[int, int]]:
        """The peer itself, if its fields differ from the known ones of the same generation and version. An earlier
        process of it used these numbers, and the peer must learn that to override them.
        """
        state = peer.state
        is_same = own.generation == state.generation and own.version == state.version
        return [(peer.node, 0)] if is_same and own.fields != state.fields else []

    def _deltas(self, lacking: list[tuple[int, int]]) -> list[Delta]:
        """The deltas for these (node, version), as many as fit; a random one goes first."""
        if not lacking:
            return []
        first = self._random.below(len(lacking))
        deltas = []
        room_bytes = GOSSIP_DELTA_BYTES_MAX
        for node, since in lacking[first:] + lacking[:first]:
            state = self._states[NodeId(node)]
            if since > state.version:
                continue
            delta = state.delta(node, since)
            room_bytes -= encoded_bytes(delta)
            if room_bytes < 0:
                break
            deltas.append(delta)
        return deltas

    def _hear(self, now_ms: int, peer: Peer, own: Delta, asked_ms: int | None, output: Output) -> bool:
        """Merge the state that a peer sent about itself, and record that it is alive.

        Args:
            asked_ms: when this node sent the SYN, if this is its ACK: the peer was alive at least then.
        Returns:
            False: the state is impossible, and the whole message is refused.
        """
        if not self._is_possible(peer.state, own.generation, own.beat, own.version):
            return False
        if own.generation < peer.state.generation:
            return True  # An older process, or one that doesn't know yet that its clock was set back.
        is_news = self._merge(now_ms, peer, own, output)
        if peer.state.is_stopping:
            return True
        if is_news:
            lived_ms = now_ms
        elif asked_ms is not None and asked_ms <= now_ms:
            lived_ms = asked_ms
        else:
            return True
        self._liveness.spoke(now_ms, peer, lived_ms, output.changes)
        return True

    def _take_deltas(self, now_ms: int, deltas: list[Delta], rumoured: list[Peer], output: Output) -> None:
        for delta in deltas:
            if delta.node == self._me:
                own = self._own
                is_same = delta.generation == own.generation and delta.version == own.version
                if is_same and not delta.since and delta.fields != own.fields:
                    self._override(delta.generation)
                else:
                    self._hear_of_me(delta.generation, delta.beat, delta.version)
                continue
            peer = self._liveness.peers.get(NodeId(delta.node))
            if peer is None:
                self.refusals["unknown node"] += 1
            elif self._is_possible(peer.state, delta.generation, delta.beat, delta.version):
                if self._merge(now_ms, peer, delta, output) and not peer.is_up:
                    rumoured.append(peer)

    def _merge(self, now_ms: int, peer: Peer, delta: Delta, output: Output) -> bool:
        """Merge a peer's delta from any sender. The peer may go DOWN by that, but not come UP."""
        state = peer.state
        generation, beat = state.generation, state.beat
        if not state.merge(delta):
            return False
        if state.generation != generation:
            if generation:
                self._liveness.has_new_process(now_ms, peer, output.changes)
        elif state.beat != beat and peer.is_up:
            peer.window.beat(now_ms, state.beat * GOSSIP_BEAT_MS)
        if state.is_stopping and peer.is_up:
            self._liveness.went_down(now_ms, peer, output.changes)
        return True

    def _hear_beat(self, now_ms: int, node: int, generation: int, beat: int, rumoured: list[Peer]) -> None:
        """A rumour of a beat."""
        peer = self._liveness.peers.get(NodeId(node))
        if peer is None:
            if node == self._me:
                self._hear_of_me(generation, beat, 0)
            else:
                self.refusals["unknown node"] += 1
            return
        if generation == peer.state.generation and beat > peer.state.beat:
            self._take_beat(now_ms, peer, beat, rumoured)

    def _take_beat(self, now_ms: int, peer: Peer, beat: int, rumoured: list[Peer]) -> None:
        """Accept a rumour of a newer heartbeat of the known process."""
        state = peer.state
        if beat - state.beat > GOSSIP_LEAP_MAX:
            self.refusals["leap"] += 1
            return
        state.beat = beat
        if peer.is_up:
            peer.window.beat(now_ms, beat * GOSSIP_BEAT_MS)
        else:
            rumoured.append(peer)

    def _is_possible(self, state: NodeState, generation: int, beat: int, version: int) -> bool:
        if generation > self._generation_max:
            self.refusals["future generation"] += 1
            return False
        if (
            generation == state.generation
            and max(beat - state.beat, version - state.version) > GOSSIP_LEAP_MAX
        ):
            self.refusals["leap"] += 1
            return False
        return True

    def _hear_of_me(self, generation: int, beat: int, version: int) -> None:
        """Check a rumour about this node, and override it if it is wrong."""
        own = self._own
        if generation > own.generation or (
            generation == own.generation and (beat > own.beat or version > own.version)
        ):
            self._override(generation)
        elif generation < own.generation and 0 < self._wall_s < own.generation - GENERATION_AHEAD_SECONDS_MAX:
            self._come_back(generation)

    def _come_back(self, known: int) -> None:
        """Lower a generation that is more than a day ahead of the clock, since a peer knows only an older one."""
        self._own.generation = max(known + 1, self._wall_s)
        self._born_s = 0
        self._generation_max = self._wall_s + GENERATION_AHEAD_SECONDS_MAX
        for peer in self._liveness.peers.values():
            if peer.state.generation > self._generation_max:
                # Its clock was ahead as well, so it will lower its generation, too.
                peer.state.forget()

    def _override(self, generation: int) -> None:
        """Override a false rumour about this node by taking a greater generation."""
        self.refusals["rumour about me"] += 1
        if generation <= self._generation_max:
            self._own.generation = generation + 1


def exchange_space(gossip: Gossip, me: NodeId, own: DiskRoom) -> dict[NodeId, DiskRoom]:
    """Announce this node's space, and return that of the other members that are short of it."""
    shortage = DiskRoom.AMPLE - own
    if me in gossip.states and shortage != gossip.states[me].number(DISK_SHORTAGE):
        gossip.update(**{DISK_SHORTAGE: shortage})
    return {
        node: DiskRoom(max(DiskRoom.AMPLE - state.number(DISK_SHORTAGE), DiskRoom.NONE))
        for node, state in gossip.states.items()
        if DISK_SHORTAGE in state.fields and state.number(DISK_SHORTAGE) > 0 and node != me
    }
