"""``ouro certificates``: creates a private certificate authority, and certificates for nodes and clients.

The folder keeps the authority's key, so the same command adds machines later, and renews certificates.
"""

from __future__ import annotations

import datetime as dt
import ipaddress
import re
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from ourodb.base.secret import replace_file
from ourodb.cli.output import refuse
from ourodb.client.credentials import CA
from ourodb.client.local.authority import OF_CLIENTS, OF_NODES, PUBLIC, Signed, issue, new_authority
from ourodb.config import expanded
from ourodb.errors import ConfigurationProblem

CA_KEY: Final = "ca.key"
NAME: Final = re.compile(r"(\*\.)?[A-Za-z0-9_][A-Za-z0-9_-]{0,62}(\.[A-Za-z0-9_-]{1,63})*")


def certificates(machines: Sequence[str], clients: Sequence[str], out: str, days: int) -> int:
    """Write the certificates, and return the exit code.

    Args:
        machines: each machine's names and addresses, separated by commas; its file is named after the first.
    """
    folder = expanded(out)
    try:
        files = _files(machines, clients)
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        is_new = not (folder / CA).exists() and not (folder / CA_KEY).exists()
        authority = _make_authority(folder) if is_new else _read_authority(folder)
        descriptions = {CA: "the authority: for all nodes and clients"}
        if is_new:
            descriptions[CA_KEY] = "its key, which signs more: keep it private"
        for file, (name, hosts) in files.items():
            signed = issue(authority, name, hosts, OF_NODES if hosts else OF_CLIENTS, days)
            what = (
                "renewed" if (folder / file).exists() else "for that machine" if hosts else "for that client"
            )
            replace_file(folder / file, signed.public + signed.secret)
            descriptions[file] = f"{what}; valid until {signed.certificate.not_valid_after_utc:%Y-%m-%d}"
    except ConfigurationProblem as problem:
        return refuse(f"ouro certificates: {problem}")
    except OSError as error:
        return refuse(
            f"ouro certificates: can't use {error.filename or folder}: {error.strerror}\n"
            "Name another folder with --out"
        )
    width = max(map(len, descriptions))
    print(f"In {folder}:")
    for file, what in descriptions.items():
        print(f"  {file:{width}}  {what}" if width + len(what) <= 76 else f"  {file}\n      {what}")
    first = shlex.quote(next(iter(files)))
    if machines:
        print(f"Copy {CA} and its own file to each machine, and start its nodes with:")
        print(f"  --tls-ca {CA} --tls-cert {first}")
    else:
        print(f"Copy {CA} and its own file to each client, and ask with:")
        print(f"  ouro --tls-ca {CA} --tls-cert {first} status")
    return 0


def _files(machines: Sequence[str], clients: Sequence[str]) -> dict[str, tuple[str, list[str]]]:
    """Map each file name to its certificate's subject and host names.

    Raises:
        ConfigurationProblem: no machine or client is given, or a name is invalid.
    """
    owners = [(machine.split(",")[0], machine.split(",")) for machine in machines]
    owners += [(client, []) for client in clients]
    if not owners:
        raise ConfigurationProblem("name the machines: ouro certificates 10.0.0.1 10.0.0.2")
    files: dict[str, tuple[str, list[str]]] = {}
    for name, hosts in owners:
        for each in hosts or [name]:
            if not NAME.fullmatch(each) and not _is_address(each):
                raise ConfigurationProblem(
                    f"'{each}' is no address, and no name\nA name has letters, digits, dots and dashes, and no port"
                )
        file = name.replace("*", "_").replace(":", "_") + ".pem"
        if file.lower() == CA or file in files:
            raise ConfigurationProblem(f"two files would be called {file}; choose another name")
        files[file] = name, hosts
    return files


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return "%" not in text


def _make_authority(folder: Path) -> Signed:
    authority = new_authority("OuroDB authority")
    replace_file(folder / CA_KEY, authority.secret)
    replace_file(folder / CA, authority.public, PUBLIC)
    return authority


def _read_authority(folder: Path) -> Signed:
    """Load the folder's authority. Raises ConfigurationProblem if it can't sign, OSError if it is unreadable."""
    advice = "Name another folder with --out, for a new authority"
    try:
        known = x509.load_pem_x509_certificates((folder / CA).read_bytes())
        key = load_pem_private_key((folder / CA_KEY).read_bytes(), None)
    except FileNotFoundError, ValueError, TypeError, UnsupportedAlgorithm:
        known, key = [], None
    # While authorities are being changed the file has several.
    for certificate in known:
        if isinstance(key, ec.EllipticCurvePrivateKey) and certificate.public_key() == key.public_key():
            if certificate.not_valid_after_utc <= dt.datetime.now(dt.UTC):
                raise ConfigurationProblem(f"the authority in {folder} has expired\n{advice}")
            return Signed(certificate, key)
    raise ConfigurationProblem(f"{folder} has no {CA} with its {CA_KEY}\n{advice}")
