"""Rewrites a query so that DuckDB computes the values that PostgreSQL would.

Each scope is translated from the inside out, so that an expression knows its operands' types (``kinds``), by a rule for
its class (``operators``, ``calls``, ``aggregates``, ``textual``). Computations that DuckDB can't express
are Python functions (``numeric``, ``texts``), which ``install`` registers.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from sqlglot import exp
from sqlglot.optimizer.scope import Scope, traverse_scope, walk_in_scope

from ourodb.cql.types import CqlType
from ourodb.sql.fetch.arrow import SCALE, VALUE, Forms, Scales
from ourodb.sql.translate import aggregates, calls, formats, kinds, numeric, operators, texts, textual
from ourodb.sql.translate.conversions import converted, text
from ourodb.sql.translate.decimals import assembled, numeric_of, without_parts
from ourodb.sql.translate.kinds import (
    DOUBLE,
    INT,
    OTHER,
    RULES,
    TEXT,
    TIMESTAMP,
    VARIED,
    WHOLE,
    Kind,
    Rule,
    call,
    cast,
    common,
    is_numeric,
    kind,
    typed,
)
from ourodb.sql.translate.operators import element_kind

# Names that DuckDB learns


_MODULES: Final = (aggregates, calls, operators, textual)
"""Importing these modules registers their rules."""


def install(connection: Any) -> None:
    """Register in DuckDB the functions and macros that translated expressions call."""
    functions = {**numeric.functions(), **texts.functions(), **formats.functions()}
    for name, (function, arguments, value) in functions.items():
        # Aggregates of no values are null, which DuckDB has to be told.
        nulls = "special" if arguments == ["VARCHAR[]"] else "default"
        connection.create_function(name, function, arguments, value, null_handling=nulls)
    scales = " ".join(
        f"WHEN {digits} THEN x::DECIMAL({kinds.DIGITS_MAX}, {digits})::VARIANT"
        for digits in range(1, kinds.DIGITS_MAX + 1)
    )
    read = f"""CASE WHEN instr(x, '.') > 0 AND length(ltrim(x, '-0.')) > {kinds.DIGITS_MAX + 1}
        THEN error('{kinds.TOO_LONG}')
        ELSE CASE numeric_scale(x) WHEN 0 THEN whole_read(x) {scales} END END"""
    for macro in (
        "numeric_scale(x) AS length(x) - coalesce(nullif(instr(x, '.'), 0), length(x))",
        """numeric_shown(x, digits, shown) AS
            left(x, length(x) - digits + shown - (shown = 0 AND digits > 0)::INTEGER)""",
        f"""whole_read(x) AS CASE
            WHEN length(x) < {kinds.DIGITS_MAX} THEN x::DECIMAL({kinds.DIGITS_MAX}, 0)::VARIANT
            ELSE x::BIGNUM::VARIANT END""",
        f"numeric_made(value) AS list_transform([value], lambda x: {read})[1]",
        "interval_made(p) AS to_months(p[1]::INTEGER) + to_days(p[2]::INTEGER) + to_microseconds(p[3])",
        "interval_months(i) AS (date_part('year', i) * 12 + date_part('month', i))::INTEGER",
        "interval_days(i) AS date_part('day', i)::INTEGER",
        "interval_minutes(i) AS date_part('hour', i) * 60 + date_part('minute', i)",
        "interval_time(i) AS interval_minutes(i) * 60000000 + date_part('microsecond', i)",
        "interval_written(i) AS interval_text(interval_months(i), interval_days(i), interval_time(i))",
        "interval_epoch(i) AS interval_seconds(interval_months(i), interval_days(i), interval_time(i))",
        "date_written(x) AS replace(x::VARCHAR, ' (BC)', ' BC')",
        "bytes_written(x) AS '\\x' || lower(hex(x))",
        """written(x) AS CASE typeof(x)
            WHEN 'DOUBLE' THEN float8_text(x::VARCHAR)
            WHEN 'FLOAT' THEN float4_text(x::VARCHAR)
            ELSE replace(x::VARCHAR, ' (BC)', ' BC') END""",
        "array_written(x, y) AS array_to_string(list_transform(x, lambda e: written(e)), y)",
    ):
        connection.execute(f"CREATE MACRO {macro}")


# A statement


_AROUND: Final = (exp.Alias, exp.Ordered, exp.Order, exp.Distinct, exp.Query)
"""Nodes that wrap a value without being one."""


AVERAGE: Final = "average"
"""Marks averages of whole numbers, and what is calculated from them and whole numbers: clients get doubles."""


class Meaning:
    """Generates and caches DuckDB's SQL for one statement, whose tables already have their DuckDB names."""

    def __init__(
        self, tree: exp.Expr, tables: Mapping[str, Mapping[str, CqlType]], markers: Sequence[CqlType]
    ) -> None:
        """
        Args:
            tables: their columns, by their names in the tree, in order.
            markers: their types.
        """
        self._tree = tree
        self.tables = tables
        self.markers = markers
        self._written: dict[Any, str] = {}

    def sql(self, forms: Forms, *, is_exact: bool = False, as_texts: bool = True) -> str:
        """Return the SQL text for DuckDB.

        Args:
            as_texts: return numerics of varying scale as texts, from which they are encoded for clients.
            is_exact: compute all decimals with ``numeric``, because they have too many digits for DuckDB.
        """
        key = is_exact, as_texts, frozenset(forms.items())
        if key not in self._written:
            translation = _Translation(self, forms, is_exact=is_exact)
            if len(self._written) > 20:
                self._written.clear()
            tree = translation.run(self._tree.copy())
            has_varied = _give(tree, as_texts=as_texts)
            _set_parentheses(tree)
            self._written[key] = tree.sql("duckdb", comments=False, copy=False)
            if not has_varied:
                # The engine asks for both texts of each new statement.
                self._written[is_exact, not as_texts, key[2]] = self._written[key]
        return self._written[key]


class _Translation:
    """Translates one tree, and remembers the kinds of each subquery's columns."""

    def __init__(self, meaning: Meaning, forms: Forms, *, is_exact: bool) -> None:
        self._tables = meaning.tables
        self._forms = forms
        self._rules: dict[type[exp.Expr], Rule] = {
            **RULES,
            exp.Column: self._column,
            exp.Placeholder: partial(operators.marker, meaning.markers, forms),
        }
        self._is_exact = is_exact
        self._selected: dict[int, dict[str, Kind]] = {}
        self._averages: dict[int, set[str]] = {}
        self._scope: Scope | None = None

    def run(self, tree: exp.Expr) -> exp.Expr:
        """The tree, translated."""
        for scope in traverse_scope(tree):
            self._scope = scope
            for node in reversed(list(walk_in_scope(scope.expression))):
                if node is scope.expression:
                    continue
                if isinstance(node, exp.Query):
                    columns = self._selected.get(id(node.unnest()), {})
                    typed(node, next(iter(columns.values()), OTHER))
                    continue
                translate, is_average = self._rules.get(type(node)), _is_average(node)
                made = node if translate is None else translate(node)
                if is_average and (is_numeric(kind(made)) or kind(made) == OTHER):
                    made.meta[AVERAGE] = True
                if self._is_exact and is_numeric(kind(made)) and not isinstance(made, _AROUND):
                    made = without_parts(cast(made.copy() if made is node else made, VARIED))
                if made is not node:
                    node.replace(made)
            self._note(scope.expression)
        return tree

    def _note(self, query: exp.Expr) -> None:
        if isinstance(query, exp.SetOperation):
            rows = [leaf.selects for leaf in leaves(query)]
            if len(set(map(len, rows))) == 1:
                self._selected[id(query)] = dict(zip(query.named_selects, _one_kind(rows), strict=True))
        elif isinstance(query, exp.Values):
            names = [name.name for name in query.args["alias"].columns] if query.args.get("alias") else []
            found = _one_kind([row.expressions for row in query.expressions])
            self._selected[id(query)] = dict(zip(names, found, strict=False))
        elif isinstance(query, exp.Unnest):
            found = [element_kind(each) for each in query.expressions]
            self._selected[id(query)] = dict(zip(query.named_selects, found, strict=False))
        elif isinstance(query, exp.Lateral) and isinstance(query.this, exp.Query):
            self._selected[id(query)] = self._selected.get(id(query.this.unnest()), {})
        elif isinstance(query, exp.Select):
            self._selected[id(query)] = {each.alias_or_name: kind(each) for each in query.selects}
            self._averages[id(query)] = {
                each.alias_or_name for each in query.selects if AVERAGE in each.unalias().meta
            }

    def _column(self, column: exp.Column) -> exp.Expr:
        """A value of a table or of a subquery."""
        if isinstance(column.this, exp.Star):
            return column
        scope = self._scope
        while scope is not None and column.table not in scope.sources:
            scope = scope.parent
        source = None if scope is None else scope.sources[column.table]
        if isinstance(source, exp.Table):
            type_ = self._tables.get(source.name, {}).get(column.name)
            if type_ is None:
                return typed(column, OTHER)
            form = self._forms.get((source.name, column.name))
            found = kinds.of_cql(type_, form)
            if isinstance(form, Scales):
                return _varied(column, form)
            return cast(column.copy(), found) if found == TIMESTAMP else typed(column, found)
        if isinstance(source, Scope):
            query = id(source.expression)
            if column.name in self._averages.get(query, ()):
                column.meta[AVERAGE] = True
            return typed(column, self._selected.get(query, {}).get(column.name, OTHER))
        if self._scope is not None and not column.table and isinstance(self._scope.expression, exp.Query):
            for each in self._scope.expression.selects:
                if each.alias_or_name == column.name:
                    return typed(column, kind(each))
        return typed(column, OTHER)


def _varied(column: exp.Column, form: Scales) -> exp.Expr:
    """A column of decimals with several scales."""
    if form.is_text:
        return numeric_of(typed(column.copy(), TEXT), form.scales)
    digits = form.scales[-1]
    value = call("struct_extract", column.copy(), VALUE, of=Kind("numeric", digits))
    return assembled(value, digits, call("struct_extract", column.copy(), SCALE, of=INT), form.scales)


_OPERATORS: Final = (
    *(exp.Add, exp.Sub, exp.Mul, exp.Div, exp.IntDiv, exp.Mod, exp.Neg, exp.DPipe, exp.Not, exp.Is),
    *(*kinds.COMPARISONS, exp.Between, exp.In),
    *(exp.BitwiseAnd, exp.BitwiseOr, exp.BitwiseXor, exp.BitwiseNot),
    *(exp.BitwiseLeftShift, exp.BitwiseRightShift),
)


def _set_parentheses(tree: exp.Expr) -> None:
    """Parenthesize each operand that is an operation, so that generated trees keep their precedence."""
    for node in list(tree.find_all(*_OPERATORS)):
        for operand in list(node.iter_expressions()):
            if isinstance(operand, (*_OPERATORS, exp.And, exp.Or, exp.Like, exp.ILike, exp.Escape)):
                around = exp.Paren()
                operand.replace(around)
                around.set("this", operand)


def _give(tree: exp.Expr, *, as_texts: bool) -> bool:
    """Cast the results to the forms that clients get them from; returns whether ``as_texts`` may matter.

    Args:
        as_texts: numerics needn't be read first, where nothing else looks at them.
    """
    select = tree.unnest()
    if not isinstance(select, exp.Select):
        return False
    has_varied = any(kind(each.unalias()) == VARIED for each in select.selects)
    order = select.args.get("order")
    if select.args.get("distinct") or select.args.get("group"):
        as_texts = False
    if order is not None and any(not column.table for column in order.find_all(exp.Column)):
        as_texts = False
    for each in select.selects:
        value = each.unalias()
        if AVERAGE in value.meta:
            value.replace(cast(text(value.copy()), DOUBLE))
        elif kind(value) == VARIED and as_texts:
            value.replace(text(value.copy()))
    return has_varied


def _is_average(node: exp.Expr) -> bool:
    if isinstance(node, exp.Div) and AVERAGE in node.meta:
        # It stands for one, in ``totals``.
        return True
    if isinstance(node, exp.Avg):
        values = node.this.expressions if isinstance(node.this, exp.Distinct) else [node.this]
        return all(kind(value) in WHOLE for value in values)
    if isinstance(node, exp.Window | exp.Filter):
        return AVERAGE in node.this.meta
    if isinstance(node, exp.Column | exp.Cast):
        return False
    values = [*node.iter_expressions()]
    if isinstance(node, exp.Case):
        values = [branch.args["true"] for branch in node.args["ifs"]] + [node.args.get("default")]
    found = [AVERAGE in value.meta for value in values if value is not None and is_numeric(kind(value))]
    return bool(found) and all(found)


def _one_kind(rows: Sequence[Sequence[exp.Expr]]) -> list[Kind]:
    """Convert the values of each column to their common kind, and return those kinds."""
    found = []
    for column in zip(*rows, strict=True):
        shared = common([kind(value) for value in column])
        for value in column:
            inner = value.unalias()
            if kind(inner) != shared:
                inner.replace(converted(inner.copy(), shared))
                typed(value, shared)
        found.append(shared)
    return found


def leaves(query: exp.Expr) -> Iterator[exp.Query]:
    """The SELECTs whose rows a query puts together."""
    query = query.unnest()
    if isinstance(query, exp.SetOperation):
        yield from leaves(query.left)
        yield from leaves(query.right)
    else:
        yield query
