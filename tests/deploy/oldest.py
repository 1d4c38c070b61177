"""Tries the oldest dependencies that pyproject.toml allows: `make oldest-tried` runs this in an environment with them.

If this fails, pip leaves a user with packages on which a node or a command ends with a traceback.
"""

from __future__ import annotations

import importlib
import pkgutil
import subprocess
import tempfile
from contextlib import closing

import ourodb
from ourodb.base.children import child_command
from ourodb.client.connection import Client
from ourodb.testing import cluster

STATEMENTS = (
    "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
    "CREATE TABLE ks.t (k int PRIMARY KEY, v text)",
    "INSERT INTO ks.t (k, v) VALUES (1, 'one')",
    "INSERT INTO ks.t (k, v) VALUES (2, 'two')",
)
NOT_IMPORTED = ("ourodb.testing.plugin",)
"""The first needs pytest, and the second is a program."""


def main() -> None:
    names = [one.name for one in pkgutil.walk_packages(ourodb.__path__, "ourodb.")]
    for name in names:
        if name not in NOT_IMPORTED and not name.endswith("__main__"):
            importlib.import_module(name)
    with cluster(nodes=1) as ring, tempfile.TemporaryDirectory() as folder:
        (node,) = ring.nodes
        with closing(Client((node.address, node.port), timeout_s=120)) as client:
            for statement in STATEMENTS:
                client.query(statement)
            assert client.query("SELECT a.v FROM ks.t a JOIN ks.t b ON a.k = b.k + 1") == [[b"two"]]
        for command in (["status"], ["backup", folder], ["restore", folder, "--replace"]):
            subprocess.run(child_command([*command, "--data", node.data]), check=True)
        assert node.stop() == 0
        assert "Traceback" not in node.log
    print("with the oldest dependencies all modules load, and a node joins, backs up and restores")


if __name__ == "__main__":
    main()
