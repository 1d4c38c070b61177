"""Writes the saved measurements into the generated blocks of the README and the manual.

A block stands between the lines ``<!-- generated: NAME -->`` and ``<!-- end -->``. Each function here that is named
after a block yields its paragraphs. A measurement may lack any row but its first, since its benchmark may have failed.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.cql import cassandra_cluster, ycsb
from benchmarks.cql.versus import CASSANDRA, COMPILED, SOURCES
from benchmarks.figures.measurement import Measurement, Row
from ourodb.cli.bench.options import BenchError

README: Final = "README.md"
BENCHMARKS: Final = "docs/benchmarks.md"
MIGRATIONS: Final = "docs/postgresql/migrations.md"
PAGES: Final = (README, BENCHMARKS, MIGRATIONS)
WIDTH: Final = 120

MILLION: Final = 1_000_000
JIT_SHARE_MAX: Final = 0.1
"""Of Cassandra's processor time in the runs. Above it the warm-up was too short, and a ratio would flatter OuroDB."""
GROWING_LOADS: Final = {"shop": "A shop with 93 % reads", "tpcc": "TPC-C"}
BULK_STEPS: Final = {
    "load": "`COPY` into the empty table, which has only its primary key",
    "index": "`CREATE INDEX`, twice",
    "update": "`UPDATE` of a column without an index",
    "append": "`COPY` of as many rows again",
    "delete": "`DELETE` of the older half",
}
BULK_CHANGES: Final = ("update", "append", "delete")
"""The steps that change the rows of a filled table."""
READS: Final = {"point": "fresh", "stale-point": "stale, with a bound of 1 s"}
WORKLOADS: Final = {"a": "A: half updates", "c": "C: only reads"}

Saved = dict[str, Measurement]
"""By the name of the part."""


def file_of(root: Path, part: str) -> Path:
    return root / "docs" / "figures" / f"{part}.jsonl"


def write(root: Path) -> None:
    """Rewrite each block that has measurements, and leave the others as they are."""
    saved = {file.stem: Measurement.load(file) for file in sorted(file_of(root, "").parent.glob("*.jsonl"))}
    blocks = {
        (README, "cost"): cost(saved),
        (README, "figures"): figures(saved),
        (MIGRATIONS, "bulk delete"): bulk_delete(saved),
    }
    sections = {"costs": costs, "shop": growth, "tpcc": growth, "failure": failure, "bulk": bulk, "cql": cql}
    sections |= {"stale": stale, "log": log, "standby": standby}
    for part, paragraphs in sections.items():
        if part in saved:
            blocks[BENCHMARKS, part] = [*paragraphs(saved[part].rows), origin(saved[part])]
    for (page, name), paragraphs in blocks.items():
        if text := "\n\n".join(map(_wrapped, paragraphs)):
            replace_block(root / page, name, text)


def replace_block(page: Path, name: str, text: str) -> None:
    start, end = f"<!-- generated: {name} -->\n", "<!-- end -->\n"
    before, _, rest = page.read_text().partition(start)
    if end not in rest:
        raise BenchError(f"{page} has no block {name!r}; add its two markers, and run `figures --write`")
    page.write_text(f"{before}{start}\n{text}\n\n{end}{rest.partition(end)[2]}")


# The sections of docs/benchmarks.md


def origin(measured: Measurement) -> str:
    failed = "" if measured.is_complete else "\n**The run failed, so some results are missing.**"
    return (
        f"Measured at commit {measured.commit}, on {measured.hardware}, with\n`{measured.command}`.{failed}"
    )


def costs(rows: list[Row]) -> Iterator[str]:
    yield f"OuroDB needs **{_median_cost(rows)} times PostgreSQL's CPU time** at the median of {_loads(rows)}."
    yield _table(
        ["load", "one operation"],
        ["PostgreSQL, CPU ms", "OuroDB, CPU ms", "ratio"],
        ([row["load"], row["description"], *map(_number, row["processor"].values())] for row in rows),
    )


def growth(rows: list[Row]) -> Iterator[str]:
    plain, *clusters = rows
    title = GROWING_LOADS[plain["load"]]
    if clusters:
        yield f"**{title}** reaches an estimated {_growth(clusters)}."
    lines = [["one PostgreSQL primary", f"{plain['busiest']:,}", "1", ""]]
    for row in clusters:
        ratios = _number(row["primaries"]), _number(row["even"])
        lines.append([f"{row['machines']} machines", f"{row['busiest']:,}", *ratios])
    yield _table(["servers"], ["operations for a CPU second", "primaries", "if even"], lines)


def failure(rows: list[Row]) -> Iterator[str]:
    pauses = _listed([f"{row['pause_s']:.1f}" for row in rows])
    yield (
        f"Every remaining server **committed again within {_longest_pause(rows)}**. Zone by zone, the longest pause"
        f" was {pauses} s. pgbench ran at {rows[0]['rate']:,.0f} transactions a second, on"
        f" {rows[0]['scale'] * 100_000:,} accounts."
    )


def bulk(rows: list[Row]) -> Iterator[str]:
    slowdown = _slowdown(rows)
    summary = f" Changes of a filled table take **{slowdown} as long** as on PostgreSQL." if slowdown else ""
    yield f"Each statement handles {rows[0]['rows']:,} rows.{summary}"
    lines = []
    for row in rows:
        seconds = row["postgresql"]["seconds"], row["ourodb"]["seconds"]
        ratios = _bulk_ratio(row, "seconds"), _bulk_ratio(row, "processor_s")
        lines.append([BULK_STEPS[row["step"]], *map(_number, (*seconds, *ratios))])
    yield _table(["statement"], ["PostgreSQL, s", "OuroDB, s", "ratio", "ratio of CPU time"], lines)


def stale(rows: list[Row]) -> Iterator[str]:
    if ratios := _read_ratios(rows):
        yield f"A cached stale read by primary key takes {ratios}."
    yield _table(
        ["read"],
        ["PostgreSQL, CPU ms", "OuroDB, CPU ms", "ratio"],
        ([READS[row["load"]], *map(_number, row["processor"].values())] for row in rows),
    )


def log(rows: list[Row]) -> Iterator[str]:
    pairs = _of_figure(rows, "cost")
    idle = median(pair["with"]["idle_cores"] - pair["without"]["idle_cores"] for pair in pairs)
    yield (
        f"The change log changes TPC-C's CPU time by **{_log_share(pairs)}**, and that of the idle cluster by"
        f" {100 * idle:+.1f} % of a core. These are medians of {len(pairs)} pairs of rounds."
    )
    if len({pair["with"]["transaction_ms"] > pair["without"]["transaction_ms"] for pair in pairs}) > 1:
        yield "The log makes nothing faster. The pairs differ in both directions, so its cost is lost in their noise."
    lines = []
    for number, pair in enumerate(pairs, start=1):
        times = (f"{pair[kind]['transaction_ms']:.2f}" for kind in ("without", "with"))
        lines.append([str(number), *times, _log_share([pair])])
    yield _table(["pair"], ["without the log, CPU ms a transaction", "with the log", "change"], lines)
    if ages := [f"{row['seconds']:.1f}" for row in _of_figure(rows, "age")]:
        yield f"When the archiver's node was killed under load, the log's age rose to {_listed(ages)} s."
    for row in _of_figure(rows, "loss"):
        yield f"When all nodes were killed under load, the log lacked the last **{row['seconds']:.1f} s**."


def standby(rows: list[Row]) -> Iterator[str]:
    lag, *sizes = rows
    yield (
        f"A commit appeared on the standby after **{lag['median_s']:.1f} s at the median**, and after"
        f" {lag['longest_s']:.1f} s at most. The primary ran {lag['rate']:,} small transactions a second."
    )
    for row in _of_figure(rows, "transaction")[1:]:
        yield (
            f"Replaying a transaction of {row['rows']:,} keys took the standby's busiest process"
            f" {_number(row['key_us'])} µs of CPU time for each key."
        )
    if sizes:
        yield _table(
            ["what the log has to carry"],
            ["rows", "the archiver's peak, MiB", "the replayer's peak, MiB"],
            (
                [
                    f"a {row['figure']}",
                    *(f"{row[name]:,}" for name in ("rows", "archiver_mib", "replayer_mib")),
                ]
                for row in sizes
            ),
        )


def cql(rows: list[Row]) -> Iterator[str]:
    lines = []
    for workload, title in WORKLOADS.items():
        runs = _runs(rows, workload)
        for server in (CASSANDRA, COMPILED, SOURCES) if runs else ():
            rates = [run[server]["per_s"] for run in runs]
            p99_ms = median(run[server]["p99_ms"] for run in runs)
            errors = sum(run[server]["errors"] for run in runs)
            ratio = _throughput_ratio(runs, server) if _is_warm(runs) else "none: Cassandra wasn't warm"
            name = CASSANDRA if server == CASSANDRA else f"OuroDB, {server}"
            rate = f"{_number(median(rates))} ({_range(rates)})"
            lines.append([title, name, rate, ratio, _number(p99_ms), f"{errors:,}"])
    yield _table(["workload", "server"], ["operations a second", "ratio", "p99, ms", "failed"], lines)
    yield (
        f"This is Cassandra {cassandra_cluster.VERSION} with a heap of {cassandra_cluster.HEAP_MIB:,} MiB, under YCSB"
        f" {ycsb.VERSION} with {ycsb.THREADS} threads. The table has {rows[0]['rows']:,} rows. Figures are medians of"
        f" {_run_lengths(rows)}, with the slowest and the fastest run in brackets."
    )


# The blocks of other pages


def cost(saved: Saved) -> Iterator[str]:
    if "costs" in saved:
        rows, slowdown = saved["costs"].rows, _slowdown(saved["bulk"].rows) if "bulk" in saved else ""
        changes = f"take {slowdown} as long" if slowdown else "are much slower"
        count = len(_usual_ratios(rows))
        yield (
            f"It needs {_median_cost(rows)} times PostgreSQL's CPU time at the median of"
            f" [{count} loads](docs/benchmarks.md#cost-beside-postgresql), and bulk changes {changes}."
        )


def figures(saved: Saved) -> Iterator[str]:
    if lines := list(_headlines(saved)):
        yield _table(["what", "result", "terms"], [], lines)
        origins = dict.fromkeys(f"at commit {each.commit}, on {each.hardware}" for each in saved.values())
        yield f"Measured with `make figures` {'; or '.join(origins)}."


def _headlines(saved: Saved) -> Iterator[list[str]]:
    rows = {part: measured.rows for part, measured in saved.items()}
    if loads := rows.get("costs"):
        result = f"{_median_cost(loads)} times the CPU time of PostgreSQL with two standbys"
        yield ["Applications' SQL", result, f"the median of {_loads(loads)}; three serving nodes"]
    for part, title in GROWING_LOADS.items():
        if clusters := rows.get(part, [])[1:]:
            yield [title, _growth(clusters), "estimated from the busiest machine's CPU time"]
    if zones := rows.get("failure"):
        result = f"commits resume within {_longest_pause(zones)}"
        yield ["One of three zones fails", result, "six serving nodes at half load"]
    if slowdown := _slowdown(rows.get("bulk", [])):
        terms = f"{rows['bulk'][0]['rows']:,} rows in one statement; three serving nodes"
        yield ["Bulk changes of a table with three indexes", f"{slowdown} as long as on PostgreSQL", terms]
    if ratios := _read_ratios(rows.get("stale", [])):
        yield ["A stale read by primary key", ratios, "cached; three serving nodes"]
    if pairs := _of_figure(rows.get("log", []), "cost"):
        yield ["Continuous backup", f"{_log_share(pairs)} CPU time", "TPC-C on three serving nodes"]
    for lag in _of_figure(rows.get("standby", []), "lag"):
        terms = (
            f"small transactions at half load; the bucket is {lag['round_trip_ms']} ms from either cluster"
        )
        yield ["A standby cluster", f"{lag['median_s']:.1f} s behind at the median", terms]
    if (runs := _runs(rows.get("cql", []), "a")) and _is_warm(runs):
        compiled, sources = _throughput_ratio(runs, COMPILED), _throughput_ratio(runs, SOURCES)
        result = f"{compiled} times Cassandra 5's throughput, or {sources} times without compiling"
        terms = (
            f"one node, ring keyspace, data in memory, both sync once a second; {_run_lengths(rows['cql'])}"
        )
        yield ["CQL, YCSB workload A", result, terms]


def bulk_delete(saved: Saved) -> Iterator[str]:
    for row in saved["bulk"].rows if "bulk" in saved else ():
        if row["step"] == "delete":
            seconds = row["ourodb"]["seconds"]
            scaled = f", scaled from {_number(seconds)} s for {row['rows']:,} rows" * (row["rows"] != MILLION)
            million_s = seconds * MILLION / row["rows"]
            length = f"{_number(million_s)} s" if million_s < 120 else f"{_number(million_s / 60)} minutes"
            yield (
                f"Deleting a million rows of a table with three indexes takes about"
                f" {length}{scaled}. That was measured with three nodes"
                f" that shared {saved['bulk'].hardware}."
            )


# Figures that several blocks show


def _usual_ratios(rows: list[Row]) -> list[float]:
    """Leave out the loads that need a setting, such as stale reads: no application gets their cost by default."""
    return [row["processor"]["ratio"] for row in rows if not row.get("has_settings")]


def _median_cost(rows: list[Row]) -> str:
    return _number(median(_usual_ratios(rows)))


def _loads(rows: list[Row]) -> str:
    ratios = _usual_ratios(rows)
    return f"{len(ratios)} loads, which range from {_range(ratios)}"


def _read_ratios(rows: list[Row]) -> str:
    ratios = {row["load"]: _number(row["processor"]["ratio"]) for row in rows}
    if ratios.keys() != READS.keys():
        return ""
    return f"{ratios['stale-point']} times PostgreSQL's CPU time, and a fresh one {ratios['point']} times"


def _of_figure(rows: list[Row], figure: str) -> list[Row]:
    return [row for row in rows if row["figure"] == figure]


def _log_share(pairs: list[Row]) -> str:
    ratio = median(pair["with"]["transaction_ms"] / pair["without"]["transaction_ms"] for pair in pairs)
    return f"{100 * (ratio - 1):+.1f} %"


def _growth(clusters: list[Row]) -> str:
    ratios = _listed([_number(row["primaries"]) for row in clusters])
    machines = _listed([str(row["machines"]) for row in clusters])
    return f"{ratios} times one PostgreSQL primary's throughput on {machines} machines"


def _longest_pause(rows: list[Row]) -> str:
    return f"{max(row['pause_s'] for row in rows):.1f} s"


def _bulk_ratio(row: Row, field: str) -> float:
    # In a tiny trial, no processor time may be left once idling is subtracted.
    return row["ourodb"][field] / max(row["postgresql"][field], 1e-3)


def _slowdown(rows: list[Row]) -> str:
    ratios = [_bulk_ratio(row, "seconds") for row in rows if row["step"] in BULK_CHANGES]
    return f"{_range(ratios)} times" if ratios else ""


def _runs(rows: list[Row], workload: str) -> list[Row]:
    return [row["servers"] for row in rows if row["workload"] == workload]


def _run_lengths(rows: list[Row]) -> str:
    return f"{len(_runs(rows, 'a'))} runs of {rows[0]['seconds']:g} s"


def _is_warm(runs: list[Row]) -> bool:
    return median(run[CASSANDRA]["jit_share"] for run in runs) <= JIT_SHARE_MAX


def _throughput_ratio(runs: list[Row], server: str) -> str:
    ours, theirs = (median(run[name]["per_s"] for run in runs) for name in (server, CASSANDRA))
    return _number(ours / theirs)


# Markdown


def _number(value: float) -> str:
    """Two digits, or three from 100 on."""
    rounded = float(f"{value:.{3 if value >= 100 else 2}g}")
    return f"{rounded:.1f}" if 1 <= rounded < 10 else f"{rounded:,g}"


def _range(values: Sequence[float]) -> str:
    return " to ".join(dict.fromkeys(map(_number, (min(values), max(values)))))


def _listed(words: Sequence[str]) -> str:
    return " and ".join(filter(None, [", ".join(words[:-1]), words[-1]]))


def _table(texts: Sequence[str], numbers: Sequence[str], lines: Iterable[Sequence[str]]) -> str:
    """``texts`` and ``numbers`` are the titles of the columns; those of numbers are aligned to the right."""
    rule = ["---"] * len(texts) + ["---:"] * len(numbers)
    return "\n".join(f"| {' | '.join(cells)} |" for cells in ([*texts, *numbers], rule, *lines))


def _wrapped(paragraph: str) -> str:
    if paragraph.startswith("|"):
        return paragraph
    wrapper = textwrap.TextWrapper(WIDTH, break_long_words=False, break_on_hyphens=False)
    return "\n".join(map(wrapper.fill, paragraph.splitlines()))
