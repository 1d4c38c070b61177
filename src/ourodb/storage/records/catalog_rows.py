"""The layout of PostgreSQL's stored catalog rows (``catalog_keys.h``), for those who read names without a server.

A row is a heap tuple of PostgreSQL 18, in which the first columns have fixed places.
"""

from __future__ import annotations

import struct
from typing import Final

PG_ATTRIBUTE: Final = 1249
PG_CLASS: Final = 1259
PG_DATABASE: Final = 1262
PG_INDEX: Final = 2610
PG_NAMESPACE: Final = 2615
PG_OPCLASS: Final = 2616
PG_RANGE: Final = 3541
PG_TYPE: Final = 1247

SETTINGS_PREFIX: Final = (1).to_bytes(8) + b"setting/"
"""The keys of ALTER SYSTEM. The setting's name follows, in lower case. The value has ``=`` before it."""
DATABASES_PREFIX: Final = (2).to_bytes(8) + b"r" + PG_DATABASE.to_bytes(4)
"""The prefix of the keys of pg_database's rows."""
ROW_DELETED: Final = b"-"
FIRST_USER_OID: Final = 16384
INITIAL_DATABASES: Final = {1: b"template1", 4: b"template0", 5: b"postgres"}
INITIAL_SCHEMAS: Final = {2200: b"public"}
HEADER_LENGTH_AT: Final = 22
"""Where a heap tuple has the length of its header. The columns follow the header."""

NAME: Final = struct.Struct("=4x64s")
"""The name in a row of pg_database or pg_namespace."""
CLASS: Final = struct.Struct("=4x64sI12xII27xc")
"""relname, relnamespace, relam, relfilenode and relkind."""


def decode_name(name: bytes) -> str:
    return name.partition(b"\0")[0].decode(errors="backslashreplace")
