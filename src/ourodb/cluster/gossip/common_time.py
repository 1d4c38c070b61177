"""The cluster's time, which a node uses in place of its wall clock.

Expiry, the purge of tombstones and the order of writes depend on time, and a clock that is a day ahead would get all of
them wrong, partly for good. Two rules guard against that.

**One clock is wrong.** A node whose clock is more than CLOCK_SKEW_WARNING_MS from the members' median uses the median.
It keeps that as an offset from its monotonic clock, so the fallback works from the moment its wall clock is stepped.
Two nodes that differ both use the earlier time, so nothing expires too soon. The processes of a machine share its
clock, so they share one vote, which is their own median.

**Most clocks step**, as after a bad answer of their time server. The median then steps too. So the nodes also tell each
other the time that they keep. If the median has left all of these, the node *holds*: it goes on by its monotonic clock,
until the clocks come back or the metadata log says to follow them (``replication.ranges.clock_watch``).

A node that starts has no time of its own to keep, and is *settled* by the first member that has one. If all start
together, they have to believe their clocks.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Clock, NodeId

NEAR_US: Final = limits.CLOCK_SKEW_WARNING_MS * 1_000


class CommonTime:
    """One node's corrected clock. Implements ``Clock``.

    All its readings of other clocks are offsets from this node's monotonic clock.

    Attributes:
        may_hold: the second rule is in force.
        steps_known: how many steps the node's view has recorded. Times that are kept after another count don't compare.
        is_moved_by_newcomer: the median has left the cluster's time because a member joined, and no clock has stepped.
    """

    def __init__(self, clock: Clock, asleep_us: Callable[[], int] = int) -> None:
        """
        Args:
            asleep_us: returns how long the machine has been suspended, which its monotonic clock leaves out.
        """
        self.monotonic_ns = clock.monotonic_ns
        self.may_hold = False
        self.steps_known = 0
        self.is_moved_by_newcomer = False
        self._clock = clock
        self._asleep_us = asleep_us
        self._slept_us = asleep_us()
        self._members: frozenset[NodeId] = frozenset()
        self._newcomers: frozenset[NodeId] = frozenset()
        self._hosts: dict[NodeId, str] = {}
        """The peers' machines."""
        self._own_host = ""
        self._others_us: dict[NodeId, int] = {}
        """The peers' wall clocks."""
        self._kept_us: dict[NodeId, tuple[int, int]] = {}
        """The times that settled peers keep, each with the monotonic time at which it was heard."""
        self._since_us: int | None = None
        """The cluster's time."""
        self._own_us = self._median_us = 0
        """This node's wall clock and the median of all, when they were last compared."""
        self._is_settled = self._is_behind = self._has_seen_step = False
        self._settles_us = 0
        """The monotonic time from which a majority's clocks are enough to settle."""
        self._own_doubted_us = 0
        """The monotonic time by which the others' steps will have shown, after a step of this machine's clock."""
        self._told_since_us = 0
        self._peer_holds = False
        """Whether the settled peer that has answered last holds a step back."""
        self._stepped_us = 0
        """The monotonic time of the median's last step."""
        self._held: tuple[int, int] | None = None
        """While it holds: the monotonic time at which it began, and the least offset that the median has had since."""

    def wall_us(self) -> int:
        """The node's own wall clock if it is near the cluster's time, else the cluster's time."""
        own_us = self._clock.wall_us()
        if self._since_us is None:
            return own_us
        common_us = self._since_us + self.monotonic_ns() // 1_000
        if -NEAR_US <= own_us - common_us <= NEAR_US:
            return own_us
        return self.wall_us() if self._wake() else common_us

    @property
    def is_checked(self) -> bool:
        """Whether the time is more than this node's own guess, so that data may expire by it."""
        return self._is_settled if self.may_hold else self._since_us is not None or len(self._members) < 2

    @property
    def is_unsettled(self) -> bool:
        return self.may_hold and not self._is_settled

    @property
    def trails_a_peer(self) -> bool:
        """Whether a peer keeps a later time than this node, so that its timestamps only seem to be ahead."""
        since_us = self._since_us
        return since_us is not None and any(
            each - since_us > limits.CLOCK_LEAD_US_MAX for each in self._recently_kept()
        )

    @property
    def step_us(self) -> int:
        """How far the clocks are ahead of the cluster's time while it holds, else 0."""
        return 0 if self._held is None or self._since_us is None else self._median_us - self._since_us

    @property
    def held_us(self) -> int:
        """For how long it has been holding back a step of the present size."""
        return 0 if self._held is None else self._uptime_us() - self._stepped_us

    def held_since_us(self) -> int:
        """While it holds, return the earliest time that either reading has shown since the step; else 0."""
        if self._held is None or self._since_us is None:
            return 0
        own_us = self._held[0] + min(self._held[1], self._since_us)
        return min(own_us, self._told_since_us or own_us)

    def heard_held(self, since_us: int, steps_known: int) -> None:
        """Record a peer's ``held_since_us``. A node that has started after the step can't know when that was."""
        self._peer_holds = since_us != 0
        if since_us and steps_known == self.steps_known:
            self._told_since_us = min(since_us, self._told_since_us or since_us)

    def doubted_since_us(self) -> int | None:
        """Return the earliest time that a step of the clocks makes ambiguous; None: they haven't stepped."""
        if not self.may_hold or self._since_us is None:
            return None
        self._wake()
        if self._held is not None:
            return self.held_since_us()
        self._read_own()
        now_us = self._uptime_us()
        if abs(self._own_us - self._since_us) <= NEAR_US or now_us >= self._own_doubted_us:
            return None
        # This machine's clock has just stepped, and only the next pings will tell whether the others' have.
        return self._own_doubted_us - limits.CLOCK_STEP_SEEN_US_MAX + min(self._own_us, self._since_us)

    def heard(self, node: NodeId, ahead_us: int) -> None:
        """Record how far another node's clock is ahead of this node's own."""
        self._wake()
        was_holding = self._held is not None
        self._read_own()
        its_us = self._own_us + ahead_us
        self._has_seen_step |= abs(its_us - self._others_us.get(node, its_us)) > NEAR_US
        self._others_us[node] = its_us
        self._compare()
        if node in self._newcomers:
            self._newcomers -= {node}
            self.is_moved_by_newcomer |= self._held is not None and not (was_holding or self._has_seen_step)

    def heard_kept(self, node: NodeId, time_us: int, steps_known: int, sent_us: int | None) -> None:
        """Record the time that a settled peer has told, in answer to a ping of this monotonic time (None: long ago)."""
        self._wake()
        now_us = self._uptime_us()
        if steps_known == self.steps_known:
            # A slow answer allows a wide range of times. It must not move a node whose time is within that range.
            believed_us = self.wall_us() - now_us
            if sent_us is None:
                sent_us = now_us - limits.CLOCK_SETTLE_MS * 1_000
            self._kept_us[node] = min(max(believed_us, time_us - now_us), time_us - sent_us), now_us
        elif steps_known > self.steps_known:
            # The cluster has a time, which this node can take once it has caught up with the metadata log.
            self._is_behind = True

    def keep(self, hosts: Mapping[NodeId, str], me: NodeId) -> None:
        """These are the members and their machines, this node among them; forget all others."""
        members = frozenset(hosts)
        self._hosts = {node: host for node, host in hosts.items() if node != me}
        self._own_host = hosts.get(me, "")
        if self._members:
            self._newcomers = (self._newcomers | (members - self._members)) & members
        self._members = members
        self._others_us = {node: at_us for node, at_us in self._others_us.items() if node in members}
        self._kept_us = {node: kept for node, kept in self._kept_us.items() if node in members}
        if not self._others_us and not self.may_hold:
            self._since_us = None
        self.tick()

    def tick(self) -> None:
        """Compare the clocks anew; called every few seconds, since a lone node hears no pings."""
        if self.may_hold:
            self._wake()
            self._read_own()
            if self._others_us or len(self._members) == 1:
                self._compare()

    def follow(self, steps_known: int, by_us: int) -> None:
        """Note that the log has recorded a step, and follow it if it is the one that this node holds back."""
        if by_us or steps_known != self.steps_known + 1:
            self._kept_us.clear()
        self.steps_known, self._is_behind = steps_known, False
        if by_us and 2 * abs(by_us - self.step_us) < abs(by_us):
            self._take_median()

    def _compare(self) -> None:
        now_us = self._uptime_us()
        kept = self._recently_kept()
        if self._is_settled and self._since_us is not None:
            kept.append(self._since_us)
        clocks = dict(self._others_us)
        if self.may_hold and kept and not self._peer_holds:
            # The others remember the clock of a member that is down. A node that has started since doesn't, and would
            # take one wrong clock among the rest for a step. So it counts that member as having the cluster's time.
            kept_us = _median(kept)
            for node in self._hosts:
                if node not in self._newcomers:
                    clocks.setdefault(node, kept_us)
        former_us, self._median_us = self._median_us, self._median_with_own(clocks)
        if self._held is None or abs(self._median_us - former_us) > NEAR_US:
            self._stepped_us = now_us
        self._is_settled = self._is_settled or bool(kept) or self._has_heard_enough(now_us)
        # One member that has arrived at the median's time without a step proves that the others were paused.
        if not self.may_hold or not kept or any(abs(each - self._median_us) <= NEAR_US for each in kept):
            self._take_median()
            return
        self._since_us = _median(kept)
        began_us, least_us = self._held or (now_us, self._median_us)
        self._held = began_us, min(least_us, self._median_us)

    def _median_with_own(self, clocks: dict[NodeId, int]) -> int:
        if not self.may_hold:
            return _median([self._own_us, *clocks.values()])
        by_host: dict[str, list[int]] = {self._own_host: [self._own_us]}
        for node, offset_us in clocks.items():
            by_host.setdefault(self._hosts.get(node, ""), []).append(offset_us)
        return _median([_median(offsets_us) for offsets_us in by_host.values()])

    def _recently_kept(self) -> list[int]:
        oldest_us = self._uptime_us() - limits.CLOCK_SAMPLE_MS_MAX * 1_000
        return [offset_us for offset_us, heard_us in self._kept_us.values() if heard_us >= oldest_us]

    def _take_median(self) -> None:
        self._since_us, self._held, self.is_moved_by_newcomer = self._median_us, None, False
        self._told_since_us = 0

    def _has_heard_enough(self, now_us: int) -> bool:
        """Whether no member that keeps a time is likely to be heard any more."""
        heard = len(self._others_us) + 1
        if not self._settles_us:
            self._settles_us = now_us + limits.CLOCK_SETTLE_MS * 1_000
        has_majority = now_us >= self._settles_us and 2 * heard > len(self._members)
        return not self._is_behind and (heard >= len(self._members) > 0 or has_majority)

    def _wake(self) -> bool:
        """Add the time for which the machine was suspended to all offsets, and return whether there was any."""
        slept_us = self._asleep_us() - self._slept_us
        if slept_us < NEAR_US // 2:
            return False
        self._slept_us += slept_us
        self._own_us += slept_us
        self._median_us += slept_us
        self._others_us = {node: at_us + slept_us for node, at_us in self._others_us.items()}
        self._kept_us.clear()
        if self._since_us is not None:
            self._since_us += slept_us
        return True

    def _uptime_us(self) -> int:
        return self.monotonic_ns() // 1_000

    def _read_own(self) -> None:
        now_us = self._uptime_us()
        former_us, self._own_us = self._own_us, self._clock.wall_us() - now_us
        if abs(self._own_us - former_us) > NEAR_US:
            self._has_seen_step |= former_us != 0
            self._own_doubted_us = now_us + limits.CLOCK_STEP_SEEN_US_MAX


def _median(offsets_us: list[int]) -> int:
    return sorted(offsets_us)[(len(offsets_us) - 1) // 2]
