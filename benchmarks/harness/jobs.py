"""Runs commands against a ring, and finds the jobs that its nodes start."""

from __future__ import annotations

import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from benchmarks.harness.meter import with_descendants
from ourodb.cli.bench.options import BenchError
from ourodb.testing.ring import Ring, RingNode

ARCHIVER: Final = "backup-archiver"
REPLAYER: Final = "standby-replayer"

_BEGAN_S: Final = time.monotonic()


def say(text: str) -> None:
    """Tell of progress, apart from the results."""
    print(f"{time.monotonic() - _BEGAN_S:4.0f} s  {text}", file=sys.stderr)


def ouro(ring: Ring, *words: str) -> None:
    command = [sys.executable, "-m", "ourodb.cli", *words, f"--data={ring.nodes[0].data}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(done.stderr.strip())


def jobs_of(ring: Ring, name: str) -> list[tuple[RingNode, int]]:
    """The node and the process id of each running job with this hidden command."""
    running = [node for node in ring.nodes if node.is_running]
    return [
        (node, pid) for node in running for pid in with_descendants([node.pid]) if name in command_of(pid)
    ]


def command_of(pid: int) -> list[str]:
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0")
    return []
