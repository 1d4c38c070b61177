"""The user of the system that PostgreSQL runs as.

A superuser of PostgreSQL can read files and run programs as this user. A node of root gives the server another user,
who can read neither the cluster's secret nor the store. Any other node can only share its own.
"""

from __future__ import annotations

import ctypes
import os
import pwd
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from ourodb.errors import ConfigurationProblem

DEFAULT_USER: Final = "nobody"
CLONE_NEWUSER: Final = 0x10000000


class Account(NamedTuple):
    """The user and group of the server's processes and files, as the node sees them."""

    name: str
    uid: int
    gid: int

    @property
    def is_shared(self) -> bool:
        return self.uid == os.geteuid()

    def assume(self) -> None:
        """Turn this process, which has one thread, into one of the server's user for good."""
        if not self.is_shared:
            os.setgroups([])
            os.setgid(self.gid)
            os.setuid(self.uid)
        elif self.uid == 0:
            self._enter_namespace()

    def _enter_namespace(self) -> None:
        """Take another user id in a nested user namespace, as the root of one without other users must."""
        if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWUSER):
            raise OSError(ctypes.get_errno(), f"can't become the user {self.name}, in a user namespace")
        entry = pwd.getpwnam(self.name)
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{entry.pw_uid} {self.uid} 1")
        Path("/proc/self/gid_map").write_text(f"{entry.pw_gid} {self.gid} 1")

    def run(
        self, command: Sequence[str | Path], environment: Mapping[str, str]
    ) -> subprocess.CompletedProcess[str]:
        """Run a short program with this user's rights. Raises OSError if it can't be started."""
        user: dict[str, Any] = (
            {} if self.is_shared else {"user": self.uid, "group": self.gid, "extra_groups": []}
        )
        return subprocess.run(
            command, cwd="/", env=environment, input="", capture_output=True, text=True, check=False, **user
        )

    def can_read(self, path: Path) -> bool:
        return self.run(["test", "-r", path.absolute()], {"PATH": os.defpath}).returncode == 0

    def give(self, path: Path, mode: int) -> None:
        path.chmod(mode)
        if not self.is_shared:
            os.chown(path, self.uid, self.gid)


def find_account(name: str, *, has_password: bool = False) -> Account:
    """Return the account for ``--postgres-user``, which may be empty.

    Raises:
        ConfigurationProblem: there is no such user, it is root, this process can't become it, or none is named
            although the default would give the password away.
    """
    own, is_named = os.geteuid(), bool(name)
    name = name or ("" if own else DEFAULT_USER)
    try:
        entry = pwd.getpwnam(name) if name else pwd.getpwuid(own)
    except KeyError:
        raise ConfigurationProblem(
            f"PostgreSQL would run as the user {name or own}, which this system doesn't list; create it with useradd"
        ) from None
    if entry.pw_uid == 0:
        raise ConfigurationProblem(
            f"--postgres-user {name}: PostgreSQL never runs as root; name another user"
        )
    if own not in (0, entry.pw_uid):
        raise ConfigurationProblem(
            f"--postgres-user {name}: only a node of root can start another user's server"
        )
    if own or not _is_mapped(entry.pw_uid):
        return Account(entry.pw_name, own, os.getegid())
    if has_password and not is_named:
        raise ConfigurationProblem(
            f"PostgreSQL would run as {DEFAULT_USER}, and any service of that user could read its rows and passwords."
            " Create a user for it (useradd --system ourodb), and name that: --postgres-user ourodb"
        )
    return Account(entry.pw_name, entry.pw_uid, entry.pw_gid)


def options_of_trial() -> list[str]:
    """The options by which root runs a throwaway cluster with a password, without creating a user for it."""
    return [] if os.geteuid() else [f"--postgres-user={DEFAULT_USER}"]


def _is_mapped(uid: int) -> bool:
    """Whether this process's user namespace has the user."""
    try:
        spans = [line.split() for line in Path("/proc/self/uid_map").read_text().splitlines()]
    except FileNotFoundError:
        return True
    return any(0 <= uid - int(first) < int(count) for first, _, count in spans)
