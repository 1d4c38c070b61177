"""Translates casts, functions of numbers and times, and those known only by name to PostgreSQL's meaning."""

from __future__ import annotations

from typing import Final

from sqlglot import exp

from ourodb.errors import InvalidRequest
from ourodb.sql.translate import kinds
from ourodb.sql.translate.conversions import (
    bare,
    calculated,
    constant,
    converted,
    literal_as,
    refuse_stored,
    text,
)
from ourodb.sql.translate.decimals import assembled, numeric_of, parts
from ourodb.sql.translate.kinds import (
    BIGINT,
    BOOLEAN,
    BYTES,
    DATE,
    DOUBLE,
    INET,
    INT,
    INTERVAL,
    LITERAL,
    NULL,
    OTHER,
    REAL,
    TEXT,
    TIMESTAMP,
    VARIED,
    WHOLE,
    WHOLE_NUMERIC,
    Kind,
    call,
    cast,
    common,
    is_number,
    is_numeric,
    kind,
    rule,
    scale,
    typed,
)
from ourodb.sql.translate.textual import to_char

# Casts


@rule(exp.Cast)
def _cast(node: exp.Cast) -> exp.Expr:
    value, type_ = node.this.copy(), node.to
    found, to = kind(value), kinds.of_sql(type_)
    limits = [int(each.name) for each in type_.expressions if isinstance(each, exp.DataTypeParam)]
    if found == NULL:
        type_ = exp.DataType.build(kinds.duckdb_name(TEXT if to == OTHER else to))
        return typed(exp.Cast(this=value, to=type_), to)
    if found == LITERAL and type_.this is exp.DataType.Type.TIMESTAMPTZ:
        return cast(literal_as(value, TIMESTAMP), TIMESTAMP)
    if found == LITERAL and to not in (OTHER, TEXT, TIMESTAMP, INET) and isinstance(bare(value), exp.Literal):
        value = literal_as(value, to)
        found = kind(value)
    if is_numeric(to):
        return _as_numeric(value, found, limits)
    if to == TEXT:
        if limits:
            return call("left", text(value), limits[0], of=TEXT)
        return value if found == TEXT else typed(exp.Paren(this=text(value)), TEXT)
    if found == to != OTHER:
        return value
    if found == VARIED:
        if to in WHOLE:
            return cast(cast(call("numeric_round", text(value), 0, of=TEXT), WHOLE_NUMERIC), to)
        value = cast(text(value), DOUBLE)
    if to == INET:
        return call("inet_read", text(value), of=INET)
    if found in (TEXT, LITERAL, OTHER):
        if to in WHOLE and found != OTHER:
            return cast(call("integer_read", value, of=BIGINT), to)
        if to == BOOLEAN and found != OTHER:
            return call("boolean_read", value, of=BOOLEAN)
        if to == INTERVAL:
            return call("interval_made", call("interval_read", value, of=OTHER), of=INTERVAL)
        if to == BYTES:
            return call("bytes_read", value, of=BYTES)
    if to == BOOLEAN and is_number(found) and found != INT:
        raise InvalidRequest(f"cannot cast type {found.name} to boolean")
    refuse_stored(value)
    if to == OTHER:
        return typed(exp.Cast(this=value, to=type_), OTHER)
    return cast(value, to)


def _as_numeric(value: exp.Expr, found: Kind, limits: list[int]) -> exp.Expr:
    digits = scale(found) if is_number(found) else None
    if limits:
        precision, places = limits[0], limits[1] if len(limits) > 1 else 0
        if digits is not None and precision <= kinds.DIGITS_MAX and 0 <= places <= precision:
            # By way of a DECIMAL with that precision, which refuses what is larger.
            type_ = exp.DataType.build(f"DECIMAL({precision}, {places})", dialect="duckdb")
            return cast(exp.Cast(this=value, to=type_), Kind("numeric", places))
        written = call("numeric_fit", _digits(value, found), precision, places, of=TEXT)
        if 0 <= places <= precision <= kinds.DIGITS_MAX:
            return cast(written, Kind("numeric", places))
        return numeric_of(written)
    if digits is not None:
        return value if is_numeric(found) else cast(value, WHOLE_NUMERIC)
    return value if found == VARIED else numeric_of(call("numeric_in", _digits(value, found), of=TEXT))


def _digits(value: exp.Expr, found: Kind) -> exp.Expr:
    """PostgreSQL takes 15 digits of a double, and 6 of a real."""
    if found in (DOUBLE, REAL):
        return call("float8_digits" if found == DOUBLE else "float4_digits", cast(value, DOUBLE), of=TEXT)
    return text(value)


# Numbers


@rule(exp.Abs, exp.Ceil, exp.Floor, exp.Sign)
def _whole(node: exp.Func) -> exp.Expr:
    value, name = node.this.copy(), type(node).__name__.lower()
    found = kind(value)
    if isinstance(node, exp.Abs):
        known = parts(value) if found == VARIED else None
        if known is not None:
            return assembled(exp.Abs(this=known.value), known.digits, known.shown)
        return calculated("abs", value) if found == VARIED else typed(node, found)
    if is_numeric(found):
        return cast(call(f"numeric_{name}", text(value), of=TEXT), WHOLE_NUMERIC)
    return cast(type(node)(this=cast(value, DOUBLE)), DOUBLE)


@rule(exp.Round, exp.Trunc)
def _rounded(node: exp.Func) -> exp.Expr:
    value, digits = node.this.copy(), node.args.get("decimals")
    found, name = kind(value), type(node).__name__.lower()
    if found in (DOUBLE, REAL, LITERAL, *WHOLE) and digits is None:
        if name == "trunc":
            return call("trunc", cast(value, DOUBLE), of=DOUBLE)
        # Half to even, as the processor has it.
        return call("round_even", cast(value, DOUBLE), 0, of=DOUBLE)
    if found in (DOUBLE, REAL):
        raise InvalidRequest(
            f"function {name}(double precision, integer) does not exist: cast the number to numeric"
        )
    if digits is None:
        return cast(call(f"numeric_{name}", text(value), 0, of=TEXT), WHOLE_NUMERIC)
    written = call(f"numeric_{name}", text(value), cast(digits.copy(), INT), of=TEXT)
    constant = bare(digits)
    if isinstance(constant, exp.Literal) and int(constant.name) <= kinds.DIGITS_MAX // 2:
        return cast(written, Kind("numeric", int(constant.name)))
    return numeric_of(written)


@rule(exp.Sqrt, exp.Exp, exp.Ln)
def _by_digits(node: exp.Func) -> exp.Expr:
    value = node.this.copy()
    if is_numeric(kind(value)):
        return calculated(node.key, value)
    return typed(type(node)(this=converted(value, DOUBLE)), DOUBLE)


@rule(exp.Log)
def _log(node: exp.Log) -> exp.Expr:
    if node.expression is not None:
        return calculated("log", node.this.copy(), node.expression.copy())
    if is_numeric(kind(node.this)):
        return calculated("log10", node.this.copy())
    return call("log10", converted(node.this.copy(), DOUBLE), of=DOUBLE)


@rule(exp.Pow)
def _power(node: exp.Pow) -> exp.Expr:
    left, right = node.this.copy(), node.expression.copy()
    if is_numeric(common((kind(left), kind(right)), compared=True)):
        return calculated("power", left, right)
    return typed(exp.Pow(this=converted(left, DOUBLE), expression=converted(right, DOUBLE)), DOUBLE)


@rule(
    exp.Sin,
    exp.Cos,
    exp.Tan,
    exp.Asin,
    exp.Acos,
    exp.Atan,
    exp.Atan2,
    exp.Cbrt,
    exp.Degrees,
    exp.Sinh,
    exp.Cosh,
    exp.Tanh,
    exp.Asinh,
    exp.Acosh,
    exp.Atanh,
    exp.Cot,
    exp.Radians,
)
def _by_processor(node: exp.Func) -> exp.Expr:
    for name, value in list(node.args.items()):
        if isinstance(value, exp.Expr):
            node.set(name, converted(value.copy(), DOUBLE))
    return typed(node, DOUBLE)


# Dates and times. A timestamp is an instant, as in CQL.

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


# Others, by their names


_NAMED: Final = {
    "ascii": INT, "bit_length": INT, "char_length": INT, "character_length": INT, "octet_length": INT, "strpos": INT,
    "btrim": TEXT, "ltrim": TEXT, "rtrim": TEXT, "substr": TEXT, "to_hex": TEXT, "string_agg": TEXT,
    "bool_and": BOOLEAN, "bool_or": BOOLEAN, "every": BOOLEAN, "age": INTERVAL,
}  # fmt: skip


@rule(exp.Anonymous)
def _anonymous(node: exp.Anonymous) -> exp.Expr:
    if node.name.lower() in ("gcd", "lcm"):
        return cast(node.copy(), common(map(kind, node.expressions)))
    if node.name.lower() == "to_char":
        return to_char(node)
    found = _NAMED.get(node.name.lower(), OTHER)
    for value in list(node.expressions):
        if kind(value) == LITERAL:
            value.replace(cast(value.copy(), TEXT))
    if node.name.lower() == "octet_length" and kind(node.expressions[0]) != BYTES:
        node.set("this", "strlen")
    return cast(node.copy(), INT) if found == INT else typed(node, found)


@rule(exp.ArraySize)
def _size(node: exp.ArraySize) -> exp.Expr:
    made = cast(call("len", node.this.copy(), of=BIGINT), INT)
    if node.expression is None:
        return made
    # The length of no elements is null, their number isn't.
    return typed(exp.Nullif(this=made, expression=exp.Literal.number(0)), INT)
