"""Says what a statement in the binlog does to the tables that are followed.

Changes of rows come as rows, but ``TRUNCATE`` and changes of tables come as text. Only what is known to leave rows and
columns alone is passed over; a full parser would add nothing but statements that it doesn't know.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple

from ourodb.connectors.problems import LogLost, SchemaChanged

_NAME: Final = r'`(?:[^`]|``)*`|"(?:[^"]|"")*"|[\w$\x80-\uffff]+'
_TOKEN: Final = re.compile(
    rf"/\*M?!\d*|/\*.*?\*/|(?:#|--\s)[^\n]*|'(?:[^'\\]|\\.)*'"
    rf"|(?:(?P<database>{_NAME})\s*\.\s*)?(?P<name>{_NAME})|(?P<sign>[(),])",
    re.DOTALL,
)
"""Comments and strings have no group. The server runs what stands in ``/*! */``, so only that beginning is skipped."""
_WRITES: Final = ("INSERT", "UPDATE", "DELETE", "REPLACE", "LOAD", "SELECT", "WITH", "CALL", "DO")
_HARMLESS: Final = re.compile(
    r"((ADD|DROP|RENAME|ALTER) (INDEX|KEY|CONSTRAINT|FOREIGN|UNIQUE|FULLTEXT|SPATIAL|CHECK)|(ADD|REORGANIZE) PARTITION"
    r"|ALTER (COLUMN )?\S+ (SET|DROP) DEFAULT|(DISABLE|ENABLE) KEYS|ALGORITHM|LOCK|AUTO_INCREMENT|COMMENT|ENGINE|FORCE"
    r"|ROW_FORMAT)\b"
)
"""Clauses of ``ALTER TABLE``."""


class _Token(NamedTuple):
    """Attributes:
    word: in capitals if it may be a keyword, else ?.
    """

    word: str
    database: str
    name: str


class Statements:
    def __init__(self, database: str, tables: Collection[str], *, folds_case: bool) -> None:
        self._fold = str.lower if folds_case else str
        self._database = self._fold(database)
        self._tables = {self._fold(name): name for name in tables}

    def followed(self, database: str, table: str) -> str:
        """The table's name if it is followed, else ""."""
        return self._tables.get(self._fold(table), "") if self._fold(database) == self._database else ""

    def truncated(self, default: str, text: str) -> str:
        """Return the followed table that the statement empties, or "". ``default`` is its session's database.

        Raises:
            LogLost: it writes rows.
            SchemaChanged: it changes a followed table.
        """
        tokens = list(_tokens(text))
        words = [token.word for token in tokens]
        if words[:2] == ["SET", "STATEMENT"] and "FOR" in words:
            tokens, words = tokens[words.index("FOR") + 1 :], words[words.index("FOR") + 1 :]
        if not words:
            return ""
        if words[0] in _WRITES:
            if any(
                self._fold(name) == self._database for name in (default, *(one.database for one in tokens))
            ):
                raise LogLost(
                    "the binlog has a statement instead of rows: a session lacks binlog_format = ROW"
                )
            return ""
        if words[0] == "TRUNCATE":
            token = tokens[2 if words[1] == "TABLE" else 1]
            return self.followed(token.database or default, token.name)
        head = " ".join(words[:4])
        drops = re.match(r"(DROP|CREATE OR REPLACE) (DATABASE|SCHEMA)\b", head)
        if (drops and any(self._fold(one.name) == self._database for one in tokens[2:])) or any(
            self.followed(one.database or default, one.name) for one in _changed(head, tokens)
        ):
            raise SchemaChanged(f"the source has run {' '.join(text.split())[:200]}")
        return ""


def _tokens(text: str) -> Iterator[_Token]:
    for found in _TOKEN.finditer(text):
        if found["sign"]:
            yield _Token(found["sign"], "", "")
        elif name := found["name"]:
            is_bare = not found["database"] and name[0] not in '`"'
            yield _Token(
                name.upper() if is_bare else "?", _unquoted(found["database"] or ""), _unquoted(name)
            )


def _unquoted(name: str) -> str:
    return name[1:-1].replace(name[0] * 2, name[0]) if name.startswith(("`", '"')) else name


def _changed(head: str, tokens: Sequence[_Token]) -> Sequence[_Token]:
    """The tokens that may name a table whose rows or columns change."""
    if re.match(r"(DROP|RENAME) TABLES?\b", head):
        return tokens[2:]
    if not re.match(r"(ALTER( ONLINE)?( IGNORE)?|CREATE OR REPLACE) TABLE\b", head):
        return ()
    # ONLINE isn't reserved, so elsewhere it is a name.
    skipped = ("IF", "NOT", "EXISTS")
    tokens = [
        one for at, one in enumerate(tokens) if one.word not in skipped and (at, one.word) != (1, "ONLINE")
    ]
    # A table that is exchanged with a partition follows the word TABLE too.
    named = [at + 1 for at, token in enumerate(tokens[:-1]) if token.word == "TABLE"]
    if named and tokens[1].word == "TABLE" and all(map(_HARMLESS.match, _clauses(tokens[3:]))):
        return ()
    return [tokens[at] for at in named]


def _clauses(tokens: Sequence[_Token]) -> list[str]:
    clauses, depth = [""], 0
    for token in tokens:
        depth += (token.word == "(") - (token.word == ")")
        if token.word == "," and depth == 0:
            clauses.append("")
        else:
            clauses[-1] += f"{token.word} "
    return list(filter(None, clauses))
