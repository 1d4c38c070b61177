"""Rewrites the uses of a table's name as a value, as in ``count(s)`` or ``s IS NULL``, into uses of its columns.

In PostgreSQL such a value has all columns of the row, and is null where an outer join has found none. DuckDB would make
it of the fetched columns only, and never null. A *witness* tells whether the row is there: a table's partition key, or
a constant column that a subquery gets for this purpose.

Source: PostgreSQL's manual, 8.16.5 "Using Composite Types in Queries" and 9.2 "Comparison Functions and Operators".
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sqlglot import exp
from sqlglot.optimizer.scope import Scope, find_all_in_scope, traverse_scope

from ourodb.sql.fetch.catalog import Catalog
from ourodb.sql.translate.needs import is_stored
from ourodb.sql.translate.postgresql import leaves
from ourodb.sql.translate.values import connected

WITNESS: Final = "ouro witness"


def spell_out_whole_rows(tree: exp.Expression, catalog: Catalog) -> None:
    """Rewrite a tree whose columns are qualified."""
    for scope in traverse_scope(tree):
        for node in list(find_all_in_scope(scope.expression, exp.TableColumn, exp.Column)):
            alias = _alias_in(node, scope)
            source = _source(alias, scope)
            if isinstance(source, Scope):
                _replace(node, alias, _with_witness(source.expression), [WITNESS])
            elif source is not None and is_stored(source):
                table = catalog[source.db][source.name]
                _replace(node, alias, list(table.columns), table.partition_key)
    for test in list(tree.find_all(exp.Is)):
        if isinstance(test.expression, exp.Null) and isinstance(row := test.this.unnest(), exp.Tuple):
            _test_each(test, row.expressions)


def _alias_in(node: exp.Expression, scope: Scope) -> str:
    """The name of the table whose whole row a node may stand for; empty if it is something else."""
    if isinstance(node, exp.TableColumn):
        return str(node.name)
    if node.is_star:
        return "" if isinstance(node.parent, exp.Select) else str(node.table)
    is_result = node.name in scope.expression.named_selects and not node.find_ancestor(exp.AggFunc)
    return "" if node.table or is_result else str(node.name)


def _source(alias: str, scope: Scope | None) -> Scope | exp.Table | None:
    while alias and scope is not None:
        if alias in scope.selected_sources:
            return scope.sources[alias]
        scope = scope.parent
    return None


def _with_witness(query: exp.Expression) -> list[str]:
    """Give a subquery its witness, and return the names of its other columns; none if it is a function."""
    query = query.this.unnest() if isinstance(query, exp.Lateral) else query.unnest()
    if not isinstance(query, exp.Query | exp.Values):
        return []
    names = query.named_selects
    if WITNESS in names:
        return list(names[:-1])
    if isinstance(query, exp.Values):
        query.args["alias"].append("columns", exp.to_identifier(WITNESS, quoted=True))
        for row in query.expressions:
            row.append("expressions", exp.true())
    else:
        for select in leaves(query):
            select.append("expressions", exp.alias_(exp.true(), WITNESS, quoted=True))
    return list(names)


def _replace(node: exp.Expression, alias: str, names: Sequence[str], witnesses: Sequence[str]) -> None:
    """Replace one use of a row that has columns of these names."""

    def column(name: str) -> exp.Column:
        return exp.column(name, alias, quoted=True)

    if not names:
        return
    while isinstance(node.parent, exp.Paren):
        node = node.parent
    use = node.parent
    if isinstance(use, exp.Dot) and use.name in names:
        use.replace(column(use.name))
    elif isinstance(use, exp.Is) and isinstance(use.expression, exp.Null):
        _test_each(use, [column(name) for name in names])
    else:
        fields = [exp.PropertyEQ(this=column(name).this, expression=column(name)) for name in names]
        value = exp.true() if isinstance(use, exp.Count) else exp.Struct(expressions=fields)
        is_missing = connected(exp.And, [column(name).is_(exp.Null()) for name in witnesses])
        node.replace(exp.Case(ifs=[exp.If(this=exp.not_(is_missing), true=value)]))


def _test_each(test: exp.Is, values: Sequence[exp.Expression]) -> None:
    """A row IS NULL if all its values are, and IS NOT NULL if none is."""
    tests = [exp.paren(value).is_(exp.Null()) for value in values]
    if tests:
        is_negated = test.args.get("negate")
        test.replace(exp.not_(connected(exp.Or, tests)) if is_negated else connected(exp.And, tests))
