"""Fixtures that tests of all packages share.

Most folders follow src/ourodb. These test the whole product:

``goldens``            CQL gives the answers that Apache Cassandra 5 gave
``clients``            stock drivers and cqlsh
``durability``         kills, full disks, damaged files
``soak``               hours of load, chores and faults; ``python -m tests.soak --help`` has the rules
``hostile``            clients that break the protocol or ask too much
``manual``             the manual's commands do what its pages say
``deploy``, ``demo``   the files in deploy/, and ``make demo``

``harness/tiers.py`` says which target runs a test, and ``long`` holds the program behind ``make long``.
"""

from __future__ import annotations

import gc
import os
import signal
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
import typer.main
from hypothesis import settings
from tests.harness import fork
from tests.harness.authorities import hide_authorities
from tests.harness.nodes import NodeProcess
from tests.postgres.builds import turn_assertions_on

from ourodb.base.observe import log
from ourodb.config import SMALL_VARIABLE
from ourodb.testing import ring

pytest_plugins = [
    "tests.harness.costs",
    "tests.harness.fixtures",
    "tests.harness.mariadb",
    "tests.harness.postgres",
    "tests.harness.sharing",
    "tests.harness.tiers",
    "tests.long.journal",
    "tests.soak.parts",
]

# A timing is never asserted: a busy machine must not fail a property. What is tried is the same each time;
# `--hypothesis-profile fresh` tries what nobody has, and much more of it.
settings.register_profile("ourodb", deadline=None, derandomize=True, max_examples=40)
settings.register_profile("fresh", deadline=None, derandomize=False, max_examples=1_000)
settings.register_profile("quick", deadline=None, derandomize=True, max_examples=15)
settings.load_profile("ourodb")

# A shell has what it starts in the background ignore Ctrl-C, and so would all that tests start.
signal.signal(signal.SIGINT, signal.default_int_handler)

# What is collected stays, so a search for garbage among it is in vain.
gc.set_threshold(1_000_000)

# A node that a test starts in its own process would send the logs of all later tests to that test's standard error.
log.configure_logging = lambda level, form: None

# A ring that starts would spend more on answering how far it is than on starting.
ring.POLL_S = 0.1  # type: ignore[misc]

# Typer would read the options of all commands again for each that a test calls, which costs more than most commands.
typer.main.get_command = cache(typer.main.get_command)

hide_authorities()
os.environ[SMALL_VARIABLE] = "1"
turn_assertions_on()
fork.install()


def pytest_collection_finish() -> None:
    """The tests stay until the end: Python needn't look for garbage among them, which takes a tenth of all time."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(10_000, 10, 10)


@pytest.fixture(scope="session")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """A node that all tests share; each uses keyspaces of its own and leaves the node alive."""
    process = NodeProcess(tmp_path_factory.mktemp("node") / "data").start()
    yield process
    died = not process.alive()
    if not died:
        process.stop()
    assert not died, f"the shared node died:\n{process.output}"


@pytest.fixture(scope="session")
def ouro_node(node: NodeProcess) -> tuple[str, int]:
    """Host and port of the shared node."""
    return node.host, node.port


@pytest.fixture
def own_node(tmp_path: Path) -> Iterator[NodeProcess]:
    """A node of the test's own, not started yet."""
    process = NodeProcess(tmp_path / "data")
    yield process
    if process.alive():
        process.kill()
