"""The parts of a node that serve requests, which it has once it belongs to a cluster.

``Member`` builds them from the bottom up, passes them each new view of the metadata log, and runs their periodic work
in the rounds of gossip. Where a part calls one that is built after it, it gets a lambda.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from ipaddress import ip_address
from typing import Any

import structlog

from ourodb import __version__
from ourodb.base import limits
from ourodb.base.addresses import format_address
from ourodb.base.alarm import Alarm
from ourodb.base.observe.metrics import Tallies
from ourodb.base.ports import MICROS, URGENT, NodeId
from ourodb.base.time_slices import Slicer
from ourodb.cluster.gossip.gossip import Gossip, exchange_space
from ourodb.cluster.gossip.gossip import Output as GossipOutput
from ourodb.cluster.gossip.state import (
    ASKS,
    COPYING,
    DRAINED,
    HANDS_OVER,
    HINTS,
    NO_PASSWORD,
    POSTGRES_OPTIONS,
    POSTGRES_RULES,
    RESTORED,
)
from ourodb.cluster.identity import renew_counter_incarnation
from ourodb.cluster.metadata.commands import NodeCopied
from ourodb.cluster.metadata.peers import Reports
from ourodb.cluster.metadata.upgrade import Upgrade
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.topology import model
from ourodb.cluster.topology.moves import Stage
from ourodb.cql.auth.demands import demands, lacking, refusal
from ourodb.cql.schema.changes import SchemaChangeEvent
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.schema.system import NodeInfo
from ourodb.cql.wire.connection import ServerConnection
from ourodb.errors import OuroError
from ourodb.node.interfaces import Foundation, Runtime
from ourodb.node.migrations import steps
from ourodb.node.migrations.old_keys import OldKeys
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
from ourodb.query.session.events import infos_of, tell_of_members
from ourodb.query.session.modifications import Modifications
from ourodb.query.session.processor import QueryProcessor
from ourodb.query.session.rate import RequestRate
from ourodb.query.session.reads import Reads
from ourodb.query.session.transactions import TransactionStatements
from ourodb.query.session.virtual_tables import VirtualTables
from ourodb.replication.bulk_context import BulkContext
from ourodb.replication.change_server import ChangeServer
from ourodb.replication.kv.gateway.context import SeatContext
from ourodb.replication.kv.gateway.seat import Candidate
from ourodb.replication.kv.replica.lock_server import LockServer
from ourodb.replication.kv.replica.read_server import SeatReadServer
from ourodb.replication.kv.replica.timestamp_oracle import OracleHost
from ourodb.replication.latency import Latencies
from ourodb.replication.pace import Pace
from ourodb.replication.ranges import removal
from ourodb.replication.ranges.client.baselines import Baselines
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.clock_watch import ClockWatch
from ourodb.replication.ranges.read_server import ReadServer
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
from ourodb.replication.ring.handover import Taker, give_hints_away
from ourodb.replication.ring.hints import Hints
from ourodb.replication.ring.paxos.acceptor import Acceptor
from ourodb.replication.ring.paxos.context import PaxosContext
from ourodb.replication.ring.paxos.sweep import PaxosSweep
from ourodb.replication.ring.repair.missed import Missed
from ourodb.replication.ring.repair.repairs import Repairs
from ourodb.replication.ring.shards import Shards
from ourodb.replication.ring.streaming.absence import Absences
from ourodb.replication.ring.streaming.cleanup import Cleanup
from ourodb.replication.ring.streaming.receiver import StreamReceiver
from ourodb.replication.ring.streaming.salvage import Salvage, noted
from ourodb.replication.ring.streaming.source import StreamSource
from ourodb.storage.changes.node_indexes import ChangeIndexes
from ourodb.storage.indexes.builder import is_built
from ourodb.storage.purge.upkeep import Upkeep, drop_leftovers
from ourodb.storage.read.tombstones import TombstoneBounds
from ourodb.storage.rows import Rows
from ourodb.storage.tokens import PositionRange

log = structlog.get_logger()


class Member:
    """A node as a member of its cluster.

    Attributes:
        handlers: the part that serves each verb of the peers.
        reports: what the metadata log needs to know of the members.
    """

    def __init__(self, node: Foundation, runtime: Runtime, secret: bytes) -> None:
        self.foundation, self.runtime = node, runtime
        self.config, self.ports, self.identity = node.config, node.ports, node.identity
        self.peer, self.native, self.peers, self.metadata = node.peer, node.native, node.peers, node.metadata
        self.is_restored = node.is_restored
        self.handlers: dict[int, Handler] = {}
        self._members: Mapping[NodeId, model.Member] = {}
        self._rounds = Alarm(self.ports.scheduler, self.config.gossip_ms, self._round)
        self._build_storage(self.view)
        self._build_replication(self.view)
        self._build_ranges(self.view)
        self._build_ring()
        self._build_transactions()
        self._build_statements(secret)
        self._build_background_work()
        self._build_gossip(self.view)

    def _build_storage(self, view: ClusterView) -> None:
        config, ports = self.config, self.ports
        store, clock, scheduler = ports.store, ports.clock, ports.scheduler
        bounds = TombstoneBounds(config.tombstone_warn, config.tombstone_fail, clock.monotonic_ns)
        self.rows = Rows(store, bounds, config.hint_window)
        tables = self.rows.register_all(view.schema)
        steps.migrate(steps.Stage.REGISTERED, steps.Stored(store, self.rows.registered()))
        self.old_keys = OldKeys(self.rows, scheduler, self._may_get_old_writes)
        self.truncated = Truncated(store, self.rows, clock, view)
        known = {table.incarnation for table in tables} | view.schema.index_incarnations
        known |= {*self.truncated.incarnations, *dict(noted(store))}
        self.loaded = Loaded(self.rows, scheduler, self.peers.me, self._fetch_restored_rows)
        drop_leftovers(store, self.rows, known.union(view.restores.reserved), view.schema.next_incarnation)
        self.slicer = Slicer(clock, scheduler)
        self.change_indexes = ChangeIndexes(self.rows, ports, self.slicer, config)
        self.change_indexes.start(view.schema, is_restored=self.is_restored)

    def _build_replication(self, view: ClusterView) -> None:
        config, ports, peers = self.config, self.ports, self.peers
        store, clock = ports.store, ports.clock
        group = config.durability == "group"
        self.writes = Writes(self.rows, store, self.slicer, group=group, arm=ports.arm, epoch=view.epoch)
        self.fence = Fence(view)
        self.replica = Replica(self.rows, store, self.writes, peers, clock, self.fence, self._holds)
        self._missed = Missed(store, clock)
        self.hints = Hints(store, peers, clock, ports.arm, self._missed.note, config.hint_window)
        self.hints.recover()
        self.latencies = Latencies()
        self.coordinator = Coordinator(view, peers, store, self.writes, self.hints, clock, self.latencies)
        self.pace = Pace(clock, ports.scheduler)
        self._bulk = BulkContext(ports, peers, self.rows, self.writes, self.pace)
        self.serve(self.replica, self.coordinator.fetches.surveys)

    def _build_ranges(self, view: ClusterView) -> None:
        ports, peers = self.ports, self.peers
        self.range_store = RangeStore(
            view,
            self._bulk,
            self.replica,
            self.runtime.stored_keys,
            self.metadata.applied_epoch,
            self.foundation.range_logs,
            self.truncated,
            lambda command, done: self.metadata.submit_member(command, done),
            is_restored=self.is_restored,
        )
        time = self.foundation.time
        self.clock_watch = ClockWatch(
            time, self.metadata, ports.holds_clock_steps, self.range_store.last_change_us
        )
        self.range_store.is_time_settled = lambda: not time.is_unsettled
        self.range_store.timeline_for_names = self.clock_watch.timeline
        self.range_store.split_past(self.config.range_mb * limits.MIB)
        client = RangeClient(peers, self.range_store, self.coordinator.fetches, ports.scheduler)
        server = ReadServer(client, self.coordinator.attach(client), self.replica)
        self.serve(self.range_store, server)

    def _build_ring(self) -> None:
        config, ports, peers = self.config, self.ports, self.peers
        store, clock, random = ports.store, ports.clock, ports.random
        self.acceptor = Acceptor(self.rows, store, self.writes, peers, clock, self.replica)
        self.paxos = PaxosContext(ports, self.acceptor, self.coordinator.writing, self.foundation.generation)
        self.paxos_sweep = PaxosSweep(self.paxos, self.rows, self.foundation.time)
        self.stream_source = StreamSource(self._bulk, lambda: self.view, self.acceptor)
        self.stream_receiver = StreamReceiver(
            self._bulk,
            self.acceptor,
            lambda: self.shards.renew(renew_counter_incarnation(store, clock.wall_us() // MICROS)),
            self._tell_copied,
            config.stream_bytes_per_s,
        )
        self.cleanup = Cleanup(
            self._bulk, self.acceptor, self.coordinator, lambda epoch: self.reads.began_before(epoch)
        )
        self._absences = Absences(self._bulk, self._missed.note)
        self.repairs = Repairs(self._bulk, lambda: self.view, self._missed, config.repair_every)
        self.shards = Shards(self.rows, clock, self.identity.host_id.bytes, self.identity.counter_incarnation)
        self.counters = Counters(self.shards, self.coordinator.writing, self.rows, self.replica)
        self.batches = Batches(
            ports, self.coordinator.writing, lambda: best_keepers(self._members, peers.me, peers.up, random)
        )
        self.batches.recover()
        self.serve(self.acceptor, self.counters, self.batches, self.stream_source, self.repairs.answers)
        self.serve(Taker(self.coordinator, self.metadata.submit_member))

    def _build_transactions(self) -> None:
        writes, random = self.coordinator.range_writes, self.ports.random
        self.recovery = Recovery(writes)
        notices = Notices(writes.client)
        heartbeats = Heartbeats(writes, notices)
        participants = Participants(
            writes,
            self.recovery,
            heartbeats,
            self.rows,
            self.slicer,
            random,
            lambda command, done: self._evaluator.compile(command, done),
        )
        store, peers = writes.client.range_store, writes.client.peers
        oracle_host = OracleHost(store, self.ports)
        self.lock_server = LockServer(participants, notices, oracle_host, random, self.config.postgres_keys)
        write_server = WriteServer(
            participants, Branches(participants, notices), self.lock_server, self.replica
        )
        parallel = ParallelTransactions(participants, notices)
        self.transactions = Gateway(writes, parallel.run)
        seat_reads = SeatReadServer(
            store, peers, self.rows, self.replica, self.ports, oracle_host, self.lock_server
        )
        self.open_transactions = SeatContext(
            writes.client, seat_reads, self.lock_server, self.ports.clock, self.metadata.submit_member
        )
        self.seat = Candidate(self.ports, self.peers, self.metadata, self.open_transactions)
        self.serve(seat_reads, write_server, notices)

    def _build_statements(self, secret: bytes) -> None:
        config, ports, peers, coordinator = self.config, self.ports, self.peers, self.coordinator
        clock, random = ports.clock, ports.random
        paging_key = hashlib.blake2s(secret, digest_size=32, person=b"paging").digest()
        seal = PagingSeal(paging_key)
        runtime, settings, built = self.runtime, config.settings(), partial(is_built, ports.store)
        virtual = VirtualTables(
            self.view.schema, settings, self.infos, runtime.client_infos, built, runtime.monitoring_rows
        )
        estimates = Estimates(ports, self.slicer, peers.me, lambda: self.view, self.runtime.stored_keys)
        sources = RowSources(coordinator, self.paxos, self.truncated, random)
        self.reads = Reads(ports, self.rows, virtual, estimates, seal, coordinator, sources)
        list_cell_ids = ListCellIds(clock, random.below(1 << 48), random.below(1 << 14))
        conditional = ConditionalWrites(self.rows, list_cell_ids)
        self._evaluator = evaluator = Evaluator(
            self.rows,
            conditional,
            seal,
            coordinator,
            clock,
            random,
            self.shards,
            lambda text, keyspace: self.processor.compiling(text, keyspace),
        )
        modifier = Modifier(
            coordinator, conditional, self.paxos, self.counters, self.batches, self.transactions, evaluator
        )
        self.admission = Admission(clock, peers.congestion, ports.arm)
        logins = Logins(lambda: self.view.access, ports.in_worker_process, ports.scheduler, random, secret)
        self.processor: QueryProcessor = QueryProcessor(
            ports,
            self.metadata,
            self.rows,
            coordinator,
            Modifications(coordinator, conditional, modifier),
            self.reads,
            self.native,
            self.infos,
            TransactionStatements(evaluator, self.transactions),
            (self.truncated, Salvage(self._bulk, coordinator)),
            RoleStatements(self.metadata, logins, are_open=config.auth == "optional"),
            Journal(clock, config.audit, config.slow_ms, self.runtime.audit),
            Tallies(clock.monotonic_ns, config.tables_measured),
            config.prepared_mb << 20,
            self.is_guarded,
        )
        if len(self.view.members) > 1:
            self.processor.pause_detector.begin()
        self.request_rate = RequestRate(clock, self.admission, self.processor.tallies)
        self.serve(self.processor.sql)

    def _build_background_work(self) -> None:
        ports, peers = self.ports, self.peers
        self.recovery.start()
        self._baselines = Baselines(self.coordinator.range_client, self.identity.stop_note)
        self._baselines.start()
        self.change_server = ChangeServer(self.change_indexes, peers)
        self.feeds = Feeds(FeedContext(ports, peers, self.rows, self.coordinator, self.change_server))
        self.serve(self.change_server)
        self.upkeep = Upkeep(
            self.rows,
            self.runtime.load_bytes,
            self._maintain_store,
            ports.scheduler,
            self.foundation.time,
            self.paxos_sweep.running,
            ports.clock,
        )
        self.upkeep.start()

    def _build_gossip(self, view: ClusterView) -> None:
        config, peers, store = self.config, self.peers, self.ports.store
        self.gossip = gossip = Gossip(
            peers.me,
            self.foundation.generation,
            peers.now_ms(),
            self.ports.random,
            round_ms=config.gossip_ms,
            round_trips=peers.round_trips,
        )
        self.range_store.safe_point.states = gossip.states
        self.upgrade = Upgrade(view, gossip, store, holds=config.upgrade == "hold")
        gossip.update(**{ASKS: demands(config)})
        self.reports = Reports(
            applied_epoch=lambda node: gossip.state_of(node).epoch,
            hints=lambda node: self.hints.total if node == peers.me else gossip.state_of(node).number(HINTS),
            hands_over=lambda node: bool(gossip.state_of(node).text(HANDS_OVER)),
            all_know=self.upgrade.all_know,
            older_runs=lambda: bool(self.foundation.peer_admission.too_old),
            refusal=self._refusal_of,
        )

    def serve(self, *parts: Any) -> None:
        """Dispatch to these parts the verbs that their ``handlers()`` name."""
        for part in parts:
            self.handlers.update(part.handlers())

    # From start to stop

    def start(self, view: ClusterView) -> None:
        """Connect to the other members, and start the replicas of ranges."""
        self.repairs.start(is_restored=self.is_restored)
        self.old_keys.start(is_alone=len(view.members) == 1)
        self.metadata.heal_after(self.config.heal_after)
        self.loaded.view_changed(view)
        self._follow_members(view)
        self._follow_moves(view)
        self.range_store.view_changed(view)
        self.seat.view_changed()

    def recover_votes(self) -> None:
        """Keep a restored node from contradicting the votes and Paxos promises that it gave after its snapshot."""
        gossip = self.gossip
        self.acceptor.forgotten_us = self.peers.timestamps.next_us()
        gossip.update(**{RESTORED: "yes"})
        memory = self.range_store.memory
        memory.announce_restore(gossip)

        def over(others_knew: bool) -> None:
            if others_knew:
                gossip.update(**{RESTORED: ""})
                log.warning(
                    "this node was restored from a snapshot while its cluster went on: what the ring took since is"
                    " missing here; to have it from the others, let it take its own place with an empty data folder",
                    option=f"--replace {self.peers.me}",
                )
            self.range_store.when_caught_up(self.runtime.on_caught_up)

        self.metadata.forget(lambda node: memory.has_announced(RESTORED, node), over)

    def open_session(
        self, connection: ServerConnection, client: tuple[str, int], wake: Callable[[], None]
    ) -> ServedSession:
        """Open a session for a client."""
        return ServedSession(connection, client, self.processor, wake, self.admission)

    def settle(self) -> None:
        """See ``Node.settle``."""
        self.admission.give_turns()
        self.range_store.settle()
        self.writes.settle()
        self.processor.tallies.settle()

    def hand_over(self) -> None:
        """Give up the seat, and the leadership of the metadata log and of ranges, because the node is about to stop."""
        self.seat.withdraw()
        self.metadata.hand_over()
        self.range_store.hand_over()

    def stop(self) -> bytes:
        """Announce the shutdown and stop all parts. Return the note for the mark of a clean stop."""
        self._rounds.cancel()
        self.seat.stop()
        self.gossiped(self.gossip.stop(self.peers.now_ms()))
        note = self._baselines.note()
        self.feeds.stop()
        self.upkeep.stop()
        self.old_keys.stop()
        self.repairs.stop()
        self.pace.stop()
        self.range_store.stop()
        self.peers.stop()
        return note

    # Views

    @property
    def view(self) -> ClusterView:
        """The cluster as this node knows it."""
        return self.metadata.view

    def view_changed(self, view: ClusterView, events: Sequence[SchemaChangeEvent]) -> None:
        """Pass a new view from the metadata log to every part."""
        # Before anything is read or written by the new view.
        self.fence.view_changed(view)
        self.clock_watch.view_changed(view)
        self.upgrade.view_changed(view)
        members_changed = self._members is not view.members
        self.coordinator.view_changed(view)
        self.truncated.follow(view)
        self.loaded.view_changed(view)
        self.processor.view_changed(view, events)
        self.change_indexes.follow(view.schema)
        if members_changed:
            self._follow_members(view)
        self._follow_moves(view)
        self.gossip.update(epoch=view.epoch)
        self.replica.epoch_applied(view.epoch)
        self.range_store.view_changed(view)
        self.seat.view_changed()

    def _follow_members(self, view: ClusterView) -> None:
        """Update links and gossip after a membership change, and notify subscribed clients."""
        before = self._members
        self._members = view.members
        peers = self.peers
        peers.epoch = view.epoch
        self.foundation.addresses.follow(view.members, peers.me)
        for node in before:
            if node not in view.members:
                peers.up.pop(node, None)
                peers.down_since_ms.pop(node, None)
                self.hints.forget(node)
        for node, member in view.members.items():
            peers.addresses[node] = member.peer[0]
            if node != peers.me:
                peers.up.setdefault(node, False)
        tell_of_members(self.processor.listeners, before, view.members, peers)
        self.coordinator.view_changed(view)
        self.foundation.skews.keep(view.members)
        self.foundation.time.keep({node: member.host for node, member in view.members.items()}, peers.me)
        self.gossip.update(epoch=view.epoch)
        self.gossiped(self.gossip.set_members(peers.now_ms(), list(view.members)))
        if before and not self.foundation.address_change.is_told:
            # Another member has taken over the address that the log had for this one.
            self.ports.scheduler.soon(self.foundation.address_change.tell)
        if len(view.members) > 1:
            self._rounds.arm()

    def _fetch_restored_rows(self, view: ClusterView, keyspace: Keyspace, gaps: list[PositionRange]) -> None:
        """Get the rows of restored tables that this node hasn't loaded."""
        if keyspace.has_leaders:
            self.range_store.fetch_anew(view, keyspace.name, gaps)
        else:
            self.repairs.want(keyspace.name)

    # Moves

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
        done = done or self._log_failed_removal
        return removal.send_away(
            self.metadata, self.peers, self.range_store, nodes, done, is_dead=is_dead, is_forced=is_forced
        )

    def _log_failed_removal(self, outcome: object) -> None:
        if isinstance(outcome, OuroError):
            log.error("nodes can't come or go", reason=str(outcome))

    def _follow_moves(self, view: ClusterView) -> None:
        move = view.move
        if move is not None and move.stage is Stage.SWITCHED and move.tokens.get(self.peers.me) == ():
            # The others forget this node when the move is over, and what clients ask it then would get no answer.
            self.runtime.on_leaving()
            give_hints_away(self.hints, self.coordinator, self.rows, self.identity.host_id)
        try:
            self._absences.view_changed(view)
            self.stream_receiver.view_changed(view)
            self.cleanup.view_changed(view)
        except OuroError as error:
            log.error("rows can't move to this node", reason=str(error))

    def _tell_copied(self, move: int) -> None:
        def done(outcome: object) -> None:
            current = self.view.move
            if isinstance(outcome, OuroError) and current is not None and current.id == move:
                self.ports.scheduler.after(limits.STREAM_RETRY_MS, lambda: self._tell_copied(move))

        if not self.foundation.is_stopped:
            progress = self.stream_receiver.progress
            copied = NodeCopied(move, self.peers.me, progress.rows, progress.bytes, progress.skipped)
            self.metadata.submit_member(copied, done)

    # Rounds

    def _round(self) -> None:
        """Run the periodic work of one gossip round."""
        gossip, peers = self.gossip, self.peers
        if self.foundation.is_stopped or len(self._members) < 2:
            return
        self._rounds.arm()
        self.processor.pause_detector.tick(self.config.gossip_ms)
        peers.epoch = self.metadata.epoch
        self.replica.epoch_applied(peers.epoch)
        gossip.update(epoch=peers.epoch, hints=self.hints.total, load_bytes=self.runtime.load_bytes())
        gossip.update(**self.request_rate.measure())
        if self._is_drained():
            gossip.update(**{DRAINED: 1})
        if self.stream_receiver.progress.move or gossip.states[peers.me].text(COPYING):
            gossip.update(**{COPYING: self.stream_receiver.progress.text()})
        if self.cleanup.hands_over != bool(gossip.states[peers.me].text(HANDS_OVER)):
            gossip.update(**{HANDS_OVER: "yes" if self.cleanup.hands_over else ""})
        if built := self.processor.index_builds.views_built():
            gossip.update(views_built=built)
        self.foundation.detours.tick(gossip)
        self.foundation.slow_nodes.tick(gossip, bool(self.view.ranges), self.range_store.applied)
        if list(peers.slow) == [peers.me]:
            self.metadata.hand_over()
        peers.full_disks = exchange_space(gossip, peers.me, self.ports.store.space)
        self.repairs.talk(gossip)
        self.metadata.talk(gossip, peers.me, peers.up)
        self.range_store.scrub.talk(gossip)
        self.gossiped(gossip.tick(peers.now_ms(), self.ports.clock.wall_us()))
        self.coordinator.reachability_changed()
        self.hints.deliver()
        self.foundation.pings.send()

    def on_gossip(self, node: NodeId, body: bytes) -> None:
        try:
            output = self.gossip.receive(self.peers.now_ms(), node, body)
        except OuroError as error:
            log.warning("gossip that can't be read", peer=node, reason=str(error))
            return
        self.gossiped(output)
        state = self.gossip.states.get(node)
        if state is not None and state.epoch > self.peers.epoch:
            self.metadata.on_epoch_seen(node, state.epoch)

    def gossiped(self, output: GossipOutput) -> None:
        """Carry out what a step of gossip asks for."""
        for node, is_up in output.changes:
            self._reachable(node, is_up)
        for node, body in output.sends:
            self.peers.send(node, URGENT, Verb.GOSSIP, body)

    def _reachable(self, node: NodeId, is_up: bool) -> None:
        """Handle a member going up or down."""
        self.peers.up[node] = is_up
        if is_up:
            self.peers.down_since_ms.pop(node, None)
        else:
            self.peers.down_since_ms.setdefault(node, self.peers.now_ms())
        self.coordinator.reachability_changed()
        self.metadata.on_reachable()
        member = self._members[node]
        log.info(
            "node is up" if is_up else "node is down", node=node, address=f"{member.peer[0]}:{member.peer[1]}"
        )
        if is_up:
            self.ports.scheduler.soon(self.hints.deliver)
            self.foundation.address_change.tell()
            self.foundation.pings.greet(node)
        else:
            self.peers.lost(node)
        self.processor.listeners.tell_status(is_up, member)

    # What parts ask of the whole

    def reason_to_wait(self) -> str:
        """Return why this node can't serve clients yet, and what the operator can do; empty if it can."""
        view = self.view
        if view.is_migrated:
            return ""
        if too_old := self.foundation.peer_admission.too_old:
            named = ", ".join(f"node {node} ({format_address(*view.members[node].peer)})" for node in too_old)
            return (
                f"waits for the nodes of an earlier release: stop {named}, then start them with {__version__}"
            )
        voters = ", ".join(map(str, view.voters))
        return (
            f"waits until a majority of the metadata log's voters (nodes {voters}) runs {__version__}: start them, or"
            " if they are lost for good, run ouro metadata recover"
        )

    def _is_drained(self) -> bool:
        return not self.hints.total and not self.batches.waiting

    def _may_get_old_writes(self) -> bool:
        """Whether a member may have hints or logged batches of an earlier run. One that hasn't been heard may."""
        others = [self.gossip.state_of(node) for node in self.view.members if node != self.peers.me]
        return not self._is_drained() or any(
            not state.number(DRAINED) or state.number(HINTS) for state in others
        )

    def infos(self) -> tuple[NodeInfo, list[NodeInfo]]:
        """See ``infos_of``."""
        return infos_of(self.view, self.peers.me, self.gossip, self.foundation.generation)

    def _refusal_of(self, asks: str) -> str:
        """Return why a joining node's security settings are too weak; empty if they suffice."""
        lacked = lacking(asks, [demands(self.config), *self.others_ask().values()])
        return refusal(lacked) if lacked else ""

    def is_guarded(self) -> bool:
        """Whether only a caller who has logged in may operate the cluster, whatever ``--auth`` says.

        Else the admin port and CQL would be a way around PostgreSQL's password, or its rules for logins. One node
        without that option would open all others, so theirs counts too.
        """
        fingerprints = (one.text(POSTGRES_OPTIONS).partition(" ")[0] for one in self.gossip.states.values())
        return (
            bool(self.config.postgres_password)
            or not ip_address(self.config.listen).is_loopback
            or any(fingerprint not in ("", NO_PASSWORD) for fingerprint in fingerprints)
            or any(one.number(POSTGRES_RULES) for one in self.gossip.states.values())
        )

    def others_ask(self) -> dict[NodeId, str]:
        """Return the security settings of the other live members; empty where this node hasn't heard them."""
        return self.gossip.texts_of_others(ASKS)

    def _holds(self, keyspace: str, position: bytes) -> bool:
        return self.coordinator.route_of(keyspace, position).local

    def _maintain_store(self) -> None:
        self.runtime.check_disk()
        self.clock_watch.tick()
        self.processor.index_builds.resume(self.view.schema)
        self.rows.readings.age()
        self.change_indexes.tick(is_clock_checked=self.foundation.time.is_checked)
