"""``ouro serve --rejoin on``: a removed node empties its store, and joins again as a new member.

It does so only after it has handed over its writes (``replication.ring.former_member``). Snapshots, the audit log and
the secret stay in the folder, and so do the files of a node that wasn't decommissioned. A marker file says that the
store is being deleted: half a store would look like a damaged one at the next start.

A node that has lost its disk rejoins at its old address by the command that ``advice`` builds.
"""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import sys
from collections.abc import Sequence
from itertools import count
from pathlib import Path
from typing import Final, NoReturn

from ourodb.config import CORES_VARIABLE
from ourodb.errors import AddressOfDeadMember, ConfigurationProblem, StoreError

EMPTYING: Final = "emptying"
"""The marker file, in the data folder."""


def keep(folder: Path) -> Path:
    """Link the files of a data folder into a new folder within it, and return that. Raises StoreError."""
    from ourodb.backup.snapshot import sync

    kept = next(path for number in count(1) if not (path := folder / f"given-up-{number}").exists())
    try:
        kept.mkdir()
        for file in folder.iterdir():
            if file.is_file():
                (kept / file.name).hardlink_to(file)
        sync([kept])
    except OSError as error:
        raise StoreError(f"the rows in {folder} can't be kept in {kept}: {error.strerror}") from error
    return kept


def empty(folder: Path) -> None:
    """Delete the store. Raises StoreError: that can't be done; the next start tries again."""
    from ourodb.backup.snapshot import RESTORED, sync
    from ourodb.cluster.identity import SECOND_CLUSTER
    from ourodb.storage.engine.rocks_setup import destroy

    try:
        (folder / EMPTYING).touch()
        sync([folder])
        destroy(folder)
        (folder / RESTORED).unlink(missing_ok=True)
        (folder / SECOND_CLUSTER).unlink(missing_ok=True)
        sync([folder])
        (folder / EMPTYING).unlink()
        sync([folder])
    except OSError as error:
        raise StoreError(f"the data folder {folder} can't be emptied: {error.strerror}") from error


def finish_emptying(folder: Path) -> None:
    """Finish a deletion that an earlier run began. Raises as ``empty``."""
    if os.access(folder / EMPTYING, os.F_OK):
        empty(folder)


def leave_second_cluster(folder: Path, *, rejoins: bool) -> Path | None:
    """If the folder holds a cluster that was founded by mistake, empty the store, and return where its files stay.

    Raises:
        ConfigurationProblem: it holds one, and the node isn't to rejoin.
        StoreError: as ``keep`` and ``empty``.
    """
    from ourodb.cluster.identity import SECOND_CLUSTER

    marker = folder / SECOND_CLUSTER
    if not os.access(marker, os.R_OK):
        return None
    if not rejoins:
        raise ConfigurationProblem(marker.read_text(encoding="utf-8") or f"{marker} marks a second cluster")
    kept = keep(folder)
    empty(folder)
    return kept


def wait_until_stopped() -> NoReturn:
    """Idle until a signal: Kubernetes would restart an exited node, which would rejoin before its pod is deleted."""
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: sys.exit(0))
    print(
        "ouro serve: this node has left its cluster, and waits to be stopped; at its next start it joins afresh",
        file=sys.stderr,
        flush=True,
    )
    while True:
        signal.pause()


def advice(problem: AddressOfDeadMember, arguments: Sequence[str]) -> str:
    """What went wrong, and the whole command line by which the node joins.

    Args:
        arguments: after ``ouro serve``, as they were given.
    """
    replacing = [*arguments, "--replace", str(problem.node)]
    parent = os.environ.get(CORES_VARIABLE)
    if parent is not None:
        # Each of the machine's members is another number.
        return f"{problem}:\n    {parent} --take-back on"
    return f"{problem}:\n    {_command(replacing)}"


def _command(arguments: Sequence[str]) -> str:
    """Format a ``serve`` command line for this machine; of a repeated option the last one counts."""
    return shlex.join([*program(), "serve", *arguments])


def program() -> list[str]:
    """How ``ouro`` was called."""
    called = Path(sys.argv[0])
    if called.name == "__main__.py" or not called.exists():
        return [sys.executable, "-m", "ourodb.cli"]
    found = shutil.which(called.name)
    return [called.name if found is not None and Path(found) == called else str(called)]
