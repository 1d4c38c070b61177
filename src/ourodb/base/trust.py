"""The client's side of TLS: which certificates it trusts, and which one it presents."""

from __future__ import annotations

import os
import socket
import ssl
from collections.abc import Mapping
from typing import Final, NamedTuple

from ourodb.config import expanded
from ourodb.errors import ConfigurationProblem

VARIABLES: Final = ("OURO_TLS_CA", "OURO_TLS_CERT", "OURO_TLS_KEY")


class Trust(NamedTuple):
    """Paths of a client's PEM files; all empty means no TLS.

    Attributes:
        ca: the authority that must have signed the servers' certificates: a root or any link of their chain. Host names
            aren't verified, because nodes move.
        cert, key: presented to servers that ask for a client certificate; the key may be in the same file.
    """

    ca: str = ""
    cert: str = ""
    key: str = ""

    def context(self) -> ssl.SSLContext | None:
        """Return a client's TLS context; None without TLS.

        Raises:
            ConfigurationProblem: the files can't be used.
        """
        if not self.ca:
            if self.cert or self.key:
                raise ConfigurationProblem(
                    "--tls-cert takes --tls-ca, the authority that signed the servers' certificates"
                )
            return None
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        try:
            context.load_verify_locations(expanded(self.ca))
            if self.cert:
                context.load_cert_chain(expanded(self.cert), expanded(self.key or self.cert))
        except (OSError, ssl.SSLError) as error:
            reason = getattr(error, "strerror", None) or error
            raise ConfigurationProblem(
                f"{self.ca} {self.cert} {self.key}: not to be used for TLS ({reason})"
            ) from error
        return context

    def wrapped(self, connection: socket.socket) -> socket.socket:
        """Wrap the connection in TLS, if configured. Raises OSError if the server is untrusted or has no TLS."""
        context = self.context()
        return connection if context is None else context.wrap_socket(connection)

    def variables(self) -> dict[str, str]:
        """Return the environment variables that pass these paths to another process."""
        return dict(zip(VARIABLES, self, strict=True))


NO_TLS: Final = Trust()


def trust_of(environment: Mapping[str, str] = os.environ) -> Trust:
    """Read the paths from environment variables."""
    return Trust(*(environment.get(name, "") for name in VARIABLES))
