"""Leads the comparison of one range of a table among all its replicas.

The leader first asks all replicas whether they are ready; from then on each stamps what arrives with a time after the
start of the comparison. It then reads its rows part by part. For each part it gathers, and then gives:

1. It sends the part's digest to the others. A replica confirms it, or replies with a summary of its rows.
2. It takes from each summary the rows that it may lack, and merges them in memory.
3. If it has learned anything, it starts another round, since the confirmations were of what it had before.
4. After a round in which it learned nothing, it stores the merged rows and sends each replica those that it lacks.

Finally each replica fsyncs and records that; once all have, each records that all have.

With far replicas the leader compares several parts at a time, since its own rows say where each ends. All requests pass
a window (``replication.window``). It records nothing before all parts have ended.

*All replicas end equal, however many they are.* The merged rows didn't change in the last round. So each replica has
confirmed these very rows, or each row in which it differs is superseded or merged into them, and it is then sent that
row. One round isn't enough, because a digest leaves out the tombstones that some replica may have purged. A replica
with such a tombstone looks like one with nothing, and differs only once the leader has learned the deleted row from
another.

*The rounds end, also under steady writes.* The leader reads its own rows once, keeps one summary of each replica, and
takes each row of a summary at most once. Each round but the last takes one. Later writes belong to the next comparison.
If a replica no longer sends a row of its summary, the part starts over.

*An interrupted comparison spreads no deleted row.* No store gets a row before step 4, when it has met the tombstones of
all replicas. Only deletions of partitions and ranges are sent earlier, so that the rows under them needn't travel.

*A tombstone that waits for repair reaches every replica, however old it is.* The digest covers all that arrived since
the last comparison, because no replica has purged those. Looking for deleted rows alone wouldn't do: a read repair can
copy one to a replica that has already answered. Releases before 0.3.0 compared without this rule; for the
tombstones before that, and in tables that purge without repair, the rounds alone find the deleted rows.

Records are sent as stored. As in read repair, tombstones keep the time of their first arrival
(``storage.read.canonical_form``), so all replicas purge them together.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from msgspec import structs

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.base.time_slices import SlicedWork, waiting
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.schema.tombstone_gc import DISABLED, REPAIR
from ourodb.errors import OuroError, Overloaded, StoreError
from ourodb.replication.bulk_context import BulkContext
from ourodb.replication.range_scan import rest_after
from ourodb.replication.replica.replica import encode_mutations
from ourodb.replication.ring.repair.answers import Answers, NotComparable, Unfit, reading_part
from ourodb.replication.ring.repair.messages import (
    Begin,
    ComparePart,
    Finish,
    Give,
    Question,
    Ready,
    decode_differing,
    decode_ready,
    encode,
)
from ourodb.replication.ring.repair.task_group import TaskGroup
from ourodb.replication.single_request import OnAnswer, ask_bulk
from ourodb.replication.window import Windows
from ourodb.storage.read.canonical_form import digest, dropped_from
from ourodb.storage.read.chunk import Chunk, End, cut, merge_partitions, shortest
from ourodb.storage.read.differences import (
    Names,
    Summary,
    cut_summary,
    deletions_to_give,
    has_all,
    records_of,
    summary_of,
    to_give,
    to_take,
)
from ourodb.storage.records.keys import Slice
from ourodb.storage.records.mutation import Mutation, decode_mutations
from ourodb.storage.rows import TableRows
from ourodb.storage.write.apply import TableUse

PART_TRIES_MAX: Final = 4

DAY_S: Final = 86_400
READ_EVERY_DAYS: Final = 10
"""Unchanged tables are still read on one in this many days."""

_Place = tuple[bytes, tuple[Slice, ...] | None]
"""Where a part begins: its ``start`` and ``slices``."""


class _Outdated(NotComparable):
    """A replica didn't send a row of its summary: it has purged the row, or its part has outgrown one chunk."""


@dataclass(frozen=True, slots=True)
class Unit:
    """The positions of a table that one comparison covers.

    Attributes:
        others: their replicas other than this node.
    """

    incarnation: int
    start: bytes
    end: bytes | None
    others: tuple[NodeId, ...]


@dataclass(slots=True)
class Tally:
    """Counters of comparisons.

    Attributes:
        rows: this node's rows that were compared.
        taken, given: rows that were missing or different on this node, and on others.
        bytes: bytes sent for these rows.
        asked_bytes: bytes sent to find them.
    """

    rows: int = 0
    taken: int = 0
    given: int = 0
    bytes: int = 0
    asked_bytes: int = 0

    @property
    def mended(self) -> int:
        """The rows that were missing or different on some replica."""
        return self.taken + self.given


@dataclass(slots=True)
class _RemotePart:
    """What the leader knows of another replica's rows in a part.

    Attributes:
        confirmed: the ``_LocalPart.version`` whose digest the replica confirmed last.
        summary: of its rows; None as long as it confirms.
        taken: the position and name of each row that the leader has asked it for.
    """

    node: NodeId
    confirmed: int | None = None
    summary: Summary | None = None
    taken: set[tuple[bytes, bytes]] = field(default_factory=set)

    def claim(self, names: Names) -> Names:
        """Return the rows that the leader hasn't taken yet, and note them as taken."""
        new: Names = {}
        for position, rows in names.items():
            for name in rows:
                if (position, name) not in self.taken:
                    self.taken.add((position, name))
                    new.setdefault(position, []).append(name)
        return new


class Comparisons:
    """Leads the comparisons of one node."""

    def __init__(self, bulk: BulkContext, answers: Answers, tally: Tally) -> None:
        self._answers = answers
        self._bulk = bulk
        self._peers = bulk.peers
        self._tally = tally
        self._windows = Windows(bulk.peers.now_ms)
        self._parts = 0
        """The parts that are being compared, of all units."""
        self._summary_bytes = 0
        """The size of the last reply to a digest."""
        self._row_bytes = limits.COMPARED_BYTES_MAX
        """The mean size of the rows that were taken last."""

    def comparing(self, unit: Unit, moved: int, *, reads_all: bool) -> SlicedWork[None]:
        """Compare a unit with its other replicas, or only its beginning if it is large, and have all record that.

        Args:
            moved: the log entry that ended the last move, as of which these are the replicas.
            reads_all: read the rows even if no replica was written to since the last comparison.
        Raises:
            OuroError: it can't be done now.
        """
        incarnation, start, end = unit.incarnation, unit.start, unit.end
        began_s = self._now_s()
        everybody = (*unit.others, self._peers.me)
        known: dict[NodeId, Ready] = {}
        for node in everybody:
            answer = yield from self._asking(node, Begin(moved, incarnation, start, end))
            known[node] = decode_ready(answer)
            ahead_s = known[node].now_s - self._now_s()
            if abs(ahead_s) > limits.COMPARED_SKEW_S:
                raise Unfit(f"the clock of node {node} is {ahead_s:+} s off")
        # This node's clock may have been ahead until a moment ago.
        began_s = min(began_s, self._now_s())
        _check_none_is_from_the_past(known, began_s - self._bulk.rows.known(incarnation).use.purged_after_s)
        is_known = len(known) == 1 or (not reads_all and _are_resting(known, began_s))
        # As in the purge, a comparison in the future counts as none.
        compared_s = min(
            ready.compared_s if ready.compared_s <= ready.now_s else 0 for ready in known.values()
        )
        done_to, damage = (
            (end, None) if is_known else (yield from self._comparing_parts(unit, moved, compared_s))
        )
        for is_everywhere in (False, True):
            for node in everybody:
                life = known[node].life
                yield from self._asking(
                    node, Finish(moved, incarnation, start, done_to, began_s, life, is_everywhere)
                )
        if damage is not None:
            raise damage

    def are_far(self, nodes: Iterable[NodeId]) -> bool:
        """Whether it pays to overlap the waits for these replicas."""
        return any(self._peers.round_trips.of_ms(node) >= limits.FAR_MS for node in nodes)

    def _comparing_parts(
        self, unit: Unit, moved: int, compared_s: int
    ) -> SlicedWork[tuple[bytes | None, Unfit | None]]:
        """Compare parts from the unit's start on; return up to where, and the damage that ended them early.

        Args:
            compared_s: the time as of which all replicas know the unit to be compared.
        """
        group = TaskGroup(self._bulk.writes.slicer)
        place: _Place | None = unit.start, None
        parts = 0
        damage: Unfit | None = None
        while (
            place is not None
            and group.error is None
            and (place[1] is not None or parts < limits.COMPARED_PARTS_MAX)
        ):
            if group.running and self._parts >= limits.COMPARED_PARTS_AT_ONCE_MAX:
                yield from group.one_ending()
                continue
            try:
                ours = yield from self._reading(unit, moved, compared_s, place, None)
                up_to = ours.chunk.end
                if up_to is not None and self.are_far(unit.others):
                    self._parts += 1
                    group.start(self._comparing_whole(unit, moved, compared_s, place, ours))
                else:
                    up_to = yield from self._trying(unit, moved, compared_s, place, ours, None)
            except StoreError as error:
                damage = Unfit(f"node {self._peers.me} can't read its disk: {error}")
                if place[1] is not None or place[0] == unit.start:
                    group.error = damage
                break
            except OuroError as error:
                group.error = error
                break
            parts += 1
            place = _after(unit, place, up_to)
        yield from group.joining()
        return unit.end if place is None else place[0], damage

    def _reading(
        self, unit: Unit, moved: int, compared_s: int, place: _Place, up_to: End | None
    ) -> SlicedWork[_LocalPart]:
        """Read this node's rows of the part that begins at ``place``, at most up to ``up_to``."""
        yield self._bulk.pace.add
        self._answers.check(moved)
        rows, now_s = self._bulk.rows.known(unit.incarnation), self._now_s()
        age_s = _compared_age_s(rows.use, now_s - compared_s)
        part = ComparePart(unit.incarnation, *place, unit.end, up_to, now_s, age_s, b"")
        chunk = yield from reading_part(rows, part)
        self._tally.rows += sum([len(partition.writes) for partition in chunk.partitions])
        return _LocalPart(rows, chunk, part)

    def _comparing_whole(
        self, unit: Unit, moved: int, compared_s: int, place: _Place, ours: _LocalPart
    ) -> SlicedWork[None]:
        """Compare all up to the end of ``ours``, where the next part has begun, even if a replica shortens this one."""
        up_to = ours.chunk.end
        try:
            while True:
                reached = yield from self._trying(unit, moved, compared_s, place, ours, up_to)
                rest = _after(unit, place, reached)
                if rest is None or up_to is None or reached == up_to or rest[0] > up_to[0]:
                    return
                place = rest
                ours = yield from self._reading(unit, moved, compared_s, place, up_to)
        finally:
            self._parts -= 1

    def _trying(
        self, unit: Unit, moved: int, compared_s: int, place: _Place, ours: _LocalPart, up_to: End | None
    ) -> SlicedWork[End | None]:
        """``_comparing_part``, which starts over a few times if a replica's rows change."""
        for _ in range(PART_TRIES_MAX - 1):
            try:
                return (yield from self._comparing_part(unit, ours))
            except _Outdated:
                ours = yield from self._reading(unit, moved, compared_s, place, up_to)
        return (yield from self._comparing_part(unit, ours))

    def _comparing_part(self, unit: Unit, ours: _LocalPart) -> SlicedWork[End | None]:
        """Compare a part, or its beginning; return where that ends, or None at the end of the range."""
        others = [_RemotePart(node) for node in unit.others]
        while (yield from self._gathering(ours, others)):
            pass
        if ours.learned:
            yield from self._writing(ours.records(ours.learned))
        for theirs in others:
            if theirs.summary is None:
                continue
            lacking = to_give(ours.summary(), cut_summary(theirs.summary, ours.chunk.end))
            if lacking:
                yield from self._giving(theirs.node, ours.records(lacking))
                self._tally.given += sum(map(len, lacking.values()))
        return ours.chunk.end

    def _gathering(self, ours: _LocalPart, others: list[_RemotePart]) -> SlicedWork[bool]:
        """Run one round; return whether this node learned anything."""
        before = ours.version
        for theirs in others:
            if theirs.summary is None and theirs.confirmed != ours.version:
                yield from self._meeting(ours, theirs)
            # What stands above the rows comes first, since the rows may then no longer differ.
            for at_once in (False, True):
                yield from self._taking(ours, theirs, at_once=at_once)
        return ours.version != before

    def _meeting(self, ours: _LocalPart, theirs: _RemotePart) -> SlicedWork[None]:
        """Get a replica's confirmation or summary, after it has the deletions above its rows."""
        summary = yield from self._summarizing(ours, theirs.node)
        if summary and (deletions := deletions_to_give(ours.chunk.partitions, ours.summary(), summary)):
            yield from self._giving(theirs.node, deletions)
            self._tally.given += len(deletions)
            summary = yield from self._summarizing(ours, theirs.node)
        if summary is None:
            theirs.confirmed = ours.version
        theirs.summary = summary

    def _summarizing(self, ours: _LocalPart, node: NodeId) -> SlicedWork[Summary | None]:
        """Send a replica the digest; return its summary, or None if it confirms."""
        answer = yield from self._asking(node, ours.part())
        if not answer:
            return None
        differing = decode_differing(answer)
        ours.shorten(differing.up_to)
        return differing.rows

    def _taking(self, ours: _LocalPart, theirs: _RemotePart, *, at_once: bool) -> SlicedWork[None]:
        """Merge the rows of a replica's summary that this node may lack; ``at_once`` as in ``to_take``."""
        if theirs.summary is None:
            return
        yield limits.SLICE_UNITS_MAX
        summary = cut_summary(theirs.summary, ours.chunk.end)
        names = theirs.claim(to_take(ours.summary(), summary, at_once=at_once))
        if names:
            reply = yield from self._asking(theirs.node, Give(ours.part(), names))
            self._tally.taken += sum(map(len, names.values()))
            self._tally.bytes += len(reply)
            ours.learn(decode_mutations(reply), names)

    def _now_s(self) -> int:
        return self._bulk.now_s()

    # Requests and writes

    def _asking(self, node: NodeId, question: Question) -> SlicedWork[bytes]:
        """Send a request and return the reply.

        Raises:
            OuroError: the request failed.
        """
        if node == self._peers.me:
            return (yield from self._answers.answering(question))
        body = encode(question)
        if isinstance(question, Give):
            rows = sum(map(len, question.names.values()))
            answer = yield from self._sending(
                node, Verb.COMPARE, body, lambda: min(rows * self._row_bytes, limits.COMPARED_BYTES_MAX)
            )
            self._row_bytes = len(answer) // max(rows, 1)
            return answer
        if isinstance(question, ComparePart):
            answer = yield from self._sending(node, Verb.COMPARE, body, lambda: self._summary_bytes)
            self._summary_bytes = len(answer)
        else:
            answer = yield from self._sending(node, Verb.COMPARE, body)
        self._tally.asked_bytes += len(body) + len(answer)
        return answer

    def _sending(
        self, node: NodeId, verb: Verb, body: bytes, expected: Callable[[], int] = lambda: 0
    ) -> SlicedWork[bytes]:
        """Send a request once the window has room; ``expected`` then returns the likely size of the reply."""
        window = self._windows.of(node)

        def send(done: OnAnswer) -> None:
            reservation = window.reserve(len(body) + max(expected(), 2 * limits.STREAM_FIRST_BYTES))

            def answered(answer: bytes | Overloaded) -> None:
                if isinstance(answer, bytes):
                    window.delivered(reservation, len(body) + len(answer))
                else:
                    window.lost(reservation)
                done(answer)

            ask_bulk(self._peers, node, verb, body, answered)

        return waiting(lambda done: window.when_room(lambda: send(done)))

    def _giving(self, node: NodeId, mutations: list[Mutation]) -> SlicedWork[None]:
        body = encode_mutations(mutations)
        self._tally.bytes += len(body)
        yield from self._sending(node, Verb.REPAIR, body)

    def _writing(self, mutations: list[Mutation]) -> SlicedWork[None]:
        """Write the rows that this node lacked."""

        def write(done: Callable[[None | Exception], None]) -> None:
            self._bulk.writes.mend(mutations, self._now_s(), done)

        return waiting(write)


def _after(unit: Unit, place: _Place, up_to: End | None) -> _Place | None:
    """Return where the part after one that ends at ``up_to`` begins; None if there is none."""
    return None if up_to is None else rest_after(place[0], unit.end, place[1], up_to)


def _compared_age_s(use: TableUse, uncompared_s: int) -> int:
    """Return the age up to which a table's tombstones count in the digest.

    Args:
        uncompared_s: the time since the last comparison.
    """
    if use.purge_mode not in (REPAIR, DISABLED):
        return use.purged_after_s
    return max(use.purged_after_s, uncompared_s + limits.PURGE_MARGIN_S + 1)


def _check_none_is_from_the_past(known: Mapping[NodeId, Ready], forgotten_s: int) -> None:
    """Check that no replica runs on an old copy of its store, with less on disk than it once confirmed.

    Args:
        forgotten_s: tombstones from before this time may be purged, while the old copy still has their rows.
    Raises:
        Unfit: a replica's copy is that old.
    """
    compared_s = max(ready.compared_s for ready in known.values())
    for node, ready in known.items():
        if ready.given_s < min(compared_s, forgotten_s):
            raise Unfit(
                f"node {node} has an old copy of its store, in which there may be rows that were deleted since. Let it"
                f" take its own place with an empty data folder: --replace {node}"
            )


def _are_resting(known: Mapping[NodeId, Ready], now_s: int) -> bool:
    """Whether no replica has changed since the last comparison. False on some days anyway, to find silent corruption.

    Each replica reports its last change by its own clock, so the test allows for skew.
    """
    compared_s = min(ready.compared_s for ready in known.values())
    is_resting = all(ready.written_s + limits.COMPARED_SKEW_S < compared_s for ready in known.values())
    return is_resting and now_s // DAY_S % READ_EVERY_DAYS != 0


class _LocalPart:
    """This node's records of a part, merged with those received so far.

    Attributes:
        version: grows whenever received records change them.
        learned: the received rows of the partitions that changed.
    """

    def __init__(self, rows: TableRows, chunk: Chunk, part: ComparePart) -> None:
        self.chunk = chunk
        self.version = 0
        self.learned: Names = {}
        self._summary: Summary | None = None
        self._keys = rows.keys
        self._dropped = dropped_from(rows.keys)
        self._part = part

    def part(self) -> ComparePart:
        """Return the request for this part, with the current digest."""
        part, chunk = self._part, self.chunk
        meaning = digest(chunk.partitions, None, part.now_s, part.gc_grace_s, self._dropped)
        return structs.replace(part, up_to=chunk.end, digest=meaning)

    def summary(self) -> Summary:
        if self._summary is None:
            part, partitions = self._part, self.chunk.partitions
            self._summary = summary_of(partitions, self._keys, part.now_s, part.gc_grace_s, self._dropped)
        return self._summary

    def records(self, names: Names) -> list[Mutation]:
        return records_of(self.chunk.partitions, names, self._keys)

    def shorten(self, up_to: End | None) -> None:
        """Cut the part at ``up_to``, because another replica has too many rows to compare all at once."""
        end = shortest([self.chunk, Chunk([], up_to)])
        if end != self.chunk.end:
            self.chunk = Chunk(cut(self.chunk, end), end)
            self._summary = None

    def learn(self, taken: list[Mutation], names: Names) -> None:
        """Merge another replica's records of these rows.

        Raises:
            _Outdated: some are missing.
        """
        if not has_all(taken, names, self._keys):
            raise _Outdated("a replica's rows change faster than they can be compared")
        known = {partition.position: partition for partition in self.chunk.partitions}
        for partition in taken:
            position = partition.position
            before = known.get(position)
            merged = partition if before is None else merge_partitions([before, partition])
            if before is None or merged.writes != before.writes:
                known[position] = merged
                self.learned.setdefault(position, []).extend(names[position])
                self.version += 1
                self._summary = None
        self.chunk.partitions = [known[position] for position in sorted(known)]
