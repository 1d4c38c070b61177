"""One node, put together. Read this first.

``Node`` builds every part of a node and passes each its dependencies; no part looks up another by itself. It is
deterministic: clocks, randomness, timers, the store and the network come in as ``Ports``. ``daemon`` provides real
ones, with sockets and RocksDB; the simulator provides virtual ones.

A node starts in two phases. Until it is a member of a cluster it has only its store, its identity and the metadata log,
through which it founds a cluster or joins one. Then ``_become_member`` builds the rest from the bottom up: rows, the
replica, the coordinator, sessions and gossip. A removed node is a ``FormerMember`` in its next run.

Every message from another node enters through ``receive``, which reads the header, notes the sender's clock and epoch,
and dispatches the body by its verb.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache, partial
from typing import Final
from uuid import UUID

import msgspec
import structlog
from msgspec import structs

from ourodb.base import limits
from ourodb.base.observe.metrics import Tallies
from ourodb.base.ports import DATA, MICROS, URGENT, Address, Link, NodeId, Ports, Timer
from ourodb.base.time_slices import Slicer
from ourodb.cluster.gossip.common_time import CommonTime
from ourodb.cluster.gossip.disks import exchange_space
from ourodb.cluster.gossip.features import NEWEST, PREVIOUS, RELEASE_2, RELEASE_3
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.gossip import Output as GossipOutput
from ourodb.cluster.gossip.skew import Skews
from ourodb.cluster.gossip.state import ASKS, COPYING, HANDS_OVER, HINTS, RESTORED
from ourodb.cluster.identity import Removed, load_identity, mark_clean_stop, renew_counter_incarnation
from ourodb.cluster.metadata.commands import NewMember, NodeCopied
from ourodb.cluster.metadata.join import new_member
from ourodb.cluster.metadata.metadata import VERBS as METADATA_VERBS
from ourodb.cluster.metadata.metadata import Metadata
from ourodb.cluster.metadata.upgrade import Upgrade
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.peer.messages import CONGESTED, HEADER, HEADER_BYTES, REPLY, VERBS, Verb
from ourodb.cluster.seeds import Seeds
from ourodb.cluster.topology.location import check_place
from ourodb.cluster.topology.moves import Stage
from ourodb.config import Config
from ourodb.cql.auth.demands import demands, lacking, refusal
from ourodb.cql.schema.changes import SchemaChangeEvent
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.schema.node_info import NodeInfo
from ourodb.cql.schema.virtual import ClientInfo
from ourodb.cql.wire.connection import ServerConnection
from ourodb.errors import ConfigurationProblem, HandedOver, NodeRemoved, OuroError, Overloaded
from ourodb.node.compat.release_1.old_keys import OldKeys
from ourodb.node.compat.release_1.peers import ANNOUNCED, FormerPeers
from ourodb.node.compat.release_2.reads import OlderReads
from ourodb.node.compat.release_2.transactions import OlderTransaction
from ourodb.node.compat.release_2.writes import OlderWrites
from ourodb.query.analysis.operations import ListCellIds
from ourodb.query.coordinator.cas import ConditionalWrites
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.query.coordinator.modifier import Modifier
from ourodb.query.coordinator.paging import PagingSeal
from ourodb.query.coordinator.sources import RowSources
from ourodb.query.feed.context import FeedContext
from ourodb.query.feed.feeds import Feeds
from ourodb.query.session.access.audit import Journal
from ourodb.query.session.access.logins import Logins
from ourodb.query.session.access.roles import RoleStatements
from ourodb.query.session.admission import Admission
from ourodb.query.session.dispatch import ServedSession
from ourodb.query.session.estimates import Estimates
from ourodb.query.session.evaluation import Evaluator
from ourodb.query.session.members import infos_of, tell_of_members
from ourodb.query.session.modifications import Modifications
from ourodb.query.session.processor import QueryProcessor
from ourodb.query.session.rate import RequestRate
from ourodb.query.session.reads import Reads
from ourodb.query.session.transactions import TransactionStatements
from ourodb.query.session.virtual_tables import VirtualTables
from ourodb.replication.address_book import AddressBook, ChangeOfAddress, Search
from ourodb.replication.change_server import ChangeServer
from ourodb.replication.detours import Detours
from ourodb.replication.latency import Latencies
from ourodb.replication.messages import encode_failure
from ourodb.replication.pace import Pace
from ourodb.replication.peer_admission import PeerAdmission
from ourodb.replication.peers import Peers
from ourodb.replication.pings import Pings
from ourodb.replication.ranges import removal
from ourodb.replication.ranges.client.baselines import Baselines
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.client.writes import RangeWrites
from ourodb.replication.ranges.placement.slow_nodes import PROBE, SlowNodes
from ourodb.replication.ranges.read_server import ReadServer
from ourodb.replication.ranges.replica.log_budget import LogBudget
from ourodb.replication.ranges.replica.truncated import Truncated
from ourodb.replication.ranges.store import RangeStore
from ourodb.replication.ranges.transactions.branch import Branches
from ourodb.replication.ranges.transactions.gateway import Gateway
from ourodb.replication.ranges.transactions.heartbeats import Heartbeats
from ourodb.replication.ranges.transactions.notices import Notices
from ourodb.replication.ranges.transactions.parallel import ParallelTransactions
from ourodb.replication.ranges.transactions.participant import Participants
from ourodb.replication.ranges.transactions.recovery import Recovery
from ourodb.replication.ranges.transactions.server import WriteServer
from ourodb.replication.replica.fence import Fence
from ourodb.replication.replica.loaded import Loaded
from ourodb.replication.replica.replica import Handler, Replica
from ourodb.replication.replica.writes import Writes
from ourodb.replication.ring.batch_log import Batches, best_keepers
from ourodb.replication.ring.counters import Counters
from ourodb.replication.ring.former_member import HANDED_OVER, FormerMember, farewell, removal_of
from ourodb.replication.ring.handover import Taker, give_hints_away
from ourodb.replication.ring.hints import Hints
from ourodb.replication.ring.paxos.acceptor import Acceptor
from ourodb.replication.ring.paxos.context import PaxosContext
from ourodb.replication.ring.repair.repairs import Repairs
from ourodb.replication.ring.shards import Shards
from ourodb.replication.ring.streaming.cleanup import Cleanup
from ourodb.replication.ring.streaming.receiver import StreamReceiver
from ourodb.replication.ring.streaming.salvage import Salvage, noted
from ourodb.replication.ring.streaming.source import StreamSource
from ourodb.replication.timestamps import Timestamps
from ourodb.storage.changes.node_indexes import ChangeIndexes
from ourodb.storage.purge.leftovers import drop_leftovers
from ourodb.storage.purge.upkeep import Upkeep
from ourodb.storage.read.tombstones import TombstoneBounds
from ourodb.storage.rows import Rows
from ourodb.storage.tokens import PositionRange

log = structlog.get_logger()


UNREADABLE = (OuroError, msgspec.DecodeError, struct.error, IndexError)
"""What decoding a malformed message raises."""

REQUESTS_PER_LOOK: Final = 64
"""Peer requests between two checks of whether they have waited too long."""

STUCK: Final = encode_failure(Overloaded("the replica is overloaded"))


class Node:
    """A node and its parts.

    Attributes:
        metadata: the replicated log of schema and members.
        is_member: it belongs to a cluster, and can serve.
        former: runs the handover after the node's removal; None before.
        has_founded: it founded its cluster in this run.
        requests_in: counts the reads, writes and similar requests from other nodes.
        is_restored: the store comes from a snapshot, so the node may have forgotten votes; set before ``start``.
        on_recollected: called once what a restored node has forgotten can do no more harm.
        on_member: called once, when the node becomes a member.
        on_refused: called with the reason when the cluster rejects the node.
        on_leaving: called, maybe repeatedly, once the node is sure to leave in a few seconds; it serves until then.
        on_cluster_known: called with the cluster's id as soon as it is known, for handshakes.
        client_infos: lists the connected clients. The daemon sets this and the next three.
        load_bytes: returns the store's size.
        stored_keys: estimates the number of stored row keys between two keys.
        check_disk: checks the free disk space.
        range_logs: the size limits of the ranges' logs.
    """

    def __init__(self, config: Config, ports: Ports, peer: Address, native: Address, secret: bytes) -> None:
        """Load the node's identity from the store; nothing is sent yet.

        Args:
            peer, native: the addresses for other nodes and for clients.
            secret: the cluster's secret, which also signs paging states.
        Raises:
            StoreError: the store is damaged; the message is for the operator.
        """
        self.config = config
        own_clock, self._time = ports.clock, CommonTime(ports.clock)
        self.ports = ports = replace(ports, clock=self._time)
        self.peer = peer
        self.native = native
        self._secret = secret
        self._paging_key = hashlib.blake2s(secret, digest_size=32, person=b"paging").digest()
        self.is_member = False
        self.former: FormerMember | None = None
        self.has_founded = False
        self.is_restored = False
        self.on_recollected: Callable[[], None] = lambda: None
        self.on_member: Callable[[], None] = lambda: None
        self.on_refused: Callable[[OuroError], None] = lambda error: None
        self.on_leaving: Callable[[], object] = lambda: None
        self.on_cluster_known: Callable[[UUID], None] = lambda cluster_id: None
        self.client_infos: Callable[[], list[ClientInfo]] = list
        self.load_bytes: Callable[[], int] = lambda: 0
        self.stored_keys: Callable[..., int] = lambda start, end, bounds=(): 0
        self.check_disk: Callable[[], None] = lambda: None
        self.range_logs = LogBudget()
        self.identity = load_identity(ports.store, ports.random, ports.clock.wall_us() // MICROS)
        self.timestamps = Timestamps(ports.clock)
        self.peers = Peers(ports, self.timestamps)
        self.skews = Skews()
        self._pings = Pings(own_clock, self._time, self.skews, self.peers)
        self.generation = ports.clock.wall_us() // MICROS
        self.gossip: Gossip | None = None
        self.metadata = Metadata(
            ports,
            self.identity.host_id,
            self.peers.links.get,
            lambda node: bool(self.peers.up.get(node)),
            partial(self._send_control, URGENT),
            partial(self._send_control, DATA),
            self.peers.round_trips,
        )
        self.metadata.listen(self._on_view)
        self._places = AddressBook(peer, self.peers.links, ports.transport)
        self.detours = Detours(ports, self.peers, self._places.nodes, self.receive)
        self.slow_nodes = SlowNodes(ports, self.peers)
        self._move = ChangeOfAddress(self.metadata, ports.scheduler, self.identity.host_id, peer, native)
        self.seeds = Seeds(config.seeds, peer, ports.resolve)
        self._search = Search(self.seeds, self._places, self.peers, ports.transport, ports.scheduler)
        self.peer_admission = PeerAdmission(
            peer,
            lambda: self.metadata.view,
            self.peers,
            self._places,
            lambda: self.coordinator.reachability_changed(),
            self._convict,
        )
        self._handlers: dict[int, Handler] = {}
        self._rounds: Timer | None = None
        self._stopped = False
        self.requests_in = 0

    def start(self) -> None:
        """Recover, found a cluster or join one; ``on_member`` is called now or later.

        Raises:
            StoreError: the store is damaged.
            ConfigurationProblem: the configuration contradicts the store.
        """
        config = self.config
        me = new_member(config, self.identity.host_id, self.peer, self.native)
        view = self.metadata.recover()
        removed = removal_of(self.ports.store, is_told=self.metadata.is_removed)
        if removed is not None:
            self._go_on_as_former_member(view, removed)
        elif view.epoch:
            if view.cluster_name != config.cluster_name:
                raise ConfigurationProblem(
                    f"the data folder belongs to the cluster {view.cluster_name!r}, not to {config.cluster_name!r}"
                )
            check_place(config, next(each for each in view.members.values() if each.host_id == me.host_id))
            self._become_member(view)
            if self.is_restored:
                self._forget()
            self.metadata.start()
            self._move.tell()
            self._search.start()
        elif config.join:
            self.metadata.join(
                config.seeds,
                me,
                config.cluster_name,
                self._joined,
                # The cache logs each message once: retries keep getting the same response.
                progress=cache(lambda text: log.info("joining", what=text)),
                takes_back=config.take_back == "on" and not config.replace,
                asks=demands(config),
                is_forced=config.force == "on",
                resolve=self.ports.resolve,
                found=partial(self._found, me) if config.bootstrap == "on" and not config.replace else None,
            )
        else:
            self._become_member(self._found(me))

    def _found(self, me: NewMember) -> ClusterView:
        self.has_founded = True
        me = structs.replace(me, knows=PREVIOUS if self.config.upgrade == "hold" else NEWEST)
        cluster_id = UUID(bytes=self.ports.random.bytes(16), version=4)
        return self.metadata.found(self.config.cluster_name, me, cluster_id)

    def _go_on_as_former_member(self, view: ClusterView, removed: Removed) -> None:
        """Hand over the writes that only this node may have, then call ``on_refused``."""
        end = HandedOver(HANDED_OVER, is_copied=not removed.owes_rows)
        host_id, over = self.identity.host_id, lambda: self.on_refused(end)
        # The members refuse the one that they removed, and speak with any stranger who knows the secret.
        self.identity = replace(self.identity, host_id=UUID(bytes=self.ports.random.bytes(16), version=4))
        self.on_cluster_known(view.cluster_id)
        self.former = FormerMember(
            self.ports, self.peers, self._places, view, removed, host_id, self.config, over
        )
        self.former.start()

    def was_removed(self, reason: str) -> None:
        """Handle the news that this node is no longer a member."""
        if self.is_member:
            self.on_refused(farewell(self.ports.store, self.peers.me, not self.cleaning.is_let_go))
        elif self.former is None:
            self.on_refused(NodeRemoved(reason))

    def _forget(self) -> None:
        """Keep a restored node from contradicting the votes and Paxos promises that it gave after its snapshot."""
        gossip = self.gossip
        assert gossip is not None
        self.acceptor.forgotten_us = self.timestamps.next_us()
        gossip.update(**{RESTORED: "yes"})
        memory = self.range_store.memory
        memory.lose(gossip)

        def over(others_knew: bool) -> None:
            if others_knew:
                gossip.update(**{RESTORED: ""})
                log.warning(
                    "this node was restored from a snapshot while its cluster went on: what the ring took since is"
                    " missing here; to have it from the others, let it take its own place with an empty data folder",
                    option=f"--replace {self.peers.me}",
                )
            self.range_store.remember(self.on_recollected)

        self.metadata.forget(lambda node: memory.hears(RESTORED, node), over)

    def _refusal_of(self, asks: str) -> str:
        """Return why a joining node's security settings are too weak; empty if they suffice."""
        lacked = lacking(asks, [demands(self.config), *self.others_ask().values()])
        return refusal(lacked) if lacked else ""

    def others_ask(self) -> dict[NodeId, str]:
        """Return the security settings of the other live members; empty for a member of an older version."""
        return {} if self.gossip is None else self.gossip.texts_of_others(ASKS)

    def hand_over(self) -> None:
        """Transfer the leadership of the metadata log and of ranges, because the node is about to stop."""
        if self.is_member:
            self.metadata.hand_over()
            self.range_store.hand_over()

    def stop(self) -> None:
        """Announce the shutdown, stop all parts, and mark the store as cleanly stopped."""
        self._stopped = True
        if self._rounds is not None:
            self._rounds.cancel()
        if self.former is not None:
            self.former.stop()
        self.metadata.stop()
        self._move.stop()
        self.slow_nodes.stop()
        self._search.stop()
        if self.gossip is not None:
            self._gossiped(self.gossip.stop(self.peers.now_ms()))
        note = self._baselines.note() if self.is_member else b""
        if self.is_member:
            self.feeds.stop()
            self.upkeep.stop()
            self.old_keys.stop()
            self.repairs.stop()
            self.pace.stop()
            self.range_store.stop()
            self.peers.stop()
        try:
            mark_clean_stop(self.ports.store, note)
        except OuroError as error:
            # A store that is read-only keeps what it has; its counters begin a new incarnation.
            log.warning("not marked as stopped in order", reason=str(error))

    def settle(self) -> None:
        """End a loop pass: write everything that was applied to the store, and acknowledge it."""
        if self.is_member:
            self.admission.go_on()
            self.range_store.settle()
            self.writes.settle()
            self.processor.tallies.settle()
        else:
            self.ports.store.settle()

    def open_session(
        self, connection: ServerConnection, client: tuple[str, int], wake: Callable[[], None]
    ) -> ServedSession:
        """Open a session for a client; the node must be a member."""
        return ServedSession(connection, client, self.processor, wake, self.admission)

    @property
    def view(self) -> ClusterView:
        """The cluster as this node knows it; only once it is a member."""
        return self.metadata.view

    # What arrives from other nodes

    def receive(self, link: Link, message: bytes) -> None:
        """Dispatch a message from an authenticated peer."""
        if len(message) < HEADER_BYTES or self._stopped:
            return
        if self.former is not None:
            self.former.receive(link, message)
            return
        verb, flags, request, clock_us, epoch = HEADER.unpack_from(message)
        body = message[HEADER_BYTES:]
        self.timestamps.observe(clock_us)
        node = self._places.nodes.get(link.address, NodeId(0))
        peers = self.peers
        if epoch > peers.epoch:
            if node:
                self.metadata.on_epoch_seen(node, epoch)
            elif self.is_member:
                self.metadata.on_stranger(epoch)
        if node and self.gossip is not None:
            self.gossip.mark_seen(peers.now_ms(), node)
        if self.detours.tickets and verb != Verb.RELAY:
            self.detours.tickets.pop(node, None)
        if flags & REPLY and (verb < Verb.GOSSIP or verb > Verb.PING):
            if node:
                if flags & CONGESTED:
                    peers.congestion.heard(node)
                peers.clock_us, peers.verb = clock_us, verb
                try:
                    peers.on_reply(node, request, flags, body)
                except UNREADABLE as error:
                    log.warning("a reply that can't be read", verb=verb, peer=node, reason=str(error))
            return
        handler = self._handlers.get(verb)
        if handler is not None:
            if node or verb == Verb.HAND_OVER:
                self.requests_in += 1
                congestion = peers.congestion
                if not congestion.is_watched and verb != Verb.VOUCH:
                    congestion.watch()
                if (
                    congestion.is_stuck or self.requests_in % REQUESTS_PER_LOOK == 0
                ) and congestion.must_refuse(verb):
                    peers.fail(link, verb, request, STUCK)
                    return
                try:
                    handler(link, node, request, epoch, body)
                except UNREADABLE as error:
                    log.warning("a message that can't be handled", verb=verb, peer=node, reason=str(error))
                    peers.fail(link, verb, request, b"\x00\x00" + str(error).encode()[:1024])
        elif verb == Verb.GOSSIP:
            self._on_gossip(link, node, body)
        elif verb == Verb.RELAY:
            self.detours.receive(node, body)
        elif verb == Verb.PING and request == PROBE:
            self.slow_nodes.heard(link, node, flags, body)
        elif verb == Verb.PING:
            self._pings.heard(link, node, flags, request, body)
        elif VERBS.get(verb) in METADATA_VERBS:
            try:
                self.metadata.receive(link, node or None, VERBS[verb], request, flags, body)
            except OuroError as error:
                log.warning("a message that can't be read", verb=verb, peer=link.address, reason=str(error))

    def serve(self, handlers: dict[int, Handler]) -> None:
        """Dispatch more verbs, to a part that is built on top of the node."""
        self._handlers.update(handlers)

    def admit(
        self, host_id: UUID, address: Address, called: Address | None = None, level: int = NEWEST
    ) -> str | None:
        """See ``PeerAdmission.admit``."""
        return self.peer_admission.admit(host_id, address, called, level, is_member=self.is_member)

    def _convict(self, node: NodeId) -> None:
        """Mark a member as down, because its process has exited."""
        if self.gossip is not None:
            self._gossiped(self.gossip.convict(self.peers.now_ms(), node))

    def peer_connected(self, address: Address) -> None:
        """Handle a new connection to a peer."""
        self.metadata.on_connected()
        node = self._places.nodes.get(address)
        if node is not None and self.gossip is not None:
            self._gossiped(self.gossip.connected(self.peers.now_ms(), node))

    def peer_disconnected(self, address: Address, refused: bool) -> None:
        """Handle a lost or failed connection to a peer.

        Args:
            refused: no process listens at the address.
        """
        node = self._places.nodes.get(address)
        if node is None or (self.is_member and self.detours.on_lost(node)):
            return
        self.peers.lost(node)
        if self.gossip is None:
            return
        self.coordinator.reachability_changed()
        if refused:
            self._convict(node)

    def peer_lane_lost(self, address: Address, lane: int) -> None:
        """Handle the loss of one lane to a peer: its messages may never arrive; other lanes still work."""
        node = self._places.nodes.get(address)
        if node is not None and not (self.is_member and self.detours.on_lost(node)):
            self.peers.lost(node, lane)

    def _send_control(self, lane: int, link: Link, verb: int, flags: int, request: int, body: bytes) -> bool:
        return link.send(lane, self.peers.message(verb, body, request, flags))

    # Membership

    def send_away(
        self,
        *nodes: NodeId,
        is_dead: bool,
        is_forced: bool = False,
        done: removal.OnRemoved | None = None,
    ) -> list[NodeId]:
        """Start moving these members' ranges to other nodes; their membership ends with the move.

        Returns the other nodes that are down and block the removal of dead ones. Arguments and errors are as for
        ``departures``.
        """
        done = done or self._told_of_leaving
        return removal.send_away(
            self.metadata, self.peers, self.range_store, nodes, done, is_dead=is_dead, is_forced=is_forced
        )

    def _told_of_leaving(self, outcome: object) -> None:
        if isinstance(outcome, OuroError):
            log.error("nodes can't come or go", reason=str(outcome))

    def _joined(self, outcome: ClusterView | OuroError) -> None:
        if isinstance(outcome, OuroError):
            self.on_refused(outcome)
        else:
            self._become_member(outcome)
            self._search.start()

    def _become_member(self, view: ClusterView) -> None:
        """Build and start the parts that serve requests."""
        config, ports, peers = self.config, self.ports, self.peers
        store, clock, random, scheduler = ports.store, ports.clock, ports.random, ports.scheduler
        me = next(member for member in view.members.values() if member.host_id == self.identity.host_id)
        peers.me, peers.up[me.id] = me.id, True
        self.on_cluster_known(view.cluster_id)

        bounds = TombstoneBounds(config.tombstone_warn, config.tombstone_fail, clock.monotonic_ns)
        self.rows = Rows(store, bounds, config.hint_window)
        tables = self.rows.register_all(view.schema)
        self.old_keys = OldKeys(self.rows, scheduler)
        self.old_keys.start(is_alone=len(view.members) == 1)
        self.truncated = Truncated(store, self.rows, clock, view)
        known = {table.incarnation for table in tables} | view.schema.index_incarnations
        known |= {*self.truncated.incarnations, *dict(noted(store))}
        self.loaded = Loaded(self.rows, scheduler, me.id, self._get_from_others)
        drop_leftovers(store, self.rows, known.union(view.restores.reserved), view.schema.next_incarnation)
        self.slicer = Slicer(clock, scheduler)
        self.change_indexes = ChangeIndexes(self.rows, ports, self.slicer, config)
        self.change_indexes.start(view.schema, view.feature_level >= RELEASE_3, is_restored=self.is_restored)
        group = config.durability == "group"
        self.writes = Writes(self.rows, store, self.slicer, group=group, arm=ports.arm)
        self.writes.epoch = view.epoch
        self.replica = Replica(self.rows, store, self.writes, peers, clock)
        self.fence = self.replica.fence = Fence(view)
        self.hints = Hints(store, peers, clock, ports.arm, config.hint_window)
        self.hints.recover()
        self.latencies = Latencies()
        self.coordinator = Coordinator(view, peers, store, self.writes, self.hints, clock, self.latencies)
        self.replica.holds = lambda keyspace, position: self.coordinator.route_of(keyspace, position).local
        self.pace = Pace(clock, scheduler)
        self.range_store = RangeStore(
            view,
            ports,
            self.rows,
            peers,
            self.replica,
            lambda start, end, bounds=(): self.stored_keys(start, end, bounds),
            lambda: self.view.epoch,
            self.writes,
            self.pace,
            self.range_logs,
            self.truncated,
            lambda command, done: self.metadata.submit_member(command, done),
        )
        self.range_store.memory.is_lost = self.is_restored
        self.range_store.split_past(config.range_mb * limits.MIB)
        range_client = RangeClient(peers, self.range_store, self.coordinator.fetches, scheduler)
        read_server = ReadServer(range_client, self.coordinator.attach(range_client), self.replica)
        self.acceptor = Acceptor(self.rows, store, self.writes, peers, clock, self.replica)
        self.paxos = PaxosContext(ports, self.acceptor, self.coordinator.writing, self.generation)
        self.stream_source = StreamSource(
            lambda: self.view, self.rows, self.acceptor, peers, clock, self.pace
        )
        self.copying = StreamReceiver(
            ports,
            self.writes,
            self.acceptor,
            peers,
            self.pace,
            lambda: shards.renew(renew_counter_incarnation(store, clock.wall_us() // MICROS)),
            self._tell_copied,
            config.stream_bytes_per_s,
        )
        self.cleaning = Cleanup(
            ports, self.acceptor, self.coordinator, self.pace, lambda epoch: self.reads.began_before(epoch)
        )
        self.repairs = Repairs(ports, self.writes, peers, self.pace, lambda: self.view, config.repair_every)
        shards = Shards(self.rows, clock, self.identity.host_id.bytes, self.identity.counter_incarnation)
        self.counters = Counters(shards, self.coordinator.writing, self.rows, self.replica)
        self.batches = Batches(
            ports, self.coordinator.writing, lambda: best_keepers(self._members, peers.me, peers.up, random)
        )
        self.batches.recover()
        self.coordinator.range_writes = range_writes = RangeWrites(range_client)
        self.recovery = Recovery(range_writes)
        notices = Notices(range_client)
        heartbeats = Heartbeats(range_writes, notices)
        participants = Participants(range_writes, self.recovery, heartbeats, self.rows, self.slicer, random)
        write_server = WriteServer(participants, Branches(participants, notices), self.replica)
        parallel = ParallelTransactions(participants, notices)
        self.transactions = Gateway(range_writes, partial(OlderTransaction, participants), parallel.run)
        seal = PagingSeal(self._paging_key, lambda: self.view.feature_level >= RELEASE_2)
        self.peers.addresses[self.peers.me] = self.peer[0]
        self.reads = Reads(
            ports,
            self.rows,
            VirtualTables(view.schema, config.settings(), self.infos, lambda: self.client_infos()),
            Estimates(
                ports, self.slicer, me.id, lambda: self.view, lambda start, end: self.stored_keys(start, end)
            ),
            seal,
            self.coordinator,
            RowSources(self.coordinator, self.paxos, self.truncated, random),
        )
        list_cell_ids = ListCellIds(clock, random.below(1 << 48), random.below(1 << 14))
        conditional = ConditionalWrites(self.rows, list_cell_ids)
        evaluator = Evaluator(self.rows, conditional, seal, self.coordinator, clock, random, shards)
        modifier = Modifier(
            self.coordinator,
            conditional,
            self.paxos,
            self.counters,
            self.batches,
            self.transactions,
            evaluator,
        )
        self.admission = Admission(clock, peers.congestion, ports.arm)
        self.processor = QueryProcessor(
            ports,
            self.metadata,
            self.rows,
            self.coordinator,
            Modifications(self.coordinator, conditional, modifier),
            self.reads,
            self.native,
            self.infos,
            TransactionStatements(evaluator, self.transactions),
            (self.truncated, Salvage(ports, self.rows, self.coordinator, self.pace)),
            RoleStatements(
                self.metadata,
                Logins(lambda: self.view.access, ports.in_worker_process, scheduler, random, self._secret),
                are_open=config.auth == "optional",
            ),
            Journal(clock, config.audit, config.slow_ms),
            Tallies(clock.monotonic_ns, config.tables_measured),
        )
        if len(view.members) > 1:
            self.processor.pause_detector.begin()
        self.request_rate = RequestRate(clock, self.admission, self.processor.tallies)
        evaluator.compiling, participants.compile = self.processor.compiling, evaluator.compile
        self.recovery.start()
        self._baselines = Baselines(range_client, self.identity.stop_note)
        self._baselines.start()
        self.change_server = ChangeServer(self.change_indexes, peers)
        self.feeds = Feeds(FeedContext(ports, peers, self.rows, self.coordinator, self.change_server))
        for part in (
            self.replica,
            Taker(self.coordinator, self.metadata.submit_member),
            self.range_store,
            write_server,
            notices,
            OlderWrites(write_server, range_writes, self.rows),
            read_server,
            OlderReads(read_server, range_client),
            self.acceptor,
            self.counters,
            self.batches,
            self.stream_source,
            self.coordinator.fetches.surveys,
            self.change_server,
            self.repairs.answers,
            self.processor.sql,
        ):
            self._handlers.update(part.handlers())
        self.upkeep = Upkeep(self.rows, self.load_bytes, self._look_after_store, scheduler, self._time)
        self.upkeep.start()
        self.gossip = gossip = Gossip(
            me.id,
            self.generation,
            peers.now_ms(),
            random,
            round_ms=config.gossip_ms,
            round_trips=peers.round_trips,
        )
        gossip.update(**ANNOUNCED)
        self.upgrade = Upgrade(view, gossip, store, holds=config.upgrade == "hold")
        gossip.update(**{ASKS: demands(config)})
        self.processor.compiler.members_without = self.members_without
        self.processor.roles.members_without = self.members_without
        self.former_peers = FormerPeers(store, gossip, self.identity.had_former_peers)
        self.processor.preparing.has_former_peers = self.former_peers.are_there
        self.hints.on_lost = self.repairs.missed.note
        self.repairs.members_without = self.members_without
        self.repairs.start(is_restored=self.is_restored)
        moves = self.metadata.moves
        moves.applied_epoch = lambda node: gossip.state_of(node).epoch
        moves.hints_of = lambda node: (
            self.hints.total if node == me.id else gossip.state_of(node).number(HINTS)
        )
        moves.hands_over = lambda node: bool(gossip.state_of(node).text(HANDS_OVER))
        self.metadata.placing.all_know = lambda level: not self.members_without(level)
        self.metadata.admissions.refusal = self._refusal_of
        self.metadata.heal_after(config.heal_after)
        self.is_member = True
        self.loaded.view_changed(view)
        self._follow_members(view)
        self._follow_moves(view)
        self.range_store.view_changed(view)
        self.on_member()

    def _on_view(self, view: ClusterView, events: Sequence[SchemaChangeEvent]) -> None:
        """Pass a new view from the metadata log to every part."""
        if not self.is_member:
            return
        self.peers.epoch = self.writes.epoch = view.epoch
        if self.metadata.is_removed:
            self.was_removed("")
            return
        # Before anything is read or written by the new view.
        self.fence.view_changed(view)
        self.upgrade.view_changed(view)
        members_changed = self._members is not view.members
        self.coordinator.view_changed(view)
        self.truncated.follow(view)
        self.loaded.view_changed(view)
        self.processor.view_changed(view, events)
        self.change_indexes.follow(view.schema, view.feature_level >= RELEASE_3)
        if members_changed:
            self._follow_members(view)
        self._follow_moves(view)
        assert self.gossip is not None
        self.gossip.update(epoch=view.epoch)
        self.replica.epoch_applied(view.epoch)
        self.range_store.view_changed(view)

    def _follow_members(self, view: ClusterView) -> None:
        """Update links and gossip after a membership change, and notify subscribed clients."""
        before = getattr(self, "_members", {})
        self._members = view.members
        peers = self.peers
        peers.epoch = view.epoch
        self._places.follow(view.members, peers.me)
        for node in before:
            if node not in view.members:
                peers.up.pop(node, None)
                self.hints.forget(node)
        for node, member in view.members.items():
            peers.addresses[node] = member.peer[0]
            if node != peers.me:
                peers.up.setdefault(node, False)
        tell_of_members(self.processor.listeners, before, view.members, peers)
        self.coordinator.view_changed(view)
        assert self.gossip is not None
        self.skews.keep(view.members)
        self._time.keep(view.members)
        self.gossip.update(epoch=view.epoch)
        self._gossiped(self.gossip.set_members(peers.now_ms(), list(view.members)))
        if before and not self._move.is_told:
            # Another member has taken over the address that the log had for this one.
            self.ports.scheduler.soon(self._move.tell)
        self.former_peers.keep()
        if len(view.members) > 1 and self._rounds is None:
            self._rounds = self.ports.scheduler.after(self.config.gossip_ms, self._round)

    def _get_from_others(self, view: ClusterView, keyspace: Keyspace, gaps: list[PositionRange]) -> None:
        """Get the rows of restored tables that this node hasn't loaded."""
        if keyspace.has_leaders:
            self.range_store.fetch_anew(view, keyspace.name, gaps)
        else:
            self.repairs.want(keyspace.name)

    # Moves

    def _follow_moves(self, view: ClusterView) -> None:
        move = view.move
        if move is not None and move.stage is Stage.SWITCHED and move.tokens.get(self.peers.me) == ():
            # The others forget this node when the move is over, and what clients ask it then would get no answer.
            self.on_leaving()
            give_hints_away(self.hints, self.coordinator, self.rows, self.identity.host_id)
        try:
            self.copying.view_changed(view)
            self.cleaning.view_changed(view)
        except OuroError as error:
            log.error("rows can't move to this node", reason=str(error))

    def _tell_copied(self, move: int) -> None:
        def done(outcome: object) -> None:
            current = self.view.move
            if isinstance(outcome, OuroError) and current is not None and current.id == move:
                self.ports.scheduler.after(limits.STREAM_RETRY_MS, lambda: self._tell_copied(move))

        if not self._stopped:
            progress = self.copying.progress
            copied = NodeCopied(move, self.peers.me, progress.rows, progress.bytes, progress.skipped)
            self.metadata.submit_member(copied, done)

    # Rounds

    def _round(self) -> None:
        """Run the periodic work of one gossip round."""
        gossip, peers = self.gossip, self.peers
        assert gossip is not None
        self._rounds = None
        if self._stopped or len(self._members) < 2:
            return
        self._rounds = self.ports.scheduler.after(self.config.gossip_ms, self._round)
        self.processor.pause_detector.tick(self.config.gossip_ms)
        peers.epoch = self.metadata.epoch
        self.replica.epoch_applied(peers.epoch)
        gossip.update(epoch=peers.epoch, hints=self.hints.total, load_bytes=self.load_bytes())
        gossip.update(**self.request_rate.measure())
        if self.copying.progress.move or gossip.states[peers.me].text(COPYING):
            gossip.update(**{COPYING: self.copying.progress.text()})
        if self.cleaning.hands_over != bool(gossip.states[peers.me].text(HANDS_OVER)):
            gossip.update(**{HANDS_OVER: "yes" if self.cleaning.hands_over else ""})
        if built := self.processor.index_builds.views_built():
            gossip.update(views_built=built)
        self.detours.tick(gossip)
        self.slow_nodes.tick(gossip, bool(self.view.ranges), self.range_store.applied)
        if list(peers.slow) == [peers.me]:
            self.metadata.hand_over()
        peers.full_disks = exchange_space(gossip, peers.me, self.ports.store.space)
        self.repairs.talk(gossip)
        self.metadata.talk(gossip, peers.me, peers.up)
        self.range_store.scrub.talk(gossip)
        self.old_keys.follow(self.former_peers.are_gone())
        self.former_peers.keep()
        self._gossiped(gossip.tick(peers.now_ms(), self.ports.clock.wall_us()))
        self.coordinator.reachability_changed()
        self.hints.deliver()
        self._pings.send()

    def _on_gossip(self, link: Link, node: NodeId, body: bytes) -> None:
        if self.gossip is None or not node:
            return
        try:
            output = self.gossip.receive(self.peers.now_ms(), node, body)
        except OuroError as error:
            log.warning("gossip that can't be read", peer=node, reason=str(error))
            return
        self._gossiped(output)
        state = self.gossip.states.get(node)
        if state is not None and state.epoch > self.peers.epoch:
            self.metadata.on_epoch_seen(node, state.epoch)

    def _gossiped(self, output: GossipOutput) -> None:
        for node, is_up in output.changes:
            self._reachable(node, is_up)
        for node, body in output.sends:
            link = self.peers.links.get(node)
            if link is not None:
                link.send(URGENT, self.peers.message(Verb.GOSSIP, body))

    def _reachable(self, node: NodeId, is_up: bool) -> None:
        """Handle a member going up or down."""
        self.peers.up[node] = is_up
        self.coordinator.reachability_changed()
        self.metadata.on_reachable()
        member = self._members[node]
        log.info(
            "node is up" if is_up else "node is down", node=node, address=f"{member.peer[0]}:{member.peer[1]}"
        )
        if is_up:
            self.ports.scheduler.soon(self.hints.deliver)
            self._move.tell()
        else:
            self.peers.lost(node)
        self.processor.listeners.tell_status(is_up, member)

    # What parts ask of the whole

    def members_without(self, level: int) -> list[str]:
        """See ``Upgrade.members_without``."""
        return self.upgrade.members_without(level)

    def infos(self) -> tuple[NodeInfo, list[NodeInfo]]:
        """See ``infos_of``."""
        return infos_of(self.view, self.peers.me, self.gossip, self.generation)

    def _look_after_store(self) -> None:
        self.check_disk()
        self.processor.index_builds.resume(self.view.schema)
        self.rows.readings.age()
        self.change_indexes.tick(is_clock_checked=self._time.is_checked)
