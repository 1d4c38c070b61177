"""The relations that ``--exclude-table`` leaves in the source.

Each session on the source carries the patterns in a setting (``Ends.exclude``), so that all queries of its catalog
leave out the same relations, also those that appear later.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from ourodb.connectors.moving.ends import EXCLUSION_SETTING
from ourodb.connectors.moving.ledger import USER_SCHEMAS
from ourodb.connectors.postgresql.catalog import NAME
from ourodb.connectors.postgresql.session import Session, identifier

_PATTERN: Final = f"nullif(current_setting('{EXCLUSION_SETTING}', true), '')"

EXCLUDED: Final = f"""(
    WITH RECURSIVE named (oid) AS (
        SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE {_PATTERN} IS NOT NULL AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND {USER_SCHEMAS}
            AND (({NAME}) ~ {_PATTERN} OR (nspname || '.' || relname) ~ {_PATTERN})
        UNION SELECT inhrelid FROM named JOIN pg_inherits ON inhparent = oid
    ), owned (sequence, owner) AS (
        SELECT seqrelid, refobjid FROM pg_sequence JOIN pg_depend ON classid = 'pg_class'::regclass AND objid = seqrelid
        WHERE {_PATTERN} IS NOT NULL AND refclassid = classid)
    SELECT oid FROM named
    UNION SELECT sequence FROM owned WHERE owner IN (TABLE named)
    EXCEPT SELECT sequence FROM owned WHERE owner NOT IN (TABLE named)
    EXCEPT SELECT seqrelid FROM pg_sequence
        JOIN pg_depend ON refclassid = 'pg_class'::regclass AND refobjid = seqrelid
        JOIN pg_attrdef d ON classid = d.tableoid AND objid = d.oid
    WHERE {_PATTERN} IS NOT NULL AND adrelid NOT IN (TABLE named))"""
"""A subquery of their OIDs. A table takes its partitions and children along, and the sequences that only it uses.

A sequence moves, whatever its name, with a table that owns or uses it.
"""


class Excluded(NamedTuple):
    oid: int
    name: str
    sql: str


def read(session: Session) -> list[Excluded]:
    found = session.rows(
        f"""SELECT c.oid, {NAME}, nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE c.oid IN {EXCLUDED} ORDER BY 2"""
    )
    return [Excluded(oid, name, ".".join(map(identifier, parts))) for oid, name, *parts in found]


def describe(session: Session) -> str:
    return f"Left out by --exclude-table: {', '.join(one.name for one in read(session)) or 'nothing so far'}"
