"""What clients that are in notice of others who try a thousand wrong passwords a second.

python benchmarks/logins.py        prints p99 and throughput of a steady load, without them and with them
"""

from __future__ import annotations

import multiprocessing
import re
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections import deque
from contextlib import suppress
from multiprocessing.queues import Queue
from multiprocessing.synchronize import Event
from pathlib import Path
from typing import Final

from ourodb.cli.bench.options import Options
from ourodb.cli.bench.run import run
from ourodb.cql.wire.client import ClientConnection
from ourodb.cql.wire.client_messages import encode_auth_response
from ourodb.cql.wire.codes import AUTH_RESPONSE

OURO: Final = str(Path(sys.executable).with_name("ouro"))
HEADER: Final = struct.Struct(">BBhBi")
"""Of a message of CQL: version, flags, stream, opcode, length."""
REFUSED: Final = re.compile(rb"incorrect|Too many are logging in")
ANSWER_SECONDS: Final = 1.0
"""After which the answers are looked at."""
RATE: Final = 1_000
"""Wrong logins a second."""
LOAD: Final = 2_500
"""Requests a second of those who are in."""
SECONDS: Final = 8.0
PORT: Final = 19042
USER, PASSWORD = "bench", "bench"
STRANGER: Final = "stranger"
"""A user who hasn't logged in since the node's start, so that each password of his has to be hashed."""


def _flood(user: str, is_over: Event, refused: Queue[int]) -> None:
    """Log in with wrong passwords, taking as little of the machine for it as can be; tell how many were refused."""
    wire = ClientConnection(4, "")
    wire.start(0, {})
    startup = wire.take_outgoing()
    waiting: deque[tuple[float, socket.socket]] = deque()
    count, told, started = 0, 0, time.monotonic()
    while waiting or not is_over.is_set():
        now = time.monotonic()
        while not is_over.is_set() and count < (now - started) * RATE:
            count += 1
            connection = socket.create_connection(("127.0.0.1", PORT))
            body = encode_auth_response(f"\0{user}\0wrong{count}".encode())
            connection.sendall(startup + HEADER.pack(4, 0, 1, AUTH_RESPONSE, len(body)) + body)
            waiting.append((now + ANSWER_SECONDS, connection))
        while waiting and (waiting[0][0] < now or is_over.is_set()):
            connection = waiting.popleft()[1]
            connection.settimeout(ANSWER_SECONDS)
            with connection, suppress(OSError):
                told += REFUSED.search(connection.recv(4096)) is not None
        time.sleep(0.005)
    refused.put(told)


def measure_logins() -> dict[str, float]:
    """Figures of three pairs; medians."""
    ports = (f"--cql-port={PORT}", f"--peer-port={PORT + 1}", f"--admin-port={PORT + 2}")
    with tempfile.TemporaryDirectory(prefix="ouro-logins-") as folder:
        serve = [OURO, "serve", f"--data={folder}", "--auth=password", "--durability=periodic", *ports]
        node = subprocess.Popen(serve, stdout=subprocess.PIPE, text=True)
        assert node.stdout is not None
        node.stdout.readline()
        where = (f"--admin=127.0.0.1:{PORT + 2}", f"--data={folder}")
        for user in (USER, STRANGER):
            add = [OURO, "user", "add", user, f"--password={PASSWORD}", *where]
            subprocess.run(add, check=True, stdout=subprocess.PIPE)
        try:
            return _measure()
        finally:
            node.terminate()
            node.wait()


def _measure() -> dict[str, float]:
    options = Options(
        hosts=(("127.0.0.1", PORT),),
        keys=10_000,
        rate=LOAD,
        reads=1.0,
        drop=True,
        duration_s=SECONDS,
        warm_up_s=2,
        user=USER,
        password=PASSWORD,
    )
    found: dict[str, list[float]] = {}
    for _ in range(3):
        for name, user in (("alone", None), ("flooded", USER), ("stranger_flooded", STRANGER)):
            is_over, refused = multiprocessing.Event(), multiprocessing.Queue()
            flood = multiprocessing.Process(target=_flood, args=(user, is_over, refused))
            if user:
                flood.start()
            outcome = run(options, lambda phase, second: None).measured
            assert outcome is not None
            is_over.set()
            if user:
                found.setdefault(f"{name}_wrong_logins_a_second", []).append(refused.get() / (SECONDS + 2))
                flood.join()
            (latencies,) = outcome.latencies.values()
            for percent in (50, 99):
                found.setdefault(f"{name}_p{percent}_ms", []).append(latencies.percentile(percent) / 1e6)
            found.setdefault(f"{name}_requests_a_second", []).append(outcome.throughput)
    return {name: statistics.median(values) for name, values in found.items()}


if __name__ == "__main__":
    for figure, value in measure_logins().items():
        print(f"{figure:38} {value:10.2f}")
