"""Records a run as a hash, to compare runs, and as a story, for people to read.

Every event that a node can observe goes into the hash: its time, machine, kind and bytes. Two runs with the same hash
were identical. The story keeps its last ``SIM_STORY_LINES_MAX`` lines, and costs nothing unless it is enabled.
"""

from __future__ import annotations

import hashlib
import struct
from collections import deque
from typing import Final

SIM_STORY_LINES_MAX: Final = 100_000
WORLD: Final = -1
"""The machine index of events that belong to no machine."""

_pack_event: Final = struct.Struct("<QiBI").pack
"""Packs time, machine, kind, and the length of the data that follows."""


class Kind:
    """The kinds of events. Plain numbers: the members of an enum take longer to look up."""

    START: Final = 1
    STOP: Final = 2
    KILL: Final = 3
    POWER_LOSS: Final = 4
    PAUSE: Final = 5
    RESUME: Final = 6
    SOON: Final = 7
    TIMER: Final = 8
    RECEIVE: Final = 9
    CONNECTED: Final = 10
    DISCONNECTED: Final = 11
    APPLY: Final = 13
    SYNCED: Final = 14
    FETCHED: Final = 15
    OPENED: Final = 16
    REQUESTED: Final = 17
    ANSWERED: Final = 18
    CLOSED: Final = 19
    CLOCK: Final = 20
    CUT: Final = 21
    HEALED: Final = 22
    OPERATION: Final = 23
    CALLED: Final = 24
    IMPAIRED: Final = 25
    MENDED: Final = 26


class Trace:
    """The running hash, and the story.

    Attributes:
        lines: the story, or None if it is disabled.
    """

    __slots__ = ("_hash", "lines")

    def __init__(self, *, story: bool = False) -> None:
        self._hash = hashlib.blake2b(digest_size=8)
        self.lines: deque[str] | None = deque(maxlen=SIM_STORY_LINES_MAX) if story else None

    def note(self, time_ns: int, who: int, kind: int, data: bytes = b"") -> None:
        """Add an event to the hash.

        Args:
            who: index of the machine, or WORLD.
            data: distinguishes this event from others of its kind.
        """
        self._hash.update(_pack_event(time_ns, who, kind, len(data)) + data)

    def tell(self, time_ns: int, who: str, text: str) -> None:
        """Add a line to the story."""
        if self.lines is not None:
            seconds, rest = divmod(time_ns, 1_000_000_000)
            self.lines.append(f"{seconds:>6}.{rest // 1000:06} {who:<8} {text}")

    def digest(self) -> str:
        """Return the hash of all events so far."""
        return self._hash.hexdigest()
