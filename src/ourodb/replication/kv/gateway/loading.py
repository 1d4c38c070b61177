"""Carries out a transaction's LOADs, and adds the states of its spaces to its commit (``spaces``)."""

from __future__ import annotations

from functools import partial

from ourodb.base.time_slices import SlicedWork, drive
from ourodb.replication.kv.gateway.own_transactions import final_reply
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.reads import Read, SpanRead
from ourodb.replication.kv.gateway.requests import Refused, first_key
from ourodb.replication.kv.gateway.spaces import (
    ABANDONED,
    BUILDING,
    DEAD,
    Spaces,
    state_key,
)
from ourodb.replication.kv.gateway.step_sender import ReplyToClient
from ourodb.replication.kv.gateway.transaction import Transactions
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    FAILED,
    MADE,
    OK,
    SPACE_BYTES,
    ClientStatus,
    decode_cells,
)


class Loader:
    """The spaces that one session's transaction builds.

    Attributes:
        building: the spaces whose state is committed.
    """

    def __init__(self, ranges: SeatRanges, transactions: Transactions, spaces: Spaces) -> None:
        self.building: dict[bytes, None] = {}
        self._spoiled: dict[bytes, None] = {}
        """The spaces of which a LOAD has failed. They never become live, though a savepoint may swallow the error."""
        self._ranges = ranges
        self._transactions = transactions
        self._spaces = spaces

    def load(self, piece: bytes, done: ReplyToClient) -> None:
        """Bulk-write a batch of rows, checked by ``piece_of``, into a new table or index. Raises ``Refused``."""
        space = first_key(piece)[:SPACE_BYTES]
        self._check_whole(space)
        if space in self.building:
            self._transactions.begin().load(piece, done)
            return
        self._spaces.check_new(space)
        self._spaces.states[space] = BUILDING
        drive(self._load_first_piece(space, piece, done))

    def _load_first_piece(self, space: bytes, piece: bytes, done: ReplyToClient) -> SlicedWork[None]:
        """Begin to load a new table or index: check that it is empty, commit its ``BUILDING`` state, then write.

        The state comes before any row. If this gateway dies, it tells another gateway's cleaner that there are rows to
        delete. It names this gateway's seat, so that no cleaner begins while that seat may still commit.
        """
        begun = yield from final_reply(partial(self._check_empty, space))
        if begun.status == OK:
            state = BUILDING + self._ranges.seat.to_bytes(8, "big")
            begun = yield from final_reply(
                partial(self._transactions.begin().commit, [state_key(space)], [state])
            )
        if begun.status == OK:
            self.building[space] = None
            self._transactions.begin().load(piece, done)
        else:
            del self._spaces.states[space]
            done(begun.status, begun.at_us, begun.cells)

    def _check_empty(self, space: bytes, done: ReplyToClient) -> None:
        """Fail if the key prefix of a new table or index already has rows.

        Those would belong to a live table, and if this load then failed, the cleaner would delete them too.
        """

        def on_read(status: ClientStatus, body: list[bytes], flags: int) -> None:
            if status == OK and body:
                text = f"the storage number {space.hex()} has rows; run the transaction again"
                done(FAILED, 0, [text.encode()])
            else:
                done(status, 0, decode_cells(b"".join(body)))

        read = Read(self._ranges, self._ranges.clock.now_us(), True, on_read)
        SpanRead(read, [space, end_of(space)], 1, False).start()

    def spoil(self, space: bytes | None) -> None:
        """Note that a LOAD has failed, so that its table or index lacks rows and must never be committed.

        If the request was too malformed to name one (None), that goes for all that the transaction is loading.
        """
        for each in self.building if space is None else [space]:
            self._spoiled[each] = None

    def _check_whole(self, space: bytes) -> None:
        if space in self._spoiled:
            raise Refused("a part of a new table or index wasn't written; run the transaction again", ABORTED)

    def states_of(self, fates: dict[bytes, bytes]) -> dict[bytes, bytes | None]:
        """Return the new state of each table or index that a commit creates or drops. Raises ``Refused``.

        A created one becomes live (None). A dropped one becomes ``ABANDONED`` if this transaction was still loading it,
        and ``DEAD`` if it was live.
        """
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
        """Hand the tables and indexes that the ended transaction has loaded but not committed to the cleaner.

        Call it only when no load or commit is in flight, or rows could arrive after the cleaner has deleted them.
        """
        for space in self.building:
            self._spaces.note(space, BUILDING, 0)
        self.building.clear()
        self._spoiled.clear()
