"""Writes a file under a hidden name, and gives it the final one once it is whole and on the disk."""

from __future__ import annotations

import os
import secrets
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

from ourodb.base.secret import sync_folder


def is_stream(path: Path) -> bool:
    """Whether it is a pipe, a device or an inherited descriptor, which a rename would replace or miss."""
    is_inherited = str(path).startswith(("/dev/std", "/dev/fd/", "/proc/self/fd/"))
    return is_inherited or (path.exists() and not path.is_file())


@contextmanager
def replacing(path: Path) -> Iterator[IO[bytes]]:
    """After an exception an older file is as it was. Otherwise the new one has its permissions. Raises OSError."""
    path = Path(os.path.realpath(path))
    hidden = path.with_name(f".{path.name[:50]}.{secrets.token_hex(4)}.part")
    try:
        with hidden.open("xb") as file:
            with suppress(FileNotFoundError):
                hidden.chmod(stat.S_IMODE(path.stat().st_mode))
            yield file
            file.flush()
            os.fsync(file.fileno())
        hidden.replace(path)
    finally:
        hidden.unlink(missing_ok=True)
    # Some file systems can't sync a folder.
    with suppress(OSError):
        sync_folder(path.parent)
