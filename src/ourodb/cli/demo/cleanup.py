"""A temporary folder that disappears with the demo, and takes the nodes that use it along.

A process that gets SIGKILL can't clean up after itself. So a second process owns the folder: it creates it, prints its
path, and waits for the end of its standard input. The kernel closes that pipe however the demo ends. The second
process has a session of its own, which neither Ctrl-C nor a closed terminal reaches.

It finds the nodes by their command lines, since the demo may end before it has written a node's pid file.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from ourodb.base.children import RUN_MODULE
from ourodb.client.local.process import command_of

POLL_S: Final = 0.05


@contextmanager
def temporary_folder() -> Iterator[Path]:
    """Yield a new folder. After the block, it and its nodes are gone.

    Raises:
        OSError: the folder can't be created.
    """
    command = [*RUN_MODULE, __name__, tempfile.gettempdir()]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
    ) as owner:
        assert owner.stdout is not None
        try:
            path = owner.stdout.readline().removesuffix(b"\n")
            if not path:
                raise OSError(f"can't create a folder in {command[-1]}; name another place with TMPDIR")
            yield Path(os.fsdecode(path))
        finally:
            owner.communicate()


def _kill_nodes(folder: str) -> bool:
    """Kill the folder's nodes with their children, and return whether there were any."""
    found = False
    for process in Path("/proc").glob("[0-9]*"):
        words = command_of(int(process.name))
        if "serve" in words and any(word.startswith(f"--data={folder}/") for word in words):
            with suppress(OSError):
                os.killpg(int(process.name), signal.SIGKILL)
                found = True
    return found


def main() -> None:
    # A logout sends these to all of the user's processes.
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    try:
        folder = tempfile.mkdtemp(prefix="ouro-demo-", dir=sys.argv[1])
    except OSError:
        sys.exit(1)
    with suppress(BrokenPipeError):
        os.write(sys.stdout.fileno(), os.fsencode(folder) + b"\n")
    sys.stdin.buffer.read()
    # A node that was just forked doesn't show its command line yet.
    time.sleep(POLL_S)
    while _kill_nodes(folder):
        time.sleep(POLL_S)
    shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    main()
