"""Words of texts, as indexes have them; ``tests/goldens/words.cql`` shows what queries find by them."""

from __future__ import annotations

import pytest

from ourodb.cql.schema.model import Index
from ourodb.storage.indexes.texts import words_of

CLASS = "org.apache.cassandra.index.sasi.SASIIndex"
STANDARD = {"analyzer_class": "org.apache.cassandra.index.sasi.analyzer.StandardAnalyzer"}
STEMS = {
    **STANDARD,
    "tokenization_enable_stemming": "true",
    "tokenization_skip_stop_words": "true",
    "tokenization_normalize_lowercase": "true",
}


def words(text: str, **options: str) -> list[str]:
    made = words_of(Index("i", 1, "c", class_name=CLASS, options=STANDARD | options))
    assert made is not None
    return made(text)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("foo_bar 3.14 a.b.c don't x-y", ["foo_bar", "3.14", "a.b.c", "don't", "x", "y"]),
        ("日本語 カタカナ ひら 한글", ["日", "本", "語", "カタカナ", "ひ", "ら", "한글"]),
        ("ภาษาไทย हिन्दी ר' ... ___", ["ภาษาไทย", "हिन्दी", "ר'"]),
        ("e\u0301te\u0301", ["été"]),
        ("x" * 255 + " " + "y" * 256, ["x" * 255]),
    ],
)
def test_texts_are_divided_as_cassandra_does(text: str, expected: list[str]) -> None:
    assert words(text) == expected


@pytest.mark.parametrize(
    ("locale", "text", "expected"),
    [
        ("en", "The cats are running happily", ["cat", "run", "happili"]),
        ("English", "The cats", ["cat"]),
        ("de", "Die Häuser und Gärten", ["haus", "gart"]),
        ("tr", "bilgiler", ["bilgiler"]),
        ("fi", "taloissa", ["taloissa"]),
        ("fl", "taloissa", ["talo"]),
        ("xx", "The cats", ["the", "cats"]),
    ],
)
def test_words_are_stemmed_and_left_out_by_language(locale: str, text: str, expected: list[str]) -> None:
    assert words(text, **STEMS, tokenization_locale=locale) == expected
