"""Keyspaces with leaders when not all is well, on nodes on virtual time."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from tests.harness.virtual_ring import HOLD, PASS, Message, Ring, ring_fixture

from ourodb.backup.merge.receiver import BringKeyspace, MergeReceiver, encode_keyspace, encode_rows
from ourodb.backup.range_replicas import ranges_held, settle
from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.schema.definitions import definition_of
from ourodb.cql.schema.model import GLOBAL
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import InvalidRequest, OuroError
from ourodb.storage.records.keys import single_position
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import LIVE, Row, encode_row

pytestmark = pytest.mark.slow

ONE = (1).to_bytes(4, "big")


ring = ring_fixture("CREATE TABLE ks.t (k int PRIMARY KEY, v int)", scope="module")


def restoring(ring: Ring) -> MergeReceiver:
    return MergeReceiver(ring.node(0))


def bring(ring: Ring, *, check_only: bool = False) -> dict[str, Any] | OuroError:
    """Have a keyspace made as ``ks`` is, but with leaders, or find it there."""
    keyspace = replace(ring.node(0).view.schema.keyspaces["ks"], consistency=GLOBAL)
    heard: list[dict[str, Any] | OuroError] = []
    body = BringKeyspace(definition_of(keyspace, "led"), "QUORUM", add=True, check_only=check_only)
    restoring(ring).bring_keyspace(encode_keyspace(body), heard.append)
    assert ring.world.run_until(lambda: bool(heard), 20)
    return heard[0]


def sent(ring: Ring, timestamp: int, value: bytes) -> dict[str, Any] | OuroError:
    """What is answered to a row of key 1."""
    made = bring(ring)
    assert isinstance(made, dict)
    record = encode_row(Row(None, None, {1: (timestamp, LIVE, 0, value, 0)}))
    mutation = Mutation(made["incarnations"]["t"], single_position((ONE,)), [(b"\x40", record)])
    heard: list[dict[str, Any] | OuroError] = []
    restoring(ring).write_rows(encode_rows(int(Consistency.QUORUM), [mutation.encode()]), heard.append)
    assert ring.world.run_until(lambda: bool(heard), 20)
    return heard[0]


def test_rows_are_as_old_as_they_were(ring: Ring) -> None:
    """Broken, a batch that is sent again undoes what a client has written since; or nobody can write over a row."""
    assert sent(ring, 5, ONE) == {"mutations": 1}
    assert ring.done(1, "SELECT v, WRITETIME(v) FROM led.t WHERE k = 1").rows == [
        [ONE, (5).to_bytes(8, "big")]
    ]
    ring.done(1, "UPDATE led.t SET v = 7 WHERE k = 1")
    assert sent(ring, 5, ONE) == {"mutations": 1}
    assert ring.done(2, "SELECT v FROM led.t WHERE k = 1").rows == [[(7).to_bytes(4, "big")]]
    refused = sent(ring, 1 << 60, ONE)
    assert isinstance(refused, InvalidRequest)
    assert "from the future" in refused.message


def test_a_row_that_is_too_large_is_named(ring: Ring) -> None:
    """Broken, nobody knows which row a restore ends at."""
    refused = sent(ring, 5, bytes(limits.LED_CHANGE_BYTES_MAX))
    assert isinstance(refused, InvalidRequest)
    assert refused.message.startswith("led.t, k = 1: Cannot write ")


def test_a_snapshot_without_a_leader_says_so(ring: Ring) -> None:
    """Broken, a backup that may lack what was acknowledged last looks like any other."""
    assert isinstance(bring(ring), dict)
    without: list[list[str]] = []
    settle(ring.node(0), without.append)
    assert ring.world.run_until(lambda: bool(without), 20)
    assert without == [[]]
    assert all(one["applied"] > 0 for one in ranges_held(ring.node(0)))

    def no_consensus(message: Message) -> str:
        return HOLD if message.verb == Verb.COPY else PASS

    ring.fate = no_consensus
    settle(ring.node(0), without.append)
    assert ring.world.run_until(lambda: len(without) == 2, 60)
    assert without[1] == ["led"]
