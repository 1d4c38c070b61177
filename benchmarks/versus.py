"""The same loads on OuroDB and on Apache Cassandra 5, in turns. Writes cassandra.md, .svg and .json after each row.

    python benchmarks/accept.py --only cassandra --runs 3 --seconds 3
    python benchmarks/accept.py --only cassandra --nodes 3 --rows reads scan --keep

Both servers run all the time, and a turn starts only when both are idle (``loads``). Before each row Cassandra gets the
row's load until its JIT has little left to do. What the JIT still takes afterwards is left out of Cassandra's processor
time, as a server that has run for hours doesn't pay it; the JSON has it. p99 is that of the measured latencies, without
a correction for coordinated omission, which would weigh the pauses of Cassandra's collector more.
"""

from __future__ import annotations

import argparse
import gc
import itertools
import json
import math
import statistics
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple

import cassandra_cluster
from chart import Axis, bars
from loads import FAILURES, Server, create, fill, ouro, resident_mib, settle, take_turn

from ourodb.cli.bench.options import Options
from ourodb.testing.ring import RingError

OURS: Final = "OuroDB"
THEIRS: Final = "Cassandra"
NODES: Final = {1: "One node", 3: "Three nodes, RF 3, QUORUM"}
TARGET: Final = 2.0
"""OuroDB's throughput to Cassandra's."""
WARM_UP_STEP_S: Final = 1.0
JIT_BUSY_MAX: Final = 0.15
"""A JVM is warm when its JIT wants a core for less than this share of a step."""
JIT_SHARE_MAX: Final = 0.1
"""Of Cassandra's processor time in the runs. Above it the report says that the warm-up was too short."""

KV: Final = Options(connections=6, in_flight=43, reads=0.0, timeout_s=30.0)
"""Three nodes get two connections each."""
WIDE: Final = replace(KV, workload="scan", keys=1_000_000)
ACCOUNTS: Final = replace(KV, workload="condition")
COUNTERS: Final = replace(KV, workload="counter", keys=20_000)


class Row(NamedTuple):
    """A load.

    Attributes:
        table: the load whose preload it needs; rows share it.
        warm_up: a factor for the longest warm-up. With writes and reads the JIT compiles what all rows need.
    """

    title: str
    options: Options
    table: Options | None = None
    warm_up: int = 1


ROWS: Final = {
    "writes": Row("writes", KV, KV, warm_up=4),
    "reads": Row("reads", replace(KV, reads=1.0), KV, warm_up=3),
    "mixed": Row("half and half", replace(KV, reads=0.5), KV),
    "unprepared": Row("unprepared writes", replace(KV, workload="unprepared"), KV),
    "appends": Row("appends", replace(WIDE, workload="append")),
    "slices": Row("slices of 100", replace(KV, workload="range", reads=1.0), WIDE),
    "scan": Row("scan, rows", replace(WIDE, connections=1), WIDE),
    "conditions": Row("conditions", ACCOUNTS, ACCOUNTS),
    "counters": Row("counters", COUNTERS, COUNTERS),
    "1kib": Row("writes of 1 KiB", replace(KV, keyspace="ouro_bench_kib", row_bytes=1024)),
}
"""Rows of 1 KiB come last, since they leave the most to compact."""

Figures = dict[str, Any]
"""Of one server in one row: ``runs``, each with its figures, and ``warm_up_s``; or ``failed``, with the reason."""

Results = dict[str, dict[str, dict[str, Figures]]]
"""By the number of nodes, the row and the server."""


class Side:
    """One of the two servers, and the tables that it has."""

    def __init__(self, server: Server, size: float) -> None:
        self._server = server
        self._size = size
        self._keyspaces: set[str] = set()
        self._tables: list[Options] = []
        self._compilers = cassandra_cluster.compiler_threads(server.pids)
        self._seeds = itertools.count(2)

    def prepare(self, row: Row) -> None:
        """Create the row's table, and fill it unless an earlier row has."""
        options = self._aimed(row.options)
        create(replace(options, drop=options.keyspace not in self._keyspaces))
        self._keyspaces.add(options.keyspace)
        if row.table is not None and row.table not in self._tables:
            with cassandra_cluster.compilers_first(self._compilers):
                _patiently(fill, self._server, self._aimed(row.table))
            self._tables.append(row.table)

    def warm_up(self, row: Row, seconds_max: float) -> float:
        """Put the row's load on the server until it is warm, and return how long that took.

        A server that this script didn't start gets all the time, since its JIT can't be seen.
        """
        started, pids = time.monotonic(), self._server.pids
        unwatched = self._server._replace(pids=())
        with cassandra_cluster.compilers_first(self._compilers):
            while (left_s := started + seconds_max - time.monotonic()) > 0.1:
                before = sum(cassandra_cluster.compilers_s(self._compilers))
                step_s = min(WARM_UP_STEP_S, left_s)
                step_s = _patiently(take_turn, unwatched, self._aimed(row.options), step_s).seconds
                busy_s = sum(cassandra_cluster.compilers_s(self._compilers)) - before
                if pids and busy_s < JIT_BUSY_MAX * step_s * len(pids):
                    break
            settle(pids)
        return time.monotonic() - started

    def run(self, row: Row, seconds: float) -> dict[str, float]:
        """One measured turn. That of a scan reads the table once."""
        options, pids = self._aimed(row.options), self._server.pids
        jit_before_s, _ = cassandra_cluster.compilers_s(self._compilers)
        if options.workload == "scan":
            turn = take_turn(self._server, options, requests=options.keys // options.page_rows + 1)
        else:
            turn = take_turn(self._server, options, seconds)
        jit_s = cassandra_cluster.compilers_s(self._compilers)[0] - jit_before_s
        latencies = turn.latencies
        figures = {
            "per_s": turn.done / turn.seconds,
            "p99_ms": latencies.percentile(99) / 1e6,
            "p99_corrected_ms": latencies.corrected(latencies.percentile(50)).percentile(99) / 1e6,
            "generator_us": turn.generator_s / turn.done * 1e6,
            "errors": turn.errors,
        }
        if pids:
            figures["processor_us"] = (turn.processor_s - jit_s) / turn.done * 1e6
            figures["jit_us"] = jit_s / turn.done * 1e6
            figures["memory_mib"] = sum(map(resident_mib, pids))
        return figures

    def _aimed(self, options: Options) -> Options:
        """The load on this server, at the run's size. Each turn draws other keys and values."""
        partitions = math.ceil(options.keys * self._size / options.rows_per_partition)
        keys = partitions * options.rows_per_partition
        return self._server.aimed(replace(options, keys=keys, seed=next(self._seeds)))


def _patiently(load: Callable[..., Any], *arguments: Any) -> Any:
    """Run a load that isn't measured, a second time if it fails: a cold server may let requests time out."""
    try:
        return load(*arguments)
    except FAILURES:
        return load(*arguments)


def measure_row(sides: dict[str, Side], row: Row, arguments: argparse.Namespace) -> dict[str, Figures]:
    """Both servers' figures. The one that goes first changes from run to run; one that has failed sits out."""
    found: dict[str, Figures] = {name: {"runs": []} for name in sides}

    @contextmanager
    def failure_noted(name: str) -> Iterator[None]:
        try:
            yield
        except FAILURES as error:
            found[name] = {"failed": str(error)}

    for name, side in sides.items():
        with failure_noted(name):
            started = time.monotonic()
            side.prepare(row)
            found[name]["preload_s"] = time.monotonic() - started
            found[name]["warm_up_s"] = side.warm_up(row, arguments.warm_up * row.warm_up)
    for run in range(arguments.runs):
        for name in list(sides)[:: -1 if run % 2 else 1]:
            if "failed" not in found[name]:
                with failure_noted(name):
                    found[name]["runs"].append(sides[name].run(row, arguments.seconds))
    return found


def measure_nodes(
    nodes: int, arguments: argparse.Namespace, save: Callable[[str, dict[str, Figures]], None]
) -> None:
    """Start both servers with so many nodes, and measure each row that is asked for.

    Raises:
        FAILURES, RingError: a server doesn't start.
    """
    with ExitStack() as stack:
        started = time.monotonic()
        ours = stack.enter_context(ouro(nodes, "periodic"))
        if arguments.cassandra:
            host, _, port = arguments.cassandra.rpartition(":")
            theirs = Server(((host, int(port)),), ())
        else:
            theirs = stack.enter_context(cassandra_cluster.cassandra(nodes))
        settle(theirs.pids)
        _tell(f"{NODES[nodes]}: started in {time.monotonic() - started:.0f} s")
        sides = {THEIRS: Side(theirs, arguments.size), OURS: Side(ours, arguments.size)}
        for name, row in ROWS.items():
            if name in arguments.rows:
                started = time.monotonic()
                found = measure_row(sides, row, arguments)
                save(name, found)
                _tell(f"{line(row, found)} {time.monotonic() - started:.0f} s")


def _tell(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


# --- The report ---


def median(figures: Figures, name: str) -> float | None:
    """The median of a figure over the runs; None if it wasn't measured."""
    values = [run[name] for run in figures.get("runs", ()) if name in run]
    return statistics.median(values) if values else None


def ratio(found: dict[str, Figures]) -> float | None:
    """OuroDB's throughput to Cassandra's."""
    ours, theirs = median(found[OURS], "per_s"), median(found[THEIRS], "per_s")
    return ours / theirs if ours and theirs else None


def _number(value: float | None) -> str:
    return "–" if value is None else f"{value:,.{0 if value >= 20 else 1 if value >= 2 else 2}f}"


def line(row: Row, found: dict[str, Figures]) -> str:
    """A row of the table."""
    sides, times = (found[OURS], found[THEIRS]), ratio(found)
    speeds = ["failed" if "failed" in side else _number(median(side, "per_s")) for side in sides]
    pairs = [
        " / ".join(_number(median(side, name)) for side in sides)
        for name in ("p99_ms", "processor_us", "memory_mib")
    ]
    return f"| {' | '.join([row.title, *speeds, '–' if times is None else f'{times:.2f} ×', *pairs])} |"


def remarks(row: Row, found: dict[str, Figures]) -> Iterator[str]:
    """What the table can't show: failures, a cold Cassandra, and where OuroDB falls short of its targets."""
    for name, side in found.items():
        if "failed" in side:
            yield f"- {row.title}: {name} failed: {side['failed']}"
        elif errors := sum(run["errors"] for run in side["runs"]):
            yield f"- {row.title}: {name} answered {errors:,} requests with an error."
    jit_us, other_us = (median(found[THEIRS], name) or 0.0 for name in ("jit_us", "processor_us"))
    if jit_us > JIT_SHARE_MAX * (jit_us + other_us):
        share = jit_us / (jit_us + other_us)
        yield f"- {row.title}: Cassandra wasn't warm; its JIT took {share:.0%} of its processor time."
    if (times := ratio(found)) is not None:
        ours, theirs = (median(found[name], "p99_ms") or 0.0 for name in (OURS, THEIRS))
        short = [f"less than {TARGET:g} × the throughput"] * (times < TARGET) + ["no lower p99"] * (
            ours >= theirs
        )
        if short:
            yield f"- {row.title}: OuroDB has {' and '.join(short)}."


def markdown(results: Results, facts: dict[str, Any]) -> str:
    """The tables, and how they were measured."""
    theirs = f"the server at {facts['cassandra']}"
    if not facts["cassandra"]:
        theirs = (
            f"Cassandra {cassandra_cluster.VERSION} with a heap of {cassandra_cluster.HEAP_MIB:,} MiB a node"
        )
    lines = [
        "# Beside Apache Cassandra",
        "",
        f"OuroDB, {'' if facts['compiled'] else 'not '}compiled, and {theirs}.",
        f"Servers and load generator share {facts['cores_used']} cores: {facts['cpu']}; Python {facts['python']}.",
        f"Load average at the start: {facts['load_average']:.2f}.",
        f"Medians of {facts['runs']} runs of {facts['seconds']:g} s.",
        f"Rows have {KV.row_bytes} bytes, and {KV.connections * KV.in_flight} requests are in flight.",
        f"One client scans {round(WIDE.keys * facts['size']):,} rows, in pages of {WIDE.page_rows:,}.",
        "Pairs of figures are OuroDB's / Cassandra's. Processor time and memory are those of all nodes together.",
    ]
    for nodes, title in NODES.items():
        if rows := _rows(results, nodes):
            lines += [
                "",
                f"| {title} | OuroDB /s | Cassandra /s | ratio | p99, ms | processor time, us | memory, MiB |",
                f"| --- |{' ---: |' * 6}",
                *(line(row, found) for row, found in rows),
            ]
            if said := [remark for row, found in rows for remark in remarks(row, found)]:
                lines += ["", *said]
    return "\n".join([*lines, "", "![OuroDB's throughput relative to Cassandra's](cassandra.svg)", ""])


def _rows(results: Results, nodes: int) -> list[tuple[Row, dict[str, Figures]]]:
    measured = results.get(str(nodes), {})
    return [(row, measured[name]) for name, row in ROWS.items() if name in measured]


def plot(results: Results) -> str:
    """The ratios as bars."""
    series = {
        title: {row.title: ratio(found) for row, found in rows}
        for nodes, title in NODES.items()
        if (rows := _rows(results, nodes))
    }
    greatest = max([TARGET, *(times or 0 for values in series.values() for times in values.values())])
    step = math.ceil(greatest / 10)
    title = "OuroDB's throughput relative to Cassandra's"
    axis = Axis(title, range(0, math.ceil(greatest) + step, step), "{:g} ×")
    groups = [row.title for row in ROWS.values() if any(row.title in values for values in series.values())]
    return bars(title, axis, groups, series, "{:.1f} ×", mark=1.0)


# --- The command ---


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the options of this part to those of ``accept``."""
    group = parser.add_argument_group("beside Cassandra")
    group.add_argument("--rows", nargs="+", choices=list(ROWS), default=list(ROWS))
    group.add_argument("--nodes", nargs="+", type=int, choices=list(NODES), default=list(NODES))
    group.add_argument(
        "--warm-up",
        type=float,
        default=30.0,
        help="most seconds for the JIT before a row; writes get 4 x, reads 3 x",
    )
    group.add_argument("--size", type=float, default=1.0, help="factor for the rows of each table")
    group.add_argument("--keep", action="store_true", help="keep the other rows of the report that is there")


def compare(arguments: argparse.Namespace, facts: dict[str, Any]) -> bool:
    """Measure, and write the report. Return False, after saying why, if a server couldn't be started."""
    if not arguments.cassandra and (lacks := cassandra_cluster.lacking()):
        _tell(f"accept: no comparison with Cassandra: {lacks}")
        return False
    counts: Sequence[int] = [1] if arguments.cassandra or arguments.no_ring else arguments.nodes
    facts = facts | {"cassandra": arguments.cassandra, "size": arguments.size}
    stem: Path = arguments.reports / "cassandra"
    stem.parent.mkdir(parents=True, exist_ok=True)
    results: Results = {}
    if arguments.keep and stem.with_suffix(".json").exists():
        results = json.loads(stem.with_suffix(".json").read_text())["results"]
    gc.freeze()
    have_started = True
    for nodes in counts:

        def save(name: str, found: dict[str, Figures], nodes: int = nodes) -> None:
            results.setdefault(str(nodes), {})[name] = found
            as_json = {"format": 1, "environment": facts, "results": results}
            stem.with_suffix(".json").write_text(json.dumps(as_json, indent=1) + "\n")
            stem.with_suffix(".md").write_text(markdown(results, facts))
            stem.with_suffix(".svg").write_text(plot(results))

        try:
            measure_nodes(nodes, arguments, save)
        except (*FAILURES, RingError) as error:
            _tell(f"accept: no comparison with Cassandra ({NODES[nodes].lower()}): {error}")
            have_started = False
    if results:
        print(markdown(results, facts))
    return have_started
