"""Decides when the cluster follows a step of its clocks, and records it in the metadata log (``base.timeline``).

While the clocks have stepped, the nodes hold to their former time (``cluster.gossip.common_time``). A wrong step
usually ends at the time server's next answer, and a correction doesn't. So the metadata leader follows a step once
it has lasted. Following a wrong step of days would expire rows and backups for good, so that takes an operator's word.

Timestamps can get ahead of the cluster's time without a step that anybody saw: 0.5.0 followed every step, all nodes may
start under a wrong clock, and a backup may come from such a cluster. Each node looks for that in its replicas.

A command names the count of steps that its sender knew. So of several nodes that see the same, only the first counts.
"""

from __future__ import annotations

from collections.abc import Callable

import structlog

from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.base.timeline import UNCHECKED, ClockStep, Timeline
from ourodb.cluster.gossip.common_time import CommonTime
from ourodb.cluster.metadata.commands import StepClock
from ourodb.cluster.metadata.metadata import Metadata
from ourodb.cluster.metadata.view import ClusterView
from ourodb.errors import OuroError

log = structlog.get_logger()


class ClockWatch:
    """One member's watch over the cluster's time and timestamps."""

    def __init__(
        self, time: CommonTime, metadata: Metadata, is_on: bool, last_change_us: Callable[[], int]
    ) -> None:
        """
        Args:
            is_on: see ``Ports.holds_clock_steps``.
            last_change_us: returns the latest timestamp in this node's replicas.
        """
        self._time = time
        self._metadata = metadata
        self._is_on = is_on
        self._last_change_us = last_change_us
        self._view = metadata.view
        self._latest_us = 0
        """The latest timestamp that the last tick has found."""
        self._level_us = 0
        """When the timestamps were last seen in their place; 0: this node doesn't know."""
        self._watching_ns = self._time.monotonic_ns()
        self._ahead_ns = 0
        """The monotonic time of the first of the ticks in a row that have found the timestamps ahead."""
        self._was_ahead = self._was_holding = self._is_submitting = False
        if is_on:
            time.may_hold = True
            time.tick()
        self.view_changed(metadata.view)

    def view_changed(self, view: ClusterView) -> None:
        """Call this before any timestamp is given under the view: its timeline fits only the time after the step."""
        self._view, timeline = view, view.timeline
        if timeline.count > self._time.steps_known:
            self._time.follow(timeline.count, timeline.steps[-1].by_us)
            self._was_ahead, self._level_us = False, min(self._level_us, self._time.wall_us())

    @property
    def lead_us(self) -> int:
        """How far the timestamps are ahead of the cluster's time; 0 if that is only the usual skew."""
        now_us = self._time.wall_us()
        lead_us = max(self._latest_us, self._view.timeline.timestamp_at(now_us)) - now_us
        return lead_us if lead_us > limits.CLOCK_LEAD_US_MAX else 0

    @property
    def wait_us(self) -> int | None:
        """For how long the held step must have lasted to be followed; None: only an operator's word will do."""
        step_us, view = self._time.step_us, self._view
        # Those who join may outvote the founder's clock. But a new machine may have yet to set its own, so rows
        # must not expire by it.
        if self._time.is_moved_by_newcomer and not view.has_user_tables and not view.ranges:
            return 0
        if self._returns_to_timestamps(step_us):
            return 0
        if abs(step_us) > limits.CLOCK_STEP_UNATTENDED_S_MAX * MICROS:
            return None
        return min(max(abs(step_us), limits.CLOCK_HOLD_S_MIN * MICROS), limits.CLOCK_HOLD_S_MAX * MICROS)

    def _returns_to_timestamps(self, step_us: int) -> bool:
        """Whether a step undoes a lead that has just appeared by itself, as after a start with a dead battery."""
        steps, recent_us = self._view.timeline.steps, self._time.wall_us() - limits.CLOCK_HOLD_S_MAX * MICROS
        is_new = self.has_unrecorded_lead or (
            bool(steps) and not steps[-1].by_us and steps[-1].at_us > recent_us
        )
        return is_new and self.lead_us // 2 <= step_us <= 2 * self.lead_us

    @property
    def has_unrecorded_lead(self) -> bool:
        return self._is_ahead(self._latest_us)

    def timeline(self, heard_us: int = 0) -> Timeline:
        """Return the timeline by which to take a time that somebody names, with what the log doesn't have yet.

        Args:
            heard_us: a timestamp that the caller has heard of, since this node may have no replica.
        """
        timeline = self._view.timeline
        if self._time.is_unsettled:
            return timeline.with_step(UNCHECKED)
        doubts = [self._time.doubted_since_us()]
        if self._is_ahead(max(heard_us, self._latest_us)):
            doubts.append(min(self._level_us, self._time.wall_us()))
        since = [each for each in doubts if each is not None]
        return timeline.with_step(ClockStep(_with_margin(min(since)))) if since else timeline

    def tick(self) -> None:
        """Called every few seconds."""
        time, view = self._time, self._view
        time.tick()
        if not self._is_on or not time.is_checked:
            return
        if self._was_holding != bool(time.step_us):
            self._was_holding = bool(time.step_us)
            if time.step_us:
                log.warning(
                    "the clocks have stepped, and the cluster keeps its time", by_ms=time.step_us // 1000
                )
            else:
                log.info("the cluster's time agrees with the clocks again")
        changes_us = [history.changed_us for history in view.histories.values()]
        self._latest_us = max([self._last_change_us(), *changes_us])
        restored_us = 0 if view.restores.run is None else view.restores.run.at_us
        latest_us = max(self._latest_us, restored_us)
        # A node that lags in the log may see timestamps of a step that it has yet to follow. So look twice.
        was_ahead, self._was_ahead = self._was_ahead, self._is_ahead(latest_us)
        uptime_ns = self._time.monotonic_ns()
        if not was_ahead:
            self._ahead_ns = uptime_ns
        self._note_level()
        if self._is_submitting:
            return
        # A machine whose hypervisor has paused it is behind until its next pings. A record of that as a lead would make
        # every node convert the times wrongly, so it waits for them.
        has_pinged = uptime_ns - self._ahead_ns >= limits.CLOCK_STEP_SEEN_US_MAX * 1_000
        is_sure = was_ahead and self._was_ahead and (has_pinged or len(view.members) == 1)
        # A record would put the later peer's timestamps further ahead, and this node would record that, without end.
        if is_sure and not time.trails_a_peer:
            step = ClockStep(_with_margin(self._level_us), time.wall_us(), latest_us)
            self._submit(StepClock(view.timeline.count, step))
        elif time.step_us and self._metadata.leads:
            wait_us = self.wait_us
            if wait_us is not None and time.held_us >= wait_us:
                self._submit(self.following())

    def _note_level(self) -> None:
        """Move ``_level_us`` along, as far as this node can vouch for it.

        It can't while its replicas may still replay their logs.
        """
        now_us, uptime_ns = self._time.wall_us(), self._time.monotonic_ns()
        if self._was_ahead:
            self._level_us = min(self._level_us, now_us)
        elif uptime_ns - self._watching_ns >= limits.CLOCK_WATCH_MS_MIN * 1_000_000:
            self._level_us = now_us

    def following(self) -> StepClock:
        """Return the command that makes the cluster follow the step which this node holds back."""
        time, timeline = self._time, self._view.timeline
        now_us, since_us = time.wall_us(), time.doubted_since_us()
        assert since_us is not None
        at_us = now_us + time.step_us
        # Until the log has the command, timestamps go on at full speed. Those must stay below the ones that later
        # times name, so these begin further on.
        timestamp_us = max(at_us, timeline.timestamp_at(now_us) + limits.CLOCK_LEAD_US_MAX)
        return StepClock(timeline.count, ClockStep(_with_margin(since_us), at_us, timestamp_us, time.step_us))

    def _is_ahead(self, timestamp_us: int) -> bool:
        """Whether a timestamp is further ahead than the timeline explains."""
        present_us = self._view.timeline.timestamp_at(self._time.wall_us())
        return self._is_on and timestamp_us - present_us > limits.CLOCK_LEAD_US_MAX

    def _submit(self, command: StepClock) -> None:
        def done(outcome: object) -> None:
            self._is_submitting = False
            if isinstance(outcome, OuroError):
                log.warning("a step of the clocks isn't recorded yet", reason=str(outcome))

        self._is_submitting = True
        self._metadata.submit_member(command, done)


def _with_margin(seen_us: int) -> int:
    """The clocks have stepped a little before a node could see it."""
    return max(seen_us - limits.CLOCK_STEP_SEEN_US_MAX, 0)
