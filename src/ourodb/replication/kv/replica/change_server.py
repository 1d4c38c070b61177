"""Answers change scans from this node's replicas, once ``read_server`` has found that a replica may answer.

A scan of (a, b] must get every change up to b, since the next one begins there. A commit has its intents before its
timestamp, so the scan waits for these as any read does. Loads and the ceilings of sequences have no intents, and get
the leader's time. So the leader gives only later times from now on, and first applies what it has proposed.

The replica keeps nothing of a scan. Where it has to wait, it tells the gateway to ask again.
See docs/internals/change-log.md.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import Ports
from ourodb.errors import OuroError
from ourodb.replication.kv.messages.read_messages import (
    BROKEN,
    COMMIT_ADVANCES,
    COMMIT_UNDER_WAY,
    DONE,
    ELSEWHERE,
    LOG_CURSOR,
    NOT_KEPT,
    Changes,
    OnReadReply,
    ReadReply,
)
from ourodb.replication.kv.messages.steps import TransactionStatus
from ourodb.replication.kv.replica.leader_step import intents_of
from ourodb.replication.kv.replica.lock_server import LockServer
from ourodb.replication.kv.replica.logged_changes import first_entry_after, read_log
from ourodb.replication.kv.replica.stored_changes import read_rows
from ourodb.replication.messages import NotKept
from ourodb.replication.ranges.replica.flushed_intents import Batch, FlushedIntents, IntentReader
from ourodb.replication.ranges.replica.intent_blocks import LAST
from ourodb.replication.ranges.replica.log_retention import LogBudget
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.storage.rows import TableRows

IDLE: Final = "idle"
BY_LOG: Final = "log"
BY_ROWS: Final = "rows"


class ChangeServer:
    """Serves the change scans of all ranges of one node.

    Attributes:
        scans: how many scans of one range it has begun to answer in each way.
    """

    def __init__(self, lock_server: LockServer, logs: LogBudget, ports: Ports) -> None:
        self.scans = {IDLE: 0, BY_LOG: 0, BY_ROWS: 0}
        self._lock_server = lock_server
        self._logs = logs
        self._ports = ports
        self._is_hold_renewed = False
        self._hold_alarm = Alarm(ports.scheduler, limits.CHANGE_HOLD_MS, self._age_hold)

    def hold_logs(self, after_us: int) -> None:
        """Advise this node's replicas to keep their entries after a time, until scans have stopped coming."""
        self._logs.scanned_us, self._is_hold_renewed = after_us, True
        self._hold_alarm.arm()

    def _age_hold(self) -> None:
        if self._is_hold_renewed:
            self._is_hold_renewed = False
            self._hold_alarm.arm()
        else:
            self._logs.scanned_us = 0

    def is_idle(self, replica: RangeReplica, after_us: int, at_us: int) -> bool:
        """Whether a confirmed leader's range has no change in (after_us, at_us], for good. It wakes no replica."""
        _raise_floor(replica, at_us)
        if replica.last_us > after_us:
            return False
        item = Changes(after_us, at_us, replica.range.start, replica.range.end or LAST, 0)
        try:
            # A commit that has only unlogged or flushed intents here has added no entry.
            if _is_commit_under_way(replica, item) or self._flushed_in_the_way(replica, item) is not None:
                return False
        except OuroError:
            return False
        self.scans[IDLE] += 1
        return True

    def serve(
        self,
        replica: RangeReplica,
        rows: TableRows,
        item: Changes,
        done: OnReadReply,
        serve_again: Callable[[], None],
    ) -> None:
        """Answer with one page. The replica is a confirmed leader, or has applied all that such a leader had."""
        if replica.range.forced != item.forced:
            done(ReadReply(ELSEWHERE, leader=replica.leader))
            return
        _raise_floor(replica, item.at_us)
        if _is_commit_under_way(replica, item) or _is_entry_under_way(replica, item):
            if replica.leads:
                replica.deferred.flush()
            self._put_off(replica, self._lock_server.commits_advance(), done)
            return
        index, term = replica.position
        answer = ReadReply(DONE, index, term, replica.last_us)
        try:
            flushed = self._flushed_in_the_way(replica, item)
            if flushed is None:
                self._read(replica, rows, item, answer)
        except NotKept:
            flushed, answer.outcome = None, NOT_KEPT
        except OuroError as error:
            # The caller may take this position to another replica, which looks for flushed intents itself.
            flushed, answer.outcome, answer.reason = None, BROKEN, str(error)
        if flushed is None:
            done(answer)
        elif flushed.commit_us:
            # Resolving at a reader's pace would put all of a large commit ahead of the clients' requests.
            self._lock_server.resolver.check(replica)
            self._put_off(replica, True, done)
        else:
            heard = partial(self._on_status, replica, flushed, item.at_us, done, serve_again)
            self._lock_server.resolver.push(replica, flushed, partial(Batch, [], []), heard)

    def _put_off(self, replica: RangeReplica, has_progress: bool, done: OnReadReply) -> None:
        reason = COMMIT_ADVANCES if has_progress else COMMIT_UNDER_WAY
        done(ReadReply(ELSEWHERE, leader=replica.leader, reason=reason))

    def _flushed_in_the_way(self, replica: RangeReplica, item: Changes) -> FlushedIntents | None:
        """Return a large transaction with unresolved writes in the span that may commit up to the scan's end."""
        for flushed in intents_of(replica).flushed.values():
            if (
                flushed.has_values
                and flushed.after_us < item.at_us
                and IntentReader(self._ports.store, flushed).has_unresolved_in(item.start, item.end)
            ):
                return flushed
        return None

    def _on_status(
        self,
        replica: RangeReplica,
        flushed: FlushedIntents,
        at_us: int,
        done: OnReadReply,
        serve_again: Callable[[], None],
        status: TransactionStatus,
    ) -> None:
        if status == TransactionStatus.OPEN:
            # The oracle has given the scan's time already, and the transaction has yet to ask for its own.
            flushed.after_us = max(flushed.after_us, at_us)
        if status in (TransactionStatus.OPEN, TransactionStatus.COMMITTED):
            self._ports.scheduler.soon(serve_again)
        else:
            self._put_off(replica, self._lock_server.commits_advance(), done)

    def _read(self, replica: RangeReplica, rows: TableRows, item: Changes, answer: ReadReply) -> None:
        if replica.last_us <= item.after_us:
            self.scans[IDLE] += 1
            return
        if not item.is_by_rows:
            if self._read_log(replica, rows, item, answer):
                self.scans[BY_LOG] += not item.cursor
                return
            self.scans[BY_ROWS] += 1
        # The store adds up the time of slow seeks until the end of the loop's pass.
        self._ports.arm()
        read_rows(replica, rows, item, answer)

    def _read_log(self, replica: RangeReplica, rows: TableRows, item: Changes, answer: ReadReply) -> bool:
        first, last = first_entry_after(replica, item.after_us) if not item.cursor else 0, _last_seen(replica)
        if item.cursor:
            first, wanted = LOG_CURSOR.unpack(item.cursor)
            if wanted > last:
                return False
            last = wanted
        return first > 0 and read_log(replica, rows.use.incarnation, item, first, last, answer)


def _raise_floor(replica: RangeReplica, at_us: int) -> None:
    replica.proposer.scanned_us = max(replica.proposer.scanned_us, at_us)


def _is_commit_under_way(replica: RangeReplica, item: Changes) -> bool:
    """Whether the span has a logged or an unlogged intent from before the scan's end."""
    table = replica.row_locks
    return intents_of(replica).hides(item.start, item.end, item.at_us) or (
        table is not None and table.hides(item.start, item.end, item.at_us)
    )


def _is_entry_under_way(replica: RangeReplica, item: Changes) -> bool:
    """Whether this leader has proposed an entry that isn't applied yet, and may have got a time within the scan."""
    raft = replica.driver.raft
    assert raft is not None
    return replica.leads and replica.applied < raft.last_index and replica.applied_us <= item.at_us


def _last_seen(replica: RangeReplica) -> int:
    """Return the index of the last entry that has had an effect on the rows or the intents.

    An entry that waits for the disk halfway may have removed flushed intents already, so that no scan waits for them.
    """
    raft = replica.driver.raft
    assert raft is not None
    return max(replica.applied, min(replica.applied + replica.machine.is_midway, raft.commit))
