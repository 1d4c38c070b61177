"""The metrics of PostgreSQL: its servers, and what their clients do. ``metrics`` has the rules for their names."""

from __future__ import annotations

from ourodb.base.ports import MICROS
from ourodb.node.member import Member
from ourodb.postgres.activity import Activity
from ourodb.postgres.activity_file import COMMANDS, ERRORS, LOOKUPS, OUTCOMES, REFUSALS, WAITS
from ourodb.postgres.run_folder import temporary_disk
from ourodb.postgres.status import SERVING, LocalServer, candidates, is_leaving
from ourodb.server.admin.families import Family, Labels, counter, gauge


def of_servers(node: Member, server: LocalServer) -> list[Family]:
    return [
        gauge(
            "ouro_postgres_candidates",
            "Nodes that are configured to serve PostgreSQL, up or down.",
            len(candidates(node)),
        ),
        gauge(
            "ouro_postgres_serving",
            "1 while this node's PostgreSQL accepts connections.",
            server.pid is not None,
        ),
        counter(
            "ouro_postgres_keys_read",
            "Rows and index entries that this node's replicas have read for any server.",
            node.open_transactions.read_server.keys_read,
        ),
        counter(
            "ouro_postgres_keys_written",
            "Committed rows and index entries that this node's replicas have written or deleted.",
            sum(use.piece_keys for _, use in node.rows.registered()),
        ),
        gauge(
            "ouro_postgres_row_locks",
            "Rows and index entries that are locked in the memory of this node's leaders.",
            node.lock_server.count_locks(),
        ),
        counter(
            "ouro_postgres_forced_flushes",
            "Times that this node has moved a transaction's locks to disk, since some node was short of room.",
            node.lock_server.room.flushes,
        ),
        counter("ouro_postgres_starts", "Times that this node has started PostgreSQL.", server.starts),
        gauge(
            "ouro_postgres_failed_starts",
            "Starts of PostgreSQL that have failed in a row.",
            server.failed_starts,
        ),
        gauge(
            "ouro_postgres_connections",
            "Connections of PostgreSQL's backends to this node.",
            server.connections,
        ),
        _servers_down(node),
        *_temporary_disk(node),
        *_transaction_events(node),
    ]


def _transaction_events(node: Member) -> list[Family]:
    events = node.range_store.events
    meanings = {
        "failures": (events.failures, "Statements and commits that the cluster has failed, by cause."),
        "lock_expiries": (events.expiries, "Transactions whose row locks a leader here has freed, by cause."),
        "commit_recoveries": (events.recoveries, "Times that a commit had to ask for its outcome, by cause."),
        "abandoned_proxies": (
            events.abandoned_proxies,
            "Times that a timestamp proxy was bypassed, by cause.",
        ),
        "cancelled_lock_transfers": (
            events.cancelled_transfers,
            "Failed attempts to hand a range over with its row locks, by cause.",
        ),
    }
    return [
        Family(
            "counter",
            f"ouro_postgres_{name}",
            meaning,
            ("cause",),
            {(cause,): count for cause, count in event.counts.items()},
        )
        for name, (event, meaning) in meanings.items()
    ]


def _servers_down(node: Member) -> Family:
    view = node.view
    down: dict[Labels, float] = {
        (str(one.id), one.address): bool(one.problem) or one.state != SERVING
        for one in candidates(node)
        if one.id in view.members and not is_leaving(node, one.id)
    }
    meaning = "1 for a member whose PostgreSQL should serve and doesn't, or has failed to start."
    return Family("gauge", "ouro_postgres_server_down", meaning, ("member", "address"), down or {("", ""): 0})


def _temporary_disk(node: Member) -> list[Family]:
    size, free = temporary_disk() if node.config.postgres else (0, 0)
    return [
        gauge(
            "ouro_postgres_temp_disk_bytes",
            "Size of the disk of TMPDIR or /var/tmp; 0 without PostgreSQL.",
            size,
        ),
        gauge("ouro_postgres_temp_disk_free_bytes", "Free bytes on the disk of TMPDIR or /var/tmp.", free),
    ]


def of_activity(activity: Activity) -> list[Family]:
    counts = activity.counts
    waited: dict[Labels, float] = {(cause,): counts["waits_us", cause] / MICROS for cause in WAITS}

    def counted(group: str, meaning: str, label: str, names: Labels) -> Family:
        return Family(
            "counter",
            f"ouro_postgres_{group}",
            meaning,
            (label,),
            {(one,): counts[group, one] for one in names},
        )

    return [
        gauge(
            "ouro_postgres_clients", "Clients that are logged in to this node's PostgreSQL.", activity.clients
        ),
        gauge(
            "ouro_postgres_clients_max",
            "Its max_connections, less the reserved ones; 0 without a server.",
            activity.clients_max,
        ),
        counter("ouro_postgres_logins", "Successful logins to PostgreSQL.", counts["logins", ""]),
        counted("logins_refused", "Failed logins to PostgreSQL, by cause.", "cause", REFUSALS),
        counted("statements", "Successful PostgreSQL statements, by command.", "command", COMMANDS),
        counted("errors", "Failed PostgreSQL statements, by error.", "error", ERRORS),
        counted("transactions", "PostgreSQL transactions, by outcome.", "outcome", OUTCOMES),
        counted("cache", "Hits and misses of PostgreSQL's row cache.", "lookup", LOOKUPS),
        counted("waits", "Completed waits of PostgreSQL sessions for storage, by cause.", "cause", WAITS),
        Family("counter", "ouro_postgres_wait_seconds", "Time in completed waits.", ("cause",), waited),
        gauge("ouro_postgres_blocked", "Sessions that wait for another transaction's row.", activity.blocked),
        gauge(
            "ouro_postgres_slot_lag_seconds",
            "Age of the oldest change that a replication slot has yet to confirm.",
            activity.slot_lag_s,
        ),
    ]
