"""Tracks how much of each range's log a replica must have applied to answer a seat's reads: the range's *floor*.

The floor is a position at or after all that the seat was acknowledged there. Only a confirmed leader can give the first
one, and gives it anew after a split or a merge. From then on the seat's own writes raise it.
"""

from __future__ import annotations

from collections.abc import Mapping

from ourodb.cluster.topology.ranges import Range


class Floor:
    """The index and term of an entry.

    Attributes:
        since: the ``Range.since`` for which it counts; -1: for none.
    """

    __slots__ = ("index", "since", "term")

    def __init__(self) -> None:
        self.index = 0
        self.term = 0
        self.since = -1


class Floors:
    """The floors of one seat.

    Attributes:
        generation: counts the calls of ``forget``.
    """

    def __init__(self) -> None:
        self.generation = 0
        self._floors: dict[int, Floor] = {}

    def of(self, range_: Range) -> Floor | None:
        """None: only the confirmed leader may answer."""
        floor = self._floors.get(range_.id)
        return floor if floor is not None and floor.since == range_.since else None

    def term_of(self, number: int) -> int:
        """The term of the last entry that was noted for the range with this id."""
        floor = self._floors.get(number)
        return 0 if floor is None else floor.term

    def note(self, number: int, index: int, term: int) -> None:
        """Raise the floor of the range with this id to a committed entry."""
        floor = self._floors.get(number)
        if floor is None:
            floor = self._floors[number] = Floor()
        if index > floor.index:
            floor.index, floor.term = index, term

    def establish(self, range_: Range, index: int, term: int, generation: int) -> None:
        """Note the position of a confirmed leader, which was asked in this generation."""
        self.note(range_.id, index, term)
        if generation == self.generation:
            self._floors[range_.id].since = range_.since

    def forget(self) -> None:
        """Void all floors, since a write has taken place at unknown positions."""
        self.generation += 1
        for floor in self._floors.values():
            floor.since = -1

    def keep(self, ranges: Mapping[int, Range]) -> None:
        """Drop the floors of all other ranges."""
        self._floors = {number: floor for number, floor in self._floors.items() if number in ranges}
