"""Checks the permissions of a client that has logged in.

A node that requires no login has no users: ``Session.user`` is None, and every client may do everything.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from ourodb.cql.auth import resources
from ourodb.cql.auth.model import Access
from ourodb.cql.auth.needs import needs_of
from ourodb.cql.auth.resources import EXECUTE, MODIFY, SELECT
from ourodb.cql.schema.model import Schema, Table, UserAggregate, UserFunction
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.cql.syntax import ast
from ourodb.errors import Unauthorized
from ourodb.query.analysis.functions.core import AnyFunction
from ourodb.query.plan.batch import BatchPlan
from ourodb.query.plan.modification import ModificationPlan
from ourodb.query.plan.select import SelectPlan
from ourodb.query.plan.transaction import TransactionPlan
from ourodb.query.session.plans import DdlPlan

READ_BY_ALL: Final = ("system_schema", "system_traces", "system_virtual_schema")
"""Keyspaces that every user may read, because drivers and tools need them."""
ALSO_READ: Final = ("local", "peers", "peers_v2", "size_estimates", "table_estimates")
"""Tables of the keyspace ``system`` that every user may read."""


class User:
    """One client with its role. Caches the tables that it may read and write, until roles or permissions change."""

    __slots__ = ("_access", "_read", "_written", "name")

    def __init__(self, name: str, access: Access) -> None:
        self.name = name
        self._access = access
        self._read: set[int] = set()
        self._written: set[int] = set()

    def follow(self, access: Access) -> None:
        """Adopt changed roles and permissions."""
        self._access = access
        self._read.clear()
        self._written.clear()

    @property
    def is_superuser(self) -> bool:
        return self._access.is_superuser(self.name)

    def may(self, permission: str, resource: str) -> bool:
        """Whether the user has this permission on the resource."""
        return self._access.may(self.name, permission, resource)

    def check(self, permission: str, resource: str) -> None:
        """Raises:
        Unauthorized: the user lacks this permission on the resource.
        """
        if not self.may(permission, resource):
            raise Unauthorized(
                f"User {self.name} has no {permission} permission on {resources.shown(resource)} or any of its parents"
            )

    def check_plan(self, plan: Any, schema: Schema) -> None:
        """Check that the user may run a statement.

        Args:
            schema: the current schema, which maps indexes and views to their tables.

        Raises:
            Unauthorized: the user lacks a permission.
        """
        kind = plan.__class__
        if kind is SelectPlan:
            self._check_read(plan.table)
            if plan.called:
                self._check_called(plan.called, schema)
        elif kind is ModificationPlan:
            self._check_written(plan)
            if plan.called:
                self._check_called(plan.called, schema)
        elif kind is BatchPlan:
            for one in plan.plans:
                self._check_written(one)
        elif kind is TransactionPlan:
            for table in plan.read_tables:
                self._check_read(table)
            for one in plan.updates:
                self._check_written(one)
        elif kind is DdlPlan:
            for need in needs_of(plan.statement, plan.keyspace, schema):
                self.check(*need)
            if alters_postgres(plan) and not self.is_superuser:
                raise Unauthorized(
                    f"Only superusers can alter keyspace {POSTGRES_KEYSPACE}, which has PostgreSQL's data"
                )

    def check_tables(self, names: Iterable[tuple[str, str]], schema: Schema) -> None:
        """Check that the user may read all these tables, given as (keyspace, name).

        Raises:
            Unauthorized: the user lacks a permission, perhaps because a table was dropped with its grants.
        """
        for keyspace, name in names:
            table = schema.table(keyspace, name)
            if table is None:
                self.check(SELECT, resources.of_table(keyspace, name))
            else:
                self._check_read(table)

    def _check_read(self, table: Table) -> None:
        if table.incarnation not in self._read:
            if not _is_read_by_all(table):
                self.check(SELECT, resources.of_table(table.keyspace, table.view_of or table.name))
            self._read.add(table.incarnation)

    def _check_called(self, called: Sequence[AnyFunction], schema: Schema) -> None:
        """Check EXECUTE on user-defined functions, and on aggregates with their state and final functions."""
        for function in called:
            keyspace, definition = schema.keyspaces[function.keyspace], function.definition
            signatures = []
            if isinstance(definition, UserFunction):
                signatures = [definition.signature]
            elif isinstance(definition, UserAggregate):
                signatures = [definition.signature, definition.state_signature]
                if definition.final_function:
                    signatures.append(definition.final_signature)
            for signature in signatures:
                self.check(EXECUTE, resources.of_function(keyspace, *signature))

    def _check_written(self, plan: ModificationPlan) -> None:
        table = plan.table
        if table.incarnation not in self._written:
            self.check(MODIFY, resources.of_table(table.keyspace, table.name))
            self._written.add(table.incarnation)
        if plan.is_conditional:
            # Conditions tell what is there.
            self._check_read(table)


class AnonymousUser(User):
    """The anonymous superuser that creates roles while logins are still optional."""

    __slots__ = ()

    def __init__(self, access: Access) -> None:
        super().__init__("anonymous", access)

    @property
    def is_superuser(self) -> bool:
        return True

    def may(self, permission: str, resource: str) -> bool:
        return True


def alters_postgres(plan: DdlPlan) -> bool:
    """Whether a statement alters PostgreSQL's keyspace. No other statement can name it."""
    return isinstance(plan.statement, ast.AlterKeyspace) and plan.statement.name == POSTGRES_KEYSPACE


def _is_read_by_all(table: Table) -> bool:
    return table.keyspace in READ_BY_ALL or (table.keyspace == "system" and table.name in ALSO_READ)
