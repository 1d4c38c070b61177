"""Decodes the text of MySQL and MariaDB as the server does.

Python's codecs of the same names have other tables: the server's latin1 has 256 characters, and its eucjpms has U+FF5E
where Python has U+301C. So Python decodes only the forms of Unicode. The copy and the comparison let the server convert
each value. The binlog has the stored bytes; they are cut into characters, and the server converts each character once.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.connectors.importing.databases.mysql_server import Server

_UNICODE: Final = {
    "utf8": "utf-8", "utf8mb3": "utf-8", "utf8mb4": "utf-8", "ascii": "ascii", "ucs2": "utf-16-be",
    "utf16": "utf-16-be", "utf16le": "utf-16-le", "utf32": "utf-32-be",
}  # fmt: skip
_CHARACTER: Final = {
    **dict.fromkeys(("big5", "euckr", "gb2312", "gbk"), rb"[\x81-\xfe]?."),
    **dict.fromkeys(("sjis", "cp932"), rb"[\x81-\x9f\xe0-\xfc]?."),
    **dict.fromkeys(("ujis", "eucjpms"), rb"\x8f..|[\x8e\xa1-\xfe]?."),
    "gb18030": rb"[\x81-\xfe][0-9]..|[\x81-\xfe]?.",
}
"""All other character sets have one byte a character. No character has the byte of ? in it."""
_UNDEFINED: Final = "\ufffe"


def needs_server(charset: str) -> bool:
    return bool(charset) and charset not in _UNICODE


def selections(column: str) -> tuple[str, str]:
    """The expressions for the two arguments of ``converted``."""
    text = f"CONVERT({column} USING utf8mb4)"
    return text, f"IF(LOCATE(x'3f', CAST({text} AS BINARY)) = 0, NULL, {column})"


def converted(text: bytes | None, stored: bytes | None) -> str | bytes | None:
    """The server's conversion, or the stored bytes if it has lost something.

    The server writes ? for a character that Unicode lacks, and gives null for a result beyond ``max_allowed_packet``.
    """
    if text is None or (stored is not None and stored.count(b"?") != text.count(b"?")):
        return stored
    return text.decode(errors="surrogateescape")


class Charsets:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._decoders: dict[str, Callable[[bytes], str]] = {}

    def decoder(self, charset: str) -> Callable[[bytes], str]:
        if charset not in self._decoders:
            self._decoders[charset] = self._decoder(charset)
        return self._decoders[charset]

    def _decoder(self, charset: str) -> Callable[[bytes], str]:
        if charset in _UNICODE:
            return partial(_decoded, _UNICODE[charset])
        if charset in _CHARACTER:
            return partial(self._multibyte, charset, re.compile(_CHARACTER[charset], re.DOTALL), {})
        table = self._ask(charset, [bytes([byte]) for byte in range(256)])
        return partial(_mapped, "".join(one or _UNDEFINED for one in table))

    def _multibyte(
        self, charset: str, character: re.Pattern[bytes], known: dict[bytes, str], value: bytes
    ) -> str:
        pieces, at = [], 0
        while at < len(value):
            # A list of all characters would take many times the value's memory.
            codes = character.findall(value, at, at + 4 * limits.IMPORT_CHARACTERS_MAX)
            del codes[limits.IMPORT_CHARACTERS_MAX :]
            if new := [code for code in dict.fromkeys(codes) if code not in known]:
                known.update(zip(new, self._ask(charset, new), strict=True))
            pieces.append("".join(map(known.__getitem__, codes)))
            if len(pieces[-1]) < len(codes):
                return _undecodable(value)
            at += sum(map(len, codes))
        return "".join(pieces)

    def _ask(self, charset: str, codes: Sequence[bytes]) -> Iterator[str]:
        """Give the character of each code, or nothing in its place."""
        each = ", ".join(f"CONVERT(CONVERT(x'{code.hex()}' USING {charset}) USING utf8mb4)" for code in codes)
        for code, text in zip(codes, self._server.ask(f"SELECT {each}")[0], strict=True):
            yield text if text and ("?" not in text or code == b"?") else ""


def _decoded(codec: str, value: bytes) -> str:
    try:
        return value.decode(codec)
    except UnicodeDecodeError:
        return _undecodable(value)


def _mapped(table: str, value: bytes) -> str:
    try:
        return codecs.charmap_decode(value, "strict", table)[0]
    except UnicodeDecodeError:
        return _undecodable(value)


def _undecodable(value: bytes) -> str:
    """A text column rejects this, and a blob gets the bytes back. Plain bytes might pass for UTF-8."""
    return value.decode("ascii", "surrogateescape")
