"""A table is altered while its rows are restored, and the node that is given them hears of it late."""

from __future__ import annotations

from typing import Any

import pytest
from tests.harness.virtual_ring import Ring

from ourodb.backup.merge.receiver import MergeReceiver, encode_rows
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import OuroError, Overloaded
from ourodb.storage.records.keys import single_position
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import LIVE, Row, encode_row

pytestmark = pytest.mark.slow

ONE = (1).to_bytes(4, "big")


def test_rows_are_sent_again() -> None:
    """Broken, the restore ends with an error that says nothing to whoever runs it."""
    ring = Ring(3)
    ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY, v int, w int)")
    late = next(index for index in (2, 1) if not ring.node(index).metadata.leads)
    node = ring.node(late)
    restoring = MergeReceiver(node)
    ring.lagging = {late}
    ring.done(0, "ALTER TABLE ks.t DROP w")
    table = node.view.schema.keyspaces["ks"].tables["t"]
    record = encode_row(Row(None, None, {1: (5, LIVE, 0, ONE, 0)}))
    mutation = Mutation(table.incarnation, single_position((ONE,)), [(b"\x40", record)])
    batch = encode_rows(int(Consistency.QUORUM), [mutation.encode()])
    heard: list[dict[str, Any] | OuroError] = []
    restoring.write_rows(batch, heard.append)
    ring.run_for(0.3)
    ring.lagging.clear()
    assert ring.world.run_until(lambda: bool(heard), 20)
    # So the batch is sent again.
    assert isinstance(heard.pop(), Overloaded)
    restoring.write_rows(batch, heard.append)
    assert ring.world.run_until(lambda: bool(heard), 20)
    assert heard == [{"mutations": 1}]
    assert ring.done(0, "SELECT v FROM ks.t WHERE k = 1").rows == [[ONE]]
    ring.rest()
