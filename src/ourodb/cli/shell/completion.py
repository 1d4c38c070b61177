"""Tab completion: keywords that begin a statement, keyspaces and tables where one is expected, columns elsewhere.

The shell loads the names when it starts, and after each statement that may have changed them.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document

from ourodb.cli.shell.session import Session
from ourodb.client.connection import ClientError
from ourodb.cql.syntax.lexer import pieces
from ourodb.cql.types.identifiers import RESERVED_KEYWORDS, quote_identifier
from ourodb.errors import RequestError

_BEGINNINGS: Final = (
    """
    SELECT INSERT UPDATE DELETE BEGIN CREATE ALTER DROP TRUNCATE USE DESCRIBE CONSISTENCY TRACING PAGING EXPAND SOURCE
    SHOW SERIAL HELP EXIT
    """
).split()
_INSIDE: Final = sorted(
    {word.upper() for word in RESERVED_KEYWORDS}
    | set(
        "VALUES COUNT DISTINCT EXISTS TTL TIMESTAMP ALLOW FILTERING GROUP CONTAINS BATCH TRANSACTION LET COMMIT".split()
    )
    | set("TABLE TYPE KEYSPACE KEYSPACES TABLES STATIC CLUSTERING AS OF".split())
)
_BEFORE_TABLES: Final = frozenset("FROM INTO UPDATE TABLE TRUNCATE COLUMNFAMILY".split())
_BEFORE_KEYSPACES: Final = frozenset("USE KEYSPACE".split())
_WORD: Final = re.compile(r'"[^"]*"?$|[A-Za-z0-9_]*$')


class CqlCompleter(Completer):
    """Completes keywords and schema names at the prompt."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._tables: dict[str, dict[str, list[str]]] = {}
        """Columns by keyspace and table."""

    def refresh(self) -> None:
        """Reload the names; if the request fails, keep the old ones."""
        try:
            keyspaces = self._ask("SELECT keyspace_name FROM system_schema.keyspaces")
            columns = self._ask("SELECT keyspace_name, table_name, column_name FROM system_schema.columns")
        except ClientError, RequestError:
            return
        self._tables = {keyspace: {} for (keyspace,) in keyspaces}
        for keyspace, table, column in columns:
            self._tables.setdefault(keyspace, {}).setdefault(table, []).append(column)

    def _ask(self, query: str) -> list[list[str]]:
        return [[(cell or b"").decode() for cell in row] for row in self._session.rows(query)]

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterable[Completion]:
        """The words that go on from what is before the cursor."""
        before = document.text_before_cursor
        found = _WORD.search(before)
        begun = found[0] if found else ""
        words = _words(before[: len(before) - len(begun)])
        for word, kind in self._candidates(words, document.text):
            if word.lower().startswith(begun.lower()) and word != begun:
                is_lower = kind == "" and begun and begun.islower()
                yield Completion(word.lower() if is_lower else word, -len(begun), display_meta=kind)

    def _candidates(self, words: list[str], text: str) -> Iterator[tuple[str, str]]:
        tables = self._tables
        if not words:
            yield from ((word, "") for word in _BEGINNINGS)
            return
        if words[-1] == "." and len(words) > 1:
            yield from ((quote_identifier(table), "table") for table in tables.get(_bare(words[-2]), {}))
            return
        last = words[-1].upper()
        if last in _BEFORE_TABLES or last in _BEFORE_KEYSPACES:
            if last in _BEFORE_TABLES:
                yield from (
                    (quote_identifier(table), "table") for table in tables.get(self._session.keyspace, {})
                )
            dot = "." if last in _BEFORE_TABLES else ""
            yield from ((quote_identifier(keyspace) + dot, "keyspace") for keyspace in tables)
            return
        mentioned = set(map(_bare, _words(text)))
        columns = {
            column: table
            for of_keyspace in tables.values()
            for table, names in of_keyspace.items()
            if table in mentioned
            for column in names
        }
        yield from ((quote_identifier(column), f"column of {table}") for column, table in columns.items())
        yield from ((word, "") for word in _INSIDE)


def _words(text: str) -> list[str]:
    """The pieces of the last statement that has begun in a text."""
    words: list[str] = []
    for start, end in pieces(text):
        if text[start] == ";":
            words = []
        elif not text.startswith(("--", "//", "/*"), start):
            words.append(text[start:end])
    return words


def _bare(word: str) -> str:
    return word[1:-1].replace('""', '"') if word.startswith('"') else word.lower()
