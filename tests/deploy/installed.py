"""Tries an installed wheel: `make wheel-tried` runs this with the Python of a new environment, which has nothing else.

If this fails, a user without a compiler gets no node from the wheel, or one that isn't compiled.
"""

from __future__ import annotations

import importlib
import shutil
import subprocess
import sys
import tomllib
from contextlib import closing
from pathlib import Path

from ourodb import NOT_COMPILED
from ourodb.cli.demo.shop import TOUR
from ourodb.client.connection import Client
from ourodb.testing import cluster

ROOT = Path(__file__).parents[2]
SETTINGS = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["ourodb"]


def main() -> None:
    assert not any(map(shutil.which, ("cc", "gcc", "clang", "zig"))), "a compiler is on the PATH"
    modules = [*(ROOT / "deploy" / "compiled.txt").read_text().split(), *SETTINGS["native"]]
    for name in modules:
        file = Path(importlib.import_module(name).__file__ or "")
        assert file.is_relative_to(sys.prefix), file
        assert file.suffix == ".so", file
    with cluster(nodes=1) as ring:
        (node,) = ring.nodes
        with closing(Client((node.address, node.port), timeout_s=120)) as client:
            client.query(
                "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"
            )
            client.query("CREATE TABLE ks.t (k int PRIMARY KEY, v text)")
            client.query("INSERT INTO ks.t (k, v) VALUES (1, 'from a wheel')")
            assert client.query("SELECT v FROM ks.t WHERE k = 1") == [[b"from a wheel"]]
        assert node.stop() == 0
        assert NOT_COMPILED not in node.log
    with cluster(nodes=1, postgres=True) as ring:
        ring.psql("CREATE TABLE t (k int PRIMARY KEY, v text)", "INSERT INTO t VALUES (1, 'from a wheel')")
        assert ring.psql("SELECT v FROM t WHERE k = 1") == "from a wheel"
    ouro = Path(sys.executable).with_name("ouro")
    tour = "\n".join(statements for _, statements in TOUR)
    printed = subprocess.check_output([ouro, "demo"], input=tour, text=True, cwd="/", timeout=600)
    assert "7500" in printed, printed
    print(f"the wheel has {len(modules)} compiled modules, its node answers, and its demo runs")


if __name__ == "__main__":
    main()
