"""The source's roles, which arrive with exactly their attributes and memberships.

Roles belong to a server and not to a database, so the cluster may have one of the same name. The move never changes
that *namesake*, since other databases may rely on it. There are three cases:

| the namesake | the move |
| --- | --- |
| has the same powers | uses it |
| is a superuser, and the source's role is none | creates the source's role under another name |
| differs otherwise | refuses, and prints the statement that makes both equal |

The second is the rule at hosting providers, whose customers get a ``postgres`` that policies apply to. The cluster's
``postgres`` can't stop being a superuser, and a view or a function that it owned would show every row.

Roles are copied as the move begins, since operators stop the source's writers with ``NOLOGIN`` and the like.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from ourodb.connectors.moving import database, renaming
from ourodb.connectors.moving.ends import SYSTEM_ID, Ends, digest
from ourodb.connectors.moving.schema import Entry
from ourodb.connectors.postgresql.session import Session, StatementFailed, identifier
from ourodb.cql.types.base import quote_string

_STAND_IN: Final = "for a rehearsal of ouro import"
_POWERS: Final = {
    "rolsuper": "SUPERUSER",
    "rolinherit": "INHERIT",
    "rolcreaterole": "CREATEROLE",
    "rolcreatedb": "CREATEDB",
    "rolcanlogin": "LOGIN",
    "rolreplication": "REPLICATION",
    "rolbypassrls": "BYPASSRLS",
}
_SHOW_ROWS: Final = ("SUPERUSER", "BYPASSRLS")
_GAINS: Final = (*_SHOW_ROWS, "CREATEROLE", "CREATEDB", "REPLICATION")
_OPTIONS: Final = ("ADMIN", "INHERIT", "SET")
_CODE: Final = ("policy ", "view ", "materialized view ", "function ", "procedure ", "rule ", "trigger ")
_USES_NAMES: Final = re.compile(r"\b(?:(?i:current_user|current_role|session_user|regrole|aclitem)|USER)\b")
_NAME_STEM_BYTES_MAX: Final = 56
"""With its ending, a new name has at most PostgreSQL's 63 bytes."""


class Roles(NamedTuple):
    """Attributes:
    attributes: each role's row of ``pg_authid``. Its password is None if it has none, or that can't be read.
    memberships: by group and member, the options that are on.
    """

    attributes: dict[str, dict[str, Any]]
    memberships: dict[tuple[str, str], frozenset[str]]


class Differences(NamedTuple):
    """Attributes:
    grave: a role would gain a power, or see other rows. These stop a move.
    """

    grave: list[str]
    minor: list[str]


def shows_passwords(session: Session) -> bool:
    return bool(session.value("SELECT has_table_privilege('pg_authid', 'SELECT')"))


def _rows(session: Session) -> dict[str, Any]:
    catalog = "pg_authid r" if shows_passwords(session) else "pg_roles r"
    found = session.rows(
        f"SELECT rolname, to_json(r)::text FROM {catalog} WHERE rolname !~ '^pg_' ORDER BY 1"
    )
    return {name: json.loads(role) for name, role in found}


def _grants(session: Session) -> list[tuple[Any, ...]]:
    return session.rows(
        """SELECT pg_get_userbyid(roleid), pg_get_userbyid(member), concat_ws(', ', 'ADMIN ' || admin_option,
            'INHERIT ' || (to_json(m) ->> 'inherit_option'), 'SET ' || (to_json(m) ->> 'set_option'))
        FROM pg_auth_members m ORDER BY 1, 2, 3"""
    )


def _read(session: Session, names: Mapping[str, str]) -> Roles:
    rows, has_passwords = _rows(session), shows_passwords(session)
    found = Roles({}, {})
    for name, row in rows.items():
        # An MD5 hash is salted with the role's name.
        is_void = not has_passwords or (name in names and is_md5(row["rolpassword"]))
        found.attributes[names.get(name, name)] = row | {"rolpassword": None} if is_void else row
    for group, member, text in _grants(session):
        # Before PostgreSQL 16 a membership has only ADMIN, and the member's attribute says whether it inherits.
        is_on = {"SET": True, "INHERIT": rows.get(member, {}).get("rolinherit", True)}
        is_on |= {option: value == "true" for option, value in map(str.split, text.split(", "))}
        # Several grantors may have given the same membership, each with other options.
        pair = names.get(group, group), names.get(member, member)
        found.memberships[pair] = found.memberships.get(pair, frozenset()) | {
            option for option in _OPTIONS if is_on[option]
        }
    return found


def is_md5(password: str | None) -> bool:
    return password is not None and password.startswith("md5")


def of_source(ends: Ends) -> Roles:
    """The source's roles, by their names in the cluster."""
    return _read(ends.source, ends.renamed)


def of_cluster(session: Session) -> Roles:
    """The cluster's roles, without the stand-ins of rehearsals."""
    found, stand_ins = _read(session, {}), _stand_ins(session)
    return Roles(
        {name: row for name, row in found.attributes.items() if name not in stand_ins},
        {pair: options for pair, options in found.memberships.items() if stand_ins.isdisjoint(pair)},
    )


def _stand_ins(session: Session) -> set[str]:
    found = session.rows(
        f"SELECT rolname FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = '{_STAND_IN}'"
    )
    return {name for (name,) in found}


def state(ends: Ends) -> str:
    """It changes with the source's roles, and with its database's rights and settings."""
    source = ends.source
    return digest(
        _rows(source), _grants(source), database.stored_settings(source, "0"), database.properties(ends)
    )


# Namesakes


def new_names(ends: Ends) -> dict[str, str]:
    """Choose a name for each role whose namesake would make it a superuser.

    The name follows from the source's server. So its other databases share the role, and those of other servers don't.
    """
    ours, ending = of_cluster(ends.server).attributes, digest(ends.source.value(SYSTEM_ID))[:6]
    return {
        name: f"{name.encode(errors='replace')[:_NAME_STEM_BYTES_MAX].decode(errors='ignore')}_{ending}"
        for name, row in _rows(ends.source).items()
        if name in ours and ours[name]["rolsuper"] and not row["rolsuper"]
    }


def describe_new_names(ends: Ends, entries: Sequence[Entry]) -> Iterator[str]:
    for name, new in ends.renamed.items():
        yield (
            f"The source's role {name} is no superuser, but the cluster's is. So it arrives as {new}, with all its"
            f" objects and rights. Let its clients log in as {new}. To keep its name, rename the cluster's {name}"
            " before the move begins"
        )
    asking = [
        one.title
        for one in entries
        if one.title.startswith((*_CODE, "table ")) and _USES_NAMES.search(one.sql)
    ]
    if ends.renamed and asking:
        yield (
            f"These use roles' names, and may show {', '.join(ends.renamed.values())} other rows if your data"
            f" has its old name: {', '.join(asking)}"
        )


def differences(ends: Ends, entries: Sequence[Entry]) -> Differences:
    """Compare the source's roles with those that the cluster has already. The move will create the others."""
    theirs, ours = of_source(ends), of_cluster(ends.target)
    found = Differences([], [])
    shared = {name: row for name, row in theirs.attributes.items() if name in ours.attributes}
    # A superuser has every power, whatever else it is.
    exempt = {name for name, row in shared.items() if row["rolsuper"] and ours.attributes[name]["rolsuper"]}
    for name in sorted(shared.keys() - exempt):
        for column, word in _POWERS.items():
            if (is_wanted := shared[name][column]) != ours.attributes[name][column]:
                is_grave = word in (_SHOW_ROWS if is_wanted else _GAINS)
                (found.grave if is_grave else found.minor).append(_power_difference(name, word, is_wanted))
    for pair in sorted(theirs.memberships.keys() | ours.memberships.keys()):
        group, member = pair
        wanted, present = theirs.memberships.get(pair), ours.memberships.get(pair)
        is_new = any(one in theirs.attributes and one not in shared for one in pair)
        if wanted == present or is_new or member in exempt:
            continue
        if member in shared:
            found.grave.append(_membership_difference(group, member, wanted, present))
        elif group in shared and member in ours.attributes and not ours.attributes[member]["rolsuper"]:
            found.minor.append(f"role {member}: only in the cluster, where it gets the rights of {group}")
    # A schema is on the search path of the role whose name it has.
    found.grave.extend(
        f"{one.title}: it relies on the name of the role {name}, which is {new} in the cluster; rename the cluster's"
        f" {name} before the move begins, or add --accept-loss if it doesn't mean that role"
        for name, new in ends.renamed.items()
        for one in entries
        if one.title == f"schema {name}" or (one.title.startswith(_CODE) and renaming.mentions(one.sql, name))
    )
    return found


def _power_difference(name: str, word: str, is_wanted: bool) -> str:
    if is_wanted:
        return f"role {name}: {word} only in the source; ALTER ROLE {identifier(name)} {word}"
    text = f"role {name}: {word} only in the cluster; ALTER ROLE {identifier(name)} NO{word}"
    # The first superuser has to stay one.
    return (
        f"{text}, or --abandon the move: a new one gives the role another name"
        if word == "SUPERUSER"
        else text
    )


def _membership_difference(
    group: str, member: str, wanted: frozenset[str] | None, present: frozenset[str] | None
) -> str:
    head = f"role {member}: a member of {group}"
    if wanted is None:
        return f"{head} only in the cluster; REVOKE {identifier(group)} FROM {identifier(member)}"
    how = "only in the source" if present is None else "with other options"
    return f"{head} {how}; {_grant(group, member, wanted)}"


def _grant(group: str, member: str, options: frozenset[str]) -> str:
    clauses = ", ".join(f"{option} {str(option in options).upper()}" for option in _OPTIONS)
    return f"GRANT {identifier(group)} TO {identifier(member)} WITH {clauses}"


def _settings(ends: Ends) -> list[tuple[str, str]]:
    """The source's roles with their SET clauses for all databases."""
    found = database.stored_settings(ends.source, "0", ends.renamed)
    return [(role, clause) for role, clause in found if role is not None]


def kept_settings(ends: Ends) -> list[str]:
    """Warn about the settings in which namesakes differ. A policy may depend on one."""
    shared = of_source(ends).attributes.keys() & of_cluster(ends.target).attributes.keys()
    theirs, ours = _settings(ends), database.stored_settings(ends.target, "0")
    return [
        f"The cluster's role {role} lacks the source's setting of {clause.split()[1]}; ALTER ROLE ... SET gives it that"
        for role, clause in theirs
        if role in shared and (role, clause) not in ours
    ] + [
        f"The cluster's role {role} has its own setting of {clause.split()[1]}; ALTER ROLE ... RESET removes it"
        for role, clause in ours
        if role in shared and (role, clause.split()[1]) not in {(one, its.split()[1]) for one, its in theirs}
    ]


# Creating roles


def copy(ends: Ends) -> list[str]:
    """Create the roles that the cluster lacks, in one transaction. Returns warnings."""
    theirs, known, stand_ins = of_source(ends), of_cluster(ends.target).attributes, _stand_ins(ends.target)
    new = {name: row for name, row in theirs.attributes.items() if name not in known}
    if not new:
        return []
    # PostgreSQL's warning about MD5 names neither the role nor a consequence. ``logins`` does that.
    statements = ["SET LOCAL md5_password_warnings = off"]
    for name, row in new.items():
        words = _attributes(row, list(_POWERS))
        if row["rolpassword"]:
            words += f" PASSWORD {quote_string(row['rolpassword'])}"
        if row["rolvaliduntil"]:
            words += f" VALID UNTIL {quote_string(row['rolvaliduntil'])}"
        statements.append(
            f"{'ALTER' if name in stand_ins else 'CREATE'} ROLE {identifier(name)} {words}"
            f" CONNECTION LIMIT {row['rolconnlimit']}; COMMENT ON ROLE {identifier(name)} IS NULL"
        )
    # A stand-in may have groups from an earlier state of the source, or from the rehearsal of another source.
    statements += [
        f"REVOKE {identifier(group)} FROM {identifier(member)}"
        for group, member in _read(ends.target, {}).memberships
        if member in new and (group, member) not in theirs.memberships
    ]
    statements += [
        _grant(group, member, options)
        for (group, member), options in theirs.memberships.items()
        if group in new or member in new
    ]
    lenient = [f"ALTER ROLE {identifier(name)} {clause}" for name, clause in _settings(ends) if name in new]
    lenient += [statement for name, statement in _parameter_grants(ends) if name in new]
    return ends.target.warnings_of("; ".join([*statements, *map(database.leniently, lenient)]))


def _attributes(row: Mapping[str, Any], columns: Sequence[str]) -> str:
    return " ".join(_POWERS[column] if row[column] else f"NO{_POWERS[column]}" for column in columns)


def _parameter_grants(ends: Ends) -> Iterator[tuple[str, str]]:
    """The rights to change settings, which PostgreSQL has since version 15, with their grantees."""
    if not ends.source.value("SELECT to_regclass('pg_parameter_acl') IS NOT NULL"):
        return
    for privilege, parameter, grantee, is_grantable in ends.source.rows(
        """SELECT privilege_type, parname, pg_get_userbyid(grantee), is_grantable
        FROM pg_parameter_acl, aclexplode(paracl) WHERE grantee <> grantor"""
    ):
        name, option = ends.renamed.get(grantee, grantee), " WITH GRANT OPTION" if is_grantable else ""
        yield name, f"GRANT {privilege} ON PARAMETER {identifier(parameter)} TO {identifier(name)}{option}"


def create_stand_ins(ends: Ends) -> None:
    """Give a rehearsal's objects owners that can't log in.

    They have the powers and groups that a restore depends on: only a superuser may own an event trigger, for example,
    and a materialized view is computed with its owner's rights.
    """
    theirs, present = of_source(ends), _rows(ends.target)
    new = {name: row for name, row in theirs.attributes.items() if name not in present}
    statements = [
        f"CREATE ROLE {identifier(name)} {_attributes(row, ['rolsuper', 'rolbypassrls'])};"
        f" COMMENT ON ROLE {identifier(name)} IS '{_STAND_IN}'"
        for name, row in new.items()
    ]
    statements += [
        _grant(group, member, options)
        for (group, member), options in theirs.memberships.items()
        if member in new
    ]
    if statements:
        ends.target.rows("; ".join(statements))


def drop_stand_ins(server: Session) -> None:
    for (role,) in server.rows(f"SELECT objoid FROM pg_shdescription WHERE description = '{_STAND_IN}'"):
        # Another rehearsal may be using it. Its name may be in another database's encoding.
        with suppress(StatementFailed):
            server.rows(f"DO $$BEGIN EXECUTE 'DROP ROLE ' || {role}::regrole; END$$")
