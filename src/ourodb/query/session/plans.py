"""Plans of the statements that have no rows to compute: USE, DDL, DESCRIBE.

They share the shape of ``SelectPlan`` and ``ModificationPlan`` (``variables``, ``partition_key_indexes``,
``warnings``, ``metadata``), so that any statement can be prepared. The values and the metadata id that a client sends
are checked against that shape.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, get_args

from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.model import Schema, Table, UserAggregate, UserFunction
from ourodb.cql.syntax import ast
from ourodb.cql.types import parse_type
from ourodb.cql.wire import columns as wire
from ourodb.cql.wire.columns import RowsMetadata
from ourodb.cql.wire.primitives import Value
from ourodb.errors import InvalidRequest, Outdated, RequestError
from ourodb.query.analysis.bound import ColumnSpec
from ourodb.query.analysis.functions.core import AnyFunction
from ourodb.query.plan.options import ExecuteOptions

MISCOUNTED = "Invalid amount of bind variables"
MISCOUNTED_IN_EXECUTE = "there were {} markers(?) in CQL but {} bound variables"
MISCOUNTED_IN_BATCH = "There were {} markers(?) in CQL but {} bound variables"

DDL_STATEMENTS = get_args(ast.DdlStatement)


class SchemaMismatch(Exception):
    """A statement doesn't fit this node's schema, which may be outdated.

    Attributes:
        error: the client's error if the schema turns out to be current.
    """

    def __init__(self, error: RequestError) -> None:
        self.error = error


class Plan(Protocol):
    """The metadata that every plan gives to PREPARE."""

    @property
    def variables(self) -> Sequence[ColumnSpec]: ...

    @property
    def partition_key_indexes(self) -> Sequence[int]: ...

    @property
    def warnings(self) -> Sequence[str]: ...

    def metadata(self, version: int) -> RowsMetadata | None: ...


class _Unbound:
    """A plan without bind markers, and without result columns that are known in advance."""

    variables: Sequence[ColumnSpec] = ()
    partition_key_indexes: Sequence[int] = ()
    warnings: Sequence[str] = ()

    def metadata(self, version: int) -> RowsMetadata | None:
        return None


@dataclass(eq=False)
class UsePlan(_Unbound):
    """USE keyspace."""

    keyspace: str


@dataclass(eq=False)
class DdlPlan(_Unbound):
    """A statement that changes the schema. It is validated when it runs, because the schema may change until then."""

    statement: ast.DdlStatement
    keyspace: str | None
    text: str


@dataclass(eq=False, repr=False)
class RolePlan(_Unbound):
    """A statement on roles and permissions; it may hold a password."""

    statement: object
    keyspace: str | None
    text: str


@dataclass(eq=False)
class DescribePlan(_Unbound):
    """DESCRIBE."""

    statement: ast.Describe
    keyspace: str | None


class SqlPlan:
    """A SQL statement that CQL lacks. The SQL process plans and runs it.

    Attributes:
        text, keyspace: what the node sends to that process.
    """

    __slots__ = ("_columns", "_metadata", "keyspace", "text", "variables")

    partition_key_indexes: Sequence[int] = ()
    warnings: Sequence[str] = ()

    def __init__(
        self,
        text: str,
        keyspace: str | None,
        variables: Sequence[tuple[str, str]],
        columns: Sequence[tuple[str, bytes]],
    ) -> None:
        """
        Args:
            variables: (name, type in CQL) of each marker.
            columns: (name, [option] of its type) of the result.
        """
        self.text = text
        self.keyspace = keyspace
        self.variables = [ColumnSpec("", "", name, parse_type(type_)) for name, type_ in variables]
        self._columns = columns
        self._metadata: dict[int, RowsMetadata] = {}

    def metadata(self, version: int) -> RowsMetadata:
        """The result metadata for a protocol version."""
        found = self._metadata.get(version)
        if found is None:
            found = self._metadata[version] = metadata_of(self._columns, version)
        return found


def metadata_of(columns: Sequence[tuple[str, bytes]], version: int) -> RowsMetadata:
    """The metadata of a result that belongs to no table."""
    return RowsMetadata([wire.ColumnSpec("", "", name, option) for name, option in columns], version)


def outdated(plan: Plan, version: int, metadata_id: bytes | None) -> bool:
    """Whether a client that sends this result metadata id needs the current metadata.

    Args:
        metadata_id: the id that v5 sends; empty if the client has none, None for an unprepared statement.
    """
    metadata = plan.metadata(version)
    return version >= 5 and metadata_id is not None and metadata is not None and metadata_id != metadata.id


def positional(
    plan: Plan, values: list[Value], names: list[str] | None, miscounted: str = MISCOUNTED
) -> list[Value]:
    """The values in the order of the plan's variables.

    Names match exactly. Of two equal names the first counts, and a name without a variable is ignored.

    Args:
        miscounted: the message for a wrong number of values; it may format both numbers.

    Raises:
        InvalidRequest: there are too few or too many values, or ``names`` lacks a variable's name.
    """
    variables: Sequence[ColumnSpec] = plan.variables
    if names is not None:
        by_name = dict(zip(reversed(names), reversed(values), strict=True))
        values = [by_name[variable.name] for variable in variables if variable.name in by_name]
    if len(values) != len(variables):
        raise InvalidRequest(miscounted.format(len(variables), len(values)))
    return values


def tables_of(plan: Any) -> list[Table]:
    """The tables that the plan was compiled for. DDL and similar plans have none."""
    if hasattr(plan, "tables"):
        return list(plan.tables)
    return [plan.table] if hasattr(plan, "table") else [one.table for one in getattr(plan, "plans", ())]


def is_current(plan: Any, schema: Schema) -> bool:
    """Whether the plan's tables and functions are unchanged since it was compiled."""
    if not all(schema.table(table.keyspace, table.name) is table for table in tables_of(plan)):
        return False
    return all(_is_there(each, schema) for each in getattr(plan, "called", ()))


def check_current(plans: Iterable[Any], options: ExecuteOptions, view: ClusterView) -> None:
    """Check plans after a wait, before the caller uses them or responds.

    Raises:
        Outdated: the schema has changed, and the statements may mean something else now.
    """
    if options.epoch != view.epoch and not all(is_current(plan, view.schema) for plan in plans):
        raise Outdated


def _is_there(called: AnyFunction, schema: Schema) -> bool:
    """Whether a user-defined function or aggregate is unchanged."""
    keyspace = schema.keyspaces.get(called.keyspace)
    if keyspace is None:
        return False
    definition = called.definition
    assert isinstance(definition, (UserFunction, UserAggregate))
    there = keyspace.functions if isinstance(definition, UserFunction) else keyspace.aggregates
    return there.get(definition.signature) is definition
