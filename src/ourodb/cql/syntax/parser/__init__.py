"""From CQL text to the syntax tree: a recursive-descent parser, written by hand.

Each module reads one part of the grammar: ``types``, ``terms``, ``selection`` and ``where`` read expressions, ``rows``
statements on rows, ``definitions`` keyspaces, tables and user types, ``dependents`` indexes, views and triggers, and
``access`` roles; ``functions`` and ``describe`` read what they are named for. All read from a ``Cursor`` and never
backtrack.

Guarantees: ``parse`` raises ``CqlSyntaxError`` and nothing else, whatever the text; it takes linear time; the depth of
the tree is bounded by ``EXPRESSION_NESTING_MAX + EXPRESSION_OPERATORS_MAX``, so code that walks it may recurse. The
caller must bound the length of the text.

Source: Apache Cassandra 5, ``src/antlr/Parser.g``. Beyond it: BETWEEN, NOT IN, NOT CONTAINS, CHECK and CREATE TABLE
LIKE as in Cassandra 6; a last comment needs no end of line.
"""

from __future__ import annotations

from ourodb.base.time_slices import let_go
from ourodb.cql.syntax.ast import (
    Batch,
    Delete,
    Insert,
    InsertJson,
    Select,
    Statement,
    Transaction,
    Update,
)
from ourodb.cql.syntax.lexer import EOF, tokenize
from ourodb.cql.syntax.parser import access, definitions, describe, rows, transactions
from ourodb.cql.syntax.parser.cursor import Cursor

_WITH_MARKERS = (Insert, Select, Update, Delete, Batch, InsertJson, Transaction)

_READERS = {
    "K_SELECT": rows.select,
    "K_INSERT": rows.insert,
    "K_UPDATE": rows.update,
    "K_DELETE": rows.delete,
    "K_BEGIN": transactions.begin,
    "K_USE": rows.use,
    "K_TRUNCATE": rows.truncate,
    "K_CREATE": definitions.definition,
    "K_ALTER": definitions.definition,
    "K_DROP": definitions.definition,
    "K_DESCRIBE": describe.describe,
    "K_DESC": describe.describe,
    "K_GRANT": access.grant_or_revoke,
    "K_REVOKE": access.grant_or_revoke,
    "K_LIST": access.list_access,
    "K_ADD": access.add_identity,
}


def parse(text: str) -> Statement:
    """The one statement in the text; semicolons may follow it.

    Raises:
        CqlSyntaxError: it isn't CQL; the message tells where and why.
    """
    return read(tokens_of(text))


def tokens_of(text: str) -> Cursor:
    """The first half of ``parse``: a cursor that stands before the first token."""
    return Cursor(text, *tokenize(text))


def read(c: Cursor) -> Statement:
    """The second half of ``parse``. The cursor can't be used again."""
    tags = c.tags
    reader = _READERS.get(tags[0])
    if reader is None:
        raise c.no_viable()
    statement: Statement = reader(c)
    while tags[c.at] == ";":
        c.at += 1
    if tags[c.at] != EOF:
        raise c.mismatched(EOF)
    if c.markers and isinstance(statement, _WITH_MARKERS):
        statement.markers = tuple(c.markers)
    let_go(c.texts)
    return statement
