"""Values of one type as another, as PostgreSQL converts and writes them."""

from __future__ import annotations

import re
from collections.abc import Sequence

from sqlglot import exp

from ourodb.cql.types.civil import parse_timestamp
from ourodb.cql.types.duration import Duration
from ourodb.errors import InvalidRequest
from ourodb.sql.translate import kinds, numeric, texts
from ourodb.sql.translate.decimals import numeric_of, written_as
from ourodb.sql.translate.kinds import (
    BIGINT,
    BOOLEAN,
    BYTES,
    DATE,
    DOUBLE,
    INET,
    INTERVAL,
    LITERAL,
    NULL,
    OTHER,
    REAL,
    STORED,
    TEXT,
    TIME,
    TIMESTAMP,
    UUID,
    VARIED,
    WHOLE,
    Kind,
    call,
    cast,
    common,
    is_number,
    is_numeric,
    kind,
    typed,
)


def text(node: exp.Expr) -> exp.Expr:
    """Convert a value to text as PostgreSQL formats it."""
    found = kind(node)
    if found in (TEXT, LITERAL):
        return node
    node = bare(node)
    if found == VARIED:
        written = written_as(node)
        if written is not None:
            return written
        if isinstance(node, exp.Cast) and kind(node.this) != OTHER:
            return text(node.this)
    if found in (DOUBLE, REAL):
        return call("float8_text" if found == DOUBLE else "float4_text", cast(node, TEXT), of=TEXT)
    if found in (DATE, TIMESTAMP):
        return call("date_written", node, of=TEXT)
    if found == INTERVAL:
        return call("interval_written", node, of=TEXT)
    if found == BYTES:
        return call("bytes_written", node, of=TEXT)
    refuse_stored(node)
    return call("written", node, of=TEXT) if found == OTHER else cast(node, TEXT)


def bare(node: exp.Expr) -> exp.Expr:
    while isinstance(node, exp.Paren):
        node = node.this
    return node


def refuse_stored(*values: exp.Expr) -> None:
    """Raise InvalidRequest if one of these values is a duration with nanoseconds."""
    for value in values:
        if kind(value) == STORED:
            name = value.name or "A duration"
            raise InvalidRequest(f"{name} has nanoseconds, so queries can only give it as it is")


def refused(test: exp.Expr, message: str, value: exp.Expr) -> exp.Expr:
    """Return an expression that raises ``message`` if the test holds, and otherwise gives the value."""
    error = call("error", message, of=NULL)
    return typed(exp.Case(ifs=[exp.If(this=test, true=error)], default=value), kind(value))


def calculated(operation: str, *operands: exp.Expr) -> exp.Expr:
    """Compute an operation exactly, with the functions of ``numeric``."""
    return numeric_of(call(f"numeric_{operation}", *[text(each) for each in operands], of=TEXT))


def converted(node: exp.Expr, to: Kind) -> exp.Expr:
    """Apply PostgreSQL's implicit conversion to this kind, if there is one."""
    found = kind(node)
    if found in (to, NULL) or to == OTHER:
        return node
    if found == LITERAL:
        return literal_as(node, to)
    if to == DOUBLE and found == VARIED:
        return cast(text(node), DOUBLE)
    if (is_number(found) and is_number(to)) or (found == DATE and to == TIMESTAMP):
        return cast(node, to)
    return node


def literal_as(node: exp.Expr, to: Kind) -> exp.Expr:
    """Read a quoted literal as a value of this kind. Raises InvalidRequest if it isn't one."""
    literal = bare(node)
    if not isinstance(literal, exp.Literal):
        return node
    written = str(literal.this)
    if is_numeric(to):
        return constant(numeric.functions()["numeric_in"][0](written))
    if to in WHOLE:
        return cast(exp.Literal.string(str(texts.read_integer(written))), to)
    if to == INTERVAL:
        return interval(*texts.read_interval(written))
    if to == BYTES:
        return typed(exp.Unhex(this=exp.Literal.string(texts.read_bytes(written).hex())), BYTES)
    if to == INET:
        return typed(exp.Literal.string(texts.read_address(written) or written), INET)
    if to == BOOLEAN:
        return typed(exp.Boolean(this=texts.read_boolean(written)), BOOLEAN)
    if to == TIMESTAMP and (moment_us := _in_zone(written.strip())) is not None:
        return call("make_timestamp", moment_us, of=TIMESTAMP)
    if to in (DATE, TIMESTAMP, TIME, UUID, DOUBLE, REAL):
        return cast(literal, to)
    return typed(literal, to) if to == TEXT else node


def _in_zone(written: str) -> int | None:
    """Return the microseconds of a timestamp that names a zone; else None. CQL's are moments, so the zone counts."""
    match = re.fullmatch(
        r"(\d+-\d+-\d+(?:[T ][\d:]+)?)(\.\d+)?\s*([-+][\d:]+|[A-Za-z]\D*|GMT[-+][\d:]+)", written
    )
    if match is None:
        return None
    zone = re.sub(r"^([-+])(\d)\b", r"\g<1>0\2", match[3])
    moment_ms = parse_timestamp(f"{match[1]} {zone}")
    return None if moment_ms is None else moment_ms * 1000 + round(float(match[2] or 0) * 1e6)


def in_nanoseconds(node: exp.Expr) -> exp.Expr:
    """A time, or its text, as the type of DuckDB that has them; it compares with no other."""
    return typed(exp.Cast(this=node, to=exp.DataType.build("TIME_NS", dialect="duckdb")), TIME)


def constant(written: str) -> exp.Expr:
    """A numeric constant."""
    whole, _, fraction = written.removeprefix("-").partition(".")
    if len(whole.lstrip("0")) + len(fraction) > kinds.DIGITS_MAX:
        return numeric_of(typed(exp.Literal.string(written), TEXT))
    return cast(exp.Literal.string(written), Kind("numeric", len(fraction)))


def interval(months: int, days: int, microseconds: int) -> exp.Expr:
    """Build an interval constant."""
    made: exp.Expr = call("to_microseconds", microseconds, of=INTERVAL)
    if days:
        made = exp.Add(this=call("to_days", days, of=INTERVAL), expression=made)
    if months:
        made = exp.Add(this=call("to_months", months, of=INTERVAL), expression=made)
    return typed(exp.Paren(this=made), INTERVAL)


def interval_text(duration: Duration) -> str:
    """Format a duration for PostgreSQL and DuckDB. Raises InvalidRequest if it has nanoseconds."""
    microseconds, rest = divmod(duration.nanoseconds, 1_000)
    if rest:
        raise InvalidRequest("Durations with nanoseconds can't be compared or computed with: leave them out")
    return f"{duration.months} months {duration.days} days {microseconds} microseconds"


def scaled(value: exp.Expr, by: exp.Expr, *, divides: bool) -> exp.Expr:
    """An interval times a number, or divided by it."""
    parts = [call(f"interval_{part}", value.copy(), of=BIGINT) for part in ("months", "days", "time")]
    name = "interval_divided" if divides else "interval_multiplied"
    made = call(name, *parts, cast(converted(by, DOUBLE), DOUBLE), of=OTHER)
    return call("interval_made", made, of=INTERVAL)


def aligned(nodes: Sequence[exp.Expr], *, compared: bool = False) -> tuple[list[exp.Expr], Kind]:
    """Convert values to their common kind, and return them with that kind."""
    found = common(map(kind, nodes), compared=compared)
    return [converted(node, found) for node in nodes], found
