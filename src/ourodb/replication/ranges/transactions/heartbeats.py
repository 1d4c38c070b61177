"""Tells leaders which transactions still have a coordinator, and coordinators which leaders have fallen silent.

A coordinator lists its open transactions to the replicas of their ranges. Each listing renews the transaction's *lease*
there: its locks stay, and recovery leaves it alone. A transaction that ends before its second beat is never listed.
Replicas acknowledge heartbeats, so that a coordinator doesn't keep locks while it waits for a dead leader.

Leases decide only who waits. A transaction whose lease ends too early loses a grant, and aborts.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import NodeId
from ourodb.replication.messages import Aborted
from ourodb.replication.ranges.client.writes import RangeWrites
from ourodb.replication.ranges.replica.transaction_records import Place
from ourodb.replication.ranges.transactions.gateway import routes_of
from ourodb.replication.ranges.transactions.notices import Heartbeat, Notices

SILENT: Final = "the leader of a range doesn't answer"

Abort = Callable[[Aborted], None]


class Heartbeats:
    """The transactions that one node coordinates, and the leases that it has heard of."""

    def __init__(self, writes: RangeWrites, notices: Notices) -> None:
        self._writes = writes
        self._client = writes.client
        self._notices = notices
        self._open: dict[bytes, tuple[Sequence[Place], Abort]] = {}
        self._leaders: dict[bytes, dict[NodeId, int]] = {}
        """For each transaction open at the last beat: its leaders, and when each was first sent a heartbeat."""
        self._heard_ms: dict[NodeId, int] = {}
        self._leases_ms: dict[bytes, int] = {}
        self._alarm = Alarm(writes.client.scheduler, limits.TRANSACTION_HEARTBEAT_MS, self._send_heartbeats)
        notices.listeners[Heartbeat] = self._on_heartbeat

    def open(self, transaction: bytes, partitions: Sequence[Place], abort: Abort) -> None:
        """List a transaction until ``close``, or until one of its leaders is silent; then ``abort`` is called."""
        self._open[transaction] = partitions, abort
        self._alarm.arm()

    def close(self, transaction: bytes) -> None:
        self._open.pop(transaction, None)

    def lease_ms(self, transaction: bytes) -> int:
        """When the transaction's lease ends on this node; 0: it has none."""
        return self._leases_ms.get(transaction, 0)

    def is_alive(self, transaction: bytes) -> bool:
        return self.lease_ms(transaction) > self._client.peers.now_ms()

    def _send_heartbeats(self) -> None:
        now_ms = self._client.peers.now_ms()
        self._leases_ms = {id: until_ms for id, until_ms in self._leases_ms.items() if until_ms > now_ms}
        if self._open or self._leases_ms:
            self._alarm.arm()
        before = self._leaders
        self._leaders = {id: before.get(id, {}) for id in self._open}
        listed: dict[NodeId, list[bytes]] = {}
        for transaction, (partitions, abort) in list(self._open.items()):
            leaders = before.get(transaction)
            if leaders is None or transaction not in self._open:
                continue
            if any(self._is_silent(node, since_ms, now_ms) for node, since_ms in leaders.items()):
                self.close(transaction)
                abort(Aborted(SILENT))
                continue
            for node in self._audience(partitions, leaders, now_ms):
                listed.setdefault(node, []).append(transaction)
        for node, ids in listed.items():
            for at in range(0, len(ids), limits.NOTICES_PER_MESSAGE_MAX):
                self._notices.send(node, Heartbeat(ids[at : at + limits.NOTICES_PER_MESSAGE_MAX]))

    def _audience(self, partitions: Sequence[Place], leaders: dict[NodeId, int], now_ms: int) -> list[NodeId]:
        """The nodes that may have locks or intents on these partitions. Adds to ``leaders`` those that lead now."""
        nodes = set(leaders)
        for route in routes_of(self._writes, partitions, skips_dropped=True):
            assert route.range is not None
            nodes.update(route.range.holders)
            if leader := self._client.choose_node(route.range, NodeId(0)):
                leaders.setdefault(leader, now_ms)
        return sorted(nodes)

    def _is_silent(self, node: NodeId, since_ms: int, now_ms: int) -> bool:
        # The transaction had been open for up to two beats by then.
        began_ms = since_ms - 2 * limits.TRANSACTION_HEARTBEAT_MS
        timeout_ms = limits.TRANSACTION_LEASE_MS + self._client.peers.round_trips.of_ms(node)
        return now_ms - max(began_ms, self._heard_ms.get(node, 0)) > timeout_ms

    def _on_heartbeat(self, node: NodeId, heartbeat: Heartbeat) -> None:
        now_ms = self._heard_ms[node] = self._client.peers.now_ms()
        if heartbeat.transactions:
            self._leases_ms.update(
                dict.fromkeys(heartbeat.transactions, now_ms + limits.TRANSACTION_LEASE_MS)
            )
            self._notices.send(node, Heartbeat([]))
            self._alarm.arm()
