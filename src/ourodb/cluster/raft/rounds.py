"""Confirms with a majority that a machine still leads, which a linearizable read waits for.

A leader that was paused or cut off may have been replaced without knowing, and would serve stale rows. So it asks after
the read has arrived: each message from then on carries the number of a *round*, and each reply echoes it. A follower
that replies in the leader's term hadn't voted in a later one when the question reached it. Once a majority has replied,
no other leader can have been elected before the read arrived. A reply to an earlier round proves nothing about a later
read.

One round serves all reads that wait for it, and confirms every round before it.

Source: Ongaro's thesis, section 6.4.
"""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from ourodb.base.ports import NodeId


class Rounds:
    """The rounds of one machine. Numbers continue from one leadership to the next, so that none is used twice.

    Attributes:
        asked: the last round begun.
        confirmed: the last round reported to the driver.
    """

    __slots__ = ("_answered", "_counted_from", "asked", "confirmed")

    def __init__(self) -> None:
        self.asked = 0
        self.confirmed = 0
        self._counted_from = 0
        self._answered: dict[NodeId, int] = {}

    @property
    def open(self) -> int | UnsetType:
        """The round that a message has to carry; unset if none is open."""
        return self.asked if self.asked > self.confirmed else UNSET

    def restart(self) -> None:
        """Begin a new leadership: the rounds of the previous one are never confirmed."""
        self.confirmed = self.asked
        self.void()

    def void(self) -> None:
        """Ignore all replies to the rounds begun so far."""
        self._counted_from = self.asked + 1
        self._answered.clear()

    def ask_again(self) -> None:
        """Count replies again, with a new round in place of those that were left open."""
        if self.asked > self.confirmed:
            self.asked += 1

    def answer(self, sender: NodeId, number: int) -> None:
        """Note that the sender has replied to this round, in the leader's term."""
        if self._counted_from <= number <= self.asked and number > self._answered.get(sender, 0):
            self._answered[sender] = number

    def settle(self, me: NodeId, voters: tuple[NodeId, ...]) -> int | None:
        """The last round that a majority of the voters has answered, if the driver doesn't know of it yet."""
        if self.asked == self.confirmed or self.asked < self._counted_from:
            return None
        answers = [self.asked if voter == me else self._answered.get(voter, 0) for voter in voters]
        answers.sort()
        number = answers[(len(answers) - 1) // 2]
        if number <= self.confirmed:
            return None
        self.confirmed = number
        return number
