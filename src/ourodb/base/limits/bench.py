"""Bounds of ``ouro bench`` on PostgreSQL."""

from __future__ import annotations

from typing import Final

BENCH_BATCH_ROWS: Final = 10_000
"""Short rows that one statement generates while the tables are filled."""
