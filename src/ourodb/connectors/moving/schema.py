"""The source's schema, as the entries of ``pg_dump``. Each is restored once, at one of three stages.

| stage | entries | when |
| --- | --- | --- |
| tables | all that rows need, and primary keys, which would rewrite a table | before the copy |
| indexes | other indexes, constraints, ordinary triggers, policies, rights | while all tables are at one position |
| last | what would act on the replay, or refuse old rows | in the move's last commit |

Entries that the source gains during a move are restored too. ``schema_diff`` deals with those that it changes or loses.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, Literal

from ourodb.base import limits
from ourodb.connectors.importing.job import Display
from ourodb.connectors.moving import pg_dump, renaming
from ourodb.connectors.moving.ends import digest
from ourodb.connectors.moving.ledger import Ledger
from ourodb.connectors.postgresql.session import Session, StatementFailed
from ourodb.connectors.problems import SourceAway

Stage = Literal["tables", "indexes", "last"]

_TOKEN: Final = re.compile(
    r"""'[^']*'|"[^"]*"|(\$\w*\$)(?s:.*?)\1"""
    r"|^-- Name: (?P<name>.*); Type: (?P<kind>[A-Z ]+); Schema: (?P<schema>.*); Owner: .*"
    r"|^(?P<end>-- PostgreSQL database dump complete)|--.*",
    re.MULTILINE,
)
"""Quoted text is a token, so that a function's body can't pass for the head of an entry."""
_OURS: Final = re.compile(r"\bouro_import(_[0-9a-f]{12}|$)")
_FULL_IDENTITY: Final = re.compile(r"\s*^(ALTER TABLE ONLY .* REPLICA IDENTITY FULL;)$", re.MULTILINE)
_QUOTED: Final = re.compile(r"""'[^']*'|"[^"]*\"""")
_AFTER_ROWS: Final = re.compile(
    r"CONSTRAINT|INDEX|TRIGGER|RULE|POLICY|ROW SECURITY|STATISTICS|PUBLICATION|ACL"
)
_LAST: Final = re.compile(
    r"EVENT TRIGGER|PUBLICATION|(CHECK )?CONSTRAINT .* NOT VALID;|TRIGGER ALTER"
    r"|(TRIGGER|RULE) .* ENABLE (ALWAYS|REPLICA) ",
    re.DOTALL,
)
_PREFIX: Final = "entry "
PREPARED: Final = re.compile("(comment |acl )?(extension|schema) ", re.IGNORECASE)
"""The titles of what a database that the operator has created may have before the move."""


@dataclass(frozen=True)
class Entry:
    title: str
    sql: str
    stage: Stage

    @property
    def fact(self) -> str:
        return _PREFIX + digest(self.title, self.sql)


@dataclass
class Findings:
    """``refused`` has the facts with which a move passes over the refused entries."""

    refused: dict[str, str] = field(default_factory=dict)
    refusals: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def dump(
    session: Session, renamed: Mapping[str, str] | None = None, *, gives_way: bool = True
) -> list[Entry]:
    """Raises SourceAway if other sessions' exclusive locks stay in the way.

    Args:
        renamed: for the source, the names that its roles have in the cluster.
    """
    end_s = time.monotonic() + limits.IMPORT_COMMIT_WAIT_S
    while (text := pg_dump.run(session, gives_way=gives_way)) is None:
        if time.monotonic() > end_s:
            raise SourceAway(
                f"{session.address.text}: an exclusive lock keeps pg_dump from reading the schema (pg_locks shows it)"
            )
        time.sleep(limits.MOVE_IN_LOCK_POLL_S)
    return list(parse(text, renamed or {}))


def parse(text: str, renamed: Mapping[str, str]) -> Iterator[Entry]:
    section: Stage = "tables"
    stage = section
    for head, following in pairwise(one for one in _TOKEN.finditer(text) if one["kind"] or one["end"]):
        kind, name = head["kind"], head["name"]
        if _OURS.search(name):
            continue
        sql = text[head.end() : following.start()].removeprefix("\n--").removesuffix("--\n").strip()
        sql = renaming.rename(sql, renamed)
        if kind == "USER MAPPING":
            for old, new in renamed.items():
                name = name.replace(f"USER MAPPING {old} SERVER ", f"USER MAPPING {new} SERVER ")
        title = f"{kind.lower()} {name if head['schema'] in ('-', 'public') else head['schema'] + '.' + name}"
        words = f"{kind} {_QUOTED.sub('', sql)}"
        if _AFTER_ROWS.search(kind):
            section = "indexes"
        if kind == "CONSTRAINT" and " PRIMARY KEY (" in words:
            stage = "tables"
        elif kind not in ("COMMENT", "SECURITY LABEL"):
            stage = "last" if _LAST.match(words) else section
        # As an entry of its own, this is an addition, which an operator may make during the move.
        if kind == "TABLE" and _FULL_IDENTITY.search(words):
            *_, identity = _FULL_IDENTITY.finditer(sql)
            yield Entry(title, sql[: identity.start()] + sql[identity.end() :], stage)
            yield Entry(f"replica identity of {title}", identity[1], stage)
        else:
            yield Entry(title, sql, stage)


def restored(ledger: Ledger) -> dict[str, str]:
    """The titles of the entries that the move has restored or passed over, by their facts."""
    return {fact: title for fact, title in ledger.facts.items() if fact.startswith(_PREFIX) and title}


def pending(ledger: Ledger, entries: Sequence[Entry], stage: Stage) -> list[Entry]:
    """A later partition is attached only once it has its indexes, or it would get a second set from its parent."""
    rest = [one for one in entries if not ledger.facts.get(one.fact)]
    is_later = ledger.facts.get("is built") or any(
        title.startswith(("constraint ", "index ")) for title in restored(ledger).values()
    )
    attachments = [one for one in rest if one.title.startswith("table attach ") and is_later]
    found = [one for one in rest if one.stage == stage and one not in attachments]
    if stage == "indexes":
        builds = [
            at for at, one in enumerate(found, 1) if re.match("constraint |index (?!attach )", one.title)
        ]
        at = max(builds, default=0)
        found[at:at] = attachments
    return found


def execute(target: Session, entry: Entry, settings: str = "") -> list[str]:
    """Within a transaction. Returns the server's warnings."""
    return target.warnings_of(
        f"{settings} SET LOCAL search_path = ''; SET LOCAL check_function_bodies = off; {entry.sql}"
    )


def restore(
    target: Session,
    ledger: Ledger,
    entries: Sequence[Entry],
    display: Display,
    at_once: int,
    findings: Findings,
    settings: str = "",
) -> None:
    """Restore all entries that the cluster takes."""
    rest = list(entries)
    while group := rest[:at_once]:
        warnings, entry = [], group[0]
        try:
            with (
                ledger.commit({one.fact: one.title for one in group}),
                _without_default_privileges(target, group),
            ):
                for entry in group:
                    display.show(f"Creating {entry.title}", len(entries) - len(rest), len(entries))
                    warnings += [f"{entry.title}: {one}" for one in execute(target, entry, settings)]
        except StatementFailed as failure:
            findings.refusals.append(f"{entry.title}: {failure.reason}")
            findings.refused[entry.fact] = entry.title
            rest.remove(entry)
        else:
            findings.warnings += warnings
            del rest[:at_once]


@contextmanager
def _without_default_privileges(target: Session, entries: Sequence[Entry]) -> Iterator[None]:
    """Suspend this user's default privileges, within a transaction.

    A dump grants and revokes relative to the built-in defaults, and so restores default privileges last. An object that
    arrives later still would get privileges that the source has revoked, or has never given.
    """

    def replacement(old: str, new: str) -> str:
        role = "CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END"
        return f"""concat(
            (SELECT string_agg(DISTINCT format('%s REVOKE ALL ON %s FROM %s;', head, kind, {role}), '')
                FROM aclexplode(nullif({old}, '{{}}'))),
            (SELECT string_agg(format('%s GRANT %s ON %s TO %s %s;', head, privilege_type, kind, {role},
                CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END), '') FROM aclexplode(nullif({new}, '{{}}'))))"""

    found = []
    if not any(one.title.startswith("default acl ") for one in entries):
        found = target.rows(
            f"""SELECT {replacement("defaclacl", "built_in")}, {replacement("built_in", "defaclacl")}
            FROM pg_default_acl JOIN (VALUES ('r', 'r', 'TABLES'), ('S', 's', 'SEQUENCES'), ('f', 'f', 'FUNCTIONS'),
                ('T', 'T', 'TYPES'), ('n', 'n', 'SCHEMAS')) AS kinds (stored, code, kind)
                ON stored = defaclobjtype::text,
            concat('ALTER DEFAULT PRIVILEGES', ' IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace) AS head,
            LATERAL (SELECT CASE defaclnamespace WHEN 0 THEN acldefault(code::"char", defaclrole) END) AS b (built_in)
            WHERE pg_get_userbyid(defaclrole) = current_user"""
        )
    for suspension, _ in found:
        target.rows(suspension)
    yield
    for _, resumption in found:
        target.rows(resumption)
