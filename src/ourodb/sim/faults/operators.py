"""Faults that do what operators do, repeatedly and during other faults. None of it may affect the clients."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from ourodb.cql.schema.changes import AddColumns, Change, ColumnSpec, DropColumns
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.server.admin import bodies, ranges
from ourodb.sim.chance import Chance
from ourodb.sim.faults.hand import Hand, Script
from ourodb.sim.ouro import OuroProgram
from ourodb.sim.workloads.stage import KEYSPACE, SPARE

LEADS_MAX: Final = 8
MERGES_MAX: Final = 10
ALTERS_MAX: Final = 6


def lead(hand: Hand) -> Script:
    """Move leaders a few times, and split ranges."""
    splits = hand.chance.child("splits")

    def move(node: Member) -> None:
        if node.view.ranges:
            chosen = hand.chance.choice(list(node.view.ranges.values()))
            asked = bodies.Lead(range=chosen.id, node=hand.chance.choice(chosen.nodes))
            with suppress(InvalidRequest):
                ranges.lead(node, asked, lambda outcome: None)
        if splits.one_in(3):
            _split(node, splits)

    yield from _repeat(hand, LEADS_MAX, move)


def merge(hand: Hand) -> Script:
    """Merge ranges a few times, and split about as many, so that some are left to merge."""

    def change(node: Member) -> None:
        if hand.chance.one_in(2):
            _split(node, hand.chance)
        later = [one.id for one in node.view.ranges.values() if one.start]
        if not hand.chance.one_in(3) and later:
            with suppress(InvalidRequest):
                ranges.merge(node, bodies.Merge(range=hand.chance.choice(later)), lambda outcome: None)

    yield from _repeat(hand, MERGES_MAX, change)


def alter(hand: Hand) -> Script:
    """Add and drop an unused column a few times."""
    yield from _repeat(hand, ALTERS_MAX, lambda node: toggle_spare_column(node, hand.chance))


def toggle_spare_column(node: Member, chance: Chance) -> None:
    """Start adding the column ``SPARE`` to a random table, or dropping it."""
    keyspace = node.view.schema.keyspaces.get(KEYSPACE)
    tables = [] if keyspace is None else [table for table in keyspace.tables.values() if not table.views]
    if not tables:
        return
    table = chance.choice(tables)
    column = ColumnSpec(SPARE, "counter" if table.is_counter else "text")
    change: Change = AddColumns(KEYSPACE, table.name, (column,))
    if SPARE in table.columns:
        change = DropColumns(KEYSPACE, table.name, (SPARE,), node.ports.clock.wall_us())
    node.metadata.submit(change, lambda outcome: None)


def _split(node: Member, chance: Chance) -> None:
    """Start splitting a random range of this node, if it has one."""
    if own := [one.id for one in node.view.ranges.values() if node.peers.me in one.nodes]:
        ranges.split(node, bodies.Split(range=chance.choice(own)), lambda outcome: None)


def _repeat(hand: Hand, times_max: int, ask: Callable[[Member], None]) -> Script:
    """Ask a random node each time."""
    for _ in range(hand.chance.between(1, times_max)):
        programs = [machine.program for machine in hand.world.ready]
        if programs and isinstance(program := hand.chance.choice(programs), OuroProgram):
            ask(program.member)
        yield hand.wait(10, 800)
