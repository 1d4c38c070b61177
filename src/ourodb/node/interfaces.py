"""What a node needs of the program that runs it, and what a member needs of its node."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol
from uuid import UUID

from ourodb.base.ports import Address, Ports
from ourodb.cluster.gossip.common_time import CommonTime
from ourodb.cluster.gossip.skew import Skews
from ourodb.cluster.identity import (
    Identity,
)
from ourodb.cluster.metadata.metadata import Metadata
from ourodb.config import Config
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.virtual import ClientInfo, Row
from ourodb.errors import OuroError
from ourodb.replication.address_book import AddressBook, ChangeOfAddress
from ourodb.replication.detours import Detours
from ourodb.replication.peer_admission import PeerAdmission
from ourodb.replication.peers import Peers
from ourodb.replication.pings import Pings
from ourodb.replication.ranges.placement.slow_nodes import SlowNodes
from ourodb.replication.ranges.replica.log_retention import LogBudget


class Runtime(Protocol):
    """The daemon or the simulator: hears of a node's membership, and measures what the deterministic core can't."""

    def on_cluster_known(self, cluster_id: UUID, /) -> None:
        """The node has learnt the cluster's id, which handshakes need."""

    def on_member(self) -> None:
        """The node has become a member; called once."""

    def on_refused(self, error: OuroError) -> None:
        """The cluster has refused or removed the node."""

    def on_leaving(self) -> None:
        """The node will leave in a few seconds, and serves until then; may be called repeatedly."""

    def on_caught_up(self) -> None:
        """A node that started from a snapshot has caught up with all its Raft groups, so it may vote again."""

    def audit(self, entry: Mapping[str, Any], /) -> None:
        """Append to the audit log."""

    def check_disk(self) -> None:
        """Tell the store how much disk space is free."""

    def client_infos(self) -> list[ClientInfo]:
        """List the connected clients."""

    def monitoring_rows(self, table: Table) -> list[Row] | None:
        """Return the rows of a virtual table that shows metrics; None for other tables."""

    def load_bytes(self) -> int:
        """Return the store's size."""

    def stored_keys(self, start: bytes, end: bytes, bounds: Any = (), /) -> int:
        """Estimate the number of stored row keys between two keys, as ``RocksStore.count_stored``."""

    def work(self) -> tuple[int, int]:
        """Return the loop's processor time in nanoseconds, and the bytes sent to peers."""


class Foundation(Protocol):
    """The parts of ``Node`` that a member builds on."""

    config: Config
    ports: Ports
    peer: Address
    native: Address
    identity: Identity
    generation: int
    metadata: Metadata
    peers: Peers
    time: CommonTime
    skews: Skews
    pings: Pings
    addresses: AddressBook
    address_change: ChangeOfAddress
    peer_admission: PeerAdmission
    detours: Detours
    slow_nodes: SlowNodes
    range_logs: LogBudget
    requests_in: int
    is_restored: bool
    is_stopped: bool
