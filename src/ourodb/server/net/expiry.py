"""Finds out when the certificates that a node depends on expire: its own, its authorities', and its clients'.

A file of authorities may hold many that don't matter here, such as the former one during a change, or a public bundle.
So only the authorities above the node's own certificate count, unless the file also serves to verify clients.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from ourodb.base import limits

if TYPE_CHECKING:
    from cryptography.x509 import Certificate

NODE: Final = "node"
AUTHORITY: Final = "authority"
CLIENT: Final = "client"
OWNERS: Final = (NODE, AUTHORITY, CLIENT)

BLOCK: Final = re.compile(rb"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)


class Expiry(NamedTuple):
    """The end of a certificate.

    Attributes:
        owner: one of ``OWNERS``.
        name: its subject's common name.
        at_s: a Unix time.
    """

    owner: str
    name: str
    at_s: int


class ClientExpiry:
    """Keeps the client's certificate that expires first, of those that were lately shown. ``activity.c`` does alike."""

    def __init__(self) -> None:
        self._first: Expiry | None = None
        self._shown_s = 0.0

    def note(self, name: str, at_s: int, now_s: float) -> None:
        """Note a verified certificate. One with the same name has replaced the kept one."""
        first = self.first(now_s)
        if first is None or first.name == name or at_s < first.at_s:
            self._first, self._shown_s = Expiry(CLIENT, name, at_s), now_s

    def first(self, now_s: float) -> Expiry | None:
        return self._first if now_s - self._shown_s < limits.CLIENT_CERTIFICATE_KEPT_SECONDS else None


def expiries(chain_pem: bytes, authorities_pem: bytes, *, verifies_clients: bool) -> list[Expiry]:
    """Return the ends of a node's certificate, which comes first in its chain, and of the authorities that count."""
    chain, trusted = _parsed(chain_pem), _parsed(authorities_pem)
    path = chain[:1]
    # A trusted authority ends the path, whoever has signed it.
    while path and path[-1] not in trusted:
        issuer = _issuer(path[-1], trusted) or _issuer(path[-1], chain)
        if issuer is None or issuer in path:
            break
        path.append(issuer)
    is_for_clients = verifies_clients or not any(one in trusted for one in path)
    others = [one for one in trusted if is_for_clients and one not in path]
    return [_expiry(NODE if one in chain[:1] else AUTHORITY, one) for one in (*path, *others)]


def _parsed(pem: bytes) -> list[Certificate]:
    """OpenSSL has accepted the file, so a certificate that the stricter parser refuses mustn't stop the node."""
    # A node without TLS doesn't pay for this import.
    from cryptography import x509

    found = []
    for block in BLOCK.findall(pem):
        with suppress(ValueError, x509.InvalidVersion):
            certificate = x509.load_pem_x509_certificate(block)
            # The parser reads names only on demand.
            _ = certificate.subject, certificate.issuer
            found.append(certificate)
    return found


def _issuer(certificate: Certificate, candidates: Sequence[Certificate]) -> Certificate | None:
    """An authority may have been renewed with its old key. Then the copy that lasts longest counts."""
    from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

    for one in sorted(candidates, key=lambda one: one.not_valid_after_utc, reverse=True):
        with suppress(ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
            certificate.verify_directly_issued_by(one)
            return one
    return None


def _expiry(owner: str, certificate: Certificate) -> Expiry:
    from cryptography.x509.oid import NameOID

    names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    name = str(names[0].value) if names else certificate.subject.rfc4514_string()
    return Expiry(owner, name, int(certificate.not_valid_after_utc.timestamp()))
