"""The longest pause of each node's event loop beside many empty ranges, through splits, a restart and a join.

A client pings each node on its CQL port. A pause is the CPU time that the node's main thread uses between a ping and
its answer, so other load on the machine doesn't count.
"""

from __future__ import annotations

import argparse
import socket
import struct
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from typing import Final

from benchmarks.harness.meter import main_thread_s, settle
from ourodb.client.connection import Client
from ourodb.cql.wire.codes import OPTIONS
from ourodb.testing import cluster
from ourodb.testing.ring import Ring, RingError

HEADER: Final = struct.Struct(">BBhBi")
PING_S: Final = 0.02
TIMEOUT_S: Final = 300
NODES: Final = 3


def longest_pause_s(ring: Ring, number: int, over: threading.Event) -> float:
    longest_s = 0.0
    while not over.wait(PING_S):
        # The node may be down, or have yet to join.
        with suppress(OSError, IndexError, RingError, struct.error):
            node = ring.nodes[number]
            with socket.create_connection((node.address, node.port)) as line, line.makefile("rb") as answers:
                while not over.wait(PING_S):
                    before_s = main_thread_s(node.pid)
                    line.sendall(HEADER.pack(4, 0, 0, OPTIONS, 0))
                    answers.read(HEADER.unpack(answers.read(HEADER.size))[-1])
                    longest_s = max(longest_s, main_thread_s(node.pid) - before_s)
    return longest_s


@contextmanager
def measured(ring: Ring, phase: str, seconds_max: float) -> Iterator[None]:
    over, began_s = threading.Event(), time.monotonic()
    with ThreadPoolExecutor(NODES + 1) as pool:
        pauses = [pool.submit(longest_pause_s, ring, number, over) for number in range(NODES + 1)]
        try:
            yield
            is_idle = settle([node.pid for node in ring.nodes], 2, seconds_max)
        finally:
            over.set()
    longest = ", ".join(f"{1000 * each.result():.0f}" for each in pauses[: len(ring.nodes)])
    state = "idle" if is_idle else "still busy"
    print(f"{phase}: longest pauses {longest} ms; {state} after {time.monotonic() - began_s:.0f} s")


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--ranges", type=int, default=5_000)
    parser.add_argument(
        "--seconds", type=int, default=120, help="the longest wait for idle nodes after each step"
    )
    options = parser.parse_args()
    borders = list(range(10, 10 * options.ranges, 10))
    with cluster(NODES, options=["--gossip-ms=1000"]) as ring:
        first, last = ring.nodes[0], ring.nodes[-1]
        with (
            measured(ring, "creation", options.seconds),
            closing(Client((first.address, first.port), timeout_s=TIMEOUT_S)) as client,
        ):
            client.query(
                "CREATE KEYSPACE many WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
                f" AND consistency = 'global' AND sharding = {{'by': 'key', 'key': 'int', 'at': {borders}}}"
            )
        with measured(ring, "splits", options.seconds):
            for number in (1, 2, 3):
                first.status("/split", {"range": number, "at": str(10 * number - 5)})
        with measured(ring, "restart", options.seconds):
            last.stop()
            last.start()
        with measured(ring, "join", options.seconds):
            ring.add()
