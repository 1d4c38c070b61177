"""Frees the source from a move whose cluster is gone.

The move's name follows from both databases, so it is looked up among the source's publications and subscriptions.
Nothing can be compared here: the old database has what its subscription has applied.
"""

from __future__ import annotations

from contextlib import closing

from ourodb.connectors.addresses import Address
from ourodb.connectors.moving import source_log, transaction_ids, way_back
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.ledger import USER_SCHEMAS, transaction
from ourodb.connectors.moving.transaction_ids import Return
from ourodb.connectors.postgresql.cutover import next_value
from ourodb.connectors.postgresql.session import Session
from ourodb.connectors.problems import ImportProblem


def moves(source: Session) -> dict[str, bool]:
    """The names of the moves that the database takes part in, and whether each has a way back."""
    return dict(
        source.rows(
            """SELECT name, bool_or(is_way_back) FROM (
                SELECT substring(pubname FROM '^(ouro_import_[0-9a-f]+)_inserts$'), false FROM pg_publication
                UNION ALL SELECT substring(subname FROM '^(ouro_import_[0-9a-f]+)_back$'), true FROM pg_subscription
                    WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
            ) AS moves (name, is_way_back) WHERE name IS NOT NULL GROUP BY 1 ORDER BY 1"""
        )
    )


def removals(found: dict[str, bool]) -> str:
    """A line for each move, with the statements that remove it from the source."""
    return "".join(
        f"\n  ALTER SUBSCRIPTION {name}_back DISABLE; ALTER SUBSCRIPTION {name}_back SET (slot_name = NONE);"
        f" DROP SUBSCRIPTION {name}_back;"
        if has_way_back
        else f"\n  DROP PUBLICATION {name}, {name}_inserts; SELECT pg_drop_replication_slot('{name}');"
        for name, has_way_back in found.items()
    )


def leave(source: Address, target: Address, cause: str, *, goes_back: bool, accepts_loss: bool) -> Return:
    """Remove the source's only move, and make the database ready for writers.

    Args:
        cause: what is wrong with the cluster.
    """
    with closing(Session(source)) as session:
        found = {
            name: has_way_back
            for name, has_way_back in moves(session).items()
            if has_way_back or not goes_back
        }
    if not found:
        lack = "has no way back, or has gone back already" if goes_back else "keeps nothing for a move"
        raise ImportProblem(f"{cause}. The source {lack}")
    if len(found) > 1:
        raise ImportProblem(
            f"{cause}. The source has several moves, and only the cluster could tell which is its own. Each of these"
            f" lines removes one:{removals(found)}"
        )
    [(name, has_way_back)] = found.items()
    with closing(Ends(source, target, name)) as ends:
        # The slot is idle while a follower copies, builds indexes or verifies.
        is_followed = ends.has_other_runs() or ends.source.value(
            f"SELECT active FROM pg_replication_slots WHERE slot_name = '{name}'"
        )
        if is_followed and not accepts_loss:
            raise ImportProblem(
                f"{cause}. A follower still reads the source; check --into, or add --accept-loss"
            )
        if has_way_back and not accepts_loss:
            raise ImportProblem(
                f"{cause}. If the cluster is gone for good, keep all writers away from it, and add --accept-loss: the"
                " old database then goes on with the rows that it has got, and may lack the last commits"
            )
        ends.end_other_runs()
        source_log.drop(ends)
        notes, is_ready = _promote(ends) if has_way_back else Return([])
    notes.append("The cluster is unchanged. If it returns, --abandon removes its part of the move.")
    return Return(notes, is_ready)


def _promote(ends: Ends) -> Return:
    """One transaction ends the subscription and advances the sequences, so an interrupted run can be repeated."""
    old = ends.source
    notes = [
        (
            "Nothing was compared. The old database may lack the cluster's last commits, and all since its subscription"
            " stopped, if it did. Its large objects and materialized views are those of the switch."
        )
    ]
    if tables := way_back.partly_followed(ends, old):
        notes.append(f"These new or keyless tables lack changes since the switch: {', '.join(tables)}.")
    with transaction(old):
        way_back.drop_subscription(ends, old)
        unmoved = _advance_sequences(old)
    if unmoved:
        notes.append(
            f"No column shows that the cluster has used these sequences; if it has, use setval: {', '.join(unmoved)}."
        )
    more, is_ready = transaction_ids.after_return(old, None)
    return Return(notes + more, is_ready)


def _advance_sequences(old: Session) -> list[str]:
    """Set each sequence beyond the values in its columns. Returns those that stay as they are."""
    unmoved = []
    for oid, name, step, lowest, highest in old.rows(
        f"""SELECT seqrelid, seqrelid::regclass::text, seqincrement, seqmin, seqmax FROM pg_sequence
        JOIN pg_class c ON c.oid = seqrelid JOIN pg_namespace n ON n.oid = relnamespace
        WHERE {USER_SCHEMAS} ORDER BY 2"""
    ):
        value = next_value(old, oid, name, step)
        if not old.rows(
            f"""SELECT setval({oid}::oid, {max(lowest, min(highest, value - step))}) FROM {name}
            WHERE last_value::numeric + is_called::int * {step} <> {value}"""
        ):
            unmoved.append(name)
    return unmoved
