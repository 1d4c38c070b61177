"""Roles, their memberships, and the permissions granted to them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from types import MappingProxyType

import msgspec

from ourodb.cql.auth.resources import with_parents

Grants = Mapping[tuple[str, str], tuple[str, ...]]
"""By role and resource: its permissions, in the order of ``PERMISSIONS``."""


class Role(msgspec.Struct, frozen=True, omit_defaults=True):
    """A user who logs in, or a group of users.

    Attributes:
        password: the hash from ``passwords.hashed``; empty if there is none.
        member_of: the roles whose permissions it inherits, sorted.
    """

    name: str
    is_superuser: bool = False
    can_login: bool = False
    password: str = ""
    member_of: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Access:
    """All roles and grants of a cluster.

    Attributes:
        roles: by name, sorted.
    """

    roles: Mapping[str, Role] = field(default_factory=lambda: MappingProxyType({}))
    grants: Grants = field(default_factory=lambda: MappingProxyType({}))

    def __bool__(self) -> bool:
        return bool(self.roles or self.grants)

    def roles_of(self, name: str, *, inherited: bool = True) -> set[str]:
        """The role itself and those that it is a member of.

        Args:
            inherited: and those that these are members of, and so on.
        """
        found: set[str] = set()
        left = [name]
        while left:
            role = self.roles.get(left.pop())
            if role is None or role.name in found:
                continue
            found.add(role.name)
            if inherited or role.name == name:
                left += role.member_of
        return found

    def is_superuser(self, name: str) -> bool:
        """Whether the role is a superuser, directly or through a membership."""
        return any(self.roles[role].is_superuser for role in self.roles_of(name))

    def may(self, name: str, permission: str, resource: str) -> bool:
        """Whether a role has a permission on a resource, directly or by inheritance."""
        roles = self.roles_of(name)
        if any(self.roles[role].is_superuser for role in roles):
            return True
        return any(
            permission in self.grants.get((role, each), ())
            for each in with_parents(resource)
            for role in roles
        )
