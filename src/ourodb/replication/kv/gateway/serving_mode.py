"""The interface to everything that a gateway does differently when it is alone and when other servers commit too.

A cluster runs either one PostgreSQL server (``one_server``), or one on each node (``many_servers``). A lone server's
gateway sees every commit, so its own clock gives moments. Among many servers only the timestamp oracle sees every
commit, so it gives the moments, and carries the invalidations between the servers' caches.

Changing the mode ends all seats. A gateway therefore chooses its implementation once, when it is made (``gateway``).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final, Protocol

from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.kv.gateway.quorum_checks import QuorumCheck
from ourodb.replication.kv.messages.invalidations import Span
from ourodb.replication.kv.messages.read_messages import OnReadReply, ReadReply

NO_MOMENT_YET: Final = 1
"""``invalidations_since_us`` before a gateway's first timestamp. With 0, that request would get no invalidations."""


class ServingMode(Protocol):
    """How one gateway takes moments, locks and commits in its cluster's mode."""

    # Timestamp requests

    def begin_quorum_check(self, range_: Range) -> QuorumCheck | None:
        """Ask one of the range's followers for its term, to confirm the leader while a request is on its way there.

        Return None if the gateway doesn't do that, and the leader has to ask its majority itself.
        """

    def invalidations_since_us(self) -> int:
        """Return the time after which this gateway asks for other servers' cache invalidations; 0: it doesn't."""

    def note_timestamp(self, timestamp: ReadReply) -> None:
        """Update the gateway's state from a successful answer of the oracle, before the waiting requests get it."""

    # Moments

    def lacks_moment(self, wanted_us: int) -> bool:
        """Whether the gateway must ask the oracle before it can give a snapshot timestamp of at least ``wanted_us``."""

    def choose_moment(self, timestamp: ReadReply, proposed_us: int | None) -> int:
        """Return the snapshot timestamp for a read that has waited for this answer of the oracle.

        ``proposed_us`` is an earlier time that the client would like to use, if it has named one.
        """

    def describe_moment(self, at_us: int, cached_us: int | None) -> tuple[int, list[bytes]]:
        """Return the timestamp and the further cells that answer a client's request for a snapshot (``MOMENT``).

        Args:
            at_us: the snapshot timestamp that a read would get.
            cached_us: the time up to which the client's row cache has had its invalidations, if the client names one.
        """

    # Locks

    def can_lock_first_free(self) -> bool:
        """Whether a ``LOCK`` may ask for just the first unheld of its keys (``FIRST_FREE``), as for ``SKIP LOCKED``.

        That needs a cluster with many servers, in which every node's release supports the flag.
        """

    def is_foreign(self, transaction: bytes) -> bool:
        """Whether the holder of a lock belongs to another gateway, which can be asked about it."""

    def next_entry(self) -> int:
        """Return the number after the latest catalog version that this gateway knows; 0 with a single server.

        Catalog versions are the entries of the log through which many servers share their DDL.
        """

    def commit_time_of(self, record: bytes) -> int:
        """Return the commit timestamp in a locked row's stored record.

        The answer to a ``LOCK`` names the latest of these, as the time from which a snapshot includes the returned
        rows. With a single server return 0: the answer then names the gateway's clock, which is past all commits.
        """

    def moment_of_lock(self, newest_us: int) -> int:
        """Return the timestamp that answers a ``LOCK``: a snapshot from then on includes the returned row versions.

        ``newest_us`` is the latest commit timestamp among those rows.
        """

    def head_covering(self, at_us: int) -> int | None:
        """Return a catalog version (head) that includes all DDL committed up to ``at_us``.

        Return None if the gateway's last timestamp is older than that, so that only the oracle can tell.
        """

    def nodes_per_heartbeat(self, nodes: int, new_transactions: int) -> int:
        """Return how many of the ``nodes`` get the gateway's next heartbeat, which lists its open transactions.

        ``new_transactions`` is how many transactions have begun since the last heartbeat.
        """

    # Commits

    def take_invalidation(self, keys: list[bytes], spaces: Collection[bytes], flushed: list[Span]) -> bytes:
        """Return the message that makes other servers' caches drop what a commit changes; empty with a single server.

        The commit writes ``keys``, and changes the tables and indexes ``spaces`` as a whole. Its flushed writes lie in
        the spans ``flushed``. The message is charged to the gateway's allowance of such bytes.
        """

    def take_values(self, size: int) -> bool:
        """Whether a commit of this many bytes also sends its new values to other servers' caches.

        If so, the bytes are charged to the gateway's allowance.
        """

    def timestamp_for_leaders(self, timestamp: ReadReply) -> ReadReply | None:
        """Return the oracle's answer to a commit if the leaders should hear its catalog version and era; else None.

        Among many servers, leaders remember both, which spares later lockers of the rows a request to the oracle. An
        era is the period for which one check of a range leader's leadership holds.
        """

    def ranges_per_deletion(self, records: int) -> int:
        """Return in how many ranges one round deletes needless commit records, if ``records`` of them are waiting."""

    # Spaces

    def maker_suffix(self) -> bytes:
        """Return the bytes that name this gateway in the stored ``BUILDING`` state of a table or index that it loads.

        They are empty with a single server, where no other gateway could take the load for an abandoned one.
        """

    def follow_writes(
        self, listener: Callable[[bytes], None], ask_oracle: Callable[[OnReadReply], None]
    ) -> SlicedWork[None]:
        """Pass other servers' cache invalidations, which name the keys that they write, to ``listener`` from now on.

        Then wait for one answer of the oracle, which brings the invalidations of all commits that have finished by now.
        With a single server, do nothing.
        """
