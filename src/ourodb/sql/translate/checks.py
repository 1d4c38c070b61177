"""Refuses queries before DuckDB sees them: those with side effects, and those that PostgreSQL would reject."""

from __future__ import annotations

import re
from typing import Final

from sqlglot import exp

from ourodb.cql.types import ListType
from ourodb.cql.types.civil import parse_date
from ourodb.errors import InvalidRequest
from ourodb.sql.translate.kinds import BRACES, COMPARISONS
from ourodb.sql.translate.needs import CQL

# A statement may call the functions that compute something from their arguments, and do nothing else.

AGGREGATES: Final = """
    ANY_VALUE ARRAY_AGG AVG BITWISE_AND_AGG BITWISE_OR_AGG CORR COUNT COVAR_POP COVAR_SAMP GROUP_CONCAT LOGICAL_AND
    LOGICAL_OR MAX MEDIAN MIN MODE PERCENTILE_CONT PERCENTILE_DISC REGR_AVGX REGR_AVGY REGR_INTERCEPT REGR_R2
    REGR_SLOPE REGR_SXX REGR_SXY REGR_SYY STDDEV STDDEV_POP STDDEV_SAMP SUM VARIANCE VARIANCE_POP
""".split()
WINDOWS: Final = """
    CUME_DIST DENSE_RANK FIRST_VALUE LAG LAST_VALUE LEAD NTH_VALUE NTILE PERCENT_RANK RANK ROW_NUMBER
""".split()
SCALARS: Final = """
    EXPLODE EXPLODING_GENERATE_SERIES GROUPING REGEXP_I_LIKE REGEXP_LIKE REGEXP_REPLACE UNNEST
    ABS ACOS ACOSH AND ANONYMOUS ARRAY ARRAY_SIZE ARRAY_TO_STRING ASCII ASIN ASINH ATAN ATAN2 ATANH CASE CAST CBRT
    CEIL CHR COALESCE COLLATE CONCAT CONCAT_WS COS COSH COT CURRENT_DATE CURRENT_TIMESTAMP DATE DATE_FROM_PARTS
    DATE_TRUNC DECODE DEGREES ENCODE EXISTS EXP EXTRACT FLOOR GREATEST HEX IF INITCAP LEAST LEFT LENGTH LN
    LOCALTIMESTAMP LOG LOWER MD5 MOD NOT NULLIF OR OVERLAY PAD PI POWER RADIANS REPEAT REPLACE REVERSE RIGHT ROUND
    SIGN SIN SINH SPLIT_PART SQRT STARTS_WITH STR_POSITION SUBSTRING TAN TANH TIMESTAMP_TRUNC TRANSLATE TRIM TRUNC
    TRY_CAST UNICODE UNIX_TO_TIME UPPER XOR
""".split()

KNOWN: Final = frozenset(AGGREGATES + WINDOWS + SCALARS)
"""As sqlglot names them."""

NAMED_AGGREGATES: Final = frozenset(("bool_and", "bool_or", "every", "string_agg"))
NAMED: Final = NAMED_AGGREGATES | frozenset(
    """
    age ascii bit_length btrim char_length character_length date_part div gcd lcm ltrim octet_length rtrim strpos
    substr to_char to_hex
    """.split()
)
"""Others, as they are written."""


_REFUSED: Final = (
    exp.Into,
    exp.Lock,
    exp.Command,
    exp.DDL,
    exp.DML,
    exp.Set,
    exp.Pragma,
    exp.Attach,
    exp.Copy,
)

_ARGUMENTS_MIN: Final = {
    **dict.fromkeys(("CEIL", "FLOOR", "DATE", *map(str.upper, NAMED)), 1),
    **dict.fromkeys(("DATE_FROM_PARTS", "REGEXP_REPLACE", "SPLIT_PART"), 3),
}

_Type = exp.DataType.Type
_KINDS: Final = {
    **dict.fromkeys((_Type.SMALLINT, _Type.TINYINT, _Type.INT, _Type.BIGINT), "integer"),
    **dict.fromkeys((_Type.DECIMAL, _Type.FLOAT, _Type.DOUBLE), "numeric"),
    **dict.fromkeys((_Type.TEXT, _Type.VARCHAR, _Type.CHAR), "text"),
    **dict.fromkeys((_Type.DATE, _Type.TIMESTAMP, _Type.TIMESTAMPTZ), "timestamp"),
    _Type.BOOLEAN: "boolean",
    _Type.TIME: "time",
    _Type.UUID: "uuid",
    _Type.INTERVAL: "interval",
    _Type.VARBINARY: "bytea",
}
_TIMES: Final = (_Type.DATE, _Type.TIMESTAMP, _Type.TIMESTAMPTZ, _Type.TIME)

_DAY: Final = r"\s*(\d{4}-\d\d-\d\d)(?!\d)"
_SPELLED: Final = {
    "integer": re.compile(r"\s*[+-]?\d+\s*", re.ASCII),
    "numeric": re.compile(
        r"\s*([+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?|nan|[+-]?inf(inity)?)\s*", re.ASCII | re.IGNORECASE
    ),
    "boolean": re.compile(
        r"\s*(t|tr|tru|true|f|fa|fal|fals|false|y|ye|yes|n|no|on|of|off|1|0)\s*", re.IGNORECASE
    ),
    "uuid": re.compile(r"\s*\{?([\da-f]{4}-?){7}[\da-f]{4}\}?\s*", re.ASCII | re.IGNORECASE),
    "timestamp": re.compile(
        r".*\d.*|\s*(-?infinity|epoch|now|today|tomorrow|yesterday)\s*", re.IGNORECASE | re.DOTALL
    ),
    "time": re.compile(r".*\d.*|\s*(now|allballs)\s*", re.IGNORECASE | re.DOTALL),
}
"""How constants of each kind may be written."""


def check_harmless(tree: exp.Expression) -> None:
    """Raise InvalidRequest if the query could do anything but compute a result."""
    for node in tree.walk():
        if isinstance(node, _REFUSED):
            raise InvalidRequest(f"{node.key.upper()} can't stand in a query")
        if isinstance(node, exp.Table) and not isinstance(
            node.this, exp.Identifier | exp.ExplodingGenerateSeries
        ):
            name = node.this.name if isinstance(node.this, exp.Anonymous) else node.this.key.lower()
            raise InvalidRequest(f"Rows can only come from tables, not from {name}")
        if isinstance(node, exp.Join) and (
            node.kind in ("SEMI", "ANTI") or node.method not in ("", "NATURAL")
        ):
            raise InvalidRequest(f"{node.kind or node.method} JOIN isn't SQL")
        if isinstance(node, exp.ExplodingGenerateSeries) and not isinstance(node.parent, exp.Table):
            raise InvalidRequest("generate_series can only stand in FROM")
        if isinstance(node, exp.TableSample):
            raise InvalidRequest("TABLESAMPLE can't stand in a query")
        if isinstance(node, exp.Anonymous):
            if node.name.lower() not in NAMED and node.name != BRACES:
                raise InvalidRequest(f"Unknown function '{node.name.lower()}'")
        elif isinstance(node, exp.Func) and type(node).sql_names()[0] not in KNOWN:
            raise InvalidRequest(f"Function '{type(node).sql_names()[0].lower()}' can't be called by queries")


def check_arguments(tree: exp.Expression) -> None:
    """Raise InvalidRequest for the calls with too few arguments that sqlglot accepts."""
    for node in tree.find_all(exp.Func):
        name = node.name if isinstance(node, exp.Anonymous) else type(node).sql_names()[0]
        least = 2 if name.startswith("REGR_") else _ARGUMENTS_MIN.get(name.upper(), 0)
        if len(list(node.iter_expressions())) < least:
            raise InvalidRequest(f"Function '{name.lower()}' has too few arguments: it needs {least}")


def check_types(tree: exp.Expression) -> None:
    """Raise InvalidRequest for type mismatches that PostgreSQL rejects and DuckDB would accept."""
    for node in tree.find_all(exp.Where, exp.Having, exp.And, exp.Or, exp.Not):
        for side in (node.this, node.args.get("expression")):
            if side is not None and _kind(side) not in ("", "boolean"):
                raise InvalidRequest(
                    f"argument of {node.key.upper()} must be type boolean, not type {_kind(side)}"
                )
    for node in tree.find_all(exp.Bracket):
        if _kind(node.this):
            raise InvalidRequest(
                f"cannot subscript type {_kind(node.this)} because it does not support subscripting"
            )
        place = node.expressions[0] if node.expressions else None
        if (
            isinstance(node.this.meta.get(CQL), ListType)
            and isinstance(place, exp.Literal)
            and place.name == "0"
        ):
            raise InvalidRequest("The first element of a list is number 1 in SQL")
    for node in tree.find_all(*COMPARISONS, exp.In, exp.Between):
        sides = [each for each in node.iter_expressions() if not isinstance(each, exp.Query | exp.Any)]
        if len({isinstance(side.unnest(), exp.Tuple) for side in sides}) > 1:
            raise InvalidRequest("Several values can't be compared with one")
        kinds = {id(side): _kind(side) for side in sides}
        known = dict.fromkeys(kind for kind in kinds.values() if kind)
        if len(known) > 1 and known.keys() != {"integer", "numeric"}:
            raise InvalidRequest(f"Values of types {' and '.join(known)} can't be compared")
        for kind in known:
            for side in sides:
                if isinstance(value := side.unnest(), exp.Literal) and value.is_string:
                    _check_constant(value.this, kind)


def _kind(node: exp.Expression) -> str:
    """Return a value's type family; empty if it is unknown, or a quoted constant, which can have any type."""
    node = node.unnest()
    if (isinstance(node, exp.Literal) and node.is_string) or isinstance(node, exp.Placeholder):
        return ""
    if isinstance(node, exp.Add | exp.Sub) and node.type is not None and node.type.this in _TIMES:
        # Of two times it is an interval.
        return ""
    return "" if node.type is None else _KINDS.get(node.type.this, "")


def _check_constant(text: str, kind: str) -> None:
    pattern = _SPELLED.get(kind)
    day = re.match(_DAY, text) if kind == "timestamp" else None
    if (pattern is not None and pattern.fullmatch(text) is None) or (
        day is not None and parse_date(day[1]) is None
    ):
        raise InvalidRequest(f'invalid input syntax for type {kind}: "{text}"')
