"""Finds the source's rows that are too large to move.

Rows travel as text, and PostgreSQL prints no row of more than 1 GB. That stops ``pg_dump`` too. A cluster that hasn't
finished its upgrade to 0.6.0 stores no row of over 3 MiB.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.connectors.importing.job import Display
from ourodb.connectors.moving.batch import TOO_LARGE
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.tables import Table
from ourodb.connectors.postgresql.catalog import Attribute
from ourodb.connectors.postgresql.session import Session, StatementFailed, identifier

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
        stored = " + ".join(f"coalesce(pg_column_size({identifier(one)}), 0)::int8" for one in columns)
        text = " + ".join(f"coalesce({_text_bytes(columns[one])}, 0)" for one in table.columns) or "0"
        [(large, unprintable)] = source.rows(
            f"SELECT count(*) FILTER (WHERE {stored} > {stored_max}), count(*) FILTER (WHERE {text} > {text_max})"
            f" FROM ONLY {table.sql}"
        )
        if unprintable:
            advice = "" if table.key else "; with a primary key, a row may have twice as much"
            yield f"table {table.name}: rows of over {text_max >> 20:,} MiB as text: {unprintable:,}{advice}"
        if large and not _stores_large_rows(scratch.target):
            yield (
                f"table {table.name}: rows of over {stored_max >> 20} MiB, which need a cluster that has finished its"
                f" upgrade to 0.6.0: {large:,}"
            )


def _text_bytes(column: Attribute) -> str:
    """Return an expression for the length of a value's text. For most types it gives only the stored size."""
    name = identifier(column.name)
    if column.type_oid == _BYTEA:
        return f"2 * octet_length({name})::int8"
    return f"{'octet_length' if column.type_oid in _TEXTS else 'pg_column_size'}({name})::int8"


def _stores_large_rows(target: Session) -> bool:
    try:
        target.rows(
            "BEGIN; CREATE TABLE public.ouro_large_row (body text STORAGE EXTERNAL);"
            f" INSERT INTO public.ouro_large_row VALUES (repeat('x', {limits.GATEWAY_VALUE_BYTES_MAX}))"
        )
    except StatementFailed as failure:
        if failure.code != TOO_LARGE:
            raise
        return False
    finally:
        target.rows("ROLLBACK")
    return True
