"""A load-generating process: receives phases through the parent's pipe, and sends back its counts.

The parent sends each ``Phase`` after the previous one has ended, and None to make the process exit (which first ends a
running phase). The process sends ``Ready`` once it is connected and after each phase, an ``Interval`` for each second,
or the ``BenchError`` that ends it.
"""

from __future__ import annotations

import os
import signal
import time
from multiprocessing.connection import Connection
from typing import NamedTuple

from ourodb.cli.bench.generator import Generator, Phase
from ourodb.cli.bench.options import BenchError, Options
from ourodb.client.connection import ClientError
from ourodb.errors import RequestError

PRELOAD = "preload"
WARM_UP = "warm-up"
MEASURE = "measure"


class Ready(NamedTuple):
    """Reports that the process is connected, or has finished a phase.

    Attributes:
        ended_ns: when its last response arrived, by the generator's clock.
        cpu_s: processor time that the phase took.
        failure: why the phase ended early, or "".
    """

    ended_ns: int
    cpu_s: float
    failure: str


def work(options: Options, process: int, pipe: Connection) -> None:
    """Run a load-generating process until the parent ends it."""
    # Ctrl-C reaches all processes of the terminal; the parent decides.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        generator = Generator(options, process, pipe.send, pipe.fileno())
        workload = generator.workload
        pipe.send(Ready(time.monotonic_ns(), 0.0, ""))
        while not generator.stopped and (phase := pipe.recv()) is not None:
            assert isinstance(phase, Phase)
            used = time.process_time()
            generator.run(phase, workload.preload() if phase.name == PRELOAD else workload.draw)
            ended = time.monotonic_ns()
            pipe.send(Ready(ended, time.process_time() - used, generator.failure))
        generator.close()
    except (BenchError, ClientError, RequestError) as error:
        pipe.send(BenchError(str(error)))
    except (EOFError, BrokenPipeError):
        os._exit(1)  # the parent is gone
