"""Compares the schemas of the source and the cluster, by the entries of both dumps.

Equal objects may print differently: a restore rewrites some expressions, and so does another version of PostgreSQL.
Texts that differ are therefore restored in a scratch database, and dumped again. That is slow, so the ledger keeps the
verdict on each pair of texts, and the switch finds those of the follower.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from typing import Final, Literal, NamedTuple

from ourodb.connectors.importing.job import Display
from ourodb.connectors.moving import rehearsal, schema
from ourodb.connectors.moving.ends import EXCLUSION_SETTING, Ends, digest
from ourodb.connectors.moving.ledger import Ledger
from ourodb.connectors.moving.schema import Entry
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types.base import quote_string

Verdict = Literal["equal", "refused", "differs"]

_FIRING: Final = re.compile(r"(?m)^ALTER TABLE .* (DISABLE|ENABLE( ALWAYS| REPLICA)?) (TRIGGER|RULE) .*$")
_OWN_EXTENSION: Final = ("extension ourodb", "EXTENSION ourodb")


class Difference(NamedTuple):
    """Attributes:
    source, cluster: the object's statements on each side; empty where it is missing.
    is_accepted: the operator has agreed to it already.
    """

    title: str
    source: str
    cluster: str
    is_accepted: bool

    def __str__(self) -> str:
        if self.source and self.cluster:
            return f"{self.title}: differs"
        return f"{self.title}: only in the {'source' if self.source else 'cluster'}"

    def details(self) -> Iterable[str]:
        """The lines that only one side has."""
        theirs, ours = self.source.splitlines(), self.cluster.splitlines()
        yield from (f"source:  {line}" for line in theirs if line and line not in ours)
        yield from (f"cluster: {line}" for line in ours if line and line not in theirs)


def listed(differences: Iterable[Difference], *, with_details: bool = False) -> str:
    return "".join(
        f"\n  {one}" + "".join(f"\n    {line}" for line in one.details() if with_details)
        for one in differences
    )


class SchemaDiff:
    def __init__(self, ends: Ends, ledger: Ledger, display: Display) -> None:
        self._ends, self._ledger, self._display = ends, ledger, display

    def find(self, entries: Sequence[Entry]) -> list[Difference]:
        """Compare the cluster with the source's entries, except those that the move's last commit will restore."""
        own = schema.dump(self._ends.target, gives_way=False)
        present, last = {one.title for one in own}, schema.pending(self._ledger, entries, "last")
        if made := {one.fact: one.title for one in last if one.title in present}:
            self._ledger.store(made)
        later = {one.title for one in last}
        return self._compare(entries, own, present | ({one.title for one in entries} - later))

    def find_after_switch(self) -> list[Difference]:
        """Compare all of both sides. The ledger is gone, and the way back has turned some triggers and rules off."""
        entries, own = (
            [
                replace(one, sql=_FIRING.sub("", one.sql).strip())
                for one in dumped
                if not one.title.endswith(_OWN_EXTENSION)
            ]
            for dumped in (
                schema.dump(self._ends.source, self._ends.renamed),
                self._dump_without_excluded(),
            )
        )
        theirs, ours = _texts(entries), _texts(own)
        titles = [title for title in sorted({*theirs, *ours}) if theirs[title] != ours[title]]
        verdicts = self._judge(entries, own, titles) if titles else {}
        return [
            Difference(title, theirs[title], ours[title], is_accepted=False)
            for title in titles
            if verdicts.get(title) not in ("equal", "refused")
        ]

    def _dump_without_excluded(self) -> list[Entry]:
        """The cluster may have its own table under the name of one that has stayed in the source."""
        pattern = self._ends.source.value(f"SELECT current_setting('{EXCLUSION_SETTING}', true)") or ""
        self._ends.target.rows(f"SET {EXCLUSION_SETTING} = {quote_string(pattern)}")
        entries = schema.dump(self._ends.target, gives_way=False)
        self._ends.target.rows(f"RESET {EXCLUSION_SETTING}")
        return entries

    def reconcile(self, entries: Sequence[Entry], *, accepts_loss: bool) -> None:
        """Record the source's migrations that the cluster has too, so that only new objects remain to be restored.

        Raises:
            ImportProblem: the source has changed or dropped a restored object, and the cluster hasn't.
        """
        restored, wanted = schema.restored(self._ledger), {one.fact for one in entries}
        gone = {fact: title for fact, title in restored.items() if fact not in wanted}
        new = [one for one in entries if one.fact not in restored]
        if not restored or (not gone and all(one.stage == "last" for one in new)):
            return
        own = schema.dump(self._ends.target, gives_way=False)
        titles = {*gone.values(), *(one.title for one in new)} & {one.title for one in own}
        differing = {one.title for one in self._compare(entries, own, titles)}
        changed = differing & {*gone.values()}
        if changed and not accepts_loss:
            hint = ". If privileges were only revoked to stop the writers, use --switch --accept-loss"
            raise ImportProblem(
                f"the source's schema has changed: {', '.join(sorted(changed))}. Make the same change in the"
                " cluster, or undo it, and run this command again. --accept-loss keeps the cluster's version, and"
                " --abandon gives up" + (hint if all(title.startswith("acl ") for title in changed) else "")
            )
        settled, present = (titles - differing) | changed, set(own)
        taken = {one.fact: one.title for one in new if one.title in settled or one in present}
        self._ledger.store({**dict.fromkeys(gone), **taken})

    def _compare(
        self, entries: Sequence[Entry], own: Sequence[Entry], titles: Collection[str]
    ) -> list[Difference]:
        theirs, ours = _texts(entries), _texts(own)
        facts = {
            title: f"compared {digest(title, theirs[title], ours[title])}"
            for title in sorted(titles)
            if theirs[title] != ours[title]
        }
        if unknown := [title for title, fact in facts.items() if not self._ledger.facts.get(fact)]:
            verdicts = self._judge(entries, own, unknown)
            self._ledger.store({facts[title]: verdict for title, verdict in verdicts.items()})
        found = []
        for title, fact in facts.items():
            if (verdict := self._ledger.facts.get(fact)) != "equal":
                is_prepared = not (self._ledger.facts["creates"] or theirs[title]) and schema.PREPARED.match(
                    title
                )
                found.append(
                    Difference(title, theirs[title], ours[title], verdict == "refused" or bool(is_prepared))
                )
        return found

    def _judge(
        self, entries: Sequence[Entry], own: Sequence[Entry], titles: Sequence[str]
    ) -> dict[str, Verdict]:
        """An object that the cluster has, but that the scratch database refuses, gets no verdict."""
        ours = _texts(own)
        printed, refused = rehearsal.reprint(self._ends, self._display, entries)
        theirs = _texts(printed)
        verdicts: dict[str, Verdict] = {
            title: "refused" if title in refused else "equal"
            for title in titles
            if theirs[title] == ours[title]
        }
        rest = [title for title in titles if title not in verdicts and title not in refused]
        if any(theirs[title] and ours[title] for title in rest):
            printed, refused = rehearsal.reprint(self._ends, self._display, own)
            ours = _texts(printed)
        for title in rest:
            if title not in refused:
                verdicts[title] = "equal" if theirs[title] and theirs[title] == ours[title] else "differs"
        return verdicts


def _texts(entries: Iterable[Entry]) -> defaultdict[str, str]:
    """The statements by title, which several entries may share. The order of one grantor's grants doesn't count."""
    parts: dict[str, list[str]] = defaultdict(list)
    for one in entries:
        is_unordered = one.title.startswith("acl ") and "SESSION AUTHORIZATION" not in one.sql
        parts[one.title] += one.sql.splitlines() if is_unordered else [one.sql]
    return defaultdict(
        str,
        {
            title: "\n".join(sorted(texts, key=lambda text: (text.startswith("GRANT"), text)))
            for title, texts in parts.items()
        },
    )
