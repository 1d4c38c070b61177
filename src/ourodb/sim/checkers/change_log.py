"""Checks a change log by the database that a restore would make of it, at the end of each segment.

- The segments, laid over the rows at the log's start, give the keys, values and times of a plain scan as of that end.
- Each change has a time within its segment.
- No row holds a number beyond the ceiling of its sequence, so a restored sequence repeats no stored number.

A plain scan can't judge a space that is being built, abandoned or dead, since the cleaner may delete its rows for all
moments. Such a space is compared once it is live, or once its state is gone.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

STATES: Final = bytes(8)
"""The prefix of a space follows this one, in the key that has the space's state."""
CLEARED: Final = b""
"""As a space's state, it says that the cleaner has deleted the space's keys."""

Change = tuple[int, bytes, bytes | None]
"""A time, a key, and its value."""
Versions = dict[bytes, tuple[int, bytes]]
"""The time and the value of each key that has one."""


@dataclass(slots=True)
class Segment:
    """The answer to one change scan.

    Attributes:
        scanned: the answer to a plain scan as of ``at_us``; None until there is one.
    """

    after_us: int
    at_us: int
    changes: list[Change] = field(default_factory=list)
    scanned: Versions | None = None

    def __str__(self) -> str:
        return f"the segment ({self.after_us}, {self.at_us}]"


class Restored:
    """The database that a restore would give, from the rows at the log's start and the segments so far."""

    def __init__(self, first: Versions) -> None:
        self._latest: dict[bytes, tuple[int, bytes | None]] = dict(first)
        self._cleared_us: dict[bytes, int] = {}

    def apply(self, changes: Sequence[Change]) -> None:
        for at_us, key, value in changes:
            if at_us >= self._latest.get(key, (0, None))[0]:
                self._latest[key] = at_us, value
            if key.startswith(STATES) and value == CLEARED:
                prefix = key[len(STATES) :]
                self._cleared_us[prefix] = max(self._cleared_us.get(prefix, 0), at_us)

    def versions(self) -> Versions:
        return {
            key: (at_us, value)
            for key, (at_us, value) in self._latest.items()
            if value and all(self._cleared_us.get(key[:size], 0) < at_us for size in (4, 8))
        }


def check_segment(segment: Segment, restored: Versions, sequences: Mapping[bytes, bytes]) -> Iterator[str]:
    """Yield the violations.

    Args:
        restored: the database after this segment.
        sequences: the key of each, and the prefix of the rows that store its numbers, which follow it (u32).
    """
    for at_us, key, _ in segment.changes:
        if not segment.after_us < at_us <= segment.at_us:
            yield f"a change is outside its segment: {key.hex()} at {at_us} in {segment}"
    if segment.scanned is not None:
        for key in _differing(restored, segment.scanned):
            found, scanned = restored.get(key), segment.scanned.get(key)
            yield f"the log differs from a scan: {key.hex()} is {found}, not {scanned}, after {segment}"
    for sequence, prefix in sequences.items():
        numbers = [int.from_bytes(key[len(prefix) :], "big") for key in restored if key.startswith(prefix)]
        if numbers and max(numbers) >= (following := _next_number(restored.get(sequence))):
            yield f"a sequence repeats numbers: {max(numbers)} is stored, and {following} is next after {segment}"


def _next_number(stored: tuple[int, bytes] | None) -> int:
    """A sequence's value is a number, and whether it may have been given."""
    number, is_given = (0, False) if stored is None else struct.unpack(">q?", stored[1])
    return int(number + is_given)


def _differing(restored: Versions, scanned: Versions) -> list[bytes]:
    not_live = tuple(key[len(STATES) :] for key in scanned if key.startswith(STATES))
    keys = sorted(restored.keys() | scanned.keys())
    return [key for key in keys if restored.get(key) != scanned.get(key) and not key.startswith(not_live)]
