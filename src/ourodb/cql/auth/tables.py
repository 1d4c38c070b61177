"""The tables of ``system_auth``, as tools read them."""

from __future__ import annotations

from collections.abc import Iterator

from ourodb.cql.auth.model import Access
from ourodb.cql.schema.virtual import Row
from ourodb.cql.types import BOOLEAN, TEXT, SetType

_TEXTS = SetType(TEXT)


def rows(table: str, access: Access) -> Iterator[Row]:
    """Yield the rows of one ``system_auth`` table."""
    if table == "roles":
        for role in access.roles.values():
            yield {
                "role": TEXT.encode(role.name),
                "can_login": BOOLEAN.encode(role.can_login),
                "is_superuser": BOOLEAN.encode(role.is_superuser),
                "member_of": _TEXTS.encode(set(role.member_of)) if role.member_of else None,
                "salted_hash": TEXT.encode(role.password) if role.password else None,
            }
    elif table == "role_members":
        for role in access.roles.values():
            for name in role.member_of:
                yield {"role": TEXT.encode(name), "member": TEXT.encode(role.name)}
    elif table == "role_permissions":
        for (name, resource), permissions in access.grants.items():
            yield {
                "role": TEXT.encode(name),
                "resource": TEXT.encode(resource),
                "permissions": _TEXTS.encode(set(permissions)),
            }
    elif table == "resource_role_permissons_index":
        for name, resource in access.grants:
            yield {"resource": TEXT.encode(resource), "role": TEXT.encode(name)}
