"""What ``ouro export`` records about a file, so that an import needs no guess.

Parquet has it in its metadata. CSV and JSON lines have no place that other readers would skip, so it lies beside them.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final, Literal

from msgspec import Struct

from ourodb.connectors.importing.plan import Table

Format = Literal["parquet", "csv", "json"]

PARQUET_KEY: Final = "ourodb"
SUFFIX: Final = ".schema"


class Manifest(Struct, frozen=True):
    """Attributes:
    table: its columns are in the file's order. That of a query has no key.
    types: as ``Plan.types``.
    checksum: of the file beside it; the manifest says nothing about other bytes.
    places_min: Parquet pads a column's decimals to one scale. Those of these columns had no zeros at their ends, but
        to fill so many places.
    spelled: the other padded columns. Their texts follow the table's columns, in this order.
    """

    format: Format
    table: Table
    types: tuple[str, ...]
    consistency: Literal["global", "eventual"]
    has_header: bool = False
    checksum: str = ""
    version: Literal[1] = 1
    places_min: dict[str, int] = {}
    spelled: tuple[str, ...] = ()


def path_beside(path: Path) -> Path:
    return path.with_name(path.name + SUFFIX)
