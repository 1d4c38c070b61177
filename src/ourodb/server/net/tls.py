"""TLS on a node's ports: its certificate, its authorities, and plain and TLS connections on one port.

A running ring adopts TLS node by node. At first it is *optional*: clients and nodes without TLS are still served, and
nodes try TLS with each other first. Then it is *required*.

Certificates are reloaded when their files change, so a renewal needs no restart. The files may change in any order:
until they match again, the node keeps the old ones (``server.net.certificates``).
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import sys
import time
from collections.abc import Callable
from functools import partial
from getpass import getpass
from pathlib import Path
from typing import Any, Final, NamedTuple, cast

import structlog

from ourodb.base import limits
from ourodb.config import Config, expanded
from ourodb.errors import ConfigurationProblem
from ourodb.server.net.callers import Proof
from ourodb.server.net.certificates import EXPIRED, Certificates, reason_of
from ourodb.server.net.expiry import ClientExpiry, Expiry, expiries
from ourodb.server.net.sockets import hand_over

log = structlog.get_logger()

HANDSHAKE_SECONDS_MAX: Final = 10.0
LOOK_SECONDS: Final = 1.0
"""The interval between checks for changed files."""
AGAIN_SECONDS: Final = 30.0
"""The interval between retries of unchanged files that were rejected: a certificate may have become valid."""
UNUSED: Final = "the files for TLS have changed, but the node goes on with the former ones"
NONE_SHOWN: Final = "PEER_DID_NOT_RETURN_A_CERTIFICATE"
HANDSHAKE: Final = b"\x16"
"""The first byte of a TLS connection; no message of CQL, HTTP or a peer begins so."""

READ_BYTES: Final = 256 * 1024
"""What is decrypted at a time, at most."""

ProtocolFactory = Callable[[], asyncio.BaseProtocol]
DataFactory = Callable[[], asyncio.Protocol]


NOBODY: Final = asyncio.Protocol()
"""A protocol that ignores everything."""


class Decrypted(asyncio.BufferedProtocol):
    """Passes decrypted bytes to a protocol, from one buffer that all connections of a loop share.

    For a plain protocol uvloop gets new memory from the kernel on every read, which takes longer than the decryption.
    """

    __slots__ = ("_inner", "_room")

    def __init__(self, inner: asyncio.Protocol, room: memoryview) -> None:
        """
        Args:
            room: the shared buffer; nothing stays in it between reads.
        """
        self._inner = inner
        self._room = room

    def hand_over(self, inner: asyncio.Protocol) -> None:
        """Pass all further events to another protocol."""
        self._inner = inner

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the shared buffer; ``buffer_updated`` follows before another connection gets it."""
        return self._room

    def buffer_updated(self, nbytes: int) -> None:
        self._inner.data_received(bytes(self._room[:nbytes]))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._inner.connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        # uvloop keeps this object for as long as the connection's own, to which the protocol refers.
        inner, self._inner = self._inner, NOBODY
        inner.connection_lost(exc)

    def eof_received(self) -> bool | None:
        return self._inner.eof_received()

    def pause_writing(self) -> None:
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._inner.resume_writing()


class _Handshake(ssl.SSLObject):
    """Reports why a caller's certificate is refused, since the loop closes such a connection silently."""

    refuse: Callable[[str], None]
    shown: ClientExpiry | None

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
        except ssl.SSLError as error:
            if isinstance(error, ssl.SSLCertVerificationError) or error.reason == NONE_SHOWN:
                self.refuse(reason_of(error))
            raise
        if self.shown is not None and (verified := cast(dict[str, Any], self.getpeercert())):
            names = dict(pair for part in verified["subject"] for pair in part)
            ends_s = ssl.cert_time_to_seconds(verified["notAfter"])
            self.shown.note(names.get("commonName", ""), ends_s, time.time())


class _Newest(ssl.SSLContext):
    """The context of a port, which the loop keeps for good: it begins each connection with the newest certificates."""

    newest: Callable[[], ssl.SSLContext]
    refuse: Callable[[str], None]
    shown: ClientExpiry | None

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        context = self.newest()
        context.sslobject_class = _Handshake
        handshake = cast(_Handshake, context.wrap_bio(*arguments, **options))
        handshake.refuse, handshake.shown = self.refuse, self.shown
        return handshake


class Pems(NamedTuple):
    """The contents of a node's files for TLS."""

    certificate: bytes
    key: bytes
    authorities: bytes


class Tls:
    """One node's TLS settings and certificates.

    Attributes:
        is_required: plain connections are refused.
        asks_clients: clients and operators have to present a certificate.
        certificates: those that new connections get.
        pems: what those were read from, for PostgreSQL.
        clients, operators, peers: the contexts of the three ports.
    """

    def __init__(
        self, cert: Path, key: Path, ca: Path | None, *, is_required: bool, asks_clients: bool
    ) -> None:
        """
        Args:
            ca: authorities that other nodes' certificates, and those of clients, have to be signed by.
        Raises:
            ConfigurationProblem: the files can't be used.
        """
        self.is_required = is_required
        self.asks_clients = asks_clients
        self._cert, self._key, self._ca = cert, key, ca
        self._room = memoryview(bytearray(READ_BYTES))
        self._passphrase: str | None = None
        self._unused = ""
        """Why what is in the files now isn't used."""
        self._told_s: dict[str, float] = {}
        """By kind of caller: when the log last said that one was refused."""
        self._shown = ClientExpiry()
        self._expiries: tuple[Pems | None, list[Expiry]] = None, []
        """Cache: the files' contents, and the ends of their certificates."""
        self._seen, self._read_s = self._stamps(), time.monotonic()
        self.certificates, self.pems = self._read(self._ask_for_passphrase)
        self.clients = self._port("client", lambda: self.certificates.clients)
        self.operators = self._port("operator", lambda: self.certificates.operators)
        self.peers = self._port("node", lambda: self.certificates.peers)

    def decrypted(self, protocol: asyncio.Protocol) -> Decrypted:
        """Wrap the protocol of a TLS connection; all such connections belong to one loop."""
        return Decrypted(protocol, self._room)

    def between_nodes(self, protocol: asyncio.Protocol, *, is_caller: bool) -> Decrypted:
        """The same for a connection between nodes."""
        proof = Proof(protocol, self.certificates, partial(self._tell_refused, "node"), is_caller=is_caller)
        decrypted = self.decrypted(proof)
        proof.hand_over = decrypted.hand_over
        return decrypted

    def look(self) -> None:
        """Reload the files if they have changed; keep the old certificates while the files don't match."""
        seen, now_s = self._stamps(), time.monotonic()
        if seen == self._seen and not (self._unused and now_s - self._read_s >= AGAIN_SECONDS):
            return
        self._seen, self._read_s = seen, now_s
        try:
            renewed, pems = self._read(self._known_passphrase)
            if (flaw := renewed.flaw()) is not None and self.certificates.flaw() is None:
                raise ConfigurationProblem(self._format_flaw(flaw))
        except ConfigurationProblem as error:
            if str(error) != self._unused:
                log.warning(UNUSED, reason=str(error))
            self._unused = str(error)
        else:
            self.certificates, self.pems, self._unused = renewed, pems, ""
            log.info("certificate read again", path=str(self._cert))

    def warnings(self, *, is_alone: bool) -> list[str]:
        """Return the warnings for the operator.

        Args:
            is_alone: there are no other nodes, so ``--tls-ca`` may be meant for clients only.
        """
        found = [f"{UNUSED}: {self._unused}"] if self._unused else []
        flaw = self.certificates.flaw()
        if flaw is not None and (flaw.verify_code == EXPIRED or not is_alone):
            found.append(self._format_flaw(flaw))
        return found

    def expiries(self, now_s: float) -> list[Expiry]:
        """Return the ends of the certificates in use, and of the first to expire that a client has lately shown."""
        pems = self.pems
        if self._expiries[0] is not pems:
            self._expiries = (
                pems,
                expiries(pems.certificate, pems.authorities, verifies_clients=self.asks_clients),
            )
        return [*self._expiries[1], *filter(None, [self._shown.first(now_s)])]

    def _format_flaw(self, flaw: ssl.SSLCertVerificationError) -> str:
        if flaw.verify_code == EXPIRED:
            return f"--tls-cert {self._cert} has expired, or its authority has: renew it"
        return (
            f"nodes with --tls-ca {self._ca} refuse --tls-cert {self._cert} ({reason_of(flaw)}): it has to be a"
            " server's certificate, valid now, with its chain up to an authority in that file"
        )

    def _read(self, passphrase: Callable[[], str]) -> tuple[Certificates, Pems]:
        paths = self._cert, self._key, self._ca
        certificates = Certificates(*paths, passphrase, asks_clients=self.asks_clients)
        try:
            return certificates, Pems(*(path.read_bytes() if path else b"" for path in paths))
        except OSError as error:
            raise ConfigurationProblem(f"can't read {error.filename}: {error.strerror}") from error

    def _ask_for_passphrase(self) -> str:
        """Prompt for the key's passphrase. Only at the start: later a prompt would block the node."""
        if self._passphrase is None and sys.stdin is not None and sys.stdin.isatty():
            self._passphrase = getpass(f"Passphrase of {self._key}: ")
        return self._known_passphrase()

    def _known_passphrase(self) -> str:
        if self._passphrase is None:
            raise ConfigurationProblem(
                f"the key in {self._key} has a passphrase; write one without: openssl pkey -in {self._key} -out FILE"
            )
        return self._passphrase

    def _stamps(self) -> list[tuple[int, ...]]:
        found: list[tuple[int, ...]] = []
        for path in filter(None, (self._cert, self._key, self._ca)):
            try:
                stat = path.stat()
            except OSError:
                found.append(())
            else:
                # The time of change also tells of new permissions, and of a copy that has kept its old date.
                found.append((stat.st_ctime_ns, stat.st_size, stat.st_ino))
        return found

    def _port(self, caller: str, newest: Callable[[], ssl.SSLContext]) -> ssl.SSLContext:
        context = _Newest(ssl.PROTOCOL_TLS_SERVER)
        context.newest, context.refuse = newest, partial(self._tell_refused, caller)
        # Each node reports its own certificate.
        context.shown = None if caller == "node" else self._shown
        return context

    def _tell_refused(self, caller: str, reason: str) -> None:
        now_s = time.monotonic()
        if caller not in self._told_s or now_s - self._told_s[caller] >= limits.PEER_COMPLAINTS_INTERVAL_S:
            self._told_s[caller] = now_s
            log.warning("a certificate is refused", of=caller, reason=reason, tls_ca=str(self._ca))


def tls_of(config: Config) -> Tls | None:
    """Return the configured TLS, or None if there is no certificate.

    Raises:
        ConfigurationProblem: something is missing, or can't be used.
    """
    if not config.tls_cert:
        for name in ("tls_key", "tls_ca"):
            if getattr(config, name):
                raise ConfigurationProblem(f"--{name.replace('_', '-')} takes --tls-cert")
        return None
    asks_clients = config.tls_clients == "certificate"
    if asks_clients and not config.tls_ca:
        raise ConfigurationProblem(
            "--tls-clients certificate takes --tls-ca, with the authority that signed them"
        )
    cert = expanded(config.tls_cert)
    return Tls(
        cert,
        expanded(config.tls_key) if config.tls_key else cert,
        expanded(config.tls_ca) if config.tls_ca else None,
        is_required=config.tls == "required",
        asks_clients=asks_clients,
    )


async def serve(
    loop: asyncio.AbstractEventLoop,
    factory: DataFactory,
    listening: socket.socket,
    tls: Tls | None,
    *,
    to_peers: bool = False,
) -> asyncio.AbstractServer | Mixed:
    """Accept connections on a socket.

    Args:
        tls: None: only plain connections.
        to_peers: this is the port for other nodes.
    """
    if tls is None:
        return await loop.create_server(factory, sock=listening, backlog=limits.BACKLOG)

    def secure() -> asyncio.BaseProtocol:
        return tls.between_nodes(factory(), is_caller=False) if to_peers else tls.decrypted(factory())

    context = tls.peers if to_peers else tls.clients
    if not tls.is_required:
        return Mixed(loop, factory, secure, listening, context)
    return await loop.create_server(
        secure,
        sock=listening,
        backlog=limits.BACKLOG,
        ssl=context,
        ssl_handshake_timeout=HANDSHAKE_SECONDS_MAX,
    )


class Mixed:
    """A server for both plain and TLS connections, which it tells apart by their first byte."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        factory: ProtocolFactory,
        secure: ProtocolFactory,
        listening: socket.socket,
        context: ssl.SSLContext,
    ) -> None:
        """
        Args:
            factory, secure: make the protocols of connections without TLS, and of those with it.
        """
        self._loop = loop
        self._factory = factory
        self._secure = secure
        self._socket = listening
        self._context = context
        listening.setblocking(False)
        listening.listen(limits.BACKLOG)
        self._accepting = loop.create_task(self._accept())
        self._greeting: set[asyncio.Task[None]] = set()

    def close(self) -> None:
        """Stop accepting connections."""
        self._accepting.cancel()
        for task in self._greeting:
            task.cancel()
        self._socket.close()

    async def _accept(self) -> None:
        while True:
            try:
                connection, _ = await self._loop.sock_accept(self._socket)
            except OSError as error:
                log.warning("a connection can't be accepted", reason=str(error))
                await asyncio.sleep(1)
                continue
            task = self._loop.create_task(self._greet(connection))
            self._greeting.add(task)
            task.add_done_callback(self._greeting.discard)

    async def _greet(self, connection: socket.socket) -> None:
        try:
            async with asyncio.timeout(HANDSHAKE_SECONDS_MAX):
                is_tls = await self._first_byte(connection) == HANDSHAKE
                factory, context = (self._secure, self._context) if is_tls else (self._factory, None)
                await hand_over(
                    connection, self._loop.connect_accepted_socket(factory, connection, ssl=context)
                )
        except OSError, TimeoutError:
            connection.close()
        except asyncio.CancelledError:
            connection.close()
            raise

    async def _first_byte(self, connection: socket.socket) -> bytes:
        """Peek at a connection's first byte."""
        connection.setblocking(False)
        arrived: asyncio.Future[None] = self._loop.create_future()
        handle = connection.fileno()
        self._loop.add_reader(handle, lambda: None if arrived.done() else arrived.set_result(None))
        try:
            await arrived
        finally:
            self._loop.remove_reader(handle)
        return connection.recv(1, socket.MSG_PEEK)
