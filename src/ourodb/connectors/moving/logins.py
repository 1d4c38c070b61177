"""Names the roles that log in to the source, but may not be able to log in to the cluster as they do now.

The rehearsal asks before the roles are copied, and the switch asks again. Neither knows the clients' addresses, so
each of the cluster's rules counts that could apply from some address.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

from ourodb.connectors.moving import roles
from ourodb.connectors.moving.database import lacks_library, preloaded
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.postgresql.session import Session

WITH_PASSWORD: Final = frozenset({"scram-sha-256", "md5", "password"})
_SET_PASSWORD: Final = "Use ALTER ROLE ... PASSWORD in the cluster once they have arrived"

_NO_LOGIN: Final = (
    "These roles can't log in to the cluster until ALTER ROLE ... LOGIN VALID UNTIL 'infinity' there"
)
_NO_RULE: Final = "These roles can't log in to the cluster until a rule of its setting ourodb.hba admits them"
_UNREADABLE: Final = (
    f"Roles arrive without their passwords, which only a superuser of the source can read. {_SET_PASSWORD}"
)
_NO_PASSWORD: Final = (
    f"These roles have no password that works in the cluster, which asks for one. {_SET_PASSWORD}"
)
_MD5: Final = (
    "These roles' passwords are stored as MD5, but the cluster's rules in ourodb.hba demand SCRAM, so they can't log"
    f" in. {_SET_PASSWORD}"
)
_OWN_PASSWORD: Final = "The cluster keeps its own passwords for these roles, so the source's may not work"
_NO_LIBRARY: Final = (
    "These roles' settings preload the library {}, which the cluster lacks, so they can't log in. Install it on every"
    " machine, or use ALTER ROLE ... RESET in the cluster once they have arrived"
)


def warnings(ends: Ends, database: str) -> list[str]:
    """One line for each cause, with its remedy and its roles. Clients will connect to ``database``."""
    theirs, ours = roles.of_source(ends), roles.of_cluster(ends.target)
    now_text, rules = now(ends.target), rules_of(ends.target)
    is_readable = roles.shows_passwords(ends.source)
    libraries = _libraries(ends, ours.attributes)
    lacking = {one for one in set().union(*libraries.values()) if lacks_library(ends, one)}
    found: dict[str, list[str]] = {}
    for name, role in theirs.attributes.items():
        if not may_log_in(role, now_text):
            continue
        arrived = ours.attributes.get(name, role)
        groups = groups_of(name, [*theirs.memberships, *ours.memberships])
        methods = _methods(rules_for(rules, database, name, groups))
        password = arrived["rolpassword"]
        causes = {
            _NO_LOGIN: not may_log_in(arrived, now_text),
            _NO_RULE: not methods,
            _UNREADABLE: password is None and not is_readable,
            _NO_PASSWORD: password is None and is_readable and not methods.isdisjoint(WITH_PASSWORD),
            _MD5: roles.is_md5(password) and "scram-sha-256" in methods,
            _OWN_PASSWORD: password is not None and password != role["rolpassword"],
            **{_NO_LIBRARY.format(one): one in libraries.get(name, ()) for one in sorted(lacking)},
        }
        for cause in (cause for cause, applies in causes.items() if applies):
            found.setdefault(cause, []).append(name)
    return [f"{cause}: {', '.join(names)}" for cause, names in found.items()]


def now(session: Session) -> str:
    return str(session.value("SELECT to_json(now()) #>> '{}'"))


def rules_of(session: Session) -> list[dict[str, Any]]:
    """A server's rules for connections over TCP, in their order."""
    printed = session.rows(
        "SELECT to_json(r)::text FROM pg_hba_file_rules r WHERE type <> 'local' AND error IS NULL"
    )
    return [json.loads(rule) for (rule,) in printed]


def _libraries(ends: Ends, arrived: Collection[str]) -> dict[str, set[str]]:
    """What each role will preload. Once it has arrived, the cluster's settings count."""
    theirs = {ends.renamed.get(name, name): each for name, each in preloaded(ends.source).items() if name}
    ours = {name: each for name, each in preloaded(ends.target).items() if name and name in arrived}
    return {name: each for name, each in theirs.items() if name not in arrived} | ours


def may_log_in(role: Mapping[str, Any], now: str) -> bool:
    """Both times are in UTC and in ISO's format, so they sort as text. So do "-infinity" and "infinity"."""
    return bool(role["rolcanlogin"] and (role["rolvaliduntil"] or "infinity") > now)


def groups_of(name: str, memberships: Sequence[tuple[str, str]]) -> set[str]:
    """The role, and all whose member it is, directly or not."""
    found = {name}
    while more := {group for group, member in memberships if member in found} - found:
        found |= more
    return found


def rules_for(
    rules: Sequence[Mapping[str, Any]], database: str, name: str, groups: Collection[str]
) -> list[Mapping[str, Any]]:
    """The rules that apply to a role from some address. Source: PostgreSQL's manual, "The pg_hba.conf File"."""
    databases = ["all", database, *["sameuser"] * (database == name), *["samerole"] * (database in groups)]
    users = ["all", name, *(f"+{group}" for group in groups)]
    return [
        rule
        for rule in rules
        if _matches(rule["database"], databases, database) and _matches(rule["user_name"], users, name)
    ]


def _methods(rules: Sequence[Mapping[str, Any]]) -> set[str]:
    """The methods by which a role with these rules may be asked to authenticate."""
    found = set()
    for rule in rules:
        found.add(rule["auth_method"])
        if rule["type"] == "host" and rule["address"] == "all":
            break
    return found - {"reject"}


def _matches(words: Sequence[str], fitting: Collection[str], name: str) -> bool:
    try:
        return any(word in fitting or (word.startswith("/") and re.search(word[1:], name)) for word in words)
    except re.error:
        # PostgreSQL's regular expressions have forms that Python's lack.
        return True
