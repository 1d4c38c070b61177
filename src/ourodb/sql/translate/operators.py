"""Translates values, operators and comparisons to PostgreSQL's meaning."""

from __future__ import annotations

import re
from collections.abc import Sequence
from decimal import Decimal
from typing import Any, Final

from sqlglot import exp

from ourodb.cql.types import CqlType, ListType, MapType, SetType, TupleType, UserType
from ourodb.errors import InvalidRequest
from ourodb.sql.fetch.arrow import Forms, field_names
from ourodb.sql.translate import kinds, texts
from ourodb.sql.translate.conversions import (
    aligned,
    bare,
    calculated,
    constant,
    converted,
    in_nanoseconds,
    interval,
    literal_as,
    refuse_stored,
    refused,
    scaled,
    text,
)
from ourodb.sql.translate.decimals import SCALE_MAX, all_parts, assembled, in_values, numeric_of, parts
from ourodb.sql.translate.kinds import (
    BIGINT,
    BOOLEAN,
    DATE,
    DOUBLE,
    INET,
    INT,
    INTERVAL,
    LITERAL,
    NULL,
    OTHER,
    SMALLINT,
    STORED,
    TEXT,
    TIME,
    TIMESTAMP,
    VARIED,
    WHOLE,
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
from ourodb.sql.translate.needs import CQL

# Values


@rule(exp.Literal)
def _literal(node: exp.Literal) -> exp.Expr:
    if isinstance(node.parent, exp.Interval | exp.DataTypeParam | exp.Limit | exp.Offset | exp.Fetch):
        return node
    if node.is_string:
        return typed(node, LITERAL)
    written = str(node.this)
    if written.isdigit() and int(written) < 2**63:
        # DuckDB takes a constant as the smallest type that has it.
        return typed(node, INT if int(written) < 2**31 else BIGINT)
    return constant(format(Decimal(written), "f"))


def marker(markers: Sequence[CqlType], forms: Forms, node: exp.Placeholder) -> exp.Expr:
    """Translate a marker, given the types of all."""
    number = int(node.name.removeprefix(kinds.MARKER))
    parameter = exp.Parameter(this=exp.Literal.number(number + 1))
    type_, form = markers[number], forms.get(("", str(number)))
    if type_.parts and not isinstance(node.parent, exp.Cast):
        # It comes the way that columns come, so that it has their form. DuckDB wants each parameter to be used.
        row = exp.select("v").from_(exp.table_(f"{kinds.VALUES}{number}", quoted=True))
        row = row.where(exp.Is(this=cast(parameter, INT), expression=exp.Null()))
        return call("coalesce", row.subquery(), of=OTHER)
    if type_.cql_name not in kinds.SQL_TYPES:
        return typed(parameter, OTHER)
    found = kinds.of_cql(type_, form)
    if found == VARIED:
        return numeric_of(cast(parameter, TEXT))
    if found == TIME and form is None:
        return in_nanoseconds(parameter)
    return cast(parameter, INTERVAL if found == STORED else found)


_FAILING: Final = re.compile(
    r"error|numeric_(div|mod|sqrt|ln|log|power|in|fit)|(integer|boolean|interval|bytes|inet)_read"
)
"""Functions that refuse some values."""


def _may_fail(node: exp.Expr) -> bool:
    return any(
        isinstance(each, exp.IntDiv | exp.Mod)
        or (isinstance(each, exp.Anonymous) and _FAILING.match(str(each.this)) is not None)
        for each in node.walk()
    )


@rule(exp.And, exp.Or)
def _connected(node: exp.Connector) -> exp.Expr:
    """Short-circuit AND and OR, so that ``n <> 0 AND 1 / n > 0.5`` never divides by zero."""
    left, right = node.left, node.right
    if _may_fail(right) and left.find(exp.Query) is None:
        decided = exp.Boolean(this=isinstance(node, exp.Or))
        test = exp.Is(this=exp.Paren(this=left.copy()), expression=decided.copy())
        right.replace(exp.Case(ifs=[exp.If(this=test, true=decided)], default=right.copy()))
    return typed(node, BOOLEAN)


@rule(exp.Null)
def _null(node: exp.Null) -> exp.Expr:
    return typed(node, NULL)


@rule(exp.Boolean, exp.Not, exp.Is, exp.Exists, exp.LogicalAnd, exp.LogicalOr, exp.StartsWith)
def _boolean(node: exp.Expr) -> exp.Expr:
    return typed(node, BOOLEAN)


@rule(exp.Paren, exp.Alias, exp.Distinct, exp.Order, exp.IgnoreNulls, exp.RespectNulls)
@rule(exp.BitwiseAndAgg, exp.BitwiseOrAgg)
def _same(node: exp.Expr) -> exp.Expr:
    inner = node.this if node.this is not None else (node.expressions or [None])[0]
    return typed(node, kind(inner))


@rule(exp.Interval)
def _interval(node: exp.Interval) -> exp.Expr:
    unit = node.args.get("unit")
    if not isinstance(node.this, exp.Literal):
        return typed(node, INTERVAL)
    named = unit.sql(kinds.DIALECT).lower() if unit is not None else "second"
    return interval(*texts.read_interval(str(node.this.this), named))


# Arithmetic


def zero_refused(node: exp.Expr) -> exp.Expr:
    """Wrap a divisor so that 0 raises an error."""
    divisor = bare(node)
    if isinstance(divisor, exp.Literal) and Decimal(str(divisor.this)):
        return node
    test = exp.EQ(this=node.copy(), expression=exp.Literal.number(0))
    return refused(test, "division by zero", node.copy())


@rule(exp.Add, exp.Sub, exp.Mul, exp.Div, exp.Mod)
def _arithmetic(node: exp.Binary) -> exp.Expr:
    left, right = _resolved(node)
    found, other = kind(left), kind(right)
    if NULL in (found, other):
        return typed(exp.Null(), other if found == NULL else found)
    if not is_number(found) or not is_number(other):
        return _dated(node, left, right)
    shared = common((found, other), compared=True)
    if is_numeric(shared):
        return _numeric(node, left, right)
    if isinstance(node, exp.Mod) and shared not in WHOLE:
        raise InvalidRequest(
            f"operator does not exist: {found.name} % {other.name}: cast the numbers to numeric"
        )
    left, right = converted(left, shared), converted(right, shared)
    if shared == SMALLINT or {found, other} == {SMALLINT, INT}:
        # DuckDB would take a constant as the other's type.
        left, right = cast(left, shared), cast(right, shared)
    if isinstance(node, exp.Div):
        if shared in WHOLE:
            return typed(exp.Paren(this=exp.IntDiv(this=left, expression=right)), shared)
        right = zero_refused(right)
        return typed(exp.Div(this=left, expression=right, typed=True, safe=True), shared)
    return typed(type(node)(this=left, expression=right), shared)


def _resolved(node: exp.Binary) -> tuple[exp.Expr, exp.Expr]:
    """Return the operands; a quoted literal gets the type that the other operand implies."""
    left, right = node.left.copy(), node.right.copy()
    found, other = kind(left), kind(right)
    if found == LITERAL and other != LITERAL:
        left = literal_as(left, _beside(other, node))
    elif other == LITERAL and found != LITERAL:
        right = literal_as(right, _beside(found, node))
    return left, right


def _beside(other: Kind, node: exp.Expr) -> Kind:
    if other in (DATE, TIMESTAMP, TIME) and isinstance(node, exp.Add):
        return INTERVAL
    if other == INTERVAL and not isinstance(node, exp.Add | exp.Sub):
        return DOUBLE
    return other


def _numeric(node: exp.Binary, left: exp.Expr, right: exp.Expr) -> exp.Expr:
    first, second = parts(left), parts(right)
    digits, others = scale(kind(left)), scale(kind(right))
    if first is None or second is None or isinstance(node, exp.Div | exp.Mod):
        return calculated(node.key, left, right)
    made = exp.Paren(this=type(node)(this=first.value, expression=second.value))
    if isinstance(node, exp.Mul):
        places = first.digits + second.digits
        if places > SCALE_MAX:
            return calculated("mul", left, right)
        shown: exp.Expr = exp.Paren(this=exp.Add(this=first.shown, expression=second.shown))
    else:
        places = max(first.digits, second.digits)
        shown = call("greatest", first.shown, second.shown, of=INT)
    if digits is not None and others is not None:
        return typed(made, Kind("numeric", places))
    return assembled(made, places, shown)


def _dated(node: exp.Binary, left: exp.Expr, right: exp.Expr) -> exp.Expr:
    found, other = kind(left), kind(right)
    refuse_stored(left, right)
    made = type(node)(this=left, expression=right)
    if isinstance(node, exp.Add | exp.Sub):
        if found == DATE and other == DATE:
            return cast(exp.Paren(this=made), INT)
        if found == INTERVAL and other in (DATE, TIMESTAMP, TIME) and isinstance(node, exp.Add):
            return _dated(node, right, left)
        if found == DATE and other in WHOLE:
            return typed(type(node)(this=left, expression=cast(right, INT)), DATE)
        if other == DATE and found in WHOLE and isinstance(node, exp.Add):
            return typed(type(node)(this=cast(left, INT), expression=right), DATE)
        if found == DATE and other == INTERVAL:
            return typed(type(node)(this=cast(left, TIMESTAMP), expression=right), TIMESTAMP)
        if {found, other} == {DATE, TIME} and isinstance(node, exp.Add):
            return typed(made, TIMESTAMP)
        if {found, other} <= {DATE, TIMESTAMP}:
            return typed(
                type(node)(this=converted(left, TIMESTAMP), expression=converted(right, TIMESTAMP)), INTERVAL
            )
        if found == TIME and other == TIME and isinstance(node, exp.Sub):
            times = [
                exp.IntDiv(this=call("epoch_ns", each, of=BIGINT), expression=exp.Literal.number(1000))
                for each in (left, right)
            ]
            return call("to_microseconds", exp.Sub(this=times[0], expression=times[1]), of=INTERVAL)
        if found in (TIMESTAMP, TIME, INTERVAL) and other == INTERVAL:
            return typed(made, found)
    if isinstance(node, exp.Mul | exp.Div):
        if other == INTERVAL and is_number(found) and isinstance(node, exp.Mul):
            left, right, found, other = right, left, other, found
        if found == INTERVAL and is_number(other):
            return scaled(left, right, divides=isinstance(node, exp.Div))
    return typed(made, OTHER)


@rule(exp.Neg)
def _negative(node: exp.Neg) -> exp.Expr:
    inner, found = node.this, kind(node.this)
    if found == VARIED:
        known = parts(inner)
        if known is None:
            return calculated("neg", inner.copy())
        return assembled(exp.Neg(this=known.value), known.digits, known.shown)
    if found == INTERVAL:
        zero = interval(0, 0, 0)
        return typed(exp.Paren(this=exp.Sub(this=zero, expression=inner.copy())), INTERVAL)
    return typed(node, found)


# Comparisons


@rule(*kinds.COMPARISONS)
def _comparison(node: exp.Binary) -> exp.Expr:
    if isinstance(node.right, exp.Any | exp.All):
        values = bare(node.right.this)
        _read_literals(node.left, values)
        if kind(node.left) == TIME and isinstance(values, exp.Cast):
            node.set("this", in_nanoseconds(node.left))
            values.set("to", exp.DataType.build("TIME_NS[]", dialect="duckdb"))
        return typed(node, BOOLEAN)
    align(node, "this", "expression")
    return typed(node, BOOLEAN)


def _read_literals(value: exp.Expr, among: exp.Expr) -> None:
    """Read the literals on each side of IN or ANY by the other side's kind; ``among`` is a subquery or an array."""
    if kind(value) == LITERAL:
        found = kind(among) if isinstance(among, exp.Query) else element_kind(among)
        if found in SPELLED or is_numeric(found):
            value.replace(literal_as(value.copy(), found))
    elif kind(value) in SPELLED:
        listed = bare(among.this) if _casts_elements(among, kind(value)) else among
        if isinstance(listed, exp.Literal):
            items = texts.read_array(listed.name)
            if items is None:
                return
            listed = exp.Array(expressions=[typed(exp.convert(each), LITERAL) for each in items])
        if isinstance(listed, exp.Array) and {kind(each) for each in listed.expressions} == {LITERAL}:
            among.replace(
                exp.Array(expressions=[literal_as(each, kind(value)) for each in listed.expressions])
            )


def _casts_elements(node: exp.Expr, to: Kind) -> bool:
    """Whether it is a cast to an array that reads literals as ``literal_as`` does; ``timestamp[]`` drops zones."""
    element = node.to.expressions[0] if isinstance(node, exp.Cast) and node.to.is_type("array") else None
    return element is not None and kinds.of_sql(element) == to and not element.is_type("timestamp")


def align(node: exp.Expr, *names: str) -> None:
    """Convert these arguments of the node so that they compare as in PostgreSQL."""
    values = [each for name in names for each in _listed(node.args.get(name))]
    refuse_stored(*values)
    for value, new in zip(values, comparable([value.copy() for value in values]), strict=True):
        value.replace(new)


def comparable(values: Sequence[exp.Expr]) -> list[exp.Expr]:
    """Values that are compared with each other; numerics as DuckDB compares them fastest."""
    made, found = aligned(values, compared=True)
    if found == INET and any(each.is_string and each.name.startswith("::ffff:") for each in made):
        # CQL stores such a literal as its IPv4 address, and a bound value as it is.
        return [call("inet_unmapped", each, of=INET) for each in made]
    if found == TIME:
        return [in_nanoseconds(each) for each in values]
    numbers = in_values(values) if found == VARIED else None
    return made if numbers is None else numbers[0]


def _listed(value: Any) -> list[exp.Expr]:
    return value if isinstance(value, list) else [] if value is None else [value]


@rule(exp.Group)
def _group(node: exp.Group) -> exp.Expr:
    refuse_stored(*node.expressions)
    return node


@rule(exp.Between)
def _between(node: exp.Between) -> exp.Expr:
    align(node, "this", "low", "high")
    return typed(node, BOOLEAN)


@rule(exp.In)
def _in(node: exp.In) -> exp.Expr:
    if node.expressions:
        align(node, "this", "expressions")
    elif (query := node.args.get("query")) is not None:
        _read_literals(node.this, query)
    return typed(node, BOOLEAN)


@rule(exp.Coalesce, exp.Greatest, exp.Least)
def _choice(node: exp.Expr) -> exp.Expr:
    values = [node.this.copy(), *[each.copy() for each in node.expressions]]
    made, found = aligned(values)
    known = all_parts(values) if found == VARIED and isinstance(node, exp.Coalesce) else None
    if known is not None:
        numbers, digits = in_values(values) or ([], 0)
        shown = [
            exp.If(this=exp.Not(this=exp.Is(this=each.value, expression=exp.Null())), true=each.shown)
            for each in known[:-1]
        ]
        value = exp.Coalesce(this=numbers[0], expressions=numbers[1:])
        return assembled(
            value, digits, exp.Case(ifs=shown, default=known[-1].shown) if shown else known[-1].shown
        )
    if found == VARIED and not isinstance(node, exp.Coalesce):
        # DuckDB's don't compare VARIANTs.
        name = f"numeric_{type(node).__name__.lower()}"
        return numeric_of(call(name, exp.Array(expressions=[text(each) for each in made]), of=TEXT))
    node.set("this", made[0])
    node.set("expressions", made[1:])
    return typed(node, found)


@rule(exp.Nullif)
def _nullif(node: exp.Nullif) -> exp.Expr:
    value = node.this.copy()
    pair = comparable([value.copy(), node.expression.copy()])
    test = exp.EQ(this=pair[0], expression=pair[1])
    return typed(exp.Case(ifs=[exp.If(this=test, true=exp.Null())], default=value), kind(value))


@rule(exp.Case)
def _case(node: exp.Case) -> exp.Expr:
    branches = node.args["ifs"]
    if node.this is not None:
        value = node.this
        made = comparable([value.copy(), *[branch.this.copy() for branch in branches]])
        value.replace(made[0])
        for branch, new in zip(branches, made[1:], strict=True):
            branch.set("this", new)
    values = [branch.args["true"] for branch in branches] + _listed(node.args.get("default"))
    made, found = aligned([value.copy() for value in values])
    known = all_parts(values) if found == VARIED else None
    if known is not None:
        numbers, digits = in_values(values) or ([], 0)
        return assembled(
            _with_values(node, numbers), digits, _with_values(node, [each.shown for each in known])
        )
    return typed(_with_values(node, made), found)


def _with_values(node: exp.Case, values: Sequence[exp.Expr]) -> exp.Expr:
    """Return the same CASE with other result values."""
    made = node.copy()
    places = [branch.args["true"] for branch in made.args["ifs"]] + _listed(made.args.get("default"))
    for place, value in zip(places, values, strict=True):
        place.replace(value)
    return made


# Elements of collections and fields of user types get a kind, so that literals beside them are read by it.
# DuckDB reads '\xCAFE', 'yes' or a timestamp with a zone in another way than PostgreSQL, and has no addresses.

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
