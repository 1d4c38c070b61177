"""Restores under the simulator's faults, and mistakes planted in them.

If this fails, clients see a restore by halves, or lose writes to it; or the simulator is blind to that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import product

import pytest
from tests.backup.restores import Loader, RestoresWorkload, build
from tests.harness.variants import sampled
from tests.sim.planted.hunt import hunt

from ourodb.backup.load.pieces import Piece
from ourodb.backup.load.receiver import Restorer
from ourodb.base import limits
from ourodb.cluster.metadata import restore_rules
from ourodb.cql.schema.model import EVENTUAL, GLOBAL
from ourodb.sim.ouro import inspect
from ourodb.sim.run import Plan, run
from ourodb.sim.workloads import WORKLOADS
from ourodb.sim.workloads.stage import KEYSPACE
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.merge import merge

pytestmark = pytest.mark.slow

BREAKS = "kill,power,partition,lead,alter"
MOVES = "join,leave,copies,full,restart"


def small_steps(patch: pytest.MonkeyPatch) -> None:
    """A table takes many pieces, and a node that was away gets a snapshot of the metadata log."""
    patch.setattr(limits, "LOAD_BATCH_RECORDS", 3)
    patch.setattr(limits, "LOAD_PIECE_BYTES", 400)
    patch.setattr(limits, "METADATA_ENTRIES_PER_SNAPSHOT", 4)
    patch.setattr(limits, "RESTORE_DOWN_MS", 1_000)


@pytest.mark.parametrize(
    ("faults", "consistency"),
    sampled(product([BREAKS, MOVES], [EVENTUAL, GLOBAL]), usual=[(BREAKS, EVENTUAL), (MOVES, GLOBAL)]),
)
def test_clients_see_whole_restores(monkeypatch: pytest.MonkeyPatch, faults: str, consistency: str) -> None:
    small_steps(monkeypatch)
    monkeypatch.setattr(Loader, "has_files", True)
    monkeypatch.setattr(limits, "LOAD_PIECE_BYTES", 200)
    monkeypatch.setattr(limits, "PIECE_FILE_BYTES", 400)
    monkeypatch.setitem(WORKLOADS, RestoresWorkload.name, RestoresWorkload)
    plan = Plan(
        1,
        RestoresWorkload.name,
        consistency=consistency,
        faults=tuple(faults.split(",")),
        clients=4,
        seconds=9,
        quiet_seconds=1,
        gap_ms_max=1_000,
        range_entries_max=8,
        success_percent_min=0,
    )
    assert run(plan, build, inspect).problems == []


def a_restore_under_live_tombstones(patch: pytest.MonkeyPatch) -> None:
    """The rows are merged into the table that exists, whose deletions are newer."""
    take = Restorer.take

    def into_the_live_table(
        self: Restorer, piece: Piece, done: Callable[[object], None], ingest: Callable[[], bool]
    ) -> None:
        store = self._node.rows.store
        live = self._node.view.schema.table(KEYSPACE, "notes").incarnation.to_bytes(4, "big")

        def loaded() -> Iterator[tuple[bytes, bytes]]:
            return store.scan(DATA, *((piece.incarnation + more).to_bytes(4, "big") for more in (0, 1)))

        def taken(outcome: object) -> None:
            for key, record in list(loaded()):
                there = dict(store.scan(DATA, live + key[4:], live + key[4:] + b"\x00"))
                store.apply([(DATA, live + key[4:], merge(*there.values(), record) if there else record)])
            done(outcome)

        take(self, piece, taken, ingest)

    patch.setattr(Restorer, "take", into_the_live_table)
    patch.setattr(restore_rules, "installed", lambda schema, *arguments: schema)


def a_late_piece_that_overwrites(patch: pytest.MonkeyPatch) -> None:
    """Writing a piece twice is harmless only before the end."""
    patch.setattr(Restorer, "_is_wanted", lambda self, piece: True)


@pytest.mark.parametrize(
    ("mistake", "telling"),
    [
        (a_restore_under_live_tombstones, "was restored, and the table has the value 0"),
        (a_late_piece_that_overwrites, "writes after the end of the restore are lost"),
    ],
)
def test_mistakes_are_found(mistake: Callable[[pytest.MonkeyPatch], None], telling: str) -> None:
    hunt(mistake, telling, RestoresWorkload, build=build, circumstances=small_steps)
