"""Tries a move in a scratch database of the cluster. It only reads the source.

The cluster itself judges the schema and some rows, so no second list of its features exists. All other checks are
functions that the move calls too. Then the rehearsal changes some of the source's rows as the replay would, and sets
that time against the source's counters of writes.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, get_args

from ourodb.base import limits
from ourodb.connectors.importing.job import Display
from ourodb.connectors.moving import (
    blockers,
    database,
    exclusions,
    large_rows,
    logins,
    objects,
    obstacles,
    roles,
    rows,
    schema,
    settings,
    source_log,
    strangers,
    transaction_ids,
)
from ourodb.connectors.moving.batch import TOO_LARGE, Batch, Row, fetch
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.estimate import Estimate, log_position, time_stages
from ourodb.connectors.moving.ledger import Ledger
from ourodb.connectors.moving.tables import Table, read_tables
from ourodb.connectors.postgresql.session import Session, StatementFailed
from ourodb.connectors.problems import SourceAway

_UNDEFINED: Final = ("42883", "42P01", "42704")
"""SQLSTATEs: a function, a table, another object."""
_OF_ANY_ROWS: Final = ("42", "0A")
"""Classes of SQLSTATEs that don't come from a sample's being small: names, rights, features."""
_AT_SWITCH: Final = "The switch will refuse: {}"


@dataclass
class Rehearsal(schema.Findings):
    """Attributes:
    obstacles: those of the refusals that ``--accept-loss`` doesn't pass.
    needs: statements that the source lacks for ``--follow``.
    written_per_s, replayed_per_s: rows. The second is 0 if there were none to try.
    """

    obstacles: list[str] = field(default_factory=list)
    needs: Sequence[str] = ()
    tables: int = 0
    rows: int = 0
    written_per_s: float = 0
    replayed_per_s: float = 0
    estimate: Estimate = field(default_factory=Estimate)

    @property
    def can_catch_up(self) -> bool | None:
        return self.replayed_per_s > self.written_per_s if self.replayed_per_s else None

    def add_obstacles(self, found: Iterable[str]) -> None:
        for obstacle in found:
            self.obstacles.append(obstacle)
            self.refusals.append(obstacle)


def _scratch(ends: Ends) -> Ends:
    scratch = Ends(
        ends.source_address, replace(ends.target_address, database=ends.name), ends.name, ends.jobs
    )
    scratch.exclude(ends.excluded)
    scratch.renamed = ends.renamed
    return scratch


def clean_up(ends: Ends) -> None:
    with closing(_scratch(ends)) as scratch:
        database.drop(scratch)
        roles.drop_stand_ins(scratch.server)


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


def rehearse(ends: Ends, display: Display, *, is_prepared: bool) -> Rehearsal:
    """Args:
    is_prepared: the operator has created the target, so the scratch database begins as its copy.
    """
    refusals = database.check_existing(ends) if is_prepared else []
    display.say("Rehearsing in a scratch database.")
    tables, _ = read_tables(ends.source)
    found = Rehearsal(
        needs=source_log.needs(ends.source), tables=len(tables), rows=sum(one.relation.rows for one in tables)
    )
    found.refusals += refusals
    found.warnings += [*_warnings(ends.source, tables), *blockers.forecast(ends.source)]
    if ends.excluded:
        found.warnings.append(exclusions.describe(ends.source))
    found.add_obstacles(obstacles.unreadable(ends.source, tables))
    if found.obstacles:
        found.warnings.append("The schema and the rows are tried only once all of the source can be read")
        return found
    with _cleaned_scratch(ends) as scratch:
        try:
            database.create(scratch, ends.target if is_prepared else None)
        except StatementFailed as failure:
            advice = "install its locale on the cluster's machines, or create the target with another one"
            found.add_obstacles([f"the database: {failure.reason}; {advice}"])
            return found
        found.refusals += [] if refusals else database.other_order(ends.source, scratch.target)
        found.refusals += large_rows.refusals(scratch, tables, display)
        roles.create_stand_ins(scratch)
        entries = schema.dump(scratch.source, ends.renamed)
        _try_roles(ends, scratch, entries, found)
        if is_prepared:
            _prepare_like(ends.target, scratch, entries, found)
        _try(scratch, tables, entries, found, display)
    return found


def _try_roles(ends: Ends, scratch: Ends, entries: Sequence[schema.Entry], found: Rehearsal) -> None:
    """The roles are rolled back, since they could log in. The scratch database keeps the source's settings."""
    grave, minor = roles.differences(scratch, entries)
    found.refusals += grave
    found.warnings += [*roles.describe_new_names(scratch, entries), *minor, *roles.kept_settings(scratch)]
    # With such a setting, nobody could log in to the scratch database either.
    lacking = [
        f"the database: its settings preload the library {name}, which the cluster lacks; install it on every machine,"
        " or use ALTER DATABASE ... RESET in the source"
        for name in sorted(database.preloaded(scratch.source).get(None, ()))
        if database.lacks_library(scratch, name)
    ]
    found.add_obstacles(lacking)
    try:
        scratch.target.rows("BEGIN")
        found.warnings += roles.copy(scratch)
        scratch.target.rows("ROLLBACK")
        if not lacking:
            found.warnings += database.copy_properties(scratch)
    except StatementFailed as failure:
        found.add_obstacles([f"the roles: {failure.reason}"])
    # Only a new session has the database's settings.
    scratch.target.close()
    found.warnings += logins.warnings(scratch, ends.target_address.database)
    found.warnings += map(_AT_SWITCH.format, strangers.find(scratch, ends.target_address.database))


def _prepare_like(target: Session, scratch: Ends, entries: Sequence[schema.Entry], found: Rehearsal) -> None:
    """Give the scratch database what the operator's has. The switch would refuse most of that as a difference."""
    titles = {one.title for one in entries}
    for entry in schema.dump(target, gives_way=False):
        with suppress(StatementFailed):
            schema.execute(scratch.target, entry)
        if entry.title not in titles and not schema.PREPARED.match(entry.title):
            found.refusals.append(f"{entry.title}: only in the cluster's database; remove it there")


def _try(
    scratch: Ends,
    tables: Sequence[Table],
    entries: Sequence[schema.Entry],
    found: Rehearsal,
    display: Display,
) -> None:
    began_s, before, logged = time.monotonic(), _writes(scratch.source), log_position(scratch.source)
    ledger = Ledger(scratch)
    ledger.create({})
    found.warnings += map(_AT_SWITCH.format, settings.carry_over(scratch.source, scratch.target))
    found.warnings += settings.assumed_time_zone(scratch.source)
    found.warnings += transaction_ids.way_back_warnings(scratch.source)
    local = settings.local_settings(scratch.source, scratch.target)

    def restore(stage: schema.Stage) -> None:
        wanted = schema.pending(ledger, entries, stage)
        schema.restore(
            scratch.target, ledger, wanted, display, limits.MOVE_IN_ENTRIES_MAX, found, local.for_rows
        )

    restore("tables")
    lacking = obstacles.lacking(scratch.target, tables)
    # This is no obstacle, since the operator can create a table only once the move has begun.
    found.refusals += [
        f"with --accept-loss the move begins, but stops because {text}"
        for table, text in lacking.items()
        if _is_current(scratch.source, table)
    ]
    tables = [replace(one, settings=local) for one in tables if one not in lacking]
    trying = partial(_trying, scratch.source, found)
    display.show("Timing the copy")
    found.estimate = time_stages(scratch, tables, trying)
    restore("indexes")
    time.sleep(max(0, began_s + limits.MOVE_IN_WATCH_S - time.monotonic()))
    after, seconds = _writes(scratch.source), time.monotonic() - began_s
    rates = {
        one: max(0, after.get(one.oid, 0) - before.get(one.oid, 0)) / seconds
        for one in tables
        if one.logged != "nothing"
    }
    log_bytes_per_s = (log_position(scratch.source) - logged) / seconds
    display.show("Timing the replay")
    _time_replay(scratch, ledger, rates, found)
    replay_share = found.written_per_s / found.replayed_per_s if found.replayed_per_s else 0
    # An OuroDB has no WAL, and its positions count time.
    found.estimate.add_writes(replay_share, None if scratch.source.is_ourodb else log_bytes_per_s)
    found.warnings += _log_warnings(scratch.source, found.estimate)
    display.show("Trying some rows of each table")
    for table in tables:
        with trying(table):
            _try_rows(scratch, ledger, table, found)
    _try_views(scratch, entries, local, found)
    restore("last")


def _log_warnings(source: Session, estimate: Estimate) -> Iterator[str]:
    if most := source.value(
        f"""SELECT current_setting(name) FROM pg_settings WHERE CASE name WHEN 'max_slot_wal_keep_size'
            THEN setting::int8 << 20 BETWEEN 0 AND {(estimate.log_bytes or 0) - 1} END"""
    ):
        yield f"The source's max_slot_wal_keep_size of {most} is less than the move needs; raise it"


def _is_current(source: Session, table: Table) -> bool:
    """False if the source has dropped or altered the table during the rehearsal. A move would read its schema anew."""
    return table in read_tables(source)[0]


def _refusal(title: str, failure: StatementFailed) -> str:
    """Only rows make a check, an index or a view call its functions. These don't get the application's search path."""
    if failure.code in _UNDEFINED:
        return f"{title}: {failure.reason}; if a function of yours names it, use ALTER FUNCTION ... SET search_path"
    return f"{title}: {failure.reason}; correct that in the source, or leave it out with --exclude-table"


@contextmanager
def _trying(source: Session, found: Rehearsal, table: Table) -> Iterator[None]:
    """Record the first failure with a table's rows, on either side."""
    try:
        yield
    except StatementFailed as failure:
        title = f"table {table.name}"
        if not any(one.startswith(f"{title}: ") for one in found.refusals) and _is_current(source, table):
            found.refusals.append(_refusal(title, failure))


def _try_rows(scratch: Ends, ledger: Ledger, table: Table, found: Rehearsal) -> None:
    whole, width = rows.with_generated(table), len(table.columns)
    sample = _sample(scratch.source, whole, limits.MOVE_IN_SAMPLE_ROWS_MAX)
    if sample and not scratch.target.rows(f"SELECT FROM ONLY {table.sql} LIMIT 1"):
        _insert(scratch, ledger, table, [row[:width] for row in sample])
    if sample and table.has_computed_index:
        scratch.target.rows(f"{table.settings.for_rows} REINDEX TABLE {table.sql}")
    if sample and table.generated:
        computed = {row[:width]: row for row in fetch(scratch.target, f"SELECT * FROM {whole.rows}")}
        if any(computed.get(row[:width], row) != row for row in sample):
            found.refusals.append(
                f"table {table.name}: the cluster computes other values for {', '.join(table.generated)}; if a function"
                " has changed since, update the source's rows"
            )


def _try_views(
    scratch: Ends, entries: Sequence[schema.Entry], local: settings.LocalSettings, found: Rehearsal
) -> None:
    for view in objects.views(scratch.source, entries, local).values():
        try:
            scratch.target.rows(view.refresh)
        except StatementFailed as failure:
            if failure.code.startswith(_OF_ANY_ROWS) and view.title not in found.refused.values():
                found.refusals.append(_refusal(view.title, failure))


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
        with _trying(scratch.source, found, table):
            if sample := _sample(scratch.source, table, count):
                _insert(scratch, ledger, table, sample)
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


def _insert(scratch: Ends, ledger: Ledger, table: Table, sample: Sequence[Row]) -> None:
    """Like the move, take fewer rows at once if the cluster finds a commit too large."""
    batch = Batch(table)
    for row in sample:
        batch.add(None, row)
    try:
        _write(scratch, ledger, [batch])
    except StatementFailed as failure:
        if failure.code != TOO_LARGE or len(sample) == 1:
            raise
        _insert(scratch, ledger, table, sample[: len(sample) // 2])
        _insert(scratch, ledger, table, sample[len(sample) // 2 :])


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
