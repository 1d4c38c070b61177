"""Gives a role another name in the statements that ``pg_dump`` and the move write.

Both put keywords in capitals and quote every other name that has one, so a role is found by the words before it. A
table, a schema or a string of the same name stays as it is.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from ourodb.connectors.postgresql.session import identifier

_QUOTED: Final = re.compile(r"""(?:'[^']*')+|(?:"[^"]*")+|(\$\w*\$).*?\1|--[^\n]*""", re.DOTALL)
_ROLE: Final = r"""(?:"_*"|[^\s,;"'()]+)"""
_ROLES: Final = rf"(?P<roles>{_ROLE}(?:, {_ROLE})*)"
_PLACES: Final = (
    re.compile(rf"\b(?:OWNER TO|FOR ROLE|SESSION AUTHORIZATION|USER MAPPING FOR) {_ROLES}"),
    re.compile(rf"\b(?:GRANT|REVOKE) [^;]*? (?:TO|FROM) {_ROLES}"),
    re.compile(rf"\bCREATE POLICY [^;(]*? TO {_ROLES}"),
)
"""A policy's roles come before the parenthesis of its condition, which may have a TO of its own."""


def _masked(sql: str) -> str:
    """The same text with quoted names, strings, bodies and comments blanked out, so that none passes for a keyword."""
    return _QUOTED.sub(
        lambda found: f'"{"_" * (len(found[0]) - 2)}"' if found[0][0] == '"' else "'" * len(found[0]), sql
    )


def rename(sql: str, names: Mapping[str, str]) -> str:
    """Replace each role that is a key of ``names`` where a statement names it as owner, grantor or grantee."""
    if not names:
        return sql
    masked = _masked(sql)
    spans = {
        role.span()
        for place in _PLACES
        for found in place.finditer(masked)
        for role in re.compile(_ROLE).finditer(masked, *found.span("roles"))
    }
    for start, end in sorted(spans, reverse=True):
        word = sql[start:end]
        name = word[1:-1].replace('""', '"') if word.startswith('"') else word
        if name in names and word != "PUBLIC":
            sql = sql[:start] + quoted(names[name]) + sql[end:]
    return sql


def quoted(name: str) -> str:
    """A name as PostgreSQL prints it, so that both sides' dumps are equal. ``roles.new_names`` makes no keyword."""
    return name if re.fullmatch(r"[a-z_][a-z0-9_]*_[0-9a-f]{6}", name) else identifier(name)


def mentions(sql: str, role: str) -> bool:
    """Whether code has the role's name where ``rename`` can't tell that it means the role: in a string or a body."""
    name = re.escape(role)
    in_array = rf"""'\{{(?:[^'{{}}]*,)?\s*"?{name}"?\s*[,}}]"""
    in_statement = rf"""(?i:\b(?:(?:ROLE|AUTHORIZATION|GRANT|TO)\s+|ROLE\s*=\s*)"?{name}\b"?(?![.\w]))"""
    return bool(re.search(f"'{name}'|{in_array}|{in_statement}", sql))
