"""Parses a query, finds what it needs of each table, and rewrites it so that DuckDB answers as PostgreSQL would."""
