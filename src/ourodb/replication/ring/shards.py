"""A leader's part of an increment: it reads its shard of the counter, adds, and writes the shard, all in one step.

``replication.ring.counters`` chooses the leader and replicates what it wrote; ``storage.records.counter`` says what
shards are.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache, partial

from ourodb.base import limits
from ourodb.base.ports import MICROS, Clock, Write
from ourodb.cql.schema.model import Column, Table
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.row import Wait
from ourodb.storage.records.counter import increment, owner_in
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.mutation import CounterDelta, Mutation, MutationBuilder
from ourodb.storage.rows import Rows, TableRows
from ourodb.storage.write.increments import add_amounts


class Shards:
    """The shards that one incarnation of this node adds to."""

    def __init__(self, rows: Rows, clock: Clock, node: bytes, incarnation: int) -> None:
        """
        Args:
            node: 16 bytes, the host id.
            incarnation: grows after each unclean stop, since the shard's last value may be lost.
        """
        self._rows = rows
        self._clock = clock
        self._owner_in: Callable[[int], bytes] = lru_cache(limits.TABLES_MAX)(partial(owner_in, node))
        self._incarnation = incarnation

    def renew(self, incarnation: int) -> None:
        """Add to new shards from now on."""
        self._incarnation = incarnation

    def add(
        self, deltas: Sequence[CounterDelta], others: Sequence[Mutation], timestamp: int, now_s: int
    ) -> list[Mutation] | Wait:
        """Add all deltas and apply the other mutations in one atomic write.

        Returns:
            The mutations written, or a ``Wait`` if nothing could be done yet.
        """
        clock = max(self._clock.wall_us(), timestamp)
        made = self.added(self._rows.of, deltas, clock, now_s, timestamp)
        if isinstance(made, Wait):
            return made
        mutations = [*others, *made]
        wait = self._rows.apply_many(mutations, now_s)
        return mutations if wait is None else wait

    def add_each(self, signs: dict[int, int], amounts: list[Mutation]) -> list[Mutation]:
        """Carry out the increments that a recipe has bound, up to the first that is wrong or has to wait.

        Args:
            signs: by column id, 1 to add the amount or -1 to subtract it.
        Returns:
            Those mutations, now with the new shards in place of the amounts. The others have had no effect.
        Raises:
            OuroError: none has had an effect.
        """
        self._rows.check_open(amounts)
        rows, now_us = self._rows.known(amounts[0].incarnation), self._clock.wall_us()
        keys = [rows.use.incarnation + one.position + one.writes[0][0] for one in amounts]
        above: dict[int, int] = {}
        for at in rows.maybe_deleted([one.position for one in amounts]):
            deleted = rows.deleted_above(amounts[at].position, amounts[at].writes[0][0][1:], now_us // MICROS)
            if isinstance(deleted, Wait):
                del keys[at:]
                break
            above[at] = deleted
        found = rows.store.get_all(DATA, keys, limits.CHUNK_BYTES_MAX)
        records = [one.writes[0][1] for one in amounts]
        owner = self._owner_in(amounts[0].incarnation)
        added, merged = add_amounts(keys, found, records, above, signs, owner, self._incarnation, now_us)
        if merged:
            # A table of counters has no indexes, and nothing that is added will ever be due for the purge.
            writes: list[Write] = [(DATA, key, record) for key, record in merged.items()]
            if rows.use.changes is not None:
                writes.extend(rows.use.changes.of_writes(amounts[: len(added)]))
            rows.store.apply(writes)
        for at, one in enumerate(amounts[: len(added)]):
            one.writes[0] = one.writes[0][0], added[at]
            rows.use.note_written(one)
        return amounts[: len(added)]

    def added(
        self,
        rows_of: Callable[[Table], TableRows],
        deltas: Sequence[CounterDelta],
        clock: int,
        now_s: int,
        timestamp: int | None = None,
    ) -> list[Mutation] | Wait:
        """Return the mutations that add the deltas to this node's shards, or a ``Wait``.

        Args:
            clock: the least clock of the new shards, in microseconds; also the cells' ``timestamp`` by default.
        """
        timestamp = clock if timestamp is None else timestamp
        rows: dict[tuple[bytes, bytes, tuple[bytes, ...] | None], dict[int, tuple[Column, int]]] = {}
        keys: dict[bytes, TableKeys] = {}
        for delta in deltas:
            keys[delta.keys.incarnation] = delta.keys
            row = rows.setdefault((delta.keys.incarnation, delta.position, delta.clustering), {})
            _, sum_so_far = row.get(delta.column.id, (delta.column, 0))
            row[delta.column.id] = (delta.column, sum_so_far + delta.delta)
        builders: dict[tuple[bytes, bytes], MutationBuilder] = {}
        for (table, position, clustering), columns in rows.items():
            table_keys = keys[table]
            clustering_key = None if clustering is None else table_keys.clustering(clustering)
            shards = rows_of(table_keys.table).get_shards(position, clustering_key, now_s)
            if isinstance(shards, Wait):
                return shards
            builder = builders.get((table, position))
            if builder is None:
                builder = builders[table, position] = MutationBuilder(table_keys, position, timestamp, now_s)
            built = builder.static_row() if clustering is None else builder.row(clustering)
            owner = self._owner_in(table_keys.table.incarnation)
            for column, sum_of_deltas in columns.values():
                stored = shards.get(column.id)
                built.counter(column, increment(stored, owner, self._incarnation, clock, sum_of_deltas))
        made = [builder.build() for builder in builders.values()]
        return [mutation for mutation in made if mutation is not None]
