"""Statements that read and write rows, transactions of them, and USE."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import TypeAlias

from ourodb.cql.syntax.ast.clauses import Assignment, ColumnOrPart, Condition, Operator, WhereItem
from ourodb.cql.syntax.ast.names import QualifiedName
from ourodb.cql.syntax.ast.terms import Constant, Marker, Reference, Selectable, Selector, Term

Markers: TypeAlias = tuple[str | None, ...]
"""Names of a statement's bind markers, by index; None for ``?``. The statements of a batch leave it empty: the
batch numbers the markers of all of them."""


@dataclass(frozen=True, slots=True)
class Use:
    """``USE keyspace``."""

    keyspace: str


@dataclass(slots=True, unsafe_hash=True)
class Ordering:
    """One item of ORDER BY.

    Attributes:
        ann_of: the vector of ``ORDER BY column ANN OF vector``.
    """

    column: str
    ascending: bool = True
    ann_of: Term | None = None


@dataclass(slots=True, unsafe_hash=True)
class Select:
    """SELECT.

    Attributes:
        selectors: empty for ``*``.
        where: joined by AND.
        limit, per_partition_limit: an integer constant or a marker.
        as_of: the moment of AS OF.
    """

    table: QualifiedName
    selectors: tuple[Selector, ...]
    where: tuple[WhereItem, ...] = ()
    distinct: bool = False
    json: bool = False
    group_by: tuple[Selectable, ...] = ()
    order_by: tuple[Ordering, ...] = ()
    per_partition_limit: Constant | Marker | None = None
    limit: Constant | Marker | None = None
    allow_filtering: bool = False
    as_of: Term | None = None
    markers: Markers = ()


@dataclass(slots=True, unsafe_hash=True)
class Insert:
    """``INSERT INTO table (columns) VALUES (values)``; columns and values may differ in number.

    Attributes:
        timestamp, ttl: of USING, an integer constant or a marker.
    """

    table: QualifiedName
    columns: tuple[str, ...]
    values: tuple[Term, ...]
    if_not_exists: bool = False
    timestamp: Constant | Marker | None = None
    ttl: Constant | Marker | None = None
    markers: Markers = ()


@dataclass(slots=True, unsafe_hash=True)
class InsertJson:
    """``INSERT INTO table JSON value``.

    Attributes:
        value: a string constant or a marker.
        default_unset: columns that the JSON doesn't name stay as they are, instead of becoming null.
    """

    table: QualifiedName
    value: Constant | Marker
    default_unset: bool = False
    if_not_exists: bool = False
    timestamp: Constant | Marker | None = None
    ttl: Constant | Marker | None = None
    markers: Markers = ()


@dataclass(slots=True, unsafe_hash=True)
class Update:
    """UPDATE. At most one of ``conditions`` and ``if_exists`` is there."""

    table: QualifiedName
    assignments: tuple[Assignment, ...]
    where: tuple[WhereItem, ...]
    conditions: tuple[Condition, ...] = ()
    if_exists: bool = False
    timestamp: Constant | Marker | None = None
    ttl: Constant | Marker | None = None
    markers: Markers = ()


@dataclass(slots=True, unsafe_hash=True)
class Delete:
    """DELETE; no deletions means whole rows. At most one of ``conditions`` and ``if_exists`` is there."""

    table: QualifiedName
    deletions: tuple[ColumnOrPart, ...]
    where: tuple[WhereItem, ...]
    conditions: tuple[Condition, ...] = ()
    if_exists: bool = False
    timestamp: Constant | Marker | None = None
    markers: Markers = ()


class BatchKind(StrEnum):
    LOGGED = "LOGGED"
    UNLOGGED = "UNLOGGED"
    COUNTER = "COUNTER"


@dataclass(slots=True, unsafe_hash=True)
class Batch:
    """``BEGIN [UNLOGGED | COUNTER] BATCH ... APPLY BATCH``; may be empty."""

    kind: BatchKind
    statements: tuple[Insert | InsertJson | Update | Delete, ...]
    timestamp: Constant | Marker | None = None
    ttl: Constant | Marker | None = None
    markers: Markers = ()


@dataclass(frozen=True, slots=True)
class Truncate:
    """``TRUNCATE [TABLE] table``."""

    table: QualifiedName


@dataclass(slots=True, unsafe_hash=True)
class Let:
    """``LET name = (SELECT ...)``."""

    name: str
    select: Select


@dataclass(slots=True, unsafe_hash=True)
class Comparison:
    """``left op right``, or ``left IS [NOT] NULL``.

    Attributes:
        op: None for IS [NOT] NULL.
        is_null: True for IS NULL, False for IS NOT NULL.
    """

    left: Term
    op: Operator | None = None
    right: Term | None = None
    is_null: bool = True


@dataclass(slots=True, unsafe_hash=True)
class Transaction:
    """A transaction; it has at most one of ``select`` and ``references``.

    Attributes:
        references: the items of ``SELECT a.v, b.w``.
        conditions: joined by AND; None without IF.
        places: the positions of its SELECTs and updates in the text, in order, for error messages.
    """

    lets: tuple[Let, ...]
    select: Select | None
    references: tuple[Reference, ...]
    conditions: tuple[Comparison, ...] | None
    updates: tuple[Insert | InsertJson | Update | Delete, ...]
    places: tuple[str, ...]
    markers: Markers = ()
