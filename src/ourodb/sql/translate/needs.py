"""Finds what a statement needs from each table: its columns, and the conditions that relevant rows meet."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from sqlglot import exp
from sqlglot.optimizer.scope import Scope, traverse_scope

from ourodb.cql.types import CqlType
from ourodb.cql.types.base import quote_string
from ourodb.sql.fetch.catalog import Catalog, Table
from ourodb.sql.translate.kinds import MARKER, SQL_TYPES

CQL: Final = "cql"
"""Key in a column node's metadata: its CQL type, if it is a table's column."""

_ORDERED_OTHERWISE: Final = ("float", "inet", "timeuuid", "uuid")
"""Types that CQL and SQL may order differently."""

_COMPARED: Final = {exp.EQ: "=", exp.LT: "<", exp.LTE: "<=", exp.GT: ">", exp.GTE: ">="}
_MIRRORED: Final = {"=": "=", "<": ">", "<=": ">=", ">": "<", ">=": "<="}

_CASTS: Final = {
    exp.DataType.Type.DATE: ("date", "timestamp"),
    exp.DataType.Type.TIMESTAMP: ("timestamp",),
    exp.DataType.Type.TIMESTAMPTZ: ("timestamp",),
    exp.DataType.Type.UUID: ("uuid", "timeuuid"),
    exp.DataType.Type.VARBINARY: ("blob",),
}
"""Casts of a text constant that change nothing when it is compared with a column of these types."""


@dataclass
class Filter:
    """A condition on one column that every relevant row meets.

    Attributes:
        values: SQL literals, or numbers of markers; if there are several, one of them must be equal.
    """

    column: str
    op: str
    values: list[str | int]


@dataclass
class Equality:
    """A join condition: a relevant row's ``column`` equals ``others_column`` in some row of source ``other``."""

    column: str
    other: int
    others_column: str


@dataclass
class Source:
    """One occurrence of a table in the statement.

    Attributes:
        columns: those that the statement needs.
        spelled: DuckDB's names for some of them, because it doesn't distinguish ``Name`` from ``name``.
        is_totals: the columns are aggregates in CQL, which each node computes over its share of the rows.
    """

    table: Table
    alias: str
    columns: list[str] = field(default_factory=list)
    filters: list[Filter] = field(default_factory=list)
    equalities: list[Equality] = field(default_factory=list)
    spelled: Mapping[str, str] = field(default_factory=dict)
    is_totals: bool = False

    @property
    def types(self) -> dict[str, CqlType]:
        """The columns' types, by DuckDB's names."""
        return {self.spelled.get(column, column): self.table.columns[column] for column in self.columns}


Found = tuple[Source, exp.Table]


def drop_unused(tree: exp.Expression) -> None:
    """Remove the plain columns that a subquery in FROM or WITH selects for nothing, as ``SELECT *`` does."""
    for node in tree.walk():
        # These use columns without naming them.
        if (
            (isinstance(node, exp.Star) and not isinstance(node.parent, exp.Count))
            or isinstance(node, exp.TableColumn)
            or (isinstance(node, exp.TableAlias) and node.columns)
            or (isinstance(node, exp.Join) and (node.method or node.args.get("using")))
        ):
            return
    # Outer queries come first, since what they drop frees the inner ones.
    for scope in reversed(traverse_scope(tree)):
        select = scope.expression
        if not isinstance(select, exp.Select) or not _is_read_by_names(select):
            continue
        name = select.parent.alias
        aliases = {"", name, *(each.alias for each in tree.find_all(exp.Table) if each.name == name)}
        named = {each.name for each in tree.find_all(exp.Column) if each.table in aliases}
        used = [
            each
            for each in select.selects
            if each.alias_or_name in named or not isinstance(each.unalias(), exp.Column)
        ]
        select.set("expressions", used or select.selects[:1])


def _is_read_by_names(select: exp.Select) -> bool:
    """Whether it stands in FROM or WITH, and has the same rows whichever of its columns it selects."""
    around = select.parent
    in_from = isinstance(around, exp.Subquery) and isinstance(around.parent, exp.From | exp.Join)
    return (
        (isinstance(around, exp.CTE) or (in_from and around.arg_key == "this"))
        and not any(select.args.get(name) for name in ("distinct", "group", "having", "order"))
        and all(map(_is_window_function, select.find_all(exp.AggFunc)))
    )


def _is_window_function(call: exp.Expression) -> bool:
    """Whether OVER belongs to this call. An aggregate among a window's arguments or keys groups the rows."""
    if call.arg_key != "this":
        return False
    if isinstance(call.parent, exp.Filter | exp.IgnoreNulls | exp.RespectNulls):
        return _is_window_function(call.parent)
    return isinstance(call.parent, exp.Window)


def find_sources(tree: exp.Expression, catalog: Catalog) -> list[Found]:
    """Return each occurrence of a table, with the columns that it needs."""
    found: list[Found] = []
    numbers: dict[int, int] = {}
    scopes = list(traverse_scope(tree))
    for scope in scopes:
        for alias, source in scope.sources.items():
            if isinstance(source, exp.Table) and is_stored(source) and id(source) not in numbers:
                numbers[id(source)] = len(found)
                found.append((Source(catalog[source.db][source.name], alias), source))
    for scope in scopes:
        here = _here(scope, numbers)
        for column in scope.columns:
            if column.table in here:
                source = found[here[column.table]][0]
                if column.name in source.table.columns:
                    column.meta[CQL] = source.table.columns[column.name]
                    if column.name not in source.columns:
                        source.columns.append(column.name)
    for source, _ in found:
        # Nodes are quicker with columns in the table's order. Rows that are only counted have to be there, too.
        wanted = set(source.columns) or {source.table.partition_key[0]}
        source.columns = [column for column in source.table.columns if column in wanted]
    return found


def is_stored(source: object) -> bool:
    """Whether rows come from a table, not from a function."""
    return isinstance(source, exp.Table) and isinstance(source.this, exp.Identifier)


def _here(scope: Scope, numbers: Mapping[int, int]) -> dict[str, int]:
    """Return the numbers of the tables that are visible in a scope, by alias, including outer scopes."""
    here = {} if scope.parent is None else _here(scope.parent, numbers)
    for alias, source in scope.sources.items():
        if id(source) in numbers:
            here[alias] = numbers[id(source)]
        else:
            here.pop(alias, None)
    return here


def note_conditions(tree: exp.Expression, found: Sequence[Found]) -> None:
    """Record in each source the conditions that its rows must meet to be relevant.

    A comparison in WHERE is false for rows of nulls, so it can be pushed down to the table through any join. One in ON
    can be pushed down only to a table whose rows don't all appear in the result.
    """
    sources = [source for source, _ in found]
    numbers = {id(table): number for number, (_, table) in enumerate(found)}
    for scope in traverse_scope(tree):
        select, here = scope.expression, _here(scope, numbers)
        if not isinstance(select, exp.Select):
            continue
        own = {alias for alias in scope.selected_sources if alias in here}
        where, from_ = select.args.get("where"), select.args.get("from_")
        if where is not None:
            _note(where.this, own, here, sources)
        if from_ is not None:
            _note_joins(from_.this, select, own, here, sources)


def _note_joins(
    first: exp.Expression,
    joined: exp.Expression,
    own: set[str],
    here: Mapping[str, int],
    sources: Sequence[Source],
) -> set[str]:
    """Record the ON conditions of the tables joined to ``first``, and return all their aliases."""

    def within(item: exp.Expression) -> set[str]:
        inner = item
        while isinstance(inner, exp.Subquery):
            inner = inner.this
        if isinstance(inner, exp.Table) and inner is not item:
            # Joins in parentheses.
            return _note_joins(inner, inner, own, here, sources)
        return {item.alias_or_name}

    before = within(first)
    for join in joined.args.get("joins") or ():
        these, on = within(join.this), join.args.get("on")
        if on is not None:
            may = {"": before | these, "LEFT": these, "RIGHT": before}.get(join.side, set())
            _note(on, own & may, here, sources)
        before = before | these
    return before


def _note(
    condition: exp.Expression, may: set[str], here: Mapping[str, int], sources: Sequence[Source]
) -> None:
    for part in condition.flatten() if isinstance(condition, exp.And) else (condition,):
        part = part.unnest()
        if isinstance(part, exp.And):
            _note(part, may, here, sources)
        elif isinstance(part, exp.In) and isinstance(part.this, exp.Column) and part.expressions:
            if part.this.table in may:
                _add(sources[here[part.this.table]], part.this, "IN", part.expressions)
        elif isinstance(part, exp.Between) and isinstance(part.this, exp.Column):
            if part.this.table in may and not part.args.get("symmetric"):
                for sign, bound in ((">=", part.args["low"]), ("<=", part.args["high"])):
                    _add(sources[here[part.this.table]], part.this, sign, [bound])
        elif type(part) in _COMPARED:
            left, right, op = part.left.unnest(), part.right.unnest(), _COMPARED[type(part)]
            for column, other, sign in ((left, right, op), (right, left, _MIRRORED[op])):
                if not isinstance(column, exp.Column) or column.table not in may:
                    continue
                source = sources[here[column.table]]
                if isinstance(other, exp.Any):
                    if sign == "=" and isinstance(cast := other.this.unnest(), exp.Cast):
                        _add(source, column, "IN", [cast.this])
                elif not isinstance(other, exp.Column):
                    _add(source, column, sign, [other])
                elif sign == "=" and other.table in here and other.table != column.table:
                    source.equalities.append(Equality(column.name, here[other.table], other.name))


def _add(source: Source, column: exp.Column, op: str, nodes: Sequence[exp.Expression]) -> None:
    type_ = column.meta.get(CQL)
    if type_ is None or type_.parts or type_.cql_name not in SQL_TYPES:
        return
    values = [value for node in nodes if (value := _constant(node, type_)) is not None]
    if len(values) == len(nodes) and (op in ("=", "IN") or type_.cql_name not in _ORDERED_OTHERWISE):
        source.filters.append(Filter(column.name, op, values))


def _constant(node: exp.Expression, type_: CqlType) -> str | int | None:
    """A literal, or the number of a marker, that is compared with this type; None: it is neither."""
    node = node.unnest()
    if isinstance(node, exp.Cast) and type_.cql_name in _CASTS.get(node.to.this, ()) and node.this.is_string:
        if node.to.this is exp.DataType.Type.DATE and not re.fullmatch(r"\d{4}-\d\d-\d\d", node.this.name):
            # The cast leaves out the time of day.
            return None
        if node.to.this is exp.DataType.Type.TIMESTAMP and re.search(r"[-+]", node.this.name[10:]):
            # The cast leaves out the zone.
            return None
        node = node.this
    if isinstance(node, exp.Placeholder):
        return int(node.name.removeprefix(MARKER))
    if isinstance(node, exp.Literal):
        if node.is_string:
            return quote_string(node.this)
        return str(node.this) if re.fullmatch(r"\d+(\.\d+)?", node.this) else None
    if isinstance(node, exp.Neg):
        inner = _constant(node.this, type_)
        return f"-{inner}" if isinstance(inner, str) and inner[0].isdigit() else None
    if isinstance(node, exp.Boolean):
        return str(node.this).lower()
    return None
