"""ALTER TABLE … DROP … USING TIMESTAMP in a ring that is being upgraded."""

from __future__ import annotations

from typing import Any

import pytest
from tests.harness.connections import Connection
from tests.harness.virtual_ring import Ring

from ourodb.cluster.gossip.features import RELEASE_3
from ourodb.cluster.metadata.ranges import refuse_former
from ourodb.errors import InvalidRequest
from ourodb.sim import client


def test_nothing_is_kept_until_all_members_know_how(monkeypatch: pytest.MonkeyPatch) -> None:
    """If this fails, the nodes of a ring that is being upgraded know the column by different ids."""
    warnings: list[str] = []
    decode = client.decode_response

    def decoded(*given: Any) -> Any:
        response = decode(*given)
        warnings.extend(response.warnings)
        return response

    monkeypatch.setattr(client, "decode_response", decoded)
    ring = Ring(1)
    ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
    connection = Connection(ring)
    processor = ring.node(0).processor
    for former, kept in (["10.0.0.2"], None), ([], b"\x00\x00\x00\x01"):
        connection.query("INSERT INTO ks.t (k, v) VALUES (1, 1)")
        processor.compiler.members_without = lambda level, former=former: former if level == RELEASE_3 else []
        warnings.clear()
        connection.query("ALTER TABLE ks.t DROP v USING TIMESTAMP 1000")
        assert [("is empty" in text, "10.0.0.2" in text) for text in warnings] == [(True, True)] * len(former)
        connection.query("ALTER TABLE ks.t ADD v int")
        assert connection.query("SELECT v FROM ks.t").rows == [[kept]]
        if not former:
            with pytest.raises(InvalidRequest, match=r"ks\.t"):
                refuse_former(processor.compiler.view)
        else:
            refuse_former(processor.compiler.view)


def test_a_node_that_knows_no_tombstone_gc_stays_out() -> None:
    ring = Ring(1)
    ring.set_up("CREATE TABLE ks.plain (k int PRIMARY KEY)")
    refuse_former(ring.node(0).view)
    ring.done(0, "ALTER TABLE ks.plain WITH tombstone_gc = {'mode': 'timeout'}")
    with pytest.raises(InvalidRequest, match=r"tables with tombstone_gc, such as ks\.plain"):
        refuse_former(ring.node(0).view)
