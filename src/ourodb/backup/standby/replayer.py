"""``ouro standby-replayer``: the job that replays the primary's change log into a standby cluster."""

from __future__ import annotations

import msgspec

from ourodb.cluster.metadata.standby_state import Standby


class Request(msgspec.Struct, frozen=True):
    """What the job is to do.

    Attributes:
        scratch: a folder on the node's disk, in which it sorts large intervals. It makes and deletes that itself.
    """

    standby: Standby
    scratch: str


class Progress(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line of the job's output.

    Attributes:
        timeline, at_us, time_us, seen_us: those of the ``Position``; empty and 0 until the job has read it.
        error: why the last attempt has failed. The job tries again, whatever the error.
    """

    timeline: str = ""
    at_us: int = 0
    time_us: int = 0
    seen_us: int = 0
    error: str = ""
