"""Cuts a text into statements as it arrives: from a file in parts, from a person line by line.

A statement ends with its semicolon, and one of several parts (``BEGIN BATCH``, ``BEGIN TRANSACTION``) with the one
after ``APPLY BATCH`` or ``COMMIT TRANSACTION``. The shell's own commands end with their line. The pieces are the
lexer's, so that a semicolon in a string, a name, a comment or a function's body is none here either.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

from ourodb.cql.syntax.lexer import pieces

OWN_WORDS: Final = frozenset(
    """
    capture clear cls consistency copy desc describe exit expand help history kill login paging quit restart serial
    show source status tracing
    """.split()
)
"""First words of what ends with its line; DESCRIBE is the server's, but people write it without a semicolon."""

SQL_ENDS: Final = ("COMMIT", "ROLLBACK", "END", "ABORT")
_SQL_MODES: Final = frozenset(
    """
    , COMMITTED DEFERRABLE DEFERRED EXCLUSIVE IMMEDIATE ISOLATION LEVEL NOT ONLY READ REPEATABLE SERIALIZABLE TRAN
    TRANSACTION UNCOMMITTED WORK WRITE
    """.split()
)
"""What may follow BEGIN in SQL, where it is a statement of its own."""
_BLOCK_ENDS: Final = (
    ["APPLY", "BATCH"],
    ["COMMIT", "TRANSACTION"],
    # The node refuses a block that ends in one of these ways.
    ["ROLLBACK", "TRANSACTION"],
    *([before, word] for before in (";", "IF") for word in ("COMMIT", "ROLLBACK", "APPLY")),
)
_LINE_END: Final = re.compile(r"[\r\n]")


class Statement(NamedTuple):
    """One statement, without the semicolon after it.

    Attributes:
        line: of its first word, from 1.
        is_own: one that ends with its line.
    """

    text: str
    line: int
    is_own: bool


class Splitter:
    """The statements of one text.

    Of ``_text``, what lies before ``_seen`` was looked at, and a statement has begun at ``_begin`` unless that is -1.
    """

    def __init__(self) -> None:
        self._text = ""
        self._seen = 0
        self._counted = 0
        self._line = 1
        self._begin = -1
        self._words: list[str] = []
        self._may_be_block = self._is_block = False

    @property
    def is_waiting(self) -> bool:
        """Whether a statement or a comment has begun that hasn't ended."""
        return self._begin >= 0 or not self._text[self._seen :].isspace()

    def feed(self, text: str, *, is_last: bool = False) -> Iterator[Statement]:
        """The statements that end in this part of the text; with the last part, also one that has no end."""
        kept = self._seen if self._begin < 0 else self._begin
        self._line += self._text.count("\n", self._counted, kept)
        self._text = self._text[kept:] + text
        self._seen -= kept
        self._counted = 0
        self._begin = min(self._begin, 0)
        while (found := self._next(is_last)) is not None:
            yield found

    def _clear(self) -> None:
        self._begin = -1
        self._words = []
        self._may_be_block = self._is_block = False

    def _next(self, is_last: bool) -> Statement | None:
        text = self._text
        for start, end in pieces(text, self._seen):
            piece = text[start:end]
            if end == len(text) and piece != ";" and not is_last:
                # It may go on in what comes next.
                self._seen = start
                return None
            self._seen = end
            if piece.startswith(("--", "//", "/*")):
                continue
            if self._begin < 0:
                if piece == ";":
                    continue
                if piece.lower() in OWN_WORDS or piece == "\\":
                    return self._own(start, is_last)
                self._begin = start
                self._may_be_block = piece.upper() == "BEGIN"
            elif piece == ";" and (not self._is_block or self._words in _BLOCK_ENDS):
                return self._cut(start, end)
            elif self._may_be_block and piece.upper() not in _SQL_MODES:
                self._is_block = True
            self._words = [*self._words[-1:], piece.upper()]
        if is_last and self._begin >= 0:
            return self._cut(len(text), len(text))
        return None

    def _own(self, start: int, is_last: bool) -> Statement | None:
        """The command whose first word is at ``start``, if its line is here whole."""
        text = self._text
        line_end = _LINE_END.search(text, start)
        if line_end is None and not is_last:
            self._seen = start
            return None
        end = after = len(text) if line_end is None else line_end.start()
        for piece_start, piece_end in pieces(text[:end], start):
            if text[piece_start] == ";":
                end, after = piece_start, piece_end
                break
            if text.startswith(("--", "//"), piece_start):
                end = piece_start
                break
        self._begin = start
        return self._cut(end, after, is_own=True)

    def _cut(self, end: int, after: int, *, is_own: bool = False) -> Statement:
        """The statement that ends there; the text goes on after it."""
        self._line += self._text.count("\n", self._counted, self._begin)
        self._counted = self._begin
        statement = Statement(self._text[self._begin : end].strip(), self._line, is_own)
        self._seen = after
        self._clear()
        return statement


def is_whole(text: str) -> bool:
    """Whether a person who presses Enter after this text wants it to run."""
    splitter = Splitter()
    for _ in splitter.feed(text + "\n"):
        pass
    return not splitter.is_waiting


def first_words(text: str) -> list[str]:
    """The first few words of a statement, in upper case."""
    words = (text[start:end] for start, end in pieces(text, 0))
    return list(islice((word.upper() for word in words if not word.startswith(("--", "//", "/*"))), 4))


def is_sql_begin(words: list[str]) -> bool:
    return words[0] == "BEGIN" and _SQL_MODES.issuperset(words[1:])
