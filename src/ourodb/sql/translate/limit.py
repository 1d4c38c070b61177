"""Finds the tables that a statement's LIMIT allows to be read in part.

Some statements derive each result row from one row of a table, independently of its other rows: they don't group, and
don't add rows of nulls for it. A part of the table then gives a part of the result. So the engine reads the first rows,
runs the whole statement, and reads more only if the result has fewer rows than LIMIT allows. With ORDER BY the part
must come first in that order, which holds if partitions are read by the clustering column that ORDER BY begins with.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from sqlglot import exp

from ourodb.sql.translate.checks import AGGREGATES, NAMED_AGGREGATES
from ourodb.sql.translate.kinds import MARKER
from ourodb.sql.translate.needs import Found

SPARE_ROWS: Final = 8
MORE_TIMES: Final = 20
PART_ROWS_MAX: Final = 50_000
"""A table is read whole rather than a larger part of it."""


@dataclass
class Limit:
    """Attributes:
    count, offset: literals, or numbers of markers.
    sources: the numbers of those that may be read in part.
    order: the column of the one source that ORDER BY begins with, and whether it descends; None: there is no ORDER BY.
    """

    count: str | int
    offset: str | int
    sources: list[int]
    order: tuple[str, bool] | None

    def rows(self, values: Sequence[bytes | None]) -> int:
        """Return how many rows the result may have."""
        return _number(self.count, values)

    def parts(self, values: Sequence[bytes | None]) -> list[int]:
        """Return the row counts of the successive partial reads; after the last, the whole table is read."""
        count, offset = self.rows(values), _number(self.offset, values)
        first = 2 * (count + offset) + SPARE_ROWS
        sizes = [] if min(count, offset) < 0 else [first, first * MORE_TIMES]
        return [size for size in sizes if size <= PART_ROWS_MAX]


def _number(given: str | int, values: Sequence[bytes | None]) -> int:
    """Return the value of a literal or marker; negative if it is null."""
    if isinstance(given, str):
        return int(given)
    value = values[given]
    return int.from_bytes(value, "big", signed=True) if value else -1


def find_limit(tree: exp.Expression, found: Sequence[Found]) -> Limit | None:
    """Return the outermost query's LIMIT; None if it has none, or every table is needed whole."""
    if not isinstance(tree, exp.Select) or tree.args.get("from_") is None:
        return None
    limit, skipped = tree.args.get("limit"), tree.args.get("offset")
    options = None if limit is None else limit.args.get("limit_options")
    if limit is None or (
        options is not None and (options.args.get("percent") or options.args.get("with_ties"))
    ):
        return None
    count = _given(limit.args.get("count") if isinstance(limit, exp.Fetch) else limit.expression)
    offset = "0" if skipped is None else _given(skipped.expression)
    joins = tree.args.get("joins") or []
    if (
        count is None
        or offset is None
        or _groups(tree)
        or any(join.side not in ("", "LEFT") for join in joins)
    ):
        return None
    tables = [tree.args["from_"].this, *(join.this for join in joins if not join.side)]
    numbers = {
        source.alias: number
        for number, (source, table) in enumerate(found)
        if any(table is each for each in tables) and not table.args.get("joins")
    }
    order = tree.args.get("order")
    if order is None:
        return Limit(count, offset, list(numbers.values()), None)
    for ordered in order.expressions:
        column = _sorted_by(ordered.this, tree)
        if column is None or column.table not in numbers:
            break
        number = numbers[column.table]
        # One that has one value in the result sorts nothing.
        if not any(each.column == column.name and each.op == "=" for each in found[number][0].filters):
            return Limit(count, offset, [number], (column.name, bool(ordered.args.get("desc"))))
    return None


def _given(node: exp.Expression | None) -> str | int | None:
    if isinstance(node, exp.Placeholder):
        return int(node.name.removeprefix(MARKER))
    return str(node.this) if isinstance(node, exp.Literal) and str(node.this).isdecimal() else None


def _groups(select: exp.Select) -> bool:
    """Whether a row of its result may depend on several rows of what it joins."""
    distinct = select.args.get("distinct")
    if any(select.args.get(name) for name in ("group", "having", "qualify")):
        return True
    if distinct is not None and distinct.args.get("on"):
        return True
    for node in select.find_all(exp.Func, exp.Window, exp.WithinGroup):
        if isinstance(node, exp.Func) and not is_aggregate(node):
            continue
        inner = node.find_ancestor(exp.Select)
        if inner is select:
            return True
        # An aggregate of outer columns alone belongs to the outer query, wherever it stands.
        from_, joins = inner.args.get("from_"), inner.args.get("joins") or []
        own = {each.this.alias_or_name for each in (from_, *joins) if each is not None}
        whole = node.parent if isinstance(node.parent, exp.Filter) else node
        tables = {column.table for column in whole.find_all(exp.Column)}
        if tables and not tables & own:
            return True
    return False


def is_aggregate(call: exp.Func) -> bool:
    """Whether a function takes its values from several rows."""
    if isinstance(call, exp.Anonymous):
        return call.name.lower() in NAMED_AGGREGATES
    return isinstance(call, exp.AggFunc) or type(call).sql_names()[0] in AGGREGATES


def _sorted_by(term: exp.Expression, select: exp.Select) -> exp.Column | None:
    """Resolve an ORDER BY term to a table's column, also through a result's alias."""
    if isinstance(term, exp.Column) and not term.table:
        named = [each.unalias() for each in select.selects if each.alias_or_name == term.name]
        if len(named) != 1:
            return None
        term = named[0]
    return term if isinstance(term, exp.Column) else None
