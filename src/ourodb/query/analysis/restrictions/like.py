"""``LIKE``, which SASI indexes answer: a text, or one with ``%`` at an end.

Source: Apache Cassandra 5, ``LikeRestriction``; SASI's ``ColumnIndex.supports`` and ``OnDiskIndexBuilder.Mode``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

from ourodb.cql.schema.model import Column, Index
from ourodb.cql.types import ASCII, TEXT
from ourodb.cql.types.text import BlobType
from ourodb.cql.wire.primitives import Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import required
from ourodb.query.analysis.functions.core import Environment
from ourodb.query.analysis.restrictions.relations import Restriction
from ourodb.storage.indexes.texts import is_divided, words_of


class LikeKind(StrEnum):
    """The kinds of LIKE pattern; each value is its wording in messages."""

    EQUALS = "LIKE '<term>'"
    BEGINS = "LIKE '<term>%'"
    ENDS = "LIKE '%<term>'"
    CONTAINS = "LIKE '%<term>%'"


class Like(NamedTuple):
    kind: LikeKind
    text: str


_TESTS: Final[dict[LikeKind, Callable[[str, str], bool]]] = {
    LikeKind.EQUALS: str.__eq__,
    LikeKind.BEGINS: str.startswith,
    LikeKind.ENDS: str.endswith,
    LikeKind.CONTAINS: str.__contains__,
}


def encoding_of(column: Column) -> str:
    """How its values become texts and back. SASI also indexes numbers and blobs, whose bytes match one by one."""
    return "utf-8" if column.type == TEXT else "latin-1"


def supports_like(index: Index, kind: LikeKind) -> bool:
    """Whether an index answers this kind."""
    mode = index.options.get("mode", "PREFIX").upper()
    if mode == "PREFIX":
        return kind in (LikeKind.EQUALS, LikeKind.BEGINS)
    return mode == "CONTAINS" and not (is_divided(index) and kind is LikeKind.BEGINS)


def like_of(restriction: Restriction, values: Sequence[Value], environment: Environment) -> Like:
    """Bind a LIKE restriction's pattern.

    Raises:
        InvalidRequest: the pattern is empty, or the index doesn't support its kind.
    """
    column, index = restriction.first, restriction.index
    assert restriction.term is not None
    assert index is not None
    value = restriction.term.evaluate(values, environment)
    text = required(value, "Unsupported {} value for column {}", column.name).decode(encoding_of(column))
    # In values of other types the byte of % is a part of the value, and the rest would be no value without it.
    is_pattern = column.type in (TEXT, ASCII) or isinstance(column.type, BlobType)
    begins, ends = is_pattern and text.endswith("%"), is_pattern and text.startswith("%")
    text = text[ends : len(text) - begins]
    if not text:
        raise InvalidRequest("LIKE value can't be empty.")
    kind = {
        (False, False): LikeKind.EQUALS,
        (True, False): LikeKind.BEGINS,
        (False, True): LikeKind.ENDS,
        (True, True): LikeKind.CONTAINS,
    }[begins, ends]
    if not supports_like(index, kind):
        raise InvalidRequest(f"{column.name} {kind} {text} is only supported on properly indexed columns")
    return Like(kind, text)


def like_test(
    restriction: Restriction, values: Sequence[Value], environment: Environment
) -> Callable[[bytes], bool]:
    """Return a test that matches the pattern's words against the words that the index's analyzer finds in a text."""
    like = like_of(restriction, values, environment)
    assert restriction.index is not None
    words = words_of(restriction.index) or (lambda text: [text])
    test, wanted = _TESTS[like.kind], words(like.text)
    encoding = encoding_of(restriction.first)

    if not wanted:
        # All that is asked for are signs, or words that the index leaves out.
        return lambda value: False

    def is_like(value: bytes) -> bool:
        found = words(value.decode(encoding))
        return all(any(test(word, each) for word in found) for each in wanted)

    return is_like
