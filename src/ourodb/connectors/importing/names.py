"""Turns the source's names into names that one can type in CQL.

CQL reads a name without quotes in lower case, as PostgreSQL does. So ``InvoiceLine`` becomes ``invoiceline``, and the
application's queries still find it. Keyspaces and tables take only ASCII letters, digits and underscores. A column
takes anything in quotes, so it keeps a name that has no Latin spelling.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Container, Sequence
from typing import Final

from ourodb.cql.schema.names import KEYSPACE_NAME_MAX, TABLE_NAME_MAX, is_system_keyspace

_SUFFIX_LENGTH_MAX: Final = 8
_LATIN: Final = str.maketrans(
    {"æ": "ae", "œ": "oe", "ø": "o", "ł": "l", "đ": "d", "ð": "d", "þ": "th", "\u0131": "i"}
)


def keyspace_name(name: str) -> str:
    plain = _plain(name) or "imported"
    return (f"db_{plain}" if plain[0].isdigit() or is_system_keyspace(plain) else plain)[:KEYSPACE_NAME_MAX]


def table_names(names: Sequence[str]) -> dict[str, str]:
    return _distinct(names, _table_name)


def column_names(names: Sequence[str]) -> dict[str, str]:
    return _distinct(names, _column_name)


def unused(name: str, taken: Container[str]) -> str:
    """The name, with a number if it is taken."""
    found, number = name, 1
    while found in taken:
        number += 1
        found = f"{name}_{number}"
    return found


def _distinct(names: Sequence[str], converted: Callable[[str], str]) -> dict[str, str]:
    """Names that stay as they are choose first."""
    given: dict[str, str] = {}
    taken: set[str] = set()
    for name in sorted(names, key=lambda name: converted(name) != name):
        given[name] = unused(converted(name), taken)
        taken.add(given[name])
    return given


def _table_name(name: str) -> str:
    plain = _plain(name) or "imported"
    return (f"t_{plain}" if plain[0].isdigit() else plain)[: TABLE_NAME_MAX - _SUFFIX_LENGTH_MAX]


def _column_name(name: str) -> str:
    if any(letter.isalpha() and not letter.isascii() for letter in _unaccented(name)):
        return name
    return _plain(name) or name.strip() or "unnamed"


def _plain(name: str) -> str:
    return re.sub(r"[^a-z0-9_]+", "_", _unaccented(name)).strip("_")


def _unaccented(name: str) -> str:
    letters = unicodedata.normalize("NFKD", name).casefold().translate(_LATIN)
    return "".join(letter for letter in letters if not unicodedata.combining(letter))
