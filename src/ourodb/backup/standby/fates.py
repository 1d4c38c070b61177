"""What an interval does to the standby's spaces (``kv.gateway.spaces``), and which of its writes follow from that.

The standby's cleaner clears dead and abandoned spaces by its own times, since its snapshots aren't the primary's. So
the primary's *mark*, which says that it has cleared a space, only ends that space here if nothing else has:

=======================  ========================================================================================
newest change            the standby stores
=======================  ========================================================================================
``BUILDING``             the same without its maker, so that the space is an orphan after a promotion
deletion                 the same: the space is live
``ABANDONED``, ``DEAD``  the same
the mark                 nothing if the space has ended here, ``ABANDONED`` if it is being built, else ``DEAD``
=======================  ========================================================================================

The primary may use a prefix again once it has cleared it. If the earlier space has ended here, replay waits until the
cleaner has cleared it too. If it ends only within the interval, the transaction deletes its rows one by one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from ourodb.backup.standby.interval import Interval
from ourodb.backup.standby.system_keys import AFTER_ALL
from ourodb.client.key_client import KeyClient
from ourodb.errors import OuroError
from ourodb.replication.kv.gateway.spaces import ABANDONED, BUILDING, DEAD, state_key
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import (
    ENTRIES,
    MOVED,
    OWN_SPACE,
    SPACE_BYTES,
    decode_cells,
    encode_cells,
)

_ENDED: Final = (ABANDONED, DEAD)
_FIRST_PIECE: Final = bytes(4)
_NO_SEAT: Final = bytes(8)
_NEVER_US: Final = 1 << 64


class NotCleared(OuroError):
    """The primary has made a space under a prefix that the standby has yet to clear."""

    def __init__(self, prefix: bytes) -> None:
        super().__init__(
            f"the primary uses the storage number {prefix.hex()} again, under which this standby cluster still keeps"
            " a dropped table or database; replay goes on once that has left the history"
        )


class Fates:
    """The fates of one interval's spaces. Make it while the position is locked. Raises ``NotCleared``, or as the store.

    Attributes:
        named: the pairs that the ``COMMIT`` counts (``protocol.REPLAYER``).
    """

    def __init__(self, interval: Interval, store: KeyClient) -> None:
        self.named: dict[bytes, bytes | None] = {}
        self._interval = interval
        self._states: dict[bytes, bytes | None] = {}
        """The state keys to write, by their spaces, ascending."""
        self._since_us = dict(interval.cleared_us)
        """For some prefixes, the timestamp before which their changes are dropped."""
        changed = {
            key[SPACE_BYTES:]: (at_us, value)
            for at_us, key, value in interval.scan(OWN_SPACE, end_of(OWN_SPACE))
        }
        made_us = {space: at_us for space, (at_us, value) in changed.items() if _is_in_use(value)}
        for at_us, space, state in self._told_by_entries():
            self.named[space] = None
            if state is None:
                made_us[space] = at_us
        stored = _stored_states(
            store, [*changed, *(each for space in made_us for each in _prefixes_of(space))]
        )
        self._reused = self._find_reused(made_us, stored)
        for prefix in self._reused:
            at_us = interval.cleared_us[prefix]
            interval.add((at_us, key, None) for key, _ in store.scan(prefix, end_of(prefix)))
        for space, (_, value) in changed.items():
            # The standby's cleaner may have been first. A late piece of a load may still have come after it.
            is_known = stored[space] or space in self.named or space in self._reused
            if value != MOVED or is_known or store.first_key(space, end_of(space)):
                self._decide(space, value, stored[space])

    def _told_by_entries(self) -> Iterator[tuple[int, bytes, bytes | None]]:
        """The spaces that entries make live or dead. A small new table has no state key that would tell."""
        for at_us, key, value in self._interval.scan(ENTRIES, end_of(ENTRIES)):
            if value and key.endswith(_FIRST_PIECE):
                cells = decode_cells(value)
                for space, state in zip(cells[3::2], cells[4::2], strict=True):
                    yield at_us, space or b"", state

    def _find_reused(self, made_us: dict[bytes, int], stored: dict[bytes, bytes]) -> dict[bytes, None]:
        """The prefixes that the primary has cleared within the interval, and under which it has then made a space."""
        reused: dict[bytes, None] = {}
        for space, at_us in made_us.items():
            for prefix in _prefixes_of(space):
                if stored[prefix] in _ENDED:
                    raise NotCleared(prefix)
                if self._interval.cleared_us.get(prefix, _NEVER_US) < at_us:
                    reused[prefix] = None
        return reused

    def _decide(self, space: bytes, value: bytes | None, stored: bytes) -> None:
        state = value and value[:1]
        if value == MOVED and space in self._reused:
            state = None
        elif value == MOVED:
            state = stored if stored in _ENDED else ABANDONED if stored == BUILDING else DEAD
        if state == ABANDONED:
            self._since_us[space] = _NEVER_US
        if state in _ENDED and stored in _ENDED:
            return
        self._states[space] = state
        # Gateways hear of a dropped space from its entry. A cleaner that heard of it twice would clear it twice.
        if state == ABANDONED or (state == DEAD and space not in self.named):
            self.named[space] = state
        elif state is None:
            self.named[space] = None

    def writes(self) -> Iterator[tuple[bytes, bytes | None]]:
        """All writes of the interval but the head, ascending."""
        for space, state in self._states.items():
            yield state_key(space), state
        space, since_us = b"", 0
        for at_us, key, value in self._interval.scan(end_of(OWN_SPACE), AFTER_ALL):
            if key[:SPACE_BYTES] != space:
                space = key[:SPACE_BYTES]
                since_us = max(self._since_us.get(prefix, 0) for prefix in _prefixes_of(space))
            if space == ENTRIES and value and key.endswith(_FIRST_PIECE):
                yield key, self._header(at_us, value)
            elif at_us >= since_us:
                yield key, value

    def _header(self, at_us: int, piece: bytes) -> bytes:
        """Piece 0 of an entry as the standby stores it.

        A server or a gateway skips an entry that names its seat, and a seat of the primary may have the same number.
        And no cleaner may hear that a prefix was dropped which is in use again.
        """
        _, count, _, *told = decode_cells(piece)
        cells = [_NO_SEAT, count, _NO_SEAT]
        for space, state in zip(told[::2], told[1::2], strict=True):
            if space not in self._reused or at_us > self._interval.cleared_us[space or b""]:
                cells += space, state
        return encode_cells(cells)


def _is_in_use(value: bytes | None) -> bool:
    """Whether a change of a state key says that its space is being built, or has become live."""
    return value is None or value.startswith(BUILDING)


def _prefixes_of(space: bytes) -> list[bytes]:
    return [space[:size] for size in range(1, len(space) + 1)]


def _stored_states(store: KeyClient, spaces: Iterable[bytes]) -> dict[bytes, bytes]:
    """The standby's states of some prefixes; empty for one without. Only the lowest gateway remembers them all."""
    distinct = sorted(set(spaces))
    values = store.get_each([state_key(space) for space in distinct])
    return {space: (value or b"")[:1] for space, value in zip(distinct, values, strict=True)}
