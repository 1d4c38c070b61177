"""Commits the replay's batches, a large one in several sessions.

Such a batch is divided into *shares* by the hash of each row's key. A share commits with a fact that says which changes
it had, and a last commit stores the batch's position. After a kill in between, the replay begins at the old position,
and passes over the changes of the stored shares. So each change is still applied once.

Rows of different shares meet only in a unique index or an exclusion constraint, as when one takes a value that another
gives up. Such a share fails, and joins the last commit.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from ourodb.base import limits
from ourodb.connectors.moving.batch import CONFLICTS, TOO_LARGE, Batch, BatchLimit, Row, share_of
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.ledger import Ledger
from ourodb.connectors.moving.tables import ChangesLost
from ourodb.connectors.moving.workers import Worker, Workers
from ourodb.connectors.postgresql.session import Locked, Session, StatementFailed

Position = tuple[int, ...]

_PREFIX: Final = "share "
_GENERATED_ALWAYS: Final = "428C9"
_OVERSIZED: Final = "is over OuroDB's limit"
"""So the cluster refuses a row or a key, which no smaller batch would help."""


class Share(NamedTuple):
    """Attributes:
    end, commit: the position of its batch's last change, and the LSN and time of that transaction's commit.
    number, of: it is this one among so many.
    whole, divided: the OIDs of the tables of which it has all changes, and those of its keys.
    """

    end: Sequence[int]
    commit: list[float] | None
    number: int
    of: int
    whole: list[int]
    divided: list[int]

    def has(self, oid: int, key: Row) -> bool:
        return oid in self.whole or (oid in self.divided and share_of(key, self.of) == self.number)


def committed_ahead(ledger: Ledger) -> list[Share]:
    """The shares of a batch whose last commit is missing."""
    stored = [Share(**one) for fact, one in ledger.facts.items() if fact.startswith(_PREFIX) and one]
    return [one for one in stored if tuple(one.end) > tuple(ledger.facts["position"])]


def forget(ledger: Ledger) -> dict[str, None]:
    return dict.fromkeys(fact for fact in ledger.facts if fact.startswith(_PREFIX))


class _Conflict(Exception):
    """A table's rows can't be updated in place, or not beside the other shares."""

    def __init__(self, oid: int) -> None:
        self.oid = oid


class Writer:
    def __init__(self, ends: Ends, ledger: Ledger, limit: BatchLimit) -> None:
        self._ends, self._ledger, self._limit = ends, ledger, limit
        self._workers = Workers(ends)
        self._always_replaced: set[int] = set()
        """Tables with an identity column that no UPDATE may set."""

    def write(
        self,
        batches: Sequence[Batch],
        end: Position,
        commit: list[float] | None,
        *,
        divides: bool,
        then: str = "",
    ) -> None:
        """Commit the batches and their position, together with the statements ``then``."""
        count = min(self._ends.jobs, sum(map(len, batches)) // limits.MOVE_IN_SHARE_ROWS_MIN)
        if divides and count > 1:
            batches = self._write_shares(batches, end, commit, count)
        replaced = set(self._always_replaced)
        while True:
            try:
                with self._ledger.commit({"position": end, "last commit": commit}):
                    for batch in batches:
                        replaces = batch.table.oid in replaced
                        self._apply(self._ends.target, batch, replaces=replaces, can_retry=not replaces)
                    if then:
                        self._ends.target.rows(then)
            except _Conflict as conflict:
                replaced.add(conflict.oid)
            else:
                return

    def _write_shares(
        self, batches: Sequence[Batch], end: Position, commit: list[float] | None, count: int
    ) -> list[Batch]:
        """Returns what remains for the last commit."""
        divided = {one.table.oid: one.divide(count) for one in batches if one.is_divisible}
        whole = sorted((one for one in batches if not one.is_divisible), key=len)

        def write_share(worker: Worker, number: int) -> list[Batch]:
            own = whole[number::count]
            share = Share(end, commit, number, count, [one.table.oid for one in own], list(divided))
            own += [pieces[number] for pieces in divided.values()]
            return [] if not own or self._commit_share(worker.target, share, own) else own

        rest: dict[int, Batch] = {}
        for failed in self._workers.map(write_share, range(count)):
            for batch in failed:
                if rest.setdefault(batch.table.oid, batch) is not batch:
                    rest[batch.table.oid].join(batch)
        return list(rest.values())

    def _commit_share(self, session: Session, share: Share, batches: Sequence[Batch]) -> bool:
        """Returns False only if it has surely failed. After a lost connection the run reads the ledger anew."""
        try:
            with self._ledger.commit_rows({f"{_PREFIX}{share.number}": share._asdict()}, session):
                session.rows(f"SET LOCAL lock_timeout = {limits.MOVE_IN_LOCK_TIMEOUT_MS}")
                for batch in batches:
                    self._apply(
                        session, batch, replaces=batch.table.oid in self._always_replaced, can_retry=True
                    )
        except _Conflict, Locked:
            return False
        return True

    def _apply(self, session: Session, batch: Batch, *, replaces: bool, can_retry: bool) -> None:
        try:
            batch.write(session, replaces=replaces)
        except StatementFailed as failure:
            if failure.code == _GENERATED_ALWAYS:
                self._always_replaced.add(batch.table.oid)
            if can_retry and failure.code in (*CONFLICTS, _GENERATED_ALWAYS):
                raise _Conflict(batch.table.oid) from None
            is_of_one_row = self._limit.rows == 1 or _OVERSIZED in failure.reason
            is_unfit = failure.code == TOO_LARGE and is_of_one_row
            if is_unfit or failure.code.startswith(("22", "23")):
                raise ChangesLost(batch.table, f"the cluster refuses a change: {failure.reason}") from None
            raise

    def close(self) -> None:
        self._workers.close()
