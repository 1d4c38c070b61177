"""The ``ServingMode`` of a cluster with a single PostgreSQL server.

Every commit passes through this gateway, whose ``clock`` hears its time. So any reading of that clock is a moment, and
a timestamp request only has to confirm that the seat still stands. No other cache needs invalidations, and the catalog
needs no log.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.kv.gateway.clock import SeatClock
from ourodb.replication.kv.gateway.quorum_checks import QuorumCheck
from ourodb.replication.kv.messages.invalidations import Span
from ourodb.replication.kv.messages.read_messages import OnReadReply, ReadReply


class OneServer:
    """Implements ``ServingMode``."""

    def __init__(self, clock: SeatClock) -> None:
        self._clock = clock

    # Timestamp requests

    def begin_quorum_check(self, range_: Range) -> QuorumCheck | None:
        return None

    def invalidations_since_us(self) -> int:
        return 0

    def note_timestamp(self, timestamp: ReadReply) -> None:
        self._clock.era = timestamp.era

    # Moments

    def lacks_moment(self, wanted_us: int) -> bool:
        return False

    def choose_moment(self, timestamp: ReadReply, proposed_us: int | None) -> int:
        return self._clock.now_us() if proposed_us is None else self._clock.moment_for(proposed_us)

    def describe_moment(self, at_us: int, cached_us: int | None) -> tuple[int, list[bytes]]:
        times = self._clock.now_us(), self._clock.least_proposal_us
        return at_us, [each.to_bytes(8, "big") for each in times]

    # Locks

    def can_lock_first_free(self) -> bool:
        return False

    def is_foreign(self, transaction: bytes) -> bool:
        """Return False: with a single server, no lock holder belongs to another running gateway.

        A holder with another gateway's id is left over from a server that has ended, so nobody could be asked about it.
        """
        return False

    def next_entry(self) -> int:
        return 0

    def commit_time_of(self, record: bytes) -> int:
        return 0

    def moment_of_lock(self, newest_us: int) -> int:
        return self._clock.now_us()

    def head_covering(self, at_us: int) -> int | None:
        return 0

    def nodes_per_heartbeat(self, nodes: int, new_transactions: int) -> int:
        return nodes

    # Commits

    def take_invalidation(self, keys: list[bytes], spaces: Collection[bytes], flushed: list[Span]) -> bytes:
        return b""

    def take_values(self, size: int) -> bool:
        return False

    def timestamp_for_leaders(self, timestamp: ReadReply) -> ReadReply | None:
        return None

    def ranges_per_deletion(self, records: int) -> int:
        """Let one round delete all needless commit records: they can't lie in more ranges than there are records."""
        return records

    # Spaces

    def maker_suffix(self) -> bytes:
        return b""

    def follow_writes(
        self, listener: Callable[[bytes], None], ask_oracle: Callable[[OnReadReply], None]
    ) -> SlicedWork[None]:
        yield from ()
