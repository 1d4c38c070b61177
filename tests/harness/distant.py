"""Two nodes on virtual time with a long or narrow link between them, and rows that are put straight into stores."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from tests.harness.virtual_ring import Ring

from ourodb.cluster.gossip import features
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.mutation import Mutation, MutationBuilder

MBIT = 125_000
"""Bytes a second."""

RING, LEADERS = "", " AND consistency = 'global'"


class Distant(Ring):
    """Has ``ks.t (k, c, v)``, on both nodes or only on the first."""

    def __init__(self, kind: str = RING, *, is_on_both: bool = True, tables: int = 1) -> None:
        super().__init__(2, data_centers=2)
        self.world.network.set_link(0, 1, 1)
        self.done(0, f"CREATE KEYSPACE ks WITH {self.replication(1, int(is_on_both))}{kind}")
        for name in ["t", *[f"t{number}" for number in range(1, tables)]]:
            self.done(0, f"CREATE TABLE ks.{name} (k int, c int, v blob, PRIMARY KEY (k, c))")
        assert self.world.run_until(lambda: self.node(1).view.feature_level == features.NEWEST, 30)

    def replication(self, *factors: int) -> str:
        named = [
            f"'{one.data_center}': {factor}"
            for one, factor in zip(self.machines, factors, strict=True)
            if factor
        ]
        return f"replication = {{'class': 'NetworkTopologyStrategy', {', '.join(named)}}}"

    def link(self, round_trip_ms: int, bytes_per_second: int | None = None) -> None:
        """Change the link, and let the nodes measure it."""
        self.world.network.set_link(0, 1, round_trip_ms, bytes_per_second)
        self.run_for(5)

    def mutations(self, keys: Iterable[int], rows: int = 1, size: int = 1) -> list[Mutation]:
        """Partitions of so many rows, with values of that size."""
        node = self.node(0)
        table, now_us = node.view.schema.table("ks", "t"), node.ports.clock.wall_us()
        made = []
        for key in keys:
            builder = MutationBuilder(
                node.rows.register(table).keys,
                self.position("t", key),
                now_us - 60_000_000,
                now_us // 1_000_000,
            )
            for row in range(rows):
                builder.row([row.to_bytes(4, "big")]).cell(table.columns["v"], bytes(size))
            made.append(builder.build())
        return made

    def put(self, indexes: Iterable[int], mutations: list[Mutation]) -> None:
        for index in indexes:
            node, outcomes = self.node(index), []
            node.coordinator.writing.writes.mend(
                mutations, node.ports.clock.wall_us() // 1_000_000, outcomes.append
            )
            self.seconds_until(outcomes.__len__)
            assert outcomes == [None]

    def stored(self, index: int) -> list[tuple[bytes, bytes]]:
        node = self.node(index)
        rows = node.rows.register(node.view.schema.table("ks", "t"))
        return list(node.ports.store.scan(DATA, rows.use.incarnation, rows.keys.end))

    @property
    def now_s(self) -> float:
        return self.world.loop.now_ns / 1e9

    def seconds_until(self, condition: Callable[[], object]) -> float:
        began_s = self.now_s
        assert self.world.run_until(lambda: bool(condition()), 300)
        return self.now_s - began_s
