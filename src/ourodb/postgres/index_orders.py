"""Tells which B-trees a rebuild would give ranges and order, by the rules of ``extension/format/column_forms.c``."""

from __future__ import annotations

from typing import Final

from ourodb.postgres.key_text import FORM_EXACT
from ourodb.storage.records.catalog_rows import FIRST_USER_OID

ORDERED_BEFORE: Final = frozenset(
    (
        16,
        17,
        18,
        19,
        20,
        21,
        23,
        25,
        26,
        700,
        701,
        790,
        1042,
        1043,
        1082,
        1083,
        1114,
        1184,
        1186,
        1700,
        2275,
        2950,
    )
)
"""The built-in types that need no encoding. An index holds a name as a cstring."""
NEVER_ORDERED: Final = frozenset((2249, 2287, 3614, 3615, 3643, 3645))
"""record, tsvector, tsquery and their arrays."""
ORDERED_OF_EXTENSIONS: Final = frozenset(
    ("citext", "ltree", "ean13", "isbn", "isbn13", "ismn", "ismn13", "issn", "issn13", "upc")
)


def may_gain_order(form: int, collation: int) -> bool:
    """Whether a column gains if its type has an encoding; or in any case, if its form is exact.

    Only users create nondeterministic collations, and a column under one has the lowest form.
    """
    if form == FORM_EXACT:
        return collation != 0
    return form < FORM_EXACT and (form > 0 or collation < FIRST_USER_OID)


def has_encoding(oid: int, *, is_element: bool) -> bool:
    """Whether a built-in type has an encoding that an older release lacked."""
    return oid not in NEVER_ORDERED and (is_element or oid not in ORDERED_BEFORE)
