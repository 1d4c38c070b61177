"""Moves PostgreSQL's sequences, so that an application that comes back draws no key that a row has.

A sequence only moves in its own direction. It never gives a value beyond its bounds, so such values don't count.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Final

from ourodb.connectors.following.postgresql import catalog
from ourodb.connectors.following.postgresql.catalog import Relation, Serial
from ourodb.connectors.postgresql_session import identifier

_WHOLE: Final = re.compile(r"^(-?[0-9]{1,19})(?:\.0*)?$")
"""Python and PostgreSQL read it alike."""


def move_past(cursor: Any, serial: Serial, values: Iterable[object]) -> None:
    wholes = (int(found[1]) for value in values if (found := _WHOLE.match(str(value))))
    if within := [one for one in wholes if serial.least <= one <= serial.greatest]:
        value, behind = (max(within), "<") if serial.ascends else (min(within), ">")
        cursor.execute(
            f"SELECT setval(tableoid, {value}) FROM {serial.sequence}"
            f" WHERE last_value {behind} {value} OR last_value = {value} AND NOT is_called"
        )


def move_past_rows(cursor: Any, relation: Relation) -> None:
    """Past all rows of the table, also those that no event has named."""
    type_oids = {one.name: one.type_oid for one in catalog.attributes(cursor, relation.oid)}
    for serial in catalog.sequences(cursor, relation.oid):
        value = identifier(serial.column)
        if catalog.type_of(cursor, type_oids[serial.column]).name not in ("int2", "int4", "int8"):
            value = f"""substring({value}::text COLLATE "C" FROM '{_WHOLE.pattern}')::numeric"""
        cursor.execute(
            f"SELECT {'max' if serial.ascends else 'min'}({value}) FROM {relation.own_rows}"
            f" WHERE {value} BETWEEN {serial.least} AND {serial.greatest}"
        )
        move_past(cursor, serial, cursor.fetchone())
