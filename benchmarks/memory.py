"""A node whose rows outgrow its memory: what a request costs as the table grows, and how long another client waits.

    python benchmarks/memory.py --data FOLDER      # minutes; run it again to repeat the last size, in under a minute

The node runs in a control group of its own, whose limit includes the page cache. That needs the right to make one
under ``--cgroup``. Between the sizes the node is stopped and this program fills its store, in the order of a client's
inserts, which is much faster than CQL. At each size ``ouro bench`` reads, overwrites and adds rows at full speed, while
another client reads one row every few milliseconds. Last come the ends of a large and a small partition.

On a shared machine a wait includes the time for which the node or that client had no processor. The column "net" leaves
that out, as far as the kernel counts it for the node's loop and for the client.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from ourodb.cli.bench.options import BenchError, Options
from ourodb.cli.bench.run import run
from ourodb.cli.bench.workload import Payloads
from ourodb.client.connection import Client, ClientError
from ourodb.cql.types.fixed import BIGINT
from ourodb.cql.wire.client_messages import encode_execute
from ourodb.cql.wire.codes import EXECUTE, Consistency
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import Overloaded
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.records.keys import ROW_BYTE, single_position

LOAD: Final = Options(in_flight=64, preload=False, warm_up_s=0.0)
PAYLOADS: Final = Payloads(LOAD.row_bytes, LOAD.seed)
SHARES: Final = (0.1, 0.25, 0.5, 1.0)
"""The sizes at which the node is measured, as shares of all rows."""
SMALL_PARTITION_ROWS: Final = 1_000
AT_THE_END: Final = 1_000
"""Appends, and slices, at the end of each partition."""
FILLED_AT_ONCE: Final = 20_000
WARM_UP_S: Final = 1.0
PAUSE_S: Final = 0.005
"""Between the other client's reads."""
NO_LOOP: Final[Any] = None
"""The scheduler of a store that is never asked to sync or fetch."""
FILLED: Final = "rows"
"""The file in ``--data`` that says how many rows were filled in."""

# --- The node ---


@contextmanager
def control_group(parent: Path | None, limit_mib: int) -> Iterator[list[str]]:
    """A new group with a memory limit, and the words that run a command in it."""
    if parent is None:
        lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
        own = next((f"/memory{path}" for _, names, path in lines if names == "memory"), "")
        parent = Path(f"/sys/fs/cgroup{own}")
    group = parent / f"ourodb-memory-{os.getpid()}"
    try:
        group.mkdir()
    except OSError as error:
        raise BenchError(
            f"can't make {group}: {error.strerror}; name another parent with --cgroup"
        ) from error
    try:
        limit = group / ("memory.max" if (group / "memory.max").exists() else "memory.limit_in_bytes")
        limit.write_text(str(limit_mib << 20))
        yield ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs")]
    finally:
        group.rmdir()


@contextmanager
def node(store: Path, within: list[str], durability: str) -> Iterator[tuple[tuple[str, int], int]]:
    """A node in the group, of whose files only those are cached that fit there: its address and its process id."""
    files = sorted(store.glob("*.sst"))
    for file in files:
        with file.open("rb") as opened:
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    subprocess.run([*within, "cat", os.devnull, *files], stdout=subprocess.DEVNULL, check=True)
    options = ["--data", store, "--durability", durability, "--log-level", "warning"]
    ports = ["--cql-port", "0", "--peer-port", "0", "--admin-port", "0"]
    command = [*within, Path(sys.executable).with_name("ouro"), "serve", *options, *ports]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            ready = process.stdout.readline()
            if "CQL on " not in ready:
                raise BenchError(f"the node didn't start: {ready.strip() or 'see above'}")
            port = int(ready.partition("CQL on ")[2].partition(",")[0].rpartition(":")[2])
            yield ("127.0.0.1", port), process.pid
        finally:
            process.terminate()


def processor_s(pid: int) -> float:
    """The processor time of all of a process's threads."""
    tasks = Path(f"/proc/{pid}/task").iterdir()
    return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e9


def unscheduled_s(task: int | str) -> float:
    """For how long a thread was ready to run, but had no processor."""
    return int(Path(f"/proc/{task}/schedstat").read_text().split()[1]) / 1e9


def peak_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) >> 10


# --- Filling the store ---


def bigint(number: int) -> bytes:
    return number.to_bytes(8, "big")


def compact(store: RocksStore) -> None:
    """Close a store once its compactions are done, which would otherwise count as the cost of the node's requests."""
    for _ in store.write_out():
        time.sleep(0.05)
    while True:
        time.sleep(0.2)
        if not store.compactions().running:
            break
    store.close()


def fill(folder: Path, first: int, end: int, wide: dict[int, int]) -> float:
    """Add the rows [first, end) of ``kv``, and partitions of ``wide`` with so many rows. Returns the processor time.

    Row 0 of each table, which the node has written, is the pattern of the others.
    """
    started = time.process_time()
    store = RocksStore(folder, NO_LOOP)
    zero = single_position([bigint(0)]) + ROW_BYTE
    patterns = {}
    prefix = bytes(4)
    while (found := next(store.scan(DATA, prefix, b"\xff"), None)) is not None:
        table = found[0][:4]
        for key, record in store.scan(DATA, table + zero, table + zero + b"\xff"):
            patterns["kv" if key == table + zero else "wide"] = table, record[: -LOAD.row_bytes]
            break
        prefix = (int.from_bytes(table, "big") + 1).to_bytes(4, "big")

    def write(name: str, numbers: range, key_of: Callable[[int], bytes]) -> None:
        table, head = patterns[name]
        for at in range(0, len(numbers), FILLED_AT_ONCE):
            some = numbers[at : at + FILLED_AT_ONCE]
            writes = sorted((DATA, table + key_of(row), head + PAYLOADS.make(row, 1)) for row in some)
            while True:
                try:
                    store.apply(writes)
                    store.settle()
                    break
                except Overloaded:
                    time.sleep(0.05)

    write("kv", range(first, end), lambda row: single_position([bigint(row)]) + ROW_BYTE)
    for partition, rows in wide.items():
        start = single_position([bigint(partition)]) + ROW_BYTE
        write("wide", range(rows), lambda row, start=start: start + BIGINT.encode_ordered(bigint(row)))
    compact(store)
    return time.process_time() - started


# --- Measuring ---


class OtherClient(threading.Thread):
    """Reads one row again and again, and keeps its longest wait, in all and without the lack of a processor."""

    def __init__(self, address: tuple[str, int], pid: int) -> None:
        super().__init__(daemon=True)
        self.longest_s = self.longest_net_s = 0.0
        self.enough = threading.Event()
        self._client = Client(address)
        self._pid = pid

    def run(self) -> None:
        while not self.enough.wait(PAUSE_S):
            before = unscheduled_s(self._pid) + unscheduled_s("thread-self")
            started = time.perf_counter()
            self._client.query(f"SELECT c0 FROM {LOAD.keyspace}.kv WHERE key = 0")
            waited = time.perf_counter() - started
            unscheduled = unscheduled_s(self._pid) + unscheduled_s("thread-self") - before
            self.longest_s = max(self.longest_s, waited)
            self.longest_net_s = max(self.longest_net_s, waited - unscheduled)
        self._client.close()


def measure(name: str, options: Options, pid: int) -> None:
    """Put a load on the node, and print a line."""
    other = OtherClient(options.hosts[0], pid)
    other.start()
    before = processor_s(pid)
    outcome = run(options, lambda phase, second: None)
    used_s = processor_s(pid) - before
    has_failed = not other.is_alive()
    other.enough.set()
    other.join()
    measured = outcome.measured
    if measured is None or outcome.failures or measured.missing or has_failed:
        raise BenchError(f"{name} failed: {', '.join(outcome.failures) or 'rows are missing, or see above'}")
    print(
        f"  {name:<12}{measured.throughput:>10,.0f}{used_s / measured.operations * 1e6:>10.1f}"
        f"{other.longest_s * 1e3:>10.0f}{other.longest_net_s * 1e3:>6.0f}"
        f"{measured.errors.total():>8}{peak_mib(pid):>6}",
        flush=True,
    )


def measure_ends(address: tuple[str, int], pid: int, partitions: dict[int, int]) -> None:
    """Print the node's processor time for single requests at the ends of partitions, which take turns."""
    client = Client(address)
    table = f"{LOAD.keyspace}.wide"
    append = client.prepare(f"INSERT INTO {table} (partition, row, c0) VALUES (?, ?, ?)")
    last = client.prepare(f"SELECT c0 FROM {table} WHERE partition = ? ORDER BY row DESC LIMIT 100")
    first_row = time.time_ns()
    for name, prepared in (("slice of 100", last), ("append", append), ("slice again", last)):
        used_s = dict.fromkeys(partitions, 0.0)
        for turn in range(0, AT_THE_END, 200):
            for partition in partitions:
                before = processor_s(pid)
                for row in range(first_row + turn, first_row + turn + 200):
                    values = [bigint(partition), bigint(row), PAYLOADS.make(row, 1)][: len(prepared.markers)]
                    parameters = QueryParameters(Consistency.ONE, True, values)
                    client.ask(EXECUTE, encode_execute(5, *prepared[:2], parameters))
                used_s[partition] += processor_s(pid) - before
        costs = [
            f"{used_s[key] / AT_THE_END * 1e6:.0f} us at {rows:,} rows" for key, rows in partitions.items()
        ]
        print(f"  {name} at a partition's end: {', '.join(costs)}", flush=True)
    client.close()


def measure_all(arguments: argparse.Namespace, within: list[str]) -> None:
    store, filled_file = arguments.data / "store", arguments.data / FILLED
    partitions = {0: arguments.rows // 10, 1: SMALL_PARTITION_ROWS}
    filled = int(filled_file.read_text()) if filled_file.exists() else 0
    if not filled:
        with node(store, within, arguments.durability) as (address, _):
            for workload in ("kv", "wide"):
                one_row = replace(LOAD, hosts=(address,), workload=workload, keys=1, preload=True)
                run(replace(one_row, rows_per_partition=1, duration_s=0.01), lambda phase, second: None)
    for rows in [rows for share in SHARES if (rows := int(arguments.rows * share)) >= filled]:
        is_last = rows == arguments.rows
        if rows > filled:
            wide = partitions if is_last else {}
            used_s = fill(store, filled, rows, wide)
            print(f"filled in: {used_s / (rows - filled + sum(wide.values())) * 1e6:.1f} us a row")
            filled = rows
            filled_file.write_text(str(rows))
        else:
            compact(RocksStore(store, NO_LOOP))
        size_mib = sum(file.stat().st_size for file in store.glob("*.sst")) >> 20
        print(f"{rows:,} rows, {size_mib:,} MiB of data files")
        print(f"  {'':<12}{'a second':>10}{'us each':>10}{'wait, ms':>10}{'net':>6}{'errors':>8}{'MiB':>6}")
        with node(store, within, arguments.durability) as (address, pid):
            load = replace(LOAD, hosts=(address,), keys=rows, duration_s=arguments.seconds)
            run(replace(load, reads=1.0, duration_s=WARM_UP_S), lambda phase, second: None)
            measure("reads", replace(load, reads=1.0), pid)
            measure("overwrites", replace(load, reads=0.0), pid)
            measure("new rows", replace(load, reads=0.0, keys=1 << 50, seed=time.time_ns() % 1_000_000), pid)
            if is_last:
                slices = replace(load, workload="range", reads=1.0, in_flight=8, keys=partitions[0])
                measure("slices", replace(slices, rows_per_partition=partitions[0]), pid)
                measure_ends(address, pid, partitions)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--data", type=Path, required=True, help="a folder for the store, which is kept")
    parser.add_argument(
        "--rows", type=int, default=10_000_000, help="the large partition has a tenth as many"
    )
    parser.add_argument("--memory-mib", type=int, default=1024)
    parser.add_argument("--seconds", type=float, default=4.0, help="of each load")
    parser.add_argument("--durability", default="group", choices=("group", "periodic"))
    parser.add_argument("--cgroup", type=Path, help="the folder of the control group under which to make one")
    arguments = parser.parse_args()
    try:
        with control_group(arguments.cgroup, arguments.memory_mib) as within:
            measure_all(arguments, within)
    except (BenchError, ClientError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
