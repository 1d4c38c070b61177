"""Loads a node's certificate, key and authorities into SSL contexts, and checks that other nodes will accept them.

OpenSSL updates a context step by step, and one that has a new certificate without its key serves no connection. So
contexts are never changed. Each load of the files builds new ones, which the node uses only if all could be built.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from ourodb.errors import ConfigurationProblem

WILL_PROVE: Final = "ourodb-will-prove"
"""By ALPN: the calling node shows no certificate now, but afterwards (``server.net.callers``)."""
PROVES: Final = "ourodb-proves"
"""By ALPN, in that second handshake. No port agrees to it, so no port's handshake can be passed off as one."""

EXPIRED: Final = 10
WRONG_PURPOSE: Final = 26
"""X509_V_ERR_CERT_HAS_EXPIRED and X509_V_ERR_INVALID_PURPOSE, of OpenSSL's ``x509_vfy.h``."""
FLIGHTS: Final = 3
"""The most flights that each end sends in a handshake."""


class Certificates:
    """The contexts from one load of the files.

    Attributes:
        clients, operators, peers: for connections to the three ports. The admin port lets callers without a certificate
            in, since probes have none; ``server.net.admin`` serves them only ``/ready``.
        calling: for connections to other nodes.
        proving, checking: the caller's and the called node's end of ``server.net.callers``.
    """

    def __init__(
        self, cert: Path, key: Path, ca: Path | None, passphrase: Callable[[], str], *, asks_clients: bool
    ) -> None:
        """
        Args:
            passphrase: called if the key has one.
        Raises:
            ConfigurationProblem: the files can't be used.
        """
        self._cert, self._key, self._ca, self._passphrase = cert, key, ca, passphrase
        self.clients = self._server(ssl.CERT_REQUIRED if asks_clients else ssl.CERT_NONE)
        self.operators = self._server(ssl.CERT_OPTIONAL) if asks_clients else self.clients
        self.peers = self._server(ssl.CERT_OPTIONAL)
        self.proving = self._server(ssl.CERT_NONE)
        self.checking = self._client()
        for context in (self.proving, self.checking):
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            context.set_alpn_protocols([PROVES])
        self.proving.num_tickets = 0
        self.calling = self._client()
        self._show(self.calling)
        refusal = _refusal(self.calling, self.peers)
        if refusal is not None and refusal.verify_code == WRONG_PURPOSE:
            self.calling = self._client()
            self.calling.set_alpn_protocols([WILL_PROVE])
        if ca is None:
            self.calling.verify_mode = self.peers.verify_mode = ssl.CERT_NONE
        else:
            self.peers.set_alpn_protocols([WILL_PROVE])

    def flaw(self) -> ssl.SSLCertVerificationError | None:
        """Why a node with the same files would refuse this one now; without authorities, why any client would."""
        error = _refusal(self.checking, self.proving)
        return error if error is not None and (self._ca or error.verify_code == EXPIRED) else None

    def _server(self, verify_mode: ssl.VerifyMode) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.verify_mode = verify_mode
        self._show(context)
        if verify_mode != ssl.CERT_NONE:
            self._trust(context)
        return context

    def _client(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        # Nodes are known by their addresses, which move, and by the cluster's secret.
        context.check_hostname = False
        self._trust(context)
        return context

    def _show(self, context: ssl.SSLContext) -> None:
        try:
            context.load_cert_chain(self._cert, self._key, self._passphrase)
        except ssl.SSLError as error:
            what = (
                f"--tls-cert {self._cert} has no certificate with its key; name the key's file with --tls-key"
                if self._key == self._cert
                else f"--tls-cert {self._cert} and --tls-key {self._key} don't belong together"
            )
            raise ConfigurationProblem(f"{what} ({reason_of(error)})") from error
        except OSError as error:
            raise ConfigurationProblem(
                f"--tls-cert {self._cert} with --tls-key {self._key} can't be read: {reason_of(error)}"
            ) from error

    def _trust(self, context: ssl.SSLContext) -> None:
        """Without authorities the node's own certificate stands in, for the handshakes with itself."""
        # An authority needn't be a root: public ones hand out the chain without it.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        try:
            context.load_verify_locations(self._ca or self._cert)
        except OSError as error:
            raise ConfigurationProblem(
                f"{f'--tls-ca {self._ca}' if self._ca else self._cert} can't be used: {reason_of(error)}"
            ) from error


def reason_of(error: OSError) -> str:
    """Return an error's short reason, without the source locations that OpenSSL's errors include."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_message
    if isinstance(error, ssl.SSLError):
        return (error.reason or "not in PEM").lower().replace("_", " ")
    return error.strerror or str(error)


def _refusal(client: ssl.SSLContext, server: ssl.SSLContext) -> ssl.SSLCertVerificationError | None:
    """Why one end of a handshake in memory refuses the other's certificate."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(back, there), server.wrap_bio(there, back, server_side=True)
    for end in ends * FLIGHTS:
        try:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
        except ssl.SSLError as error:
            return error if isinstance(error, ssl.SSLCertVerificationError) else None
    return None
