"""Keeps the machine's other users out of a data folder, whose files hold all rows."""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import Final

from ourodb.errors import StoreError

OF_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO


def make_private(folder: Path) -> None:
    """Make the folder if it is missing, and close it to all but its owner.

    Raises:
        StoreError: it can't be made, or isn't ours to close.
    """
    try:
        folder.mkdir(0o700, parents=True, exist_ok=True)
        found = folder.stat()
        if not found.st_mode & OF_OTHERS:
            return
        # The sticky bit marks a folder such as /tmp, which other users need.
        if found.st_mode & stat.S_ISVTX or os.geteuid() not in (0, found.st_uid):
            raise StoreError(
                f"other users could read the data in {folder}, which isn't this user's own folder; give it to this"
                " user with chown and chmod 700, or name a folder inside it with --data, and move any data there"
            )
        folder.chmod(stat.S_IMODE(found.st_mode) & ~OF_OTHERS)
    except OSError as error:
        raise StoreError(f"the data folder {folder} can't be made: {error.strerror}") from error
