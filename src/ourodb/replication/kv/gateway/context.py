"""What a seat's gateway gets from its node, and what its sessions share."""

from __future__ import annotations

from dataclasses import dataclass

from ourodb.base.ports import Clock, Scheduler
from ourodb.base.time_slices import Slicer
from ourodb.replication.kv.gateway.oracle_client import OracleClient
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.servers.servers import Servers
from ourodb.replication.kv.gateway.shards import Shards, Submit
from ourodb.replication.kv.gateway.sizes import Sizes
from ourodb.replication.kv.gateway.spaces import Spaces
from ourodb.replication.kv.gateway.transaction import Transactions
from ourodb.replication.kv.replica.lock_server import LockServer
from ourodb.replication.kv.replica.read_server import SeatReadServer
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.store import RangeStore


@dataclass(frozen=True, slots=True)
class SeatContext:
    """The parts that every member has, since it may hold replicas for another's seat."""

    client: RangeClient
    read_server: SeatReadServer
    lock_server: LockServer
    clock: Clock
    submit: Submit


class Counters:
    """A gateway's requests, and the outcomes of those that are commits."""

    def __init__(self) -> None:
        self.requests = 0
        self.commits = 0
        self.aborts = 0


@dataclass(frozen=True, slots=True)
class SessionContext:
    """The parts of a gateway that its sessions use."""

    store: RangeStore
    scheduler: Scheduler
    slicer: Slicer
    ranges: SeatRanges
    oracle: OracleClient
    transactions: Transactions
    spaces: Spaces
    counters: Counters
    sizes: Sizes
    shards: Shards
    servers: Servers
