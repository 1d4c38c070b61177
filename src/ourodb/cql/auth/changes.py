"""Changes of roles and permissions: entries of the metadata log, which every node applies in the same way.

The session has already checked that the client may make them (``query.session.access.roles``). Tags and field names are
stored, so they must never change.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from types import MappingProxyType
from typing import TypeAlias

import msgspec

from ourodb.cql.auth import resources
from ourodb.cql.auth.model import Access, Grants, Role
from ourodb.cql.schema.model import Schema
from ourodb.errors import InvalidRequest


class _Change(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="access"):
    """What the encodings of all changes have in common."""


class CreateRole(_Change, frozen=True, tag="create_role"):
    """Creates a role; ``creator``, unless empty, gets all permissions on it."""

    role: Role
    if_not_exists: bool = False
    creator: str = ""


class AlterRole(_Change, frozen=True, tag="alter_role"):
    """Changes a role; a field that is None stays unchanged."""

    name: str
    is_superuser: bool | None = None
    can_login: bool | None = None
    password: str | None = None
    if_exists: bool = False


class DropRole(_Change, frozen=True, tag="drop_role"):
    name: str
    if_exists: bool = False


class GrantRole(_Change, frozen=True, tag="grant_role"):
    """Gives ``member`` the permissions of the role ``name``."""

    name: str
    member: str


class RevokeRole(_Change, frozen=True, tag="revoke_role"):
    name: str
    member: str


class Grant(_Change, frozen=True, tag="grant"):
    role: str
    resource: str
    permissions: tuple[str, ...]


class Revoke(_Change, frozen=True, tag="revoke"):
    role: str
    resource: str
    permissions: tuple[str, ...]


class RestoreRoles(_Change, frozen=True, tag="restore_roles"):
    """Creates those roles of a backup that are missing.

    Attributes:
        grants: (role, resource, permissions).
    """

    roles: tuple[Role, ...]
    grants: tuple[tuple[str, str, tuple[str, ...]], ...] = ()


AccessChange: TypeAlias = (
    CreateRole | AlterRole | DropRole | GrantRole | RevokeRole | Grant | Revoke | RestoreRoles
)


def apply(access: Access, change: AccessChange) -> Access:
    """Return the roles and grants after the change; the same object if nothing changes.

    Raises:
        InvalidRequest: the change conflicts with the existing roles.
    """
    match change:
        case CreateRole():
            return _create(access, change)
        case AlterRole():
            return _alter(access, change)
        case DropRole():
            return _drop(access, change)
        case GrantRole():
            return _grant_role(access, change)
        case RevokeRole():
            return _revoke_role(access, change)
        case RestoreRoles():
            return _restore(access, change)
    if change.role not in access.roles:
        raise InvalidRequest(f"Role {change.role} doesn't exist")
    before, said = {*access.grants.get((change.role, change.resource), ())}, {*change.permissions}
    after = before | said if isinstance(change, Grant) else before - said
    return _with_grant(access, change.role, change.resource, after)


def _create(access: Access, change: CreateRole) -> Access:
    name = change.role.name
    if name in access.roles:
        if change.if_not_exists:
            return access
        raise InvalidRequest(f"{name} already exists")
    made = _with_role(access, change.role)
    resource = resources.of_role(name)
    return _granted(made, change.creator, [resource]) if change.creator in access.roles else made


def _alter(access: Access, change: AlterRole) -> Access:
    role = access.roles.get(change.name)
    if role is None:
        if change.if_exists:
            return access
        raise InvalidRequest(f"Role {change.name} doesn't exist")
    said = {
        name: value
        for name in ("is_superuser", "can_login", "password")
        if (value := getattr(change, name)) is not None
    }
    altered: Role = msgspec.structs.replace(role, **said)
    return access if altered == role else _with_role(access, altered)


def _drop(access: Access, change: DropRole) -> Access:
    if change.name not in access.roles:
        if change.if_exists:
            return access
        raise InvalidRequest(f"{change.name} doesn't exist")
    roles = {name: _without(role, change.name) for name, role in access.roles.items() if name != change.name}
    resource = resources.of_role(change.name)
    grants = {
        named: said
        for named, said in access.grants.items()
        if change.name != named[0] and resource != named[1]
    }
    return Access(MappingProxyType(roles), MappingProxyType(grants))


def _grant_role(access: Access, change: GrantRole) -> Access:
    _check_there(access, change.name, change.member)
    for role, other in ((change.member, change.name), (change.name, change.member)):
        if other in access.roles_of(role):
            raise InvalidRequest(f"{role} is a member of {other}")
    member = access.roles[change.member]
    names = tuple(sorted((*member.member_of, change.name)))
    return _with_role(access, msgspec.structs.replace(member, member_of=names))


def _revoke_role(access: Access, change: RevokeRole) -> Access:
    _check_there(access, change.name, change.member)
    member = access.roles[change.member]
    if change.name not in member.member_of:
        raise InvalidRequest(f"{change.member} is not a member of {change.name}")
    return _with_role(access, _without(member, change.name))


def _restore(access: Access, change: RestoreRoles) -> Access:
    """Roles that exist stay as they are, so none becomes a member of a new one, and no circle arises."""
    new = {role.name: role for role in change.roles if role.name not in access.roles}
    if not new:
        return access
    roles = {**access.roles, **new}
    for name, role in new.items():
        roles[name] = msgspec.structs.replace(
            role, member_of=tuple(each for each in role.member_of if each in roles)
        )
    grants = {(role, resource): said for role, resource, said in change.grants if role in new and said}
    return Access(
        MappingProxyType(dict(sorted(roles.items()))),
        MappingProxyType(dict(sorted({**access.grants, **grants}.items()))),
    )


def follow_schema(access: Access, before: Schema, after: Schema, creator: str = "") -> Access:
    """Revoke the grants on dropped objects, and give the creator of new objects all permissions on them."""
    gone = set(_made_between(after, before))
    kept = access
    if gone and access.grants:
        grants = {
            named: said
            for named, said in access.grants.items()
            if not any(resource in gone for resource in _holders(named[1]))
        }
        if len(grants) < len(access.grants):
            kept = replace(access, grants=MappingProxyType(grants))
    return _granted(kept, creator, _made_between(before, after)) if creator in access.roles else kept


def without_stray_grants(access: Access, schemas: Iterable[Schema]) -> Access:
    """Revoke the grants on what none of these schemas has, since a later object of that name would inherit them."""
    there = {resources.of_role(name) for name in access.roles}
    for schema in schemas:
        there.update(_made_between(Schema(), schema), map(resources.of_tables, schema.keyspaces))
    grants = {
        (role, resource): said
        for (role, resource), said in access.grants.items()
        if resource in there or "/" not in resource or resource.startswith(resources.ADMIN)
    }
    return access if len(grants) == len(access.grants) else replace(access, grants=MappingProxyType(grants))


def _holders(resource: str) -> Iterable[str]:
    """Yield what must exist for a resource to exist: itself and its keyspace."""
    return (each for each in resources.with_parents(resource) if "/" in each)


def _made_between(before: Schema, after: Schema) -> list[str]:
    """Return the resources that are in the second schema but not in the first."""
    if before.keyspaces is after.keyspaces:
        return []
    found = []
    for name, keyspace in after.keyspaces.items():
        former = before.keyspaces.get(name)
        if former is keyspace:
            continue
        if former is None:
            found += [resources.of_keyspace(name), resources.of_functions(name)]
        known = former.tables if former is not None else {}
        found += [resources.of_table(name, table) for table in keyspace.tables if table not in known]
        there = {} if former is None else {**former.functions, **former.aggregates}
        found += [
            resources.of_function(keyspace, *signature)
            for signature in (*keyspace.functions, *keyspace.aggregates)
            if signature not in there
        ]
    return found


def _granted(access: Access, role: str, made: Iterable[str]) -> Access:
    for resource in made:
        access = _with_grant(access, role, resource, {*resources.applicable(resource)})
    return access


def _with_grant(access: Access, role: str, resource: str, permissions: set[str]) -> Access:
    before = access.grants.get((role, resource), ())
    if permissions == {*before}:
        return access
    grants: Grants = {
        **access.grants,
        (role, resource): tuple(sorted(permissions, key=resources.PERMISSIONS.index)),
    }
    return replace(
        access, grants=MappingProxyType({named: said for named, said in sorted(grants.items()) if said})
    )


def _with_role(access: Access, role: Role) -> Access:
    roles = {**access.roles, role.name: role}
    return replace(access, roles=MappingProxyType({name: roles[name] for name in sorted(roles)}))


def _without(role: Role, name: str) -> Role:
    if name not in role.member_of:
        return role
    left: Role = msgspec.structs.replace(
        role, member_of=tuple(each for each in role.member_of if each != name)
    )
    return left


def _check_there(access: Access, *names: str) -> None:
    for name in names:
        if name not in access.roles:
            raise InvalidRequest(f"{name} doesn't exist")
