"""Keeps the processors from halting, as the kernel's ``idle=poll`` does.

    python benchmarks/applications/awake.py COMMAND...

On a virtual machine, the same work takes up to twice the time after a processor has halted. That blurs short
measurements, and costs the side more that sleeps more often. A server under load seldom halts.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

SPIN: Final = """
import os, sys
parent, processor = map(int, sys.argv[1:])
os.sched_setaffinity(0, {processor})
os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
while os.getppid() == parent:
    for _ in range(100_000):
        pass
"""


@contextmanager
def processors_awake() -> Iterator[None]:
    """Each processor gets a loop, which runs only when nothing else would."""
    with ExitStack() as stack:
        for processor in os.sched_getaffinity(0):
            command = [sys.executable, "-c", SPIN, str(os.getpid()), str(processor)]
            stack.callback(stack.enter_context(subprocess.Popen(command)).kill)
        yield


if __name__ == "__main__":
    with processors_awake():
        sys.exit(subprocess.call(sys.argv[1:]))
