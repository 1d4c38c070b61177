"""One client's session at the gateway: begins its requests in their order, by a table of verbs (``protocol``).

The ``connection`` holds the requests and sends the answers. The verbs are carried out by ``session_reads``,
``session_writes``, ``change_scan`` and ``session_calls``.

A request with wrong cells gets an error. Bytes that are no request, and a wrong greeting, close the connection. The
session stops reading while many requests wait, and only unlocks while the client doesn't take its answers.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ourodb.base import limits
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.replication.kv.gateway.change_scan import SessionChanges
from ourodb.replication.kv.gateway.connection import IDLE, Connection
from ourodb.replication.kv.gateway.context import SessionContext
from ourodb.replication.kv.gateway.loading import Loader
from ourodb.replication.kv.gateway.requests import VERB_AT, Refused, Request, unknown_request
from ourodb.replication.kv.gateway.session_calls import SessionCalls
from ourodb.replication.kv.gateway.session_reads import SessionReads, filled_us
from ourodb.replication.kv.gateway.session_writes import SessionWrites
from ourodb.replication.kv.gateway.standby_gate import check_only_reads
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.protocol import ClientVerb, ShardTask

_CANCELLED_BY_NEXT: Final = frozenset((protocol.SIZE, protocol.SAMPLE, protocol.READ_SET, *protocol.CALLS))
"""The verbs that may take long, and whose answer a client gives up by sending any other request."""


class Session:
    """Takes one client's bytes, and passes each request to the method for its verb."""

    def __init__(
        self,
        context: SessionContext,
        send: Callable[[bytes], None],
        set_reading: Callable[[bool], None] | None,
        on_closed: Callable[[Session], None],
    ) -> None:
        self._context = context
        self._set_reading = set_reading
        self._on_closed = on_closed
        self._connection = connection = Connection(context.ranges, send, self._process_requests)
        loader = Loader(context.ranges, context.transactions, context.spaces)
        reads = SessionReads(context, connection, loader.building)
        self._writes = writes = SessionWrites(context, connection, loader)
        self._changes = SessionChanges(context, connection)
        self._calls: SessionCalls | None = None
        self._methods: dict[ClientVerb, Callable[[Request], None]] = {
            protocol.HELLO: self._greet,
            protocol.LEVEL: self._describe_cluster,
            protocol.SHARDS: self._manage_shards,
            protocol.MOMENT: reads.give_moment,
            protocol.GET: reads.get,
            protocol.SCAN: reads.scan,
            protocol.SIZE: reads.measure,
            protocol.SAMPLE: reads.sample,
            protocol.CHANGES: self._changes.take_page,
            protocol.LOCK: writes.lock,
            protocol.UNLOCK: writes.unlock,
            protocol.READ_SET: writes.note_reads,
            protocol.LOAD: writes.load,
            protocol.FLUSH: writes.flush,
            protocol.COMMIT: writes.commit,
        }
        """The method for each verb. It ends the request, at once or later, or raises ``Refused``."""
        self._is_greeted = False
        self._only_reads = context.store.view.standby is not None
        self._is_reading = True
        self._is_writable = True

    @property
    def is_committing(self) -> bool:
        return self._connection.verb == protocol.COMMIT

    def receive(self, data: bytes) -> None:
        """Take the next bytes from the client."""
        if self._connection.is_closed:
            return
        requests = self._connection.requests
        if requests.size <= 2 * limits.GATEWAY_REQUEST_BYTES_MAX and requests.add(data):
            self._process_requests()
        else:
            self.close()

    def set_writable(self, is_writable: bool) -> None:
        """Note whether the connection has room for more answers."""
        self._is_writable = is_writable
        self._process_requests()

    def close(self) -> None:
        """Close the client's connection, and roll its transaction back.

        If a commit with writes is in flight, the whole gateway instead gives up its seat (registration), which bars
        that commit (``SessionWrites.close``).
        """
        if self._connection.is_closed:
            return
        self._connection.close()
        self._on_closed(self)
        if self._calls is not None:
            self._calls.close()
        self._writes.close()
        self._changes.close()
        # The bound methods and ``_calls`` refer back to this session. Break these reference cycles, since the node
        # rarely runs the cycle collector on old objects (``server.net.garbage``), and the memory would linger.
        self._methods.clear()
        self._calls = None

    # The order of requests

    def _process_requests(self) -> None:
        """Begin the waiting requests, and then tell the socket whether there is room for more."""
        connection = self._connection
        if connection.is_beginning:
            return
        connection.is_beginning = True
        try:
            self._begin_some()
        except BaseException:
            # After a bug the request would never get its answer, and the client would wait forever.
            self.close()
            raise
        finally:
            connection.is_beginning = False
        has_room = connection.requests.size <= limits.GATEWAY_QUEUED_BYTES_MAX
        if has_room != self._is_reading and self._set_reading is not None and not connection.is_closed:
            self._is_reading = has_room
            self._set_reading(has_room)

    def _begin_some(self) -> None:
        """Begin requests until one has to wait. After many, let the node's other work run first."""
        connection = self._connection
        for _ in range(limits.GATEWAY_REQUESTS_AT_ONCE_MAX):
            if not connection.requests.waiting:
                return
            if connection.verb != IDLE:
                self._cancel_if_asked()
            # While the client doesn't read, further answers would pile up here. But a client whose statement was
            # cancelled leaves its answer unread, and must still be able to give up its locks. UNLOCK has no answer.
            may_begin = self._is_writable or connection.requests.waiting[0][VERB_AT] == protocol.UNLOCK
            if connection.verb != IDLE or not may_begin:
                return
            self._begin(connection.take_request())
        self._context.scheduler.soon(self._process_requests)

    def _cancel_if_asked(self) -> None:
        """Cancel the request in progress, if the requests that wait behind it ask for that."""
        connection = self._connection
        if connection.verb in _CANCELLED_BY_NEXT:
            connection.end_without_answer()
        elif connection.verb == protocol.LOCK and self._is_unlock_waiting():
            connection.end_without_answer()
            self._writes.cancel_lock()
        elif connection.verb == protocol.COMMIT:
            following = Request(connection.requests.waiting[0])
            if following.verb == protocol.UNLOCK and following.flags & protocol.GIVE_UP:
                self._writes.give_up_commit()

    def _is_unlock_waiting(self) -> bool:
        """Whether the client has queued an UNLOCK, which cancels the LOCK in progress.

        An UNLOCK behind a queued COMMIT doesn't count, since that COMMIT still needs the lock.
        """
        for data in self._connection.requests.waiting:
            if data[VERB_AT] == protocol.COMMIT:
                return False
            if data[VERB_AT] == protocol.UNLOCK:
                return True
        return False

    def _begin(self, request: Request) -> None:
        self._context.counters.requests += 1
        method = self._methods.get(request.verb)
        if not self._is_greeted and request.verb != protocol.HELLO:
            self.close()
        elif method is None:
            self._connection.refuse(unknown_request(request))
        else:
            try:
                if self._only_reads:
                    check_only_reads(request)
                method(request)
            except Refused as refusal:
                self._connection.refuse(refusal)

    # The verbs that need no transaction and no moment

    def _greet(self, request: Request) -> None:
        """Carry out ``HELLO``, the first request, which names the registration (seat) of the client's server.

        A backend of an earlier PostgreSQL server may still be running, and must not use this gateway. So a wrong seat
        closes the connection.
        """
        context, seat, process = self._context, request.moment, request.count
        if seat != context.ranges.server_seat:
            self.close()
            return
        if not self._is_greeted:
            caller = context.servers.greet(process, self._writes.present_transaction)
            self._calls = SessionCalls(
                context.servers, caller, context.transactions.sequences, self._connection, self.close
            )
            self._methods.update(self._calls.methods())
        self._is_greeted = True
        if request.flags & protocol.REPLAYER:
            standby = context.store.view.standby
            if standby is None or standby.is_fenced:
                raise Refused("this cluster is no standby, so it replays no change log")
            self._only_reads, self._writes.is_replayer = False, True
        if request.flags & protocol.NO_WAIT:
            self._connection.end_without_answer()
        else:
            self._connection.reply(protocol.OK, 0, ())

    def _describe_cluster(self, request: Request) -> None:
        """Answer ``LEVEL`` with the cluster's feature level and three cells.

        They are a number that each restore changes, whether any disk is full, and the numbers of the latest server
        registration (seat) and of the present ones.
        """
        store = self._context.store
        view = store.view
        table = view.schema.keyspaces[POSTGRES_KEYSPACE].tables[POSTGRES_TABLE]
        incarnation = (table.incarnation + filled_us(view)).to_bytes(8, "big")
        has_full_disk = b"\1" if store.full_disks.nodes() else b""
        seats = b"".join([seat.to_bytes(8, "big") for seat in [view.seat.number, *store.seats]])
        self._connection.reply(protocol.OK, view.feature_level, [incarnation, has_full_disk, seats])

    def _manage_shards(self, request: Request) -> None:
        """Carry out ``SHARDS``, with which a client shows, splits or places the ranges of a table or an index."""
        cells = [cell or b"" for cell in request.cells()]
        self._context.shards.carry_out(ShardTask(request.mode), cells, self._connection.reply)
