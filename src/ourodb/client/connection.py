"""A blocking CQL connection to one server, and the loop over a result's pages.

A request moves its parameters' paging state on. So the same parameters ask for the next page, also on a connection to
another node. The load generator and the import's pipeline take a connected client's socket over, and poll it
themselves.
"""

from __future__ import annotations

import itertools
import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import TypeVar

from ourodb.base.addresses import format_address
from ourodb.base.ports import Address
from ourodb.base.trust import NO_TLS, Trust
from ourodb.cql.wire import client_messages as messages
from ourodb.cql.wire import codes
from ourodb.cql.wire.client import ClientConnection
from ourodb.cql.wire.client_messages import Page, Prepared, Response, Rows
from ourodb.cql.wire.connection import State
from ourodb.cql.wire.frames import Envelope
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import BadCredentials, ConfigurationProblem, OuroError, RequestError

RECEIVE_BYTES = 1 << 16
"""Stays below 128 KiB: above that the C library maps new memory for each ``recv``, which dominates its cost."""
T = TypeVar("T")


class ClientError(OuroError):
    """The address is wrong, the server is unreachable or refuses the connection, or the connection is lost."""


class LoginWanted(ClientError):
    """The server requires a login, and no credentials were given."""


class LoginRefused(ClientError):
    """The server doesn't accept the credentials."""


def paged(fetch: Callable[[], T], parameters: QueryParameters) -> Iterator[T]:
    """Yield a result's pages. ``fetch`` sends a request with the parameters, and is called only when a page is
    needed."""
    yield fetch()
    while parameters.paging_state is not None:
        yield fetch()


class Client:
    """A connection. Its requests raise RequestError if the server refuses them, and ClientError if it is lost.

    Attributes:
        socket, wire: public so that a caller can take the connection over.
        is_patient: wait for a response beyond the timeout, until the connection is closed.
    """

    def __init__(
        self,
        address: Address,
        version: int = 5,
        compression: str = "",
        credentials: tuple[str, str] = ("", ""),
        timeout_s: float = 10.0,
        driver_name: str = "OuroDB",
        startup: Mapping[str, str] | None = None,
        role: str = "",
        trust: Trust = NO_TLS,
        connection: socket.socket | None = None,
    ) -> None:
        """Connect and complete the handshake.

        Args:
            compression: "lz4", "snappy" or "".
            credentials: user and password, used if the server asks for them.
            trust: the TLS settings.
            connection: an open socket to the server, if the caller has one.
            role: the role that the user acts as; empty for the user's own.
            timeout_s: give up on a server that is silent for this long.
            driver_name: shown in the server's lists of clients.
            startup: extra options for STARTUP. With ``IN_COLUMNS``, every ``Page`` is in columns.

        Raises:
            ClientError: the server is unreachable, or refuses the connection.
        """
        self.address = address
        self._name = format_address(*address)
        self.is_patient = False
        self._in_columns = codes.IN_COLUMNS in (startup or ())
        self._streams = itertools.cycle(range(1 << 15))
        try:
            self.socket = connection or socket.create_connection(address, timeout_s)
        except OSError as error:
            raise ClientError(f"can't connect to {self._name}: {error.strerror or error}") from error
        self.socket.settimeout(timeout_s)
        if connection is None:
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            self.socket = trust.wrapped(self.socket)
        except (OSError, ConfigurationProblem) as error:
            self.socket.close()
            raise ClientError(f"no TLS with {self._name}: {error}") from error
        self.wire = ClientConnection(version, compression)
        try:
            self._shake_hands(role, credentials, {"DRIVER_NAME": driver_name, **(startup or {})})
        except BaseException:
            self.close()
            raise

    def query(self, statement: str) -> list[list[bytes | None]]:
        """Run a statement at ONE and return its rows, with cells in wire format."""
        message = self.execute(statement, QueryParameters(codes.Consistency.ONE, False, [])).message
        return message.rows if isinstance(message, Rows) else []

    def prepare(self, statement: str) -> Prepared:
        message = self.ask(codes.PREPARE, messages.encode_prepare(self.wire.version, statement)).message
        assert isinstance(message, Prepared)
        return message

    def execute(self, statement: str | Prepared, parameters: QueryParameters, flags: int = 0) -> Response:
        """Run a statement, and decode all of the response."""
        response = self.ask(*self._request(statement, parameters), flags)
        if isinstance(response.message, Rows):
            parameters.paging_state = response.message.metadata.paging_state
        return response

    def page(self, statement: str | Prepared, parameters: QueryParameters) -> Page:
        """Run a statement, and decode only the head of the response."""
        ((_, page),) = self.page_of_each(statement, [parameters], 1)
        return page

    def pages(self, statement: str | Prepared, parameters: QueryParameters) -> Iterator[Page]:
        return paged(lambda: self.page(statement, parameters), parameters)

    def page_of_each(
        self, statement: str | Prepared, requests: Sequence[QueryParameters], in_flight_max: int
    ) -> Iterator[tuple[int, Page]]:
        """Run a statement many times at once. Yield the pages as they arrive, each with the index of its request."""
        pending: dict[int, int] = {}
        unsent = enumerate(requests)
        while True:
            for index, parameters in itertools.islice(unsent, in_flight_max - len(pending)):
                pending[stream := next(self._streams)] = index
                self.wire.send(stream, *self._request(statement, parameters))
            if not pending:
                return
            for stream, opcode, flags, body, _ in self._receive():
                # The stream may belong to an earlier call that has failed.
                if stream in pending:
                    index, page = pending.pop(stream), self._decode_page(opcode, flags, body)
                    requests[index].paging_state = page.paging_state
                    yield index, page

    def ask(self, opcode: int, body: bytes, flags: int = 0) -> Response:
        """Send any request, with its header's flags, and wait for the answer."""
        stream = next(self._streams)
        self.wire.send(stream, opcode, body, flags)
        _, response = self._answer(stream)
        if isinstance(response.message, RequestError):
            raise response.message
        return response

    def close(self) -> None:
        """Also end another thread's wait for a response, so that the server sees the connection close."""
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)
        self.wire.close()
        self.socket.close()

    def _request(self, statement: str | Prepared, parameters: QueryParameters) -> tuple[int, bytes]:
        if isinstance(statement, str):
            return codes.QUERY, messages.encode_query(self.wire.version, statement, parameters)
        own_id, result_id = statement.statement_id, statement.result_metadata_id
        return codes.EXECUTE, messages.encode_execute(self.wire.version, own_id, result_id, parameters)

    def _decode_page(self, opcode: int, flags: int, body: bytes) -> Page:
        if opcode != codes.RESULT:
            error = messages.decode_response(self.wire.version, opcode, flags, body).message
            raise error if isinstance(error, RequestError) else ClientError("an answer isn't a result")
        return messages.decode_page(flags, body, in_columns=self._in_columns)

    def _shake_hands(self, role: str, credentials: tuple[str, str], startup: Mapping[str, str]) -> None:
        wire = self.wire
        wire.start(0, startup)
        opcode, (message, *_) = self._answer(0)
        if opcode == codes.ERROR and wire.server_version not in (0, wire.version):
            raise ClientError(
                f"{self._name} doesn't speak protocol version {wire.version}, but {wire.server_version}"
            )
        if opcode == codes.AUTHENTICATE:
            user, password = credentials
            if not user:
                raise LoginWanted(f"{self._name} asks for a user and a password")
            token = f"{role}\0{user}\0{password}".encode()
            wire.send(0, codes.AUTH_RESPONSE, messages.encode_auth_response(token))
            opcode, (message, *_) = self._answer(0)
        if isinstance(message, RequestError):
            failure = LoginRefused if isinstance(message, BadCredentials) else ClientError
            raise failure(f"{self._name} refused the connection: {message.message}")
        if wire.state is not State.READY:
            raise ClientError(
                f"{self._name} answered the handshake with message {opcode}, expected {codes.READY}"
            )

    def _answer(self, stream: int) -> tuple[int, Response]:
        while True:
            for answered, opcode, flags, body, _ in self._receive():
                if answered == stream:
                    return opcode, messages.decode_response(self.wire.version, opcode, flags, body)

    def _receive(self) -> list[Envelope]:
        """Send what is queued, and wait for at least one response."""
        wire = self.wire
        try:
            self.socket.sendall(wire.take_outgoing())
            while wire.error is None:
                with suppress(*[TimeoutError] if self.is_patient else []):
                    data = self.socket.recv(RECEIVE_BYTES)
                    if not data:
                        raise ClientError(f"{self._name} closed the connection")
                    if envelopes := wire.receive(data):
                        return envelopes
            raise ClientError(f"{self._name} broke the protocol: {wire.error.message}")
        except TimeoutError as error:
            raise ClientError(f"{self._name} doesn't answer") from error
        except OSError as error:
            raise ClientError(f"the connection to {self._name} is lost: {error.strerror or error}") from error
