"""Were these to fail, ``make figures`` or a comparison of builds would hide a failure, or show a wrong ratio."""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from benchmarks.cql import jvm
from benchmarks.figures import figures, pages
from benchmarks.figures.measurement import Measurement, Row
from benchmarks.harness import meter
from benchmarks.internals import processor

from ourodb.cli.bench.histogram import Histogram
from ourodb.cli.bench.options import BenchError

pytestmark = pytest.mark.slow


def cost(load: str, ratio: float, difference: str = "") -> Row:
    pair = {"postgresql_ms": 0.5, "ourodb_ms": ratio / 2, "ratio": ratio}
    return {"load": load, "description": "a row", "processor": pair, "difference": difference}


def bulk(step: str, seconds: float) -> Row:
    theirs, ours = {"seconds": 2, "processor_s": 1}, {"seconds": seconds, "processor_s": 90}
    return {"step": step, "rows": 250_000, "postgresql": theirs, "ourodb": ours}


def growth(machines: int | str, primaries: float) -> Row:
    return {"load": "shop", "machines": machines, "busiest": 4000, "primaries": primaries, "even": 3}


def ycsb(*rates: int, jit_share: float = 0.0) -> Row:
    runs = [{"per_s": rate, "p99_ms": 5, "errors": 0, "jit_share": jit_share} for rate in rates]
    servers = dict(zip(("Cassandra", "compiled", "not compiled"), runs, strict=True))
    return {"workload": "a", "rows": 1000, "seconds": 5, "servers": servers}


def log_pair(with_ms: float) -> Row:
    without, logged = (
        {"transaction_ms": 10, "idle_cores": 0.02},
        {"transaction_ms": with_ms, "idle_cores": 0.03},
    )
    return {"figure": "cost", "without": without, "with": logged}


def carried(figure: str, rows: int, key_us: float = 0) -> Row:
    return {"figure": figure, "rows": rows, "archiver_mib": 70, "replayer_mib": 90, "key_us": key_us}


ROWS = {
    "stale": [cost("point", 4.2), cost("stale-point", 1.3)],
    "log": [
        *map(log_pair, (9, 10.5, 13)),
        {"figure": "age", "seconds": 6.2},
        {"figure": "loss", "seconds": 0.4},
    ],
    "standby": [
        {"figure": "lag", "median_s": 0.9, "longest_s": 1.7, "rate": 400, "round_trip_ms": 80},
        carried("transaction", 1000, 99),
        carried("transaction", 10_000, 12),
        carried("backlog", 1000),
    ],
    "costs": [cost("point", 1.5), cost("tpcc", 2.5), cost("queue", 12)],
    "bulk": [bulk("load", 4), bulk("update", 20), bulk("delete", 60)],
    "failure": [{"pause_s": pause_s, "rate": 150, "scale": 6} for pause_s in (3.1, 4.2, 2)],
    "shop": [growth("PostgreSQL", 1), growth(3, 1.1), growth(6, 1.8), growth(9, 2.4)],
    "cql": [ycsb(100, 300, 120), ycsb(90, 900, 130), ycsb(110, 200, 140)],
}


def written(root: Path, parts: dict[str, list[Row]]) -> str:
    """The pages, as one line."""
    figures.copy_pages(root)
    for part, rows in parts.items():
        Measurement("the command", "0123abcd", "2 cores of C", True, rows).save(pages.file_of(root, part))
    pages.write(root)
    return " ".join(word for page in pages.PAGES for word in (root / page).read_text().split())


def test_the_pages_show_what_was_measured(tmp_path: Path) -> None:
    text = written(tmp_path, ROWS)
    expected = [
        "It needs 2.5 times PostgreSQL's CPU time at the median of [3 loads]",
        "bulk changes take 10 to 30 times as long.",
        "| queue | a row | 0.5 | 6.0 | 12 |",
        "1.1, 1.8 and 2.4 times one PostgreSQL primary's throughput on 3, 6 and 9 machines | estimated",
        "commits resume within 4.2 s",
        "1.3 times PostgreSQL's CPU time, and a fresh one 4.2 times",
        "by **+5.0 %**, and that of the idle cluster by +1.0 % of a core",
        "the log's age rose to 6.2 s",
        "| A standby cluster | 0.9 s behind at the median |",
        "10,000 keys took the standby's busiest process 12 µs",
        "| a backlog | 1,000 | 70 | 90 |",
        "about 4.0 minutes, scaled from 60 s for 250,000 rows.",
        "3.0 times Cassandra 5's throughput, or 1.3 times without compiling",
        "| OuroDB, compiled | 300 (200 to 900) | 3.0 |",
        "Measured at commit 0123abcd, on 2 cores of C, with `the command`.",
    ]
    assert [each for each in expected if each not in text] == []


def test_no_ratio_stands_against_a_cassandra_that_was_not_warm(tmp_path: Path) -> None:
    text = written(tmp_path, {**ROWS, "cql": [ycsb(100, 900, 500, jit_share=0.2)]})
    assert "| 900 (900) | none: Cassandra wasn't warm |" in text
    assert "times Cassandra 5's throughput" not in text


def test_a_part_that_fails_is_marked_and_stops_no_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    outcomes = {
        "sql_costs": ([cost("point", 1.5), cost("tpcc", 2.5, difference="a sum")], False),
        "bulk": ([], False),
        "scale_out": (ROWS["shop"][:1], False),
        "restarts": (ROWS["failure"], True),
    }
    monkeypatch.setattr(figures, "run_benchmark", lambda words, seconds_max: outcomes[words[0]])
    monkeypatch.setattr(figures, "compiled_build", Path)
    monkeypatch.setattr(figures, "TRIAL", tmp_path)
    monkeypatch.setattr(sys, "argv", ["figures", "--trial", "--only", "costs", "bulk", "shop", "failure"])
    assert str(figures.main(argparse.ArgumentParser())).endswith("--only costs bulk shop")
    page = " ".join((tmp_path / pages.BENCHMARKS).read_text().split())
    assert page.count("The run failed") >= 2
    assert "committed again within 4.2 s" in page
    assert "| point | a row |" in page
    assert "| tpcc | a row |" not in page


@pytest.mark.parametrize(("seconds_max", "expected"), [(90, (True, 5)), (4, (False, 4))])
def test_a_server_that_waits_for_the_disk_is_not_idle(
    monkeypatch: pytest.MonkeyPatch, seconds_max: int, expected: tuple[bool, int]
) -> None:
    slept: list[int] = []
    states = "RDDRSS"
    monkeypatch.setattr(meter, "time", SimpleNamespace(monotonic=lambda: sum(slept), sleep=slept.append))
    monkeypatch.setattr(meter, "processor_s", lambda pids: states[: sum(slept)].count("R"))
    monkeypatch.setattr(meter, "waits_for_disk", lambda pid: states[sum(slept) - 1] == "D")
    assert (meter.settle([os.getpid()], 1, seconds_max), sum(slept)) == expected


def test_without_java_the_comparison_says_so(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(BenchError, match="JDK isn't installed"):
        jvm.version()


def test_builds_are_compared_over_all_turns_and_deletions_come_last() -> None:
    old, new = (
        [processor.Turn(1000, 1.0, ms / 1e3, Histogram(), 0) for ms in side] for side in ((20, 40), (10, 8))
    )
    assert processor.cells([old, new]) == ["30.0 us", "9.0 us", "0.30", "0.50 0.20"]
    assert processor.plan(["reads", "inserts", "led-reads"], ["deletions", "plain"]) == {
        (1, "periodic", False): [
            ("reads", "plain"), ("inserts", "plain"), ("reads", "deletions"), ("inserts", "deletions"),
        ],
        (3, "group", False): [("led-reads", "plain")],
    }  # fmt: skip
