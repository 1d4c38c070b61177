"""Starts processes that outlive this one, finds them again, and finds which process holds a port.

A pid file identifies such a process by its id and its start time, in kernel ticks since boot. Ids are reused but the
pair is not, so no other process is ever sent a signal.

Everything is read from ``/proc`` (Linux: proc(5)).
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from ourodb.config import SMALL_VARIABLE

CANT_START: Final = 2
WAS_REMOVED: Final = 3
"""The exit codes of ``ouro serve`` when the node can't start as configured, and when its cluster has removed it."""

TAIL_BYTES: Final = 8192
LISTENING: Final = "0A"
COMMAND_CHARACTERS_MAX: Final = 120


def started_at(pid: int) -> int | None:
    """When a process started, in ticks since the machine's start; None when it doesn't run (any more)."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return None
    # The second field is the name in parentheses, in which anything may stand.
    fields = text.rpartition(")")[2].split()
    return None if fields[0] in "ZX" else int(fields[19])


def start_detached(
    command: Sequence[str], log: Path, environment: Mapping[str, str] | None = None
) -> subprocess.Popen[bytes]:
    """Start a process in a session of its own, which Ctrl-C doesn't reach; what it prints is added to the log."""
    with open(log, "ab", opener=partial(os.open, mode=0o600)) as output:
        return subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            env=environment,
            start_new_session=True,
        )


def note(pid_file: Path, pid: int) -> None:
    """Write down which process this is."""
    pid_file.touch(0o600)
    pid_file.write_text(f"{pid} {started_at(pid) or 0}\n")


def running(pid_file: Path) -> int | None:
    """The id of the process that was noted there, if it still is that one and runs."""
    try:
        pid, ticks = map(int, pid_file.read_text().split())
    except OSError, ValueError:
        return None
    return pid if started_at(pid) == ticks else None


def end(pid_file: Path, number: int) -> bool:
    """Send a signal to the process that was noted there. False: it doesn't run any more."""
    pid = running(pid_file)
    if pid is None:
        return False
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return False
    return True


def how_it_ended(code: int) -> str:
    return f"exit code {code}" if code >= 0 else f"signal {-code}"


def last_lines(log: Path, count: int = 5, *, start: int = 0) -> list[str]:
    """Return the last lines of a log.

    Args:
        start: ignore the file before this offset.
    """
    try:
        with log.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(start, size - TAIL_BYTES))
            text = file.read().decode(errors="replace")
    except OSError:
        return []
    return [line for line in text.splitlines() if line.strip()][-count:]


def who_listens(address: str, port: int) -> str | None:
    """Describe the process that listens on a local TCP port, for a message; None if the port is free.

    Only processes of the same user can be identified.
    """
    pid = listener(address, port)
    if not pid:
        return None if pid is None else "another user's process"
    return f"process {pid} ({' '.join(command_of(pid))[:COMMAND_CHARACTERS_MAX]})"


def listener(address: str, port: int) -> int | None:
    """The process that has a TCP port of this machine; 0: one of another user; None: the port is free."""
    inode = _listening_inode(address, port)
    if inode is None:
        return None
    wanted = f"socket:[{inode}]"
    for process in Path("/proc").iterdir():
        if not process.name.isdigit():
            continue
        try:
            if any(str(file.readlink()) == wanted for file in (process / "fd").iterdir()):
                return int(process.name)
        except OSError:
            continue
    # It is another user's, unless it has ended since.
    return 0 if _listening_inode(address, port) == inode else None


def command_of(pid: int) -> list[str]:
    """Return a process's command line; empty if it has exited."""
    try:
        return os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes()).rstrip("\0").split("\0")
    except OSError:
        return []


def variables_of(pid: int) -> list[str]:
    """Return the names of the environment variables with which a process started; empty if it has exited."""
    try:
        entries = os.fsdecode(Path(f"/proc/{pid}/environ").read_bytes()).split("\0")
    except OSError:
        return []
    return [entry.partition("=")[0] for entry in entries if entry]


def _listening_inode(address: str, port: int) -> str | None:
    """The socket that listens there, or on that port of all addresses; see proc_net_tcp in the kernel's documents."""
    packed = ip_address(address).packed
    own = "".join(
        f"{int.from_bytes(packed[at : at + 4], sys.byteorder):08X}" for at in range(0, len(packed), 4)
    )
    places = {f"{own}:{port:04X}", f"{'0' * 8}:{port:04X}", f"{'0' * 32}:{port:04X}"}
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        try:
            lines = Path(table).read_text().splitlines()[1:]
        except OSError:
            continue
        for line in lines:
            fields = line.split()
            if fields[1] in places and fields[3] == LISTENING:
                return fields[9]
    return None


def staying_small(environment: Mapping[str, str]) -> dict[str, str]:
    """The environment for one of several nodes on a machine. A benchmark sets the variable to nothing beforehand."""
    return {SMALL_VARIABLE: "1", **environment}


def clean_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """The environment without options of nodes in it."""
    return {name: value for name, value in environment.items() if not name.startswith("OURO_")}
