"""Limits of containers and services. If this fails, a node takes the machine's memory for its own, and is killed."""

from __future__ import annotations

from pathlib import Path

import pytest

from ourodb.config import Config
from ourodb.machine import memory_limit_bytes
from ourodb.net.engine import within_memory
from ourodb.sql.memory import PROCESS_BYTES, READERS

pytestmark = pytest.mark.slow

MIB = 1 << 20
V2 = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate"
V1 = (
    "37 36 0:33 {0} /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n"
    "40 36 0:36 {0} /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
    "46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw"
)
UNLIMITED = 9223372036854771712
CASES = {
    "a container": ("0::/", V2, {"memory.max": 300 * MIB, "memory.high": "max"}, 300),
    "no limit": ("0::/", V2, {"memory.max": "max"}, None),
    "a service in a slice": (
        "0::/db.slice/ourodb.service",
        V2,
        {
            "db.slice/ourodb.service/memory.max": 400 * MIB,
            "db.slice/memory.max": 200 * MIB,
            "other/memory.max": 1,
        },
        200,
    ),
    "a service that is throttled": ("0::/a", V2, {"a/memory.max": "max", "a/memory.high": 100 * MIB}, 100),
    "version 1, its own part mounted": (
        "4:memory:/docker/a\n1:cpu:/docker/a\n0::/",
        V1.format("/docker/a"),
        {"memory/memory.limit_in_bytes": 300 * MIB},
        300,
    ),
    "version 1, all mounted": (
        "4:memory:/pod/a\n1:cpu:/\n0::/",
        V1.format("/"),
        {"memory/pod/a/memory.limit_in_bytes": UNLIMITED, "memory/pod/memory.limit_in_bytes": 200 * MIB},
        200,
    ),
    "version 1, no limit": ("4:memory:/", V1.format("/"), {"memory/memory.limit_in_bytes": UNLIMITED}, None),
}


@pytest.mark.parametrize("case", CASES)
def test_the_lowest_limit_counts(tmp_path: Path, case: str) -> None:
    groups, mounts, limits, expected_mib = CASES[case]
    assert memory_limit_bytes(tmp_path) is None
    files = {"proc/self/cgroup": groups, "proc/self/mountinfo": mounts}
    for name, text in (files | {f"sys/fs/cgroup/{name}": limit for name, limit in limits.items()}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert memory_limit_bytes(tmp_path) == (expected_mib and expected_mib * MIB)


def test_joins_get_what_the_node_leaves_of_a_limit() -> None:
    joins_mb = {mib: within_memory(Config(), mib * MIB).joins_mb for mib in (256, 1024, 2048, 4096)}
    assert joins_mb == {256: 64, 1024: 64, 2048: 249, 4096: 512}
    assert PROCESS_BYTES + (1 + READERS) * joins_mb[2048] * MIB < 2048 * MIB
    assert within_memory(Config(cache_mb=896), 2048 * MIB).joins_mb == 76
    assert within_memory(Config(joins_mb=1000), 1024 * MIB).joins_mb == 1000
    assert within_memory(Config(), None) == Config()


def test_the_row_cache_gets_a_share_of_a_limit() -> None:
    cache_mb = {mib: within_memory(Config(), mib * MIB).row_cache_mb for mib in (128, 1024, 2048, 4096)}
    assert cache_mb == {128: 16, 1024: 64, 2048: 128, 4096: 128}
    assert within_memory(Config(row_cache_mb=500), 1024 * MIB).row_cache_mb == 500
