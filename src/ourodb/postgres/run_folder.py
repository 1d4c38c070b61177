"""The temporary folder of one server, with all that it reads and writes.

It is in ``TMPDIR`` or ``/var/tmp``: the server's user may reach neither the node's data nor our package, and the path
of a socket must be short. The folder is the node's, and only ``home`` is the server's, so root never writes where the
server could have put a link.
"""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from ourodb.base import limits
from ourodb.postgres.account import Account

EXTENSION_FILES: Final = {
    name: (Path(__file__).with_name("extension") / name).read_bytes()
    for name in ("ourodb.control", "ourodb--1.sql", "ourodb--1--2.sql")
}
"""The extension's files, read at import, since an upgrade may replace the package under a running node."""

NO_ROOM: Final = re.compile(r"No space left on device|Disk quota exceeded")
NOT_OF_FOLDER: Final = re.compile(r"could not create (semaphores|shared memory segment)|is read-only")
"""The kernel gives that error also for System V's limits, and a node quotes it for the disk of its data."""


def parent_folder() -> Path:
    return Path(os.environ.get("TMPDIR") or "/var/tmp").absolute()


def temporary_disk() -> tuple[int, int]:
    """Return the size and the free bytes of the folders' disk; zeros if their place is missing, which fails a start."""
    try:
        size, _, free = shutil.disk_usage(parent_folder())
    except OSError:
        return 0, 0
    return size, free


def explained(failure: str) -> str:
    """Return a server's failure for the operator. On a full disk, the file that didn't fit is of no interest."""
    cause = NO_ROOM.search(failure)
    if cause is None or NOT_OF_FOLDER.search(failure):
        return failure
    return f"the disk of {parent_folder()} is full ({cause[0]}); make room there, or name another place with TMPDIR"


class RunFolder:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.socket = path / "gateway"
        self.extra_sockets = path / "gateway.d"
        self.activity = path / "gateway.activity"
        self.monitor_socket = path / "gateway.m"
        self.library = path / "ourodb.so"
        self.defaults = path / "postgresql.conf"
        self.trial = path / "trial.sh"
        self.warning = path / "warning"
        self.certificate = path / "certificate.pem"
        self.key = path / "key.pem"
        self.authorities = path / "authorities.pem"
        self.home = path / "home"
        self.data = self.home / "data"

    @classmethod
    def create(cls, owner: str, account: Account) -> RunFolder:
        """Make a folder for the node with this name, and remove those that a crash of its machine has left."""
        parent, prefix = parent_folder(), f"ouro-pg-{owner}-"
        for path in parent.glob(f"{prefix}*"):
            with suppress(OSError):
                if path.lstat().st_uid == os.geteuid():
                    with cls(path).held():
                        cls(path).remove()
        folder = cls(Path(tempfile.mkdtemp(prefix=prefix, dir=parent)))
        folder.home.mkdir()
        folder.extra_sockets.mkdir()
        folder.extra_sockets.chmod(0o755)
        account.give(folder.home, 0o700)
        folder.path.chmod(0o700 if account.is_shared else 0o711)
        return folder

    @contextmanager
    def held(self) -> Iterator[None]:
        """Mark the folder as in use, also for systemd-tmpfiles. Raises OSError if another process has."""
        descriptor = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield
        finally:
            os.close(descriptor)

    def write(self, path: Path, content: bytes, account: Account, mode: int = 0o400) -> None:
        """Replace one of its files by one that only the server's user can read."""
        with tempfile.NamedTemporaryFile(dir=self.path, delete=False) as file:
            file.write(content)
        account.give(Path(file.name), mode)
        Path(file.name).replace(path)

    def read_warning(self) -> str:
        """What the server's start has left for the operator; may be empty."""
        with self.warning.open(errors="replace") as file:
            return file.read(limits.GOSSIP_TEXT_LENGTH_MAX)

    def add_library(self, library: Path, account: Account) -> None:
        """Copy the extension's library into the folder, with the files of ``CREATE EXTENSION ourodb``."""
        scripts = self.path / "extension"
        scripts.mkdir(exist_ok=True)
        scripts.chmod(0o755)
        for name in EXTENSION_FILES:
            self.write(scripts / name, EXTENSION_FILES[name], account)
        if os.statvfs(self.path).f_flag & os.ST_NOEXEC:
            self.library.symlink_to(library)
        else:
            self.write(self.library, library.read_bytes(), account)

    def remove(self) -> None:
        shutil.rmtree(self.path, ignore_errors=True)
