"""Lists PostgreSQL's tables and indexes with their sizes and ranges, at any member, also while no server runs.

The node reads the ranges as a gateway does, and writes nothing. It runs one survey at a time, and only on request. A
caller waits for a bounded time, and then gets what is known.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypeVar

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.node.member import Member
from ourodb.postgres.stored_names import (
    Relation,
    has_objects_in_catalog,
    read_databases,
    read_relations,
    read_types,
)
from ourodb.replication.consistency import quorum
from ourodb.replication.kv.gateway.clock import SeatClock
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.requests import Refused
from ourodb.replication.kv.gateway.sizes import Scales, parts_of, scan_newest
from ourodb.replication.kv.gateway.weighing import Page, Scanner, Size, total
from ourodb.storage.records.pieces import position_of

T = TypeVar("T")

UNFINISHED: Final = "the node is still measuring them"
TAKEN_OVER: Final = "PostgreSQL has just started anew"


@dataclass(slots=True)
class Measured:
    """A relation, the ranges in which its keys belong, and its last known size in each."""

    relation: Relation
    ranges: list[int]
    sizes: dict[int, Size]

    def report(self, in_range: int | None = None) -> dict[str, Any]:
        whole = total(self.sizes.values()) if self.sizes else None
        size = whole if in_range is None else self.sizes.get(in_range)
        names = self.relation._asdict()
        del (
            names["oid"],
            names["is_secondary"],
            names["unused"],
            names["can_spread"],
            names["ordering_statement"],
        )
        first_key = f"0x{names.pop('space').hex()}"
        return names | {"first_key": first_key} | (size._asdict() if size else dict.fromkeys(Size._fields))


class Relations:
    """The tables and indexes that one node has last surveyed.

    Attributes:
        databases: the relations of each database, by its name.
        with_old_objects: the names of the databases whose large objects await their migration.
    """

    def __init__(self, node: Member, *, weighs: bool = True) -> None:
        self.databases: dict[str, list[Measured]] = {}
        self.with_old_objects: list[str] = []
        self._node = node
        self._weighs = weighs
        self._scales = Scales(node.peers.now_ms)
        self._problem: str | None = None
        self._survey_ended: asyncio.Event | None = None
        self._rested_at_ms = 0

    async def refresh(self, seconds_max: float) -> str | None:
        """Begin a survey unless the last ones took long, and wait for it. Return why the list may be outdated."""
        credit_ms = round(1000 * seconds_max * limits.RELATIONS_REST_FACTOR)
        rest_ms = self._rested_at_ms - self._node.peers.now_ms() - credit_ms
        if self._survey_ended is None and rest_ms > 0:
            return (
                self._problem or f"measuring takes long, so the node does it again in {rest_ms // 1000 + 1} s"
            )
        ended = self._survey_ended or self._begin()
        with suppress(TimeoutError):
            await asyncio.wait_for(ended.wait(), seconds_max)
        return self._problem if ended.is_set() else UNFINISHED

    def report(self) -> list[dict[str, Any]]:
        """Return the tables, largest first, each followed by its indexes."""
        found: list[dict[str, Any]] = [
            one.report() | {"ranges": one.ranges} for each in self.databases.values() for one in each
        ]
        together: Counter[tuple[str, ...]] = Counter()
        for one in found:
            together[_table_of(one)] += one["bytes"] or 0
        return sorted(
            found, key=lambda one: (-together[_table_of(one)], _table_of(one), one["name"] != one["table"])
        )

    def by_range(self) -> dict[int, list[dict[str, Any]]]:
        """The parts in each range, the largest first."""
        found: dict[int, list[dict[str, Any]]] = {}
        for each in self.databases.values():
            for one in each:
                for number in one.ranges:
                    found.setdefault(number, []).append(one.report(number))
        return {
            number: sorted(parts, key=lambda one: -(one["bytes"] or 0)) for number, parts in found.items()
        }

    def by_space(self) -> dict[bytes, Relation]:
        return {one.relation.space: one.relation for each in self.databases.values() for one in each}

    async def key_types(self, space: bytes, seconds_max: float) -> list[int]:
        """The types of the primary key of the table with this space; none if it lacks one, or they can't be read."""
        index = self.key_indexes().get(space)
        if index is None or index.space == space:
            return []
        return await self.read(partial(read_types, index=index), seconds_max) or []

    def key_indexes(self) -> dict[bytes, Relation]:
        """Return the index that describes the keys of each space: a table's primary key, or an index itself."""
        known = self.by_space()
        primary = {
            (*one[:2], one.table): one
            for one in known.values()
            if one.kind == "primary key" and not one.is_secondary
        }
        indexes = {
            space: one if one.name != one.table else primary.get(one[:3]) for space, one in known.items()
        }
        return {space: index for space, index in indexes.items() if index}

    async def read(self, reader: Callable[[Scanner], SlicedWork[T]], seconds_max: float) -> T | None:
        """Run a function that scans the store, and return its result; None if it fails or is late."""
        found: T | None = None
        ended = asyncio.Event()

        def reading() -> SlicedWork[None]:
            nonlocal found
            found = yield from reader(partial(self._scan, ranges))
            ended.set()

        ranges = self._ranges(ended.set)
        self._node.slicer.add(reading(), lambda _: ended.set())
        self._node.ports.arm()
        with suppress(TimeoutError):
            await asyncio.wait_for(ended.wait(), seconds_max)
        ranges.is_closed = True
        return found

    def _ranges(self, on_takeover: Callable[[], None]) -> SeatRanges:
        context = self._node.open_transactions
        clock = SeatClock(context.clock.wall_us, context.client.range_store.timestamp_us)
        # Any number that was given may be that of a seat that has ended, which ranges refuse. So take the next.
        seat = self._node.view.seat.number + 1
        return SeatRanges(context.client, context.read_server, seat, clock, lambda _: on_takeover())

    def _begin(self) -> asyncio.Event:
        node = self._node
        self._survey_ended = ended = asyncio.Event()
        self._problem, began_ms = None, node.peers.now_ms()

        def end(problem: object = None) -> None:
            ranges.is_closed, self._survey_ended = True, None
            self._problem = str(problem) if problem else self._problem
            now_ms = node.peers.now_ms()
            # The wait for a range that has failed was no work.
            took_ms = (
                min(now_ms - began_ms, limits.GATEWAY_RETRY_TIMEOUT_MS)
                if self._problem
                else now_ms - began_ms
            )
            self._rested_at_ms = max(self._rested_at_ms, now_ms) + limits.RELATIONS_REST_FACTOR * took_ms
            ended.set()

        def surveying() -> SlicedWork[None]:
            scan = partial(self._scan, ranges)
            yield from self._list(ranges, scan)
            if self._weighs:
                yield from self._weigh(ranges, scan)
            end()

        ranges = self._ranges(partial(end, TAKEN_OVER))
        node.slicer.add(surveying(), end)
        return ended

    def _scan(
        self, ranges: SeatRanges, first: bytes, end: bytes, rows: int, is_backward: bool
    ) -> SlicedWork[Page]:
        """Scan the newest rows, but fail at once where the read would wait in vain."""
        one = ranges.at(position_of(first))
        if sum(bool(self._node.peers.up.get(holder)) for holder in one.nodes) < quorum(len(one.nodes)):
            raise Refused(f"most replicas of range {one.id} are down")
        return (yield from scan_newest(ranges, lambda: True, first, end, rows, is_backward))

    def _list(self, ranges: SeatRanges, scan: Scanner) -> SlicedWork[None]:
        found: dict[str, list[Measured]] = {}
        with_old_objects = []
        for oid, name in (yield from read_databases(scan)).items():
            former = self.databases.get(name, [])
            try:
                relations = yield from read_relations(scan, oid, name)
                has_old_objects = yield from has_objects_in_catalog(scan, oid)
            except Refused as refusal:
                self._problem, relations = str(refusal), [one.relation for one in former]
                has_old_objects = name in self.with_old_objects
            if has_old_objects:
                with_old_objects.append(name)
            sizes, found[name] = {one.relation.space: one.sizes for one in former}, []
            for relation in relations:
                numbers = _numbers_of(ranges, parts_of(ranges, relation.space))
                found[name].append(Measured(relation, numbers, sizes.get(relation.space, {})))
                yield 1
        self.databases, self.with_old_objects = found, sorted(with_old_objects)

    def _weigh(self, ranges: SeatRanges, scan: Scanner) -> SlicedWork[None]:
        for each in self.databases.values():
            for one in each:
                parts = parts_of(ranges, one.relation.space)
                one.ranges = _numbers_of(ranges, parts)
                try:
                    one.sizes = dict(
                        zip(one.ranges, (yield from self._scales.weigh(scan, parts)), strict=True)
                    )
                except Refused as refusal:
                    self._problem = str(refusal)
                yield 1


def _numbers_of(ranges: SeatRanges, parts: list[tuple[bytes, bytes]]) -> list[int]:
    return [ranges.at(position_of(first)).id for first, _ in parts]


def _table_of(one: dict[str, Any]) -> tuple[str, ...]:
    return one["database"], one["schema"], one["table"]
