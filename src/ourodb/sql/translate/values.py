"""CQL values in an SQL statement: the types of markers, and the constants that drivers inline into the text.

Both take their type from what they are compared with. SQL has no literal that fits every collection, tuple or user
type, so such a constant becomes an extra marker, whose value the statement keeps.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from sqlglot import exp

from ourodb.cql.types import CqlType, ListType, MapType, SetType, TupleType, UserType, parse_type
from ourodb.cql.types.vector import VectorType
from ourodb.errors import InvalidRequest
from ourodb.sql.translate import texts
from ourodb.sql.translate.kinds import BRACES, DIALECT, MARKER, SQL_TYPES, is_number, of_cql
from ourodb.sql.translate.needs import CQL

_FROM_SQL: Final = {
    exp.DataType.Type.TINYINT: "smallint",
    exp.DataType.Type.SMALLINT: "smallint",
    exp.DataType.Type.INT: "int",
    exp.DataType.Type.BIGINT: "bigint",
    exp.DataType.Type.FLOAT: "float",
    exp.DataType.Type.DOUBLE: "double",
    exp.DataType.Type.DECIMAL: "decimal",
    exp.DataType.Type.BOOLEAN: "boolean",
    exp.DataType.Type.DATE: "date",
    exp.DataType.Type.TIME: "time",
    exp.DataType.Type.TIMESTAMP: "timestamp",
    exp.DataType.Type.UUID: "uuid",
}
_CHOICES: Final = (exp.Coalesce, exp.Greatest, exp.Least, exp.Nullif)
_STRICT: Final = {exp.LT: exp.LT, exp.LTE: exp.LT, exp.GT: exp.GT, exp.GTE: exp.GT}
_INCLUSIVE: Final = {exp.LT: exp.LTE, exp.LTE: exp.LTE, exp.GT: exp.GTE, exp.GTE: exp.GTE}
ROW_VALUES_MAX: Final = 16
"""The longest row whose comparison is expanded; DuckDB compares longer ones as they are."""

Constant = tuple[CqlType, bytes]


# Rows of values


def spell_out_rows(tree: exp.Expression) -> None:
    """Expand ``(a, b) > (?, ?)`` into comparisons of single values, which have types and can be pushed down."""
    for node in list(tree.find_all(exp.EQ, exp.NEQ, exp.In, *_STRICT)):
        rows = [node.this, *(node.expressions if isinstance(node, exp.In) else [node.expression])]
        if (
            _is_entry(node)
            or len(rows) < 2
            or not all(_is_row(row, len(node.this.expressions)) for row in rows)
        ):
            continue
        left, *others = [row.expressions for row in rows]
        made: exp.Expression
        if isinstance(node, exp.In):
            # The first conditions follow from the last one.
            within = [
                exp.In(this=_operand(value), expressions=[row[place].copy() for row in others])
                for place, value in enumerate(left)
            ]
            equal = [connected(exp.And, _compared(exp.EQ, left, row)) for row in others]
            made = connected(exp.And, [*within, connected(exp.Or, equal)])
        elif type(node) in _STRICT:
            *inclusive, _ = _compared(_INCLUSIVE[type(node)], left, others[0])
            *strict, _ = _compared(_STRICT[type(node)], left, others[0])
            made = _compared(type(node), left, others[0])[-1]
            for bound, beyond in zip(reversed(inclusive), reversed(strict), strict=True):
                made = connected(exp.And, [bound, connected(exp.Or, [beyond, made])])
        else:
            connector = exp.And if isinstance(node, exp.EQ) else exp.Or
            made = connected(connector, _compared(type(node), left, others[0]))
        node.replace(made)


def _is_row(node: exp.Expression, length: int) -> bool:
    """Whether a row can be expanded; nested rows and subqueries can't, because each would appear twice."""
    return (
        isinstance(node, exp.Tuple)
        and 1 < len(node.expressions) == length <= ROW_VALUES_MAX
        and not any(each.find(exp.Tuple, exp.Query) for each in node.expressions)
    )


def _operand(value: exp.Expression) -> exp.Expression:
    return exp.paren(value) if isinstance(value, exp.Condition) and value.find(exp.Binary) else value.copy()


def _compared(
    operator: Callable[..., exp.Expression], left: Sequence[exp.Expression], right: Sequence[exp.Expression]
) -> list[exp.Expression]:
    return [
        operator(this=_operand(one), expression=_operand(other))
        for one, other in zip(left, right, strict=True)
    ]


def connected(connector: Callable[..., exp.Expression], parts: Sequence[exp.Expression]) -> exp.Expression:
    """Join conditions as a balanced tree, so that a thousand parts are ten levels deep."""
    if len(parts) == 1:
        return parts[0]
    half = len(parts) // 2
    both = connector(this=connected(connector, parts[:half]), expression=connected(connector, parts[half:]))
    return exp.Paren(this=both)


# Markers


def type_markers(tree: exp.Expression, names: Sequence[str]) -> list[tuple[str, CqlType]]:
    """The markers with their types."""
    found = {marker.name: _marker_type(marker) for marker in list(tree.find_all(exp.Placeholder))}
    return [(name, found[f"{MARKER}{number}"]) for number, name in enumerate(names)]


def _marker_type(marker: exp.Placeholder) -> CqlType:
    """Infer a marker's type from the column or operand that it is used with; text by default."""
    parent: exp.Expression | None = marker.parent
    child: exp.Expression = marker
    while isinstance(parent, exp.Paren | exp.Neg):
        parent, child = parent.parent, parent
    if isinstance(parent, exp.Limit | exp.Offset | exp.Fetch):
        return parse_type("int")
    if isinstance(parent, exp.Cast):
        return parse_type(_FROM_SQL.get(parent.to.this, "text"))
    if isinstance(parent, exp.Any) and isinstance(parent.parent, exp.Binary):
        return _list_of(_type_beside(parent, parent.parent), marker)
    if isinstance(parent, exp.In) and parent.args.get("field") is child:
        # CQL's IN with one marker for all values.
        made = _list_of(_type_beside(child, parent), marker)
        values = exp.Any(this=exp.Paren(this=parent.args["field"]))
        left = parent.this
        if isinstance(left, exp.Tuple):
            # In the form that tuples of CQL have (``sql.fetch.arrow``).
            fields = enumerate(left.expressions, 1)
            left = exp.Struct(
                expressions=[
                    exp.PropertyEQ(this=exp.to_identifier(f"f{number}"), expression=each)
                    for number, each in fields
                ]
            )
        parent.replace(exp.EQ(this=left, expression=values))
        return made
    if isinstance(parent, (exp.Binary, exp.In, exp.Between, *_CHOICES)):
        return _type_beside(child, parent)
    return parse_type("text")


def _type_beside(child: exp.Expression, parent: exp.Expression) -> CqlType:
    """Infer a type from the other operands of the parent expression."""
    for other in parent.iter_expressions():
        if other is child:
            continue
        other = other.unnest()
        if isinstance(other, exp.Interval):
            return parse_type("timestamp")
        if (type_ := _of_column(other)) is not None:
            return type_
        if other.type is not None and other.type.this in _FROM_SQL:
            return parse_type(_FROM_SQL[other.type.this])
    return parse_type("text")


def _of_column(node: exp.Expression) -> CqlType | None:
    """The type of a table's column, of one of its values that a function chooses, or of a row of such columns."""
    node = node.unnest()
    if isinstance(node, exp.Min | exp.Max):
        return _of_column(node.this)
    if isinstance(node, _CHOICES):
        # A number may get a wider type there.
        type_ = _of_column(node.this)
        return None if type_ is None or is_number(of_cql(type_, None)) else type_
    if isinstance(node, exp.Tuple):
        parts = [part.frozen() for each in node.expressions if (part := _of_column(each)) is not None]
        return TupleType(parts) if parts and len(parts) == len(node.expressions) else None
    found: CqlType | None = node.meta.get(CQL) if isinstance(node, exp.Column) else None
    return found


def _list_of(type_: CqlType, marker: exp.Placeholder) -> CqlType:
    """The type of a marker for several values, which DuckDB has to be told."""
    name = SQL_TYPES.get(type_.cql_name)
    if name is not None:
        marker.replace(exp.cast(marker.copy(), f"{name}[]", dialect=DIALECT))
    return ListType(type_.frozen(), frozen=True)


def composed_markers(tree: exp.Expression, types: Sequence[CqlType]) -> set[int]:
    """Return the numbers of the markers with composite values, except the lists that ``_list_of`` has cast."""
    numbers = [
        int(marker.name.removeprefix(MARKER))
        for marker in tree.find_all(exp.Placeholder)
        if not isinstance(marker.parent, exp.Cast)
    ]
    return {number for number in numbers if types[number].parts}


# Constants


def take_values_of_drivers(tree: exp.Expression, markers: int) -> list[Constant]:
    """Read as CQL the constants that SQL can't; return those that became markers, numbered from ``markers`` on.

    Raises:
        InvalidRequest: a constant doesn't have the type of the other operand.
    """
    constants: list[Constant] = []
    for together in list(tree.find_all(exp.Predicate, *_CHOICES)):
        values = [each for each in together.iter_expressions() if not isinstance(each, exp.Query)]
        type_ = next(
            (found for each in values if not _is_written(each) and (found := _of_column(each))), None
        )
        if type_ is None or any(isinstance(each, exp.Tuple) and each.find(exp.Column) for each in values):
            continue
        for value in values:
            inner = value.unnest()
            if type_.cql_name in ("timestamp", "date", "time") and inner.is_int:
                text = type_.literal(type_.parse(inner.sql())).strip("'")
                value.replace(exp.cast(exp.Literal.string(text), SQL_TYPES[type_.cql_name], dialect=DIALECT))
                if not isinstance(together, exp.Predicate):
                    together.type = None
            elif type_.parts and _is_written(inner):
                try:
                    made = type_.in_type_order(_value(inner, type_) or b"")
                except InvalidRequest:
                    if isinstance(inner, exp.Array):
                        # One of SQL may have nulls, and other numbers.
                        continue
                    raise
                value.replace(exp.Placeholder(this=f"{MARKER}{markers + len(constants)}"))
                constants.append((type_.frozen(), made))
    if any(each.name == BRACES for each in tree.find_all(exp.Anonymous)):
        raise InvalidRequest(
            "A value in braces has to be compared with a column of its type, and can have only constants in it"
        )
    return constants


def _is_written(node: exp.Expression) -> bool:
    """Whether the node is a composite constant in CQL's syntax; SQL's ``ARRAY[…]`` may be one, too."""
    node = node.unnest()
    return _has_parts(node) and all(
        _is_written(side) or _is_plain(side)
        for each in node.expressions
        for side in ((each.left, each.right) if _is_entry(each) else (each,))
    )


def _is_entry(node: exp.Expression) -> bool:
    """Whether it is ``key: value`` in braces."""
    return isinstance(node, exp.EQ) and isinstance(node.parent, exp.Anonymous) and node.parent.name == BRACES


def _has_parts(node: exp.Expression) -> bool:
    return isinstance(node, exp.Array | exp.Tuple) or (
        isinstance(node, exp.Anonymous) and node.name == BRACES
    )


def _is_plain(node: exp.Expression) -> bool:
    if isinstance(node, exp.Neg):
        node = node.this
    if isinstance(node, exp.Cast):
        # As ``parser`` has written it.
        return bool(node.this.is_string)
    return isinstance(node, exp.Literal | exp.Boolean | exp.Null)


def _value(node: exp.Expression, type_: CqlType) -> bytes | None:
    """The bytes of a constant. Raises InvalidRequest: it isn't of this type."""
    node = node.unnest()
    if isinstance(node, exp.Null):
        return None
    if not type_.parts and not _has_parts(node):
        return _plain_value(node, type_)
    given = node.expressions
    entries = [(each.left, each.right) for each in given if _is_entry(each)]
    made: bytes | None = None
    if isinstance(type_, TupleType) and isinstance(node, exp.Tuple) and len(given) <= len(type_.components):
        made = type_.join([_value(each, part) for each, part in zip(given, type_.components, strict=False)])
    elif isinstance(type_, ListType | SetType | VectorType) and _has_parts(node) and not entries:
        made = type_.join([_element(each, type_.element) for each in given])
    elif isinstance(node, exp.Anonymous) and len(entries) == len(given):
        fields = {name.name: each for name, each in entries}
        if isinstance(type_, MapType):
            made = type_.join(
                [(_element(key, type_.key), _element(each, type_.element)) for key, each in entries]
            )
        elif isinstance(type_, UserType) and fields.keys() <= set(type_.field_names):
            named = zip(type_.field_names, type_.components, strict=True)
            made = type_.join([_value(fields.get(name, exp.Null()), part) for name, part in named])
    if made is None:
        raise InvalidRequest(f"A constant isn't a value of type {type_.cql_name}")
    type_.validate(made)
    return made


def _element(node: exp.Expression, type_: CqlType) -> bytes:
    found = _value(node, type_)
    if found is None:
        raise InvalidRequest("null is not supported inside collections")
    return found


def _plain_value(node: exp.Expression, type_: CqlType) -> bytes:
    sign, node = ("-", node.this) if isinstance(node, exp.Neg) else ("", node)
    node = node.this if isinstance(node, exp.Cast) else node
    text = str(node.this).lower() if isinstance(node, exp.Boolean) else str(node.this)
    if type_.cql_name == "blob":
        return bytes(texts.read_bytes(text))
    if type_.cql_name == "duration":
        months, days, microseconds = [-each if sign else each for each in texts.read_interval(text)]
        return type_.encode((months, days, microseconds * 1_000))
    return type_.parse(sign + text)
