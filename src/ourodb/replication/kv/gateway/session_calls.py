"""Carries out the verbs of a session that concern the other servers. Most become calls to ``servers``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from ourodb.replication.kv.gateway.connection import Connection
from ourodb.replication.kv.gateway.requests import Refused, Request, keys_of, locked_of
from ourodb.replication.kv.gateway.sequences import Sequences
from ourodb.replication.kv.gateway.servers.calls import Call, Caller
from ourodb.replication.kv.gateway.servers.servers import Servers
from ourodb.replication.kv.messages.protocol import (
    CALLS,
    COUNT,
    COUNTING,
    HEAD_AND_ERA,
    HEARD,
    LOCK_PROXY,
    WAITING,
    ClientStatus,
    ClientVerb,
    encode_cells,
)


class SessionCalls:
    """One session's link to the other servers, from its greeting on."""

    def __init__(
        self,
        servers: Servers,
        caller: Caller,
        sequences: Sequences,
        connection: Connection,
        close_session: Callable[[], None],
    ) -> None:
        self._servers = servers
        self._caller = caller
        self._sequences = sequences
        self._connection = connection
        self._close_session = close_session

    def methods(self) -> dict[ClientVerb, Callable[[Request], None]]:
        """Return the handler for each of these verbs, for the session's dispatch table."""
        methods: dict[ClientVerb, Callable[[Request], None]] = {
            HEARD: self._adopt_server_moment,
            COUNT: self._take_numbers,
        }
        for verb in CALLS:
            methods[verb] = self._call
        return methods

    def close(self) -> None:
        self._servers.leave(self._caller)

    def _adopt_server_moment(self, request: Request) -> None:
        """Carry out ``HEARD``, in which a backend passes on its server's latest timestamp, catalog version and era.

        The session's next request waits until the gateway has followed the catalog's log up to that version. ``HEARD``
        has no answer, so a malformed one can only be reported by closing the connection. An era is the period for which
        one check of a range leader's leadership holds.
        """
        cells = keys_of(request.cells())
        if len(cells) != 1 or len(cells[0]) != HEAD_AND_ERA.size:
            self._close_session()
            return
        head, era = HEAD_AND_ERA.unpack(cells[0])
        self._servers.moments.adopt_timestamp(request.moment, era)
        self._servers.log.when_followed(head, self._connection.end_without_answer)

    def _take_numbers(self, request: Request) -> None:
        """Carry out ``COUNT``, which takes the next numbers of a sequence from the leader of the sequence's key."""
        cells = keys_of(request.cells())
        if len(cells) != 2 or len(cells[1]) != COUNTING.size or not COUNTING.unpack(cells[1])[0]:
            raise Refused("a count needs the key of a sequence, and its increment and bounds")
        self._sequences.count(locked_of([cells[0]])[0], cells[1], self._connection.reply)

    def _call(self, request: Request) -> None:
        cells, reply = keys_of(request.cells()), partial(self._reply_to_call, request)
        call = Call(request.verb, request.flags, request.count, request.moment, cells, reply)
        self._servers.take(self._caller, call)

    def _reply_to_call(
        self, request: Request, status: ClientStatus, moment: int, cells: Sequence[bytes], flags: int
    ) -> None:
        if not self._connection.awaits(request):
            return
        # Two kinds of answer leave the request in progress. ``WAITING`` precedes the final answer. And a lock proxy,
        # the process that holds another session's table locks here, gets an answer for each new list of locks to hold,
        # until it sends its next request.
        if request.verb == LOCK_PROXY or status == WAITING:
            self._connection.reply_interim(status, moment, encode_cells(cells), flags)
        else:
            self._connection.reply_encoded(status, moment, [encode_cells(cells)], flags)
