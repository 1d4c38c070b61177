r"""Gives the elements of collections and the fields of user types a kind, so that literals beside them are read by it.

DuckDB reads ``'\xCAFE'``, ``'yes'`` or a timestamp with a zone in another way than PostgreSQL, and has no addresses.
"""

from __future__ import annotations

from typing import Final

from sqlglot import exp

from ourodb.cql.types import CqlType, ListType, MapType, SetType, TupleType, UserType
from ourodb.sql.fetch.arrow import field_names
from ourodb.sql.translate import kinds
from ourodb.sql.translate.conversions import bare, converted
from ourodb.sql.translate.kinds import OTHER, Kind, rule, typed
from ourodb.sql.translate.needs import CQL

SPELLED: Final = (kinds.INET, kinds.BYTES, kinds.BOOLEAN, kinds.INTERVAL, kinds.TIMESTAMP, kinds.UUID)
"""The kinds whose literals DuckDB mustn't read by itself."""


def element_kind(collection: exp.Expr) -> Kind:
    """The kind of the elements of a list or set, if it is one of ``SPELLED``."""
    type_ = bare(collection).meta.get(CQL)
    return _kind_of(type_.element) if isinstance(type_, ListType | SetType) else OTHER


def _kind_of(type_: CqlType) -> Kind:
    found = kinds.of_cql(type_, 0)
    return found if found in SPELLED else OTHER


def _of_type(node: exp.Expr, type_: CqlType) -> exp.Expr:
    node.meta[CQL] = type_
    return typed(node, _kind_of(type_))


@rule(exp.Bracket)
def _element(node: exp.Bracket) -> exp.Expr:
    type_, places = bare(node.this).meta.get(CQL), node.expressions
    if (
        not isinstance(type_, ListType | SetType | MapType)
        or len(places) != 1
        or isinstance(places[0], exp.Slice)
    ):
        return node
    if isinstance(type_, MapType):
        node.set("expressions", [converted(places[0].copy(), _kind_of(type_.key))])
    return _of_type(node, type_.element)


@rule(exp.Dot)
def _field(node: exp.Dot) -> exp.Expr:
    type_ = bare(node.this).meta.get(CQL)
    if not isinstance(type_, UserType | TupleType) or node.name not in field_names(type_):
        return node
    return _of_type(node, type_.components[field_names(type_).index(node.name)])
