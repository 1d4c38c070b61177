"""Starts child processes: ``python -m ourodb.base.children PARENT SIGNAL MODULE:FUNCTION ARGUMENTS...``

The kernel sends such a child the signal when its parent ends, however it ends. To be exact, when the *thread* ends that
started the child, so that thread must last.

An upgrade replaces the files under a running node, whose children then run the next release. So this command
line is the same in all releases.

Source: the Linux manual's PR_SET_PDEATHSIG(2const).
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

RUN_MODULE: Final = (sys.executable, "-P", "-m")
"""``-P``: a child imports nothing from the working directory."""
OURO: Final = "ourodb.cli:main"
NICE: Final = 15
"""The niceness of work in the background: beside a process that uses a whole core it gets a thirtieth."""
PR_SET_PDEATHSIG: Final = 1


def child_command(
    arguments: Sequence[object], death_signal: int = signal.SIGKILL, entry: str = OURO
) -> list[str]:
    """Return the command line of a child that ends with the thread that starts it."""
    return [*RUN_MODULE, __name__, *map(str, (os.getpid(), int(death_signal), entry, *arguments))]


class Child:
    """A child process, and a connection whose other end it gets from ``parent_connection``."""

    def __init__(self, entry: str, *arguments: object, inherits: Sequence[int] = (), **options: Any) -> None:
        """Start it with these further file descriptors, and options of ``Popen``."""
        from multiprocessing import Pipe

        self.connection, far_end = Pipe()
        with far_end:
            self.process = subprocess.Popen(
                child_command([far_end.fileno(), *arguments], entry=entry),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=(far_end.fileno(), *inherits),
                **options,
            )

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.connection.close()


def parent_connection() -> Connection:
    """In a ``Child``: leave Ctrl-C to the parent, and return the connection to it."""
    from multiprocessing.connection import Connection

    signal.signal(signal.SIGINT, signal.SIG_IGN)
    return Connection(int(sys.argv[1]))


def main() -> None:
    """Bind this process to its parent, and call its entry point."""
    import ctypes

    parent, number, entry = sys.argv[1:4]
    del sys.argv[1:4]
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_PDEATHSIG, int(number), 0, 0, 0):
        raise OSError(ctypes.get_errno(), "prctl")
    if os.getppid() != int(parent):
        # The parent has ended before that call.
        sys.exit(1)
    module, function = entry.split(":")
    getattr(import_module(module), function)()


if __name__ == "__main__":
    main()
