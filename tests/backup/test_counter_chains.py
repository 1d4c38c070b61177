"""Counters after chains of restores and merges. If this fails, an increment is lost or counts twice.

The model of a counter is the set of its increments: a restore copies the set, and a merge is the union.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterator
from functools import partial, reduce
from itertools import count, permutations
from random import Random

import pytest
from tests.backup.restores import Backup
from tests.backup.test_restoring import Cluster

from ourodb.backup.contents.files import run_of
from ourodb.backup.contents.merging import Chunk, chunks_of
from ourodb.backup.merge.receiver import MergeReceiver, encode_rows
from ourodb.backup.merge.sender import TableWork, batches
from ourodb.base import limits
from ourodb.cql.schema.model import EVENTUAL, GLOBAL, Table
from ourodb.cql.wire.codes import Consistency
from ourodb.node.migrations import local_shards
from ourodb.node.migrations.local_shards import SAME_TABLE, as_stored
from ourodb.storage.records.counter import merge_shards, surviving, total, with_lasting_names
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.mutation import MutationBuilder

RANGE = bytes(20)
NODE = bytes(6) + b"\x40" + bytes(12) + b"\x01"
"""The owners of release 3, with leaders and on the ring."""


def shard(owner: bytes, clock: int, amount: int) -> bytes:
    return owner + struct.pack(">qq", clock, amount)


def restored_by_release_3(value: bytes, incarnation: int) -> bytes:
    shards = [bytearray(value[at : at + 36]) for at in range(0, len(value), 36)]
    for one in shards:
        if one[6] >> 4 != 8:
            salt = struct.pack(">I", incarnation)
            one[:16] = hashlib.blake2b(one[:20], digest_size=16, salt=salt, person=b"restored shard").digest()
            one[6] = 0x80 | one[6] & 15
    return b"".join(sorted(shards))


def number(value: bytes) -> int:
    return int.from_bytes(total(value), "big")


FIRST = shard(RANGE, 10, 1000)
SECOND = shard(RANGE, 20, 20) + restored_by_release_3(FIRST, 7)
THIRD = restored_by_release_3(SECOND, 7)
"""It has one owner twice."""


def test_a_shard_gets_the_name_that_release_3_gave_it() -> None:
    assert (
        with_lasting_names(FIRST, 7)[:20].hex()
        == THIRD[36:56].hex()
        == "30d6a6aaf52489672ac882c60caf994d00000000"
    )


def test_two_shards_of_one_owner_survive_with_a_replica_that_has_lost_one() -> None:
    for order in permutations([THIRD, THIRD[36:], THIRD[:36], shard(NODE, 30, 1)]):
        merged = reduce(merge_shards, order)
        assert (number(merged), number(surviving(merged, 15))) == (1021, 21)


@pytest.mark.parametrize("seed", range(3))
def test_chains_over_what_release_3_left_in_clusters_with_equal_incarnations(seed: int) -> None:
    draw = Random(seed)
    for _ in range(100):
        tables = [(FIRST, {1000}), (SECOND, {1000, 20}), (THIRD, {1000, 20})]
        saved = list(enumerate(tables))
        for _ in range(10):
            (source, (value, model)), into = draw.choice(saved), draw.randrange(len(tables) + 1)
            if into == len(tables):
                tables.append((with_lasting_names(value, 7), model))
            else:
                stored, had = tables[into]
                arrived = as_stored(value, SAME_TABLE if source == into else 7, stored, 7)
                tables[into] = merge_shards(stored, arrived), had | model
            assert number(tables[into][0]) == sum(tables[into][1])
            saved.append((into, tables[into]))


@pytest.mark.parametrize("owner", [RANGE, NODE])
def test_an_earlier_state_that_comes_back_changes_nothing(owner: bytes) -> None:
    stored, copy = shard(owner, 20, 490), restored_by_release_3(shard(owner, 10, 500), 7)
    assert merge_shards(stored, as_stored(copy, 8, stored, 7)) == stored


class Counting(Cluster):
    """A cluster with the table ``ks.hits``."""

    def __init__(self, nodes: int, consistency: str) -> None:
        super().__init__(nodes, consistency)
        self.done(0, "CREATE TABLE ks.hits (p int, c int, s counter static, n counter, PRIMARY KEY (p, c))")

    def table(self, keyspace: str) -> Table:
        return self.node(0).view.schema.table(keyspace, "hits")

    def save(self, keyspace: str) -> Backup:
        self.run_for(0.3)
        name = str(len(self.backups))
        self.backups[name] = Backup(self.node(0), keyspace, name)
        return self.backups[name]

    def send(self, body: bytes) -> None:
        restoring = MergeReceiver(self.node(0))
        assert "mutations" in self.outcome(lambda done: restoring.write_rows(body, done))

    def count_as_release_3(self, owner: bytes, rows: int) -> None:
        table, now_us = self.table("ks"), self.node(0).ports.clock.wall_us()
        keys = TableKeys(table)
        builder = MutationBuilder(keys, keys.position([bytes(4)]), now_us, now_us // 10**6)
        builder.static_row().counter(table.columns["s"], shard(owner, now_us, 1))
        for row in range(rows):
            builder.row([struct.pack(">i", row)]).counter(table.columns["n"], shard(owner, now_us, 1))
        self.send(encode_rows(Consistency.QUORUM, [builder.build().encode()]))

    def merge(self, backup: Backup, keyspace: str) -> None:
        table, into = backup.keyspace.tables["hits"], self.table(keyspace).incarnation

        def scans(start: bytes) -> list[Iterator[Chunk]]:
            return [chunks_of(backup._store, run_of(table.incarnation, start, None))]

        counted_in = SAME_TABLE if into == table.incarnation else table.incarnation
        for batch in batches(
            [TableWork(keyspace, table, scans, 0, into, counted_in=counted_in)], Consistency.QUORUM, list
        ):
            self.send(batch.body)

    def counts(self, keyspace: str) -> list[int]:
        (row,) = self.done(0, f"SELECT max(s), sum(n) FROM {keyspace}.hits WHERE p = 0").rows
        return [int.from_bytes(value or b"", "big") for value in row]


KINDS = pytest.mark.parametrize(
    ("consistency", "owner"), [(GLOBAL, RANGE), (EVENTUAL, NODE)], ids=["leaders", "ring"]
)


@pytest.mark.slow
@KINDS
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(1, 8))])
def test_random_chains_on_nodes(consistency: str, owner: bytes, seed: int) -> None:
    ring, draw, amounts = Counting(3, consistency), Random(seed), (1 << bit for bit in count(1))
    ring.count_as_release_3(owner, 1)
    models, saved = {"ks": {1}}, [(ring.save("ks"), {1})]
    for step in range(40):
        name, (backup, model), action = draw.choice(["ks", "b", "c"]), draw.choice(saved), draw.random()
        # The table with the old shard stays for a while.
        if name not in models or (action < 0.15 and (name != "ks" or step > 25)):
            ring.restore(backup.request("hits", name=name))
            models[name] = model
        elif action < 0.55:
            ring.merge(backup, name)
            models[name] = models[name] | model
        else:
            by = next(amounts)
            ring.done(draw.randrange(3), f"UPDATE {name}.hits SET s += {by}, n += {by} WHERE p = 0 AND c = 0")
            models[name] = models[name] | {by}
        saved.append((ring.save(name), models[name]))
        assert ring.counts(name) == [sum(models[name])] * 2, step


@pytest.mark.slow
@KINDS
@pytest.mark.parametrize("rows", [0, limits.RESTORE_MUTATION_RECORDS + 1])
def test_a_partition_of_any_size_comes_back_once(
    consistency: str, owner: bytes, rows: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local_shards, "SlicesCommand", partial(local_shards.SlicesCommand, rows_max=100))
    ring = Counting(1, consistency)
    ring.count_as_release_3(owner, rows)
    ring.restore(ring.save("ks").request("hits", name="copy"))
    ring.merge(ring.save("copy"), "ks")
    assert ring.counts("ks") == [1, rows]
