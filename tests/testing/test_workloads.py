"""Every workload of the simulator on an embedded cluster, without faults.

If this fails, workloads run in the simulator only, or real nodes over real sockets break a promise that simulated ones
keep.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from tests.harness.run import CREWS
from tests.harness.variants import sampled

from ourodb.cql.schema.model import EVENTUAL, GLOBAL
from ourodb.sim.profiles import ONLY_LED
from ourodb.sim.workloads import WORKLOADS
from ourodb.testing import cluster
from ourodb.testing.ring import Ring
from ourodb.testing.stage import play

pytestmark = pytest.mark.slow

SECONDS = 3.0
UNDER_FAULTS = {make.name for make, _ in CREWS} - {"set"}
"""Other tests play these on real nodes under faults, so one of them is enough here."""


@pytest.fixture(scope="module")
def ring() -> Iterator[Ring]:
    with cluster(nodes=3) as ring:
        yield ring


@pytest.mark.parametrize("workload", sampled(sorted(WORKLOADS), usual=WORKLOADS.keys() - UNDER_FAULTS))
def test_a_workload_finds_nothing_wrong(ring: Ring, workload: str) -> None:
    consistency = GLOBAL if workload in ONLY_LED else EVENTUAL
    session = ring.connect()
    # Workloads share a keyspace, and may need another kind than the one before.
    session.execute("DROP KEYSPACE IF EXISTS sim")
    session.cluster.shutdown()
    problems, history = play(
        ring, WORKLOADS[workload], seconds=SECONDS, clients=3, seed=1, consistency=consistency
    )
    assert problems == []
    assert all(history.done_by_kind().values()), history.done_by_kind()
