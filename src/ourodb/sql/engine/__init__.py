"""Schedules queries, has DuckDB run them within bounded memory, and keeps their results for paging."""
