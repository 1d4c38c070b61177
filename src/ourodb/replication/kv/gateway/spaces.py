"""The states of spaces. A *space* is the key prefix of one table or index.

A space that isn't live has a *state key*, its prefix behind the gateway's own space, with one of these values:

=============  ========================================================================================================
``BUILDING``   Committed before the first LOAD. The maker's commit deletes the key, and so makes the space live.
``ABANDONED``  The maker has ended without that. No other transaction has ever seen the space.
``DEAD``       A commit has dropped it. Moments and backups from before that commit still need its rows.
=============  ========================================================================================================

The cleaner clears the last two, and then deletes their keys. A new seat reads all states after its fence, and from
then on the catalog's log tells it of other servers' outcomes.

``BUILDING`` is followed by the maker's seat (u64), and no other gateway touches that space until the seat is fenced.
So maker and cleaner never race for a space.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heappop, heappush
from typing import Final

from ourodb.replication.kv.gateway.requests import Refused
from ourodb.replication.kv.messages.protocol import ABORTED, HISTORY_GONE, OWN_SPACE, SPACE_BYTES
from ourodb.replication.ranges.replica.transaction_events import STALE_SNAPSHOT

BUILDING: Final = b"b"
ABANDONED: Final = b"a"
DEAD: Final = b"d"


def state_key(space: bytes) -> bytes:
    return OWN_SPACE + space


class Spaces:
    """What one seat knows of the spaces.

    Attributes:
        states: the state of each space that isn't live.
        orphans: spaces that the store has as building, and whose makers have ended.
        forgotten_us: earlier moments lack their history, though the retention covers them. A replica that has fetched
            its rows since can't tell, and would miss the rows whose tombstones were purged.
        opened_us: when an extra gateway opened. It doesn't know when the earlier spaces were made.
    """

    def __init__(self, on_garbage: Callable[[], None]) -> None:
        """
        Args:
            on_garbage: wakes the cleaner; called when a table or an index is dropped, or its load is abandoned.
        """
        self.states: dict[bytes, bytes] = {}
        self.orphans: list[bytes] = []
        self.forgotten_us = self.opened_us = 0
        self._on_garbage = on_garbage
        self._made_us: dict[bytes, int] = {}
        """When this seat committed its live spaces. Those of earlier seats are older than all its moments."""
        self._ended: dict[bytes, list[tuple[int, bytes]]] = {ABANDONED: [], DEAD: []}
        """For each state a heap of the spaces, by the time of their end."""

    @property
    def has_garbage(self) -> bool:
        return bool(self.orphans or self._ended[ABANDONED] or self._ended[DEAD])

    def is_live(self, space: bytes) -> bool:
        """Whether a table or index (space) is in ordinary use: not being loaded, abandoned or dropped.

        Only such exceptions are in ``states``. A dropped shorter prefix, such as a database's, covers all spaces under
        it.
        """
        return not any(space[: size + 1] in self.states for size in range(SPACE_BYTES))

    def live_among(self, spaces: list[bytes]) -> list[bytes]:
        dropped_prefixes = tuple(prefix for prefix in self.states if len(prefix) < SPACE_BYTES)
        return [
            space for space in spaces if space not in self.states and not space.startswith(dropped_prefixes)
        ]

    def has_ended(self, key: bytes) -> bool:
        """Whether the key's table or index was dropped or its load abandoned, so that it only remains to be deleted."""
        return any(self.states.get(key[: size + 1]) in (ABANDONED, DEAD) for size in range(SPACE_BYTES))

    def check_moment(self, key: bytes, at_us: int, is_past: bool = False) -> None:
        """Raise ``Refused`` if the key's table or index can't be read correctly at the snapshot timestamp ``at_us``.

        The history of that time may be gone. Or the table was created or rewritten later, and the read would miss its
        rows. An extra gateway (a further one of a running server) doesn't know when tables from before its start were
        made, so it refuses older snapshots. In other gateways ``opened_us`` is 0.

        Args:
            is_past: the user has named a past time, and the client has found the table in the catalog of that time.
                The snapshot may then be older than the gateway.
        """
        if at_us < self.forgotten_us:
            text = "the snapshot is older than the history, which a full disk may cut short; run the transaction again"
            raise Refused(text, HISTORY_GONE)
        if at_us < self.opened_us and not is_past:
            raise Refused(
                "the snapshot is older than this connection's gateway; export a new one",
                ABORTED,
                STALE_SNAPSHOT,
            )
        if self._made_us.get(key[:SPACE_BYTES], 0) > at_us:
            text = "a table or index was created or rewritten after the snapshot was taken; run the transaction again"
            raise Refused(text, ABORTED, STALE_SNAPSHOT)

    def check_new(self, space: bytes) -> None:
        """Refuse a key prefix for a new table or index if it was used before: the cleaner might delete the new rows."""
        if space in self._made_us or not self.is_live(space):
            raise Refused(
                f"the storage number {space.hex()} is still in use; run the transaction again", ABORTED
            )

    def note(self, space: bytes, state: bytes | None, at_us: int) -> None:
        """Record the state that a table or index (space) got at a time, and wake the cleaner unless it is now live.

        None means live. Pass ``BUILDING`` only if the loading transaction has ended, since the space then counts as an
        orphan, which will be deleted.
        """
        if state is None:
            self.states.pop(space, None)
            self._made_us[space] = at_us
            return
        self.states[space] = state
        self._made_us.pop(space, None)
        if len(space) < SPACE_BYTES:
            self._made_us = {
                each: made_us for each, made_us in self._made_us.items() if not each.startswith(space)
            }
        if state == BUILDING:
            self.orphans.append(space)
        else:
            heappush(self._ended[state], (at_us, space))
        self._on_garbage()

    def take_ended(self, state: bytes, before_us: int, most: int) -> dict[bytes, int]:
        """Remove and return up to ``most`` spaces that were dropped or abandoned (``state``) before ``before_us``.

        They come oldest first, each with the time at which it got that state. The cleaner deletes their rows.
        """
        ended = self._ended[state]
        taken: dict[bytes, int] = {}
        while ended and ended[0][0] < before_us and len(taken) < most:
            at_us, space = heappop(ended)
            # Another gateway may have cleared it first, and its number may be in use again.
            if self.states.get(space) == state:
                taken[space] = at_us
        return taken
