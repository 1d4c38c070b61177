"""The parts of a node with which streaming, repair, scrubs and snapshots of ranges move rows in bulk."""

from __future__ import annotations

from dataclasses import dataclass

from ourodb.base.ports import MICROS, Ports
from ourodb.replication.pace import Pace
from ourodb.replication.peers import Peers
from ourodb.replication.replica.writes import Writes
from ourodb.storage.rows import Rows


@dataclass(frozen=True, slots=True)
class BulkContext:
    """A node has one, so all its bulk work takes turns at one ``pace``."""

    ports: Ports
    peers: Peers
    rows: Rows
    writes: Writes
    pace: Pace

    def now_s(self) -> int:
        return self.ports.clock.wall_us() // MICROS
