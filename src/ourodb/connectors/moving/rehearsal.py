"""Tries a move in a scratch database of the cluster. It only reads the source.

The cluster itself judges the schema, so no second list of its features exists. Then the rehearsal changes some of the
source's rows as the replay would, and sets that time against the source's counters of writes.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Final, get_args

from ourodb.base import limits
from ourodb.connectors.importing.job import Display
from ourodb.connectors.moving import database, exclusions, objects, schema, settings, source_log
from ourodb.connectors.moving.batch import Batch, Row, fetch
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.estimate import Estimate, log_position, time_stages
from ourodb.connectors.moving.ledger import Ledger
from ourodb.connectors.moving.tables import Table, read_tables
from ourodb.connectors.postgresql.session import Session, StatementFailed, identifier
from ourodb.connectors.problems import SourceAway

_UNDEFINED: Final = ("42883", "42P01", "42704")
"""SQLSTATEs: a function, a table, another object."""


@dataclass
class Rehearsal(schema.Findings):
    """Attributes:
    needs: statements that the source lacks for ``--follow``.
    written_per_s, replayed_per_s: rows. The second is 0 if there were none to try.
    """

    needs: Sequence[str] = ()
    tables: int = 0
    rows: int = 0
    written_per_s: float = 0
    replayed_per_s: float = 0
    estimate: Estimate = field(default_factory=Estimate)

    @property
    def can_catch_up(self) -> bool | None:
        return self.replayed_per_s > self.written_per_s if self.replayed_per_s else None


def _scratch(ends: Ends) -> Ends:
    scratch = Ends(
        ends.source_address, replace(ends.target_address, database=ends.name), ends.name, ends.jobs
    )
    scratch.exclude(ends.excluded)
    return scratch


def clean_up(ends: Ends) -> None:
    with closing(_scratch(ends)) as scratch:
        database.drop(scratch)
        database.drop_stand_ins(scratch.server)


@contextmanager
def _cleaned_scratch(ends: Ends) -> Iterator[Ends]:
    clean_up(ends)
    try:
        with closing(_scratch(ends)) as scratch:
            yield scratch
    finally:
        with suppress(SourceAway):
            clean_up(ends)


def reprint(
    ends: Ends, display: Display, entries: Sequence[schema.Entry]
) -> tuple[list[schema.Entry], set[str]]:
    """Restore entries in a database like the copy, and dump them again. Also returns the refused ones' titles.

    The database has this run's name, since a run that is being replaced may still use and drop its own.
    """
    address, findings = replace(ends.target_address, database=f"{ends.name}_{ends.run}"), schema.Findings()
    with closing(Ends(ends.target_address, address, ends.name)) as scratch:
        database.create(scratch)
        try:
            ledger = Ledger(scratch)
            ledger.create({})
            for stage in get_args(schema.Stage):
                wanted = schema.pending(ledger, entries, stage)
                schema.restore(scratch.target, ledger, wanted, display, limits.MOVE_IN_ENTRIES_MAX, findings)
            return schema.dump(scratch.target, gives_way=False), set(findings.refused.values())
        finally:
            database.drop(scratch)


def drop_reprints(ends: Ends) -> None:
    """Drop the databases that interrupted calls of ``reprint`` have left."""
    for (name,) in ends.server.rows(
        f"SELECT datname FROM pg_database WHERE datname ~ '^{ends.name}_[0-9a-f]+$'"
    ):
        ends.server.rows(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")


def rehearse(ends: Ends, display: Display) -> Rehearsal:
    display.say("Rehearsing in a scratch database.")
    tables, _ = read_tables(ends.source)
    found = Rehearsal(
        needs=source_log.needs(ends.source), tables=len(tables), rows=sum(one.relation.rows for one in tables)
    )
    found.refusals += _too_large(ends.source, tables, display)
    found.warnings += _warnings(ends.source, tables)
    if ends.excluded:
        found.warnings.append(exclusions.describe(ends.source))
    with _cleaned_scratch(ends) as scratch:
        _try(scratch, tables, found, display)
    return found


def _try(scratch: Ends, tables: Sequence[Table], found: Rehearsal, display: Display) -> None:
    began_s, before, logged = time.monotonic(), _writes(scratch.source), log_position(scratch.source)
    try:
        database.create(scratch)
    except StatementFailed as failure:
        found.refusals.append(f"the database: {failure.reason}")
        return
    if kept := database.create_stand_ins(scratch):
        found.warnings.append(
            f"The cluster keeps its own passwords and powers for the roles {', '.join(kept)}"
        )
    ledger = Ledger(scratch)
    ledger.create({})
    found.warnings += database.kept_role_settings(scratch, kept)
    found.warnings += settings.left_behind(scratch.source, scratch.target)
    found.warnings += settings.assumed_time_zone(scratch.source)
    entries = schema.dump(scratch.source)
    for stage in get_args(schema.Stage):
        if stage == "indexes":
            display.show("Timing the copy")
            found.estimate = time_stages(scratch, tables)
        if stage == "last":
            time.sleep(max(0, began_s + limits.MOVE_IN_WATCH_S - time.monotonic()))
            after, seconds = _writes(scratch.source), time.monotonic() - began_s
            rates = {one: max(0, after.get(one.oid, 0) - before.get(one.oid, 0)) / seconds for one in tables}
            log_bytes_per_s = (log_position(scratch.source) - logged) / seconds
            display.show("Timing the replay")
            _time_replay(
                scratch, ledger, {one: rates[one] for one in tables if one.logged != "nothing"}, found
            )
            replay_share = found.written_per_s / found.replayed_per_s if found.replayed_per_s else 0
            found.estimate.add_writes(replay_share, log_bytes_per_s)
            found.warnings += _log_warnings(scratch.source, found.estimate)
            display.show("Trying some rows of each table")
            _try_functions(scratch, ledger, tables, entries, found)
        wanted = schema.pending(ledger, entries, stage)
        schema.restore(scratch.target, ledger, wanted, display, limits.MOVE_IN_ENTRIES_MAX, found)


def _log_warnings(source: Session, estimate: Estimate) -> Iterator[str]:
    if most := source.value(
        f"""SELECT current_setting(name) FROM pg_settings WHERE CASE name WHEN 'max_slot_wal_keep_size'
            THEN setting::int8 << 20 BETWEEN 0 AND {(estimate.log_bytes or 0) - 1} END"""
    ):
        yield f"The source's max_slot_wal_keep_size of {most} is less than the move needs; raise it"


def _try_functions(
    scratch: Ends, ledger: Ledger, tables: Sequence[Table], entries: Sequence[schema.Entry], found: Rehearsal
) -> None:
    """Only rows make a check, an index or a view call its functions. These don't get the application's search path."""

    @contextmanager
    def trying(title: str) -> Iterator[None]:
        try:
            yield
        except StatementFailed as failure:
            if failure.code in _UNDEFINED and title not in found.refused.values():
                advice = "if a function of yours names it, use ALTER FUNCTION ... SET search_path"
                found.refusals.append(f"{title}: {failure.reason}; {advice}")

    for table in tables:
        with trying(f"table {table.name}"):
            sample = _sample(scratch.source, table, limits.MOVE_IN_SAMPLE_ROWS_MAX)
            if sample and not scratch.target.rows(f"SELECT FROM ONLY {table.sql} LIMIT 1"):
                _write(scratch, ledger, [_insertion(table, sample)])
            if sample and table.has_computed_index:
                scratch.target.rows(f"REINDEX TABLE {table.sql}")
    for view in objects.views(scratch.source, entries, settings.LocalSettings()).values():
        with trying(view.title):
            scratch.target.rows(view.refresh)


def _writes(source: Session) -> dict[int, int]:
    return dict(source.rows("SELECT relid, n_tup_ins + n_tup_upd + n_tup_del FROM pg_stat_user_tables"))


def _time_replay(scratch: Ends, ledger: Ledger, rates: dict[Table, float], found: Rehearsal) -> None:
    """Time one batch with the source's mix of tables. The changes of a small table fold in it, as they will."""
    found.written_per_s = round(sum(rates.values()))
    busiest = sorted(rates, key=lambda one: (-rates[one], -one.relation.rows))
    changes, samples = 0, {}
    for table in busiest[: limits.MOVE_IN_TRIAL_TABLES_MAX]:
        share = rates[table] / rates[busiest[0]] if found.written_per_s else 1
        count = round(share * limits.MOVE_IN_TRIAL_ROWS_MAX)
        # The table may be among the refusals.
        with suppress(StatementFailed):
            if sample := _sample(scratch.source, table, count):
                _write(scratch, ledger, [_insertion(table, sample)])
                samples[table] = sample
                folds = found.written_per_s and len(sample) >= table.relation.rows and table.key
                changes += count if folds else len(sample)
    with suppress(StatementFailed):
        in_place = dict(
            scratch.source.rows(
                "SELECT relid, n_tup_hot_upd / (1 + n_tup_ins + n_tup_upd + n_tup_del)::float8 FROM pg_stat_user_tables"
            )
        )
        began_s = time.monotonic()
        _write(
            scratch,
            ledger,
            [_changes(one, sample, in_place.get(one.oid, 0)) for one, sample in samples.items()],
        )
        found.replayed_per_s = round(changes / (time.monotonic() - began_s))


def _sample(source: Session, table: Table, count: int) -> list[Row]:
    bytes_max = limits.MOVE_IN_BATCH_BYTES_MAX // limits.MOVE_IN_TRIAL_TABLES_MAX
    return fetch(
        source,
        f"""SELECT {table.column_list} FROM (
            SELECT *, sum(octet_length({table.row_text})) OVER (ROWS UNBOUNDED PRECEDING) AS ouro_import
            FROM {table.rows} LIMIT {count}) AS first WHERE ouro_import < {bytes_max}""",
    )


def _insertion(table: Table, sample: Sequence[Row]) -> Batch:
    batch = Batch(table)
    for row in sample:
        batch.add(None, row)
    return batch


def _changes(table: Table, sample: Sequence[Row], share_in_place: float) -> Batch:
    """Update this share of the rows without touching an index, and write the others anew with all their entries."""
    batch = Batch(table)
    for number, row in enumerate(sample):
        if table.key and number < share_in_place * len(sample):
            batch.add(row, row)
            continue
        if table.is_unique:
            batch.add(row, None)
        batch.add(None, row)
    return batch


def _write(scratch: Ends, ledger: Ledger, batches: Sequence[Batch]) -> None:
    with ledger.commit({}):
        for batch in batches:
            batch.write(scratch.target)


def _too_large(source: Session, tables: Sequence[Table], display: Display) -> Iterator[str]:
    """Only a table with that much in long values is read, and these are not fetched."""
    most = limits.GATEWAY_VALUE_BYTES_MAX
    long = source.rows(
        f"SELECT oid FROM pg_class WHERE reltoastrelid <> 0 AND pg_relation_size(reltoastrelid) > {most}"
    )
    for table in (one for one in tables if (one.oid,) in long):
        display.show(f"Looking for large rows in {table.name}")
        size = " + ".join(
            f"coalesce(pg_column_size({identifier(one)}), 0)::int8" for one in table.relation.attributes
        )
        if count := source.value(f"SELECT count(*) FROM ONLY {table.sql} WHERE {size} > {most}"):
            yield f"table {table.name}: rows of over {most >> 20} MiB: {count:,}"
    [(total, largest)] = source.rows(
        """SELECT coalesce(sum(size + 2048), 0), coalesce(max(size), 0) FROM pg_largeobject_metadata,
            lo_open(oid, x'40000'::int) AS file, lo_lseek64(file, 0, 2) AS size, lo_close(file + 0 * sign(size)::int)"""
    )
    if total > (most := limits.MOVE_IN_LARGE_OBJECTS_BYTES_MAX):
        yield f"large objects: together they have over {most >> 20} MiB"
    if largest > (most := limits.MOVE_IN_LARGE_OBJECT_BYTES_MAX):
        yield f"large objects: one has over {most >> 20} MiB"


def _warnings(source: Session, tables: Sequence[Table]) -> Iterator[str]:
    for table in tables:
        if table.logged != "all" and table.condition is None:
            lacks = "updates and deletions" if table.logged == "inserts" else "changes"
            can_mend = table.relation.is_logged and len(table.columns) == len(table.relation.attributes)
            advice = f". To avoid that: ALTER TABLE {table.sql} REPLICA IDENTITY FULL" if can_mend else ""
            if table.needs_owner:
                advice = ". To avoid that, import as its owner, or leave it out with --exclude-table"
            yield (
                f"The log lacks the {lacks} of {table.name}, so the switch may have to read it"
                f" (about {table.relation.rows:,} rows){advice}"
            )
        elif not (table.key or table.relation.key) and table.relation.rows > limits.MOVE_IN_BATCH_ROWS_MAX:
            yield (
                f"The replay reads all of {table.name} for each batch with updates or deletions of it, and may then"
                " fall behind. To avoid that, give it a primary key"
            )
    if not database.shows_passwords(source):
        yield "Roles arrive without their passwords, which only a superuser of the source can read"
    own = "(SELECT oid FROM pg_database WHERE datname = current_database())"
    for test, warning in (
        (
            "WHERE current_setting('max_prepared_transactions') <> '0'",
            "The cluster refuses PREPARE TRANSACTION, which the source allows",
        ),
        (f"FROM pg_subscription WHERE subdbid = {own}", "The source's subscriptions stay behind"),
        (
            "FROM pg_class WHERE reltablespace <> 0 AND NOT relisshared",
            "Tables and indexes lose their tablespaces",
        ),
    ):
        if source.rows(f"SELECT {test} LIMIT 1"):
            yield warning
