"""Test rings whose nodes run 0.3.0, the first release with PostgreSQL."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from unittest.mock import patch

from tests.harness.released import PROJECT, RELEASE_4, sources
from tests.postgres.builds import ASSERTIONS, checking_compiler

from ourodb.base.children import OURO, child_command
from ourodb.client.local.process import start_detached
from ourodb.postgres.library import COMPILER_VARIABLE
from ourodb.testing.ring import Ring, RingNode

BUILD = "from ourodb.server.postgres import library, programs; library.find_library(programs.find_programs())"


def _environment(folder, given):
    return given | {
        "PYTHONPATH": os.pathsep.join(map(str, [sources(folder / "released", RELEASE_4), PROJECT])),
        COMPILER_VARIABLE: checking_compiler().replace(ASSERTIONS, ""),
    }


class UpgradableNode(RingNode):
    is_released = True
    """Whether it runs 0.3.0 from its next start."""
    entry = OURO
    """The function that runs 0.3.0."""

    def launch(self) -> None:
        with patch("ourodb.testing.ring.start_node", self._start) if self.is_released else nullcontext():
            super().launch()

    def _start(self, arguments, log, given):
        command = child_command(arguments, entry=self.entry)
        return start_detached(command, log, _environment(self.data.parent, given))


def released_ouro(ring: Ring, *arguments: str) -> subprocess.CompletedProcess[str]:
    """The command of 0.3.0."""
    environment = _environment(ring.folder, os.environ)
    return subprocess.run(
        child_command(arguments), env=environment, capture_output=True, text=True, check=False
    )


@contextmanager
def released_cluster(nodes: int, entry: str = OURO) -> Iterator[Ring]:
    with closing(Ring(nodes, postgres=True)) as ring:
        ring.nodes = [UpgradableNode(ring, node.number, node.plan) for node in ring.nodes]
        for node in ring.nodes:
            node.entry = entry
        # A node would build it too, but on a busy machine that takes longer than a ring waits for a start.
        subprocess.run([sys.executable, "-c", BUILD], env=_environment(ring.folder, os.environ), check=True)
        ring.start()
        assert "OuroDB 0.3.0 ready" in ring.nodes[0].log
        yield ring
