"""Rings with PostgreSQL for tests whose subject is not the first start. They share one run of ``initdb``."""

from __future__ import annotations

import atexit
import shlex
import shutil
import tempfile
from contextlib import AbstractContextManager
from functools import cache
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

from tests.harness import conda

from ourodb.postgres.account import find_account
from ourodb.testing import cluster
from ourodb.testing.ring import Ring, RingNode

INITDB = """#!/bin/bash
set -e
options=("${{@:1:$#-1}}")
made={kept}/$(echo "${{options[@]}}" | cksum | tr ' ' -)
exec 9<{kept}
flock 9
if [ ! -d "$made" ]; then
    {initdb} "${{options[@]}}" "$made.$$"
    rm "$made.$$"/base/[45]/*
    mv "$made.$$" "$made"
fi
cp -R "$made" "${{!#}}"
"""
"""Runs once for each set of options. A node uses only template1, so the other databases lose their files."""


@cache
def shared_programs() -> Path:
    real, folder = conda.programs("postgresql"), Path(tempfile.mkdtemp(prefix="ouro-programs-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    for program in real.iterdir():
        if program.name != "initdb":
            (folder / program.name).symlink_to(program)
    kept, initdb = folder / "kept", folder / "initdb"
    kept.mkdir()
    find_account("").give(kept, 0o700)
    initdb.write_text(INITDB.format(kept=shlex.quote(str(kept)), initdb=shlex.quote(str(real / "initdb"))))
    for path in (folder, initdb):
        path.chmod(0o755)
    return folder


def postgres_ring(*options: str, nodes: int = 1, **more: Any) -> AbstractContextManager[Ring]:
    """Like ``cluster(postgres=True)``."""
    return cluster(nodes, postgres=True, options=[f"--postgres-bin={shared_programs()}", *options], **more)


def unstarted_ring(*options: str, nodes: int) -> Ring:
    """For nodes with options of their own."""
    return Ring(nodes, postgres=True, options=[f"--postgres-bin={shared_programs()}", *options])


def parent_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


def metrics_of(node: RingNode) -> dict[str, str]:
    with build_opener(ProxyHandler({})).open(f"http://{node.admin}/metrics") as page:
        return dict(line.rsplit(" ", 1) for line in page.read().decode().splitlines())


def counted_by(node: RingNode, *counters: str) -> int:
    """The sum of some of a node's metrics, named without ``ouro_`` and ``_total``."""
    values = metrics_of(node)
    names = ["ouro_{}_total{}{}".format(*name.partition("{")) for name in counters]
    return round(sum(float(values[name]) for name in names))
