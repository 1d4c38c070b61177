"""Mistakes that only bundles of several requests can make, which the simulator has to find.

If this fails, its clients send no requests together, and a clean sweep says nothing about a node under load.
"""

from __future__ import annotations

from typing import Any

import pytest
from tests.sim.planted.hunt import BRIEF, hunt

from ourodb.base.ports import NodeId
from ourodb.cql.schema.model import GLOBAL
from ourodb.cql.wire.codes import Consistency
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.replication.ranges.replica.intents import Intents
from ourodb.replication.ranges.transactions import recovery
from ourodb.replication.replica.reads import KeysCommand, ReadCommand
from ourodb.replication.ring.write import WriteOperation
from ourodb.replication.routes import Route
from ourodb.storage.records.mutation import Mutation

THREADS: dict[str, Any] = {"clients": 2, "threads": 5}


def only_the_first_is_sent(patch: pytest.MonkeyPatch) -> None:
    write = Coordinator.write_together

    def first(self: Coordinator, route: Route, mutations: list[Mutation], *others: Any) -> None:
        write(self, route, mutations[:1], *others)

    patch.setattr(Coordinator, "write_together", first)


def test_a_bundle_of_which_only_the_first_mutation_is_sent() -> None:
    hunt(only_the_first_is_sent, "an acknowledged element", "set", **BRIEF, **THREADS)


def only_the_first_is_hinted(patch: pytest.MonkeyPatch) -> None:
    hint = WriteOperation._hint

    def first(self: WriteOperation, node: NodeId) -> None:
        others, self._others = self._others, ()
        hint(self, node)
        self._others = others

    patch.setattr(WriteOperation, "_hint", first)


def test_a_bundle_of_which_only_the_first_mutation_is_hinted() -> None:
    hunt(only_the_first_is_hinted, "all hints are delivered", "set", ("partition",), leisure=12, **THREADS)


def read_from_one_replica(patch: pytest.MonkeyPatch) -> None:
    fetch = Coordinator.fetch

    def at_one(self: Coordinator, command: ReadCommand, route: Route, level: int) -> Any:
        is_bundle = isinstance(command, KeysCommand)
        return fetch(self, command, route, Consistency.ONE if is_bundle else level)

    patch.setattr(Coordinator, "fetch", at_one)


def test_a_bundle_of_quorum_reads_that_one_replica_answers() -> None:
    hunt(read_from_one_replica, "went back in time", "monotonic", ("partition",), leisure=12, **THREADS)


def intents_ignored(patch: pytest.MonkeyPatch) -> None:
    hides_any = Intents.hides_any

    def if_alone(self: Intents, positions: list[bytes]) -> bool:
        return len(positions) == 1 and hides_any(self, positions)

    patch.setattr(Intents, "hides_any", if_alone)


def intents_that_stay(patch: pytest.MonkeyPatch) -> None:
    """Coordinators don't resolve intents, so each stays until its range asks what became of the transaction."""
    patch.setattr(recovery.Recovery, "committed", lambda *_: None)
    patch.setattr(recovery, "LOOK_MS", 20)
    patch.setattr(recovery, "LEFT_MS", 60)


def test_a_bundle_of_reads_whose_leader_ignores_intents() -> None:
    hunt(
        intents_ignored,
        "went back in time",
        "pairs",
        circumstances=intents_that_stay,
        consistency=GLOBAL,
        clients=3,
        threads=8,
        **BRIEF,
    )
