"""Keeps transaction ids rising across a move, since applications store them.

An outbox's reader remembers the id of the last message that it has passed on. If the other database goes on with lower
ids, the reader never sees a new message, and nobody gets an error. So the switch raises the cluster's ids above the
source's. A stock PostgreSQL can't do that while it runs, so the return prints the command for its operator.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.exclusions import EXCLUDED
from ourodb.connectors.moving.ledger import USER_SCHEMAS
from ourodb.connectors.postgresql.catalog import NAME
from ourodb.connectors.postgresql.session import Session

_EPOCH: Final = 1 << 32
_ASKS: Final = r"'\m(txid_current|pg_current_xact_id|pg_current_snapshot)'"
_COLUMNS: Final = f"""FROM pg_attribute JOIN pg_class c ON c.oid = attrelid JOIN pg_namespace n ON n.oid = relnamespace
    JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum),
        format_type(coalesce(nullif(typbasetype, 0), t.oid), NULL) AS type
    WHERE relkind IN ('r', 'p') AND NOT relispartition AND {USER_SCHEMAS} AND c.oid NOT IN {EXCLUDED} AND (
        type ~ '^(xid8|pg_snapshot|txid_snapshot)' OR coalesce(pg_get_expr(adbin, adrelid), typdefault) ~ {_ASKS}
        OR type = 'bigint' AND attname ~ '(^|_)(xid|tx_?id|xact_?id)$')"""
"""The columns that seem to hold ids. An application may also put them into a bigint of any name."""


def holders(session: Session) -> list[str]:
    """The columns and functions which show that the application uses transaction ids."""
    found = session.rows(
        f"""SELECT concat({NAME}, '.', attname) {_COLUMNS}
        UNION ALL SELECT p.oid::regprocedure::text FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
        WHERE {USER_SCHEMAS} AND CASE WHEN prokind IN ('f', 'p') THEN pg_get_functiondef(p.oid) ~ {_ASKS} END
            AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = p.tableoid AND objid = p.oid AND deptype = 'e')
        ORDER BY 1"""
    )
    return [name for (name,) in found]


def _next_id(session: Session) -> int:
    """An id above those of all transactions that have ended."""
    return int(session.value("SELECT txid_snapshot_xmax(txid_current_snapshot())"))


def raise_cluster(ends: Ends) -> None:
    """Let the cluster go on above the source's ids (``xid_epochs.c``). The source's writers have stopped."""
    ends.target.rows(
        f"""BEGIN; CREATE FUNCTION pg_temp.raise_xids(xid8) RETURNS void STRICT LANGUAGE C
            AS 'ourodb', 'ourodb_raise_xids';
        SELECT pg_temp.raise_xids('{_next_id(ends.source)}'); ROLLBACK"""
    )


def way_back_warnings(source: Session) -> Iterator[str]:
    if not source.is_ourodb and (found := holders(source)):
        yield (
            f"These hold or use transaction ids, as an outbox does: {', '.join(found)}. Going back will take a restart"
            " of the source's server with pg_resetwal -e, which --go-back prints"
        )


class Return(NamedTuple):
    """What the operator has to know after going back, and whether the writers may start."""

    notes: list[str]
    is_ready: bool = True


def after_return(old: Session, cluster: Session | None) -> Return:
    """What the operator must do before the old database takes writes. Without the cluster, go by the stored ids."""
    if cluster is not None:
        highest = int(cluster.value("SELECT txid_current()"))
    else:
        queries = old.rows(
            f"""SELECT format('SELECT max(%I::text::numeric) FROM %s', attname, c.oid::regclass) {_COLUMNS}
            AND type IN ('xid8', 'bigint', 'numeric')"""
        )
        highest = max((int(old.value(query) or 0) for (query,) in queries), default=0)
    if highest <= _next_id(old):
        return Return([])
    remedy = (
        f"stop the old database's server cleanly, run `pg_resetwal -e {highest // _EPOCH + 1} DATA_DIRECTORY`, and"
        " start it again. Its standbys and replication slots must then be made anew"
    )
    if found := holders(old):
        text = (
            "The old database's transaction ids are BELOW the cluster's, which these hold or use:"
            f" {', '.join(found)}. An outbox's reader would miss all new messages. BEFORE the writers start,"
            f" {remedy}."
        )
        return Return([text], is_ready=False)
    text = f"The old database's transaction ids are below the cluster's. If the application stores such ids, {remedy}."
    return Return([text])
