"""Quotes the fields of CSV, for exports and for the shell. An empty text is two quotes, since null is no character."""

from __future__ import annotations

import re
from typing import Final

_PLAIN_NAME: Final = re.compile(
    r"(?!(true|false)$|(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*_?\d)[a-z_]\w*",
    re.IGNORECASE | re.ASCII,
)
_NULL_MARKS: Final = frozenset(("NULL", "\\N", "#N/A"))
_NEEDS_QUOTES: Final = re.compile(r'[",\r\n]|^\s|\s$|^$')


def field(text: str) -> str:
    return _quoted(text) if _NEEDS_QUOTES.search(text) else text


def exported_field(text: str) -> str:
    """Also quote the texts that other programs write for null, and those that an import would trim as marks."""
    return _quoted(text) if text in _NULL_MARKS or text.startswith(("\ufeff", "\x1a")) else field(text)


def spreadsheet_field(text: str) -> str:
    """An apostrophe before a value makes it text. Quotes keep a value whole where the separator isn't the comma.

    Source: OWASP, "CSV Injection".
    """
    return _quoted(f"'{text}")


def spreadsheet_name(name: str) -> str:
    """Leave a column name unescaped if no spreadsheet can misread it: programs find columns by name."""
    return name if _PLAIN_NAME.fullmatch(name) else spreadsheet_field(name)


def _quoted(text: str) -> str:
    return '"' + text.replace('"', '""') + '"'
