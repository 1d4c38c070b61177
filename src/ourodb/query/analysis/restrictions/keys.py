"""Restrictions as keys: partition positions, ranges of tokens, slices of rows.

Everything is checked where it is bound: null and unset values, empty and oversized partition keys, and how many keys
the lists of IN multiply to.

Source: Apache Cassandra 5, ``PartitionKeySingleRestrictionSet``, ``ClusteringColumnRestrictions``,
``StatementRestrictions`` (token bounds), ``QueryProcessor.validateKey``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import product
from typing import TypeAlias

from ourodb.base import limits
from ourodb.cql.schema.model import Column
from ourodb.cql.types.murmur3 import token
from ourodb.cql.wire.primitives import UnsetType, Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import NO_ENVIRONMENT, NO_VALUES, BoundTerm, Constant, Marker
from ourodb.query.analysis.functions.core import Environment
from ourodb.query.analysis.restrictions.filters import RowFilter, RowTest
from ourodb.query.analysis.restrictions.relations import Bound, Kind, Restriction, ValueTuple
from ourodb.storage.read.row import LiveRow
from ourodb.storage.records.keys import Slice, TableKeys, token_end, token_start, union

PositionRange: TypeAlias = tuple[bytes, bytes | None]
"""[start, end) in positions; end None is the end of the table."""

KEY_BYTES_MAX = 0xFFFF
_TOKEN_MINIMUM = -(1 << 63)


def checked(value: Value, column: Column) -> bytes:
    """A value of a key column, which can be neither null nor unset."""
    if value is None:
        raise InvalidRequest(f"Invalid null value in condition for column {column.name}")
    if isinstance(value, UnsetType):
        raise InvalidRequest(f"Invalid unset value for column {column.name}")
    return value


def key_values(
    columns: Sequence[Column], terms: Sequence[BoundTerm], values: Sequence[Value], environment: Environment
) -> tuple[bytes, ...]:
    """The value of each key column's term. Short rows of compact tables have fewer terms than columns."""
    return tuple([checked(term.evaluate(values, environment), columns[at]) for at, term in enumerate(terms)])


def _checked_tuple(values: ValueTuple, columns: Sequence[Column]) -> tuple[bytes, ...]:
    return tuple([checked(value, column) for value, column in zip(values, columns, strict=False)])


def tuples_of(
    restriction: Restriction, values: Sequence[Value], environment: Environment
) -> list[tuple[bytes, ...]]:
    """The values of an EQ or IN."""
    return [_checked_tuple(found, restriction.columns) for found in restriction.evaluate(values, environment)]


def combinations(
    restrictions: Sequence[Restriction], values: Sequence[Value], environment: Environment
) -> list[tuple[bytes, ...]]:
    """Every way to take one value tuple of each restriction.

    Raises:
        InvalidRequest: there are more than ``limits.KEYS_PER_SELECT_MAX`` ways.
    """
    choices = [tuples_of(restriction, values, environment) for restriction in restrictions]
    count = 1
    for choice in choices:
        count *= len(choice)
    if count > limits.KEYS_PER_SELECT_MAX:
        raise InvalidRequest(
            f"The IN restrictions of this query multiply to {count} keys; "
            f"at most {limits.KEYS_PER_SELECT_MAX} are allowed"
        )
    return [sum(parts, ()) for parts in product(*choices)]


# --- partition keys -----------------------------------------------------------------------------------------


def check_partition_key(components: Sequence[bytes]) -> None:
    """Raise InvalidRequest if a partition key is empty or too long."""
    size = sum([len(value) for value in components])
    if len(components) == 1 and not size:
        raise InvalidRequest("Key may not be empty")
    check_key_length(size)
    if len(components) > 1:
        check_key_length(size + 3 * len(components))


def check_key_length(size: int) -> None:
    """Raise InvalidRequest if a partition or clustering key of this size is too long."""
    if size > KEY_BYTES_MAX:
        raise InvalidRequest(f"Key length of {size} is longer than maximum of {KEY_BYTES_MAX}")


def position_closure(
    keys: TableKeys, columns: Sequence[Column], restrictions: Sequence[Restriction]
) -> Callable[[Sequence[Value], Environment], bytes]:
    """(values, environment) -> position, for a partition key that is wholly restricted by ``=``; made for hot paths."""
    position = keys.position
    terms = [restriction.term for restriction in restrictions if restriction.term is not None]
    if len(terms) == 1 and isinstance(terms[0], Marker) and terms[0].ordered is None:
        marker, column = terms[0], columns[0]
        index, validator = marker.index, marker.validator

        def of_one_marker(values: Sequence[Value], environment: Environment) -> bytes:
            value = values[index]
            if not value or isinstance(value, UnsetType) or len(value) > KEY_BYTES_MAX:
                value = checked(value, column)
                check_partition_key((value,))
            if validator is not None:
                validator(value)
            return position((value,))

        return of_one_marker

    def of_terms(values: Sequence[Value], environment: Environment) -> bytes:
        components = key_values(columns, terms, values, environment)
        check_partition_key(components)
        return position(components)

    if all(isinstance(term, Constant) for term in terms):
        fixed = of_terms(NO_VALUES, NO_ENVIRONMENT)
        return lambda values, environment: fixed
    return of_terms


def positions(
    keys: TableKeys,
    columns: Sequence[Column],
    restrictions: Sequence[Restriction],
    values: Sequence[Value],
    environment: Environment,
) -> list[bytes]:
    """The partitions of a partition key restricted by ``=`` and IN, each once, in the order of their values."""
    found: dict[tuple[bytes, ...], bytes] = {}
    encoders = [column.type.encode_ordered for column in columns]
    for components in combinations(restrictions, values, environment):
        check_partition_key(components)
        order = tuple(encode(value) for encode, value in zip(encoders, components, strict=True))
        # 1.0 and 1.00 are two partitions, of which Cassandra takes the first.
        found.setdefault(order, keys.position(components))
    return [found[order] for order in sorted(found)]


# --- tokens -------------------------------------------------------------------------------------------------


def _token(bound: Bound | None, values: Sequence[Value], environment: Environment) -> int:
    if bound is None:
        return _TOKEN_MINIMUM
    value = bound.evaluate(values, environment)[0][0]
    if value is None:
        raise InvalidRequest("Invalid null token value")
    if isinstance(value, UnsetType):
        raise InvalidRequest("Invalid unset value for column partition key token")
    return int.from_bytes(value, "big", signed=True)


def token_range(
    restriction: Restriction, values: Sequence[Value], environment: Environment
) -> PositionRange | None:
    """The positions of a restriction on ``token(...)``; None where there can be none.

    As in Cassandra, the least token of all is no token but stands for "no bound", also after ``<=``.
    """
    if restriction.kind is Kind.EQ:
        only = Bound(restriction.evaluate, True, False)
        lower = upper = _token(only, values, environment)
        lower_inclusive = upper_inclusive = True
    else:
        lower = _token(restriction.lower, values, environment)
        upper = _token(restriction.upper, values, environment)
        lower_inclusive = restriction.lower is None or restriction.lower.inclusive
        upper_inclusive = restriction.upper is None or restriction.upper.inclusive
    if upper == _TOKEN_MINIMUM:
        end = None
    else:
        end = token_end(upper) if upper_inclusive else token_start(upper)
    if lower == _TOKEN_MINIMUM:
        return b"", end
    start = token_start(lower) if lower_inclusive else token_end(lower)
    if start is None or (end is not None and start >= end):
        return None
    return start, end


def token_filter(restriction: Restriction, keys: TableKeys) -> RowFilter:
    """A restriction on ``token(...)`` where partitions lie in the order of their keys: tested row by row."""

    def bind(values: Sequence[Value], environment: Environment) -> RowTest:
        wanted = token_range(restriction, values, environment)
        if wanted is None:
            return lambda row: False
        start, end = wanted

        def test(row: LiveRow) -> bool:
            place = token_start(token(keys.partition_key(row.partition.values)))
            return start <= place and (end is None or place < end)

        return test

    return bind


# --- partitions in the order of their keys -------------------------------------------------------------------


def key_range(
    restrictions: Sequence[Restriction], values: Sequence[Value], environment: Environment
) -> PositionRange | None:
    """Return the positions that match restrictions on the first partition key columns; None if there are none.

    Args:
        restrictions: in order of columns; only the last may be a SLICE.
    """
    prefix = b""
    lower, upper = b"", b"\xff"
    for restriction in restrictions:
        encode = restriction.first.type.encode_ordered
        if restriction.kind is not Kind.SLICE:
            ((value,),) = tuples_of(restriction, values, environment)
            prefix += encode(value)
            continue
        for bound in (restriction.lower, restriction.upper):
            if bound is None:
                continue
            (value,) = _checked_tuple(bound.evaluate(values, environment)[0], restriction.columns)
            place = encode(value) + (b"\xff" if bound.inclusive is bound.is_upper else b"")
            if bound.is_upper:
                upper = place
            else:
                lower = place
    start, end = prefix + lower, prefix + upper
    return (start, end) if start < end else None


# --- clustering ---------------------------------------------------------------------------------------------


def slices(
    keys: TableKeys, restrictions: Sequence[Restriction], values: Sequence[Value], environment: Environment
) -> list[Slice]:
    """The slices of rows that restrictions on leading clustering columns leave, in storage order, none empty.

    Args:
        restrictions: in order of columns, each beginning where the one before ends; only the last may be a SLICE.
    """
    last = restrictions[-1]
    if last.kind is not Kind.SLICE:
        return union([keys.slice(equal) for equal in combinations(restrictions, values, environment)])
    lower = _bound_values(last, last.lower, values, environment)
    upper = _bound_values(last, last.upper, values, environment)
    lower_inclusive = last.lower is None or last.lower.inclusive
    upper_inclusive = last.upper is None or last.upper.inclusive
    if len(restrictions) == 1:
        return keys.tuple_slices((), lower, lower_inclusive, upper, upper_inclusive)
    found: list[Slice] = []
    for equal in combinations(restrictions[:-1], values, environment):
        found += keys.tuple_slices(equal, lower, lower_inclusive, upper, upper_inclusive)
    return union(found)


def _bound_values(
    restriction: Restriction, bound: Bound | None, values: Sequence[Value], environment: Environment
) -> tuple[bytes, ...] | None:
    if bound is None:
        return None
    return _checked_tuple(bound.evaluate(values, environment)[0], restriction.columns)
