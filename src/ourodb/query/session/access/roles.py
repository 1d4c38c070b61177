"""Runs CREATE ROLE, GRANT, LIST ROLES and the other statements on roles and permissions.

Source: Apache Cassandra 5, ``cql3.statements`` and ``auth``; recorded answers in ``tests/cql/auth``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from ourodb.cluster.metadata.commands import ChangeAccess
from ourodb.cluster.metadata.metadata import Metadata
from ourodb.cluster.metadata.submissions import Applied
from ourodb.cql.auth import resources
from ourodb.cql.auth.changes import (
    AccessChange,
    AlterRole,
    CreateRole,
    DropRole,
    Grant,
    GrantRole,
    Revoke,
    RevokeRole,
)
from ourodb.cql.auth.model import Access, Role
from ourodb.cql.auth.passwords import ROUNDS_MAX, is_hash, rounds_of
from ourodb.cql.auth.resources import ALTER, AUTHORIZE, CREATE, DESCRIBE, DROP
from ourodb.cql.syntax import ast
from ourodb.cql.types import BOOLEAN, TEXT, CqlType, MapType
from ourodb.cql.wire.columns import ColumnSpec, RowsMetadata, encode_row
from ourodb.errors import CqlSyntaxError, InvalidRequest, NotSupported, OuroError, Unauthorized
from ourodb.query.session.access.logins import Logins
from ourodb.query.session.access.users import AnonymousUser, User
from ourodb.query.session.answer import Answer
from ourodb.replication.replica.writes import as_request_error

ROLE_STATEMENTS: Final = (
    ast.CreateRole,
    ast.AlterRole,
    ast.DropRole,
    ast.GrantRole,
    ast.GrantPermissions,
    ast.ListRoles,
    ast.ListUsers,
    ast.ListSuperusers,
    ast.ListPermissions,
)

_OPTIONS: Final = MapType(TEXT, TEXT)
_OF_ROLES: Final = (
    ("role", TEXT),
    ("super", BOOLEAN),
    ("login", BOOLEAN),
    ("options", _OPTIONS),
    ("datacenters", TEXT),
)
_OF_USERS: Final = (("name", TEXT), ("super", BOOLEAN), ("datacenters", TEXT))
_OF_RIGHTS: Final = (("role", TEXT), ("username", TEXT), ("resource", TEXT), ("permission", TEXT))
_EVERYWHERE: Final = "ALL"

Columns = Sequence[tuple[str, CqlType]]
Rows = Sequence[Sequence[Any]]


class RoleStatements:
    """Runs one node's statements on roles and permissions."""

    def __init__(
        self,
        metadata: Metadata,
        logins: Logins,
        *,
        are_open: bool,
    ) -> None:
        """Args:
        are_open: clients that haven't logged in may run them, too.
        """
        self._are_open = are_open
        self._metadata = metadata
        self.logins = logins

    @property
    def _access(self) -> Access:
        return self._metadata.view.access

    def run(
        self, user: User | None, statement: Any, keyspace: str | None, version: int, answer: Answer
    ) -> None:
        """Args:
            user: None if the node requires no login.
            keyspace: the session's keyspace.
            version: the protocol version.

        Raises:
            RequestError: the statement is refused.
        """
        if user is None and self._are_open:
            user = AnonymousUser(self._access)
        if user is None:
            raise Unauthorized(
                "You have to be logged in and not anonymous to perform this request: start nodes with --auth password"
            )
        match statement:
            case ast.CreateRole():
                self._create(user, statement, answer)
            case ast.AlterRole():
                self._alter(user, statement, answer)
            case ast.DropRole():
                self._drop(user, statement, answer)
            case ast.GrantRole(role, grantee, revokes):
                _check_privilege(user, AUTHORIZE, resources.of_role(role))
                self._submit((RevokeRole if revokes else GrantRole)(role, grantee), answer)
            case ast.GrantPermissions():
                self._grant_or_revoke(user, statement, keyspace, answer)
            case ast.ListPermissions():
                rows = self._permissions(user, statement, keyspace)
                _answer(answer, "permissions", _OF_RIGHTS, rows, version)
            case _:
                _answer(answer, *self._list(user, statement), version)

    def _submit(self, change: AccessChange, answer: Answer) -> None:
        def done(outcome: Applied | OuroError) -> None:
            if isinstance(outcome, OuroError):
                answer.error(as_request_error(outcome))
            else:
                answer.warnings = [*answer.warnings, *outcome.warnings]
                answer(None)

        answer.will_come()
        self._metadata.submit_member(ChangeAccess(change), done)

    # Roles

    def _create(self, user: User, statement: ast.CreateRole, answer: Answer) -> None:
        _check_privilege(user, CREATE, resources.ROLES)
        options = statement.options
        if options.superuser and not user.is_superuser:
            raise Unauthorized("Only superusers can create a role with superuser status")
        _check_options(options)
        if not statement.name:
            raise InvalidRequest("Role name can't be an empty string")
        if statement.name in self._access.roles:
            if statement.if_not_exists:
                answer(None)
                return
            raise InvalidRequest(f"{statement.name} already exists")

        def create(password: str) -> None:
            role = Role(statement.name, bool(options.superuser), bool(options.login), password)
            self._submit(CreateRole(role, statement.if_not_exists, user.name), answer)

        self._with_password(options, create, answer)

    def _alter(self, user: User, statement: ast.AlterRole, answer: Answer) -> None:
        options, name = statement.options, statement.name
        if options == ast.RoleOptions():
            raise InvalidRequest("ALTER [ROLE|USER] can't be empty")
        if options.superuser is not None:
            if name in self._access.roles_of(user.name):
                raise Unauthorized(
                    "You aren't allowed to alter your own superuser status or that of a role granted to you"
                )
            if not user.is_superuser:
                raise Unauthorized("Only superusers are allowed to alter superuser status")
        if name == user.name and not user.is_superuser:
            if options.login is not None:
                raise Unauthorized("You aren't allowed to alter LOGIN")
        elif not user.is_superuser:
            _check_privilege(user, ALTER, resources.of_role(name))
        _check_options(options)
        if name not in self._access.roles and not statement.if_exists:
            raise InvalidRequest(f"Role {name} doesn't exist")

        def alter(password: str) -> None:
            change = AlterRole(name, options.superuser, options.login, password or None, statement.if_exists)
            self._submit(change, answer)

        self._with_password(options, alter, answer)

    def _with_password(self, options: ast.RoleOptions, resume: Callable[[str], None], answer: Answer) -> None:
        """Call ``resume`` with the password's hash, or with "" if the statement has no password."""
        if options.password is None:
            resume(options.hashed_password or "")
            return

        def hashed(password: str) -> None:
            try:
                resume(password)
            except OuroError as error:
                answer.error(as_request_error(error))

        answer.will_come()
        self.logins.hash(options.password, hashed)

    def _drop(self, user: User, statement: ast.DropRole, answer: Answer) -> None:
        name = statement.name
        _check_privilege(user, DROP, resources.of_role(name))
        if self._access.is_superuser(name) and not user.is_superuser:
            raise Unauthorized("Only superusers can drop a role with superuser status")
        if name not in self._access.roles and not statement.if_exists:
            raise InvalidRequest(f"{name} doesn't exist")
        if name == user.name:
            raise InvalidRequest("Cannot DROP primary role for current login")
        self._submit(DropRole(name, statement.if_exists), answer)

    # Rights

    def _grant_or_revoke(
        self, user: User, statement: ast.GrantPermissions, keyspace: str | None, answer: Answer
    ) -> None:
        role, grants = statement.grantee, not statement.revokes
        resource = resources.named(statement.resource, keyspace, self._metadata.view.schema)
        permissions = statement.permissions
        applicable = resources.applicable(resource)
        said = (
            applicable if permissions is None else tuple(each for each in applicable if each in permissions)
        )
        if not said:
            raise CqlSyntaxError(
                f"Resource type {resources.class_of(resource)} does not support any of the requested permissions"
            )
        user.check(AUTHORIZE, resource)
        # Whom a right is given by has it himself.
        for each in said:
            user.check(each, resource)
        if role not in self._access.roles:
            raise InvalidRequest(f"Role {role} doesn't exist")
        if not self._is_there(resource):
            raise InvalidRequest(f"Resource {resources.shown(resource)} doesn't exist")
        had = self._access.grants.get((role, resource), ())
        if needless := [each for each in said if (each in had) == grants]:
            was = "already" if grants else "not"
            answer.warnings = [
                f"Role '{role}' was {was} granted {', '.join(needless)} on {resources.shown(resource)}"
            ]
        self._submit((Grant if grants else Revoke)(role, resource, said), answer)

    def _is_there(self, resource: str) -> bool:
        kind, _, rest = resource.partition("/")
        if kind == resources.ROLES and rest:
            return rest in self._access.roles
        return resources.is_there(resource, self._metadata.view.schema)

    # Lists

    def _listed(self, user: User, statement: ast.ListRoles) -> list[Role]:
        """The roles that the statement asks for, if the user may see them."""
        access, grantee = self._access, statement.grantee
        if grantee is not None and grantee not in access.roles:
            raise InvalidRequest(f"<role {grantee}> doesn't exist")
        if grantee is not None:
            if not user.may(DESCRIBE, resources.ROLES) and grantee not in access.roles_of(user.name):
                raise Unauthorized(f"You are not authorized to view roles granted to {grantee} ")
            names = access.roles_of(grantee, inherited=statement.recursive)
        elif user.may(DESCRIBE, resources.ROLES):
            names = set(access.roles)
        else:
            names = access.roles_of(user.name, inherited=False)
        return [access.roles[name] for name in sorted(names)]

    def _list(
        self, user: User, statement: ast.ListRoles | ast.ListUsers | ast.ListSuperusers
    ) -> tuple[str, Columns, Rows]:
        """The table, the columns and the rows of a list of roles."""
        roles = self._listed(user, statement if isinstance(statement, ast.ListRoles) else ast.ListRoles())
        rows: Rows
        if isinstance(statement, ast.ListUsers):
            rows = [(role.name, role.is_superuser, _EVERYWHERE) for role in roles if role.can_login]
            return "users", _OF_USERS, rows
        if isinstance(statement, ast.ListSuperusers):
            rows = [(role.name,) for role in roles if self._access.is_superuser(role.name)]
            return "roles", _OF_ROLES[:1], rows
        rows = [(role.name, role.is_superuser, role.can_login, {}, _EVERYWHERE) for role in roles]
        return "roles", _OF_ROLES, rows

    def _permissions(self, user: User, statement: ast.ListPermissions, keyspace: str | None) -> Rows:
        access, grantee = self._access, statement.grantee
        chain: Iterable[str] | None = None
        if statement.resource is not None:
            resource = resources.named(statement.resource, keyspace, self._metadata.view.schema)
            if not self._is_there(resource):
                raise InvalidRequest(f"{resources.shown(resource)} doesn't exist")
            chain = list(resources.with_parents(resource)) if statement.recursive else [resource]
        if grantee is not None and grantee not in access.roles:
            raise InvalidRequest(f"<role {grantee}> doesn't exist")
        if not user.is_superuser and grantee not in access.roles_of(user.name):
            raise Unauthorized(f"You are not authorized to view {grantee or 'everyone'}'s permissions")
        names = None if grantee is None else access.roles_of(grantee)
        return [
            (name, name, resources.shown(resource), permission)
            for (name, resource), permissions in access.grants.items()
            if (names is None or name in names) and (chain is None or resource in chain)
            for permission in permissions
            if statement.permissions is None or permission in statement.permissions
        ]


def _check_privilege(user: User, permission: str, resource: str) -> None:
    if not user.may(permission, resource):
        raise Unauthorized(
            f"User {user.name} does not have sufficient privileges to perform the requested operation"
        )


def _check_options(options: ast.RoleOptions) -> None:
    if options.options is not None:
        raise InvalidRequest("org.apache.cassandra.auth.CassandraRoleManager doesn't support OPTIONS")
    if options.hashed_password is not None and not is_hash(options.hashed_password):
        raise InvalidRequest("Invalid hashed password value. Please use jBcrypt.")
    if (rounds := rounds_of(options.hashed_password or "")) > ROUNDS_MAX:
        raise InvalidRequest(
            f"A hash of cost {rounds} would keep other logins waiting; use a cost of at most {ROUNDS_MAX}, or PASSWORD"
        )
    for given, what in (
        (options.generated_password, "GENERATED PASSWORD"),
        (options.datacenters, "ACCESS TO DATACENTERS"),
        (options.cidrs, "ACCESS FROM CIDRS"),
    ):
        if given:
            raise NotSupported(what)


def _answer(answer: Answer, table: str, columns: Columns, rows: Rows, version: int) -> None:
    if not rows:
        answer(None)
        return
    specs = [ColumnSpec("system_auth", table, name, type_.option) for name, type_ in columns]
    encoded = [
        encode_row([type_.encode(value) for (_, type_), value in zip(columns, row, strict=True)])
        for row in rows
    ]
    answer.result(RowsMetadata(specs, version).rows(len(encoded), encoded))
