"""The catalog's log, as one gateway writes, reads and trims it.

A commit of DDL holds the lock of the *head*, and adds the next entry. The gateway writes that entry's piece 0: its
seat, the count of the further pieces, and the states that the commit gives to spaces. Only the servers read the pieces
after it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import MICROS
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.reads import Stored, read_stored
from ourodb.replication.kv.gateway.servers.calls import Call
from ourodb.replication.kv.gateway.spaces import ABANDONED, Spaces
from ourodb.replication.kv.gateway.ticks import Ticks
from ourodb.replication.kv.gateway.transaction import Transactions
from ourodb.replication.kv.messages.bulletins import end_of
from ourodb.replication.kv.messages.protocol import ENTRIES, OK, decode_cells, encode_cells

MISSING: Final = "its server has fallen behind the catalog's log"


def entry_prefix(number: int) -> bytes:
    return ENTRIES + number.to_bytes(8, "big")


def _is_whole(pieces: list[Stored]) -> bool:
    """A read may take several requests, and the entry may be deleted between them."""
    if not pieces or not pieces[0].key.endswith(bytes(4)):
        return False
    return len(pieces) == 1 + int.from_bytes(decode_cells(pieces[0].value)[1] or b"", "big")


class CatalogLog:
    """The log of one seat.

    Attributes:
        adopted: the server has all entries up to this one; -1: its applier has yet to say.
        is_serving: its backends adopt their own entries.
    """

    def __init__(
        self,
        ranges: SeatRanges,
        ticks: Ticks,
        transactions: Transactions,
        spaces: Spaces,
        on_adopted: Callable[[], None],
    ) -> None:
        self.adopted = -1
        self.is_serving = False
        self._ranges = ranges
        self._ticks = ticks
        self._transactions = transactions
        self._spaces = spaces
        self._on_adopted = on_adopted
        self._call: Call | None = None
        self._wanted = self._noted = 0
        """The next entry that may be another's, and the last whose states the gateway has."""
        self._is_reading = self._is_ticking = False
        self._trimming = Alarm(ranges.client.scheduler, 1000 * limits.CATALOG_ENTRY_SECONDS, self._trim)

    def begin_entry(
        self, keys: list[bytes], values: list[bytes | None], states: dict[bytes, bytes | None]
    ) -> None:
        """Add piece 0 to the writes of a commit, which begin with the head."""
        prefix = entry_prefix(int.from_bytes(values[0] or b"", "big"))
        at = bisect_left(keys, prefix)
        seat, count = self._ranges.seat * self.is_serving, bisect_left(keys, end_of(prefix), at) - at
        cells: list[bytes | None] = [seat.to_bytes(8, "big"), count.to_bytes(4, "big")]
        for space, state in states.items():
            if state != ABANDONED:
                cells += [space, state]
        keys.insert(at, prefix + bytes(4))
        values.insert(at, encode_cells(cells))

    def adopt(self, call: Call) -> None:
        """Carry out ``protocol.ADOPT``."""
        self.adopted = max(self.adopted, call.moment)
        self._call, self._wanted = call, call.moment + 1
        self._on_adopted()
        self._read()

    def learn_of(self, head: int) -> None:
        """Another seat waits until this one has an entry."""
        if head > self._ticks.head and not self._is_ticking:
            self._is_ticking = True
            self._ticks.ask(0, self._ticked)

    def _ticked(self, answer: object) -> None:
        self._is_ticking = False
        self._on_adopted()

    def head_changed(self) -> None:
        self._trimming.arm()
        self._read()

    def _read(self) -> None:
        if self._call is not None and not self._is_reading and self._wanted <= self._ticks.head:
            self._is_reading, prefix = True, entry_prefix(self._wanted)
            read_stored(self._ranges, prefix, end_of(prefix), partial(self._have_entry, self._wanted))

    def _have_entry(self, number: int, pieces: list[Stored]) -> None:
        self._is_reading = False
        if not _is_whole(pieces):
            self._ranges.end_seat(MISSING)
            return
        seat, _, *states = decode_cells(pieces[0].value)
        if number == self._wanted and int.from_bytes(seat or b"", "big") == self._ranges.seat:
            self._wanted += 1
        elif number == self._wanted and self._call is not None:
            for space, state in zip(states[::2], states[1::2], strict=True):
                if number > self._noted and space is not None:
                    self._spaces.note(space, state, pieces[0].at_us)
            call, self._call, self._noted = self._call, None, number
            call.tell(
                OK, pieces[0].at_us, [number.to_bytes(8, "big"), *[each.value for each in pieces[1:]]], 0
            )
        self._read()

    def _trim(self) -> None:
        if self._ranges.is_lowest and not self._ranges.is_closed:
            read_stored(self._ranges, ENTRIES, end_of(ENTRIES), self._delete_old, limits.OPEN_PIECE_KEYS_MAX)

    def _delete_old(self, pieces: list[Stored]) -> None:
        before_us = self._ranges.clock.now_us() - limits.CATALOG_ENTRY_SECONDS * MICROS
        old = [piece.key for piece in pieces if piece.at_us < before_us]
        if old:
            self._transactions.begin().commit(old, [None] * len(old), self._deleted)
        elif pieces:
            self._trimming.arm()

    def _deleted(self, status: int, at_us: int, cells: object) -> None:
        self._ranges.client.scheduler.after(limits.CLEANER_TICK_MS, self._trim)
