"""Finds the source's rows that are too large to move.

Rows travel as text, and PostgreSQL prints no row of more than 1 GB. That stops ``pg_dump`` too.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.connectors.importing.job import Display
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.tables import Table
from ourodb.connectors.postgresql.catalog import Attribute
from ourodb.connectors.postgresql.session import identifier

_BYTEA: Final = 17
_TEXTS: Final = (25, 1043)
"""The OIDs of types whose length PostgreSQL tells without fetching the value."""


def refusals(scratch: Ends, tables: Sequence[Table], display: Display) -> Iterator[str]:
    """Only tables with many bytes of long values are read, and these values are not fetched."""
    source = scratch.source
    stored_max = limits.GATEWAY_VALUE_BYTES_MAX
    long = source.rows(
        f"SELECT oid FROM pg_class WHERE reltoastrelid <> 0 AND pg_relation_size(reltoastrelid) > {stored_max}"
    )
    for table in (one for one in tables if (one.oid,) in long):
        display.show(f"Looking for large rows in {table.name}")
        columns = table.relation.attributes
        # Without a key, the replay finds a row by all its values, and a literal has half the room of a row.
        text_max = limits.MOVE_IN_ROW_TEXT_BYTES_MAX // (1 if table.key else 2)
        text = " + ".join(f"coalesce({_text_bytes(columns[one])}, 0)" for one in table.columns) or "0"
        [(unprintable,)] = source.rows(f"SELECT count(*) FROM ONLY {table.sql} WHERE {text} > {text_max}")
        if unprintable:
            advice = "" if table.key else "; with a primary key, a row may have twice as much"
            yield f"table {table.name}: rows of over {text_max >> 20:,} MiB as text: {unprintable:,}{advice}"


def _text_bytes(column: Attribute) -> str:
    """Return an expression for the length of a value's text. For most types it gives only the stored size."""
    name = identifier(column.name)
    if column.type_oid == _BYTEA:
        return f"2 * octet_length({name})::int8"
    return f"{'octet_length' if column.type_oid in _TEXTS else 'pg_column_size'}({name})::int8"
