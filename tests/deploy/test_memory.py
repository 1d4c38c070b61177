"""Limits of containers and services. If this fails, a node takes the machine's memory for its own, and is killed."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

import pytest

from ourodb.base.machine import memory_limit_bytes, usable_cores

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


def lay_out(root: Path, groups: str, mounts: str, limits: Mapping[str, object]) -> None:
    files = {"proc/self/cgroup": groups, "proc/self/mountinfo": mounts}
    for name, text in (files | {f"sys/fs/cgroup/{name}": limit for name, limit in limits.items()}).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(f"{text}\n")


@pytest.mark.parametrize("case", CASES)
def test_the_lowest_limit_counts(tmp_path: Path, case: str) -> None:
    groups, mounts, limits, expected_mib = CASES[case]
    assert memory_limit_bytes(tmp_path) is None
    lay_out(tmp_path, groups, mounts, limits)
    assert memory_limit_bytes(tmp_path) == (expected_mib and expected_mib * MIB)


@pytest.mark.parametrize(
    ("groups", "mounts", "limits", "cores"),
    [
        ("0::/", V2, {"cpu.max": "max 100000"}, 8),
        ("0::/", V2, {"cpu.max": "1600000 100000"}, 8),
        ("0::/", V2, {"cpu.max": "50000 100000"}, 1),
        ("0::/a/b", V2, {"a/b/cpu.max": "400000 100000", "a/cpu.max": "125000 50000"}, 2),
        ("1:cpu:/", V1.format("/"), {"cpu/cpu.cfs_quota_us": -1, "cpu/cpu.cfs_period_us": 1000}, 8),
        (
            "1:cpu,cpuacct:/a",
            V1.format("/a"),
            {"cpu/cpu.cfs_quota_us": 3000, "cpu/cpu.cfs_period_us": 1000},
            3,
        ),
    ],
)
def test_a_quota_limits_the_cores(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    groups: str,
    mounts: str,
    limits: dict[str, object],
    cores: int,
) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: set(range(8)))
    lay_out(tmp_path, groups, mounts, limits)
    assert usable_cores(tmp_path) == cores
