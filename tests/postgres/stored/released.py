"""Test rings whose nodes run a release, until ``upgrade`` starts today's code on their folders."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext, suppress
from unittest.mock import patch

from tests.harness import conda
from tests.harness.guard import GUARD
from tests.harness.nodes import FOUNDER
from tests.harness.released import PROJECT, RELEASE_4, VERSIONS, sources
from tests.postgres.builds import ASSERTIONS, checking_compiler
from tests.postgres.rings import shared_programs

from ourodb.base.children import OURO
from ourodb.client.local.process import start_detached
from ourodb.postgres.library import COMPILER_VARIABLE
from ourodb.testing.process import RingError, until
from ourodb.testing.psql import run_psql
from ourodb.testing.ring import Ring, RingNode

BUILD = "from {} import library, programs; library.find_library(programs.find_programs())"


def _environment(folder, given, release):
    return given | {
        "PYTHONPATH": os.pathsep.join(map(str, [sources(folder / "released", release), PROJECT])),
        COMPILER_VARIABLE: checking_compiler().replace(ASSERTIONS, ""),
    }


def _command(arguments, entry=OURO):
    module, function = entry.split(":")
    return [sys.executable, "-P", "-c", f"from {module} import {function}; {function}()", *arguments]


class UpgradableNode(RingNode):
    is_released = True
    """Whether it runs the ring's release from its next start."""
    entry = OURO
    """The function that runs that release."""

    def launch(self) -> None:
        with patch("ourodb.testing.ring.start_node", self._start) if self.is_released else nullcontext():
            super().launch()

    def _start(self, arguments, log, given):
        environment = _environment(self.data.parent, given, self._ring.release)
        arguments = [word for word in arguments if word != FOUNDER]
        process = start_detached(_command(arguments, self.entry), log, environment)
        GUARD.process(process.pid)
        return process


class ReleasedRing(Ring):
    """A ring that also knows the releases' one-server mode, in which their clusters begin."""

    def __init__(self, release: str, nodes: int, *options: str, postgres: bool = True) -> None:
        if postgres:
            options = (f"--postgres-bin={shared_programs()}", *options)
        super().__init__(nodes, postgres=postgres, options=options)
        self.release = release
        self.nodes = [UpgradableNode(self, node.number, node.plan) for node in self.nodes]
        self._server_count = 1

    def let_all_serve(self) -> None:
        """As the release's ``ouro servers all``."""
        self.nodes[0].status("/servers", {"all_serve": True})
        until(lambda: all(node.status("/servers")["all_serve"] for node in self.nodes))
        self._server_count = len(self.nodes)
        self.wait_for_postgres()

    def wait_for_postgres(self) -> RingNode:
        if not any(node.is_released for node in self.nodes):
            return super().wait_for_postgres()

        def serving() -> list[RingNode]:
            found = [node for node in self.nodes if node.is_running and self.takes_logins(node)]
            return found if len(found) >= self._server_count else []

        return until(serving, lambda: "\n".join(node.last_words() for node in self.nodes), pause_s=0.3)[0]

    def takes_logins(self, node: RingNode) -> bool:
        with suppress(RingError):
            return self.psql("SELECT 1", url=self.postgres_url(node=node.number)) == "1"
        return False

    def psql(self, *statements: str, url: str = "") -> str:
        return run_psql(conda.programs("postgresql"), url or self.postgres_url(), statements)


def released_ouro(ring: ReleasedRing, *arguments: str) -> subprocess.CompletedProcess[str]:
    """The command of the ring's release."""
    environment = _environment(ring.folder, os.environ, ring.release)
    return subprocess.run(_command(arguments), env=environment, capture_output=True, text=True, check=False)


@contextmanager
def released_cluster(
    nodes: int, *options: str, entry: str = OURO, release: str = RELEASE_4, postgres: bool = True
) -> Iterator[ReleasedRing]:
    with closing(ReleasedRing(release, nodes, *options, postgres=postgres)) as ring:
        for node in ring.nodes:
            node.entry = entry
        if postgres:
            # A node would build it too, but on a busy machine that takes longer than a ring waits for a start.
            package = "ourodb.server.postgres" if release == RELEASE_4 else "ourodb.postgres"
            subprocess.run(
                [sys.executable, "-c", BUILD.format(package)],
                env=_environment(ring.folder, os.environ, release),
                check=True,
            )
        ring.start()
        assert f"OuroDB {VERSIONS[release]} ready" in ring.nodes[0].log
        yield ring


def install(ring: ReleasedRing, *options: str) -> None:
    """Let the stopped nodes run today's code from their next start, with these further options."""
    for node in ring.nodes:
        assert not node.is_running
        node.is_released, node.extra_options = False, options


def upgrade(ring: ReleasedRing, *options: str) -> None:
    """Start today's code on the stopped nodes' folders."""
    install(ring, *options)
    ring.start()
