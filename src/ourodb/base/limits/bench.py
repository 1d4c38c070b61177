"""Bounds of ``ouro bench`` on PostgreSQL."""

from __future__ import annotations

from typing import Final

BENCH_BATCH_ROWS: Final = 10_000
"""Short rows that one statement generates while the tables are filled."""

BENCH_SCALE_MAX: Final = 1_000
"""The largest ``--scale``. The generated numbers must fit PostgreSQL's ``int``."""

BENCH_PAUSE_SECONDS_MAX: Final = 0.2
"""The longest pause before a client retries a transaction or connects again."""

BENCH_BUSY_PROCESS_PERCENT: Final = 70
BENCH_BUSY_MACHINE_PERCENT: Final = 85
"""From this use of a client process's core, or of the clients' machine, the report warns that they limit the result."""
