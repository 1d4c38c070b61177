"""``system.size_estimates`` and ``system.table_estimates``: the size of each table in this node's token ranges.

Spark, Flink, Beam and Trino use them to split a table scan. They query one node, add up its rows, and extrapolate to
the rest of the ring. Each row has both ends of its range; the range that wraps around appears as two.

Cassandra writes these tables every five minutes. This node computes them on demand, for the keyspaces that the query
names, so that fresh rows count. It caches them for a few seconds.

Source: Cassandra's ``SizeEstimatesRecorder``; ``DataSizeEstimates`` of the Spark Cassandra Connector;
``CassandraTokenSplitManager`` of Trino; Beam's ``CassandraIO``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import MICROS, MS_NS, NodeId, Ports
from ourodb.base.time_slices import SlicedWork, Slicer
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.keyspaces import LOCAL
from ourodb.cql.schema.model import Keyspace, Table
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.cql.schema.virtual import Row
from ourodb.cql.types import BIGINT
from ourodb.cql.types.murmur3 import TOKEN_MAX, TOKEN_MIN
from ourodb.query.session.virtual_tables import put_rows
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.read.estimates import TokenSlice, estimate, estimate_ordered
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.rows import Rows, TableRows
from ourodb.storage.tokens import TOKENS

SIZE_ESTIMATES: Final = "size_estimates"
TABLE_ESTIMATES: Final = "table_estimates"

PRIMARY: Final = "primary"
LOCAL_PRIMARY: Final = "local_primary"


Named = tuple[str, ...] | None
"""Keyspaces that a client asks for; None for all."""

Found = tuple[TokenSlice, int, int]
"""A token range, its number of partitions, and their mean size in bytes."""

OnEstimated = Callable[[Exception | None], None]


class Estimates:
    """Computes and caches the rows of the two tables."""

    def __init__(
        self,
        ports: Ports,
        slicer: Slicer,
        me: NodeId,
        view: Callable[[], ClusterView],
        stored_keys: Callable[[bytes, bytes], int],
    ) -> None:
        """Args:
        stored_keys: estimates how many keys the store has between two keys.
        """
        self._store = ports.store
        self._clock = ports.clock
        self._slicer = slicer
        self._me = me
        self._view = view
        self._stored_keys = stored_keys
        self._kept: dict[Named, tuple[int, Mapping[str, TableRows]]] = {}
        """When the rows were computed, and the rows of both tables by name."""
        self._making: dict[Named, list[OnEstimated]] = {}
        """The callbacks that wait for a running computation."""

    def rows_of(self, table: Table, named: Named) -> TableRows | None:
        """The cached rows, or None if the caller must ``make`` them first."""
        made_ns, made = self._kept.get(named, (0, {}))
        if self._clock.monotonic_ns() - made_ns > limits.ESTIMATES_KEPT_MS * MS_NS:
            return None
        return made.get(table.name)

    def make(self, named: Named, done: OnEstimated) -> None:
        """Compute the rows, and call ``done``. They are in the cache during that call."""
        waiting = self._making.get(named)
        if waiting is not None:
            waiting.append(done)
            return
        self._making[named] = [done]

        def end(error: Exception | None) -> None:
            for tell in self._making.pop(named, ()):
                tell(error)

        self._slicer.add(self._make(named, end), end)

    def _make(self, named: Named, end: OnEstimated) -> SlicedWork[None]:
        view = self._view()
        system = view.schema.keyspaces["system"].tables
        sizes, both = (Rows(MemoryStore()).of(system[name]) for name in (SIZE_ESTIMATES, TABLE_ESTIMATES))
        now_s = self._clock.wall_us() // MICROS
        for keyspace in view.schema.keyspaces.values():
            if (
                keyspace.virtual
                or keyspace.replication.strategy == LOCAL
                or keyspace.name == POSTGRES_KEYSPACE
            ):
                continue
            if named is not None and keyspace.name not in named:
                continue
            primary, local = self._primary(view, keyspace), self._local_primary(view)
            held = self._held(view, keyspace)
            for table in keyspace.tables.values():
                found = yield from self._estimate(table, primary, held)
                of_local = found if local == primary else (yield from self._estimate(table, local, held))
                yield from _put(sizes, table, found, now_s)
                yield from _put(both, table, found, now_s, PRIMARY)
                yield from _put(both, table, of_local, now_s, LOCAL_PRIMARY)
        now_ns = self._clock.monotonic_ns()
        oldest_ns = now_ns - limits.ESTIMATES_KEPT_MS * MS_NS
        self._kept = {key: made for key, made in self._kept.items() if made[0] > oldest_ns}
        self._kept[named] = now_ns, {SIZE_ESTIMATES: sizes, TABLE_ESTIMATES: both}
        end(None)

    def _held(self, view: ClusterView, keyspace: Keyspace) -> float:
        """This node's share of a keyspace: of its tokens, or of its ranges if it is sharded by key."""
        placement = view.placements(keyspace)[0]
        if placement.tokens:
            return placement.ownership().get(self._me, 0.0)
        return sum(self._me in replicas.nodes for replicas in placement.sets) / len(placement.sets)

    def _estimate(self, table: Table, ranges: Sequence[TokenSlice], held: float) -> SlicedWork[list[Found]]:
        keys = TableKeys(table)
        if table.virtual or (table.is_ordered and not held):
            return [(tokens, 0, 0) for tokens in ranges]
        if table.is_ordered:
            sizes = yield from estimate_ordered(self._store, keys, ranges, held, self._stored_keys)
        else:
            sizes = yield from estimate(self._store, keys, ranges, int(held * TOKENS), self._stored_keys)
        return [(tokens, *size) for tokens, size in zip(ranges, sizes, strict=True)]

    def _primary(self, view: ClusterView, keyspace: Keyspace) -> list[TokenSlice]:
        """The token ranges whose primary replica is this node.

        A keyspace that is sharded by key uses the ring's placement, because connectors split its tables by token
        anyway.
        """
        ranges = (
            view.placements(keyspace)[0].token_ranges()
            or view.ring.placement(keyspace.replication).token_ranges()
        )
        return _unwrapped((part.start, part.end) for part in ranges if part.replicas.primary == self._me)

    def _local_primary(self, view: ClusterView) -> list[TokenSlice]:
        """The token ranges that end at this node's tokens on a ring of only its data centre."""
        members, ring = view.members, view.ring
        here = members[self._me].data_center
        owners = zip(ring.tokens, ring.owners, strict=True)
        local = [(token, owner) for token, owner in owners if members[owner].data_center == here]
        return _unwrapped(
            (local[index - 1][0], token) for index, (token, owner) in enumerate(local) if owner == self._me
        )


def is_estimated(table: Table) -> bool:
    """Whether the table is ``system.size_estimates`` or ``system.table_estimates``."""
    return table.name in (SIZE_ESTIMATES, TABLE_ESTIMATES) and table.keyspace == "system"


def _unwrapped(ranges: Iterable[TokenSlice]) -> list[TokenSlice]:
    """The ranges, with any that wraps around cut in two."""
    found = []
    for start, end in ranges:
        if start < end or end == TOKEN_MIN:
            found.append((start, end))
        else:
            found.append((TOKEN_MIN, end))
            if start != TOKEN_MAX:
                found.append((start, TOKEN_MIN))
    return found


def _put(
    rows: TableRows, table: Table, found: Sequence[Found], now_s: int, kind: str = ""
) -> SlicedWork[None]:
    """Write a table's estimates as rows."""
    for first in range(0, len(found), limits.STEP_UNITS):
        part = found[first : first + limits.STEP_UNITS]
        put_rows(rows, [_row(table, each, kind) for each in part], now_s)
        yield len(part)


def _row(table: Table, found: Found, kind: str) -> Row:
    (start, end), partitions, mean_bytes = found
    return {
        "keyspace_name": table.keyspace.encode(),
        "table_name": table.name.encode(),
        "range_type": kind.encode(),
        "range_start": str(start).encode(),
        "range_end": str(end).encode(),
        "mean_partition_size": BIGINT.encode(mean_bytes),
        "partitions_count": BIGINT.encode(partitions),
    }
