"""The gateway of a seat, through which its clients read, lock and commit.

It opens in three steps. The *fence* is an entry in every range that names the seat's epoch: from there on the range
takes nothing of a seat that had ended by then, and the answers set the clock. Then the gateway takes a first timestamp,
and reads the states of the spaces.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork, drive, waiting
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.kv.gateway.cleaner import Cleaner
from ourodb.replication.kv.gateway.clock import SeatClock
from ourodb.replication.kv.gateway.context import Counters, SeatContext, SessionContext
from ourodb.replication.kv.gateway.oracle_client import OracleClient
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.reads import Stored, read_stored
from ourodb.replication.kv.gateway.servers.servers import Servers
from ourodb.replication.kv.gateway.session import Session
from ourodb.replication.kv.gateway.sizes import Sizes
from ourodb.replication.kv.gateway.spaces import BUILDING
from ourodb.replication.kv.gateway.transaction import Transactions
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import OWN_SPACE, SPACE_BYTES
from ourodb.replication.kv.messages.read_messages import DONE, NEW_TIME, Advance, ReadReply
from ourodb.replication.ranges.replica.transaction_events import UNKNOWN_OUTCOME


class SeatGateway:
    """The gateway of one seat, which the node's view must have.

    Attributes:
        sessions: the open sessions, each with the function that closes its connection.
        servers: the link to the other servers.
        ending: why it has closed, if it has and was told.
    """

    def __init__(self, node: SeatContext, seat: int, on_ended: Callable[[str], None]) -> None:
        """
        Args:
            on_ended: called with the reason once the gateway has closed by itself.
        """
        self.seat = seat
        self.counters = Counters()
        self.sessions: dict[Session, Callable[[], None]] = {}
        self.ending = ""
        self._on_ended = on_ended
        self._has_read_states = False
        clock = SeatClock(node.clock.wall_us, node.client.range_store.timestamp_us)
        self._ranges = ranges = SeatRanges(node.client, node.read_server, seat, clock, self._end)
        self._scheduler = ranges.client.scheduler
        oracle = OracleClient(ranges)
        transactions = Transactions(node.lock_server, ranges, oracle)
        self.cleaner = Cleaner(ranges, transactions, node.clock.wall_us, node.submit)
        spaces = self.cleaner.spaces
        self.servers = Servers(ranges, transactions, spaces, self._inherit_spaces)
        self._context = SessionContext(
            node.client.range_store,
            node.client.scheduler,
            node.client.fetches.writes.slicer,
            ranges,
            oracle,
            transactions,
            spaces,
            self.counters,
            Sizes(ranges, spaces, oracle),
            self.cleaner.shards,
            self.servers,
        )

    def open(self, done: Callable[[], None]) -> None:
        """Call ``done`` once clients may connect. The gateway tries until then, or until it is closed."""
        drive(self._opening(), lambda _: done())

    def _opening(self) -> SlicedWork[None]:
        fenced_since: dict[int, int] = {}
        # Have every range log this gateway's seat number, its fencing token. A range that splits or merges during a
        # round may lack that entry afterwards, so repeat until all ranges have confirmed with their present bounds.
        while unfenced := self._unfenced_ranges(fenced_since):
            yield partial(self._fence, unfenced, fenced_since)
            yield self._scheduler.soon
        yield from self._take_first_timestamp()
        yield from self._read_states()

    def _unfenced_ranges(self, fenced_since: dict[int, int]) -> list[Range]:
        return [range_ for range_ in self._ranges.all() if fenced_since.get(range_.id) != range_.since]

    def _fence(self, ranges: list[Range], fenced_since: dict[int, int], done: Callable[[], None]) -> None:
        """Have these ranges, all at once, log an entry after which they refuse the requests of replaced gateways.

        For each range that confirms, note the version of its bounds in ``fenced_since``. Call ``done`` once all have
        replied, successfully or not.
        """
        unanswered = len(ranges)

        def on_reply(range_: Range, reply: ReadReply) -> None:
            nonlocal unanswered
            if reply.outcome == DONE:
                fenced_since[range_.id] = range_.since
            unanswered -= 1
            if not unanswered:
                done()

        for range_ in ranges:
            self._ranges.ask(range_, Advance(0, []), limits.GATEWAY_READ_MS_MAX, partial(on_reply, range_))

    def _take_first_timestamp(self) -> SlicedWork[None]:
        """Get a first timestamp from the oracle, and follow the catalog's log from the version that comes with it.

        Rows from a backup, or written before the cluster had an oracle, may have timestamps ahead of the oracle's, and
        snapshots would miss them. This gateway's clock has just heard every range's latest time, and the request
        carries that clock, which moves the oracle past those rows.
        """
        ask = partial(self._context.oracle.ask, NEW_TIME)
        timestamp: ReadReply = yield from waiting(ask)
        while timestamp.outcome != DONE:
            timestamp = yield from waiting(ask)
        self.servers.log.follow_from(timestamp.head)
        self._context.spaces.opened_us = timestamp.last_us if self._ranges.is_extra else 0

    def _read_states(self) -> SlicedWork[None]:
        """Read which tables and indexes are stored as half-loaded, abandoned or dropped, and hand them to the cleaner.

        Skip a half-loaded one whose gateway isn't fenced (barred from committing) yet, since that gateway may still
        commit it. Only that state names its gateway, unless a cluster of 0.6.0 or before has stored it with one
        server. Otherwise ``maker`` is 0, which always counts as fenced. In a standby the maker is the primary, whose
        outcome the replayer will bring.
        """
        is_fenced, spaces = self._fenced_seats(), self._context.spaces
        states: list[Stored] = yield from waiting(
            partial(read_stored, self._ranges, OWN_SPACE, end_of(OWN_SPACE))
        )
        for key, value, at_us in states:
            space, state, maker = key[SPACE_BYTES:], value[:1], int.from_bytes(value[1:], "big")
            if state == BUILDING and self._context.store.view.standby is not None:
                continue
            if space not in spaces.states and is_fenced(maker):
                spaces.note(space, state, at_us)
        self._has_read_states = True

    def _fenced_seats(self) -> Callable[[int], bool]:
        """Return a test of whether a gateway was fenced (barred from committing) at the time of this call.

        The test takes a seat, the number of a gateway's registration. The caller takes the test before it reads. A seat
        that is fenced only during the read may have committed after the read saw its keys, and must not count.
        """
        unfenced, last = list(self.servers.others.all), self.servers.others.last
        return lambda seat: seat <= last and seat not in unfenced

    def _inherit_spaces(self) -> None:
        """After another gateway was fenced, reread the stored states, so that its unfinished loads are cleaned up.

        A fenced gateway can't commit any more. Only the gateway with the lowest seat (registration number) does this,
        and only once it has opened.
        """
        if self._ranges.is_lowest and self._has_read_states:
            drive(self._read_states())

    def when_open(self, done: Callable[[], None]) -> None:
        """Call ``done`` once this gateway's PostgreSQL server has caught up with the others, and may take logins."""
        if self.servers.is_open:
            done()
        else:
            self.servers.on_open = done

    def view_changed(self) -> None:
        self.cleaner.view_changed()
        self.servers.others.view_changed()

    def connect(
        self,
        send: Callable[[bytes], None],
        close: Callable[[], None],
        set_reading: Callable[[bool], None] | None = None,
    ) -> Session:
        """Begin the session of a new connection.

        Args:
            close: called once when the session ends, for any reason.
            set_reading: called with False to stop reading the socket while many requests wait, and True to resume.
        """
        session = Session(self._context, send, set_reading, self._forget)
        self.sessions[session] = close
        if self._ranges.is_closed:
            session.close()
        return session

    def _forget(self, session: Session) -> None:
        self.sessions.pop(session)()

    def set_draining(self, is_draining: bool) -> None:
        """Refuse new commits, as before a planned stop, or admit them again. Reads and commits in flight go on."""
        self._ranges.is_draining = is_draining

    @property
    def has_commits(self) -> bool:
        """Whether a client waits for the outcome of a commit."""
        return any(session.is_committing for session in self.sessions)

    def close(self, reason: str = "") -> None:
        """Close all sessions, and give no further answer."""
        if not self._ranges.is_closed:
            self._ranges.is_closed, self.ending = True, reason
            client = self._ranges.client
            for session in list(self.sessions):
                if session.is_committing:
                    client.range_store.events.failures.note(
                        UNKNOWN_OUTCOME, client.peers.now_ms(), detail=reason
                    )
                session.close()

    def _end(self, reason: str) -> None:
        if not self._ranges.is_closed:
            self.close(reason)
            self._on_ended(reason)
