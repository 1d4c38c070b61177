"""Turns the name of a table, or a query, into the statements that read its rows, and describes their columns."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from ourodb.base import limits
from ourodb.client.readers import token_ranges, within
from ourodb.connectors import own_postgres
from ourodb.connectors.cluster import Refused, listed
from ourodb.connectors.exporting.scan import Nodes
from ourodb.connectors.importing import layouts
from ourodb.connectors.importing.names import unused
from ourodb.connectors.importing.plan import Column, Table
from ourodb.connectors.problems import ExportProblem
from ourodb.cql.schema.names import is_system_keyspace, qualified
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.lexer import tokenize, unquote_name
from ourodb.cql.syntax.parser import parse
from ourodb.cql.types import CqlType, UserType
from ourodb.cql.wire.column_types import type_of
from ourodb.cql.wire.columns import ColumnSpec
from ourodb.errors import RequestError

_NAME: Final = r'\s*("(?:[^"]|"")+"|\w+)\s*'
_TABLE: Final = re.compile(rf"{_NAME}\.{_NAME};?\s*")
_QUERY: Final = re.compile(
    r"(?:[\s(]|(?:--|//)[^\n]*|/\*.*?\*/)*+(?:SELECT|WITH)\b", re.IGNORECASE | re.DOTALL
)


@dataclass(frozen=True)
class Selection:
    """Attributes:
    statements: together they give each row once.
    table: None for a query.
    rows: an estimate; 0 if there is none.
    """

    statements: Sequence[str]
    table: Table | None = None
    rows: int = 0
    keyspace: str = ""
    table_id: str = ""

    def check_table(self, nodes: Nodes) -> None:
        """A table that was made anew under the same name would have given no rows, and no error."""
        if self.table and layouts.table_id(nodes, self.keyspace, self.table.name) != self.table_id:
            raise ExportProblem(f"{qualified(self.keyspace, self.table.name)} was dropped meanwhile")


def select(nodes: Nodes, source: str) -> Selection:
    """Also chooses the moment, if the keyspace has leaders."""
    if named := _TABLE.fullmatch(source):
        return _of_table(
            nodes, *(unquote_name(one) if one[0] == '"' else one.lower() for one in named.groups())
        )
    if not _QUERY.match(source):
        advice = f". {own_postgres.WAY_OUT}" if own_postgres.is_offered(nodes) else ""
        raise ExportProblem(f"{source!r:.80} is neither KEYSPACE.TABLE nor a SELECT{advice}")
    return Selection([_at_one_moment(nodes, source)])


def _of_table(nodes: Nodes, keyspace: str, name: str) -> Selection:
    table_id = layouts.table_id(nodes, keyspace, name)
    table = layouts.layout_of(nodes, keyspace, name)
    if not table.columns or is_system_keyspace(keyspace):
        # The node knows its virtual tables, and says what is missing otherwise.
        return Selection([f"SELECT * FROM {qualified(keyspace, name)}"])
    whole = f"SELECT {listed(table.source_columns)} FROM {qualified(keyspace, name)}"
    is_by_key = layouts.is_sharded_by_key(nodes, keyspace)
    rows = 0 if is_by_key else layouts.estimate_rows(nodes, keyspace, table)
    parts = [whole]
    if rows > limits.EXPORT_ALONE_ROWS_MAX:
        ranges = token_ranges(limits.EXPORT_READERS)
        parts = [f"{whole} WHERE {within(table.partition_key, *one)}" for one in ranges]
    moment = f" AS OF {nodes.choose_moment()}" if layouts.consistency_of(nodes, keyspace) == "global" else ""
    return Selection([part + moment for part in parts], table, rows, keyspace, table_id)


def _at_one_moment(nodes: Nodes, query: str) -> str:
    """Add AS OF where the node takes it: else a long scan would go on in a newer snapshot. SQL has its own moment."""
    with suppress(RequestError, Refused):
        statement = parse(query)
        if isinstance(statement, ast.Select) and statement.as_of is None:
            bare = " ".join(word for word in tokenize(query)[0] if word != ";")
            if parse(bare) == statement:
                nodes.prepare(f"{bare} AS OF ?")
                return f"{bare} AS OF {nodes.choose_moment()}"
    return query


def table_of_query(specs: Sequence[ColumnSpec]) -> Table:
    """A table without a key that holds a query's values. A repeated name gets a number."""
    columns: dict[str, Column] = {}
    given = {spec.name for spec in specs}
    for spec in specs:
        name = unused(spec.name, given | columns.keys()) if spec.name in columns else spec.name
        type_ = type_of(spec.type_option).frozen()
        columns[name] = Column(name, "bigint" if type_.is_counter else type_.cql_name, name)
    return Table("query", "query", (), (), tuple(columns.values()))


def user_types(nodes: Nodes, types: Sequence[CqlType]) -> tuple[str, ...]:
    """The statements that create the user types among these, each after those that it uses."""
    statements: dict[str, str] = {}
    for type_ in dict.fromkeys(_user_types_in(types)):
        # A result doesn't tell which fields are frozen.
        declared = dict(layouts.fields_of(nodes, type_.keyspace).get(type_.name, ()))
        parts = zip(type_.field_names, type_.components, strict=True)
        text = layouts.create_type(
            type_.name, [(name, declared.get(name, part.cql_name)) for name, part in parts]
        )
        if statements.setdefault(type_.name, text) != text:
            raise ExportProblem(f"the query has two types called {type_.name}; select the fields of one")
    return tuple(statements.values())


def _user_types_in(types: Sequence[CqlType]) -> Iterator[UserType]:
    for type_ in types:
        yield from _user_types_in(type_.parts)
        if isinstance(type_, UserType):
            yield type_
