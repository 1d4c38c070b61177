"""If this fails, a node keeps for ever what a few large statements took for a moment."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from tests.harness.nodes import NodeProcess
from tests.harness.raw import Raw

AT_ONCE = 4
STATEMENT = "SELECT key FROM system.local -- " + "x" * (10 << 20)
KEPT_MIB_MAX = 40
"""As much as the text of those that are there at once; it is in memory more than once."""


def test_a_node_gives_memory_back(own_node: NodeProcess) -> None:
    own_node.start()

    def ask(_: int) -> None:
        with Raw((own_node.host, own_node.port)) as client:
            client.run([STATEMENT])
            client.prepare(STATEMENT)

    before_mib = own_node.memory_mib()
    with ThreadPoolExecutor(AT_ONCE) as clients:
        list(clients.map(ask, range(2 * AT_ONCE)))
    assert own_node.memory_mib() < before_mib + KEPT_MIB_MAX
