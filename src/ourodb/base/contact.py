"""How commands on a node's machine reach it: the file ``contact.json`` in its data folder.

The node writes it at each start, and keeps a lock on it while it runs. A command that finds the lock knows that the
addresses are this node's now, and not those of another cluster that has taken the ports since. The lock is POSIX's, so
the processes that a node starts don't inherit it.

A node on a full disk may have no such file; then the lock that RocksDB keeps on its store tells whether it runs.
"""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path
from typing import IO, Final

import msgspec

from ourodb.base.trust import Trust

CONTACT: Final = "contact.json"
STORE_LOCK: Final = "LOCK"


class Contact(msgspec.Struct, frozen=True):
    """How to reach one node from its own machine.

    Attributes:
        host: where a process on its machine reaches its ports.
        number: in its cluster; 0: it is no member.
        trust: files for TLS, absolute; none if it serves clients without.
        secret: the file from which it has read the cluster's secret, absolute; empty: it was given as text.
    """

    host: str
    cql_port: int
    admin_port: int
    number: int = 0
    trust: Trust = Trust()
    secret: str = ""


def publish(data: Path, contact: Contact) -> IO[bytes]:
    """Write and lock the file; the node counts as running until the returned file is closed.

    Raises:
        OSError: it can't be written; the file of an earlier run is then deleted.
    """
    path, content = data / CONTACT, msgspec.json.encode(contact) + b"\n"
    try:
        # Leaving an equal file alone needs no room on a full disk.
        if not path.exists() or path.read_bytes() != content:
            new = path.with_name(f".{CONTACT}.new")
            new.write_bytes(content)
            new.replace(path)
        file = path.open("r+b")
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        path.unlink(missing_ok=True)
        raise
    return file


def read_contact(data: Path) -> Contact | None:
    """What the node of a data folder wrote last; None: nothing that can be read."""
    try:
        return msgspec.json.decode((data / CONTACT).read_bytes(), type=Contact)
    except OSError, msgspec.DecodeError:
        return None


def is_running(data: Path) -> bool:
    """Whether the node of a data folder runs; also True where this user may not look."""
    for name in (CONTACT, STORE_LOCK):
        try:
            with (data / name).open("rb") as file:
                os.lockf(file.fileno(), os.F_TEST, 0)
        except OSError as error:
            if error.errno in (errno.EACCES, errno.EAGAIN):
                return True
        else:
            return False
    return False
