"""The leader's queue for a range's log: the changes that wait, and those in entries that are not yet committed."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from ourodb.errors import OuroError, Overloaded
from ourodb.ports import NodeId
from ourodb.ranges.replica.entries import Head, encode_changes
from ourodb.ranges.replica.locks import Holder, Intent, Locks
from ourodb.replication.messages import Aborted, NotLeading
from ourodb.storage.mutation import Mutation, encoded_bytes
from ourodb.storage.shift import taking_place
from ourodb.storage.times import latest_of

ENTRY_BYTES: Final = 256 * 1024
"""An entry takes no further change once its changes have reached this size."""

OnCommitted = Callable[[Exception | None], None]


def _heard(error: Exception | None) -> None:
    """The callback of a change whose outcome has been reported."""


class Making(Protocol):
    """A change that the leader evaluates in its turn, when no other change of its partitions is in flight.

    Attributes:
        positions: of the partitions.
    """

    @property
    def positions(self) -> frozenset[bytes]: ...

    def make(self) -> Sequence[Mutation] | None:
        """Return the mutations to commit; None: there are none, and this object finishes the request itself.

        Raises:
            OuroError: is passed to ``Change.done``.
        """
        ...


class Change:
    """A request to commit mutations in one range.

    Attributes:
        mutations: of partitions of this range; all commit, or none.
        done: called with None once it has committed, and with NotLeading or Aborted when it certainly won't.
        keeps_times: it was committed elsewhere and keeps its timestamps: newer changes win, even those earlier in the
            log.
        holder: the transaction that it belongs to, if other changes have to wait for that.
        least_us: its earliest commit timestamp.
        at_us: its commit timestamp; set by the leader.
        grant: the number of the locks that a transaction has taken; set by the leader.
        waited_for: the partition that it had to wait for, if any, because a transaction held it.
        until_ms: the leader refuses it if its turn comes later; 0: it may wait for ever.
        making: computes ``mutations`` when its turn comes.
        is_bundle: its mutations are unrelated writes. Each gets a timestamp of its own. They wait together for a
            partition that is held, so that the client's later writes don't overtake them.
    """

    __slots__ = (
        "at_us",
        "done",
        "grant",
        "holder",
        "is_bundle",
        "keeps_times",
        "least_us",
        "making",
        "mutations",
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
        making: Making | None = None,
    ) -> None:
        self.mutations = mutations
        self.done = done
        self.keeps_times = keeps_times
        self.holder = holder
        self.least_us = least_us
        self.making = making
        self.is_bundle = False
        self.at_us = 0
        self.grant = 0
        self.until_ms = 0
        self.waited_for = b""

    def tell(self, error: Exception | None) -> None:
        """Call ``done`` and drop it: it usually refers to this change, and the cycle would keep both alive."""
        done, self.done, self.making = self.done, _heard, None
        done(error)

    @property
    def is_simple(self) -> bool:
        """Whether it commits whatever the rows contain."""
        return self.holder is None and self.making is None

    @property
    def is_of_range(self) -> bool:
        """Whether it only advances the range's time to a moment."""
        return bool(self.least_us) and not self.mutations and self.holder is None

    @property
    def positions(self) -> frozenset[bytes]:
        """The positions of its partitions."""
        if self.making is not None:
            return self.making.positions
        if self.holder is not None and not self.mutations:
            return self.holder.positions
        found = frozenset([mutation.position for mutation in self.mutations])
        return found if self.holder is None else found | self.holder.positions


class Changes:
    """The queue of one range; true while changes wait.

    Attributes:
        locks: the partitions that transactions hold.
    """

    def __init__(self, locks: Locks) -> None:
        self.locks = locks
        self._waiting: deque[Change] = deque()
        self._proposed: dict[int, tuple[int, Sequence[Change], Sequence[Mutation]]] = {}
        """By index: the term, what the entry there consists of, and the mutations in it."""
        self._touched: dict[bytes, int] = {}
        """Positions that changes under way are about, each with how many of them are."""

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def add(self, change: Change) -> None:
        """Append a change to the queue."""
        self._waiting.append(change)

    def put_back(self, changes: Sequence[Change]) -> None:
        """Return chosen changes to the queue, since they can't be proposed yet."""
        self._waiting.extendleft(reversed(changes))

    def choose(self) -> list[Change]:
        """Take the changes for the next entry. Those that have to wait stay in their order."""
        chosen: list[Change] = []
        held: list[Change] = []
        blocked: set[bytes] = set()
        now: set[bytes] = set()
        size, now_ms = 0, self.locks.now_ms()
        while self._waiting and size < ENTRY_BYTES:
            change = self._waiting.popleft()
            # Nearly all changes are simple, and there may be thousands.
            if blocked or self.locks or not change.is_simple:
                if self._refuses(change, now_ms):
                    continue
                positions = change.positions
                if self._must_wait(change, positions, blocked, now):
                    held.append(change)
                    blocked.update(positions)
                    continue
                if not self._take_turn(change):
                    continue
                now.update(positions)
            chosen.append(change)
            for mutation in change.mutations:
                now.add(mutation.position)
                size += encoded_bytes(mutation)
        self.put_back(held)
        return chosen

    def _refuses(self, change: Change, now_ms: int) -> bool:
        """Refuse a change that has waited too long, or whose transaction has lost its locks."""
        if change.until_ms and change.until_ms < now_ms:
            change.tell(Overloaded("Too many change the same rows at the same time; nothing was written"))
        elif change.holder is not None and self.locks.has_lost(change.holder):
            change.tell(Aborted("the transaction was too slow, or another node leads now"))
        else:
            return False
        return True

    def _must_wait(
        self, change: Change, positions: frozenset[bytes], blocked: set[bytes], now: set[bytes]
    ) -> bool:
        """Whether a change's turn is still to come.

        Args:
            blocked: the partitions of the changes before it that wait.
            now: those of the changes that are chosen.
        """
        holder = change.holder
        if holder is None:
            if not blocked.isdisjoint(positions) or self._waits(change, positions, b""):
                return True
        elif holder.intent is Intent.TAKE:
            is_behind = bool(self._first_busy(positions, now)) or not blocked.isdisjoint(positions)
            return is_behind or self._waits(change, positions, holder.transaction)
        elif holder.intent is Intent.GIVE_UP:
            return bool(self._first_busy(positions, now))
        elif holder.intent is Intent.HOLD:
            return False
        elif holder.intent is Intent.WRITE and self._passes_a_lock(change, holder, positions):
            return True
        else:
            # Those before it wait for this transaction, or for what others hold.
            self.locks.keep(holder.transaction)
        busy = b"" if change.making is None else self._first_busy(positions, now)
        if busy and holder is None and not change.waited_for:
            change.waited_for = busy
            self.locks.on_wait(busy)
        return bool(busy)

    def _first_busy(self, positions: frozenset[bytes], now: set[bytes]) -> bytes:
        """The first of these partitions that a chosen change or an entry in flight is about; empty: none."""
        first = b""
        for position in positions:
            if position in now or position in self._touched:
                first = min(first or position, position)
        return first

    def _take_turn(self, change: Change) -> bool:
        """Return whether a change is to be proposed, now that its turn has come. One that needs no entry ends here."""
        holder, making = change.holder, change.making
        if holder is not None and holder.intent is not Intent.WRITE and holder.intent is not Intent.SETTLE:
            if holder.intent is Intent.TAKE:
                change.grant = self.locks.take(holder)
            elif holder.intent is Intent.GIVE_UP:
                self.locks.give_up(holder.transaction)
            change.tell(None)
            return False
        if making is None:
            return True
        try:
            made = making.make()
        except OuroError as error:
            change.tell(error)
            return False
        if made is None:
            change.making = None
            return False
        change.mutations = made
        return True

    def _passes_a_lock(self, change: Change, holder: Holder, positions: frozenset[bytes]) -> bool:
        """A gateway of release 2 locks only the partitions that a batch reads, and then writes to others, too."""
        return positions is not holder.positions and self._waits(
            change, positions - holder.positions, holder.transaction
        )

    def _waits(self, change: Change, positions: frozenset[bytes], transaction: bytes) -> bool:
        """Whether another transaction holds one of these partitions."""
        if not self.locks or self.locks.let(positions, transaction):
            return False
        if not change.waited_for:
            change.waited_for = self.locks.held_at
            self.locks.on_wait(change.waited_for)
        return True

    def propose(
        self, index: int, term: int, changes: Sequence[Change], made: Sequence[Mutation], leader: NodeId
    ) -> None:
        """Record that these changes are in the log.

        Args:
            made: as ``entry_of`` returns it.
        """
        # What this replica proposed there in an earlier term was cut off the log, and is nowhere else.
        self.end(index, 0, leader)
        self._proposed[index] = term, changes, made
        for change in changes:
            for mutation in change.mutations:
                self._touched[mutation.position] = self._touched.get(mutation.position, 0) + 1

    def made(self, index: int, term: int) -> Sequence[Mutation] | None:
        """Return what an entry changes, if this replica proposed it."""
        proposed_term, _, made = self._proposed.get(index, (0, (), ()))
        return made if proposed_term == term else None

    def end(self, index: int, term: int, leader: NodeId) -> None:
        """Report the outcome of this replica's proposal at an index, where an entry of this term was applied."""
        proposed_term, changes, _ = self._proposed.pop(index, (0, (), ()))
        for change in changes:
            for mutation in change.mutations:
                left = self._touched[mutation.position] - 1
                if left:
                    self._touched[mutation.position] = left
                else:
                    del self._touched[mutation.position]
            if change.holder is not None:
                self.locks.drop(change.holder.transaction)
            change.tell(None if term == proposed_term else NotLeading(leader))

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
        self._touched.clear()


def entry_of(changes: Sequence[Change], head: Head) -> tuple[bytes, int, list[Mutation]]:
    """Encode changes as an entry, each with a timestamp of its own.

    Args:
        head: of the entry; its stamp is the earliest timestamp for the first change.
    Returns:
        the entry, the time after its last change, and its content as decoding would give it.
    """
    stamp = head.stamp
    made: list[Mutation] = []
    for change in changes:
        stamp = change.at_us = max(stamp, change.least_us)
        for mutation in change.mutations:
            if change.keeps_times:
                # What comes later must be newer.
                stamp = max(stamp, latest_of(mutation))
            else:
                mutation = taking_place(mutation, stamp)
            # When it was made isn't in the log.
            mutation.stamped_at = -1
            made.append(mutation)
            if change.is_bundle:
                stamp += 1
        stamp += 1
    encoded = [mutation.encode() for mutation in made]
    return encode_changes(head._replace(stamp=stamp), encoded), stamp, made
