"""A database's encoding, by the server's own tables: Python's differ from them, and lack characters.

The server converts each distinct character once. If it converted whole results, one character without a counterpart
would fail a query, and stop the log for good.

Source: PostgreSQL's src/common/wchar.c, for the lengths of characters.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache
from typing import Final

import psycopg2.extensions

Convert = Callable[[bytes, str, str], bytes | None]
"""From one encoding to another; None if that lacks the character."""

_UTF8: Final = "UTF8"
_JAPANESE: Final = r"\x8f..|[\x80-\xff]."
_CHARACTERS: Final = {
    "EUC_JP": _JAPANESE,
    "EUC_JIS_2004": _JAPANESE,
    "EUC_TW": r"\x8e...|[\x80-\xff].",
    "EUC_CN": r"[\x80-\xff].",
    "EUC_KR": r"[\x80-\xff].",
}
"""Those beyond ASCII. A database's other encodings have one byte for each."""


class Charset:
    """SQL_ASCII takes any bytes, and is read as UTF-8."""

    def __init__(self, name: str, convert: Convert) -> None:
        self._name = name
        self._is_utf8 = name in (_UTF8, "SQL_ASCII")
        self._convert = cache(convert)
        self._characters = re.compile("({})".format(_CHARACTERS.get(name, r"[\x80-\xff]")))
        self._known = cache(self._character)

    def text(self, printed: bytes) -> str | bytes:
        """A value as the server's clients read it; it stays bytes if they can't."""
        if self._is_utf8 or printed.isascii():
            try:
                return printed.decode()
            except UnicodeDecodeError:
                return printed
        pieces = self._characters.split(printed.decode("latin-1"))
        pieces[1::2] = characters = list(map(self._known, pieces[1::2]))
        return "".join(pieces) if all(characters) else printed

    def decode(self, printed: bytes) -> str:
        """A name or a key, from which ``encode`` gives the same bytes again."""
        if self._is_utf8:
            return printed.decode(errors="surrogateescape")
        return self._characters.sub(self._reversible, printed.decode("latin-1"))

    def encode(self, text: str) -> bytes:
        """Raises UnicodeEncodeError."""
        if self._is_utf8 or text.isascii():
            return text.encode(errors="surrogateescape")
        # The stored bounds of a part may have a character that only Python's table gives.
        codec = psycopg2.extensions.encodings.get(self._name, "ascii")
        return b"".join(self._bytes(one) or one.encode(codec) for one in text)

    def _character(self, stored: str) -> str:
        return (self._convert(stored.encode("latin-1"), self._name, _UTF8) or b"").decode()

    def _bytes(self, character: str) -> bytes | None:
        plain = character.encode(errors="surrogateescape")
        return plain if len(plain) == 1 else self._convert(plain, _UTF8, self._name)

    def _reversible(self, found: re.Match[str]) -> str:
        stored, character = found[0].encode("latin-1"), self._known(found[0])
        if len(character) == 1 and self._bytes(character) == stored:
            return character
        return stored.decode("ascii", "surrogateescape")
