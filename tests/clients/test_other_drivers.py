"""Drivers of other languages, while somebody else changes the schema under their prepared statements.

If this fails, a service that goes on running reads values under the names of other columns, or writes them as other
types, without an error. Each toolchain fetches its driver from its registry.
"""

from __future__ import annotations

import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest
from tests.clients import (
    BUILD_S,
    GO_FLAGS,
    GO_MODULES,
    GO_VARIABLES,
    ROOT,
    cluster_of,
    new_keyspace,
    output_of,
)
from tests.clients.changing_schema import run
from tests.clients.programs import HERE, Build, java, javascript
from tests.harness.kafka import CACHE
from tests.harness.nodes import NodeProcess

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2 * BUILD_S)]


def go(name: str) -> Build:
    """Both versions of gocql run the program of ``go1``, each with its own module in the import."""

    def build(folder: Path) -> Sequence[str | Path]:
        module = shutil.copytree(HERE / name, folder / name)
        program = (HERE / "go1" / "main.go").read_text()
        (module / "main.go").write_text(program.replace(GO_MODULES["go1"], GO_MODULES[name]))
        output_of(
            ["go", "build", *GO_FLAGS, "-o", folder / "client", "."],
            module,
            GOFLAGS="-mod=readonly",
            **GO_VARIABLES,
        )
        return [folder / "client"]

    return build


def rust(folder: Path) -> Sequence[str | Path]:
    target = CACHE / "rust"
    output_of(["cargo", "build", "--target-dir", target], HERE / "rust", CARGO_PROFILE_DEV_DEBUG="0")
    return [target / "debug" / "ourodb-client-rust"]


def python(folder: Path) -> Sequence[str | Path]:
    return [sys.executable, HERE / "python_script.py"]


def scylla_python(folder: Path) -> Sequence[str | Path]:
    interpreter = ROOT / ".venv-scylla" / "bin" / "python"
    if not interpreter.exists():
        pytest.skip("the environment of scylla-driver isn't there")
    return [interpreter, HERE / "python_script.py"]


DRIVERS: dict[str, tuple[Build, tuple[int, ...]]] = {
    "gocql-1": (go("go1"), (3, 4)),
    "gocql-2": (go("go2"), (4, 5)),
    "java-3": (java("java3"), (3, 4)),
    "java-4": (java("java4"), (3, 4, 5)),
    "node": (javascript, (3, 4)),
    "python": (python, (3, 4, 5)),
    "scylla-python": (scylla_python, (3, 4)),
    "scylla-rust": (rust, (4,)),
}


@pytest.mark.parametrize("driver", DRIVERS)
def test_a_driver_follows_the_schema(node: NodeProcess, driver: str, tmp_path: Path) -> None:
    build, versions = DRIVERS[driver]
    command = build(tmp_path)
    with cluster_of(node, 5, None) as cluster:
        session = cluster.connect()
        for version in versions:
            session.set_keyspace(new_keyspace(session))
            for said, expected in run(command, session, (node.host, node.port, version)):
                assert said == expected, f"version {version}"
