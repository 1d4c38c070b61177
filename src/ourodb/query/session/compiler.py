"""Compiles statements into plans, against the schema that the node has now.

A plan's class says how it runs (``processor``). A refusal that another schema might not cause is a ``SchemaMismatch``.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ourodb.base import limits
from ourodb.base.observe.metrics import Tallies
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.model import Schema, Table
from ourodb.cql.schema.names import check_open
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.parser import parse
from ourodb.errors import AlreadyExists, InvalidRequest, NotSupported
from ourodb.query.analysis.bound import Context
from ourodb.query.analysis.modifications import analyse_modification
from ourodb.query.analysis.references import TransactionContext
from ourodb.query.plan.batch import BatchPlan
from ourodb.query.plan.modification import ModificationPlan
from ourodb.query.plan.transaction import TransactionPlan
from ourodb.query.session.access.roles import ROLE_STATEMENTS
from ourodb.query.session.plans import (
    DDL_STATEMENTS,
    DdlPlan,
    DescribePlan,
    Plan,
    RolePlan,
    SchemaMismatch,
    UsePlan,
)
from ourodb.query.session.reads import Reads
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.rows import Rows


def is_long(text: str) -> bool:
    """Whether the statement is too long to compile on the event loop."""
    return len(text) > limits.LARGE_REQUEST_BYTES


@contextmanager
def against_schema() -> Iterator[None]:
    """Mark the refusals in this block as caused by the schema, which may be outdated.

    Raises:
        SchemaMismatch: instead of ``InvalidRequest`` and ``AlreadyExists``.
    """
    try:
        yield
    except NotSupported:
        raise
    except (InvalidRequest, AlreadyExists) as error:
        raise SchemaMismatch(error) from error


class Compiler:
    """The compiler of one node.

    Attributes:
        view, epoch: what statements are compiled against; the processor moves both on.
        planned: counts the plans that it has made.
    """

    def __init__(self, view: ClusterView, rows: Rows, reads: Reads, tallies: Tallies) -> None:
        self.view = view
        self.epoch = view.epoch
        self.planned = 0
        self._rows = rows
        self._reads = reads
        self._tallies = tallies

    @property
    def schema(self) -> Schema:
        return self.view.schema

    def compile(self, text: str, keyspace: str | None) -> Plan:
        """Compile a statement on the event loop.

        Raises:
            RequestError: it can't be parsed.
            SchemaMismatch: it doesn't fit the schema.
        """
        return self.plan(self.parse(text), text, keyspace)

    def plan_long(self, statement: Any, text: str, keyspace: str | None) -> Plan:
        """Like ``plan``, for a statement of any length. Safe on the worker thread."""
        if isinstance(statement, DDL_STATEMENTS):
            _check_length(text)
        return self.plan(statement, text, keyspace)

    def parse(self, text: str) -> Any:
        """The syntax tree of a statement.

        Raises:
            RequestError: it can't be parsed.
        """
        _check_length(text)
        return parse(text)

    def plan(self, statement: Any, text: str, keyspace: str | None) -> Plan:
        """The plan of a statement that is parsed.

        Raises:
            SchemaMismatch: it doesn't fit the schema.
        """
        self.planned += 1
        with against_schema():
            return self._compile(statement, text, keyspace)

    def _compile(self, statement: Any, text: str, keyspace: str | None) -> Plan:
        if isinstance(statement, ast.Insert | ast.InsertJson | ast.Update | ast.Delete):
            context = Context(self.schema, keyspace, statement.markers)
            modification = analyse_modification(statement, context)
            changing = ModificationPlan(modification, self._keys_of(modification.table), context)
            table, changing.source = changing.table, (text, keyspace)
            changing.tally = self._tallies.of_write(
                table.keyspace, table.name, is_conditional=changing.is_conditional
            )
            return changing
        if isinstance(statement, ast.Select):
            context = Context(self.schema, keyspace, statement.markers)
            reading = self._reads.compile(statement, text, context)
            table = reading.table
            reading.tally = (
                self._tallies.other
                if table.virtual
                else self._tallies.of_read(
                    table.keyspace, table.name, is_scan=reading.checked.restrictions.is_range
                )
            )
            return reading
        if isinstance(statement, ast.Batch):
            context = Context(self.schema, keyspace, statement.markers)
            return BatchPlan(statement, text, context, self._keys_of)
        if isinstance(statement, ast.Transaction):
            of_all = TransactionContext(self.schema, keyspace, statement.markers)
            return TransactionPlan(
                statement,
                text,
                of_all,
                lambda select, context: self._reads.compile(select, text, context),
                self._keys_of,
            )
        if isinstance(statement, ast.Use):
            check_open(statement.keyspace)
            if statement.keyspace not in self.schema.keyspaces:
                raise InvalidRequest(f"Keyspace '{statement.keyspace}' does not exist")
            return UsePlan(statement.keyspace)
        if isinstance(statement, ast.Describe):
            return DescribePlan(statement, keyspace)
        if isinstance(statement, DDL_STATEMENTS):
            return DdlPlan(statement, keyspace, text)
        if isinstance(statement, ROLE_STATEMENTS):
            return RolePlan(statement, keyspace, text)
        raise NotSupported(_statement_name(statement))

    def _keys_of(self, table: Table) -> TableKeys:
        return self._rows.of(table).keys


def _check_length(text: str) -> None:
    """Raises:
    InvalidRequest: the statement is too long to be prepared, or to change the schema.
    """
    if len(text) > limits.STATEMENT_BYTES_MAX:
        raise InvalidRequest(
            f"The statement has {len(text)} characters; the maximum is {limits.STATEMENT_BYTES_MAX}."
            " Bind large values to markers instead of writing them out."
        )


def _statement_name(statement: object) -> str:
    """``CreateIndex`` -> CREATE INDEX, for a message."""
    name = type(statement).__name__
    words = "".join(f" {letter}" if letter.isupper() else letter for letter in name).split()
    return " ".join(words).upper()
