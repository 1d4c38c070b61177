"""Tells which indexes of older releases a ``REINDEX`` would put to use, by their operator classes.

The extension decides that (``format/index_formats.c``), but a node reports them without a server. Built-in classes
aren't in the stored catalog, so they are known by their OIDs in PostgreSQL 18.
"""

from __future__ import annotations

import re
from typing import Final

GIN_METHOD: Final = 2742
METHODS: Final = {GIN_METHOD: "GIN", 783: "GiST", 3580: "BRIN"}
"""The built-in methods whose indexes some release left unused. Of extensions' methods, only pgvector's are used now."""

UNUSED_BUILT_IN: Final = frozenset(
    [
        *(10017, 10075),  # GiST: inet and tsquery
        *range(10112, 10115),  # BRIN: tid
        *range(10121, 10131),  # macaddr, macaddr8 and inet
        *range(10148, 10153),  # timetz, bit and varbit
        *range(10159, 10164),  # ranges, pg_lsn and box
    ]
)
USED_OF_EXTENSIONS: Final = re.compile(
    r"(vector|halfvec)_(l2|ip|cosine)_ops|gist_geometry_ops_[2n]d"
    r"|gist_(geography|cube|trgm|hstore|_int|_intbig|ltree)_ops"
)


def is_used(oid: int, name: str | None) -> bool:
    """Whether queries use a new index with an operator class. A built-in class has no name here."""
    return oid not in UNUSED_BUILT_IN if name is None else bool(USED_OF_EXTENSIONS.fullmatch(name))
