"""Which rows of a table are in a materialized view of it.

Source: Apache Cassandra 5, ``View.matchesViewFilter``. ``IS NOT NULL`` says nothing here: a row without a value in a
key of the view has no place in it.
"""

from __future__ import annotations

from ourodb.cql.schema.model import Schema, View
from ourodb.cql.schema.names import find_column
from ourodb.cql.schema.views import columns_in, conditions_of
from ourodb.cql.syntax import ast
from ourodb.query.analysis.bound import Context
from ourodb.query.analysis.restrictions.filters import RowFilter, compile_filter
from ourodb.query.analysis.restrictions.relations import restrict


def check_new_view(schema: Schema, view: View) -> None:
    """Raise InvalidRequest if a view's conditions don't fit its table.

    The metadata log can't check this: it has to accept the views of older releases, which may name unknown columns.
    """
    base = schema.keyspaces[view.table.keyspace].tables[view.table.view_of]
    for item in conditions_of(view.where):
        for name in columns_in(item):
            find_column(base, name)
    view_filters(schema, view)


def view_filters(schema: Schema, view: View) -> list[RowFilter]:
    """The tests that rows of the base table must pass.

    Raises:
        InvalidRequest: the conditions don't fit the table.
    """
    keyspace = view.table.keyspace
    base = schema.keyspaces[keyspace].tables[view.table.view_of]
    context = Context(schema, keyspace, ())
    return [
        test
        for item in conditions_of(view.where)
        if not isinstance(item, ast.NotNullRelation)
        for restriction in restrict(item, base, context)
        for test in compile_filter(restriction)
    ]
