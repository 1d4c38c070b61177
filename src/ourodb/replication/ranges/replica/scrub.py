"""Scrubbing: the replicas of a range compare all their rows about once a day, and a wrong replica fetches them again.

The log keeps replicas equal, unless a disk corrupts data or the code has a bug. So the leader walks its range's tables
slice by slice, and asks the followers for digests as of the last index of the log. It names that index before it
proposes a later one, so every replica can answer as of exactly that index. One that can't, because it lags, has just
started, or has another schema, doesn't count. Scrubbing writes no entry, and wakes no resting range.

A difference that shows at two indexes is logged as an error. If a majority of the voters agrees, the other replicas
leave the group and fetch their rows again; a leader among them hands over first. A replica does that at most once a day
for a range: if it doesn't help, the fault isn't in its rows. Without a majority it is unknown which rows are right, and
nothing is changed.

Source: the deep scrub of Ceph; the consistency checks of CockroachDB and TiKV.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

import msgspec
import structlog

from ourodb.base import limits
from ourodb.base.ports import BULK, MICROS, URGENT, Link, NodeId
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.state import UNEQUAL
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.raft.leadership import majority
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import OuroError
from ourodb.replication.bulk_context import BulkContext
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.replica.handover import hand_over
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.scrub_slices import (
    Place,
    Slice,
    cutting,
    cutting_plain,
    digesting,
    run,
)
from ourodb.replication.replica.replica import Acknowledgement, Handler
from ourodb.replication.single_request import ask

log = structlog.get_logger()


class CantCompare(OuroError):
    """The replica can't read its rows as of the requested index."""


class Compare(msgspec.Struct, array_like=True, frozen=True, tag=1):
    """A request for the digest of a slice.

    Attributes:
        range: the range's id.
        index, term: identify the last entry that the rows are to reflect.
        incarnation: the table's incarnation.
        now_s: the time at which TTLs are judged.
    """

    range: int
    index: int
    term: int
    incarnation: int
    slice: Slice
    now_s: int


class Wrong(msgspec.Struct, array_like=True, frozen=True, tag=2):
    """Tells a replica that its rows differ from a majority's.

    Attributes:
        equal: the nodes of that majority.
    """

    range: int
    equal: tuple[NodeId, ...]


encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Compare | Wrong).decode


@dataclass(slots=True)
class Comparison:
    """The comparison of one slice.

    Attributes:
        next: where the table's next slice begins; None: this is the last.
        tries: the number of tries so far.
        differing: the replicas that differed in the last try.
    """

    range: int
    incarnation: int
    slice: Slice
    next: Place | None
    tries: int = 0
    differing: frozenset[NodeId] = frozenset()


@dataclass(frozen=True, slots=True)
class Unequal:
    """Replicas of a range that were found to differ.

    Attributes:
        nodes: the nodes that differ from the majority; without a majority, all that differ.
        is_decided: a majority agrees.
    """

    nodes: tuple[NodeId, ...]
    is_decided: bool
    found_ms: int


def gap_ms(compared: int, last_round: int) -> int:
    """The pause after this many slices. A round that proves longer than the last one, as the first does, speeds up."""
    expected = last_round if compared <= last_round else limits.SCRUB_GUESS_FACTOR * compared
    return max(limits.SCRUB_ROUND_MS // max(expected, 1), limits.SCRUB_GAP_MS_MIN)


class Scrub:
    """Scrubs the ranges that one node leads, and answers the scrubs of other leaders.

    Attributes:
        gap_ms_max: the longest pause between two slices.
        slices: the number of slices compared so far.
        differences: slices found to differ so far.
        unequal: the recent findings, by range.
    """

    def __init__(
        self, bulk: BulkContext, replicas: Mapping[int, RangeReplica], view: Callable[[], ClusterView]
    ) -> None:
        """
        Args:
            replicas: the replicas here, by range id.
        """
        self.gap_ms_max = limits.SCRUB_GAP_MS_MAX
        self.slices = 0
        self.differences = 0
        self.unequal: dict[int, Unequal] = {}
        self._replicas = replicas
        self._view = view
        self._bulk = bulk
        self._rows = bulk.rows
        self._peers = bulk.peers
        self._ports = bulk.ports
        self._due_ms: int | None = None
        self._round = self._last_round = 0
        """Slices compared in this pass over all ranges, and in the last one."""
        self._range: int | None = None
        """The range being scrubbed; None: this node hasn't begun yet."""
        self._tables: list[int] = []
        """Incarnations of its remaining tables; the first is being scrubbed."""
        self._place = Place(b"")
        self._comparison: Comparison | None = None
        self._is_busy = False
        self._fetched: dict[int, int] = {}
        """When a replica here last fetched its rows because they were wrong (ms), by range."""
        self._mending: dict[int, None] = {}
        """Ranges whose replicas here are about to fetch their rows again."""

    def handlers(self) -> dict[int, Handler]:
        """The message handlers, by verb."""
        return {Verb.SCRUB: self._on_message}

    def talk(self, gossip: Gossip) -> None:
        """Gossip the recent findings as ``node:ranges``, with node 0 where no majority agreed."""
        found = Counter(
            node for one in self.unequal.values() for node in (one.nodes if one.is_decided else (NodeId(0),))
        )
        text = " ".join(f"{node}:{count}" for node, count in sorted(found.items())[: limits.SCRUB_TOLD_MAX])
        if text or gossip.states[self._peers.me].text(UNEQUAL):
            gossip.update(**{UNEQUAL: text})

    def tick(self) -> None:
        """Compare the next slice if it is due; called about once a second."""
        now_ms = self._peers.now_ms()
        for number in [
            id for id, one in self.unequal.items() if now_ms - one.found_ms > limits.SCRUB_TOLD_MS
        ]:
            del self.unequal[number]
        if self._due_ms is None:
            self._due_ms = now_ms + self.gap_ms_max
        if self._is_busy or now_ms < self._due_ms:
            return
        if self._comparison is not None:
            self._ask(self._comparison)
        elif self._choose():
            self._cut()
        self._due_ms = now_ms + min(gap_ms(self._round, self._last_round), self.gap_ms_max)

    # Choosing the next slice

    def _choose(self) -> bool:
        """Go to the next range once all tables of this one are done; return whether there is a table to scrub."""
        replica = self._replicas.get(self._range or 0)
        if replica is not None and replica.leads and self._tables:
            return True
        led = sorted(
            number for number, replica in self._replicas.items() if replica.leads and len(replica.voters) > 1
        )
        if not led:
            return False
        if self._range is None:
            # Start anywhere, or a node that restarts often would never reach its last ranges.
            self._range = led[self._ports.random.below(len(led))]
        else:
            later = [number for number in led if number > self._range]
            if not later:
                self._round, self._last_round = 0, self._round
            self._range = (later or led)[0]
        range_ = self._replicas[self._range].range
        tables = self._view().schema.keyspaces[range_.keyspace].tables.values()
        self._tables = sorted(table.incarnation for table in tables)
        self._place = Place(range_.start)
        return bool(self._tables)

    def _cut(self) -> None:
        assert self._range is not None
        number, incarnation = self._range, self._tables[0]
        range_ = self._replicas[number].range
        if not range_.has(self._place.start):
            # The range was split meanwhile.
            self._next_table()
            return

        def cut(found: tuple[Slice, Place | None] | OuroError) -> None:
            self._is_busy = False
            if isinstance(found, OuroError):
                self._on_read_error(number, found)
                self._next_table()
                return
            self._comparison = Comparison(number, incarnation, *found)
            self._ask(self._comparison)

        try:
            rows = self._rows.known(incarnation).frozen(self._rows.store.frozen())
        except OuroError:
            # The table was dropped or truncated.
            self._next_table()
            return
        self._is_busy = True
        is_plain = range_.keyspace == POSTGRES_KEYSPACE
        run(self._bulk.pace, (cutting_plain if is_plain else cutting)(rows, self._place, range_.end), cut)

    def _next_table(self) -> None:
        del self._tables[:1]
        assert self._range is not None
        replica = self._replicas.get(self._range)
        self._place = Place(b"" if replica is None else replica.range.start)

    def _on_read_error(self, number: int, error: OuroError) -> None:
        log.error("rows of a range can't be read", range=number, reason=str(error))

    # The leader's side

    def _ask(self, comparison: Comparison) -> None:
        """Ask all voters, this one included, for their digests as of the last entry of the log."""
        peers, number = self._peers, comparison.range
        replica = self._replicas.get(number)
        if replica is None or not replica.leads or not _covers(replica.range, comparison.slice):
            # Another node leads it, or it was split.
            self._comparison = None
            return
        now_s = self._ports.clock.wall_us() // MICROS + limits.SCRUB_AHEAD_S
        # No follower can have applied an entry after this one yet.
        last = replica.applied + replica.group.entries_after(replica.applied)
        asked = Compare(number, last, replica.term, comparison.incarnation, comparison.slice, now_s)
        comparison.tries += 1
        self._is_busy = True
        voters, answers = replica.voters, dict[NodeId, bytes | None]()

        def on_answer(node: NodeId, answer: object = None) -> None:
            if node in voters and node not in answers:
                answers[node] = answer if isinstance(answer, bytes) else None
                if len(answers) == len(voters):
                    self._judge(comparison, answers)

        kind, body = RequestClass.STREAM, encode(asked)
        for node in [node for node in voters if node != peers.me]:
            # By a slower lane the question would come after later entries.
            if not peers.up.get(node) or not ask(
                peers, kind, node, Verb.SCRUB, body, partial(on_answer, node), URGENT
            ):
                on_answer(node)
        # Without a majority this replica never applies the entry.
        self._ports.scheduler.after(peers.timeout_ms(kind), partial(on_answer, peers.me))
        self._digest(asked, peers.epoch, partial(on_answer, peers.me))

    def _judge(self, comparison: Comparison, answers: Mapping[NodeId, bytes | None]) -> None:
        """Compare the digests, once every voter has answered or failed (None)."""
        self._is_busy = False
        known = {node: digest for node, digest in answers.items() if digest is not None}
        replica = self._replicas.get(comparison.range)
        most, count = Counter(known.values()).most_common(1)[0] if known else (b"", 0)
        if replica is None:
            self._comparison = None
        elif count < len(known):
            has_majority = count >= majority(replica.voters)
            differing = frozenset(node for node in known if not has_majority or known[node] != most)
            if differing & comparison.differing:
                equal = tuple(sorted(known.keys() - differing))
                self.slices += 1
                self._on_difference(comparison, tuple(sorted(differing & comparison.differing)), equal)
                self._next_slice(comparison)
            elif comparison.tries > 2 * limits.SCRUB_TRIES:
                self._next_slice(comparison)
            comparison.differing = differing
        elif len(known) == len(answers) or comparison.tries >= limits.SCRUB_TRIES:
            self.slices += len(known) > 1
            self._next_slice(comparison)

    def _next_slice(self, comparison: Comparison) -> None:
        """Advance to the next slice."""
        self._round += 1
        self._comparison = None
        if comparison.next is None:
            self._next_table()
        else:
            self._place = comparison.next

    def _on_difference(
        self, comparison: Comparison, differing: tuple[NodeId, ...], equal: tuple[NodeId, ...]
    ) -> None:
        number = comparison.range
        self.differences += 1
        before = self.unequal.get(number)
        nodes = differing if before is None else tuple(sorted({*before.nodes, *differing}))
        self.unequal[number] = Unequal(nodes, bool(equal), self._peers.now_ms())
        what = "replicas differ from the majority"
        if not equal:
            what = "replicas differ, and no majority agrees"
        keyspace = self._replicas[number].range.keyspace
        tables = self._view().schema.keyspaces[keyspace].tables.values()
        table = next((table.name for table in tables if table.incarnation == comparison.incarnation), "")
        log.error(what, range=number, keyspace=keyspace, table=table, nodes=differing, equal=equal)
        if not equal:
            return
        wrong = Wrong(number, equal)
        for node in differing:
            if node == self._peers.me:
                self._mend(wrong)
            else:
                self._peers.send(node, URGENT, Verb.SCRUB, encode(wrong))

    # A follower's side

    def _on_message(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        asked = _decode(body)
        if isinstance(asked, Wrong):
            self._mend(asked)
            return

        self._digest(asked, epoch, Acknowledgement(self._peers, link, Verb.SCRUB, request, BULK))

    def _digest(self, asked: Compare, epoch: int, done: Callable[[bytes | OuroError], None]) -> None:
        """Call ``done`` with the digest of a slice, or with the reason why there is none.

        Args:
            epoch: the leader's metadata epoch; at another one it may know other columns or bounds.
        """
        replica = self._replicas.get(asked.range)
        if replica is None or not replica.can_give:
            done(CantCompare("the node has no running replica of the range"))
            return

        def on_index_reached(is_exact: bool) -> None:
            knows_same = epoch == self._peers.epoch and _covers(replica.range, asked.slice)
            if not is_exact or not replica.can_give or not knows_same:
                done(CantCompare("the replica is at another index or metadata epoch"))
                return
            try:
                rows = self._rows.known(asked.incarnation).frozen(self._rows.store.frozen())
            except OuroError as error:
                done(error)
                return
            run(self._bulk.pace, digesting(rows, asked.slice, asked.now_s), on_digest)

        def on_digest(found: bytes | OuroError) -> None:
            if isinstance(found, OuroError):
                self._on_read_error(asked.range, found)
            done(found)

        if replica.machine.is_midway and asked.index == replica.applied:
            on_index_reached(False)
        else:
            replica.at_index.when(asked.index, asked.term, replica.position, on_index_reached)

    # Repairing a wrong replica

    def _mend(self, wrong: Wrong) -> None:
        """Fetch all rows of a range again, unless that was done lately and didn't help."""
        number, now_ms = wrong.range, self._peers.now_ms()
        replica = self._replicas.get(number)
        if replica is None or not replica.is_whole or number in self._mending:
            return
        fetched_ms = self._fetched.get(number)
        if fetched_ms is not None and now_ms - fetched_ms < limits.SCRUB_TOLD_MS:
            log.error(
                "a replica differs from the majority, though it has fetched its rows again", range=number
            )
            return
        self._fetched[number] = now_ms
        self._mending[number] = None
        log.error("a replica differs from the majority, and fetches its rows again", range=number)
        self._replace(wrong)

    def _replace(self, wrong: Wrong) -> None:
        """Begin the fetch as soon as another replica leads."""
        replica = self._replicas.get(wrong.range)
        if replica is not None and replica.is_whole:
            successor = next((node for node in wrong.equal if self._peers.up.get(node)), None)
            if replica.leads and successor is not None:
                hand_over(replica, successor)
            if replica.leads or not replica.leader:
                self._ports.scheduler.after(limits.REFILL_RETRY_MS, lambda: self._replace(wrong))
                return
            replica.lifecycle.fetch_anew(replica.leader)
        del self._mending[wrong.range]


def _covers(range_: Range, part: Slice) -> bool:
    """Whether a range has all of a slice."""
    is_before_end = range_.end is None or (part.end is not None and part.end <= range_.end)
    return range_.start <= part.start and is_before_end
