"""The source's schema, as the entries of ``pg_dump``. Each is restored once, at one of three stages.

| stage | entries | when |
| --- | --- | --- |
| tables | all that rows need, and primary keys, which would rewrite a table | before the copy |
| indexes | other indexes, constraints, ordinary triggers, policies, rights | while all tables are at one position |
| last | what would act on the replay, or refuse old rows | in the move's last commit |

Entries that the source gains during a move are restored too. One that it changes or loses stops the move, until the
cluster has the same change.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, Literal

from psycopg2.extensions import make_dsn

from ourodb.connectors.importing.job import Display
from ourodb.connectors.moving.ends import digest
from ourodb.connectors.moving.ledger import Ledger
from ourodb.connectors.postgresql_session import Session, StatementFailed
from ourodb.connectors.problems import ImportProblem, SourceAway
from ourodb.postgres.programs import find_programs

Stage = Literal["tables", "indexes", "last"]

_OPTIONS: Final = (
    "--schema-only", "--no-tablespaces", "--no-table-access-method", "--no-subscriptions", "--no-password",
    "--exclude-schema=ouro_import(_[0-9a-f]+|)",
)  # fmt: skip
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


def dump(session: Session) -> list[Entry]:
    parameters = session.parameters
    environment = {**os.environ, "PGOPTIONS": "-c standard_conforming_strings=on -c TimeZone=UTC"}
    if password := parameters.pop("password", ""):
        environment["PGPASSWORD"] = password
    if "sslpassword" in parameters:
        raise ImportProblem("pg_dump would show sslpassword to other users; put it in libpq's service file")
    place = [f"--encoding={session.encoding}", f"--dbname={make_dsn(**parameters)}"]
    done = subprocess.run(
        [find_programs() / "pg_dump", *_OPTIONS, *place], env=environment, capture_output=True, check=False
    )
    if done.returncode:
        reason = " ".join(done.stderr.decode(errors="replace").partition("pg_dump: detail")[0].split())
        is_lasting = re.search("permission denied|version mismatch|authentication|out of shared", reason)
        raise (ImportProblem if is_lasting else SourceAway)(f"{session.address.text}: {reason}")
    return list(parse(session.charset.decode(done.stdout)))


def parse(text: str) -> Iterator[Entry]:
    section: Stage = "tables"
    stage = section
    for head, following in pairwise(one for one in _TOKEN.finditer(text) if one["kind"] or one["end"]):
        kind, name = head["kind"], head["name"]
        if _OURS.search(name):
            continue
        sql = text[head.end() : following.start()].removeprefix("\n--").removesuffix("--\n").strip()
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


def pending(ledger: Ledger, entries: Sequence[Entry], stage: Stage) -> list[Entry]:
    """A later partition is attached only once it has its indexes, or it would get a second set from its parent."""
    rest = [one for one in entries if not ledger.facts.get(one.fact)]
    attachments = [
        one for one in rest if one.title.startswith("table attach ") and ledger.facts.get("is built")
    ]
    found = [one for one in rest if one.stage == stage and one not in attachments]
    if stage == "indexes":
        builds = [
            at for at, one in enumerate(found, 1) if re.match("constraint |index (?!attach )", one.title)
        ]
        at = max(builds, default=0)
        found[at:at] = attachments
    return found


def execute(target: Session, entry: Entry) -> list[str]:
    """Within a transaction. Returns the server's warnings."""
    return target.warnings_of(
        f"SET LOCAL search_path = ''; SET LOCAL check_function_bodies = off; {entry.sql}"
    )


def restore(
    target: Session,
    ledger: Ledger,
    entries: Sequence[Entry],
    display: Display,
    at_once: int,
    findings: Findings,
) -> None:
    """Restore all entries that the cluster takes."""
    rest = list(entries)
    while group := rest[:at_once]:
        warnings, entry = [], group[0]
        try:
            with ledger.commit({one.fact: one.title for one in group}):
                for entry in group:
                    display.show(f"Creating {entry.title}", len(entries) - len(rest), len(entries))
                    warnings += [f"{entry.title}: {one}" for one in execute(target, entry)]
        except StatementFailed as failure:
            findings.refusals.append(f"{entry.title}: {failure.reason}")
            findings.refused[entry.fact] = entry.title
            rest.remove(entry)
        else:
            findings.warnings += warnings
            del rest[:at_once]


def reconcile(
    target: Session,
    ledger: Ledger,
    entries: Sequence[Entry],
    reprint: Callable[[Sequence[Entry]], list[Entry]],
    *,
    accepts_loss: bool,
) -> None:
    """Raises ImportProblem if the source has changed or lost a restored entry, and the cluster hasn't.

    Args:
        reprint: restores entries and dumps them again, since a restore changes how some expressions print.
    """
    wanted = {one.fact: one.title for one in entries}
    restored = {fact: title for fact, title in ledger.facts.items() if fact.startswith(_PREFIX) and title}
    if not restored or restored.keys() == {
        one.fact for one in entries if one.stage != "last" or one.fact in restored
    }:
        return
    gone = {fact: title for fact, title in restored.items() if fact not in wanted}
    own = dump(target)
    present = {one.fact: one.title for one in own}
    differing = {title for _, title in wanted.items() ^ present.items() if title in gone.values()}
    unlike = set() if accepts_loss else set(differing)
    if unlike & {*wanted.values()} & {*present.values()}:
        theirs, ours = set(reprint(entries)), set(reprint(own))
        unlike -= {one.title for one in theirs} - {one.title for one in theirs ^ ours}
    if unlike:
        raise ImportProblem(
            f"the source's schema has changed: {', '.join(sorted(unlike))}. Make the same change in the cluster, or"
            " undo it, and run this command again. --accept-loss keeps the cluster's version, and --abandon gives up"
        )
    taken = {fact: title for fact, title in wanted.items() if fact in present or title in differing}
    ledger.store(
        {**dict.fromkeys(gone), **{fact: title for fact, title in taken.items() if fact not in restored}}
    )
