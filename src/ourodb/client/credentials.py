"""The credentials and TLS settings that ``ouro`` commands present to nodes.

They come from ``ouro --user NAME --password PASSWORD COMMAND`` or from OURO_USER and OURO_PASSWORD; for TLS from
``--tls-ca`` and its siblings, or OURO_TLS_CA. Without a user name, a command on the node's machine proves to the admin
port that it can read the cluster's secret. The contact files of a folder's nodes give the paths of the secret and of
the TLS files.
"""

from __future__ import annotations

import os
import sys
import time
from base64 import b64encode
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from getpass import getpass
from pathlib import Path

from ourodb.base.contact import Contact, is_running, read_contact
from ourodb.base.ports import Address
from ourodb.base.secret import proof, secret_of
from ourodb.base.trust import NO_TLS, Trust, trust_of
from ourodb.client.local.residents import FOLDERS, Resident
from ourodb.config import ENVIRONMENT_PREFIX, expanded
from ourodb.errors import ConfigurationProblem

USER = f"{ENVIRONMENT_PREFIX}USER"
PASSWORD = f"{ENVIRONMENT_PREFIX}PASSWORD"
SECRET = "secret"
SECRET_VARIABLE = f"{ENVIRONMENT_PREFIX}SECRET"
CA = "ca.pem"


@dataclass
class Credentials:
    """The credentials of this command.

    Attributes:
        folder: the folder of the nodes that it addresses, if any.
        named: the TLS files from options and environment variables.
        secret: the cluster's secret, or @FILE, for nodes that keep it in no file.
        homes: these nodes' data folders, by their CQL and admin addresses.
        is_bound: such an address means that folder's node only, not another process that listens there.
        key: of a job, for the admin port of the node that started it (``server.net.gate``); then nothing else counts.
    """

    user: str = field(default_factory=lambda: os.environ.get(USER, ""))
    password: str = field(default_factory=lambda: os.environ.get(PASSWORD, ""))
    folder: str = ""
    named: Trust = field(default_factory=trust_of)
    secret: str = field(default_factory=lambda: os.environ.get(SECRET_VARIABLE, ""))
    homes: dict[Address, Path] = field(default_factory=dict)
    is_bound: bool = False
    key: str = ""

    def say(self, user: str | None, password: str | None, *tls: str | None) -> None:
        """Apply the command line's options, and prompt for a missing password.

        Args:
            tls: the fields of ``Trust``.
        Raises:
            OSError: the password file can't be read.
        """
        self.user = user or self.user
        self.password = read_password(password) if password else self.password
        if self.user and not self.password:
            self.password = ask_password(f"Password of {self.user}: ")
        self.named = Trust(*(said or before for said, before in zip(tls, self.named, strict=True)))

    def turn_to(self, folder: Path | None, nodes: Iterable[Resident], *, is_bound: bool = True) -> None:
        """Direct the command at these nodes of a folder; None for no folder."""
        self.folder = str(folder or "")
        self.homes = {
            (one.host, port): one.data.absolute() for one in nodes for port in (one.cql_port, one.admin_port)
        }
        self.is_bound = is_bound

    def is_stopped(self, address: Address) -> bool:
        """Whether the intended node is stopped, so that any server at its address is another one."""
        return self.is_bound and address in self.homes and not is_running(self.homes[address])

    @property
    def trust(self) -> Trust:
        """The TLS files for a node without a contact file."""
        found = (str(folder / CA) for folder in self._folders if (folder / CA).exists())
        return self.named if self.named.ca else self.named._replace(ca=next(found, ""))

    def trust_at(self, address: Address) -> Trust:
        """Return the TLS files for one node; the operator's options override the node's contact file."""
        if self.key:
            return NO_TLS
        contact = self._contact(address)
        if contact is None:
            return self.trust
        shown = self.named if self.named.cert else contact.trust
        return shown._replace(ca=self.named.ca or contact.trust.ca)

    def beyond(self, address: Address) -> Credentials:
        """Return credentials for all nodes of a cluster: those that the contact file of this one gives."""
        contact = self._contact(address)
        if contact is None:
            return self
        secret = f"@{contact.secret}" if contact.secret else self.secret
        return replace(self, named=self.trust_at(address), secret=secret, is_bound=False)

    def variables(self) -> dict[str, str]:
        """The environment that gives a child process these credentials, apart from its folder."""
        return {
            USER: self.user,
            PASSWORD: self.password,
            SECRET_VARIABLE: self.secret,
            **self.named.variables(),
        }

    def _contact(self, address: Address) -> Contact | None:
        home = self.homes.get(address)
        return read_contact(home) if home is not None and is_running(home) else None

    @property
    def _folders(self) -> list[Path]:
        return [expanded(folder) for folder in ((self.folder,) if self.folder else FOLDERS)]

    def authorizations(self, address: Address) -> Iterator[str]:
        """Headers to try, one after the other, at an admin port that asks for one."""
        if self.key:
            yield f"Bearer {self.key}"
            return
        if self.user:
            yield f"Basic {b64encode(f'{self.user}:{self.password}'.encode()).decode()}"
            return
        contact = self._contact(address)
        own = [] if contact is None else [f"@{contact.secret}" if contact.secret else self.secret]
        kept = [f"@{folder / SECRET}" for folder in self._folders]
        for said in filter(None, dict.fromkeys([*own, *kept, self.secret])):
            try:
                yield f"Bearer {proof(secret_of(said), address[1], time.time())}"
            except ConfigurationProblem:
                continue


current = Credentials()


def read_password(said: str) -> str:
    """Return the password, reading ``@FILE`` from that file. Raises as ``Path.read_text``."""
    return expanded(said[1:]).read_text().rstrip("\r\n") if said.startswith("@") else said


def ask_password(prompt: str) -> str:
    """Prompt for a password without echo on a terminal; otherwise read a line of standard input."""
    return getpass(prompt) if sys.stdin.isatty() else sys.stdin.readline().rstrip("\r\n")
