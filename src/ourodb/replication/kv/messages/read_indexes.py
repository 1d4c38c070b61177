"""Tracks how much of each range's log a replica must have applied to answer a seat's reads: the range's *read index*.

The read index is a position at or after all that the seat was acknowledged there. Only a confirmed leader can give the
first one, and gives it anew after a split or a merge. From then on the seat's own writes raise it.
"""

from __future__ import annotations

from collections.abc import Mapping

from ourodb.cluster.topology.ranges import Range


class ReadIndex:
    """The index and term of an entry.

    Attributes:
        since: the ``Range.since`` for which it counts; -1: for none.
    """

    __slots__ = ("index", "since", "term")

    def __init__(self) -> None:
        self.index = 0
        self.term = 0
        self.since = -1


class ReadIndexes:
    """The read indexes of one seat.

    Attributes:
        generation: counts the calls of ``forget``.
    """

    def __init__(self) -> None:
        self.generation = 0
        self._read_indexes: dict[int, ReadIndex] = {}

    def of(self, range_: Range) -> ReadIndex | None:
        """None: only the confirmed leader may answer."""
        read_index = self._read_indexes.get(range_.id)
        return read_index if read_index is not None and read_index.since == range_.since else None

    def term_of(self, number: int) -> int:
        """The term of the last entry that was noted for the range with this id."""
        read_index = self._read_indexes.get(number)
        return 0 if read_index is None else read_index.term

    def note(self, number: int, index: int, term: int) -> None:
        """Raise the read index of the range with this id to a committed entry."""
        read_index = self._read_indexes.get(number)
        if read_index is None:
            read_index = self._read_indexes[number] = ReadIndex()
        if index > read_index.index:
            read_index.index, read_index.term = index, term

    def establish(self, range_: Range, index: int, term: int, generation: int) -> None:
        """Note the position of a confirmed leader, which was asked in this generation."""
        self.note(range_.id, index, term)
        if generation == self.generation:
            self._read_indexes[range_.id].since = range_.since

    def forget(self) -> None:
        """Void all read indexes, since a write has taken place at unknown positions."""
        self.generation += 1
        for read_index in self._read_indexes.values():
            read_index.since = -1

    def keep(self, ranges: Mapping[int, Range]) -> None:
        """Drop the read indexes of all other ranges."""
        self._read_indexes = {
            number: read_index for number, read_index in self._read_indexes.items() if number in ranges
        }
