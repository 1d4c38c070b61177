"""The types that expressions have in PostgreSQL, as far as their meaning depends on them.

A ``numeric`` has a scale here if all its values have that one; then it is a DECIMAL of DuckDB, whose rules for sums and
products are PostgreSQL's. Else it is a VARIANT: these compare by value, whatever their scales are, and keep them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from sqlglot import exp

from ourodb.cql.types import CqlType
from ourodb.errors import InvalidRequest

DIALECT: Final = "postgres"
MARKER: Final = "ouro_marker_"
BRACES: Final = "ouro_braces"
"""Stands for a set, a map or a value of a user type as if it were a function of all that is in the braces."""
VALUES: Final = "ouro source of value "
"""Prefix of the one-row relation that holds a composite marker's value; the marker's number follows."""

SQL_TYPES: Final = {
    "tinyint": "SMALLINT",
    "smallint": "SMALLINT",
    "int": "INT",
    "bigint": "BIGINT",
    "counter": "BIGINT",
    "varint": "DECIMAL(38, 0)",
    "decimal": "DECIMAL(38, 18)",
    "float": "REAL",
    "double": "DOUBLE PRECISION",
    "boolean": "BOOLEAN",
    "text": "TEXT",
    "ascii": "TEXT",
    "inet": "TEXT",
    "uuid": "UUID",
    "timeuuid": "UUID",
    "date": "DATE",
    "time": "TIME",
    "timestamp": "TIMESTAMP",
    "blob": "BYTEA",
    "duration": "INTERVAL",
}
"""What a type is called in the dialect; others have no name there."""

COMPARISONS: Final = (exp.EQ, exp.NEQ, exp.LT, exp.LTE, exp.GT, exp.GTE, exp.NullSafeEQ, exp.NullSafeNEQ)

_META: Final = "kind"


class Kind(NamedTuple):
    """A PostgreSQL type. For a numeric, ``scale`` is that of all values; None if it varies."""

    name: str
    scale: int | None = None


SMALLINT: Final = Kind("smallint")
INT: Final = Kind("int")
BIGINT: Final = Kind("bigint")
VARIED: Final = Kind("numeric")
WHOLE_NUMERIC: Final = Kind("numeric", 0)
REAL: Final = Kind("real")
DOUBLE: Final = Kind("double")
TEXT: Final = Kind("text")
BOOLEAN: Final = Kind("boolean")
DATE: Final = Kind("date")
TIME: Final = Kind("time")
TIMESTAMP: Final = Kind("timestamp")
INTERVAL: Final = Kind("interval")
UUID: Final = Kind("uuid")
BYTES: Final = Kind("bytea")
INET: Final = Kind("inet")
"""An address. DuckDB has it as a text, in the one spelling of ``texts.read_address``."""
STORED: Final = Kind("duration")
"""A duration with nanoseconds, kept in its CQL encoding: a query can only return it."""
LITERAL: Final = Kind("literal")
"""A quoted constant, which takes the type of the other operand."""
NULL: Final = Kind("null")
OTHER: Final = Kind("other")

WHOLE: Final = (SMALLINT, INT, BIGINT)
_NUMBERS: Final = ("smallint", "int", "bigint", "numeric", "real", "double")

DIGITS_MAX: Final = 38
TOO_LONG: Final = f"Numbers of more than {DIGITS_MAX} digits can not be compared or sorted: round them"
_DUCKDB: Final = {
    "double": "DOUBLE",
    "real": "FLOAT",
    "text": "VARCHAR",
    "inet": "VARCHAR",
    "bytea": "BLOB",
    "int": "INTEGER",
}

_T: Final = exp.DataType.Type
_OF_SQL: Final = {
    _T.TINYINT: SMALLINT,
    _T.SMALLINT: SMALLINT,
    _T.INT: INT,
    _T.BIGINT: BIGINT,
    _T.DECIMAL: VARIED,
    _T.FLOAT: REAL,
    _T.DOUBLE: DOUBLE,
    _T.TEXT: TEXT,
    _T.VARCHAR: TEXT,
    _T.CHAR: TEXT,
    _T.BOOLEAN: BOOLEAN,
    _T.DATE: DATE,
    _T.TIME: TIME,
    _T.TIMESTAMP: TIMESTAMP,
    _T.TIMESTAMPTZ: TIMESTAMP,
    _T.INTERVAL: INTERVAL,
    _T.UUID: UUID,
    _T.INET: INET,
    _T.VARBINARY: BYTES,
}
_OF_CQL: Final = {
    cql: _OF_SQL[exp.DataType.build(sql, dialect=DIALECT).this] for cql, sql in SQL_TYPES.items()
} | {"inet": INET}


def of_cql(type_: CqlType, form: Any) -> Kind:
    """Return the kind of a CQL column with this form."""
    if type_.cql_name in ("decimal", "varint"):
        return Kind("numeric", form if isinstance(form, int) else None)
    if type_.cql_name == "duration":
        return STORED if form is None else INTERVAL
    return _OF_CQL.get(type_.cql_name, OTHER)


def of_sql(type_: exp.DataType) -> Kind:
    """Return the kind that a CAST to this type produces."""
    return _OF_SQL.get(type_.this, OTHER)


def kind(node: Any) -> Kind:
    """Return the kind of a translated expression."""
    found = node.meta.get(_META, OTHER) if isinstance(node, exp.Expr) else OTHER
    return found if isinstance(found, Kind) else OTHER


def typed(node: exp.Expr, found: Kind) -> exp.Expr:
    """The expression, with its kind noted."""
    node.meta[_META] = found
    return node


def is_number(found: Kind) -> bool:
    return found.name in _NUMBERS


def is_numeric(found: Kind) -> bool:
    return found.name == "numeric"


def scale(found: Kind) -> int | None:
    """Return the scale of a numeric or an integer."""
    return 0 if found in WHOLE else found.scale


def duckdb_name(found: Kind) -> str:
    """The type that DuckDB has for it."""
    if is_numeric(found):
        return "VARIANT" if found.scale is None else f"DECIMAL({DIGITS_MAX}, {found.scale})"
    return _DUCKDB.get(found.name, found.name.upper())


def common(kinds: Iterable[Kind], *, compared: bool = False) -> Kind:
    """Return the kind to which values of these kinds are converted together, as in CASE or UNION.

    Args:
        compared: for an operator, which treats a real and any other number as doubles.
    """
    known = [found for found in kinds if found not in (NULL, LITERAL)]
    if not known:
        return TEXT
    if all(map(is_number, known)):
        best = max(known, key=lambda found: _NUMBERS.index(found.name))
        if best == REAL and compared and any(found != REAL for found in known):
            return DOUBLE
        if not is_numeric(best):
            return best
        scales = {scale(found) for found in known}
        return Kind("numeric", scales.pop()) if len(scales) == 1 else VARIED
    if all(found == known[0] for found in known):
        return known[0]
    if all(found in (DATE, TIMESTAMP) for found in known):
        return TIMESTAMP
    if all(found in (INET, TEXT) for found in known):
        return TEXT
    if any(found == VARIED for found in known) and all(is_number(found) or found == OTHER for found in known):
        raise InvalidRequest(
            "A decimal stands beside a value of a type that isn't known there: cast that one"
        )
    return OTHER


def call(name: str, *arguments: exp.Expr | str | int, of: Kind) -> exp.Expr:
    """A call of one of DuckDB's functions, or ours."""
    return typed(exp.Anonymous(this=name, expressions=[exp.convert(each) for each in arguments]), of)


def cast(node: exp.Expr, to: Kind) -> exp.Expr:
    """DuckDB's own conversion."""
    type_ = exp.DataType.build(duckdb_name(to), dialect="duckdb")
    return typed(exp.Cast(this=node, to=type_), to)


# The registry of translation rules: one for each class of expression

Rule = Callable[[Any], exp.Expr]
RULES: Final[dict[type[exp.Expr], Rule]] = {}


def rule(*classes: type[exp.Expr]) -> Callable[[Rule], Rule]:
    """Register a function that translates expressions of these classes; their operands are translated first."""

    def noted(function: Rule) -> Rule:
        for each in classes:
            RULES[each] = function
        return function

    return noted
