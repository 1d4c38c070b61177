"""Tells which indexes of older releases a ``REINDEX`` would put to use, by their operator classes.

The extension decides that (``format/index_formats.c``), but a node reports them without a server. Built-in classes
aren't in the stored catalog, so they are known by their OIDs in PostgreSQL 18.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Sequence
from typing import Final

GIN_METHOD: Final = 2742
METHODS: Final = {GIN_METHOD: "GIN", 783: "GiST", 4000: "SP-GiST", 3580: "BRIN"}
"""The built-in methods whose indexes some release left unused. Of extensions' methods, only pgvector's are used now."""

UNUSED_BUILT_IN: Final = frozenset(
    [
        10075,  # GiST: tsquery
        *range(10083, 10088),  # SP-GiST: box, point, text and polygon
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

HASHED_FOR_EQUALITY: Final = frozenset([10017, 10018, 10079])
"""The classes of inet in GiST and SP-GiST, and of ranges in SP-GiST."""

FORMAT_CELLS: Final = 5
COLUMN: Final = struct.Struct(">B4xI")
"""The form and the fingerprint of a key column in a descriptor. The columns follow the format's byte."""
FORM_HASH: Final = 1
RANGES_BY_START: Final = (0, 1)
"""The column of an index in which 0.5.0 has stored ranges (``CLASS_RANGE_BY_START``)."""
WHOLE_RANGES: Final = frozenset([3904, 3908, 3910, 3912, 3926])
"""The built-in types of ranges of integers, dates and times."""


def _columns(descriptor: bytes) -> list[tuple[int, int]]:
    return [COLUMN.unpack_from(descriptor, at) for at in range(1, len(descriptor) - 1, COLUMN.size)]


def keeps_its_hash(oid: int, descriptor: bytes, position: int) -> bool:
    """Whether a constraint compares a column of such a class by ``=``. A rebuild changes nothing there."""
    return oid in HASHED_FOR_EQUALITY and [
        form for form, _ in _columns(descriptor)[position : position + 1]
    ] == [FORM_HASH]


def has_old_ranges(descriptor: bytes) -> bool:
    """Whether a GiST index has the keys that 0.5.0 gave to ranges. Queries use it, but some read all of it."""
    return descriptor[0] == FORMAT_CELLS and RANGES_BY_START in _columns(descriptor)


def gains_by_new_ranges(descriptor: bytes, is_exclusion: bool, types: Sequence[int]) -> bool:
    """Whether such an index is worth its rebuild, by the types of its columns.

    The new keys help with large numbers, with further types of bounds, and with many ranges that have one start. A
    constraint's ranges are disjoint, so only the first two justify its locking ``REINDEX``.
    """
    return has_old_ranges(descriptor) and not (
        is_exclusion and types[_columns(descriptor).index(RANGES_BY_START)] in WHOLE_RANGES
    )


def is_used(oid: int, name: str | None) -> bool:
    """Whether queries use a new index with an operator class. A built-in class has no name here."""
    return oid not in UNUSED_BUILT_IN if name is None else bool(USED_OF_EXTENSIONS.fullmatch(name))
