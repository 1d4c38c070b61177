"""Certificates as authorities of several kinds issue them."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from pathlib import Path

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from ourodb.base.ports import Address
from ourodb.base.trust import Trust
from ourodb.client.local.authority import Signed, issue, new_authority

FOR_SERVERS = (ExtendedKeyUsageOID.SERVER_AUTH,)
CHAIN, KEY = "fullchain.pem", "privkey.pem"


class Authority:
    """A root that signs by an intermediate, as public ones do.

    Attributes:
        path: of the root's certificate.
    """

    def __init__(self, path: Path) -> None:
        root = new_authority(f"root in {path.name}")
        self._intermediate = new_authority(f"intermediate of {path.name}", root)
        self.path = path
        path.write_bytes(root.public)

    def files(self, purposes: Sequence[x509.ObjectIdentifier], days: int = 90) -> dict[str, bytes]:
        """What CHAIN and KEY have of a new certificate."""
        return files_of(issue(self._intermediate, "node", ["localhost"], purposes, days), self._intermediate)


def files_of(signed: Signed, *above: Signed) -> dict[str, bytes]:
    return {CHAIN: b"".join(each.public for each in (signed, *above)), KEY: signed.secret}


def put(folder: Path, files: dict[str, bytes], *names: str) -> None:
    """Write these files, or all."""
    folder.mkdir(exist_ok=True)
    for name in names or files:
        (folder / name).write_bytes(files[name])


def serial_of(files: dict[str, bytes]) -> int:
    return x509.load_pem_x509_certificates(files[CHAIN])[0].serial_number


def serial_at(address: Address, trust: Trust) -> int:
    """Of the certificate that a new connection is shown."""
    context = trust.context()
    assert context is not None
    with socket.create_connection(address, 30) as plain, context.wrap_socket(plain) as connection:
        return x509.load_der_x509_certificate(connection.getpeercert(binary_form=True) or b"").serial_number
