"""Tracks the second phase of a fetch (``snapshot_fetch``), in which a replica copies the history of its rows.

While rows arrive, an entry may meet a row that isn't there yet, so the replica can't record what the entry replaces.
Once its rows are exactly those of some index it can, as a running replica does. For the changes up to that index it
copies the old values of one source (``storage.write.past_copies``). The two parts overlap, and agree where they do.

A source purges what only its forgotten moments need. So the history begins no earlier than that of any source, at
the time of any of its answers. A short history would spread with each move, so a fetch that meets one looks for the
source with the longest. See "Catching up" in docs/internals/ranges.md.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ourodb.base.ports import NodeId
from ourodb.replication.ranges.replica.snapshot_messages import SnapshotChunk

NEVER_US: Final = 1 << 62

Source = tuple[NodeId, int]
"""A node, and when its replica last started."""


class HistoryFetch:
    """How far one fetch has come with the history.

    Attributes:
        since_us: the time from which on the history will be complete.
        exact_at: the index since which the replica records old values itself; 0: it doesn't yet.
        cursor: where the source's next chunk begins; None: no chunk is wanted.
    """

    def __init__(self) -> None:
        self.since_us = 0
        self.exact_at = 0
        self.cursor: bytes | None = None
        self._source: Source | None = None
        self._reflected: dict[Source, int] = {}
        """The last entry of which each source's rows may have had a part."""
        self._short_since_us: dict[NodeId, int] = {}
        """Where the history begins, for each source that was found to lack a part of it."""

    def is_short_at(self, node: NodeId) -> bool:
        """Whether a source was found to lack a part of the history."""
        return node in self._short_since_us

    def choose_source(self, node: NodeId, since_us: int, live: Sequence[NodeId]) -> NodeId:
        """Return the first live node that may have the most history, after one whose own begins at ``since_us``.

        A node is passed over only once, so the fetch goes on if no other can serve it.
        """
        if since_us <= self.since_us or self.is_short_at(node):
            return node
        self._short_since_us[node] = since_us
        return min([*live, node], key=lambda each: self._short_since_us.get(each, 0))

    def note_rows(self, node: NodeId, given: SnapshotChunk) -> None:
        """Account for a chunk of rows."""
        self._reflected[node, given.began_ms] = given.reflected
        self._note_start(given)

    def begin(self, index: int) -> None:
        """Begin to copy, since the rows are those of this index."""
        self.exact_at, self.cursor = index, b""

    def interrupt(self) -> None:
        """Wait for the next ``begin``: a write has failed, so the replica may have recorded wrong old values."""
        self.exact_at, self.cursor = 0, None

    def give_up(self) -> None:
        """Copy no more, so that the history begins with the end of the fetch."""
        self.since_us, self.cursor = NEVER_US, None

    def advance(self, node: NodeId, given: SnapshotChunk) -> None:
        """Go on after a chunk of old values that is written."""
        self._note_start(given)
        before, self._source = self._source, (node, given.began_ms)
        if self.cursor and before != self._source:
            # A cursor means nothing to another store.
            self.cursor = b""
            return
        self.cursor = given.past_cursor
        others = [index for source, index in self._reflected.items() if source != self._source]
        if self.cursor is None and max(others, default=0) > self.exact_at:
            # Some rows came with later changes, whose old values this source may not have had yet.
            self.give_up()

    def _note_start(self, given: SnapshotChunk) -> None:
        self.since_us = max(self.since_us, given.past_since_us)
