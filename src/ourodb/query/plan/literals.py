"""Lifts the literals out of a statement's text, and turns them into bound values (see ``query.session.shapes``).

``literals.c`` is the same module in C, for compiled installations. It converts the common literals itself, and leaves
the others to their marker's function. This one is its fallback and its oracle.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, TypeAlias

Conversion: TypeAlias = tuple[str, Callable[[bytes], bytes | None]]
"""Of a marker: (the name of its native type, what returns the value of a literal, or None if it has none)."""

# A LIMIT stays in the shape, since a read of one row needs to know it.
_split: Final = re.compile(
    rb"([ \t\r\n(,=])(?<!(?i:LIMIT) )"
    rb"((?:'[^']*+')+|(?:-?[0-9]|[0-9A-Fa-f]{8}-)[\w.+-]*+|(?i:true|false))"
    rb"(?![^ \t\r\n),;])"
).split


def lift(text: bytes, /) -> tuple[bytes, list[bytes]]:
    """Return the text with a ``?`` for each piece between separators that looks like a literal, and these pieces."""
    parts = _split(text)
    literals = parts[2::3]
    parts[2::3] = [b"?"] * len(literals)
    return b"".join(parts), literals


def values_of(literals: list[bytes], conversions: tuple[Conversion, ...], /) -> list[bytes] | None:
    """Return the value of each literal, or None unless each marker has a literal that is right for it."""
    if len(literals) != len(conversions):
        return None
    values = []
    for literal, (_, convert) in zip(literals, conversions, strict=True):
        value = convert(literal)
        if value is None:
            return None
        values.append(value)
    return values
