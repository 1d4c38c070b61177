"""Finds the logins that fail in the source, but would succeed in the cluster.

Roles are copied as the move begins, and ``pg_hba.conf`` stays behind. So the cluster may admit a password that has
leaked since, a role that has been locked out, or an address that the source never admitted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any, Final

from ourodb.connectors.moving import logins, roles
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.postgresql.session import Session, identifier
from ourodb.cql.types.base import quote_string

Address = IPv4Address | IPv6Address
Row = Mapping[str, Any]

_LOOPBACK: Final = ip_address("127.0.0.1")
_ANYWHERE: Final = ip_address("192.0.2.1")
"""It is reserved for examples, so only a rule for all addresses has it."""
_OF_LOOPBACK: Final = ("samehost", "samenet", "localhost")


def find(ends: Ends, database: str, former_roles: Collection[str] = ()) -> list[str]:
    """One line for each such login, with its remedy.

    Args:
        database: in the cluster.
        former_roles: those that the source has had during the move.
    """
    theirs, ours = roles.of_source(ends), roles.of_cluster(ends.target)
    now = logins.now(ends.target)
    # The operator has just logged in as this superuser, which reaches all databases anyway.
    operator = ends.target.value("SELECT session_user")
    admitted = {
        name: role
        for name, role in (theirs.attributes | ours.attributes).items()
        if _is_open(role, now) and name != operator
    }
    found = [
        f"role {name}: dropped in the source; ALTER ROLE {identifier(name)} NOLOGIN"
        for name in admitted
        if name in former_roles and name not in theirs.attributes
    ]
    shared = {name: role for name, role in admitted.items() if name in theirs.attributes}
    has_passwords = roles.shows_passwords(ends.source)
    for name, role in shared.items():
        is_known = has_passwords and name not in ends.renamed.values()
        found += _looser(name, theirs.attributes[name], role, now, knows_password=is_known)
    found += _may_connect(ends, database, [name for name in shared if name in ours.attributes])
    return found + list(_by_rules(ends, database, shared, theirs, ours))


def _is_open(role: Row, now: str) -> bool:
    return logins.may_log_in(role, now) and role["rolconnlimit"] != 0


def _looser(name: str, theirs: Row, ours: Row, now: str, *, knows_password: bool) -> Iterator[str]:
    alter = f"ALTER ROLE {identifier(name)}"
    if not theirs["rolcanlogin"] or theirs["rolconnlimit"] == 0:
        yield f"role {name}: locked out only in the source; {alter} NOLOGIN"
    elif (until := theirs["rolvaliduntil"] or "infinity") < (ours["rolvaliduntil"] or "infinity"):
        tense = "has expired" if until <= now else "expires sooner"
        yield f"role {name}: its password {tense} in the source; {alter} VALID UNTIL {quote_string(until)}"
    wanted, present = theirs["rolpassword"], ours["rolpassword"]
    # The cluster needs a password where the source had another method, and its rules may need SCRAM in place of MD5.
    is_advised = wanted is None or (roles.is_md5(wanted) and not roles.is_md5(present))
    if knows_password and present not in (None, wanted) and not is_advised:
        yield f"role {name}: another password in the cluster; {alter} PASSWORD with its rolpassword in the source"


def _may_connect(ends: Ends, database: str, names: Sequence[str]) -> Iterator[str]:
    def allowed(session: Session, named: Mapping[str, str]) -> set[str]:
        found = session.rows(
            """SELECT name FROM (SELECT rolname::text FROM pg_roles UNION ALL SELECT 'public') AS roles (name)
            WHERE has_database_privilege(name, current_database(), 'CONNECT')"""
        )
        return {named.get(name, name) for (name,) in found}

    only_ours = allowed(ends.target, {}) - allowed(ends.source, ends.renamed)
    revoke = f"REVOKE CONNECT ON DATABASE {identifier(database)} FROM"
    if "public" in only_ours:
        yield f"all roles may connect only in the cluster; {revoke} PUBLIC, and grant it as in the source"
    else:
        yield from (
            f"role {name}: CONNECT only in the cluster; {revoke} {identifier(name)}, or from its group"
            for name in names
            if name in only_ours
        )


def _by_rules(
    ends: Ends, database: str, admitted: Mapping[str, Row], theirs: roles.Roles, ours: roles.Roles
) -> Iterator[str]:
    """Tries a few addresses that stand for all. Only a superuser can read the source's rules."""
    if ends.source.value("SHOW is_superuser") != "on":
        return
    their_rules, our_rules = logins.rules_of(ends.source), logins.rules_of(ends.target)
    old_names = {new: name for name, new in ends.renamed.items()}
    strangers: dict[str, None] = {}
    addresses = _addresses(ends.target, their_rules)
    for name, role in admitted.items():
        groups = logins.groups_of(name, [*theirs.memberships, *ours.memberships])
        old_groups = {old_names.get(group, group) for group in groups}
        before = logins.rules_for(
            their_rules, ends.source_address.database, old_names.get(name, name), old_groups
        )
        after = logins.rules_for(our_rules, database, name, groups)
        for address in addresses:
            wanted, present = _methods(before, address), _methods(after, address)
            takes_password = bool(role["rolpassword"] and present & logins.WITH_PASSWORD)
            if present and (not wanted or (takes_password and not wanted & {"trust", *logins.WITH_PASSWORD})):
                strangers[name] = None
    if strangers:
        yield (
            f"the source's pg_hba.conf refuses logins that the cluster would take, of {', '.join(strangers)};"
            " give the cluster such rules with ALTER SYSTEM SET ourodb.hba, and pg_reload_conf()"
        )


def _addresses(cluster: Session, their_rules: Sequence[Row]) -> list[Address]:
    listened = cluster.value("SHOW listen_addresses")
    if listened not in ("*", "") and ip_address(listened).is_loopback:
        return [_LOOPBACK]
    rejected = [rule for rule in their_rules if rule["auth_method"] == "reject" and rule["netmask"]]
    return [_ANYWHERE, *(ip_address(rule["address"]) for rule in rejected)]


def _methods(rules: Sequence[Row], address: Address) -> set[str]:
    """The methods of the first rule for an address with TLS, and of the first without."""
    fitting = [rule for rule in rules if _has_address(rule, address)]
    firsts = (
        next((rule for rule in fitting if rule["type"] not in (other, "hostgssenc")), None)
        for other in ("hostssl", "hostnossl")
    )
    return {rule["auth_method"] for rule in firsts if rule} - {"reject"}


def _has_address(rule: Row, address: Address) -> bool:
    if not rule["netmask"]:
        return bool(rule["address"] == "all" or (address.is_loopback and rule["address"] in _OF_LOOPBACK))
    network, mask = ip_address(rule["address"]), int(ip_address(rule["netmask"]))
    return network.version == address.version and int(network) & mask == int(address) & mask
