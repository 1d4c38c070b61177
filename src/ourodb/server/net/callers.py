"""Lets a node authenticate as a caller with a certificate that is valid only for servers.

Public authorities leave ``clientAuth`` out of their certificates. OpenSSL refuses such a certificate from the end that
opens a connection, and Python can't override that. So the caller presents none, and announces by ALPN that it will
prove its identity. The two nodes then run a second handshake inside the connection with the roles swapped, in which the
called node checks the caller's certificate as a server's. The second handshake's keys aren't used.

The caller starts the peer protocol only after it has read that handshake's last message, so the two never mix.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from typing import Final, cast

from ourodb.base import limits
from ourodb.server.net.certificates import PROVES, WILL_PROVE, Certificates, reason_of
from ourodb.server.net.sockets import fit_to_distance

NO_CERTIFICATE: Final = "it shows no certificate"


class Proof(asyncio.Protocol):
    """Handles a connection between nodes until the called one has verified a certificate.

    Attributes:
        hand_over: passes the connection to another protocol; set by the owner.
    """

    hand_over: Callable[[asyncio.Protocol], None]
    _transport: asyncio.Transport
    _handshake: ssl.SSLObject

    def __init__(
        self,
        inner: asyncio.Protocol,
        certificates: Certificates,
        refuse: Callable[[str], None],
        *,
        is_caller: bool,
    ) -> None:
        """
        Args:
            inner: gets the connection once it is verified; a caller's also learns if it is lost before.
            refuse: called with the reason when the called node ends the connection.
        """
        self._inner = inner
        self._certificates = certificates
        self._refuse = refuse
        self._is_caller = is_caller
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._deadline: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        outer: ssl.SSLObject = transport.get_extra_info("ssl_object")
        if outer.selected_alpn_protocol() == WILL_PROVE:
            context = self._certificates.proving if self._is_caller else self._certificates.checking
            self._handshake = context.wrap_bio(self._incoming, self._outgoing, server_side=self._is_caller)
            self._deadline = asyncio.get_running_loop().call_later(
                limits.PEER_HANDSHAKE_MS_MAX / 1000 + fit_to_distance(transport),
                self._end,
                "it takes too long to show its certificate",
            )
            self.data_received(b"")
        elif self._is_caller or outer.context.verify_mode == ssl.CERT_NONE or outer.getpeercert():
            self._pass()
        else:
            self._end(NO_CERTIFICATE)

    def data_received(self, data: bytes) -> None:
        if self._deadline is None:
            return
        self._incoming.write(data)
        try:
            self._handshake.do_handshake()
        except ssl.SSLWantReadError:
            self._transport.write(self._outgoing.read())
        except ssl.SSLError as error:
            self._end(reason_of(error))
        else:
            self._transport.write(self._outgoing.read())
            if self._handshake.selected_alpn_protocol() == PROVES:
                self._pass()
            else:
                self._end(NO_CERTIFICATE)

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_waiting()
        if self._is_caller:
            self._inner.connection_lost(exc)

    def _pass(self) -> None:
        self._stop_waiting()
        self.hand_over(self._inner)
        self._inner.connection_made(self._transport)

    def _end(self, reason: str) -> None:
        self._stop_waiting()
        if not self._is_caller:
            self._refuse(reason)
        self._transport.abort()

    def _stop_waiting(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None
