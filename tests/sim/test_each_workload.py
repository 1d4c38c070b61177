"""One fixed seed of each workload, for the gate. If this fails, the message has the command that replays the run."""

from zlib import crc32

import pytest

from ourodb.sim.__main__ import format_verdict, judged
from ourodb.sim.profiles import drawn
from ourodb.sim.run import IN_SIMULATOR
from ourodb.sim.workloads import WORKLOADS

pytestmark = [pytest.mark.slow, pytest.mark.gate]


@pytest.mark.parametrize("workload", [*WORKLOADS, *IN_SIMULATOR])
def test_a_seed_finds_nothing_wrong(workload):
    """The name decides the seed, so the workloads meet different faults, and a new one changes no other's."""
    verdict = judged(drawn(crc32(workload.encode()) % 1000, workloads=(workload,)))
    assert verdict.is_ok, "\n".join(format_verdict(verdict))
