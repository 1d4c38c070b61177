"""One node, put together. Read this first.

A node is deterministic: clocks, randomness, timers, the store and the network come in as ``Ports``, and it reports to a
``Runtime``. The daemon provides real ones, with sockets and RocksDB; the simulator provides virtual ones. Each part
gets its dependencies through its constructor.

    Node            from the start: identity, clocks, links to peers, and the metadata log
      Member        once it has founded a cluster or joined one (``member``): storage, replication, ranges, the ring,
                    statements and gossip
      FormerMember  in the run after its removal: hands over the writes that only it has

Every message from another node enters through ``receive``, which reads the header, notes the sender's clock and epoch,
and dispatches the body by its verb.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from dataclasses import replace
from functools import cache, partial
from typing import Final
from uuid import UUID

import msgspec
import structlog
from msgspec import structs

from ourodb.base.ports import DATA, MICROS, URGENT, Address, Link, NodeId, Ports, value_of
from ourodb.cluster.gossip.common_time import CommonTime
from ourodb.cluster.gossip.features import NEWEST, OLDEST
from ourodb.cluster.gossip.skew import Skews
from ourodb.cluster.identity import (
    Removed,
    load_identity,
    mark_clean_stop,
)
from ourodb.cluster.metadata.commands import NewMember
from ourodb.cluster.metadata.join import JoinAttempt, check_place, join_request, new_member
from ourodb.cluster.metadata.metadata import VERBS as METADATA_VERBS
from ourodb.cluster.metadata.metadata import Metadata
from ourodb.cluster.metadata.peers import NO_REPORTS
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.peer.messages import CONGESTED, HEADER, HEADER_BYTES, REPLY, VERBS, Verb
from ourodb.cluster.seeds import Seeds
from ourodb.config import Config
from ourodb.cql.auth.demands import demands
from ourodb.cql.schema.changes import SchemaChangeEvent
from ourodb.errors import ConfigurationProblem, HandedOver, NodeRemoved, OuroError, Overloaded
from ourodb.node.interfaces import Runtime
from ourodb.node.member import Member
from ourodb.node.migrations.steps import Stage, Stored, check_hold, migrate
from ourodb.replication.address_book import AddressBook, ChangeOfAddress, Search
from ourodb.replication.detours import Detours
from ourodb.replication.messages import encode_failure
from ourodb.replication.peer_admission import PeerAdmission
from ourodb.replication.peers import Peers
from ourodb.replication.pings import Pings
from ourodb.replication.ranges.placement.slow_nodes import PROBE, SlowNodes
from ourodb.replication.ranges.replica.log_retention import LogBudget
from ourodb.replication.ring.former_member import HANDED_OVER, FormerMember, farewell, removal_of
from ourodb.replication.timestamps import Timestamps
from ourodb.storage.engine.families import FORMAT_KEY, METADATA

log = structlog.get_logger()


UNREADABLE = (OuroError, msgspec.DecodeError, struct.error, IndexError)
"""What decoding a malformed message raises."""

REQUESTS_PER_CHECK: Final = 64
"""Peer requests between two checks of whether they have waited too long."""

STUCK: Final = encode_failure(Overloaded("the replica is overloaded"))


class Node:
    """A node, whether or not it belongs to a cluster.

    Attributes:
        metadata: the replicated log of schema and members.
        member: the parts that serve requests; None until the node belongs to a cluster.
        former: runs the handover after the node's removal; None before.
        has_founded: it founded its cluster in this run.
        requests_in: counts the reads, writes and similar requests from other nodes.
        range_logs: the size limits of the ranges' logs.
    """

    def __init__(
        self,
        config: Config,
        ports: Ports,
        runtime: Runtime,
        peer: Address,
        native: Address,
        secret: bytes,
        *,
        is_restored: bool = False,
    ) -> None:
        """Migrate the store, and load the node's identity from it; nothing is sent yet.

        Args:
            peer, native: the addresses for other nodes and for clients.
            secret: the cluster's secret, which also signs paging states.
            is_restored: the store comes from a snapshot, so the node may have forgotten votes.
        Raises:
            StoreError: the store is damaged; the message is for the operator.
            ConfigurationProblem: the store needs a migration, and the upgrade is held.
        """
        if config.upgrade == "hold":
            check_hold(value_of(ports.store, METADATA, FORMAT_KEY))
        migrate(Stage.OPENED, Stored(ports.store))
        self.config = config
        own_clock, self.time = ports.clock, CommonTime(ports.clock, ports.asleep_us)
        self.ports = ports = replace(ports, clock=self.time)
        self.peer = peer
        self.native = native
        self._secret = secret
        self._runtime = runtime
        self.is_restored = is_restored
        self.member: Member | None = None
        self.former: FormerMember | None = None
        self.has_founded = False
        self.range_logs = LogBudget()
        self.identity = load_identity(ports.store, ports.random, ports.clock.wall_us() // MICROS)
        self.timestamps = Timestamps(ports.clock)
        self.peers = Peers(ports, self.timestamps)
        self.skews = Skews()
        self.pings = Pings(own_clock, self.time, self.skews, self.peers, ports, self.range_logs.windows)
        self.generation = ports.clock.wall_us() // MICROS
        self.metadata = Metadata(
            ports,
            self.identity.host_id,
            self.peers.links.get,
            lambda node: bool(self.peers.up.get(node)),
            partial(self._send_control, URGENT),
            partial(self._send_control, DATA),
            self.peers.round_trips,
            lambda: NO_REPORTS if self.member is None else self.member.reports,
        )
        self.metadata.listen(self._on_view)
        self.addresses = AddressBook(peer, self.peers.links, ports.transport)
        self.detours = Detours(ports, self.peers, self.addresses.nodes, self.receive)
        self.slow_nodes = SlowNodes(ports, self.peers, runtime.work)
        self.address_change = ChangeOfAddress(
            self.metadata, ports.scheduler, self.identity.host_id, peer, native
        )
        self.seeds = Seeds(config.seeds, peer, ports.resolve)
        self._search = Search(self.seeds, self.addresses, self.peers, ports.transport, ports.scheduler)
        self.peer_admission = PeerAdmission(
            peer,
            lambda: self.metadata.view,
            self.peers,
            self.addresses,
            lambda: self.as_member().coordinator.reachability_changed(),
            self._convict,
        )
        self.is_stopped = False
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
            self._become_former_member(view, removed)
        elif view.epoch:
            if view.cluster_name != config.cluster_name:
                raise ConfigurationProblem(
                    f"the data folder belongs to the cluster {view.cluster_name!r}, not to {config.cluster_name!r}"
                )
            check_place(config, next(each for each in view.members.values() if each.host_id == me.host_id))
            self._become_member(view)
            if self.is_restored:
                self.as_member().recover_votes()
            self.metadata.start()
            self.address_change.tell()
            self._search.start()
        elif config.join:
            attempt = JoinAttempt(
                Seeds(config.seeds, me.peer, self.ports.resolve),
                join_request(config, me, demands(config)),
                self._joined,
                # The cache logs each message once: retries keep getting the same response.
                progress=cache(lambda text: log.info("joining", what=text)),
                takes_back=config.take_back == "on" and not config.replace,
                found=partial(self._found, me) if config.bootstrap == "on" and not config.replace else None,
            )
            self.metadata.join(attempt)
        else:
            self._become_member(self._found(me))

    def _found(self, me: NewMember) -> ClusterView:
        self.has_founded = True
        me = structs.replace(me, knows=OLDEST if self.config.upgrade == "hold" else NEWEST)
        cluster_id = UUID(bytes=self.ports.random.bytes(16), version=4)
        return self.metadata.found(self.config.cluster_name, me, cluster_id)

    def _joined(self, outcome: ClusterView | OuroError) -> None:
        if isinstance(outcome, OuroError):
            self._runtime.on_refused(outcome)
        else:
            self._become_member(outcome)
            self._search.start()

    def _become_member(self, view: ClusterView) -> None:
        me = next(member.id for member in view.members.values() if member.host_id == self.identity.host_id)
        self.peers.me, self.peers.up[me], self.peers.addresses[me] = me, True, self.peer[0]
        self._runtime.on_cluster_known(view.cluster_id)
        self.member = Member(self, self._runtime, self._secret)
        self.member.start(view)
        self._runtime.on_member()

    def as_member(self) -> Member:
        """Return ``member``, to a caller that runs only once the node is one."""
        assert self.member is not None
        return self.member

    def _on_view(self, view: ClusterView, events: Sequence[SchemaChangeEvent]) -> None:
        if self.member is None:
            return
        self.peers.epoch = self.member.writes.epoch = view.epoch
        if self.metadata.is_removed:
            self.was_removed("")
        else:
            self.member.view_changed(view, events)

    def _become_former_member(self, view: ClusterView, removed: Removed) -> None:
        """Hand over the writes that only this node may have, then call ``on_refused``."""
        end = HandedOver(HANDED_OVER, is_copied=not removed.owes_rows)
        host_id, over = self.identity.host_id, lambda: self._runtime.on_refused(end)
        # The members refuse the one that they removed, and speak with any stranger who knows the secret.
        self.identity = replace(self.identity, host_id=UUID(bytes=self.ports.random.bytes(16), version=4))
        self._runtime.on_cluster_known(view.cluster_id)
        self.former = FormerMember(
            self.ports, self.peers, self.addresses, view, removed, host_id, self.config, over
        )
        self.former.start()

    def was_removed(self, reason: str) -> None:
        """Handle the news that this node is no longer a member."""
        if self.member is not None:
            owes_rows = not self.member.cleanup.is_let_go
            self._runtime.on_refused(farewell(self.ports.store, self.peers.me, owes_rows))
        elif self.former is None:
            self._runtime.on_refused(NodeRemoved(reason))

    def stop(self) -> None:
        """Announce the shutdown, stop all parts, and mark the store as cleanly stopped."""
        self.is_stopped = True
        if self.former is not None:
            self.former.stop()
        self.metadata.stop()
        self.address_change.stop()
        self.slow_nodes.stop()
        self._search.stop()
        note = b"" if self.member is None else self.member.stop()
        try:
            mark_clean_stop(self.ports.store, note)
        except OuroError as error:
            # A store that is read-only keeps what it has; its counters begin a new incarnation.
            log.warning("not marked as stopped in order", reason=str(error))

    def settle(self) -> None:
        """End a loop pass: write everything that was applied to the store, and acknowledge it."""
        if self.member is not None:
            self.member.settle()
        else:
            self.ports.store.settle()

    @property
    def view(self) -> ClusterView:
        """The cluster as this node knows it; blank before it joins."""
        return self.metadata.view

    # What arrives from other nodes

    def receive(self, link: Link, message: bytes) -> None:
        """Dispatch a message from an authenticated peer."""
        if len(message) < HEADER_BYTES or self.is_stopped:
            return
        if self.former is not None:
            self.former.receive(link, message)
            return
        header: tuple[int, int, int, int, int] = HEADER.unpack_from(message)
        verb, flags, request, clock_us, epoch = header
        body = message[HEADER_BYTES:]
        self.timestamps.observe(clock_us)
        node = self.addresses.nodes.get(link.address, NodeId(0))
        peers, member = self.peers, self.member
        if epoch > peers.epoch:
            if node:
                self.metadata.on_epoch_seen(node, epoch)
            elif member is not None:
                self.metadata.on_stranger(link, epoch)
        if node and member is not None:
            member.gossip.mark_seen(peers.now_ms(), node)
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
        handler = None if member is None else member.handlers.get(verb)
        if handler is not None:
            if node or verb == Verb.HAND_OVER:
                self.requests_in += 1
                congestion = peers.congestion
                if not congestion.is_watched and verb != Verb.VOUCH:
                    congestion.watch()
                if (
                    congestion.is_stuck or self.requests_in % REQUESTS_PER_CHECK == 0
                ) and congestion.must_refuse(verb):
                    peers.fail(link, verb, request, STUCK)
                    return
                try:
                    handler(link, node, request, epoch, body)
                except UNREADABLE as error:
                    log.warning("a message that can't be handled", verb=verb, peer=node, reason=str(error))
                    peers.fail(link, verb, request, b"\x00\x00" + str(error).encode()[:1024])
        elif verb == Verb.GOSSIP:
            if node and member is not None:
                member.on_gossip(node, body)
        elif verb == Verb.RELAY:
            self.detours.receive(node, body)
        elif verb == Verb.PING and request == PROBE:
            self.slow_nodes.heard(link, node, flags, body)
        elif verb == Verb.PING:
            self.pings.heard(link, node, flags, request, body)
        elif VERBS.get(verb) in METADATA_VERBS:
            try:
                self.metadata.receive(link, node or None, VERBS[verb], request, flags, body)
            except OuroError as error:
                log.warning("a message that can't be read", verb=verb, peer=link.address, reason=str(error))

    def admit(
        self, host_id: UUID, address: Address, called: Address | None = None, level: int = NEWEST
    ) -> str | None:
        """See ``PeerAdmission.admit``."""
        return self.peer_admission.admit(host_id, address, called, level, is_member=self.member is not None)

    def _convict(self, node: NodeId) -> None:
        """Mark a member as down, because its process has exited."""
        if self.member is not None:
            self.member.gossiped(self.member.gossip.convict(self.peers.now_ms(), node))

    def peer_connected(self, address: Address) -> None:
        """Handle a new connection to a peer."""
        self.metadata.on_connected()
        node = self.addresses.nodes.get(address)
        if node is not None and self.member is not None:
            self.detours.on_connected(node)
            self.member.gossiped(self.member.gossip.connected(self.peers.now_ms(), node))

    def peer_disconnected(self, address: Address, refused: bool) -> None:
        """Handle a lost or failed connection to a peer.

        Args:
            refused: no process listens at the address.
        """
        node = self.addresses.nodes.get(address)
        if node is not None and refused:
            self.peer_admission.on_stopped(node)
        if node is None or (self.member is not None and self.detours.on_lost(node)):
            return
        self.peers.lost(node)
        if self.member is None:
            return
        self.member.coordinator.reachability_changed()
        if refused:
            self.detours.on_refused(node)
            self._convict(node)

    def peer_lane_lost(self, address: Address, lane: int) -> None:
        """Handle the loss of one lane to a peer: its messages may never arrive; other lanes still work."""
        node = self.addresses.nodes.get(address)
        if node is not None and not (self.member is not None and self.detours.on_lost(node)):
            self.peers.lost(node, lane)

    def _send_control(self, lane: int, link: Link, verb: int, flags: int, request: int, body: bytes) -> bool:
        return link.send(lane, self.peers.message(verb, body, request, flags))
