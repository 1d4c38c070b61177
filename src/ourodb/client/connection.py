"""A blocking CQL connection, for everything but the load: handshake, schema, preparing statements, ``ouro shell``.

The generator takes over the socket and the protocol state of a connected ``Client``, and continues without blocking.
"""

from __future__ import annotations

import itertools
import socket
from collections.abc import Mapping
from contextlib import suppress

from ourodb.base.trust import NO_TLS, Trust
from ourodb.cli.bench.options import BenchError, LoginRefused, LoginWanted, Options
from ourodb.cql.wire.client import ClientConnection
from ourodb.cql.wire.client_messages import (
    Prepared,
    Response,
    Rows,
    decode_response,
    encode_auth_response,
    encode_prepare,
    encode_query,
)
from ourodb.cql.wire.codes import AUTH_RESPONSE, AUTHENTICATE, ERROR, PREPARE, QUERY, READY, Consistency
from ourodb.cql.wire.connection import State
from ourodb.cql.wire.envelopes import Envelope
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import BadCredentials, ConfigurationProblem, RequestError

RECEIVE_BYTES = 1 << 16
"""Stays below 128 KiB: above that the C library maps new memory for each ``recv``, which dominates its cost."""
DRIVER_NAME = "OuroDB bench"


class Client:
    """A connection that runs one request at a time.

    Attributes:
        socket, wire: public so that a caller can take the connection over.
    """

    def __init__(
        self,
        address: tuple[str, int],
        version: int = 5,
        compression: str = "",
        credentials: tuple[str, str] = ("", ""),
        timeout_s: float = 10.0,
        driver_name: str = DRIVER_NAME,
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
            startup: extra options for STARTUP.

        Raises:
            BenchError: the server is unreachable, or refuses the connection.
        """
        self.address = address
        self._streams = itertools.cycle(range(1 << 15))
        try:
            self.socket = connection or socket.create_connection(address, timeout_s)
        except OSError as error:
            raise BenchError(f"can't connect to {self._named()}: {error.strerror or error}") from error
        self.socket.settimeout(timeout_s)
        if connection is None:
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            self.socket = trust.wrapped(self.socket)
        except (OSError, ConfigurationProblem) as error:
            self.socket.close()
            raise BenchError(f"no TLS with {self._named()}: {error}") from error
        self.wire = ClientConnection(version, compression)
        try:
            self._shake_hands(role, credentials, {"DRIVER_NAME": driver_name, **(startup or {})})
        except BaseException:
            self.close()
            raise

    def query(self, statement: str) -> list[list[bytes | None]]:
        """Run a statement and return its rows, with cells in wire format.

        Raises:
            RequestError: the server refused it.
            BenchError: the connection is lost.
        """
        parameters = QueryParameters(Consistency.ONE, False, [])
        message = self.ask(QUERY, encode_query(self.wire.version, statement, parameters)).message
        return message.rows if isinstance(message, Rows) else []

    def prepare(self, statement: str) -> Prepared:
        """Prepare a statement; raises as ``query``."""
        message = self.ask(PREPARE, encode_prepare(self.wire.version, statement)).message
        assert isinstance(message, Prepared)
        return message

    def ask(self, opcode: int, body: bytes, flags: int = 0) -> Response:
        """Send any request, with its header's flags, and wait for the answer; raises as ``query``."""
        stream = next(self._streams)
        self.wire.send(stream, opcode, body, flags)
        _, response = self._answer(stream)
        if isinstance(response.message, RequestError):
            raise response.message
        return response

    def close(self) -> None:
        self.wire.close()
        self.socket.close()

    def _shake_hands(self, role: str, credentials: tuple[str, str], startup: Mapping[str, str]) -> None:
        wire = self.wire
        wire.start(0, startup)
        opcode, (message, *_) = self._answer(0)
        if opcode == ERROR and wire.server_version not in (0, wire.version):
            raise BenchError(
                f"{self._named()} doesn't speak protocol version {wire.version}, but {wire.server_version}"
            )
        if opcode == AUTHENTICATE:
            user, password = credentials
            if not user:
                raise LoginWanted(f"{self._named()} asks for a user and a password")
            token = f"{role}\0{user}\0{password}".encode()
            wire.send(0, AUTH_RESPONSE, encode_auth_response(token))
            opcode, (message, *_) = self._answer(0)
        if isinstance(message, RequestError):
            failure = LoginRefused if isinstance(message, BadCredentials) else BenchError
            raise failure(f"{self._named()} refused the connection: {message.message}")
        if wire.state is not State.READY:
            raise BenchError(
                f"{self._named()} answered the handshake with message {opcode}, expected {READY}"
            )

    def _answer(self, stream: int) -> tuple[int, Response]:
        while True:
            for answered, opcode, flags, body, _ in self._receive():
                if answered == stream:
                    return opcode, decode_response(self.wire.version, opcode, flags, body)

    def _receive(self, *, is_patient: bool = False) -> list[Envelope]:
        """Send what is queued, and wait for at least one response; if ``is_patient``, beyond the timeout."""
        wire = self.wire
        try:
            self.socket.sendall(wire.take_outgoing())
            while wire.error is None:
                with suppress(*[TimeoutError] if is_patient else []):
                    data = self.socket.recv(RECEIVE_BYTES)
                    if not data:
                        raise BenchError(f"{self._named()} closed the connection")
                    if envelopes := wire.receive(data):
                        return envelopes
            raise BenchError(f"{self._named()} broke the protocol: {wire.error.message}")
        except TimeoutError as error:
            raise BenchError(f"{self._named()} doesn't answer") from error
        except OSError as error:
            raise BenchError(
                f"the connection to {self._named()} is lost: {error.strerror or error}"
            ) from error

    def _named(self) -> str:
        host, port = self.address
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def connect(options: Options, address: tuple[str, int], startup: Mapping[str, str] | None = None) -> Client:
    """Connect as a run's options say. Raises as ``Client``."""
    version, compression, login = options.protocol, options.wire_compression, (options.user, options.password)
    return Client(
        address, version, compression, login, options.timeout_s, startup=startup, trust=options.trust
    )
