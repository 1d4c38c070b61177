"""Formats the results of a run on PostgreSQL. The JSON has the shape of ``bench.report``, where that applies."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from rich.console import Group, RenderableType

from ourodb import __version__
from ourodb.base import limits
from ourodb.base.machine import usable_cores
from ourodb.cli.bench.postgres.run import Result
from ourodb.cli.bench.report import FORMAT, FROM_DUE, latency, milliseconds
from ourodb.cli.bench.run import MEASURE, PhaseResult, environment
from ourodb.cli.console import news, plain_table, sentence

OPTIONS: Final = (
    "workload",
    "processes",
    "rate",
    "duration_s",
    "operations",
    "warm_up_s",
    "seed",
    "timeout_s",
)
FROM_START: Final = "from an operation's first statement to its last answer, with retries"


def report(result: Result, sizes: Mapping[str, float]) -> dict[str, Any]:
    measured = result.measured
    return {
        "format": FORMAT,
        "generator": f"ouro bench {__version__}",
        "configuration": {**{name: getattr(result.options, name) for name in OPTIONS}, **sizes},
        "environment": environment(),
        "server": {**result.server, "clients_by_host": result.hosts},
        "interrupted": result.interrupted,
        "failures": list(failures(result)),
        "schema_left_behind": result.schema if result.left_behind else None,
        "checks": [{**one._asdict(), "holds": one.holds} for one in result.checks],
        "client": _client(result),
        "phases": {name: _phase(phase) for name, phase in result.phases.items()},
        "latency_is": FROM_DUE if result.options.rate else FROM_START,
        "kinds": {} if measured is None or not measured.elapsed_s else _kinds(result, measured),
        "series": result.series,
    }


def failures(result: Result) -> Iterator[str]:
    yield from (f"the run ended early: {failure}" for failure in result.failures)
    if result.error:
        yield result.error
    for check in result.checks:
        if not check.holds:
            expected = f"{check.least:,}" + (f" to {check.most:,}" if check.most > check.least else "")
            yield f"the tables are wrong: {check.subject}: found {check.found:,}, expected {expected}"
    if result.left_behind:
        yield (
            f"can't drop the schema: {result.left_behind}."
            f" `DROP SCHEMA {result.schema} CASCADE` drops it, and whatever depends on it"
        )


def client_limit(process_percent: float, machine_percent: float, *, has_spare_cores: bool) -> str:
    """Say why the clients rather than the server may have limited the result, or return ""."""
    if machine_percent >= limits.BENCH_BUSY_MACHINE_PERCENT:
        return (
            f"The clients' machine is the limit: it was {machine_percent:.0f} % busy."
            " Run ouro bench on a machine of its own, or on a larger one"
        )
    if process_percent >= limits.BENCH_BUSY_PROCESS_PERCENT:
        remedy = "Raise --processes and --clients" if has_spare_cores else "Give them more cores"
        return f"The clients are the limit: their processes were {process_percent:.0f} % busy. {remedy}"
    return ""


def _client(result: Result) -> dict[str, Any] | None:
    measured, processes, cores = result.measured, result.options.processes, usable_cores()
    if measured is None or not measured.elapsed_s:
        return None
    percent = round(100 * measured.cpu_s / measured.elapsed_s / min(processes, cores))
    limit = client_limit(percent, result.machine_percent or 0, has_spare_cores=processes < cores)
    return {"process_percent": percent, "machine_percent": result.machine_percent, "limit": limit or None}


def _phase(phase: PhaseResult) -> dict[str, Any]:
    return {
        "operations": phase.operations,
        "seconds": round(phase.elapsed_s, 3),
        "throughput": round(phase.throughput, 1),
        "retries": phase.retries,
        "errors": dict(phase.errors),
        "generator_cpu_seconds": round(phase.cpu_s, 3),
    }


def _kinds(result: Result, measured: PhaseResult) -> dict[str, Any]:
    return {
        result.kinds[kind]: {
            "operations": histogram.total,
            "throughput": round(histogram.total / measured.elapsed_s, 1),
            "latency": latency(histogram),
        }
        for kind, histogram in sorted(measured.latencies.items())
    }


def render(found: Mapping[str, Any]) -> RenderableType:
    """Lay out a ``report`` for a terminal."""
    lines: list[RenderableType] = []
    if found["kinds"]:
        measured, server = found["phases"][MEASURE], found["server"]
        headings = ("op/s", "mean", "p50", "p99", "p99.9", "max")
        table = plain_table("", *headings, right=headings)
        for name, kind in found["kinds"].items():
            table.add_row(name, f"{kind['throughput']:,.1f}", *map(milliseconds, kind["latency"].values()))
        hosts = ", ".join(f"{count} on {host}" for host, count in server["clients_by_host"].items())
        lines += [
            sentence(
                f"{found['configuration']['workload']}: {measured['operations']:,} operations in"
                f" {measured['seconds']:.1f} s, {measured['throughput']:,.1f} op/s, {measured['retries']:,} retries",
                "bold",
            ),
            table,
            sentence(f"Latency {found['latency_is']}", "dim"),
            sentence(f"Server: PostgreSQL {server['version']}, {server['isolation']}"),
            sentence(f"Clients: {hosts}"),
        ]
    if found["checks"] and all(check["holds"] for check in found["checks"]):
        lines.append(sentence("The answers and the tables passed all checks"))
    for name, phase in found["phases"].items():
        lines += [news(f"{name}: {count:,} x {error}") for error, count in phase["errors"].items()]
    if found["client"] and found["client"]["limit"]:
        lines.append(news(found["client"]["limit"]))
    if found["interrupted"]:
        lines.append(news("Interrupted, so the tables weren't checked"))
    return Group(*lines)
