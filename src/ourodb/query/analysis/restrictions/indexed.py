"""Which restrictions an index can answer, and what it is asked for.

Indexes that are made without USING answer one restriction each; the storage-attached ones of a table answer any number
together. What none can answer has to be allowed as filtering.

Source: Apache Cassandra 5, ``StatementRestrictions``, ``SingleRestriction.needsFiltering``, ``CassandraIndex``,
``StorageAttachedIndex``, SASI's ``ColumnIndex``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, TypeAlias

from ourodb.cql.schema.index_classes import IndexKind, indexed_type, kind_of
from ourodb.cql.schema.model import ColumnKind, Index, Table
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.composite import TupleType, UserType
from ourodb.cql.types.numbers import DecimalType
from ourodb.cql.types.vector import VectorType
from ourodb.cql.wire.primitives import Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.functions.core import Environment
from ourodb.query.analysis.restrictions.like import LikeKind, encoding_of, like_of, supports_like
from ourodb.query.analysis.restrictions.relations import Bound, Kind, Membership, Restriction
from ourodb.storage.indexes.entries import terms_of
from ourodb.storage.indexes.search import Probe, after_prefix, one_term
from ourodb.storage.indexes.texts import is_divided

MakeProbes: TypeAlias = Callable[[Sequence[Value], Environment], list[Probe]]
"""(values, environment) -> what one restriction asks of an index."""

_EQUAL_ONLY: Final = (native.TEXT, native.ASCII, native.BOOLEAN, native.UUID)
"""Types of which storage-attached indexes don't know the order."""
_AFTER_ALL: Final = b"\xff"
_PLAIN_BYTES_MAX: Final = 0xFFFF
"""The longest value that can be looked up in an index without USING."""


def groups_of(table: Table) -> list[list[Index]]:
    """Indexes that can be asked together."""
    attached = [index for index in table.indexes.values() if kind_of(index.class_name) is IndexKind.ATTACHED]
    others = [[index] for index in table.indexes.values() if index not in attached]
    return [attached, *others] if attached else others


def column_by_column(restrictions: Iterable[Restriction]) -> list[Restriction]:
    """Replace each ``(a, b) = (x, y)`` with ``a = x`` and ``b = y``, which indexes can answer."""
    found: list[Restriction] = []
    for each in restrictions:
        is_divisible = each.is_multi and each.kind is Kind.EQ
        found += [_of_column(each, at) for at in range(len(each.columns))] if is_divisible else [each]
    return found


def _of_column(restriction: Restriction, at: int) -> Restriction:
    evaluate = restriction.evaluate
    return Restriction(
        (restriction.columns[at],),
        Kind.EQ,
        evaluate=lambda values, environment: [(evaluate(values, environment)[0][at],)],
    )


def is_found_by_bytes(restriction: Restriction, table: Table) -> bool:
    """Whether only indexes without USING answer it, and these tell 1.5 from 1.50.

    In Cassandra such an index is a table whose partition key is the value. Entries here are by value, so a row test has
    to tell. Clustering values and user types are left out: a row may have other bytes of them than a client wrote.
    """
    column = restriction.first
    if column.kind is ColumnKind.CLUSTERING or column.type.has(UserType) or not column.type.has(DecimalType):
        return False
    kinds = {kind_of(each.class_name) for each in table.indexes.values() if is_supported(restriction, each)}
    return kinds == {IndexKind.SIMPLE}


def is_supported(restriction: Restriction, index: Index) -> bool:
    """Whether an index can answer it, or a part of it."""
    if restriction.is_multi or restriction.first.name != index.column:
        return False
    kind, type_ = kind_of(index.class_name), indexed_type(restriction.first, index.part)
    if isinstance(type_, VectorType) and kind is IndexKind.ATTACHED:
        return False
    if restriction.kind is Kind.CONTAINS:
        return any(_is_answered(membership, index) for membership in restriction.memberships)
    if index.part not in ("simple", "full"):
        return False
    if restriction.kind is Kind.EQ:
        return not is_divided(index)
    if restriction.kind is Kind.LIKE:
        return kind is IndexKind.SASI
    if restriction.kind is Kind.SLICE:
        return index.part == "simple" and kind is not IndexKind.SIMPLE and _is_ordered(type_)
    return False


def _is_ordered(type_: CqlType) -> bool:
    """Whether indexes with classes know its order."""
    return type_ not in _EQUAL_ONLY and not type_.is_collection and not isinstance(type_, TupleType)


def _is_answered(membership: Membership, index: Index) -> bool:
    if membership.key is not None and membership.value is not None:
        return index.part == "entries"
    return index.part == ("values" if membership.key is None else "keys")


def needs_filtering(restrictions: Iterable[Restriction], groups: Sequence[Sequence[Index]]) -> bool:
    """Whether no group answers all of these."""
    wanted = list(restrictions)
    return not any(all(_is_answered_by(each, group) for each in wanted) for group in groups)


def _is_answered_by(restriction: Restriction, group: Sequence[Index]) -> bool:
    for index in group:
        if is_supported(restriction, index):
            # Several at once ask for what is in all of their answers, which only these can tell.
            return len(restriction.memberships) < 2 or kind_of(index.class_name) is IndexKind.ATTACHED
    return False


def probes_for(table: Table, restrictions: Iterable[Restriction]) -> list[MakeProbes]:
    """How to ask the indexes that can answer some of these."""
    return [
        make
        for restriction in restrictions
        for index in table.indexes.values()
        if is_supported(restriction, index)
        for make in _probes(restriction, index)
    ]


def _probes(restriction: Restriction, index: Index) -> Iterator[MakeProbes]:
    column = restriction.first
    if restriction.kind is Kind.CONTAINS:
        for membership in restriction.memberships:
            if _is_answered(membership, index):
                yield _of_member(column.type, membership, index)
        return
    terms = terms_of(column.type, index)
    if restriction.kind is Kind.LIKE:
        yield lambda values, environment: _like(restriction, index, values, environment)
        return
    if restriction.kind is Kind.SLICE:
        yield lambda values, environment: [
            Probe(
                index.incarnation,
                _edge(column.type, restriction.lower, values, environment, b""),
                _edge(column.type, restriction.upper, values, environment, _AFTER_ALL),
            )
        ]
        return
    evaluate = restriction.evaluate

    def equal(values: Sequence[Value], environment: Environment) -> list[Probe]:
        ((value,),) = evaluate(values, environment)
        return [one_term(index.incarnation, term) for term in terms(_wanted(value, index))]

    yield equal


def _edge(
    type_: CqlType, bound: Bound | None, values: Sequence[Value], environment: Environment, none: bytes
) -> bytes:
    """Return the start or end key of a range of index terms; ``none`` if there is no bound."""
    if bound is None:
        return none
    ((value,),) = bound.evaluate(values, environment)
    assert isinstance(value, bytes)
    term = type_.encode_ordered(value)
    return after_prefix(term) if bound.is_upper == bound.inclusive else term


def _of_member(type_: CqlType, membership: Membership, index: Index) -> MakeProbes:
    if index.part == "entries":
        key_type, value_type = type_.parts
        key, value = membership.key, membership.value
        assert key is not None
        assert value is not None
        return lambda values, environment: [
            one_term(
                index.incarnation,
                key_type.encode_ordered(_wanted(key.evaluate(values, environment), index))
                + value_type.encode_ordered(_wanted(value.evaluate(values, environment), index)),
            )
        ]
    wanted = membership.value if membership.key is None else membership.key
    assert wanted is not None
    terms = terms_of(type_.parts[0 if index.part == "keys" else -1], index)
    return lambda values, environment: [
        one_term(index.incarnation, term)
        for term in terms(_wanted(wanted.evaluate(values, environment), index))
    ]


def _wanted(value: Value, index: Index) -> bytes:
    """Check a value for an index lookup; binding the row filters has already refused null and unset.

    Raises:
        InvalidRequest: the value is too long for such an index.
    """
    assert isinstance(value, bytes)
    if len(value) > _PLAIN_BYTES_MAX and kind_of(index.class_name) is IndexKind.SIMPLE:
        raise InvalidRequest("Index expression values may not be larger than 64K")
    return value


def _like(
    restriction: Restriction, index: Index, values: Sequence[Value], environment: Environment
) -> list[Probe]:
    like = like_of(restriction, values, environment)
    if not supports_like(index, like.kind):
        # Another index of the column does.
        return [Probe(index.incarnation, b"", _AFTER_ALL)]
    terms = terms_of(restriction.first.type, index)(like.text.encode(encoding_of(restriction.first)))
    if like.kind is LikeKind.EQUALS:
        return [one_term(index.incarnation, term) for term in terms]
    if like.kind is LikeKind.BEGINS and len(terms) == 1:
        # Without what ends the ordered form of a text.
        beginning = terms[0][:-2]
        return [Probe(index.incarnation, beginning, after_prefix(beginning))]
    return [Probe(index.incarnation, b"", _AFTER_ALL)]
