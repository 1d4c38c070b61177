"""What the range replicas of one node share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from ourodb.cluster.topology.ranges import Range
from ourodb.replication.bulk_context import BulkContext
from ourodb.replication.pipeline import Pipelines
from ourodb.replication.ranges.replica.amnesia import Memory
from ourodb.replication.ranges.replica.contention import Contention
from ourodb.replication.ranges.replica.epoch_wait import EpochWait
from ourodb.replication.ranges.replica.full_disks import FullDisks
from ourodb.replication.ranges.replica.log_retention import LogBudget
from ourodb.replication.ranges.replica.row_locks import RowLocks
from ourodb.replication.ranges.replica.transaction_events import TransactionEvents


@dataclass(frozen=True, slots=True)
class ReplicaContext:
    """The parts that ``RangeStore`` gives to all its replicas and their fetches.

    Attributes:
        epoch: returns the epoch of the metadata log that this node has applied.
        memory: whether the store was restored from a snapshot.
        may_be_absorbed: whether a range's rows may belong to another replica here, by a later view than the node's.
        on_locks_adopted: called with the row locks that a replica has taken over from the leader before it.
    """

    bulk: BulkContext
    epoch: Callable[[], int]
    logs: LogBudget
    full_disks: FullDisks
    contention: Contention
    pipelines: Pipelines
    memory: Memory
    may_be_absorbed: Callable[[Range], bool]
    on_locks_adopted: Callable[[RowLocks], None]
    epoch_waits: dict[EpochWait, None] = field(default_factory=dict)
    events: TransactionEvents = field(default_factory=TransactionEvents)
