"""Were these to fail, a comparison with Cassandra or with another build would hide a failure, or show a wrong ratio."""

from __future__ import annotations

import argparse
import importlib
import xml.etree.ElementTree as ET
from pathlib import Path
from types import ModuleType

import pytest
from tests.cli.bench.servers import responder

from ourodb.cli.bench.histogram import Histogram
from ourodb.errors import Overloaded

pytestmark = pytest.mark.slow

FACTS = {
    "cpu": "C", "cores_used": 2, "python": "3", "load_average": 0.1, "compiled": True, "runs": 3, "seconds": 3.0,
    "cassandra": None, "size": 1.0,
}  # fmt: skip


@pytest.fixture(autouse=True)
def _scripts_find_each_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(Path(__file__).resolve().parents[3] / "benchmarks")


@pytest.fixture
def versus() -> ModuleType:
    return importlib.import_module("versus")


def runs(*speeds: float, p99_ms: float, jit_us: float = 1.0) -> dict[str, object]:
    others = {"p99_ms": p99_ms, "processor_us": 12.5, "memory_mib": 2100.0, "errors": 0, "jit_us": jit_us}
    return {"runs": [{"per_s": per_s, **others} for per_s in speeds]}


def test_the_table_has_medians_and_says_where_ourodb_falls_short(versus: ModuleType) -> None:
    results = {
        "1": {
            "reads": {"OuroDB": runs(1e3, 9e4, 6e4, p99_ms=5), "Cassandra": runs(2e4, 2e4, 1e4, p99_ms=40)},
            "slices": {"OuroDB": runs(3e3, p99_ms=50), "Cassandra": runs(2e3, p99_ms=40, jit_us=12.5)},
        },
        "3": {"reads": {"OuroDB": runs(1e3, p99_ms=5), "Cassandra": {"failed": "it broke"}}},
    }
    lines = versus.markdown(results, FACTS).splitlines()
    assert "| reads | 60,000 | 20,000 | 3.00 × | 5.0 / 40 | 12.5 / 12.5 | 2,100 / 2,100 |" in lines
    assert "| reads | 1,000 | failed | – | 5.0 / – | 12.5 / – | 2,100 / – |" in lines
    assert [line for line in lines if line.startswith("- ")] == [
        "- slices of 100: Cassandra wasn't warm; its JIT took 50% of its processor time.",
        "- slices of 100: OuroDB has less than 2 × the throughput and no lower p99.",
        "- reads: Cassandra failed: it broke",
    ]
    assert {"3.0 ×", "1.5 ×", "failed"} <= set(ET.fromstring(versus.plot(results)).itertext())


def test_a_load_that_fails_on_one_side_is_still_measured_on_the_other(
    versus: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The responders have no schema.
    monkeypatch.setattr(versus, "create", lambda options: None)
    with responder() as good, responder(interfere=lambda server, request: Overloaded("no")) as bad:
        sides = {
            name: versus.Side(versus.Server((("127.0.0.1", server.port),), ()), 1.0)
            for name, server in (("Cassandra", bad), ("OuroDB", good))
        }
        arguments = argparse.Namespace(runs=2, seconds=0.01, warm_up=0.0)
        found = versus.measure_row(sides, versus.ROWS["appends"], arguments)
    assert "x Overloaded" in found["Cassandra"]["failed"]
    assert [run["per_s"] > 0 for run in found["OuroDB"]["runs"]] == [True, True]


def test_without_java_the_comparison_says_so(
    versus: ModuleType, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert versus.compare(argparse.Namespace(cassandra=None), FACTS) is False
    assert "Java isn't installed" in capsys.readouterr().err


def test_builds_are_compared_over_all_turns_and_deletions_come_last() -> None:
    processor = importlib.import_module("processor")
    old, new = (
        [processor.Turn(1000, 1.0, ms / 1e3, 0.0, Histogram(), 0) for ms in side]
        for side in ((20, 40), (10, 8))
    )
    assert processor.cells([old, new]) == ["30.0 us", "9.0 us", "0.30", "0.50 0.20"]
    assert processor.plan(["reads", "inserts", "led-reads"], ["deletions", "plain"]) == {
        (1, "periodic", False): [
            ("reads", "plain"), ("inserts", "plain"), ("reads", "deletions"), ("inserts", "deletions"),
        ],
        (3, "group", False): [("led-reads", "plain")],
    }  # fmt: skip
