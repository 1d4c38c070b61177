"""Each function and operator takes null, empty and extreme values. If this fails, a row can cause "Internal error"."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from itertools import product
from random import Random

import pytest
from tests.cql.drawn_terms import LITERALS, NATIVE

from ourodb.cql.types import CqlType, ListType, parse_type
from ourodb.errors import InvalidRequest, RequestError
from ourodb.query.analysis.bound import NO_ENVIRONMENT
from ourodb.query.analysis.functions.core import AnyFunction, Factory, Function
from ourodb.query.analysis.functions.native import functions_by_name
from ourodb.query.analysis.functions.operations import NEGATIONS, operators

CALLS_MAX = 200
"""Of one function."""


def values_of(type_: CqlType) -> list[bytes]:
    if isinstance(type_, ListType):
        elements = values_of(type_.element)
        return [type_.join(each) for each in ([], elements, *[[element] * 2 for element in elements])]
    texts = LITERALS.get(type_.cql_name, LITERALS["bigint"])
    return [type_.parse(text.strip("'").removeprefix("0x")) for text in texts] + [b""] * type_.allows_empty


def functions() -> Iterator[AnyFunction]:
    yield from [*NEGATIONS, *[each for sign in "+-*/%" for each in operators(sign)]]
    for name, found in functions_by_name().items():
        for each in found:
            if not isinstance(each, Factory):
                yield each
            elif name.startswith("collection") or name in ("to_json", "min", "max", "mask_default"):
                for type_ in NATIVE[:8] if name.endswith(("sum", "avg")) else NATIVE:
                    with suppress(InvalidRequest):
                        yield each.make([ListType(type_) if name.startswith("collection") else type_], None)


def result_of(function: AnyFunction, arguments: list[bytes | None]) -> bytes | None:
    if isinstance(function, Function):
        return function.execute(arguments, NO_ENVIRONMENT)
    state = function.new_state(NO_ENVIRONMENT)
    for row in (arguments, arguments, values_of(function.argument_types[0])[:1]):
        state.add(row)
    return state.result()


@pytest.mark.slow
def test_a_call_gives_a_value_of_its_type_or_a_refusal() -> None:
    random, failed = Random(1), {}
    for function in functions():
        if function is None or not function.argument_types:
            continue
        calls = list(product(*[[None, *values_of(type_)] for type_ in function.argument_types]))
        for arguments in random.sample(calls, min(len(calls), CALLS_MAX)):
            try:
                result = None
                with suppress(RequestError):
                    result = result_of(function, list(arguments))
                if result is not None:
                    function.return_type.validate(result)
            except Exception as error:
                failed[function.name, repr(error)] = function.argument_types, f"{arguments!r:.100}"
    assert not failed


def test_a_vector_of_fixed_length_has_no_empty_element() -> None:
    with pytest.raises(InvalidRequest, match="can't hold empty values"):
        parse_type("vector<float, 2>").join([b"", bytes(4)])
    assert parse_type("vector<text, 2>").join([b"", b"a"]) == b"\x00\x01a"
