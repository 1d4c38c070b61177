"""Keeps a voter that was restored from a snapshot from voting until that is safe.

It has forgotten votes that it gave, and entries that it acknowledged. If it voted at once, two leaders could be elected
in one term, or one that lacks committed entries. So it acts as a non-voter until one of these holds:

- It has applied an entry that it proposed since its start. Then a majority without it has every committed entry, this
  node has them too, and no candidate can still win with a vote that it gave before.
- All other voters were restored too, or there are none, and no live member is ahead: no node remembers more. It then
  skips the terms that may have existed, since a node that is down may still have entries of them.

If the voters that remember are too few for a majority, only an operator can tell that going on loses nothing: ``ouro
metadata recover``.

A log that goes on from snapshots is a new *branch* of its cluster, whose original may still run under the same id. The
term to which the voters skip names it: its high bits are the wall clock's second. A cluster begins on branch 0.

Source: Michael, Ports, Sharma, Szekeres 2017, "Recovering shared objects without stable storage" (what a process that
has lost its memory may answer, and when).
"""

from __future__ import annotations

from collections.abc import Callable

import structlog

from ourodb.base import limits
from ourodb.base.ports import MICROS, Clock, NodeId
from ourodb.cluster.metadata.catch_up import CatchUp
from ourodb.cluster.metadata.commands import Suspect
from ourodb.cluster.metadata.consensus import Consensus
from ourodb.cluster.metadata.submissions import Applied, Submissions
from ourodb.errors import OuroError

log = structlog.get_logger()


def branched(term: int, now_us: int) -> int:
    """The first term of a branch that begins now, after this term."""
    next_branch = (term + limits.FORGOTTEN_TERMS) // limits.BRANCH_TERMS + 1
    return max(next_branch, now_us // MICROS % (1 << 33)) * limits.BRANCH_TERMS


class Amnesia:
    """Finds out when a restored node may vote again.

    Attributes:
        is_restored: whether a member reports that it started from a snapshot, too; set by the node.
        on_over: called once this node may vote again, with whether the others had a newer log.
    """

    def __init__(
        self, consensus: Consensus, submissions: Submissions, catch_up: CatchUp, clock: Clock
    ) -> None:
        self.is_restored: Callable[[NodeId], bool] = lambda node: False
        self.on_over: Callable[[bool], None] = lambda others_knew: None
        self._consensus = consensus
        self._submissions = submissions
        self._catch_up = catch_up
        self._clock = clock
        self._is_submitting = False
        self._next_ms = 0
        self._since_ms = consensus.now_ms

    @property
    def is_needed(self) -> bool:
        """Whether this node may not vote yet."""
        return self._consensus.is_forgetful and bool(self._consensus.me)

    def tick(self, now_ms: int) -> None:
        """Resume voting if no node remembers more, else propose an entry."""
        if not self.is_needed or now_ms < self._next_ms:
            return
        self._next_ms = now_ms + limits.METADATA_RETRY_MS
        if self._nobody_remembers(now_ms):
            self._end(others_knew=False)
        elif not self._is_submitting:
            self._is_submitting = True
            me = self._consensus.me
            # The command has no effect; only its commit matters.
            self._submissions.submit_entry(Suspect(me, me, is_down=False), self._decided)

    def give_up(self) -> None:
        """Resume voting, because an operator declared this node's log the valid one."""
        if self._consensus.is_forgetful:
            self._consensus.is_forgetful = False
            self.on_over(False)

    def _nobody_remembers(self, now_ms: int) -> bool:
        consensus, members = self._consensus, self._consensus.view.members
        others = [voter for voter in consensus.view.voters if voter != consensus.me]
        if consensus.me not in consensus.view.voters or self._catch_up.is_needed:
            return False
        if not all(consensus.is_live(voter) and self.is_restored(voter) for voter in others):
            return False
        silent = [node for node in members if not consensus.is_live(node)]
        return not silent or now_ms - self._since_ms >= limits.VOTER_DOWN_MS

    def _decided(self, outcome: Applied | OuroError) -> None:
        self._is_submitting = False
        if isinstance(outcome, Applied) and self.is_needed:
            self._end(others_knew=True)
        elif isinstance(outcome, OuroError):
            log.warning(
                "this node was restored from a snapshot, and decides on nothing until others tell what it forgot",
                reason=str(outcome),
            )

    def _end(self, *, others_knew: bool) -> None:
        term = self._consensus.log.term
        self._consensus.remember(
            skipped_terms=0 if others_knew else branched(term, self._clock.wall_us()) - term
        )
        self.on_over(others_knew)
