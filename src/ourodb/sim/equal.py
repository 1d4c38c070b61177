"""Checks the stores of a healed cluster: replicas of a range are equal, and indexes and views match their rows."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial

from ourodb.base.ports import NodeId
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import OuroError
from ourodb.node.member import Member
from ourodb.sim.workloads.stage import Script, Stage
from ourodb.storage.engine.families import DATA
from ourodb.storage.indexes.verifier import Drift
from ourodb.storage.records.key_values import value_of
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.record import RANGE_FORMAT, decode_range, greatest_timestamp

SCAN_SECONDS = 5
"""Time that the nodes get to compare their indexes with their rows."""
SHOWN_MAX = 3


def unequal_copies(nodes: Iterable[Member]) -> list[str]:
    """Return the differences between replicas that have applied their range's log up to the same index.

    A replica that is incomplete, or lags, is skipped.
    """
    found: dict[int, dict[int, list[tuple[int, dict[bytes, bytes]]]]] = {}
    for node in nodes:
        for number, group in node.range_store.replicas.items():
            if group.is_whole and number in node.view.ranges:
                stored = _stored(node, node.view.ranges[number])
                found.setdefault(number, {}).setdefault(group.applied, []).append((node.peers.me, stored))
    problems = []
    for number, by_index in found.items():
        for index, copies in by_index.items():
            first, rows = copies[0]
            for other, others in copies[1:]:
                keys = sorted(key for key in rows.keys() | others.keys() if rows.get(key) != others.get(key))
                if keys:
                    shown = "; ".join(
                        f"{key!r}: {rows.get(key)!r}, {others.get(key)!r}" for key in keys[:SHOWN_MAX]
                    )
                    problems.append(
                        f"range {number} has {len(keys)} keys after entry {index} that differ between"
                        f" nodes {first} and {other}: {shown}"
                    )
    return problems


def _stored(node: Member, range_: Range) -> dict[bytes, bytes]:
    """Return all keys and values that a node stores for a range."""
    stored: dict[bytes, bytes] = {}
    for table in node.view.schema.keyspaces[range_.keyspace].tables.values():
        keys = TableKeys(table)
        end = keys.end if range_.end is None else keys.incarnation + range_.end
        stored.update(_rejoined(keys, node.ports.store.scan(DATA, keys.incarnation + range_.start, end)))
    if range_.keyspace == POSTGRES_KEYSPACE:
        # Its workload outlasts the history, after which each replica purges tombstones at its own pace, also
        # those under a newer value.
        return {
            key: b"%d %b" % (greatest_timestamp(record), value)
            for key, record in stored.items()
            if (value := value_of(record))
        }
    return stored


def _rejoined(keys: TableKeys, records: Iterable[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
    """Join the adjacent pieces of each range tombstone: a replica that fetches its rows gets it cut into chunks."""
    joined: dict[bytes, bytes] = {}
    start, sequel = b"", None
    for key, record in records:
        if record[0] == RANGE_FORMAT:
            end, deletion = decode_range(record)
            start = start if (key, deletion) == sequel else key
            joined[start], sequel = record, (key[: keys.position_end(key) + 1] + end, deletion)
        else:
            joined[key] = record
    return joined


def drifts(nodes: Mapping[NodeId, Member], tables: Sequence[Table], stage: Stage) -> Script[list[str]]:
    """Return the mismatches between each node's rows and its entries of indexes and views."""
    indexed = [table for table in tables if table.indexed_by]
    found: list[str] = []

    def compare(me: NodeId, drifts: list[Drift] | OuroError) -> None:
        if isinstance(drifts, OuroError):
            found.append(f"node {me} can't compare its indexes with its rows: {drifts}")
            return
        found.extend(
            f"node {me}: of the entries of {table.name} {drift.missing} were missing, {drift.stale} stale"
            for table, drift in zip(indexed, drifts, strict=True)
            if drift.missing or drift.stale
        )

    if indexed:
        for me, node in nodes.items():
            node.processor.index_builds.verify(indexed, partial(compare, me))
        yield stage.sleep(SCAN_SECONDS)
    return found
