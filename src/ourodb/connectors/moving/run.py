"""Carries out one command of a move. After any passing fault it starts over from the ledger, as a new command would."""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from typing import Literal

from ourodb.base import limits
from ourodb.connectors.addresses import Address
from ourodb.connectors.importing.job import Compared, Display
from ourodb.connectors.moving import (
    database,
    drops,
    lost_cluster,
    progress,
    rehearsal,
    roles,
    rows,
    source_log,
    switch,
    transaction_ids,
    way_back,
)
from ourodb.connectors.moving.batch import TOO_LARGE, BatchLimit
from ourodb.connectors.moving.ends import ClusterAway, Ends, connect
from ourodb.connectors.moving.ledger import Ending, Replaced
from ourodb.connectors.moving.stages import Move
from ourodb.connectors.moving.tables import ChangesLost, TablesChanged, read_tables
from ourodb.connectors.postgresql.guard import watch
from ourodb.connectors.postgresql.session import StatementFailed
from ourodb.connectors.problems import Differs, ImportProblem, LogLost, SourceAway

Verb = Literal["rehearse", "copy", "follow", "switch", "go back", "abandon"]

_WITHOUT_CLUSTER = ("go back", "abandon")
_OWNER_LOOKS_MAX = 3
"""``DROP DATABASE`` may end the session of one look, and refuse that of the next."""


@dataclass(frozen=True)
class Command:
    source: Address
    target: Address
    verb: Verb
    accepts_loss: bool = False
    keeps_way_back: bool = False
    overwrites: bool = False
    excluded: Sequence[str] = ()
    jobs: int = 0


@dataclass
class Outcome:
    """Attributes:
    tables, schema_differences: from the last comparison of each table, and of the schemas.
    old_database: whether it follows, after a switch with a way back.
        is_unfinished: the state is reached, but the old database isn't as it was asked to be.
    """

    state: Ending | Literal["rehearsed", "refused", "verified", "differs", "taken over", "abandoned"]
    notes: list[str] = field(default_factory=list)
    tables: list[Compared] = field(default_factory=list)
    schema_differences: list[str] = field(default_factory=list)
    old_database: way_back.State | None = None
    is_unfinished: bool = False


def run(command: Command, display: Display, report: Callable[[rehearsal.Rehearsal], None]) -> Outcome:
    """Raises ImportProblem."""
    try:
        return _with_cluster(command, display, report)
    except ClusterAway as away:
        if command.verb not in _WITHOUT_CLUSTER:
            raise
        return _without_cluster(command, str(away))


def _without_cluster(command: Command, cause: str) -> Outcome:
    goes_back = command.verb == "go back"
    notes, is_ready = lost_cluster.leave(
        command.source, command.target, cause, goes_back=goes_back, accepts_loss=command.accepts_loss
    )
    if goes_back:
        return _returned("Gone back without the cluster.", notes, is_ready=is_ready)
    return Outcome("abandoned", [*notes, "Abandoned. The source keeps nothing for this move."])


def _returned(head: str, notes: list[str], *, is_ready: bool) -> Outcome:
    advice = "Start the writers on the old database." if is_ready else "Don't start the writers yet."
    return Outcome("returned", [*notes, f"{head} {advice}"], is_unfinished=not is_ready)


def _with_cluster(
    command: Command, display: Display, report: Callable[[rehearsal.Rehearsal], None]
) -> Outcome:
    with closing(_connect(command)) as ends:
        move = Move(ends, display, accepts_loss=command.accepts_loss)
        try:
            outcome = _keep_trying(command, move, report)
            return replace(outcome, schema_differences=list(map(str, move.differences)))
        except Differs as found:
            return Outcome("differs", [str(found)], schema_differences=list(map(str, move.differences)))
        except Replaced:
            if command.verb != "follow":
                raise ImportProblem("another command has taken this move over") from None
        except ImportProblem:
            if command.verb != "follow" or not move.ledger.was_claimed or not _is_replaced(move):
                raise
        return Outcome("taken over", ["Another command has taken this move over."])


def _is_replaced(move: Move) -> bool:
    """A later command drops what this one uses, so any statement may fail before the next look at the owner."""
    move.ends.close()
    for _ in range(_OWNER_LOOKS_MAX):
        with suppress(ImportProblem):
            return not (
                database.exists(move.ends) and move.ledger.exists() and move.ledger.is_owner(move.ends.target)
            )
    return False


def _keep_trying(command: Command, move: Move, report: Callable[[rehearsal.Rehearsal], None]) -> Outcome:
    away_s = failed_s = cluster_failed_s = 0.0
    outages: Counter[str] = Counter()
    loss: LogLost | ChangesLost | None = None
    while True:
        try:
            if loss:
                _record_loss(move, loss)
            loss = None
            return _attempt(command, move, report)
        except LogLost as lost:
            loss = lost
            _count_restart(move, "", str(lost))
            move.display.say(f"All tables are compared again, because {lost}.")
        except ChangesLost as lost:
            loss, move.batch_limit = lost, BatchLimit()
            _count_restart(move, lost.table.sql, f"{lost.table.name}: {lost}")
            move.display.say(f"{lost.table.name} is compared again, because {lost}.")
        except TablesChanged as change:
            if command.verb != "follow":
                _count_restart(move, str(change), str(change))
            move.display.say(f"Reading the schema again, because {change}.")
        except StatementFailed as failure:
            if failure.code != TOO_LARGE or move.batch_limit.rows == 1:
                raise
            move.batch_limit.lower()
        except SourceAway as away:
            now_s = time.monotonic()
            if now_s - failed_s > limits.IMPORT_SCHEMA_CHECK_S:
                away_s = now_s
                outages[str(away)] += 1
                move.display.say(f"Trying again: {away}")
            failed_s = now_s
            # A cluster without a majority may still take connections.
            if (
                command.verb in _WITHOUT_CLUSTER
                and command.accepts_loss
                and command.source.text not in str(away)
            ):
                cluster_failed_s = cluster_failed_s or now_s
                if now_s - cluster_failed_s > limits.MOVE_IN_RETURN_STALL_S:
                    raise ClusterAway(str(away)) from None
            # A full disk, say, ends each attempt only after a while.
            if outages[str(away)] > limits.MOVE_IN_RESTARTS_MAX and command.verb != "follow":
                raise ImportProblem(
                    f"{away}, again and again; remove the cause, and repeat the command"
                ) from None
            if now_s - away_s > limits.IMPORT_TIMEOUT_SECONDS and command.verb != "follow":
                raise ImportProblem(f"{away}. Once it is back, run the same command again") from None
            move.display.show(f"Trying again: {away}")
            time.sleep(min(0.2 + (now_s - away_s) / 4, 5.0))
        move.ends.close()


def _count_restart(move: Move, cause: str, text: str) -> None:
    move.restarts[cause] += 1
    if move.restarts[cause] > limits.MOVE_IN_RESTARTS_MAX:
        raise ImportProblem(f"{text}, again and again; remove the cause, or --abandon the move") from None


def _record_loss(move: Move, loss: LogLost | ChangesLost) -> None:
    if move.ledger.exists():
        move.ledger.claim()
        if isinstance(loss, ChangesLost):
            move.ledger.store(progress.mark_for_repair(move.ledger, [loss.table.sql]))
        else:
            move.forget_log()


def _connect(command: Command) -> Ends:
    try:
        return connect(command.source, command.target, command.jobs)
    except SourceAway as away:
        if command.verb != "abandon" or isinstance(away, ClusterAway):
            raise
        raise ImportProblem(
            f"{away}. If the source is gone for good and had a way back, find its NAME in the cluster's"
            " pg_replication_slots, and run there: DROP PUBLICATION NAME, NAME_inserts;"
            " SELECT pg_drop_replication_slot('NAME')"
        ) from None


def _attempt(command: Command, move: Move, report: Callable[[rehearsal.Rehearsal], None]) -> Outcome:
    ends, ledger, verb = move.ends, move.ledger, command.verb
    has_database = database.exists(ends)
    is_begun = has_database and ledger.exists()
    if ledger.was_claimed and not is_begun and verb == "follow":
        raise Replaced
    excluded = ledger.excluded() if has_database else []
    ends.renamed = ledger.renamed() if has_database else {}
    if has_database and not is_begun and (ending := ledger.ending()):
        ends.exclude(excluded)
        return _after_ending(command, move, ending)
    ends.exclude(command.excluded or excluded)
    if verb == "abandon":
        return _abandon(move, is_begun=is_begun)
    if verb == "go back":
        if any(lost_cluster.moves(ends.source).values()) and not is_begun:
            return _without_cluster(command, f"{ends.target_address.text} doesn't have the moved database")
        raise ImportProblem("this move isn't switched, so the source is still current; --abandon gives it up")
    if ledger.was_claimed and not is_begun:
        raise Replaced
    if command.keeps_way_back and verb != "rehearse":
        way_back.check(ends)
    if verb == "rehearse" or not is_begun:
        if verb in ("follow", "switch"):
            source_log.check_needs(ends.source, needs_owners=not command.accepts_loss)
        if not is_begun:
            ends.renamed = roles.new_names(ends)
        found = rehearsal.rehearse(ends, move.display, is_prepared=has_database and not is_begun)
        lacks = list(way_back.lacks(ends.source))
        if command.keeps_way_back:
            found.add_obstacles(lacks or way_back.try_subscribing(ends))
        else:
            found.warnings += lacks
        report(found)
        if found.obstacles:
            return Outcome(
                "refused", ["Nothing was imported. Remove what would stop the move, and try again."]
            )
        if found.refusals and not command.accepts_loss:
            return Outcome("refused", ["Nothing was imported. Change the source, or add --accept-loss."])
        if verb == "rehearse":
            return Outcome(
                "rehearsed", ["Nothing was imported. --follow begins the move, and --yes makes one copy."]
            )
        _begin(move, found, creates=not has_database)
    _take_over(move)
    drops.store_exclusions(ends, ledger, accepts_loss=command.accepts_loss)
    rehearsal.drop_reprints(ends)
    way_back.remove(ends)
    if verb == "copy" and not ledger.facts.get("position"):
        source_log.drop(ends)
        move.copy_once()
        notes = switch.check(move, "copied")
        switch.decide(move, "copied")
        return Outcome("copied", [*notes, "Copied. The source's later writes stay there."], move.compared())
    return _with_log(command, move)


def _take_over(move: Move) -> None:
    if not move.ledger.was_claimed:
        # The commits of another run's workers may overlap without a gap, and the claim waits for all of them.
        move.ends.end_other_runs()
    move.ledger.claim()
    move.ends.end_other_runs()


def _begin(move: Move, found: rehearsal.Rehearsal, *, creates: bool) -> None:
    ends = move.ends
    if creates:
        database.create(ends)
    facts = {
        "creates": creates,
        "database": roles.state(ends),
        "excluded": ends.excluded,
        "renamed": ends.renamed,
        **found.refused,
    }
    warnings = roles.copy(ends) + database.copy_properties(ends)
    # Only a new session has the database's settings.
    ends.target.close()
    move.ledger.create(facts)
    for warning in (one for one in warnings if one not in found.warnings):
        move.display.say(warning)


def _with_log(command: Command, move: Move) -> Outcome:
    ends, ended = move.ends, threading.Event()

    def guard() -> None:
        while not ended.is_set():
            watch(ends.source_address, ends.name, ended)

    if ends.source.value("SHOW is_superuser") != "on":
        threading.Thread(target=guard, daemon=True).start()
    try:
        if command.verb == "follow":
            move.follow()
        if command.verb == "copy":
            move.prepare("all")
            move.report_schemas()
            note = (
                f"{move.verdict()}. The source keeps its log for --follow and --switch,"
                " until you --abandon the move."
            )
            return Outcome("verified", [note], move.compared())
        notes = switch.switch(move, keeps_way_back=command.keeps_way_back)
    finally:
        ended.set()
    outcome = _after_switch(command, move)
    return replace(outcome, notes=notes + outcome.notes, tables=move.compared())


def _after_switch(command: Command, move: Move) -> Outcome:
    source_log.drop(move.ends)
    note = f"Switched. Start the writers on the cluster's database {move.ends.target_address.database}."
    if way_back.exists(move.ends):
        way_back.start(move)
        move.display.say("The writers may start on the cluster. Checking the way back.")
        state, notes = way_back.report(move)
        return Outcome("switched", [note, *notes], old_database=state, is_unfinished=state != "following")
    if command.keeps_way_back:
        raise ImportProblem(
            "this move is switched without a way back, and that can only begin with the switch"
        )
    return Outcome("switched", [note])


def _after_ending(command: Command, move: Move, ending: Ending) -> Outcome:
    """The cluster's rows belong to the application now, so nothing here writes them."""
    ends, verb = move.ends, command.verb
    if verb == "switch" and ending == "switched":
        return _after_switch(command, move)
    if verb == "abandon":
        source_log.drop(ends)
        way_back.remove(ends)
        return Outcome(ending, ["Neither database follows the other any more. Both keep their rows."])
    if verb == "go back":
        if ending != "returned" and not way_back.exists(ends):
            raise ImportProblem(
                "this move has no way back; move the database again, or restore the cluster's pg_dump"
            )
        source_log.drop(ends)
        way_back.start(move)
        tables = way_back.go_back(move, overwrites=command.overwrites)
        way_back.remove(ends)
        notes, is_ready = transaction_ids.after_return(ends.source, ends.target)
        return replace(_returned("Gone back.", notes, is_ready=is_ready), tables=tables)
    if verb == "copy":
        tables = [rows.compare(ends.source, ends.target, one)[0] for one in read_tables(ends.source)[0]]
        state = ending if all(one.is_equal for one in tables) else None
        return Outcome(
            state or "differs", ["This import has ended, so the tables were only compared."], tables
        )
    raise ImportProblem(
        f"this import has ended ({ending}). For another, drop the cluster's database"
        f" {ends.target_address.database}, or name a new one"
    )


def _abandon(move: Move, *, is_begun: bool) -> Outcome:
    ends = move.ends
    if is_begun:
        _take_over(move)
        move.forget_log()
        way_back.remove(ends)
    way_back.unsubscribe(ends)
    source_log.drop(ends)
    rehearsal.drop_reprints(ends)
    rehearsal.clean_up(ends)
    notes = ["Abandoned. The source keeps nothing for this move."]
    if is_begun:
        if move.ledger.facts["creates"]:
            database.drop(ends)
        else:
            database.clear(ends.target)
        notes.append("The copy is removed. The cluster keeps the roles, which other databases may use.")
    elif others := lost_cluster.moves(ends.source):
        notes.append(
            "It has moves into other clusters or databases. If one of those is gone, its line removes it:"
            + lost_cluster.removals(others)
        )
    return Outcome("abandoned", notes)
