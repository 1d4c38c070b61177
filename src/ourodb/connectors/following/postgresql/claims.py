"""Which key of the cluster a row of PostgreSQL belongs to, where PostgreSQL may store two keys as one.

``char(4)`` pads both 'a' and 'a ', and ``numeric(5,2)`` rounds both 1.001 and 1.002, so the row doesn't show its key.
The first key claims the row until the cluster deletes that key. Meanwhile the row of another key waits, and the
deletion of another key deletes nothing. A scan names all keys, so it begins without claims.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from ourodb.connectors.following.postgresql.catalog import SCHEMA

TABLE: Final = f"{SCHEMA}.claims"
REASON: Final = "PostgreSQL stores its key as that of another row, as by rounding or padding"

_FAITHFUL: Final = {
    **dict.fromkeys(("tinyint", "smallint", "int", "bigint", "varint"), "smallint|integer|bigint|numeric"),
    **dict.fromkeys(("text", "ascii"), r"text|character varying(\(\d+\))?"),
    **dict.fromkeys(("uuid", "timeuuid"), "uuid"),
    "timestamp": r"timestamp(\(6\))? with(out)? time zone",
    "date": "date",
    "boolean": "boolean",
    "blob": "bytea",
}


class Claim(NamedTuple):
    """Of an event: the hashes of its key as PostgreSQL stores it and as the cluster has it."""

    stored: str
    key: str
    is_deletion: bool


def is_faithful(cql_type: str, declared: str) -> bool:
    """Whether a column of this declared type is known to keep all values apart. Keys of such columns need no claims."""
    return re.fullmatch(_FAITHFUL.get(cql_type, ""), declared) is not None


def settle(cursor: Any, target: str, claims: Mapping[int, Claim]) -> set[int]:
    """Record the claims of events with different keys. Returns the numbers of those whose row is another key's."""
    cursor.execute(
        f"SELECT stored, key FROM {TABLE} WHERE target = %s AND stored = ANY(%s)",
        (target, [claim.stored for claim in claims.values()]),
    )
    before = dict(cursor.fetchall())
    holders, denied = dict(before), set()
    for number, claim in sorted(claims.items(), key=lambda pair: not pair[1].is_deletion):
        if holders.setdefault(claim.stored, claim.key) != claim.key:
            denied.add(number)
        elif claim.is_deletion:
            del holders[claim.stored]
    ended = [stored for stored, key in before.items() if holders.get(stored) != key]
    new = {stored: key for stored, key in holders.items() if before.get(stored) != key}
    cursor.execute(
        f"DELETE FROM {TABLE} WHERE target = %s AND stored = ANY(%s);"
        f" INSERT INTO {TABLE} SELECT %s, * FROM unnest(%s::text[], %s::text[])",
        (target, ended, target, list(new), list(new.values())),
    )
    return denied
