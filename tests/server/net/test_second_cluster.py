"""If this fails, a node that lost its disk serves an empty cluster, or another cluster stops a healthy one."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from tests.harness.virtual_ring import Ring

from ourodb.cluster.identity import SECOND_CLUSTER
from ourodb.cluster.peer.connection import PeerConnection
from ourodb.cluster.peer.handshake import PeerIdentity, Role
from ourodb.server.net.second_cluster import SecondClusterGuard

pytestmark = pytest.mark.slow

MOVED = {"address": ("elsewhere", 7000)}


@pytest.mark.parametrize(
    ("differences", "circumstance", "stops"),
    [
        ({}, "", True),
        (MOVED, "", True),
        (MOVED, "restarted", True),
        ({"machine": "another"}, "", True),
        ({"machine": "another"}, "restarted", False),
        ({"machine": "another", **MOVED}, "", False),
        ({"cluster_name": "another"}, "", False),
        ({}, "another secret", False),
        ({}, "has a peer", False),
        ({}, "the member is up", False),
        (MOVED, "on the caller's machine", False),
    ],
)
def test_which_call_stops_a_founder(
    tmp_path: Path, differences: dict[str, Any], circumstance: str, stops: bool
) -> None:
    former = Ring(2)
    caller, lost = former.node(1), former.node(1).view.members[former.id(0)]
    caller.peers.up[lost.id] = circumstance == "the member is up"
    if circumstance == "on the caller's machine":
        caller.config = replace(caller.config, host_id=lost.host)
    founder = Ring(2 if circumstance == "has a peer" else 1).node(0)
    founder.config = replace(founder.config, data=str(tmp_path))
    founder.has_founded = circumstance != "restarted"
    old = PeerIdentity(UUID(int=1), caller.peer, "shop", UUID(int=2))
    new = replace(PeerIdentity(UUID(int=3), lost.peer, "shop", UUID(int=4), machine=lost.host), **differences)
    has_secret = circumstance != "another secret"
    calling = PeerConnection(
        Role.INITIATOR, old, b"s", b"a" * 32, lane=0, claim=SecondClusterGuard(caller).claim
    )
    called = PeerConnection(Role.RESPONDER, new, b"s" if has_secret else b"t", b"b" * 32)
    for _ in range(3):
        called.receive(calling.take_outgoing())
        calling.receive(called.take_outgoing())
    assert called.error is not None
    guard = SecondClusterGuard(founder)
    assert (guard.judge("caller:1", called.error) is not None) == stops
    assert (tmp_path / SECOND_CLUSTER).exists() == stops
    assert bool(guard.warnings()) == (has_secret and not stops)
