"""The catalog's log, which replicates DDL to every server's local catalog in one order.

A commit of DDL holds the lock of the *head*, and adds the next entry. The gateway writes that entry's piece 0: its
server's seat, the count of the further pieces, its own seat, and the states that the commit gives to spaces. Each
gateway *follows* these states. Only the servers read the pieces after it.
Old entries are deleted, so a server that has fallen behind them ends its seat, and starts from a fresh copy.
See "The catalog's log" in docs/internals/servers.md.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import MICROS
from ourodb.base.time_slices import SlicedWork, drive, sleeping, waiting
from ourodb.cluster.metadata.change_log import derived_timeline
from ourodb.cluster.metadata.view import ClusterView
from ourodb.replication.kv.gateway.oracle_client import OracleClient
from ourodb.replication.kv.gateway.own_transactions import final_reply
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.reads import Stored, read_stored
from ourodb.replication.kv.gateway.servers.calls import Call
from ourodb.replication.kv.gateway.spaces import ABANDONED, Spaces
from ourodb.replication.kv.gateway.transaction import Transactions
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import ENTRIES, OK, decode_cells, encode_cells

MISSING: Final = "its server has fallen behind the catalog's log"


def entry_prefix(number: int) -> bytes:
    return ENTRIES + number.to_bytes(8, "big")


def _is_whole(pieces: list[Stored]) -> bool:
    """Whether a read of one entry of the catalog's log got all its keys (*pieces*), which piece 0 counts.

    A read may take several requests, and an old entry may be deleted between two of them.
    """
    if not pieces or not pieces[0].key.endswith(bytes(4)):
        return False
    return len(pieces) == 1 + int.from_bytes(decode_cells(pieces[0].value)[1] or b"", "big")


def _archived_us(view: ClusterView) -> int:
    """Return the time up to which the change log is known to need no more changes; 0 if no timeline is running."""
    log = None if view.backups.schedule is None else view.backups.schedule.log
    is_running = log is not None and log.timeline and log.timeline == derived_timeline(view)
    return max(log.since_us, log.archived_us) if log is not None and is_running else 0


class CatalogLog:
    """One gateway's access to the catalog's log.

    Attributes:
        adopted: the server has all entries up to this one; -1: its applier has yet to report.
        is_serving: its backends adopt their own entries.
    """

    def __init__(
        self,
        ranges: SeatRanges,
        oracle: OracleClient,
        transactions: Transactions,
        spaces: Spaces,
        on_adopted: Callable[[], None],
    ) -> None:
        self.adopted = -1
        self.is_serving = False
        self._ranges = ranges
        self._scheduler = ranges.client.scheduler
        self._oracle = oracle
        self._moments = oracle.moments
        self._transactions = transactions
        self._spaces = spaces
        self._on_adopted = on_adopted
        self._call: Call | None = None
        self._wanted = 0
        """The next entry that may be another server's."""
        self._followed = -1
        """The last entry whose states of spaces the gateway has applied; -1 until it follows the log."""
        self._behind: list[tuple[int, Callable[[], None]]] = []
        """Callbacks that wait until the gateway has followed an entry."""
        self._is_reading = self._is_following = self._is_asking_oracle = False
        self._trimming = Alarm(ranges.client.scheduler, 1000 * limits.CATALOG_ENTRY_SECONDS, self._trim)

    def begin_entry(
        self, keys: list[bytes], values: list[bytes | None], states: dict[bytes, bytes | None]
    ) -> None:
        """Insert the header (piece 0) of a new entry of the catalog's log into the sorted writes of a DDL commit.

        The first write is the log's head, whose new value is the entry's number. The header tells who wrote the entry,
        how many pieces follow, and which key spaces of tables and indexes the commit creates or drops.
        """
        prefix = entry_prefix(int.from_bytes(values[0] or b"", "big"))
        at = bisect_left(keys, prefix)
        server = self._ranges.server_seat if self.is_serving or self._ranges.is_extra else 0
        count = bisect_left(keys, end_of(prefix), at) - at
        cells: list[bytes | None] = [server.to_bytes(8, "big"), count.to_bytes(4, "big"), self._own_seat()]
        for space, state in states.items():
            if state != ABANDONED:
                cells += [space, state]
        keys.insert(at, prefix + bytes(4))
        values.insert(at, encode_cells(cells))

    def _own_seat(self) -> bytes:
        return self._ranges.seat.to_bytes(8, "big")

    def follow_from(self, head: int) -> None:
        """Begin to follow the catalog's log after entry ``head``, to learn which tables are created and dropped.

        Earlier entries aren't needed, since the gateway is about to read the stored states of all key spaces.
        """
        self._followed = head
        self._follow()
        if self._ranges.is_extra:
            self._keep_up()

    def _keep_up(self) -> None:
        """Poll for new entries of the catalog's log, so as to read each before it is deleted for its age.

        A server's first gateway learns of them through the requests of its applier, the process that replays other
        servers' DDL. An extra gateway (a further one of the same server) has no applier.
        """
        if not self._ranges.is_closed:
            self.learn_of(self._moments.head + 1)
            self._scheduler.after(1000 * limits.CATALOG_ENTRY_SECONDS // 4, self._keep_up)

    def when_followed(self, head: int, then: Callable[[], None]) -> None:
        if head <= self._followed:
            then()
        else:
            self._behind.append((head, then))
            self.learn_of(head)

    def _follow(self) -> None:
        if not self._is_following and 0 <= self._followed < self._moments.head:
            self._is_following, key = True, entry_prefix(self._followed + 1) + bytes(4)
            read_stored(self._ranges, key, key + b"\0", self._on_states_read)

    def _on_states_read(self, pieces: list[Stored]) -> None:
        if not pieces:
            self._ranges.end_seat(MISSING)
            return
        _, _, seat, *states = decode_cells(pieces[0].value)
        for space, state in zip(states[::2], states[1::2], strict=True):
            if seat != self._own_seat() and space is not None:
                self._spaces.note(space, state, pieces[0].at_us)
        self._is_following = False
        self._followed += 1
        self._follow()
        self._read()
        self._wake_waiters()

    def _wake_waiters(self) -> None:
        behind, self._behind = self._behind, []
        for head, then in behind:
            self.when_followed(head, then)

    def adopt(self, call: Call) -> None:
        """Carry out ``protocol.ADOPT``: note the last entry of the catalog's log that this server has applied.

        The request comes from the applier, the process that replays other servers' DDL. It stays open until there is a
        later entry that this server's backends didn't write.
        """
        self.adopted = max(self.adopted, call.moment)
        self._call, self._wanted = call, call.moment + 1
        self._on_adopted()
        self._read()

    def learn_of(self, head: int) -> None:
        """Fetch the number of the last entry in the catalog's log, if ``head`` is beyond the last one known here.

        Another server or a backend waits for entry ``head``. Any answer of the timestamp oracle carries that number.
        """
        if head > self._moments.head and not self._is_asking_oracle:
            self._is_asking_oracle = True
            self._oracle.ask(0, self._on_timestamp)

    def _on_timestamp(self, answer: object) -> None:
        self._is_asking_oracle = False
        self._on_adopted()
        self._wake_waiters()

    def head_changed(self) -> None:
        self._trimming.arm()
        self._follow()

    def _read(self) -> None:
        if self._call is not None and not self._is_reading and self._wanted <= self._followed:
            self._is_reading, prefix = True, entry_prefix(self._wanted)
            read_stored(self._ranges, prefix, end_of(prefix), partial(self._on_entry_read, self._wanted))

    def _on_entry_read(self, number: int, pieces: list[Stored]) -> None:
        self._is_reading = False
        if not _is_whole(pieces):
            self._ranges.end_seat(MISSING)
            return
        if number == self._wanted and decode_cells(pieces[0].value)[0] == self._own_seat():
            self._wanted += 1
        elif number == self._wanted and self._call is not None:
            call, self._call = self._call, None
            call.reply(
                OK, pieces[0].at_us, [number.to_bytes(8, "big"), *[each.value for each in pieces[1:]]], 0
            )
        self._read()

    def _trim(self) -> None:
        drive(self._delete_old_entries())

    def _delete_old_entries(self) -> SlicedWork[None]:
        """Delete the old entries of the catalog's log, in batches.

        Only the gateway of the lowest seat (the oldest running server) does so, so that several don't compete for them.
        Entries that the change log lacks stay, since a scan of the rows would find only their deletion.
        """
        while self._ranges.is_lowest and not self._ranges.is_closed:
            pieces: list[Stored] = yield from waiting(
                partial(read_stored, self._ranges, ENTRIES, end_of(ENTRIES), most=limits.OPEN_PIECE_KEYS_MAX)
            )
            before_us = self._ranges.clock.now_us() - limits.CATALOG_ENTRY_SECONDS * MICROS
            before_us = min(before_us, _archived_us(self._ranges.client.range_store.view) or before_us)
            old = [piece.key for piece in pieces if piece.at_us < before_us]
            if not old:
                if pieces:
                    self._trimming.arm()
                return
            yield from final_reply(partial(self._transactions.begin().commit, old, [None] * len(old)))
            yield from sleeping(self._scheduler, limits.CLEANER_TICK_MS)
