"""Nodes whose inner bounds are tiny, in the extension (bounds.h) and in the gateway, so that a few rows cross each.

Their extension has assertions and sanitizers.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from unittest.mock import patch

from tests.postgres.builds import SANITIZERS, checking_compiler
from tests.postgres.rings import unstarted_ring

from ourodb import cli
from ourodb.base import limits
from ourodb.base.children import child_command
from ourodb.client.local.process import start_detached
from ourodb.postgres import library
from ourodb.postgres.programs import find_programs
from ourodb.sim.knobs import OF_SEAT
from ourodb.testing.ring import Ring, RingNode

ROOT = Path(__file__).parents[2]
GATEWAY_BOUNDS = {name: max(values) for name, values in OF_SEAT.items()} | {
    # These two lie below the extension's, so that answers come short.
    "GATEWAY_GET_KEYS_MAX": 2,
    "GATEWAY_SCAN_KEYS_MAX": 5,
    "GATEWAY_DECODED_BYTES_MAX": 512,
    "GATEWAY_QUEUED_BYTES_MAX": 256,
    "OPEN_PIECE_KEYS_MAX": 5,
    "OPEN_PIECE_BYTES_MAX": 1024,
}


def _compiler() -> dict[str, str]:
    return {library.COMPILER_VARIABLE: f"{checking_compiler()} {SANITIZERS} -DOURODB_TINY_BOUNDS"}


class TinyNode(RingNode):
    sources: Path

    def launch(self) -> None:
        with patch("ourodb.testing.ring.start_node", self._start):
            super().launch()

    def _start(
        self, arguments: Sequence[str], log: Path, given: Mapping[str, str]
    ) -> subprocess.Popen[bytes]:
        own = {
            **_compiler(),
            "PYTHONPATH": os.pathsep.join(filter(None, [given.get("PYTHONPATH"), str(ROOT)])),
        }
        command = child_command([self.sources, *arguments], entry=f"{__name__}:main")
        return start_detached(command, log, {**given, **own})


@contextmanager
def tiny_cluster(
    nodes: int = 1, options: Sequence[str] = (), sources: Path = library.SOURCES
) -> Iterator[Ring]:
    """Like ``cluster(postgres=True)``. The extension is built from these sources."""
    # A node's start times out too soon for a build on a busy machine.
    with patch.dict(os.environ, _compiler()), patch.object(library, "SOURCES", sources):
        library.find_library(find_programs())
    with closing(unstarted_ring(*options, nodes=nodes)) as ring:
        ring.nodes = [TinyNode(ring, node.number, node.plan) for node in ring.nodes]
        for node in ring.nodes:
            node.sources = sources
        ring.start()
        yield ring


def main() -> None:
    """``ouro`` with tiny bounds. The folder of the extension's sources precedes its arguments."""
    library.SOURCES = Path(sys.argv.pop(1))
    for name, value in GATEWAY_BOUNDS.items():
        assert value < getattr(limits, name)
        setattr(limits, name, value)
    cli.main()
