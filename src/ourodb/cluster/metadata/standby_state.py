"""What the metadata log knows of a standby cluster: one that refuses writes, and replays another's change log.

Snapshots of the view store these classes as they are, so the names of their fields never change. All of it exists only
with ``features.CHANGE_LOG``.
"""

from __future__ import annotations

import msgspec


class Promotion(msgspec.Struct, frozen=True, omit_defaults=True):
    """A promotion under way.

    Attributes:
        takes_over: the cluster is to claim the target, and to continue its change log.
    """

    takes_over: bool
    began_us: int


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
