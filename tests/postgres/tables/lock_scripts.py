"""Tables and steps for the scripts that compare a statement's row locks with PostgreSQL's."""

from __future__ import annotations

LOOPS = "SET enable_hashjoin = off; SET enable_mergejoin = off; SET enable_seqscan = off"


def tables(count: int) -> str:
    series = f"FROM generate_series(1, {count}) i"
    return f"""CREATE TABLE t (id int PRIMARY KEY, code int UNIQUE, rank int, n int CHECK (n < 99));
        CREATE INDEX ON t (rank); CREATE TABLE u (id int PRIMARY KEY, n int); CREATE TABLE s (k int, v int);
        CREATE TABLE p (id int, part int, n int) PARTITION BY LIST (part);
        CREATE TABLE p0 PARTITION OF p FOR VALUES IN (0); CREATE TABLE p1 (n int, part int, id int);
        ALTER TABLE p ATTACH PARTITION p1 DEFAULT;
        INSERT INTO t SELECT i, i, -i, 0 {series}; INSERT INTO u SELECT i, 0 {series};
        INSERT INTO s SELECT i, i % 3 {series}; INSERT INTO p SELECT i, i % 2, 0 {series}; ANALYZE t, u, s, p"""


def free(*names: str) -> str:
    """A step of a third session, whose one row shows the mode in which each row of these tables is held."""
    columns = [
        f"(SELECT array_agg(id ORDER BY id) FROM (SELECT id FROM {name} FOR {mode} SKIP LOCKED) free)"
        for name in names or ["t"]
        for mode in ("KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE")
    ]
    return f"C> SELECT {', '.join(columns)}"


def each_alone(*statements: str, shown: tuple[str, ...] = ("t",)) -> str:
    """Steps that run each statement, show its locks and its changes, and roll it back."""
    contents = " UNION ALL ".join(f"SELECT {name}::text FROM {name}" for name in shown)
    return "\n    ".join(
        f"BEGIN; {statement}\n    {free(*shown)}\n    {contents}\n    ROLLBACK" for statement in statements
    )
