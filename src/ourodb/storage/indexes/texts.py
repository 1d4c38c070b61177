"""The analysis of texts for indexes: splits them into words and normalizes these.

Source: Apache Cassandra 5, ``NonTokenizingAnalyzer`` of SAI (with Lucene's ``ASCIIFoldingFilter``) and of SASI, SASI's
``StandardAnalyzer`` and ``DelimiterAnalyzer``.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from typing import TypeAlias

from ourodb.cql.schema.index_classes import DELIMITER, STANDARD, IndexKind, analyzer_of, kind_of
from ourodb.cql.schema.model import Index
from ourodb.storage.indexes.words import stemmer, stop_words, words_in

Words: TypeAlias = Callable[[str], list[str]]


@cache
def _folded() -> Mapping[int, str]:
    """Return the table that folds characters to ASCII."""
    lines = Path(__file__).with_name("ascii.txt").read_text(encoding="utf-8").splitlines()[1:]
    return {ord(sign): text for text, _, signs in (line.partition(" ") for line in lines) for sign in signs}


def words_of(index: Index) -> Words | None:
    """Return an index's analyzer, or None if it indexes texts unchanged."""
    kind = kind_of(index.class_name)
    if kind is IndexKind.ATTACHED:
        return _attached(index.options)
    if kind is IndexKind.SASI:
        return _sasi(index.options)
    return None


def is_divided(index: Index) -> bool:
    """Whether an index may split a text into several words."""
    return kind_of(index.class_name) is IndexKind.SASI and analyzer_of(index.options) in (STANDARD, DELIMITER)


def _is_on(options: Mapping[str, str], name: str, default: bool = False) -> bool:
    text = options.get(name)
    return default if text is None else text.lower() == "true"


def _attached(options: Mapping[str, str]) -> Words | None:
    lowers = not _is_on(options, "case_sensitive", default=True)
    normalizes, folds = _is_on(options, "normalize"), _is_on(options, "ascii")
    if not (lowers or normalizes or folds):
        return None

    def words(text: str) -> list[str]:
        if normalizes:
            text = unicodedata.normalize("NFC", text)
        if lowers:
            text = text.lower()
        return [text.translate(_folded()) if folds else text]

    return words


def _sasi(options: Mapping[str, str]) -> Words | None:
    analyzer = analyzer_of(options)
    if not analyzer:
        return None
    if analyzer == DELIMITER:
        delimiter = options.get("delimiter", ",")
        return lambda text: [part for part in text.split(delimiter) if part]
    if analyzer == STANDARD:
        return _standard(options)
    lowers = not _is_on(options, "case_sensitive", default=True)
    case = str.lower if lowers else _case(options, "normalize_lowercase", "normalize_uppercase")
    return lambda text: [unicodedata.normalize("NFC", case(text))]


def _standard(options: Mapping[str, str]) -> Words:
    case = _case(options, "tokenization_normalize_lowercase", "tokenization_normalize_uppercase")
    locale = options.get("tokenization_locale", "")
    left_out = stop_words(locale) if _is_on(options, "tokenization_skip_stop_words") else frozenset()
    stem = stemmer(locale) if _is_on(options, "tokenization_enable_stemming") else None

    def words(text: str) -> list[str]:
        found = [word for each in words_in(text) if (word := case(each)) not in left_out]
        return [unicodedata.normalize("NFC", stem(word) if stem else word) for word in found]

    return words


def _case(options: Mapping[str, str], lower: str, upper: str) -> Callable[[str], str]:
    if _is_on(options, lower):
        return str.lower
    return str.upper if _is_on(options, upper) else str
