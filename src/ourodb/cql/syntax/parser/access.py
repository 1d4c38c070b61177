"""Roles, users, permissions, identities."""

from __future__ import annotations

from dataclasses import replace

from ourodb.cql.syntax import ast
from ourodb.cql.syntax.lexer import BOOLEAN, IDENT, NAME_TAGS, QUOTED_NAME, STRING
from ourodb.cql.syntax.parser.cursor import (
    Cursor,
    function_name,
    if_exists,
    if_not_exists,
    keyspace_name,
    role_name,
    separated,
    table_name,
)
from ourodb.cql.syntax.parser.properties import constant_map
from ourodb.cql.syntax.parser.terms import comma_separated
from ourodb.cql.syntax.parser.types import types_in_parentheses
from ourodb.errors import CqlSyntaxError

_PERMISSIONS = frozenset(
    """
    K_CREATE K_ALTER K_DROP K_SELECT K_MODIFY K_AUTHORIZE K_DESCRIBE K_EXECUTE K_UNMASK K_SELECT_MASKED
    """.split()
)


def create_role(c: Cursor) -> ast.CreateRole:
    absent = if_not_exists(c)
    role = role_name(c)
    return ast.CreateRole(role, _role_options(c) if c.accept("K_WITH") else ast.RoleOptions(), absent)


def alter_role(c: Cursor) -> ast.AlterRole:
    exists = if_exists(c)
    role = role_name(c)
    return ast.AlterRole(role, _role_options(c) if c.accept("K_WITH") else ast.RoleOptions(), exists)


def _role_options(c: Cursor) -> ast.RoleOptions:
    read = ast.RoleOptions()
    said: set[str] = set()
    while True:
        name = c.texts[c.at].upper()
        if c.tags[c.at] == "K_ACCESS":
            # Both may be said, to data centers and from networks.
            name += f" {c.texts[c.at + 1].upper()}"
        read = _role_option(c, read)
        if name in said:
            raise CqlSyntaxError(f"Multiple definition for property '{name}'")
        said.add(name)
        if not c.accept("K_AND"):
            return _checked(read)


def _role_option(c: Cursor, read: ast.RoleOptions) -> ast.RoleOptions:
    if c.accept("K_GENERATED"):
        c.expect("K_PASSWORD")
        return replace(read, generated_password=True)
    if c.accept("K_PASSWORD"):
        c.expect("=")
        return replace(read, password=c.string())
    if c.accept("K_HASHED"):
        c.expect("K_PASSWORD", "=")
        return replace(read, hashed_password=c.string())
    if c.accept("K_OPTIONS"):
        c.expect("=")
        return replace(read, options=constant_map(c))
    if c.accept("K_SUPERUSER"):
        c.expect("=")
        return replace(read, superuser=_boolean(c))
    if c.accept("K_LOGIN"):
        c.expect("=")
        return replace(read, login=_boolean(c))
    if c.accept("K_ACCESS"):
        if c.accept("K_TO"):
            return replace(read, datacenters=_all_or_listed(c, "K_DATACENTERS"))
        c.expect("K_FROM")
        return replace(read, cidrs=_all_or_listed(c, "K_CIDRS"))
    raise c.no_viable()


def _checked(read: ast.RoleOptions) -> ast.RoleOptions:
    """Refuse role options that give the password in more than one way."""
    given = (
        ("password", read.password is not None),
        ("hashed password", read.hashed_password is not None),
        ("generated password", read.generated_password),
    )
    names = [way for way, is_given in given if is_given]
    if len(names) > 1:
        raise CqlSyntaxError(f"Options '{names[0]}' and '{names[1]}' are mutually exclusive")
    return read


def _boolean(c: Cursor) -> bool:
    return c.take(BOOLEAN).lower() == "true"


def _all_or_listed(c: Cursor, tag: str) -> tuple[str, ...]:
    if c.accept("K_ALL"):
        c.expect(tag)
        return ()
    c.expect(tag, "{")
    if c.tags[c.at] == "}":
        raise c.mismatched(STRING)
    return comma_separated(c, Cursor.string, "}")


def create_user(c: Cursor) -> ast.CreateRole:
    absent = if_not_exists(c)
    user = user_name(c)
    options = _user_options(c)
    return ast.CreateRole(user, replace(options, login=True, superuser=bool(options.superuser)), absent)


def alter_user(c: Cursor) -> ast.AlterRole:
    exists = if_exists(c)
    user = user_name(c)
    return ast.AlterRole(user, _user_options(c), exists)


def _user_options(c: Cursor) -> ast.RoleOptions:
    """Parse a user's options, which are like a role's but without ``=``."""
    read = ast.RoleOptions()
    if c.accept("K_WITH"):
        if c.accept("K_GENERATED"):
            c.expect("K_PASSWORD")
            read = replace(read, generated_password=True)
        elif c.accept("K_HASHED"):
            c.expect("K_PASSWORD")
            read = replace(read, hashed_password=c.string())
        else:
            c.expect("K_PASSWORD")
            read = replace(read, password=c.string())
    if c.accept("K_SUPERUSER"):
        return replace(read, superuser=True)
    return replace(read, superuser=False) if c.accept("K_NOSUPERUSER") else read


def user_name(c: Cursor) -> str:
    """Parse a user's name, which keeps its case although it is unquoted."""
    if c.tags[c.at] == QUOTED_NAME:
        raise CqlSyntaxError(
            "Quoted strings are are not supported for user names and USER is deprecated, please use ROLE"
        )
    return _bare_or_string(c)


def identity(c: Cursor) -> str:
    if c.tags[c.at] == QUOTED_NAME:
        raise CqlSyntaxError("Quoted strings are are not supported for identity")
    return _bare_or_string(c)


def _bare_or_string(c: Cursor) -> str:
    if c.tags[c.at] == STRING:
        return c.string()
    if c.tags[c.at] != IDENT:
        raise c.no_viable()
    return c.take(IDENT)


def add_identity(c: Cursor) -> ast.AddIdentity:
    c.expect("K_ADD", "K_IDENTITY")
    absent = if_not_exists(c)
    added = identity(c)
    c.expect("K_TO", "K_ROLE")
    return ast.AddIdentity(added, identity(c), absent)


def grant_or_revoke(c: Cursor) -> ast.GrantPermissions | ast.GrantRole:
    revokes = c.tags[c.at] == "K_REVOKE"
    c.at += 1
    before_grantee = "K_FROM" if revokes else "K_TO"
    if not _permissions_ahead(c):
        role = role_name(c)
        c.expect(before_grantee)
        return ast.GrantRole(role, role_name(c), revokes)
    permissions = _permissions(c)
    c.expect("K_ON")
    resource = _resource(c)
    c.expect(before_grantee)
    return ast.GrantPermissions(permissions, resource, role_name(c), revokes)


def list_access(c: Cursor) -> ast.ListPermissions | ast.ListRoles | ast.ListUsers | ast.ListSuperusers:
    c.expect("K_LIST")
    if c.accept("K_USERS"):
        return ast.ListUsers()
    if c.accept("K_SUPERUSERS"):
        return ast.ListSuperusers()
    if c.accept("K_ROLES"):
        grantee = role_name(c) if c.accept("K_OF") else None
        return ast.ListRoles(grantee, not c.accept("K_NORECURSIVE"))
    permissions = _permissions(c)
    resource = _resource(c) if c.accept("K_ON") else None
    grantee = role_name(c) if c.accept("K_OF") else None
    return ast.ListPermissions(permissions, resource, grantee, not c.accept("K_NORECURSIVE"))


def _permissions_ahead(c: Cursor) -> bool:
    """Whether permissions follow rather than a role; ALL, UNMASK and SELECT_MASKED may be names of roles."""
    tag = c.tags[c.at]
    return (tag in _PERMISSIONS or tag == "K_ALL") and c.tags[c.at + 1] not in ("K_TO", "K_FROM")


def _permissions(c: Cursor) -> tuple[str, ...] | None:
    if c.accept("K_ALL"):
        c.accept("K_PERMISSIONS")
        return None
    return separated(c, _permission)


def _permission(c: Cursor) -> str:
    if c.tags[c.at] not in _PERMISSIONS:
        raise c.no_viable()
    permission = c.texts[c.at].upper()
    c.at += 1
    c.accept("K_PERMISSION")
    return permission


def _resource(c: Cursor) -> ast.Resource:
    following = c.tags[c.at + 1]
    if c.tags[c.at] == "K_ALL" and following in _EVERY:
        c.at += 1
        return _all_of(c)
    if c.accept("K_KEYSPACE"):
        return ast.DataResource(keyspace_name(c))
    if c.tags[c.at] in ("K_MBEAN", "K_MBEANS") and following == STRING:
        c.at += 1
        return ast.JmxResource(c.string())
    if c.tags[c.at] == "K_ROLE" and (following in NAME_TAGS or following == STRING):
        c.at += 1
        return ast.RoleResource(role_name(c))
    if c.tags[c.at] == "K_FUNCTION" and following in NAME_TAGS:
        c.at += 1
        function = function_name(c)
        return ast.FunctionResource(function.keyspace, function, types_in_parentheses(c))
    c.accept("K_COLUMNFAMILY")
    table = table_name(c)
    return ast.DataResource(table.keyspace, table.name)


_EVERY = frozenset(("K_KEYSPACES", "K_TABLES", "K_FUNCTIONS", "K_ROLES", "K_MBEANS"))


def _all_of(c: Cursor) -> ast.Resource:
    """What follows ALL."""
    every = c.tags[c.at]
    c.at += 1
    if every == "K_KEYSPACES":
        return ast.DataResource()
    if every == "K_ROLES":
        return ast.RoleResource()
    if every == "K_MBEANS":
        return ast.JmxResource()
    if every == "K_FUNCTIONS" and not c.accept("K_IN"):
        return ast.FunctionResource()
    if every == "K_TABLES":
        c.expect("K_IN")
    c.expect("K_KEYSPACE")
    keyspace = keyspace_name(c)
    return (
        ast.FunctionResource(keyspace) if every == "K_FUNCTIONS" else ast.DataResource(keyspace, None, True)
    )
