"""``literals.c`` against ``literals.py``, whose values are those of the lexer and the types.

If this fails, an unprepared statement writes or reads another value in a compiled installation than elsewhere; or its
text crashes a node, or makes it grow.
"""

from __future__ import annotations

import sys
import uuid
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

import pytest
from tests.harness.leaks import lasting_growth
from tests.harness.native import twins

from ourodb.cql.types.native import NATIVE_TYPES
from ourodb.query.session.shapes import conversion_of

pytestmark = pytest.mark.slow

PIECES = [
    *[bytes([byte]) for byte in b" \t\r\n(),=;''''?-+._\"{0179afAFexXG\0\xff"],
    *[b" ", b", ", b"true", b"FALSE", b"LIMIT", b"limit ", b"0x", b"abcdef01-", b"abcdef0", "é".encode()],
]


def integer(draw: Random) -> str:
    edge = draw.choice((0, 1 << 7, 1 << 15, 1 << 31, 1 << 63, 1 << 64, 10**19, draw.getrandbits(60)))
    return f"{draw.choice(('', '-', '', '-', '0', '-00'))}{abs(edge + draw.randrange(-2, 3))}"


def floating(draw: Random) -> str:
    edges = ("3.4028235e38", "3.4028236e38", "1e-46", "1e-45", "4.9e-324", "1e309", "-0.0", "16777217")
    number = f"{draw.uniform(-9, 9):.{draw.randrange(20)}f}"
    return draw.choice((*edges, "1.", "1.e2", number, number, f"{number}E{draw.randrange(-50, 50):+}"))


def string(draw: Random) -> str:
    return "'" + "".join(draw.choices(("a", "b", " ", "\0", "''", "é", "😀"), k=draw.randrange(5))) + "'"


def some_uuid(draw: Random) -> str:
    text = str(uuid.UUID(bytes=draw.randbytes(16), version=draw.choice((1, 4))))
    return draw.choice((text, text.upper()))


RIGHT: dict[str, Callable[[Random], str]] = {
    **dict.fromkeys(("tinyint", "smallint", "int", "bigint", "timestamp"), integer),
    **dict.fromkeys(("float", "double"), floating),
    **dict.fromkeys(("text", "ascii"), string),
    **dict.fromkeys(("uuid", "timeuuid"), some_uuid),
    "blob": lambda draw: draw.choice(("0x", "0X")) + draw.randbytes(draw.randrange(9)).hex(),
    "boolean": lambda draw: draw.choice(("true", "True", "FALSE")),
}
"""For each type that is converted in C: literals of its kind."""


def literal_for(name: str, draw: Random) -> bytes:
    """Mostly one of the type's kind; else another type's, or one with a flaw."""
    literal = RIGHT[name if name in RIGHT and draw.random() < 0.85 else draw.choice([*RIGHT])](draw).encode()
    if draw.random() < 0.3:
        at = draw.randrange(len(literal) + 1)
        literal = literal[:at] + draw.choice((b"", draw.choice(PIECES))) + literal[at + draw.randrange(2) :]
    return literal


def test_both_twins_lift_the_same() -> None:
    draw, lifted = Random(1), 0
    in_python, in_c = twins("ourodb.query.plan.literals")
    for _ in range(30_000):
        text = b"".join(draw.choices(PIECES, k=draw.randrange(14)))
        found = in_python.lift(text)
        assert in_c.lift(text) == found, text
        lifted += len(found[1])
    assert lifted > 2_000


@pytest.mark.parametrize("name", sorted(NATIVE_TYPES))
def test_both_twins_convert_alike(name: str) -> None:
    draw, left = Random(name), []
    in_python, in_c = twins("ourodb.query.plan.literals")
    conversion = conversion_of(NATIVE_TYPES[name])

    def leave(literal: bytes) -> Any:
        left.append(literal)
        return conversion[1](literal)

    literals = [literal_for(name, draw) for _ in range(1_500 if name in RIGHT else 50)]
    for literal in literals:
        expected = in_python.values_of([literal], (conversion,))
        assert in_c.values_of([literal], ((conversion[0], leave),)) == expected, literal
    assert name not in RIGHT or len(left) < 0.93 * len(literals)


@pytest.mark.parametrize("twin", [0, 1])
def test_each_marker_needs_its_literal(twin: int) -> None:
    values_of = twins("ourodb.query.plan.literals")[twin].values_of
    conversions = conversion_of(NATIVE_TYPES["tinyint"]), conversion_of(NATIVE_TYPES["text"])
    assert values_of([b"-1", b"'it''s'"], conversions) == [b"\xff", b"it's"]
    for literals in ([b"1"], [b"1", b"''", b"''"], [b"1", b"2"], [b"128", b"''"], [b"1", b"'\xff'"]):
        assert values_of(literals, conversions) is None


def test_the_twin_in_c_keeps_no_reference_and_no_memory() -> None:
    draw, module = Random(2), twins("ourodb.query.plan.literals")[1]
    others = partial(dict.get, {}), bytes.upper
    asked = [
        ([literal_for(name, draw) for _ in range(2)], ((name, draw.choice(others)),) * 2)
        for name in [*RIGHT] * 30
    ]
    watched = [literal for literals, _ in asked for literal in literals if len(literal) > 1]

    def work() -> None:
        for literals, conversions in asked:
            module.lift(b" " + b", ".join(literals))
            module.values_of(literals, conversions)

    work()
    references = [*map(sys.getrefcount, watched)]
    grown = lasting_growth(work, 5)
    assert [*map(sys.getrefcount, watched)] == references
    assert grown < 1_000
