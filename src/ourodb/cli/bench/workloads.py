"""Selects the workload that the options name."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ourodb.cli.bench import literals, partitions, transfers, workload
from ourodb.cli.bench.options import Options
from ourodb.cli.bench.workload import Statements, Workload

_BY_NAME: Final[dict[str, tuple[Callable[[Options], Statements], type[Workload]]]] = {
    "kv": (workload.statements_of, Workload),
    "wide": (workload.statements_of, Workload),
    "range": (workload.statements_of, Workload),
    "transfer": (transfers.statements_of, transfers.Transfers),
    "condition": (transfers.statements_of, transfers.Transfers),
    "counter": (transfers.counter_statements, transfers.Counters),
    "append": (partitions.append_statements, partitions.Appends),
    "batch": (partitions.batch_statements, partitions.Batches),
    "scan": (partitions.scan_statements, partitions.Scans),
    "unprepared": (literals.statements_of, literals.Literals),
}


def statements_of(options: Options) -> Statements:
    """Return the run's CQL statements."""
    return _BY_NAME[options.workload][0](options)


def workload_of(options: Options, process: int) -> Workload:
    """Return the generator of one process's operations."""
    return _BY_NAME[options.workload][1](options, process)
