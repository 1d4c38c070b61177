"""Translates date and time functions to PostgreSQL's meaning. A timestamp is an instant, as in CQL."""

from __future__ import annotations

from typing import Final

from sqlglot import exp

from ourodb.errors import InvalidRequest
from ourodb.sql.translate.conversions import bare, constant, converted, refuse_stored
from ourodb.sql.translate.kinds import (
    BIGINT,
    DATE,
    DOUBLE,
    INTERVAL,
    OTHER,
    TIMESTAMP,
    WHOLE_NUMERIC,
    call,
    cast,
    kind,
    typed,
)
from ourodb.sql.translate.rules import rule

_PARTS: Final = {
    **dict.fromkeys(
        "year month day hour minute quarter week dow isodow doy isoyear decade century millennium".split(), 0
    ),
    **dict.fromkeys("microsecond microseconds years months days hours minutes".split(), 0),
    **dict.fromkeys("millisecond milliseconds".split(), 3),
    **dict.fromkeys("second seconds epoch".split(), 6),
}
"""How many digits after the point each part has."""


@rule(exp.Extract)
def _extract(node: exp.Extract) -> exp.Expr:
    part, value = node.this.name.lower(), node.expression.copy()
    found = kind(value)
    refuse_stored(value)
    if part not in _PARTS:
        raise InvalidRequest(f'unit "{part}" not recognized')
    digits = _PARTS[part]
    if part == "epoch" and found == INTERVAL:
        made = call("interval_epoch", value, of=BIGINT)
    elif digits:
        if found == DATE:
            value = cast(value, TIMESTAMP)
        name = "epoch_us" if part == "epoch" else "microsecond"
        made = call(name, value, of=BIGINT)
    else:
        made = typed(exp.Extract(this=exp.var(part), expression=value), WHOLE_NUMERIC)
    is_double = node.args.get("date_part")
    if not digits:
        return cast(made, DOUBLE) if is_double else made
    if is_double:
        made = exp.Div(this=cast(made, DOUBLE), expression=exp.convert(10**digits), typed=True, safe=True)
        return typed(exp.Paren(this=made), DOUBLE)
    unit = constant(f"0.{1:0{digits}}")
    return typed(exp.Paren(this=exp.Mul(this=cast(made, WHOLE_NUMERIC), expression=unit)), kind(unit))


@rule(exp.TimestampTrunc, exp.DateTrunc)
def _truncated(node: exp.Expr) -> exp.Expr:
    value = node.this.copy()
    found = kind(value)
    if found == DATE:
        value = cast(value, TIMESTAMP)
    unit = node.args["unit"].name.lower()
    return call("date_trunc", unit, value, of=INTERVAL if found == INTERVAL else TIMESTAMP)


_MOMENT: Final = "moment"
"""Marks timestamps that are moments, though no column is in them."""


@rule(exp.CurrentTimestamp, exp.Localtimestamp)
def _now(_: exp.Expr) -> exp.Expr:
    made = call("timezone", "UTC", call("now", of=OTHER), of=TIMESTAMP)
    made.meta[_MOMENT] = True
    return made


@rule(exp.CurrentDate)
def _today(node: exp.Expr) -> exp.Expr:
    return cast(_now(node), DATE)


@rule(exp.DateFromParts)
def _date_of_parts(node: exp.DateFromParts) -> exp.Expr:
    return call("make_date", *[node.args[part].copy() for part in ("year", "month", "day")], of=DATE)


@rule(exp.UnixToTime)
def _of_seconds(node: exp.UnixToTime) -> exp.Expr:
    seconds = converted(node.this.copy(), DOUBLE)
    return call("timezone", "UTC", call("to_timestamp", cast(seconds, DOUBLE), of=OTHER), of=TIMESTAMP)


@rule(exp.AtTimeZone)
def _at_time_zone(node: exp.AtTimeZone) -> exp.Expr:
    """Convert an instant to a zone's local time, or a ``timestamp '…'`` literal in that zone to an instant."""
    value, zone = bare(node.this), node.args["zone"].copy()
    is_local = isinstance(value, exp.Anonymous) and value.name.lower() == "timezone"
    is_moment = _MOMENT in value.meta or (value.find(exp.Column) is not None and not is_local)
    value = converted(value.copy(), TIMESTAMP)
    if is_moment:
        value = call("timezone", "UTC", value, of=OTHER)
        return call("timezone", zone, value, of=TIMESTAMP)
    made = call("timezone", "UTC", call("timezone", zone, value, of=OTHER), of=TIMESTAMP)
    made.meta[_MOMENT] = True
    return made
