"""When tombstones may go (``tombstone_gc``). If this fails, they go before all replicas have them, and deleted rows
come back; or they stay for ever."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random

import pytest
from tests.storage.tables import GC_GRACE_S, PLAIN, WIDE
from tests.storage.test_purge import END, NOW, ONE, Scene

from ourodb.base import limits
from ourodb.cql.schema.keyspaces import SIMPLE
from ourodb.cql.schema.model import Keyspace, Replication, Schema, Table, frozen_map
from ourodb.storage.engine.families import DATA
from ourodb.storage.purge.expiry import HOUR_S
from ourodb.storage.records.mutation import Mutation, MutationBuilder

DAY_S = 24 * HOUR_S
AGE_S = GC_GRACE_S + limits.HINT_WINDOW_S + limits.PURGE_MARGIN_S
"""Past which a tombstone may go that all replicas have."""


def with_mode(table: Table, mode: str, **options: int) -> Table:
    return replace(table, options=replace(table.options, tombstone_gc=frozen_map({"mode": mode}), **options))


def schema(copies: int) -> Schema:
    keyspace = Keyspace("ks", Replication(SIMPLE, frozen_map({"replication_factor": str(copies)})))
    return Schema(keyspaces=frozen_map({"ks": keyspace}))


def scene_of(table: Table, copies: int = 3) -> Scene:
    scene = Scene(table)
    scene.all_rows.follow_copies(schema(copies))
    return scene


def compare(scene: Scene, since_s: int) -> None:
    scene.all_rows.compared.note(scene.table.incarnation, b"", None, since_s)


def cell(builder: MutationBuilder) -> None:
    builder.row([ONE, ONE]).tombstone(WIDE.columns["v"])


def row(builder: MutationBuilder) -> None:
    builder.row([ONE, ONE]).delete()


def collection(builder: MutationBuilder) -> None:
    builder.row([ONE, ONE]).overwrite(WIDE.columns["m"])


def clustering_range(builder: MutationBuilder) -> None:
    builder.delete_range(*builder.keys.slice([ONE]))


def partition(builder: MutationBuilder) -> None:
    builder.delete_partition()


@pytest.mark.parametrize("delete", [cell, row, collection, clustering_range, partition])
def test_a_tombstone_waits_for_a_comparison_that_began_after_it(
    delete: Callable[[MutationBuilder], None],
) -> None:
    scene = scene_of(with_mode(WIDE, "repair"))
    builder = scene.builder(10)
    delete(builder)
    scene.apply(builder)
    compare(scene, NOW)
    for day in range(1, 30):
        scene.purge(NOW + day * DAY_S)
        assert scene.data()
        assert len(scene.due()) == 1
        assert 0 < scene.due()[0] - day * 24 <= 24, "it isn't looked at again once a day"
    compare(scene, NOW + limits.PURGE_MARGIN_S + 1)
    scene.purge(NOW + 30 * DAY_S)
    assert not scene.data()
    assert not scene.due()


def test_a_tombstone_that_all_have_waits_until_nothing_older_is_under_way() -> None:
    """Finished rounds of Paxos may be sent again for three hours, however short gc grace is, and then wait as hints."""
    for gc_grace_s, age_s in ((0, 6 * HOUR_S), (GC_GRACE_S, GC_GRACE_S + 3 * HOUR_S)):
        scene = scene_of(with_mode(PLAIN, "repair", gc_grace_seconds=gc_grace_s))
        builder = scene.builder(10)
        builder.row([ONE]).tombstone(PLAIN.columns["v"])
        scene.apply(builder)
        compare(scene, NOW + age_s)
        scene.purge(NOW + age_s + HOUR_S - 1)
        assert scene.data()
        scene.purge(NOW + age_s + HOUR_S)
        assert not scene.data()


def test_it_waits_for_as_long_as_hints_are_kept_and_as_the_table_says() -> None:
    scene = scene_of(with_mode(PLAIN, "repair"))
    use = scene.rows.use
    assert use.purged_after_s == AGE_S
    scene.all_rows.hint_window_s = DAY_S
    scene.all_rows.follow_copies(schema(3))
    assert use.purged_after_s == 2 * DAY_S + limits.PURGE_MARGIN_S
    asked = frozen_map({"mode": "repair", "propagation_delay_in_seconds": str(2 * DAY_S)})
    scene.all_rows.register(replace(PLAIN, options=replace(PLAIN.options, tombstone_gc=asked)))
    assert use.purged_after_s == 3 * DAY_S + limits.PURGE_MARGIN_S


def test_what_expired_waits_for_a_comparison_that_began_when_nothing_from_before_was_under_way() -> None:
    scene = scene_of(with_mode(PLAIN, "repair"))
    builder = scene.builder(10)
    builder.row([ONE]).cell(PLAIN.columns["v"], b"long value", 60)
    scene.apply(builder)
    compare(scene, NOW + 60 + AGE_S + limits.PURGE_MARGIN_S)
    scene.purge(NOW + 5 * DAY_S)
    [record] = scene.data().values()
    assert b"long value" not in record
    compare(scene, NOW + 61 + AGE_S + limits.PURGE_MARGIN_S)
    scene.purge(NOW + 6 * DAY_S)
    assert not scene.data()


def test_entries_of_a_partition_that_is_held_back_become_one() -> None:
    """Else each partition would be visited as often a day as there were hours in which something was deleted."""
    scene = scene_of(with_mode(PLAIN, "repair"))
    for hour in range(48):
        now = NOW + hour * HOUR_S
        builder = scene.builder(10 + hour, now)
        builder.row([ONE]).tombstone(PLAIN.columns["v"])
        scene.apply(builder, now)
    assert len(scene.due()) > 40
    for hour in range(49, 49 + 96):
        scene.purge(NOW + hour * HOUR_S)
    assert len(scene.due()) == 1


def test_modes_do_as_their_names_say() -> None:
    stays: dict[str, list[bool]] = {}
    for mode in ("immediate", "timeout", "disabled"):
        scene = scene_of(with_mode(PLAIN, mode))
        builder = scene.builder(10)
        builder.row([ONE]).delete()
        scene.apply(builder)
        stays[mode] = []
        for later_s in (HOUR_S, GC_GRACE_S + HOUR_S, 400 * DAY_S):
            scene.purge(NOW + later_s)
            stays[mode].append(bool(scene.data()))
    assert stays == {
        "immediate": [False, False, False],
        "timeout": [True, False, False],
        "disabled": [True, True, True],
    }


def test_it_follows_the_number_of_copies_and_the_table() -> None:
    scene = scene_of(with_mode(PLAIN, "repair"))
    builder = scene.builder(10)
    builder.row([ONE]).delete()
    scene.apply(builder)
    scene.purge(NOW + 2 * DAY_S)
    assert scene.data(), "nobody has compared anything"
    scene.all_rows.follow_copies(schema(1))
    scene.purge(NOW + 3 * DAY_S)
    assert not scene.data(), "there is nobody to compare with"

    scene.apply(builder)
    scene.all_rows.follow_copies(schema(3))
    compare(scene, NOW + DAY_S)
    scene.all_rows.register(with_mode(PLAIN, "repair", gc_grace_seconds=60))
    scene.purge(NOW + 5 * DAY_S)
    assert scene.data(), "what replicas were told of may be older than gc grace is now"
    scene.all_rows.register(with_mode(PLAIN, "timeout", gc_grace_seconds=60))
    scene.purge(NOW + 6 * DAY_S)
    assert not scene.data()


class Replicas:
    """Three replicas of a partition, with hints that arrive late or never, and a model of what was written last."""

    def __init__(self, seed: int, mode: str) -> None:
        self.random = Random(seed)
        table = with_mode(PLAIN, mode, gc_grace_seconds=HOUR_S)
        self.scenes = [scene_of(table) for _ in range(3)]
        self.now = NOW
        self.timestamp = 0
        self.lives = False
        self.hints: list[tuple[int, int, Mutation]] = []

    def write(self) -> None:
        """At a quorum: one replica may get it as a hint, within an hour, or not at all."""
        self.timestamp += 1
        self.lives = self.random.random() < 0.5
        builder = self.scenes[0].builder(self.timestamp, self.now)
        if self.lives:
            builder.row([ONE]).marker()
        else:
            builder.row([ONE]).delete()
        mutation = builder.build()
        assert mutation is not None
        missed = self.random.randrange(4)
        for number, scene in enumerate(self.scenes):
            if number == missed:
                self.hints.append((self.now, number, mutation))
            else:
                assert scene.rows.apply(mutation, self.now) is None

    def deliver(self) -> None:
        """Some of the hints; what is as old as gc grace is dropped."""
        left = []
        for written_at, number, mutation in self.hints:
            if self.now - written_at >= HOUR_S:
                continue
            if self.random.random() < 0.3:
                assert self.scenes[number].rows.apply(mutation, self.now) is None
            else:
                left.append((written_at, number, mutation))
        self.hints = left

    def compare(self) -> None:
        """All are given what any of them has, with the times at which tombstones arrived there."""
        held = [list(scene.data().items()) for scene in self.scenes]
        for scene in self.scenes:
            for records in held:
                if records:
                    mutation = Mutation(PLAIN.incarnation, scene.position, records, self.now)
                    assert scene.rows.apply(mutation, self.now) is None
            compare(scene, self.now)

    def run(self) -> None:
        steps = [self.write, self.deliver, self.deliver, self.compare]
        for _ in range(60):
            self.now += self.random.choice((1, 60, HOUR_S // 2, 5 * HOUR_S))
            self.random.choice(steps)()
            for scene in self.scenes:
                if self.random.random() < 0.5:
                    scene.purge(self.now)

    def is_right(self) -> bool:
        """Whether all that the replicas have together is what was written last."""
        self.compare()
        return [scene.live(self.now) > 0 for scene in self.scenes] == [self.lives] * 3


@pytest.mark.slow
def test_no_schedule_of_hints_comparisons_and_purges_brings_a_row_back() -> None:
    wrong = {"repair": 0, "timeout": 0}
    for mode in wrong:
        for seed in range(60):
            replicas = Replicas(seed, mode)
            replicas.run()
            wrong[mode] += not replicas.is_right()
    assert wrong["repair"] == 0
    assert wrong["timeout"], "the schedules show nothing"


def test_nothing_stays_once_all_have_it() -> None:
    replicas = Replicas(1, "repair")
    replicas.run()
    while replicas.lives:
        replicas.write()
    replicas.compare()
    replicas.now += limits.PURGE_MARGIN_S + 1
    replicas.compare()
    for scene in replicas.scenes:
        scene.purge(replicas.now + 2 * DAY_S)
        assert list(scene.store.scan(DATA, b"", END)) == []
        assert not scene.due()
