"""The spaces that a commit of a standby's replayer makes or ends (``protocol.REPLAYER``).

Their state keys are among the replayer's writes, and each gateway learns of most of them from the replayed entries of
the catalog's log. But no entry tells of an abandoned or a cleared space, so the commit names these for the cleaner.
"""

from __future__ import annotations

from ourodb.base import limits
from ourodb.replication.kv.gateway.requests import Refused
from ourodb.replication.kv.gateway.spaces import ABANDONED, DEAD, Spaces
from ourodb.replication.kv.messages.protocol import OWN_SPACE, SPACE_BYTES


def replayed_fates_of(cells: list[bytes | None], count: int) -> dict[bytes, bytes]:
    """Return the spaces in a commit's first ``count`` pairs of cells, each with its state for the cleaner, or empty."""
    if len(cells) < 2 * count:
        raise Refused("a commit has fewer spaces than it counts")
    fates = {cells[2 * at] or b"": cells[2 * at + 1] or b"" for at in range(count)}
    for space, state in fates.items():
        if len(space) > SPACE_BYTES or OWN_SPACE.startswith(space) or state not in (b"", ABANDONED, DEAD):
            raise Refused(f"the space {space[:32].hex()} can't have the state {state[:32].hex()}")
    return fates


def few_prefixes(fates: dict[bytes, bytes]) -> list[bytes]:
    """Return prefixes that cover the spaces, for the caches. Hours of DDL would make too long a list of them."""
    if len(fates) <= limits.INVALIDATION_SPANS_MAX:
        return list(fates)
    return list(dict.fromkeys([space[: SPACE_BYTES // 2] for space in fates]))


def note_ends(spaces: Spaces, fates: dict[bytes, bytes], at_us: int) -> None:
    for space, state in fates.items():
        if state:
            spaces.note(space, state, at_us)
