"""The metadata leader raises the view's feature level (``cluster.gossip.features``).

A log that an earlier release has written is below ``OLDEST``, and this release's commands would meet old rules there.
So ``Consensus.propose`` takes none until the leader has recorded that level. The leader doesn't wait for dead members:
the handshake keeps them out until they run this release. It does wait while a member is seen to run an earlier one,
since that node would go on serving its clients beside the cluster.

A level above ``OLDEST`` is recorded once all members announce it, so that nodes can be upgraded one by one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ourodb.base.ports import Random
from ourodb.cluster.gossip import features
from ourodb.cluster.metadata.commands import PROPOSAL_ID_BYTES, AllKnow, Proposal, encode_proposal
from ourodb.cluster.metadata.consensus import Consensus
from ourodb.cluster.metadata.peers import Reports

MEETING_MS: Final = 2_500
"""How long a leader gives the members that aren't up to show that they run an earlier release."""


class LevelRecorder:
    """Appends ``AllKnow`` while this node leads the metadata log."""

    def __init__(self, consensus: Consensus, reports: Callable[[], Reports], random: Random) -> None:
        self._consensus = consensus
        self._reports = reports
        self._random = random
        self._leads_since_ms = consensus.now_ms

    @property
    def is_needed(self) -> bool:
        """Whether this node leads, and has a level to record now or after a wait."""
        consensus = self._consensus
        return consensus.is_leader and (not consensus.view.is_migrated or self._is_newest_due())

    def on_leader(self) -> None:
        self._leads_since_ms = self._consensus.now_ms

    def tick(self, now_ms: int) -> None:
        """Append the next level, if it is due. If the entry is lost, a later tick appends another."""
        consensus, view = self._consensus, self._consensus.view
        # An entry that isn't applied yet may be this one, or may admit a node of an older release.
        if not consensus.is_leader or not consensus.is_idle or consensus.log.last_index != view.epoch:
            return
        level = self._due_level(now_ms)
        if level > view.feature_level:
            command = AllKnow(level, consensus.wall_us)
            proposal = Proposal(self._random.bytes(PROPOSAL_ID_BYTES), view.epoch, command)
            consensus.propose(encode_proposal(proposal), is_level=True)

    def _due_level(self, now_ms: int) -> int:
        consensus, view, reports = self._consensus, self._consensus.view, self._reports()
        if view.is_migrated:
            return features.NEWEST if self._is_newest_due() else view.feature_level
        has_met_all = all(map(consensus.is_live, view.members)) or now_ms - self._leads_since_ms >= MEETING_MS
        return features.OLDEST if has_met_all and not reports.older_runs() else view.feature_level

    def _is_newest_due(self) -> bool:
        return self._consensus.view.feature_level < features.NEWEST and self._reports().all_know(
            features.NEWEST
        )
