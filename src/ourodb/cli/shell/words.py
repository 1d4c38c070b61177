"""A statement as a list of words, in which all that stands in parentheses is one word. It needn't be CQL."""

from __future__ import annotations

from collections.abc import Container

from ourodb.cql.syntax.lexer import pieces


class Words:
    """Attributes:
    upper: each word in upper case.
    """

    def __init__(self, text: str) -> None:
        self._text = ""
        self._spans: list[tuple[int, int]] = []
        depth = seen = 0
        for start, end in pieces(text):
            piece = text[start:end]
            if piece.startswith(("--", "//", "/*")):
                continue
            self._text += " " * (start > seen)
            begin = self._spans.pop()[0] if depth else len(self._text)
            self._text += piece
            self._spans.append((begin, len(self._text)))
            depth = max(depth + (piece in "([{") - (piece in ")]}"), 0)
            seen = end
        self.upper = [self._text[start:end].upper() for start, end in self._spans]

    def __len__(self) -> int:
        return len(self._spans)

    def text(self, start: int = 0, end: int | None = None) -> str:
        """Those words as they were written, on one line."""
        spans = self._spans[start:end]
        return self._text[spans[0][0] : spans[-1][1]] if spans else ""

    def find(self, wanted: Container[str], start: int = 0) -> int:
        """The index of the first such word, or the length. "(" stands for any parentheses."""
        for index, word in enumerate(self.upper[start:], start):
            if ("(" if word[0] == "(" else word) in wanted:
                return index
        return len(self)

    def items(self, index: int) -> list[str]:
        """What commas separate within these parentheses; those of ``map<text, int>`` don't."""
        inner = Words(self.text(index, index + 1)[1:-1])
        found, start, depth = [], 0, 0
        for at, word in enumerate([*inner.upper, ","]):
            depth += (word == "<") - (word == ">")
            if word == "," and (depth <= 0 or at == len(inner)):
                found.append(inner.text(start, at))
                start = at + 1
        return [item for item in found if item]


def stored_name(written: str) -> str:
    return written[1:-1].replace('""', '"') if written.startswith('"') else written.lower()
