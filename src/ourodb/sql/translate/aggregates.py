"""Translates aggregates and window functions to PostgreSQL's meaning."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from sqlglot import exp

from ourodb.sql.translate.conversions import aligned, calculated, converted, refuse_stored, scaled, text
from ourodb.sql.translate.decimals import assembled, numeric_of, parts
from ourodb.sql.translate.kinds import (
    BIGINT,
    DOUBLE,
    INT,
    INTERVAL,
    OTHER,
    REAL,
    TEXT,
    VARIED,
    WHOLE,
    WHOLE_NUMERIC,
    Kind,
    call,
    cast,
    is_number,
    is_numeric,
    kind,
    rule,
    typed,
)

_SPREADS: Final[dict[type[exp.Expr], str]] = {
    exp.Stddev: "stddev_samp",
    exp.StddevSamp: "stddev_samp",
    exp.StddevPop: "stddev_pop",
    exp.Variance: "var_samp",
    exp.VariancePop: "var_pop",
}


def _call_of(node: exp.Expr) -> exp.Expr:
    """Return the function call inside a window or filter."""
    while isinstance(node, exp.Window | exp.Filter):
        node = node.this
    return node


def _with_call(node: exp.Expr, made: exp.Expr) -> exp.Expr:
    """Return the same window or filter around another call."""
    if not isinstance(node, exp.Window | exp.Filter):
        return made
    node = node.copy()
    _call_of(node).replace(made)
    return typed(node, kind(made))


def _doubles(argument: exp.Expr) -> exp.Expr:
    """Convert an aggregate's argument to doubles."""
    if isinstance(argument, exp.Distinct):
        return typed(exp.Distinct(expressions=[_doubles(each) for each in argument.expressions]), DOUBLE)
    return converted(argument, DOUBLE)


def _of_all(node: exp.Expr, name: str, argument: exp.Expr) -> exp.Expr:
    """Compute an aggregate with ``numeric``, from all of its input values as a list of texts."""
    values: exp.Expr
    if isinstance(argument, exp.Distinct):
        listed = _with_call(node, call("list", argument.copy(), of=OTHER))
        values = exp.Cast(this=listed, to=exp.DataType.build("VARCHAR[]", dialect="duckdb"))
    else:
        values = _with_call(node, call("list", text(argument), of=OTHER))
    return numeric_of(call(f"numeric_{name}", values, of=TEXT))


def _sum(node: exp.Expr, inner: exp.Expr) -> exp.Expr:
    argument = inner.this.copy()
    found = kind(argument)
    if found == VARIED:
        known = None if isinstance(argument, exp.Distinct) else parts(argument)
        if known is None:
            return _of_all(node, "sum", argument)
        there = exp.Not(this=exp.Is(this=known.value.copy(), expression=exp.Null()))
        shown = exp.Max(this=exp.Case(ifs=[exp.If(this=there, true=known.shown)]))
        return assembled(_with_call(node, exp.Sum(this=known.value)), known.digits, _with_call(node, shown))
    if found == INTERVAL:
        return _sum_of_intervals(node, argument)
    made = _with_call(node, exp.Sum(this=argument))
    if found in WHOLE:
        return cast(made, WHOLE_NUMERIC if found == BIGINT else BIGINT)
    if found == REAL:
        return cast(made, REAL)
    return typed(made, found)


def _sum_of_intervals(node: exp.Expr, argument: exp.Expr) -> exp.Expr:
    parts = [
        cast(_with_call(node, exp.Sum(this=call(f"interval_{part}", argument.copy(), of=BIGINT))), BIGINT)
        for part in ("months", "days", "time")
    ]
    return call("interval_made", exp.Array(expressions=parts), of=INTERVAL)


def _avg(node: exp.Expr, inner: exp.Expr) -> exp.Expr:
    argument = inner.this.copy()
    found = kind(argument)
    if found == VARIED and (isinstance(argument, exp.Distinct) or parts(argument) is None):
        return _of_all(node, "avg", argument)
    if found in WHOLE or is_numeric(found) or found == INTERVAL:
        total = _sum(node, inner)
        count = _with_call(node, typed(exp.Count(this=argument.copy()), BIGINT))
        if found == INTERVAL:
            return scaled(total, count, divides=True)
        return calculated("div", total, count)
    return typed(_with_call(node, exp.Avg(this=_doubles(argument))), DOUBLE)


def _spread(node: exp.Expr, inner: exp.Expr) -> exp.Expr:
    argument, name = inner.this.copy(), _SPREADS[type(inner)]
    if kind(argument) in (DOUBLE, REAL):
        return typed(_with_call(node, call(name, _doubles(argument), of=DOUBLE)), DOUBLE)
    return _of_all(node, name, argument)


def _extreme(node: exp.Expr, inner: exp.Expr) -> exp.Expr:
    known = parts(inner.this) if kind(inner.this) == VARIED else None
    if known is None:
        return typed(node, kind(inner.this))
    name = "arg_min" if isinstance(inner, exp.Min) else "arg_max"
    shown = _with_call(node, call(name, known.shown, known.value.copy(), of=INT))
    return assembled(_with_call(node, type(inner)(this=known.value)), known.digits, shown)


def _kept(node: exp.Expr, inner: exp.Expr) -> exp.Expr:
    return typed(node, kind(inner.this))


def _shifted(node: exp.Expr, inner: exp.Expr) -> exp.Expr:
    """lag and lead, whose default has the type of the values."""
    default = inner.args.get("default")
    if default is None:
        return typed(node, kind(inner.this))
    (value, default), found = aligned([inner.this.copy(), default.copy()])
    inner.set("this", value)
    inner.set("default", default)
    return typed(node, found)


def _counted(found: Kind) -> Callable[[exp.Expr, exp.Expr], exp.Expr]:
    return lambda node, _: typed(node, found)


def _ntile(node: exp.Expr, _: exp.Expr) -> exp.Expr:
    return cast(node.copy(), INT)


_AGGREGATES: Final[dict[type[exp.Expr], Callable[[exp.Expr, exp.Expr], exp.Expr]]] = {
    exp.Sum: _sum,
    exp.Avg: _avg,
    exp.Min: _extreme,
    exp.Max: _extreme,
    **dict.fromkeys(_SPREADS, _spread),
    **dict.fromkeys((exp.FirstValue, exp.LastValue, exp.NthValue, exp.AnyValue), _kept),
    **dict.fromkeys((exp.Lag, exp.Lead), _shifted),
    **dict.fromkeys((exp.Count, exp.RowNumber, exp.Rank, exp.DenseRank), _counted(BIGINT)),
    **dict.fromkeys((exp.PercentRank, exp.CumeDist), _counted(DOUBLE)),
    exp.Ntile: _ntile,
}


@rule(exp.Window, exp.Filter, *_AGGREGATES)
def _aggregate(node: exp.Expr) -> exp.Expr:
    """Translate a call together with its window and filter, at the outermost of them."""
    if isinstance(node.parent, exp.Window | exp.Filter) and node.parent.this is node:
        return node
    inner = _call_of(node)
    translate = _AGGREGATES.get(type(inner))
    return typed(node, kind(inner)) if translate is None else translate(node, inner)


@rule(exp.WithinGroup)
def _within(node: exp.WithinGroup) -> exp.Expr:
    ordered = node.expression.expressions[0]
    if isinstance(node.this, exp.PercentileCont) and is_number(kind(ordered.this)):
        ordered.set("this", converted(ordered.this.copy(), DOUBLE))
        return typed(node, DOUBLE)
    return typed(node, kind(ordered.this))


@rule(exp.Ordered)
def _ordered(node: exp.Ordered) -> exp.Expr:
    refuse_stored(node.this)
    known = parts(node.this) if kind(node.this) == VARIED else None
    if known is not None:
        node.set("this", known.value)
    return typed(node, kind(node.this))


@rule(exp.GroupConcat)
def _joined(node: exp.GroupConcat) -> exp.Expr:
    inner = node.this
    target = inner if isinstance(inner, exp.Order) else node
    target.set("this", text(target.this.copy()))
    return typed(node, TEXT)


@rule(
    exp.Corr,
    exp.CovarPop,
    exp.CovarSamp,
    exp.RegrSlope,
    exp.RegrIntercept,
    exp.RegrR2,
    exp.RegrAvgx,
    exp.RegrAvgy,
    exp.RegrSxx,
    exp.RegrSxy,
    exp.RegrSyy,
)
def _of_pairs(node: exp.Func) -> exp.Expr:
    values = [converted(value.copy(), DOUBLE) for value in (node.this, node.expression)]
    return call(type(node).sql_names()[0].lower(), *values, of=DOUBLE)
