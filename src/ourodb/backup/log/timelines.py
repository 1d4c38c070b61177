"""Tells which segments continue which backup.

A *timeline* is a stretch of a cluster's life in which keys change only in ways that the change scan sees. A restore and
a forced range break that rule, and so does a scan whose history is gone. The segments of the next timeline continue
only backups that were taken within it. ``cluster.metadata.change_log`` has the rules by which one begins and ends.
"""

from __future__ import annotations

from ourodb.cluster.metadata.change_log import derived_timeline
from ourodb.cluster.metadata.view import ClusterView


def timeline_of(view: ClusterView) -> str:
    """The timeline that a view is in; empty without ``--continuous``, and between two timelines.

    A backup is in the timeline of its cut's view, and its moment is never before that timeline's first segment.
    """
    schedule = view.backups.schedule
    if schedule is None or schedule.log is None or schedule.is_paused:
        return ""
    return schedule.log.timeline if schedule.log.timeline == derived_timeline(view) else ""


def timeline_since_us(view: ClusterView) -> int:
    """The timestamp after which the first segment of a view's timeline begins; 0 if the view is in none."""
    schedule = view.backups.schedule
    return schedule.log.since_us if schedule and schedule.log and timeline_of(view) else 0
