"""Creates a private certificate authority and issues certificates, for local rings and ``ouro certificates``."""

from __future__ import annotations

import datetime as dt
import ipaddress
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from ourodb.base.secret import replace_file
from ourodb.client.credentials import CA

NODE: Final = "node.pem"
"""Certificate and key."""
PUBLIC: Final = 0o644
"""The mode of a file without a key."""
DAYS: Final = 3650
COMMON_NAME_MAX: Final = 64
"""RFC 5280, appendix A."""

OF_NODES: Final = (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH)
OF_CLIENTS: Final = (ExtendedKeyUsageOID.CLIENT_AUTH,)
"""So that no client can pass for a node."""


class Signed(NamedTuple):
    """A certificate with its key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def public(self) -> bytes:
        """The certificate, in PEM."""
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def secret(self) -> bytes:
        """The key, in PEM."""
        return self.key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )


def make_authority(folder: Path, addresses: Iterable[str]) -> None:
    """CA and NODE in the folder, unless they are there. The authority's key isn't kept: it signs nothing more."""
    if (folder / CA).exists() and (folder / NODE).exists():
        return
    authority = new_authority("OuroDB ring on this machine")
    node = issue(authority, "OuroDB node", ["localhost", *addresses], OF_NODES)
    replace_file(folder / NODE, node.public + node.secret)
    replace_file(folder / CA, authority.public, PUBLIC)


def new_authority(name: str, above: Signed | None = None) -> Signed:
    """Create an authority that is valid for DAYS.

    Args:
        above: the authority that signs it; None makes a root.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    signs_certificates = x509.KeyUsage(
        digital_signature=False, content_commitment=False, key_encipherment=False, data_encipherment=False,
        key_agreement=False, key_cert_sign=True, crl_sign=True, encipher_only=False, decipher_only=False,
    )  # fmt: skip
    draft = (
        _draft(name, key, above, DAYS)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        # Python's clients insist on it since 3.13.
        .add_extension(signs_certificates, critical=True)
    )
    return Signed(draft.sign(key if above is None else above.key, hashes.SHA256()), key)


def issue(
    authority: Signed,
    name: str,
    hosts: Sequence[str],
    purposes: Sequence[x509.ObjectIdentifier],
    days: int = DAYS,
) -> Signed:
    """A certificate with a new key; it ends with its authority at the latest.

    Args:
        hosts: names and addresses by which clients call its owner.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    draft = _draft(name, key, authority, days).add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
    if hosts:
        draft = draft.add_extension(x509.SubjectAlternativeName(map(_host, hosts)), critical=False)
    return Signed(draft.sign(authority.key, hashes.SHA256()), key)


def _host(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _draft(
    name: str, key: ec.EllipticCurvePrivateKey, authority: Signed | None, days: int
) -> x509.CertificateBuilder:
    now = dt.datetime.now(dt.UTC)
    end = now + dt.timedelta(days=days)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name[:COMMON_NAME_MAX])])
    signing = key if authority is None else authority.key
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject if authority is None else authority.certificate.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        # Clocks of other machines may be behind.
        .not_valid_before(now - dt.timedelta(days=1))
        .not_valid_after(end if authority is None else min(end, authority.certificate.not_valid_after_utc))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        # By which an authority is told from a former one of the same name.
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signing.public_key()), critical=False
        )
    )
