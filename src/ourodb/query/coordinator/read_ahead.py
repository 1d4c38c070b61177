"""Fetches the next chunks of a read from far replicas before the reader needs them.

The rest of a read is a queue of *pieces* that cover it without gaps: spans of positions for a scan (``RangesAhead``),
slices for one partition (``SlicesAhead``). A piece that is too large for one chunk is cut where a replica's survey says
(``replication.surveys``). Each piece is an ordinary fetch, and the reader takes them in order. So it meets a piece's
error only if it needs the piece, and ``isolation`` holds as it does for one fetch at a time. The reader itself
continues a piece whose chunk ends early.

A ``Budget`` says how many pieces are in flight: no more than the page is likely to need, and than the link carries
without a long queue (as ``replication.window`` decides that).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.errors import RequestError
from ourodb.query.coordinator.fetches import AnyFetch, Fetches
from ourodb.replication.fetch import Fetch
from ourodb.replication.ranges.client.read_requests import RangeFetch
from ourodb.replication.routes import Route
from ourodb.replication.surveys import Survey, SurveyRequest
from ourodb.replication.window import adjustment
from ourodb.storage.read.chunk import Chunk, beyond, covered
from ourodb.storage.records.keys import Slice, next_position
from ourodb.storage.records.mutation import encoded_bytes

FIRST_CUTS: Final = 16
"""The cuts of a first survey; the reader may stop long before the end."""

HEAD_START: Final = 6
"""A link that has carried one chunk fast enough is trusted with so many."""

SMALL_CHUNK_BYTES: Final = limits.FIRST_CHUNK_BYTES // 8
"""The first chunk of each of many ranges or partitions that a read asks for before it knows their sizes."""

Span = tuple[bytes, bytes | None, Route]


def size_of(chunk: Chunk) -> int:
    return sum(map(encoded_bytes, chunk.partitions))


@dataclass(slots=True)
class Piece:
    """Some slices of the partitions in [low, high).

    Attributes:
        is_cut: its bounds come from a survey, so it isn't cut again.
        cuts: it is known to be long, and is to be cut so often in place of a fetch.
        arrived_ms: when its fetch ended; None: not yet.
    """

    low: bytes
    high: bytes | None
    route: Route
    slices: Sequence[Slice]
    is_cut: bool = False
    cuts: int = 0
    survey: Survey | None = None
    fetch: AnyFetch | None = None
    started_ms: int = 0
    arrived_ms: int | None = None


class Budget:
    """How far one page reads ahead.

    Attributes:
        is_large: the read has a permit for large reads.
    """

    def __init__(self, context: Fetches, incarnation: int, rows_needed: int) -> None:
        self.is_large = False
        self.context = context
        self._incarnation = incarnation
        self._needed = rows_needed
        self._taken = 0
        self._bytes = limits.PIECE_BYTES
        self._piece_bytes = self._piece_rows = 0
        """Of recent chunks, where large ones count most; 0 before the first."""
        self._least_ms = limits.WINDOW_BASE_MS_MAX
        self._trip_ms_max = context.peers.round_trips.longest_ms
        """Later measurements include the queue that this read causes."""

    @property
    def rows_left(self) -> int:
        """A reader that goes on after the rows that it needed has met dead ones, and may meet as many again."""
        return self._needed - self._taken if self._taken < self._needed else self._taken

    def pieces(self) -> int:
        """How many pieces may be in flight."""
        if not self._piece_bytes:
            return 1
        most = limits.PIECES_AT_ONCE_MAX if self.is_large else limits.RANGES_AT_ONCE_MAX
        needed = self.rows_left // self._piece_rows + 1 if self._piece_rows else most
        return min(most, self._bytes // self._piece_bytes + 1, needed)

    def chunk_bytes(self) -> int:
        """The size of a chunk that travels alone."""
        return min(max(self._bytes, limits.PIECE_BYTES), limits.CHUNK_BYTES_MAX)

    def first_chunk_bytes(self) -> int:
        """The size of a range's first chunk; all pieces in flight may turn out to have it."""
        return min(max(2 * self._bytes // self.pieces(), SMALL_CHUNK_BYTES), limits.FIRST_CHUNK_BYTES)

    def take(self, chunk: Chunk) -> None:
        """Count a chunk that the reader gets."""
        self._taken += sum([len(partition.writes) for partition in chunk.partitions])

    def watch(self, piece: Piece, fetch: AnyFetch) -> None:
        """Measure a fetch that has just started. A reader that waits for it has to call ``arrived``."""
        piece.fetch, piece.started_ms, piece.arrived_ms = fetch, self.context.peers.now_ms(), None
        if fetch.is_done:
            self.arrived(piece)
        else:
            fetch.wake = partial(self.arrived, piece)

    def arrived(self, piece: Piece) -> None:
        if piece.arrived_ms is not None or piece.fetch is None or piece.fetch.chunk is None:
            return
        peers, chunk = self.context.peers, piece.fetch.chunk
        piece.arrived_ms = peers.now_ms()
        size, took_ms = size_of(chunk), piece.arrived_ms - piece.started_ms
        # The pieces that are cut from the rest of a small first chunk are larger than that.
        is_sample = chunk.end is not None and not piece.is_cut and size >= SMALL_CHUNK_BYTES
        self._piece_bytes = max(size, limits.PIECE_BYTES * is_sample, self._piece_bytes * 7 // 8, 1)
        self._piece_rows = max(sum([len(each.writes) for each in chunk.partitions]), self._piece_rows // 2)
        if took_ms < limits.FAR_MS:
            return
        self._least_ms = min(self._least_ms, took_ms)
        # A leader may need a round trip of its own before it answers.
        trip_ms = min(peers.round_trips.timeout_ms(0, 1, piece.route.replicas.nodes), self._trip_ms_max)
        change = adjustment(took_ms, min(max(self._least_ms, trip_ms), 2 * trip_ms))
        fitting = min((trip_ms + limits.WINDOW_QUEUE_MS) // max(took_ms - trip_ms, 1), HEAD_START)
        least = max(fitting * min(size, limits.PIECE_BYTES), limits.FIRST_CHUNK_BYTES)
        self._bytes = min(max(self._bytes + int(change * size), least), limits.READ_AHEAD_BYTES_MAX)

    def is_worth_cutting(self, piece: Piece) -> bool:
        """Whether the rows after a piece's chunk are many and far, and a replica can survey them."""
        if isinstance(piece.fetch, RangeFetch) and piece.fetch.answered_by == self.context.peers.me:
            return False
        is_far = piece.arrived_ms is not None and piece.arrived_ms - piece.started_ms >= limits.FAR_MS
        return is_far and self.rows_left > 2 * self._piece_rows and bool(self._surveyor(piece.route))

    def survey(self, piece: Piece, *, is_of_one: bool = False, reverse: bool = False) -> Survey:
        piece.cuts = min(piece.cuts, self.rows_left // max(self._piece_rows, 1) + 1)
        request = SurveyRequest(
            self._incarnation, piece.low, piece.high, piece.slices, is_of_one, reverse, piece.cuts
        )
        return self.context.surveys.start(self._surveyor(piece.route), request)

    def _surveyor(self, route: Route) -> NodeId:
        peers, nodes = self.context.peers, route.replicas.nodes
        if peers.me in nodes:
            return peers.me
        live = [node for node in nodes if peers.up.get(node)]
        return min(live, key=peers.round_trips.of_ms) if live else NodeId(0)


class RangesAhead:
    """The pieces of a scan."""

    def __init__(
        self,
        budget: Budget,
        spans: Iterator[Span],
        slices: Sequence[Slice],
        start: Callable[[Piece], AnyFetch],
    ) -> None:
        self._budget = budget
        self._spans = spans
        self._slices = slices
        self._start = start
        self._pieces: list[Piece] = []

    @property
    def wants_permit(self) -> bool:
        """Whether the scan has turned out to be long, or to have many small ranges."""
        pieces = self._pieces
        return len(pieces) >= limits.RANGES_AT_ONCE_MAX or any(piece.cuts for piece in pieces)

    def advance(self, is_pause_due: Callable[[], bool]) -> Piece | None:
        """Start what the budget allows, and return the first piece; None at the end.

        The reader waits for that piece's survey or fetch and calls again, until it gets one whose fetch is done. Raises
        what the start of that fetch raises.
        """
        pieces, budget = self._pieces, self._budget
        in_flight = sum(piece.fetch is not None and not piece.fetch.is_done for piece in pieces)
        # Cuts push the pieces behind them out of the budget's reach, with their chunks.
        room = min(
            budget.pieces() - in_flight,
            2 * limits.PIECES_AT_ONCE_MAX - sum(piece.fetch is not None for piece in pieces),
        )
        index = 0
        while index < budget.pieces() and not (index and is_pause_due()):
            if index == len(pieces):
                span = next(self._spans, None)
                if span is None:
                    break
                pieces.append(Piece(*span, self._slices))
            piece = pieces[index]
            parts = self._parts_of(piece)
            if parts:
                pieces[index : index + 1] = parts
                continue
            if piece.cuts:
                if piece.survey is None and budget.is_large:
                    piece.survey = budget.survey(piece)
            elif piece.fetch is None and (room > 0 or not index):
                room -= 1
                try:
                    budget.watch(piece, self._start(piece))
                except RequestError:
                    if index:
                        break
                    raise
            index += 1
        return pieces[0] if pieces else None

    def pop(self) -> None:
        """Remove the first piece, which the reader takes."""
        del self._pieces[0]

    def _parts_of(self, piece: Piece) -> list[Piece]:
        """Return the pieces that replace one, now that its survey or its fetch has ended; empty: it stays."""
        route, slices = piece.route, piece.slices
        if piece.survey is not None and piece.survey.is_done:
            lows = [piece.low, *piece.survey.cuts]
            parts = [Piece(low, high, route, slices, is_cut=True) for low, high in pairwise(lows)]
            cuts = limits.SURVEY_CUTS_MAX if len(parts) >= piece.cuts else 0
            return [*parts, Piece(lows[-1], piece.high, route, slices, is_cut=True, cuts=cuts)]
        self._budget.arrived(piece)
        chunk = None if piece.fetch is None else piece.fetch.chunk
        if chunk is None or chunk.end is None:
            return []
        position, bound = chunk.end
        if piece.is_cut or not self._budget.is_worth_cutting(piece):
            is_stale = bound is not None and piece is self._pieces[0] and self._is_old(piece)
            return [Piece(piece.low, piece.high, route, slices, piece.is_cut)] if is_stale else []
        if bound is not None:
            # The rest of its last partition would take a round trip of its own.
            return [Piece(piece.low, piece.high, route, slices, cuts=FIRST_CUTS)]
        low, high, piece.is_cut = next_position(position), piece.high, True
        if high is not None and low >= high:
            return []
        piece.high = low
        return [piece, Piece(low, high, route, slices, cuts=FIRST_CUTS)]

    def _is_old(self, piece: Piece) -> bool:
        """Whether the replicas may drop the snapshots of a piece's chunk before they are asked for more."""
        assert piece.arrived_ms is not None
        age_ms = self._budget.context.peers.now_ms() - piece.arrived_ms
        return isinstance(piece.fetch, Fetch) and age_ms > limits.READ_AHEAD_AGE_MS_MAX


class SlicesAhead:
    """The pieces of a partition after its first chunk. The reader never waits for a survey: the end may be near."""

    def __init__(
        self, budget: Budget, position: bytes, reverse: bool, start: Callable[[Piece], AnyFetch]
    ) -> None:
        self._budget = budget
        self._position = position
        self._reverse = reverse
        self._start = start
        self._pieces: deque[tuple[bytes, Piece]] = deque()
        """Each after the cut at which it ends."""
        self._last: Piece | None = None
        self._surveyed: Piece | None = None
        self._cuts = FIRST_CUTS
        """Of the next survey; 0: the last one has reached the end."""

    def next(self, rest: Sequence[Slice], route: Route) -> tuple[AnyFetch, Sequence[Slice], Sequence[Slice]]:
        """Return the fetch for a beginning of the unread slices, that beginning, and the slices after it."""
        pieces, budget, reverse = self._pieces, self._budget, self._reverse
        if self._last is not None:
            budget.arrived(self._last)
        while pieces and not covered(rest, pieces[0][0], reverse=reverse):
            pieces.popleft()
        self._cut(rest, route)
        bound = pieces[0][0] if pieces else None
        asked = covered(rest, bound, reverse=reverse)
        is_untouched = (
            bool(pieces) and pieces[0][1] is not self._last and list(pieces[0][1].slices) == list(asked)
        )
        piece = self._last = pieces[0][1] if is_untouched else Piece(self._position, None, route, asked)
        if piece.fetch is None:
            piece.route = route
            budget.watch(piece, self._start(piece))
        for _, later in list(pieces)[1 : budget.pieces()]:
            if later.fetch is None:
                later.route = route
                try:
                    budget.watch(later, self._start(later))
                except RequestError:
                    break
                if later.arrived_ms is not None:
                    # This node has read it, and others wait for their turn.
                    break
        assert piece.fetch is not None
        return piece.fetch, asked, beyond(rest, bound, reverse=reverse)

    def _cut(self, rest: Sequence[Slice], route: Route) -> None:
        """Add the pieces of a survey that has ended, and start the next before they run out."""
        pieces, surveyed, reverse = self._pieces, self._surveyed, self._reverse
        if pieces:
            rest = beyond(rest, pieces[-1][0], reverse=reverse)
        if surveyed is not None and surveyed.survey is not None:
            if not surveyed.survey.is_done:
                return
            for cut in surveyed.survey.cuts:
                if slices := covered(rest, cut, reverse=reverse):
                    pieces.append((cut, Piece(self._position, None, route, slices, is_cut=True)))
                    rest = beyond(rest, cut, reverse=reverse)
            self._cuts = limits.SURVEY_CUTS_MAX if len(surveyed.survey.cuts) >= surveyed.cuts else 0
            self._surveyed = None
        is_short = bool(rest and self._cuts) and len(pieces) < self._budget.pieces()
        if is_short and self._last is not None and self._budget.is_worth_cutting(self._last):
            self._surveyed = Piece(self._position, None, route, rest, cuts=self._cuts)
            self._surveyed.survey = self._budget.survey(self._surveyed, is_of_one=True, reverse=reverse)
