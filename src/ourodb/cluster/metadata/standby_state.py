"""What the metadata log knows of a standby cluster: one that refuses writes, and replays another's change log.

Snapshots of the view store these classes as they are, so the names of their fields never change.
"""

from __future__ import annotations

import msgspec


class Promotion(msgspec.Struct, frozen=True, omit_defaults=True):
    """A promotion under way.

    Attributes:
        takes_over: the cluster is to claim the target, and to continue its change log.
        is_forced: it goes on even if the log can't be replayed to its end.
        timeout_s: for how long a take-over waits for a primary that is silent.
    """

    takes_over: bool
    began_us: int
    is_forced: bool = False
    timeout_s: int = 0


class Outcome(msgspec.Struct, frozen=True, omit_defaults=True):
    """How a promotion has ended.

    Attributes:
        error: why the cluster is still a standby; empty if it was promoted.
        parent, time_us: it has that timeline's commits up to this time of day.
        timeline, since_us: the timeline that it begins after this timestamp; empty unless it has taken the target over.
        seat: the highest that the primary is known to have had.
        is_complete: the primary has fenced itself, and all its commits are here.
        was_fenced: the cluster was a fenced primary.
    """

    began_us: int
    target: str
    ended_us: int = 0
    error: str = ""
    parent: str = ""
    time_us: int = 0
    timeline: str = ""
    since_us: int = 0
    seat: int = 0
    is_complete: bool = False
    was_fenced: bool = False
    warnings: tuple[str, ...] = ()


class Standby(msgspec.Struct, frozen=True, omit_defaults=True):
    """The cluster is a standby. It becomes one, and stops being one, only in an entry that ends all seats.

    Attributes:
        id: the wall time at which its restore began. It tells this standby's position from those in restored data.
        target: has the primary's change log.
        timeline, after_us: the position in that log at which the restore ended.
        key_file: the path, on every node, of the private key for an encrypted target.
        is_fenced: this cluster was the primary until another one took its target over. It replays nothing.
        mode_epoch: the primary's last choice between one server and all, as of ``after_us``.
        last_forced, recoveries: this cluster's own when the restore ended (``standby_rules.has_lost_changes``).
    """

    id: int
    target: str
    timeline: str
    after_us: int
    key_file: str = ""
    is_fenced: bool = False
    promotion: Promotion | None = None
    mode_epoch: int = 0
    last_forced: int = 0
    recoveries: int = 0
