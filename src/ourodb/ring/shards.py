"""A leader's part of an increment: it reads its shard of the counter, adds, and writes the shard, all in one step.

``ring.counters`` chooses the leader and replicates what it wrote; ``storage.counter`` says what shards are.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ourodb.cql.plan.modification import CounterDelta
from ourodb.cql.plan.recipes import IncrementRecipe
from ourodb.ports import Clock, Later
from ourodb.replication.replica.writes import log_if_bug
from ourodb.schema.model import Column, Table
from ourodb.storage.counter import increment
from ourodb.storage.families import DATA
from ourodb.storage.keys import TableKeys
from ourodb.storage.mutation import Mutation, MutationBuilder
from ourodb.storage.row import Wait
from ourodb.storage.rows import Rows, TableRows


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
        self._node = node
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
        made = self.added(self._rows.of, deltas, self._node, self._incarnation, clock, now_s, timestamp)
        if isinstance(made, Wait):
            return made
        mutations = [*others, *made]
        wait = self._rows.apply_many(mutations, now_s)
        return mutations if wait is None else wait

    def add_each(self, recipe: IncrementRecipe, amounts: list[Mutation], now_s: int) -> list[Mutation]:
        """Carry out the increments that a recipe has bound, each by itself, up to the first that is wrong or rare.

        Returns:
            The mutation written for each of those. The others have had no effect.
        """
        written: list[Mutation] = []
        wall_us = self._clock.wall_us()
        try:
            rows = self._rows.known(amounts[0].incarnation)
            deleted = rows.maybe_deleted([one.position for one in amounts])
            for one in amounts[: deleted[0]] if deleted else amounts:
                self._rows.check_open_at(one.incarnation, one.position)
                suffix, record = one.writes[0]
                key = rows.use.incarnation + one.position + suffix
                stored = rows.store.get(DATA, key)
                if isinstance(stored, Later):
                    break
                added = recipe.added(record, stored, self._node, self._incarnation, wall_us)
                if added is None:
                    break
                mutation = Mutation(one.incarnation, one.position, [(suffix, added)], now_s)
                if rows.apply(mutation, now_s) is not None:
                    break
                written.append(mutation)
        except Exception as error:
            # Those before have to be answered.
            log_if_bug(error)
        return written

    @staticmethod
    def added(
        rows_of: Callable[[Table], TableRows],
        deltas: Sequence[CounterDelta],
        node: bytes,
        incarnation: int,
        clock: int,
        now_s: int,
        timestamp: int | None = None,
    ) -> list[Mutation] | Wait:
        """Return the mutations that add the deltas to a node's shards, or a ``Wait``.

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
            for column, sum_of_deltas in columns.values():
                stored = shards.get(column.id)
                built.counter(column, increment(stored, node, incarnation, clock, sum_of_deltas))
        made = [builder.build() for builder in builders.values()]
        return [mutation for mutation in made if mutation is not None]
