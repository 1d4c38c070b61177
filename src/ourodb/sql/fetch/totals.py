"""Has the nodes count and sum a table of which a statement needs nothing else, so that no row comes to the engine.

That holds for a SELECT from one table, without WHERE or GROUP BY, that uses columns only in ``count``, ``sum``,
``avg``, ``min`` and ``max``. Its source then has CQL's aggregates for columns, and one row from each node. The SELECT
is rewritten to combine these rows.

Conditions and groups stay with the engine: a node takes several times as long to test or group a row as to send it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from sqlglot import exp

from ourodb.cql.types import CqlType, native
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.sql.fetch.cells import ORDERED, STRINGS
from ourodb.sql.translate.limit import is_aggregate
from ourodb.sql.translate.needs import CQL, Found, Source
from ourodb.sql.translate.postgresql import AVERAGE

_SMALL: Final = ("tinyint", "smallint", "int")
"""Types whose sums are bigints."""
_INTEGERS: Final = (*_SMALL, "bigint", "counter")
_EXACT: Final = (*_INTEGERS, "varint", "decimal")
"""Types whose sums don't depend on the order of the rows."""
_TAKEN: Final = {
    exp.Count: (*_EXACT, *ORDERED, "float", "double", "boolean", "uuid", "timeuuid"),
    exp.Sum: _EXACT,
    exp.Avg: _EXACT,
    exp.Min: ORDERED,
    exp.Max: ORDERED,
}
_CLAUSES: Final = {"expressions", "from_", "having", "order", "limit", "offset"}
_OTHER_USES: Final = (exp.Query, exp.Window, exp.Filter, exp.WithinGroup, exp.TableColumn)
"""These may look at rows without naming a column."""


def leave_totals_to_nodes(found: Sequence[Found]) -> None:
    """Rewrite each source that is only counted and summed, and its SELECT. One scan serves a table with several."""
    tables = [source.table for source, _ in found]
    for source, table in found:
        calls = _aggregates_over(table) if sum(each is source.table for each in tables) == 1 else []
        selectors: dict[str, CqlType] = {}
        for call in calls:
            call.replace(_combined(call, source, selectors))
        if calls:
            source.table = replace(source.table, columns=source.table.columns | selectors)
            source.columns, source.is_totals = list(selectors), True


def _aggregates_over(table: exp.Table) -> list[exp.Func]:
    """Return the aggregates of the table's SELECT if the nodes can compute them, and it needs nothing else."""
    select = table.parent.parent if isinstance(table.parent, exp.From) else None
    if not isinstance(select, exp.Select) or _given(select) - _CLAUSES:
        return []
    if _given(table) != {"this", "db", "alias"} or table.args["alias"].columns:
        return []
    nodes = [node for node in select.walk() if node is not select]
    calls = [node for node in nodes if isinstance(node, exp.Func) and is_aggregate(node)]
    arguments = {id(call.this) for call in calls}
    for node in nodes:
        # A column without a table is a name of the result, in ORDER BY.
        is_of_rows = isinstance(node, exp.Star) or (isinstance(node, exp.Column) and node.table)
        if isinstance(node, _OTHER_USES) or (is_of_rows and id(node) not in arguments):
            return []
    return calls if all(_is_taken(call, table.alias) for call in calls) else []


def _given(node: exp.Expression) -> set[str]:
    return {name for name, value in node.args.items() if value}


def _is_taken(call: exp.Func, alias: str) -> bool:
    argument = call.this
    if type(call) not in _TAKEN or call.expressions:
        return False
    if isinstance(argument, exp.Star):
        return isinstance(call, exp.Count)
    is_own = isinstance(argument, exp.Column) and argument.table == alias and CQL in argument.meta
    return is_own and argument.meta[CQL].cql_name in _TAKEN[type(call)]


def _combined(call: exp.Func, source: Source, selectors: dict[str, CqlType]) -> exp.Expression:
    """Return the aggregate's value, given the nodes' results. Adds what they have to compute to ``selectors``."""
    is_star = isinstance(call.this, exp.Star)
    argument = "*" if is_star else quote_identifier(call.this.name)
    type_: CqlType = native.BLOB if is_star else call.this.meta[CQL]

    def of_nodes(function: str, result: CqlType) -> exp.Column:
        is_plain = function == "max" or type_.cql_name in STRINGS
        selector = f"{function}({argument})" if is_plain else f'"sql {function}"({argument})'
        selectors[selector] = result
        return exp.column(selector, source.alias, quoted=True)

    if isinstance(call, exp.Min | exp.Max):
        return type(call)(this=of_nodes(call.key, type_))
    if isinstance(call, exp.Count):
        count = exp.Sum(this=of_nodes("count", native.BIGINT))
        return exp.Coalesce(this=exp.cast(count, "BIGINT"), expressions=[exp.Literal.number(0)])
    total = exp.Sum(this=of_nodes("sum", type_ if type_ == native.DECIMAL else native.VARINT))
    if isinstance(call, exp.Sum):
        return exp.cast(total, "BIGINT") if type_.cql_name in _SMALL else total
    average = exp.Div(this=total, expression=exp.Sum(this=of_nodes("count", native.BIGINT)))
    if type_.cql_name in _INTEGERS:
        average.meta[AVERAGE] = True
    return average
