"""Brings the cluster's tables in step with the source, verifies them, and keeps them there.

Copying and comparing happen at a *cut*: a snapshot of the source, with the replay paused at exactly its position. Both
sides must be equal there, however busy the source is. So all constraints hold, and any difference is a true one.
"""

from __future__ import annotations

import math
import re
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final, Literal, NoReturn

from ourodb.base import limits
from ourodb.connectors.importing.job import Compared, Display
from ourodb.connectors.moving import (
    blockers,
    drops,
    objects,
    obstacles,
    pg_dump,
    progress,
    replay,
    roles,
    schema,
    source_log,
    strangers,
)
from ourodb.connectors.moving.alignment import Alignment, Cut
from ourodb.connectors.moving.batch import BatchLimit
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.ledger import Ledger
from ourodb.connectors.moving.progress import Progress
from ourodb.connectors.moving.schema_diff import Difference, SchemaDiff, listed
from ourodb.connectors.moving.settings import LocalSettings, local_settings
from ourodb.connectors.moving.tables import (
    Marks,
    Table,
    check_unchanged,
    read_marks,
    read_storage,
    read_tables,
)
from ourodb.connectors.postgresql.session import StatementFailed, identifier
from ourodb.connectors.problems import ImportProblem, LogLost, SourceAway
from ourodb.cql.types.base import quote_string

_RESTRICTION: Final = re.compile(r"acl .*\bREVOKE |(trigger|rule|policy|row security) ", re.DOTALL)
"""Entries with which an operator may have stopped the source's writers."""


class Move:
    """Attributes:
    restarts: since the tables last were in step, by their cause.
    differences: between the schemas, at their last comparison.
    """

    def __init__(self, ends: Ends, display: Display, *, accepts_loss: bool) -> None:
        self.ends, self.display, self.accepts_loss = ends, display, accepts_loss
        self.ledger = Ledger(ends)
        self.batch_limit = BatchLimit()
        self.restarts: Counter[str] = Counter()
        self.tables: list[Table] = []
        self.entries: list[schema.Entry] = []
        self.settings = LocalSettings()
        self.differences: list[Difference] = []
        self._schema_diff = SchemaDiff(ends, self.ledger, display)

    def progress(self, table: Table) -> Progress:
        return progress.of(self.ledger, table)

    def _distrust(self, tables: Sequence[Table]) -> dict[str, Any]:
        """The facts with which these tables are verified anew, from their first chunks."""
        begun = [one for one in tables if self.progress(one).state in ("copied", "verified")]
        return progress.advance(self.ledger, begun, state="copied")

    def _in_state(self, *states: str) -> list[Table]:
        return [one for one in self.tables if self.progress(one).state in states]

    def compared(self) -> list[Compared]:
        return [Compared(**self.progress(one).compared) for one in self.tables]

    def verdict(self) -> str:
        return "Verified" if all(one.is_equal for one in self.compared()) else "DIFFERENT"

    def marks(self) -> Marks:
        source = self.ends.source
        return Marks(source.value("SELECT date_part('epoch', now())"), read_marks(source, self.tables))

    def new_replay(self) -> replay.Replay:
        return replay.Replay(self.ends, self.ledger, self.tables, self.batch_limit)

    def forget_log(self) -> None:
        self.ledger.store({"log": None, **progress.mark_for_repair(self.ledger, progress.names(self.ledger))})

    # The schema

    def dump_source(self) -> list[schema.Entry]:
        return schema.dump(self.ends.source, self.ends.renamed)

    def create_tables(self) -> None:
        """Read the source's schema anew."""
        self.tables, _ = read_tables(self.ends.source)
        unverified = [one for one in self.tables if self.progress(one).state != "verified"]
        obstacles.require_none(obstacles.unreadable(self.ends.source, unverified))
        oids, self.entries = drops.read_oids(self.ends.source), self.dump_source()
        check_unchanged(self.tables, read_tables(self.ends.source)[0])
        drops.follow(self.ends, self.ledger, self.display, oids)
        names = {*self.ledger.facts.get("roles", ()), *roles.of_source(self.ends).attributes}
        self.ledger.store({"roles": sorted(names)})
        for warning in roles.copy(self.ends):
            self.display.say(warning)
        self._schema_diff.reconcile(self.entries, accepts_loss=self.accepts_loss)
        self._refuse_replica_triggers()
        self._make_way_for_primary_keys()
        self._restore("tables", limits.MOVE_IN_ENTRIES_MAX)
        self.settings = local_settings(self.ends.source, self.ends.target)
        self.tables = [replace(one, settings=self.settings) for one in self.tables]
        obstacles.require_none(obstacles.lacking(self.ends.target, self.tables).values())
        self.ledger.watch_tables()
        self._rebuild_old_indexes()

    def _refuse_replica_triggers(self) -> None:
        """The move creates these in its last commit. One that a user has created may have written anywhere."""
        if found := self.ends.target.value(
            """SELECT string_agg(pg_describe_object(tableoid, oid, 0), ', ') FROM (
                SELECT tableoid, oid, tgrelid FROM pg_trigger WHERE tgenabled IN ('A', 'R') AND tgname <> 'ouro_import'
                UNION ALL SELECT tableoid, oid, ev_class FROM pg_rewrite WHERE ev_enabled IN ('A', 'R')) AS firing
            WHERE NOT EXISTS (SELECT FROM pg_depend WHERE objid = tgrelid AND deptype = 'e')"""
        ):
            last = [one.fact for one in self.entries if one.stage == "last" and _RESTRICTION.match(one.title)]
            self.ledger.store(self._distrust(self.tables) | dict.fromkeys(last))
            raise ImportProblem(
                f"the cluster's {found} would fire on replayed rows. Drop it there, and run this command again; the"
                " switch creates those that the source has"
            )

    def _make_way_for_primary_keys(self) -> None:
        """Delete the copy's rows that share a new primary key. The next cut brings back those that the source has."""
        titles = [one.title for one in schema.pending(self.ledger, self.entries, "tables")]
        for table in self._in_state("copying", progress.NEEDS_REPAIR, "copied", "verified"):
            if table.relation.has_primary_key and any(
                one.startswith(f"constraint {table.name} ") for one in titles
            ):
                key = ", ".join(map(identifier, table.relation.key))
                settings = local_settings(self.ends.source, self.ends.target).for_rows
                # If this fails, as for a column that the copy lacks, the refusal of the key names the cause.
                with (
                    suppress(StatementFailed),
                    self.ledger.commit(progress.mark_for_repair(self.ledger, [table.sql])),
                ):
                    self.ends.target.rows(
                        f"""{settings} {table.relation.key_path} DELETE FROM ONLY {table.sql}
                        WHERE ({key}) IN (SELECT {key} FROM ONLY {table.sql} GROUP BY {key} HAVING count(*) > 1)"""
                    )

    def _rebuild_old_indexes(self) -> None:
        """Index entries may have been computed with earlier settings of the source, or in UTC by version 0.4.0."""
        if self.ledger.facts.get("uses settings") == self.settings.digest:
            return
        for table in self._in_state("copying", progress.NEEDS_REPAIR, "copied", "verified"):
            if table.has_computed_index:
                self.display.say(f"Building the indexes of {table.name} again, with the source's settings.")
                with self.ledger.commit({}):
                    self.ends.target.rows(f"{self.settings.for_rows} REINDEX TABLE {table.sql}")
        generating = [one for one in self.tables if one.generated]
        self.ledger.store(self._distrust(generating) | {"uses settings": self.settings.digest})

    def compare_schemas(self) -> list[Difference]:
        """Returns the differences that the operator hasn't accepted before."""
        self.differences = self._schema_diff.find(self.entries)
        return [one for one in self.differences if not one.is_accepted]

    def compare_schemas_after_switch(self) -> list[Difference]:
        self.differences = self._schema_diff.find_after_switch()
        return self.differences

    def report_schemas(self) -> None:
        if found := self.compare_schemas():
            self.display.say(
                f"The schemas differ, which --switch refuses without --accept-loss:{listed(found)}"
            )
        grave = roles.differences(self.ends, self.entries).grave + self.find_strangers()
        if lines := "".join(f"\n  {one}" for one in grave):
            self.display.say(f"The roles differ, which --switch refuses without --accept-loss:{lines}")

    def find_strangers(self) -> list[str]:
        return strangers.find(
            self.ends, self.ends.target_address.database, self.ledger.facts.get("roles", ())
        )

    def _restore(self, stage: schema.Stage, at_once: int) -> None:
        entries = schema.pending(self.ledger, self.entries, stage)
        findings = schema.Findings()
        restrictions = {one.title for one in entries if _RESTRICTION.match(f"{one.title} {one.sql}")}
        if restrictions and self.ledger.facts.get("is built"):
            self.ledger.store(
                {"restrictions": sorted({*self.ledger.facts.get("restrictions", ()), *restrictions})}
            )
        schema.restore(
            self.ends.target, self.ledger, entries, self.display, at_once, findings, self.settings.for_rows
        )
        if not findings.refusals:
            return
        lines = "".join(f"\n  {one}" for one in findings.refusals)
        if not self.accepts_loss:
            raise ImportProblem(f"the cluster refuses this; change the source, or add --accept-loss:{lines}")
        self.display.say(f"Left behind:{lines}")
        self.ledger.store(findings.refused)

    def _build(self) -> None:
        self.display.say("Building indexes and constraints.")
        self._restore("indexes", 1)
        if not self.ledger.facts.get("is built"):
            for number, table in enumerate(self.tables):
                self.display.show(f"Analyzing {table.name}", number, len(self.tables))
                if table.relation.rows:
                    self.ends.target.rows(f"ANALYZE {table.sql}")
            self.ledger.store({"is built": True})

    def refresh_views(self, marks: Marks) -> None:
        present = objects.views(self.ends.target, self.entries, self.settings)
        for name, view in objects.views(self.ends.source, self.entries, self.settings).items():
            if name not in present:
                continue
            fact, mark = f"view {name}", [marks.by_oid.get(view.oid), present[name].oid, self.settings.digest]
            if self.ledger.facts.get(fact) != mark or present[name].refresh != view.refresh:
                self.display.say(f"Computing the {view.title} anew.")
                with self.ledger.commit({fact: mark}):
                    self.ends.target.rows(view.refresh)

    # The rows

    def copy_once(self) -> None:
        """Make the cluster's database equal to one snapshot, without a log."""
        storage = read_storage(self.ends.source)
        self.create_tables()
        self.forget_log()
        self._distrust_touched()
        marks = self.marks()
        with self.ends.snapshot() as snapshot:
            missed = self.align(self.tables, Cut(snapshot, marks))
            missed = missed or self.align(self._in_state("copied"), Cut(snapshot, marks))
        changed = [name for name, _ in storage ^ read_storage(self.ends.source)] + [
            one.name for one in missed
        ]
        if changed:
            raise LogLost(f"the source has created, truncated or rewritten {min(changed)} during the copy")
        self._build()
        self.refresh_views(marks)
        self.copy_objects()

    def copy_objects(self) -> objects.Objects:
        ends = self.ends
        return objects.copy(ends.source, ends.target, partial(self.ledger.commit, {}), ends.renamed)

    def prepare(self, again: Literal["none", "changed", "all"]) -> None:
        """Do what is missing until all tables are verified.

        Args:
            again: which verified tables to compare once more; "changed" goes by their marks.
        """
        self.create_tables()
        if not self.ledger.facts.get("log"):
            self.display.say(
                f"Beginning the source's slot {self.ends.name}; that waits for open transactions."
            )
            self.forget_log()
            with blockers.named(self.ends, self.display):
                source_log.begin(self.ends, self.ledger, self.tables)
        else:
            with blockers.named(self.ends, self.display):
                source_log.update(self.ends, self.ledger, self.tables)
            if not replay.last_commit(self.ledger):
                self.ledger.store(self._distrust(self.tables))
        self._distrust_touched()
        behind = self._in_state("empty", "copying", progress.NEEDS_REPAIR)
        if (
            behind
            or not self.ledger.facts.get("is built")
            or schema.pending(self.ledger, self.entries, "indexes")
        ):
            marks = self._align_at_cuts(behind, self._needed_by_build())
            self._build()
        now = self.marks().by_oid
        if wanted := [
            one
            for one in self.tables
            if self.progress(one).state != "verified"
            or progress.has_parts(self.ledger, one, "verify")
            or not (self.accepts_loss or Compared(**self.progress(one).compared).is_equal)
            or again == "all"
            or (again == "changed" and self.progress(one).mark != now.get(one.oid))
        ]:
            marks = self._align_at_cuts(wanted)
        if behind or wanted:
            self.refresh_views(marks)
            self.copy_objects()

    def _needed_by_build(self) -> list[Table]:
        """The tables that the replay can't bring to the cut, and whose old rows could fail a new constraint."""
        pending = "".join(one.sql for one in schema.pending(self.ledger, self.entries, "indexes"))
        has_references = "FOREIGN KEY" in pending or "ATTACH PARTITION" in pending
        # A new partition constrains its parent's default partition, which no statement names.
        named = self.ends.source.rows(
            f"""SELECT own FROM unnest(ARRAY{[one.oid for one in self.tables if one.logged != "all"]}::oid[]) AS own,
                LATERAL (SELECT own UNION SELECT partrelid FROM pg_partition_ancestors(own)
                    JOIN pg_partitioned_table ON partdefid = relid) AS constrained (oid)
            JOIN pg_class USING (oid) WHERE strpos({quote_string(pending)}, quote_ident(relname)) > 0"""
        )
        return [
            one
            for one in self.tables
            if one.logged != "all"
            and ((one.oid,) in named or (has_references and (one.is_unique or one.constraints != "{}")))
        ]

    def _distrust_touched(self) -> None:
        if not self.ledger.is_touched():
            return
        facts: dict[str, Any] = {}
        with self.ledger.commit(facts):
            names = [".".join(map(identifier, one)) for one in self.ledger.take_touched()]
            facts |= self._distrust([one for one in self.tables if one.sql in names])
            was_verified = any(one.sql in names for one in self._in_state("verified"))
        if was_verified:
            self.display.say("Others have changed the cluster's database. The move undoes their writes.")

    def catch_up(self, running: replay.Replay, end: int = 0) -> None:
        for lag_s in running.run(end or source_log.marker(self.ends)):
            self.display.show(f"Catching up: {running.changes:,} changes, lag {lag_s:,.1f} s")

    @contextmanager
    def _cut(self) -> Iterator[Cut]:
        """The replay catches up first, since the snapshot holds the source's vacuum back."""
        with closing(self.new_replay()) as running:
            self.catch_up(running)
            marks = self.marks()
            self.display.show("Waiting for the source's open transactions")
            with ExitStack() as held:
                with blockers.named(self.ends, self.display):
                    snapshot, position = held.enter_context(source_log.cut(self.ends))
                self.catch_up(running, position)
                running.close()
                yield Cut(snapshot, marks, time.monotonic() + self._cut_s())

    def _cut_s(self) -> float:
        """How long the replay rests. It waits for the indexes if it needs one to find the rows of a large table."""
        needs_index = not self.ledger.facts.get("is built") and any(
            one.logged == "all"
            and one.key
            and not one.is_keyed_by_primary
            and one.relation.rows > self.batch_limit.rows
            for one in self.tables
        )
        return math.inf if needs_index else limits.MOVE_IN_CUT_S

    def _align_at_cuts(self, tables: Sequence[Table], at_last: Sequence[Table] = ()) -> Marks:
        """Take cuts until the tables are done, with ``at_last`` equal at the last one. Returns that one's marks."""
        misses = 0
        while misses <= limits.MOVE_IN_RESTARTS_MAX:
            with self._cut() as cut:
                others = [one for one in at_last if one not in tables]
                tables = self.align(tables, cut) or self.align(others, cut)
            if not tables:
                return cut.marks
            if time.monotonic() < cut.deadline_s:
                misses += 1
                self.display.say(
                    f"The source has truncated or rewritten {tables[0].name}, which needs a newer snapshot."
                )
        raise SourceAway(f"the source keeps truncating or rewriting {tables[0].name}")

    def align(self, tables: Sequence[Table], cut: Cut) -> list[Table]:
        """Copy the empty ones of these tables, and verify the others.

        Returns those that are unfinished at the deadline, or whose rows the snapshot can't see any more.
        """
        alignment = Alignment(
            self.ends, self.ledger, self.display, cut, self.batch_limit.rows, accepts_loss=self.accepts_loss
        )
        return alignment.run(tables)

    def follow(self) -> NoReturn:
        while True:
            self.prepare("changed")
            self.report_schemas()
            with closing(self.new_replay()) as running:
                self.catch_up(running)
                self._follow_until_news(running)

    def _follow_until_news(self, running: replay.Replay) -> None:
        """Returns once the source has another schema, or others have written to the cluster."""
        is_ready, dump_at_s = False, time.monotonic() + limits.IMPORT_SCHEMA_CHECK_S
        for lag_s in running.run(None):
            if not is_ready and lag_s <= limits.IMPORT_GUARD_S:
                is_ready = True
                self.restarts.clear()
                self.display.say(
                    f"{self.verdict()}, and in step. Stop the source's writers, and run this with --switch."
                )
            self.display.show(f"Following: {running.changes:,} changes, lag {lag_s:,.1f} s")
            if self.ledger.is_touched():
                return
            if (now_s := time.monotonic()) > dump_at_s:
                text = pg_dump.run(self.ends.source, gives_way=True)
                if text is not None and list(schema.parse(text, self.ends.renamed)) != self.entries:
                    return
                pause_s = (time.monotonic() - now_s) / limits.IMPORT_SCHEMA_CHECK_SHARE
                dump_at_s = now_s + max(pause_s, limits.IMPORT_SCHEMA_CHECK_S)
