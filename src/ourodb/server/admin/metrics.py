"""A node's metrics in Prometheus's text format: their names, help texts and values.

Names and meanings must stay stable, because users' dashboards and alerts depend on them. New metrics follow
Prometheus's conventions: base units at the end of the name, and labels for values that can be summed.
``docs/operations/monitoring.md`` maps them to Cassandra's.

A node with hundreds of tables exports tens of thousands of lines, so the event loop only collects the numbers and
another thread formats them.
"""

from __future__ import annotations

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import accumulate
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

from ourodb import __version__
from ourodb.backup.log.state import log_state
from ourodb.backup.standby.state import standby_state
from ourodb.base import limits
from ourodb.base.observe.metrics import ERROR_NAMES, STEPS, VERBS, VERBS_OF_TABLES, Place, Tally
from ourodb.base.ports import MICROS, MS_NS, NodeId
from ourodb.cluster.metadata.standby_rules import is_primarys_target
from ourodb.cql.schema.model import Schema, Table
from ourodb.node.member import Member
from ourodb.postgres.activity import Activity
from ourodb.postgres.status import LocalServer
from ourodb.replication.detours import broken_links
from ourodb.server.admin.backups import backup_time_us, is_overdue
from ourodb.server.admin.families import Family, Labels, counter, gauge
from ourodb.server.admin.postgres_metrics import of_activity, of_servers
from ourodb.server.net.clients import ClientServer
from ourodb.server.net.expiry import OWNERS, Expiry
from ourodb.server.net.peers import PeerTransport
from ourodb.storage.engine.inventory import DataFile
from ourodb.storage.engine.rocks import RocksStore

if TYPE_CHECKING:
    from prometheus_client import Metric

NS: Final = 1_000_000_000
FIRST_STEP: Final = 28
"""2^14 ns, 16 µs: no request is faster."""
LAST_STEP: Final = 68
"""2^34 ns, 17 s."""
STEPS_OF_VERBS: Final = range(FIRST_STEP, LAST_STEP + 1)
STEPS_OF_TABLES: Final = range(FIRST_STEP, LAST_STEP + 1, 2)
"""Every second bucket only: there are many tables, and each bucket is a line."""

OF_VERBS: Final = "ouro_request_duration_seconds"
OF_TABLES: Final = "ouro_table_request_duration_seconds"
OF_POSTGRES: Final = "ouro_postgres_statement_duration_seconds"


def exposition(
    node: Member,
    store: RocksStore,
    clients: ClientServer,
    transport: PeerTransport,
    disk: tuple[int, int, int],
    activity: Activity,
    replicas_behind: int,
    expiries: Sequence[Expiry],
    postgres: LocalServer | None = None,
) -> Callable[[], bytes]:
    """Collect the current numbers, and return a function that formats them on any thread.

    Args:
        disk: total, used and free bytes of the disk that holds the data folder.
    """
    schema = node.view.schema
    collected = [
        *_singles(node, store, clients, transport, disk),
        *_labelled(node),
        *_health(node),
        gauge(
            "ouro_replicas_behind", "Replicas on this node that are behind a live leader.", replicas_behind
        ),
        *_backups(node),
        *_standby(node),
        *_feeds(node),
        *of_servers(node, postgres or LocalServer("", "")),
        _certificates(expiries),
    ]
    collected += _change_indexes(node)
    statements = activity.tally()
    collected += of_activity(activity)
    tallies = tallies_of(node)
    tables_max = node.config.tables_measured

    def text() -> bytes:
        from prometheus_client import ProcessCollector
        from prometheus_client.exposition import generate_latest

        requests, errors = _requests(tallies)
        requests += (
            f"# HELP {OF_POSTGRES} Latency of PostgreSQL's statements, failed ones included.\n"
            f"# TYPE {OF_POSTGRES} histogram\n"
        ) + _histogram(OF_POSTGRES, {}, statements.counts, statements.total_ns, STEPS_OF_VERBS)
        ours = _converted([*collected, errors, _table_sizes(store, schema, tables_max)])
        families = [*ours, *ProcessCollector(registry=None).collect()]
        # All that it needs of a registry is this method.
        return generate_latest(SimpleNamespace(collect=lambda: families)) + requests.encode()

    return text


def tallies_of(node: Member) -> dict[Place, Tally]:
    """Return a node's tallies since its start; those of dropped tables are in the shared ones."""
    schema = node.view.schema
    return node.processor.tallies.all(lambda keyspace, table: schema.table(keyspace, table) is not None)


def quantile_ms(counts: Sequence[int], share: float) -> float:
    """Return the latency that this share of a tally's requests stayed under, rounded up to a bucket's bound."""
    left = share * sum(counts)
    for step, count in enumerate(counts):
        left -= count
        if count and left <= 0:
            return float(2 ** (step / 2) / MS_NS)
    return 0.0


def _converted(families: Iterable[Family]) -> Iterable[Metric]:
    from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

    kinds: dict[str, Any] = {"counter": CounterMetricFamily, "gauge": GaugeMetricFamily}
    for family in families:
        metric = kinds[family.kind](family.name, family.meaning, labels=family.labels)
        for labels, value in family.values.items():
            metric.add_metric(labels, value)
        yield metric


def _requests(tallies: Mapping[Place, Tally]) -> tuple[str, Family]:
    """Return the latency histograms by verb and by table, and the error counts."""
    by_verb, by_table = [], []
    errors: dict[Labels, float] = {}
    for verb in VERBS:
        counts, total_ns, failed = [0] * STEPS, 0, dict.fromkeys(ERROR_NAMES, 0)
        for (its_verb, keyspace, table), tally in tallies.items():
            if its_verb != verb:
                continue
            its_counts, its_total_ns = tally.counts.copy(), tally.total_ns
            counts = list(map(int.__add__, counts, its_counts))
            total_ns += its_total_ns
            for name, count in tally.errors.copy().items():
                failed[name] += count
            if verb in VERBS_OF_TABLES and any(its_counts):
                labels = {"keyspace": keyspace, "table": table, "verb": verb}
                by_table.append(_histogram(OF_TABLES, labels, its_counts, its_total_ns, STEPS_OF_TABLES))
        by_verb.append(_histogram(OF_VERBS, {"verb": verb}, counts, total_ns, STEPS_OF_VERBS))
        errors.update({(verb, name): count for name, count in failed.items()})
    text = (
        f"# HELP {OF_VERBS} Latency of client requests, failed ones included.\n"
        f"# TYPE {OF_VERBS} histogram\n{''.join(by_verb)}"
        f"# HELP {OF_TABLES} Latency of requests by table; empty names stand for all other tables.\n"
        f"# TYPE {OF_TABLES} histogram\n{''.join(by_table)}"
    )
    meaning = "Requests of clients that failed."
    return text, Family("counter", "ouro_request_errors", meaning, ("verb", "error"), errors)


def _histogram(
    name: str, labels: Mapping[str, str], counts: Sequence[int], total_ns: int, steps: Iterable[int]
) -> str:
    """Format one histogram; Prometheus's client library takes ten times as long.

    Args:
        counts: requests per bucket, as in ``Tally``.
    """
    named = ",".join(f'{label}="{escaped(value)}"' for label, value in labels.items())
    sums = list(accumulate(counts))
    start = f'{name}_bucket{{{named}{"," if named else ""}le="'
    named = named and f"{{{named}}}"
    return (
        "".join([f'{start}{BOUNDS[step]}"}} {sums[step]}\n' for step in steps])
        + f'{start}+Inf"}} {sums[-1]}\n{name}_count{named} {sums[-1]}\n{name}_sum{named} {total_ns / NS}\n'
    )


def escaped(value: str) -> str:
    """Escape a label's value for use between quotes.

    Source: Prometheus, "Exposition formats", text-based format.
    """
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


BOUNDS: Final = {step: str(float(f"{2 ** (step / 2) / NS:.3g}")) for step in STEPS_OF_VERBS}
"""Each bucket's upper bound, in seconds."""


def _table_sizes(store: RocksStore, schema: Schema, tables_max: int) -> Family:
    """Return each table's bytes on disk; all but the largest ``tables_max`` are summed under an empty name."""
    values: dict[Labels, float] = {}
    ordered = sorted(sized_tables(store, schema), key=lambda sized: -sized[0])
    for size, table in ordered[:tables_max]:
        values[table.keyspace, table.name] = size
    if ordered[tables_max:]:
        values["", ""] = sum(size for size, _ in ordered[tables_max:])
    meaning = "Bytes in data files; of a file that several tables share, each has an equal part."
    return Family("gauge", "ouro_table_disk_bytes", meaning, ("keyspace", "table"), values)


def sized_tables(store: RocksStore, schema: Schema) -> Iterable[tuple[float, Table]]:
    """Return all stored tables with their bytes on disk, the oldest first."""
    tables = sorted(schema.stored_tables(), key=lambda table: table.incarnation)
    return zip(sizes_of_tables(store.files(), [table.incarnation for table in tables]), tables, strict=True)


def sizes_of_tables(
    files: Iterable[DataFile], incarnations: Sequence[int], weights: Sequence[float] = ()
) -> list[float]:
    """Return each table's bytes on disk; ``incarnations`` must be ascending.

    Args:
        weights: a file that several tables share is divided in proportion to these; by default equally.
    """
    sizes = [0.0] * len(incarnations)
    for first, last, size, _ in files:
        if min(len(first), len(last)) < 4:
            continue
        start = bisect_left(incarnations, struct.unpack_from(">I", first)[0])
        end = bisect_right(incarnations, struct.unpack_from(">I", last)[0])
        together = sum(weights[start:end])
        for index in range(start, end):
            sizes[index] += size * weights[index] / together if together else size / (end - start)
    return sizes


def _labelled(node: Member) -> list[Family]:
    members = node.view.members
    labels = "member", "address", "dc", "rack"
    named: dict[NodeId, Labels] = {
        id: (str(id), f"{member.peer[0]}:{member.peer[1]}", member.data_center, member.rack)
        for id, member in members.items()
        if len(members) <= limits.MEMBERS_MEASURED_MAX or not node.peers.up.get(id)
    }
    up = {names: bool(node.peers.up.get(id)) for id, names in named.items()}
    hints = {names: node.hints.waiting(id) for id, names in named.items()}
    skews = {names: node.foundation.skews.offset(id) for id, names in named.items()}
    ahead_s = {names: skew.ahead_us / 1_000_000 for names, skew in skews.items() if skew is not None}
    ahead = "How far a member's clock is ahead of this node's."
    return [
        Family("gauge", "ouro_build_info", "The version that runs.", ("version",), {(__version__,): 1}),
        Family("gauge", "ouro_member_up", "1 for members that this node considers up, else 0.", labels, up),
        Family("gauge", "ouro_member_hints", "Hints that this node keeps for a member.", labels, hints),
        Family("gauge", "ouro_member_clock_ahead_seconds", ahead, labels, ahead_s),
        gauge(
            "ouro_clock_step_seconds",
            "How far the clocks have stepped ahead of the time that the cluster keeps; negative if back.",
            node.foundation.time.step_us / MICROS,
        ),
        gauge(
            "ouro_timestamps_ahead_seconds",
            "How far the commit timestamps are ahead of the cluster's time; 0 up to two seconds.",
            node.clock_watch.lead_us / MICROS,
        ),
    ]


def _health(node: Member) -> list[Family]:
    links: dict[Labels, float] = {
        (str(origin), str(target)): 1
        for origin, target in list(broken_links(node.gossip))[: limits.MEMBERS_MEASURED_MAX]
    }
    slow: dict[Labels, float] = {(str(id), cause): 1 for id, cause in node.peers.slow.items()}
    none: dict[Labels, float] = {("", ""): 0}
    broken = "1 for a member that reaches a peer only through a third node."
    return [
        Family("gauge", "ouro_link_broken", broken, ("member", "peer"), links or none),
        Family(
            "gauge", "ouro_member_slow", "1 for a member too slow to lead.", ("member", "cause"), slow or none
        ),
        counter(
            "ouro_peer_messages_relayed",
            "Messages carried around broken links.",
            node.foundation.detours.relayed,
        ),
    ]


def _change_indexes(node: Member) -> list[Family]:
    """Return size and age of the largest indexes of changes; the others are together under an empty name."""
    now_s = node.ports.clock.wall_us() // MICROS
    sizes: dict[Labels, float] = {}
    ages: dict[Labels, float] = {}
    for at, (table, index) in enumerate(sorted(node.change_indexes, key=lambda each: -each[1].size)):
        is_measured = at < node.config.tables_measured
        labels = (table.keyspace, table.name) if is_measured else ("", "")
        sizes[labels] = sizes.get(labels, 0) + index.size
        if is_measured:
            ages[labels] = max(now_s - (index.oldest_s or now_s), 0)
    names = "keyspace", "table"
    return [
        Family("gauge", "ouro_table_changes_bytes", "Bytes of the kept changes, uncompressed.", names, sizes),
        Family("gauge", "ouro_table_changes_age_seconds", "Age of the oldest kept change.", names, ages),
        counter(
            "ouro_changes_dropped_early",
            "Times that changes were dropped before --cdc-retention, to keep to --cdc-disk-percent.",
            node.change_indexes.dropped_early,
        ),
    ]


def _feeds(node: Member) -> list[Family]:
    """Return this node's feeds of changes."""
    counts: dict[Labels, float] = {}
    lags: dict[Labels, float] = {}
    for feed in node.feeds.report():
        table = feed["keyspace"], feed["table"]
        counts[table] = counts.get(table, 0) + 1
        lags[table] = max(lags.get(table, 0), feed["lag_s"])
    labels, lag = ("keyspace", "table"), "Age of the last mark of a table's slowest follower at this node."
    return [
        Family("gauge", "ouro_feed_followers", "Followers of a table at this node.", labels, counts),
        Family("gauge", "ouro_feed_lag_seconds", lag, labels, lags),
        counter("ouro_feed_events", "Rows and deletions that were sent to followers.", node.feeds.events),
    ]


def _certificates(expiries: Sequence[Expiry]) -> Family:
    first: dict[Labels, float] = {
        (owner,): min((one.at_s for one in expiries if one.owner == owner), default=0) for owner in OWNERS
    }
    meaning = "Unix time at which the first certificate of this node, its authorities or its clients expires; 0: none."
    return Family("gauge", "ouro_certificate_expiry_time_seconds", meaning, ("owner",), first)


def _standby(node: Member) -> list[Family]:
    state = standby_state(node)
    return [
        gauge("ouro_standby", "1 while the cluster is a standby.", state is not None and not state.is_fenced),
        gauge(
            "ouro_standby_lag_seconds",
            "Age of the primary's last commits that this standby cluster can have; 0 if it isn't one.",
            0 if state is None else state.lag_s,
        ),
        gauge(
            "ouro_standby_failing",
            "1 while this standby cluster's replay has stopped at an error, such as a gap in the change log.",
            state is not None and bool(state.error),
        ),
        gauge(
            "ouro_standby_fenced",
            "1 while this former primary refuses writes, since another cluster has taken its target over.",
            state is not None and state.is_fenced,
        ),
    ]


def _backups(node: Member) -> list[Family]:
    """Return the cluster's backups as this node's view has them."""
    backups, now_us = node.view.backups, node.ports.clock.wall_us()
    last, schedule, log = backups.last, backups.schedule, log_state(node)
    if schedule is not None and is_primarys_target(node.view, schedule.target):
        # A fenced primary is to write nothing there, and has an alert of its own.
        schedule = log = None
    return [
        gauge(
            "ouro_backup_time_seconds",
            "Unix time of the data in the last backup; 0 if there is none.",
            0 if last is None else backup_time_us(node, last) / MICROS,
        ),
        gauge(
            "ouro_backup_interval_seconds",
            "Interval of the schedule of backups; 0 if there is none.",
            0 if schedule is None else schedule.every_s,
        ),
        gauge(
            "ouro_backup_overdue",
            "1 while the schedule is paused, or has had no backup for two intervals.",
            schedule is not None and (schedule.is_paused or is_overdue(schedule, now_us)),
        ),
        gauge(
            "ouro_backup_failures",
            "Scheduled backups that have failed in a row.",
            0 if schedule is None else schedule.failures,
        ),
        gauge(
            "ouro_backup_log_age_seconds",
            "Age of the last commits that the change log can have; 0 without continuous backup.",
            0 if log is None else log.age_s,
        ),
        gauge(
            "ouro_backup_log_lacks_backup",
            "1 while the change log restores nothing, since no backup has succeeded since its start or its last gap.",
            log is not None and not log.has_backup,
        ),
        Family(
            "counter",
            "ouro_backup_log_scans",
            "Scans of one range for the change log, by way: idle, from its Raft log, or slowly from all its rows.",
            ("way",),
            {(way,): count for way, count in node.open_transactions.read_server.changes.scans.items()},
        ),
        gauge("ouro_backup_under_way", "1 while the cluster is being backed up.", backups.run is not None),
        gauge(
            "ouro_restore_under_way",
            "1 while a backup is being restored.",
            node.view.restores.run is not None,
        ),
    ]


def _singles(
    node: Member,
    store: RocksStore,
    clients: ClientServer,
    transport: PeerTransport,
    disk: tuple[int, int, int],
) -> list[Family]:
    processor, fetches, copying = node.processor, node.coordinator.fetches, node.stream_receiver.progress
    up = sum(bool(node.peers.up.get(one)) for one in node.view.members)
    disk_bytes, _, free_bytes = disk
    compactions = store.compactions()
    return [
        gauge("ouro_client_connections", "Connected clients.", clients.connections),
        counter("ouro_clients_refused", "Client connections refused on arrival.", clients.refused),
        counter("ouro_clients_cut_off", "Clients cut off for not keeping up.", clients.cut_off),
        gauge(
            "ouro_requests",
            "Requests of the clients that are connected now.",
            sum(session.requests for session in clients.sessions()),
        ),
        gauge(
            "ouro_requests_waiting", "Requests of clients that wait for their turn.", node.admission.waiting
        ),
        counter(
            "ouro_requests_refused",
            "Requests refused because the node was overloaded.",
            node.admission.refused,
        ),
        gauge("ouro_loop_late_ms", "Lag of the node's event loop.", node.peers.congestion.late_ms),
        gauge("ouro_prepared_statements", "Prepared statements kept.", len(processor.prepared)),
        counter(
            "ouro_prepared_evicted", "Prepared statements evicted from the cache.", processor.prepared.evicted
        ),
        counter("ouro_store_puts", "Keys written.", store.puts),
        counter("ouro_store_syncs", "Fsyncs of the write-ahead log.", store.syncs),
        counter("ouro_store_damaged_reads", "Reads that met damage on disk.", store.damaged),
        gauge("ouro_store_read_only", "1 while writes are refused.", store.read_only is not None),
        gauge("ouro_store_bytes", "Bytes in data files and in memory.", store.size_bytes()),
        gauge("ouro_disk_bytes", "Size of the data directory's disk.", disk_bytes),
        gauge("ouro_disk_free_bytes", "Free bytes on the data directory's disk.", free_bytes),
        gauge("ouro_compactions_running", "Compactions under way.", compactions.running),
        gauge(
            "ouro_compaction_pending_bytes",
            "Bytes that compactions have still to rewrite.",
            compactions.pending_bytes,
        ),
        counter(
            "ouro_tombstone_warnings",
            "Reads that met many tombstones in one partition (--tombstone-warn).",
            node.rows.tombstones.warned,
        ),
        counter(
            "ouro_tombstone_failures",
            "Reads that failed on too many tombstones (--tombstone-fail).",
            node.rows.tombstones.failed,
        ),
        counter("ouro_purge_slices", "Slices of purging done.", node.upkeep.purge_slices),
        gauge("ouro_members", "Members of the cluster.", len(node.view.members)),
        gauge("ouro_members_up", "Members that this node considers up.", up),
        gauge("ouro_voters", "Voters of the metadata log.", len(node.view.voters)),
        gauge(
            "ouro_voters_up",
            "Voters that this node considers up. More than half are needed.",
            sum(bool(node.peers.up.get(voter)) for voter in node.view.voters),
        ),
        gauge("ouro_epoch", "Entries of the metadata log that are applied.", node.view.epoch),
        gauge("ouro_peer_requests", "Operations that wait for peers.", node.peers.in_flight),
        counter("ouro_peer_timeouts", "Operations that timed out.", node.peers.expired),
        counter("ouro_peer_requests_in", "Requests of peers about rows.", node.foundation.requests_in),
        counter("ouro_peer_messages_in", "Messages of peers.", transport.messages_in),
        counter("ouro_peer_messages_out", "Messages to peers.", transport.messages_out),
        counter(
            "ouro_peer_messages_shed",
            "Messages dropped because a peer doesn't keep up.",
            transport.messages_shed,
        ),
        counter(
            "ouro_peer_handshakes_refused",
            "Connections to the peer port that failed their handshake.",
            transport.handshakes_refused,
        ),
        gauge(
            "ouro_ranges_led",
            "Ranges of keyspaces with leaders that this node leads.",
            sum(replica.leads for replica in node.range_store.replicas.values()),
        ),
        gauge(
            "ouro_range_copies", "Replicas of ranges that this node holds.", len(node.range_store.replicas)
        ),
        counter(
            "ouro_range_slices_compared",
            "Slices of ranges that this node has scrubbed as their leader.",
            node.range_store.scrub.slices,
        ),
        counter(
            "ouro_range_slices_unequal",
            "Scrubbed slices in which a replica had different rows.",
            node.range_store.scrub.differences,
        ),
        counter(
            "ouro_range_entries",
            "Committed entries of the ranges' logs that this node has applied.",
            node.range_store.loads.entries,
        ),
        gauge(
            "ouro_range_commit_ms",
            "Recent mean time to commit a write in ranges that this node leads.",
            node.range_store.loads.commit_ms,
        ),
        counter(
            "ouro_range_requests_refused",
            "Requests of clients refused because the range had no leader.",
            node.coordinator.range_client.refused,
        ),
        gauge(
            "ouro_transactions_under_way",
            "Transactions that this node coordinates.",
            node.transactions.under_way,
        ),
        counter(
            "ouro_transactions_done",
            "Transactions that this node has committed as coordinator.",
            node.transactions.counts.done,
        ),
        counter(
            "ouro_transactions_refused",
            "Transactions that this node coordinated and that didn't commit.",
            node.transactions.counts.refused,
        ),
        counter(
            "ouro_transactions_unknown",
            "Transactions that this node coordinated whose outcome was unknown.",
            node.transactions.counts.unknown,
        ),
        counter(
            "ouro_transactions_settled_later",
            "Intents that this node has recovered after their coordinator was gone.",
            node.recovery.settled,
        ),
        counter(
            "ouro_partition_waits",
            "Requests that waited for a transaction's lock in ranges that this node leads.",
            node.range_store.contention.waits,
        ),
        gauge("ouro_move_ranges", "Ranges that this node streams in for a move.", copying.ranges),
        gauge(
            "ouro_move_ranges_done",
            "Ranges that this node has finished streaming in for the move.",
            copying.ranges_done,
        ),
        gauge("ouro_move_rows", "Rows that this node has streamed in for the move.", copying.rows),
        gauge("ouro_move_bytes", "Bytes that this node has streamed in for the move.", copying.bytes),
        gauge(
            "ouro_moves_waiting",
            "Moves that wait for their turn.",
            len((*node.view.wishes, *node.view.put_off)),
        ),
        gauge(
            "ouro_healing_nodes",
            "Members that are down, and will be removed if they stay down.",
            len(node.metadata.prospects()),
        ),
        gauge("ouro_hints", "Hints kept for peers.", node.hints.total),
        gauge("ouro_hint_bytes", "Bytes of hints kept.", node.hints.bytes),
        counter("ouro_hints_delivered", "Hints delivered.", node.hints.delivered),
        counter("ouro_hints_dropped", "Hints dropped.", node.hints.dropped),
        gauge(
            "ouro_copies_compared_time_seconds",
            "Unix time as of which all of this node's replicas are repaired; 0 if some never were.",
            node.repairs.compared_s,
        ),
        gauge(
            "ouro_members_behind",
            "Members that were down for longer than hints last, and need repair.",
            sum(node.repairs.missed.since(member) > 0 for member in node.view.members),
        ),
        counter(
            "ouro_repair_rows_compared",
            "Rows that this node has compared with other replicas.",
            node.repairs.tally.rows,
        ),
        counter(
            "ouro_repair_rows_mended",
            "Rows that this node found missing or different on a replica.",
            node.repairs.tally.mended,
        ),
        counter(
            "ouro_repair_asked_bytes",
            "Bytes that repair exchanged to find differing rows.",
            node.repairs.tally.asked_bytes,
        ),
        counter(
            "ouro_repair_bytes",
            "Bytes that repair exchanged to fix differing rows.",
            node.repairs.tally.bytes,
        ),
        counter("ouro_read_mismatches", "Reads whose digests differed.", fetches.mismatches),
        counter("ouro_read_repairs", "Replicas repaired by reads.", fetches.repairs),
        counter("ouro_read_speculations", "Reads sent to one more replica.", fetches.speculations),
        counter("ouro_paxos_contentions", "Ballots lost to others.", node.paxos.contentions),
        counter("ouro_paxos_states_purged", "Old Paxos states deleted.", node.paxos_sweep.purged),
        counter("ouro_paxos_rounds_finished", "Open rounds that a sweep ended.", node.paxos_sweep.finished),
        gauge(
            "ouro_index_builds",
            "Indexes and views that are being built from existing rows.",
            len(node.processor.index_builds.under_way),
        ),
        counter("ouro_batches_replayed", "Logged batches replayed.", node.batches.replayed),
    ]
