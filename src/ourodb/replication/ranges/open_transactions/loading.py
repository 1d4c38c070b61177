"""Carries out a transaction's LOADs, and adds the states of its spaces to its commit (``spaces``)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from ourodb.base import limits
from ourodb.replication.ranges.open_transactions.protocol import (
    ABORTED,
    FAILED,
    MADE,
    OK,
    SPACE_BYTES,
    decode_cells,
)
from ourodb.replication.ranges.open_transactions.read_requests import SeatRanges
from ourodb.replication.ranges.open_transactions.reads import Read, SpanRead
from ourodb.replication.ranges.open_transactions.requests import Refused
from ourodb.replication.ranges.open_transactions.spaces import (
    ABANDONED,
    BUILDING,
    DEAD,
    Spaces,
    end_of,
    state_key,
)
from ourodb.replication.ranges.open_transactions.transaction import Transactions

OnOutcome = Callable[[int, int, Sequence[bytes | None]], None]
"""Called with the status, the moment and the cells of an answer."""


class Loader:
    """The spaces that one session's transaction builds.

    Attributes:
        building: those whose state is committed.
        spoiled: those of which a LOAD has failed. They never become live, though a savepoint may swallow the error.
    """

    def __init__(self, ranges: SeatRanges, transactions: Transactions, spaces: Spaces) -> None:
        self.building: dict[bytes, None] = {}
        self.spoiled: dict[bytes, None] = {}
        self._ranges = ranges
        self._transactions = transactions
        self._spaces = spaces

    def load(self, keys: list[bytes], values: list[bytes | None], done: OnOutcome) -> None:
        """Write ascending keys. Raises ``Refused``."""
        space = keys[0][:SPACE_BYTES]
        if not keys[-1].startswith(space):
            raise Refused("the keys of a load lie in several spaces")
        write = partial(self._write, keys, values, 0, done)
        self._check_whole(space)
        if space in self.building:
            write(OK, 0, ())
            return
        self._spaces.check_new(space)
        self._spaces.states[space] = BUILDING
        # A space with rows is live, and a failed build would have the cleaner take them.
        read = Read(self._ranges, self._ranges.clock.now_us(), True, partial(self._looked, space, write))
        SpanRead(read, space, end_of(space), 1, False).start()

    def _looked(self, space: bytes, write: OnOutcome, status: int, cells: bytes, flags: int) -> None:
        begun = partial(self._begun, space, write)
        if status != OK:
            begun(status, 0, decode_cells(cells))
        elif cells:
            begun(FAILED, 0, [f"the space {space.hex()} has rows; load a new one".encode()])
        else:
            self._transactions.begin().commit([state_key(space)], [BUILDING], begun)

    def _begun(
        self, space: bytes, write: OnOutcome, status: int, at_us: int, cells: Sequence[bytes | None]
    ) -> None:
        if status == OK:
            self.building[space] = None
        else:
            del self._spaces.states[space]
        write(status, at_us, cells)

    def _write(
        self,
        keys: list[bytes],
        values: list[bytes | None],
        start: int,
        done: OnOutcome,
        status: int,
        at_us: int,
        cells: Sequence[bytes | None],
    ) -> None:
        """Write the piece from a place on, unless the step before has failed."""
        if status != OK or start == len(keys):
            done(status, at_us, cells)
            return
        end, room = start, limits.GATEWAY_PIECE_BYTES_MAX
        last = min(len(keys), start + limits.GATEWAY_PIECE_KEYS_MAX)
        while end < last and room > 0:
            room -= len(keys[end]) + len(values[end] or b"")
            end += 1
        written = partial(self._write, keys, values, end, done)
        self._transactions.begin().load(keys[start:end], values[start:end], written)

    def _check_whole(self, space: bytes) -> None:
        if space in self.spoiled:
            raise Refused("a part of a new table or index wasn't written; run the transaction again", ABORTED)

    def states_of(self, fates: dict[bytes, bytes]) -> dict[bytes, bytes | None]:
        """Return the states that a commit with these fates gives, as ``Spaces.note`` takes them. Raises ``Refused``."""
        states: dict[bytes, bytes | None] = {}
        for space, fate in sorted(fates.items()):
            if fate == MADE:
                self._check_whole(space)
                if space not in self.building:
                    self._spaces.check_new(space)
                states[space] = None
            elif space in self.building:
                states[space] = ABANDONED
            elif space not in self._spaces.states:
                states[space] = DEAD
        return states

    def committed(self, states: dict[bytes, bytes | None], at_us: int) -> None:
        for space, state in states.items():
            self.building.pop(space, None)
            self._spaces.note(space, state, at_us)

    def end(self) -> None:
        """Leave the other spaces to the cleaner, once the transaction has no request in flight."""
        for space in self.building:
            self._spaces.note(space, BUILDING, 0)
        self.building.clear()
        self.spoiled.clear()
