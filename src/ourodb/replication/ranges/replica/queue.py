"""The leader's queue for a range's log: the changes that wait, and those in entries that are not yet committed."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from ourodb.base.ports import DiskRoom, NodeId
from ourodb.errors import OuroError, Overloaded
from ourodb.replication.messages import Aborted, NotLeading
from ourodb.replication.ranges.replica.entries import (
    BACKDATED,
    CLEARING,
    CLOSING,
    FORMAT,
    Head,
    encode_changes,
)
from ourodb.replication.ranges.replica.locks import Holder, Locks, Purpose
from ourodb.storage.records.mutation import Mutation, encoded_bytes, latest_of
from ourodb.storage.records.shift import with_commit_time

ENTRY_BYTES: Final = 256 * 1024
"""An entry takes no further change once its changes have reached this size."""

CONTENDED: Final = "Too many change the same rows at the same time; nothing was written"
GAVE_WAY: Final = "another transaction holds the rows"
"""Other nodes recognize these two refusals by their texts."""

OnCommitted = Callable[[Exception | None], None]


def _ignore_outcome(error: Exception | None) -> None:
    """The callback of a change whose outcome has been reported."""


class Change:
    """A request to commit mutations in one range.

    Attributes:
        mutations: the writes to partitions of this range; all commit, or none.
        done: called with None once it has committed, and with NotLeading or Aborted when it certainly won't.
        keeps_times: it was committed elsewhere and keeps its timestamps: newer changes win, even those earlier in the
            log.
        holder: the command that it belongs to; None: it commits whatever the rows contain.
        clears: its mutations are clearings (``clearing``).
        closes: its entry should have the format ``CLOSING``.
        space: the least free disk space that it needs; None: its mutations tell (``space_needed``).
        least_us: its earliest commit timestamp.
        at_us: its commit timestamp; set by the leader.
        waited_for: the partition that it had to wait for, if any, behind a transaction or an entry in flight.
        until_ms: the leader refuses it if its turn comes later; 0: it may wait forever.
        make: returns ``mutations`` in its turn, when no other change of the holder's partitions is in flight. For None
            there are none, and ``done`` isn't called. An ``OuroError`` that it raises is passed to ``done``.
        is_bundle: its mutations are unrelated writes. Each gets a timestamp of its own. They wait together for a
            partition that is held, so that the client's later writes don't overtake them.
    """

    __slots__ = (
        "at_us",
        "clears",
        "closes",
        "done",
        "holder",
        "is_bundle",
        "keeps_times",
        "least_us",
        "make",
        "mutations",
        "space",
        "until_ms",
        "waited_for",
    )

    def __init__(
        self,
        mutations: Sequence[Mutation],
        done: OnCommitted,
        keeps_times: bool = False,
        holder: Holder | None = None,
        least_us: int = 0,
        make: Callable[[], Sequence[Mutation] | None] | None = None,
    ) -> None:
        self.mutations = mutations
        self.done = done
        self.keeps_times = keeps_times
        self.holder = holder
        self.least_us = least_us
        self.make = make
        self.is_bundle = False
        self.clears = False
        self.closes = False
        self.space: DiskRoom | None = None
        self.at_us = 0
        self.until_ms = 0
        self.waited_for = b""

    def tell(self, error: Exception | None) -> None:
        """Call ``done`` and drop it: it usually refers to this change, and the cycle would keep both alive."""
        done, self.done, self.make = self.done, _ignore_outcome, None
        done(error)

    @property
    def is_of_range(self) -> bool:
        """Whether the change only advances the range's time to a moment, or clears spans of it."""
        return self.clears or (bool(self.least_us) and not self.mutations and self.holder is None)

    @property
    def positions(self) -> frozenset[bytes]:
        """The positions of its partitions."""
        if self.holder is not None and (self.make is not None or not self.mutations):
            return self.holder.positions
        found = frozenset([mutation.position for mutation in self.mutations])
        return found if self.holder is None else found | self.holder.positions


class _Proposal:
    """An entry in flight: the changes that it consists of, the mutations in it, and their partitions."""

    __slots__ = ("changes", "made", "positions", "size", "term")

    def __init__(self, term: int, changes: list[Change], made: list[Mutation]) -> None:
        self.term = term
        self.changes = changes
        self.made = made
        self.size = 0
        """The bytes of the mutations, once ``Changes.size`` has counted them."""
        # The deletion of old records belongs to no transaction, and changes nothing that one could read.
        self.positions = {
            mutation.position
            for change in changes
            if change.holder is None
            or change.holder.transaction
            or change.holder.purpose is not Purpose.SETTLE
            for mutation in change.mutations
        }


class Changes:
    """The queue of one range; true while changes wait.

    Attributes:
        locks: the partitions that transactions hold.
    """

    def __init__(self, locks: Locks) -> None:
        self.locks = locks
        self._waiting: deque[Change] = deque()
        self._proposed: dict[int, _Proposal] = {}
        """The entries in flight, by index."""

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def size(self) -> int:
        """The bytes of the changes that wait or are in flight."""
        size = sum([encoded_bytes(mutation) for change in self._waiting for mutation in change.mutations])
        for proposal in self._proposed.values():
            proposal.size = proposal.size or sum([encoded_bytes(mutation) for mutation in proposal.made])
            size += proposal.size
        return size

    def add(self, change: Change) -> None:
        """Append a change to the queue. A parallel transaction goes before the younger ones."""
        if change.holder is not None and change.holder.age is not None:
            for at, other in enumerate(self._waiting):
                if other.holder is not None and _is_older(change.holder, other.holder):
                    self._waiting.insert(at, change)
                    return
        self._waiting.append(change)

    def put_back(self, changes: Sequence[Change]) -> None:
        """Return chosen changes to the queue, since they can't be proposed yet."""
        self._waiting.extendleft(reversed(changes))

    def choose(self) -> list[Change]:
        """Take the changes for the next entry. Those that have to wait stay in their order."""
        chosen: list[Change] = []
        held: list[Change] = []
        blocked: set[bytes] = set()
        busy: set[bytes] = set()
        for proposal in self._proposed.values():
            busy.update(proposal.positions)
        size, now_ms = 0, self.locks.now_ms()
        while self._waiting and size < ENTRY_BYTES:
            change = self._waiting.popleft()
            # Nearly all changes are plain writes, and there may be thousands.
            if change.holder is not None or blocked or self.locks:
                if self._refuses(change, now_ms):
                    continue
                positions = change.positions
                if self._must_wait(change, positions, blocked, busy):
                    held.append(change)
                    blocked.update(positions)
                    continue
                if not self._take_turn(change):
                    continue
                busy.update(positions)
            chosen.append(change)
            for mutation in change.mutations:
                busy.add(mutation.position)
                size += encoded_bytes(mutation)
        self.put_back(held)
        if held and self.locks.tentative:
            self._prevent_deadlocks(held)
        return chosen

    def _prevent_deadlocks(self, held: list[Change]) -> None:
        """See that only younger parallel transactions, and changes without locks, go on waiting for a tentative lock.

        A change also waits for all that the changes before it wait for, if they share a partition.
        """
        awaited: dict[bytes, dict[bytes, Holder]] = {}
        for transaction, lock in self.locks.tentative.items():
            for position in lock.positions:
                awaited[position] = {transaction: lock}
        for change in held:
            holder, positions = change.holder, change.positions
            if (
                holder is not None
                and holder.purpose is not Purpose.TAKE
                and holder.purpose is not Purpose.EVALUATE
            ):
                continue
            locks: dict[bytes, Holder] = {}
            for position in positions:
                if position in awaited:
                    locks.update(awaited[position])
            if not locks:
                continue
            if holder is not None and holder.has_earlier_locks:
                self._waiting.remove(change)
                change.tell(Aborted(GAVE_WAY))
                continue
            for position in positions:
                awaited[position] = locks
            for transaction in sorted(locks):
                lock = locks[transaction]
                if holder is not None and lock.wound is not None and _is_older(holder, lock):
                    wound, lock.wound = lock.wound, None
                    wound()

    def _refuses(self, change: Change, now_ms: int) -> bool:
        """Refuse a change that has waited too long, or whose transaction has lost its locks."""
        if change.until_ms and change.until_ms < now_ms:
            change.tell(Overloaded(CONTENDED))
        elif change.holder is not None and self.locks.has_lost(change.holder):
            change.tell(Aborted("the transaction was too slow, or another node leads now"))
        else:
            return False
        return True

    def _must_wait(
        self, change: Change, positions: frozenset[bytes], blocked: set[bytes], busy: set[bytes]
    ) -> bool:
        """Whether a change's turn is still to come.

        Args:
            blocked: the partitions of the changes before it that wait.
            busy: the partitions of the changes that are chosen or in flight.
        """
        holder, locks = change.holder, self.locks
        if holder is None or holder.purpose is Purpose.TAKE or holder.purpose is Purpose.EVALUATE:
            if blocked and not blocked.isdisjoint(positions):
                return True
            if holder is not None and holder.is_blind:
                # It needs no rows, so only its entry waits for those in flight, which may be resolving the intents.
                first = locks.first_locked(positions & busy, holder.transaction)
                return self._waits_for(
                    change, first or locks.first_held(positions - busy, holder.transaction)
                )
            first = locks.first_held(positions, b"" if holder is None else holder.transaction)
            if not first and holder is not None and not busy.isdisjoint(positions):
                first = min(busy & positions)
            return self._waits_for(change, first)
        # The others have had their turn: those before them wait for this transaction, or for what others hold.
        if holder.purpose is Purpose.GIVE_UP:
            return not busy.isdisjoint(positions)
        if holder.is_blind and locks.first_held(positions, holder.transaction):
            return True
        locks.keep(holder.transaction)
        return change.make is not None and not busy.isdisjoint(positions)

    def _waits_for(self, change: Change, position: bytes) -> bool:
        """Whether there is a partition to wait for. The first one is noted."""
        if position and not change.waited_for:
            change.waited_for = position
            self.locks.on_wait(position)
        return bool(position)

    def _take_turn(self, change: Change) -> bool:
        """Return whether a change is to be proposed, now that its turn has come. One that needs no entry ends here."""
        holder, make = change.holder, change.make
        if make is not None:
            try:
                made = make()
            except OuroError as error:
                change.tell(error)
                return False
            change.mutations = made or ()
            return made is not None
        if holder is None or holder.purpose is Purpose.WRITE or holder.purpose is Purpose.SETTLE:
            return True
        if holder.purpose is Purpose.TAKE:
            self.locks.take(holder)
        elif holder.purpose is Purpose.GIVE_UP:
            self.locks.give_up(holder.transaction)
        change.tell(None)
        return False

    def propose(
        self, index: int, term: int, changes: list[Change], made: list[Mutation], leader: NodeId
    ) -> None:
        """Record that these changes are in the log.

        Args:
            made: as ``entry_of`` returns it.
        """
        # What this replica proposed there in an earlier term was cut off the log, and is nowhere else.
        self.end(index, 0, leader)
        self._proposed[index] = _Proposal(term, changes, made)

    def made(self, index: int, term: int) -> list[Mutation] | None:
        """Return what an entry changes, if this replica proposed it."""
        proposal = self._proposed.get(index)
        return proposal.made if proposal is not None and proposal.term == term else None

    def end(self, index: int, term: int, leader: NodeId) -> None:
        """Report the outcome of this replica's proposal at an index, where an entry of this term was applied."""
        proposal = self._proposed.pop(index, None)
        if proposal is not None:
            for change in proposal.changes:
                if change.holder is not None:
                    self.locks.drop(change.holder.transaction)
                change.tell(None if term == proposal.term else NotLeading(leader))

    def refuse(self, leader: NodeId, concerns: Callable[[Change], bool]) -> None:
        """Refuse the waiting changes that ``concerns`` selects."""
        waiting, self._waiting = self._waiting, deque()
        for change in waiting:
            if concerns(change):
                change.tell(NotLeading(leader))
            else:
                self._waiting.append(change)

    def forget_proposed(self) -> None:
        """Drop the proposed changes without an answer, since another leader may still commit them."""
        self._proposed.clear()


def _is_older(one: Holder, other: Holder) -> bool:
    """Whether both are parallel transactions, and the first is the older."""
    return one.age is not None and other.age is not None and one.age < other.age


def entry_of(changes: list[Change], head: Head) -> tuple[bytes, int, list[Mutation]]:
    """Encode changes as an entry, each with a timestamp of its own.

    Args:
        head: the entry's header; its stamp is the earliest timestamp for the first change.
    Returns:
        the entry, the time after its last change, and its content as decoding would give it.
    """
    stamp, format_ = head.stamp, FORMAT
    made: list[Mutation] = []
    for change in changes:
        stamp = change.at_us = max(stamp, change.least_us)
        if change.clears:
            format_ = CLEARING
        elif change.closes and format_ == FORMAT:
            format_ = CLOSING
        for mutation in change.mutations:
            if change.keeps_times:
                # What comes later must be newer.
                stamp = max(stamp, latest_of(mutation))
                if change.holder is None:
                    format_ = BACKDATED
            else:
                mutation = with_commit_time(mutation, stamp)
            # When it was made isn't in the log.
            mutation.stamped_at = -1
            made.append(mutation)
            if change.is_bundle:
                stamp += 1
        stamp += 1
    encoded = [mutation.encode() for mutation in made]
    return encode_changes(Head(head.floor, stamp, head.epoch), encoded, format_), stamp, made
