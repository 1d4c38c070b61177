"""The SQL process's CQL connection to a node, with many requests in flight.

The node sends each page in columns (``cql.wire.cells``), which ``batches`` joins.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from ourodb.base.trust import NO_TLS, trust_of
from ourodb.cli.bench.options import BenchError
from ourodb.client.connection import Client
from ourodb.cql.wire import codes
from ourodb.cql.wire.cells import transposed
from ourodb.cql.wire.client_messages import Prepared, decode_response, encode_execute
from ourodb.cql.wire.primitives import Reader
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import RequestError
from ourodb.query.sql_messages import DRIVER_NAME, NODE
from ourodb.sql.fetch.hatch import through_hatch

UNDER_WAY: Final = 64
PREPARED_MAX: Final = 1_000
_WARNINGS_MAX: Final = 1_000


class Page(NamedTuple):
    """One page of a result.

    Attributes:
        state: the paging state for the next page, or None.
        rows: their number.
        body: their cells, in columns.
    """

    state: bytes | None
    rows: int
    body: bytes


class NodeClient(Client):
    """A pipelining CQL client. It caches prepared statements, so it is valid for one schema only."""

    def __init__(
        self, address: tuple[str, int], role: str = "", password: str = "", *, is_own: bool = False
    ) -> None:
        """Connect and log in. Raises as ``Client``.

        Args:
            role: the role whose permissions apply if nodes require a login; empty: all permissions.
            password: the password of the ring's own processes.
            is_own: the node at this address started this process.
        """
        connection = through_hatch() if is_own else None
        super().__init__(
            address,
            credentials=(NODE, password),
            driver_name=DRIVER_NAME,
            startup={codes.IN_COLUMNS: ""},
            role=role,
            trust=trust_of() if connection is None else NO_TLS,
            connection=connection,
        )
        self.role = role
        self.is_own = is_own
        self._prepared: dict[str, Prepared] = {}

    def close(self) -> None:
        """Also end another thread's wait for a response, so that the node sees the connection close."""
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)
        super().close()

    def prepare(self, statement: str) -> Prepared:
        """Prepare a statement, or return it from the cache."""
        found = self._prepared.get(statement)
        if found is None:
            if len(self._prepared) >= PREPARED_MAX:
                self._prepared.clear()
            found = self._prepared[statement] = super().prepare(statement)
        return found

    def pages(
        self, prepared: Prepared, parameters: QueryParameters, *, is_patient: bool = False
    ) -> Iterator[Page]:
        """A result, page by page; raises as ``query``. If ``is_patient`` it waits until the connection is closed."""
        self._send(0, prepared, parameters)
        while True:
            ((_, page),) = self._answers(is_patient=is_patient)
            if page.state is not None:
                parameters.paging_state = page.state
                self._send(0, prepared, parameters)
            yield page
            if page.state is None:
                return

    def first_pages(
        self, prepared: Prepared, requests: Sequence[QueryParameters]
    ) -> Iterator[tuple[int, Page]]:
        """The first page of each, in whatever order they come: (number, page). Raises as ``query``."""
        sent = answered = 0
        while answered < len(requests):
            while sent < min(answered + UNDER_WAY, len(requests)):
                self._send(sent, prepared, requests[sent])
                sent += 1
            for answer in self._answers():
                answered += 1
                yield answer

    def _send(self, stream: int, prepared: Prepared, parameters: QueryParameters) -> None:
        body = encode_execute(
            self.wire.version, prepared.statement_id, prepared.result_metadata_id, parameters
        )
        self.wire.send(stream, codes.EXECUTE, body)

    def _answers(self, *, is_patient: bool = False) -> list[tuple[int, Page]]:
        """Wait for at least one response, and return each with its stream."""
        envelopes = self._receive(is_patient=is_patient)
        return [(stream, self._look(opcode, flags, body)) for stream, opcode, flags, body, _ in envelopes]

    def _look(self, opcode: int, flags: int, body: bytes) -> Page:
        if opcode != codes.RESULT:
            error = decode_response(self.wire.version, opcode, flags, body).message
            raise error if isinstance(error, RequestError) else BenchError("an answer isn't a result")
        reader = Reader(body)
        if flags & codes.FLAG_WARNING:
            reader.string_list(_WARNINGS_MAX)
        _kind, shown, width = reader.int32(), reader.int32(), reader.int32()
        if not shown & codes.ROWS_NO_METADATA:
            raise BenchError("a table has changed meanwhile")
        state = reader.nullable_bytes() if shown & codes.ROWS_MORE_PAGES else None
        rows, cells = reader.int32(), body[reader.offset :]
        return Page(state, rows, cells if shown & codes.ROWS_IN_COLUMNS else transposed(cells, rows, width))
