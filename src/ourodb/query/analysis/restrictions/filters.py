"""Restrictions that are tested row by row.

``compile_filter`` binds a restriction's values once per execution and gives a predicate on live rows. A column without
a value satisfies nothing.

Source: Apache Cassandra 5, ``RowFilter``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias

from ourodb.cql.schema.model import Column, Index
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import CollectionType, MapType, SetType
from ourodb.cql.wire.primitives import Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import required
from ourodb.query.analysis.functions.core import Environment
from ourodb.query.analysis.restrictions.like import like_test
from ourodb.query.analysis.restrictions.relations import Bound, Kind, Membership, Restriction
from ourodb.query.analysis.row_values import elements_of, entries_of, row_value
from ourodb.storage.indexes.entries import terms_of
from ourodb.storage.read.row import LiveRow

RowTest: TypeAlias = Callable[[LiveRow], bool]
ValueTest: TypeAlias = Callable[[bytes], bool]
RowFilter: TypeAlias = Callable[[Sequence[Value], Environment], RowTest]
"""(values, environment) -> the test of one row."""

LESS: Final = 1
EQUAL: Final = 2
GREATER: Final = 4


class CellTest:
    """The test of a row by one column's value, which ``storage.read.row_copier`` can also apply to the stored bytes.

    Attributes:
        passes: tests a value.
        orders: if it only compares values with ``value``: which of LESS, EQUAL and GREATER pass. Else 0.
    """

    __slots__ = ("_get", "column", "orders", "passes", "value")

    def __init__(self, column: Column, passes: ValueTest, orders: int = 0, value: bytes = b"") -> None:
        self._get = row_value(column)
        self.column = column
        self.passes = passes
        self.orders = orders
        self.value = value

    def __call__(self, row: LiveRow) -> bool:
        value = self._get(row)
        return value is not None and self.passes(value)


def compile_filter(restriction: Restriction, *, by_bytes: bool = False) -> list[RowFilter]:
    """The tests that stand for a restriction, all of which a row must pass.

    Args:
        by_bytes: ``=`` and CONTAINS hold only for the same bytes.
    """
    if restriction.kind is Kind.CONTAINS:
        return [_contains(restriction.first, membership, by_bytes) for membership in restriction.memberships]
    if restriction.kind is Kind.LIKE:
        return [partial(_is_like, restriction)]
    if restriction.kind is Kind.SLICE:
        if len(restriction.columns) > 1:
            raise InvalidRequest("Multi-column slice restrictions cannot be used for filtering.")
        bounds = (restriction.lower, restriction.upper)
        return [partial(_compares, restriction.first, bound) for bound in bounds if bound is not None]
    if restriction.kind is Kind.EQ:
        return [partial(_equals, restriction, index, by_bytes) for index in range(len(restriction.columns))]
    if len(restriction.columns) > 1:
        raise InvalidRequest("Multicolumn IN filters are not supported")
    return [partial(_is_one_of, restriction)]


def _checked(value: Value, column: Column, what: str = "value") -> bytes:
    return required(value, "Unsupported {} {} for column {}", what, column.name)


def _equal_to(type: CqlType, wanted: bytes, index: Index | None, by_bytes: bool) -> ValueTest:
    """Return a test for equality with ``wanted``; texts are compared by the analyzer of ``index``, if given."""
    if index is not None:
        terms = terms_of(type, index)
        wanted_terms = list(terms(wanted))
        return lambda value: list(terms(value)) == wanted_terms
    if by_bytes or not type.normalizes:
        return wanted.__eq__
    compare = type.compare
    return lambda value: compare(value, wanted) == 0


def _is_like(restriction: Restriction, values: Sequence[Value], environment: Environment) -> CellTest:
    return CellTest(restriction.first, like_test(restriction, values, environment))


def _equals(
    restriction: Restriction, index: int, by_bytes: bool, values: Sequence[Value], environment: Environment
) -> CellTest:
    column = restriction.columns[index]
    wanted = _checked(restriction.evaluate(values, environment)[0][index], column)
    equal = _equal_to(column.type, wanted, restriction.index, by_bytes)
    return CellTest(column, equal, EQUAL if restriction.index is None and not by_bytes else 0, wanted)


def _is_one_of(restriction: Restriction, values: Sequence[Value], environment: Environment) -> CellTest:
    column = restriction.first
    canonical = column.type.canonical
    wanted = {canonical(_checked(value, column)) for (value,) in restriction.evaluate(values, environment)}
    return CellTest(column, lambda value: canonical(value) in wanted)


def _compares(column: Column, bound: Bound, values: Sequence[Value], environment: Environment) -> CellTest:
    compare = column.type.compare
    sign = -1 if bound.is_upper else 1
    least = 0 if bound.inclusive else 1
    limit = _checked(bound.evaluate(values, environment)[0][0], column)
    orders = (LESS if bound.is_upper else GREATER) | (EQUAL if bound.inclusive else 0)
    return CellTest(column, lambda value: compare(value, limit) * sign >= least, orders, limit)


def _contains(column: Column, membership: Membership, by_bytes: bool) -> RowFilter:
    type = column.type
    assert isinstance(type, CollectionType)
    entries = _entries(column, type)
    key_term, value_term = membership.key, membership.value

    def bind(values: Sequence[Value], environment: Environment) -> RowTest:
        tests: list[Callable[[tuple[bytes, bytes]], bool]] = []
        if key_term is not None:
            assert isinstance(type, MapType)
            what = "value" if value_term is None else "map key"
            key_equal = _equal_to(
                type.key,
                _checked(key_term.evaluate(values, environment), column, what),
                membership.index,
                by_bytes,
            )
            tests.append(lambda entry: key_equal(entry[0]))
        if value_term is not None:
            what = "value" if key_term is None else "map value"
            value = _checked(value_term.evaluate(values, environment), column, what)
            value_equal = _equal_to(type.element, value, membership.index, by_bytes)
            tests.append(lambda entry: value_equal(entry[1]))
        return lambda row: any(all(test(entry) for test in tests) for entry in entries(row))

    return bind


def _entries(column: Column, type: CollectionType) -> Callable[[LiveRow], list[tuple[bytes, bytes]]]:
    """(key, value) of each entry of a map, likewise of a list or set, whose keys mean nothing."""
    if not type.is_multicell:
        get = row_value(column)
        return lambda row: entries_of(type, get(row))
    # The elements of a set are the paths of its cells.
    found, is_set = elements_of(column), isinstance(type, SetType)
    return lambda row: [(cell[0], cell[0] if is_set else cell[1]) for cell in found(row) or ()]
