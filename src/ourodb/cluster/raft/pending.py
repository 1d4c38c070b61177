"""Collects what one event changes, and turns it into an ``Output``; also tracks how much of the log is on disk.

Only a machine that overlaps needs the latter. Any other sends its messages after the ``Persist`` that they depend on.
"""

from __future__ import annotations

from collections.abc import Iterable

from ourodb.base.ports import NodeId
from ourodb.cluster.raft.effects import Apply, Confirmed, Effect, Output, Persist, Restore, Send
from ourodb.cluster.raft.log import Stored
from ourodb.cluster.raft.messages import Entry, Message, Snapshot


class Pending:
    """The effects of one machine's current event.

    Attributes:
        synced_index: the log is on disk up to here, as far as the driver has reported.
        synced_term: the term that is on disk.
    """

    __slots__ = (
        "_ahead",
        "_awaited",
        "_entries",
        "_sends",
        "_snapshot",
        "_state",
        "_truncate_from",
        "synced_index",
        "synced_term",
    )

    def __init__(self, stored: Stored, last_index: int) -> None:
        self._state = stored.term, stored.vote
        self._truncate_from: int | None = None
        self._entries: list[Entry] = []
        self._snapshot: Snapshot | None = None
        self._sends: list[Effect] = []
        self._ahead: list[Send] = []
        self._awaited: Persist | None = None
        self.synced_index = last_index
        self.synced_term = stored.term

    def truncate_from(self, index: int) -> None:
        """Drop the entries from this index on; an earlier fsync doesn't count for those that replace them."""
        self._truncate_from = index
        self.synced_index = min(self.synced_index, index - 1)

    def append(self, entries: Iterable[Entry]) -> None:
        """Add entries to the next ``Persist``."""
        self._entries.extend(entries)

    def install(self, snapshot: Snapshot) -> None:
        """Replace the log with a snapshot."""
        self.truncate_from(1)
        self._snapshot = snapshot

    def send(self, to: NodeId, message: Message, *, ahead: bool = False) -> None:
        """Queue a message.

        Args:
            ahead: it depends on nothing that isn't on disk yet.
        """
        (self._ahead if ahead else self._sends).append(Send(to, message))

    def persisted(self, effect: Persist) -> None:
        """Note that this effect and all before it are on disk."""
        self.synced_term = effect.term
        if self._awaited is not None and self._awaited is not effect:
            return
        self._awaited = None
        if effect.entries:
            self.synced_index = effect.entries[-1].index
        elif effect.snapshot is not None:
            self.synced_index = max(self.synced_index, effect.snapshot.index)

    def finish(
        self, term: int, vote: NodeId | None, committed: tuple[Entry, ...], confirmed: int | None
    ) -> Output:
        """End the event and return its effects.

        Args:
            committed: the entries committed since the last event.
            confirmed: the newest round confirmed since the last event.
        """
        effects: list[Effect] = []
        if (
            term != self._state[0]
            or vote != self._state[1]
            or self._entries
            or self._truncate_from is not None
        ):
            assert term >= self._state[0]
            persist = Persist(term, vote, self._truncate_from, tuple(self._entries), self._snapshot)
            if self._truncate_from is not None:
                self._awaited = persist
            effects.append(persist)
            self._state, self._entries = (term, vote), []
        if self._snapshot is not None:
            effects.append(Restore(self._snapshot))
        if self._sends:
            effects += self._sends
            self._sends = []
        if committed:
            effects.append(Apply(committed))
        if confirmed is not None:
            effects.append(Confirmed(confirmed))
        output = Output(effects, self._ahead)
        self._truncate_from = self._snapshot = None
        self._ahead = []
        return output
