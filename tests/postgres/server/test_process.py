"""What the extension asks of the system for the server's processes. If this fails, short statements cost more."""

from __future__ import annotations

import os
import re
import subprocess
import time
from pathlib import Path

import pytest
from tests.postgres.rings import postgres_ring

HUGE_PAGES = Path("/sys/kernel/mm/transparent_hugepage/enabled")


def refusals():
    """How often the system has had no huge page to give."""
    return re.findall(r"thp_fault_fallback \d+", Path("/proc/vmstat").read_text())


@pytest.mark.usefixtures("postgres_programs")
@pytest.mark.parametrize("setting", ["try", "off"])
def test_the_code_lies_on_huge_pages_if_system_and_setting_allow_it(connect, setting):
    before = refusals()
    with postgres_ring(f"--postgres-settings=huge_pages={setting}") as ring:
        cursor = connect(ring.postgres_url()).cursor()
        cursor.execute("SELECT pg_read_file('/proc/self/smaps')")
        sizes = re.findall(r"^\S+ r-xp (?:.*\n)+?AnonHugePages: *(\d+)", cursor.fetchone()[0], re.MULTILINE)
    if setting == "off" or not HUGE_PAGES.exists() or "[never]" in HUGE_PAGES.read_text():
        assert set(sizes) == {"0"}
    else:
        assert any(map(int, sizes)) or refusals() != before


def test_a_backend_yields_to_others_only_in_a_crowd(url, connect, postgres_programs, tmp_path):
    connection = connect(url)
    cursor = connection.cursor()
    cursor.execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
    (tmp_path / "script").write_text("SELECT * FROM t WHERE id = 1")

    def read_until(policy):
        until = time.monotonic() + 30
        while os.sched_getscheduler(connection.info.backend_pid) != policy:
            cursor.execute("TABLE t")
            assert time.monotonic() < until

    command = [
        postgres_programs / "pgbench",
        "-n",
        "-Mprepared",
        "-c60",
        "-T60",
        "-f",
        tmp_path / "script",
        url,
    ]
    with subprocess.Popen(command) as crowd:
        try:
            read_until(os.SCHED_BATCH)
        finally:
            crowd.kill()
    read_until(os.SCHED_OTHER)


@pytest.mark.usefixtures("postgres_programs")
@pytest.mark.parametrize("setting", ["try", "off"])
def test_the_cache_gets_huge_pages_as_it_fills(connect, setting):
    def huge_kib():
        cursor.execute("SELECT sum(id), pg_read_file('/proc/self/smaps_rollup') FROM t")
        total, memory = cursor.fetchone()
        assert total == sum(range(count + 1))
        return int(re.search(r"ShmemPmdMapped: *(\d+)", memory)[1])

    with postgres_ring(f"--postgres-settings=huge_pages={setting} shared_buffers=128MB") as ring:
        cursor, count = connect(ring.postgres_url()).cursor(), 10
        cursor.execute(
            "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t SELECT generate_series(1, 10)"
        )
        assert huge_kib() == 0
        count = 10_000
        cursor.execute("INSERT INTO t SELECT n, repeat('x', 1000) FROM generate_series(11, 10000) n")
        has_pages, until = setting != "off" and can_collapse(), time.monotonic() + 30
        while has_pages and huge_kib() == 0:
            assert time.monotonic() < until
        assert max(huge_kib() for _ in range(20)) <= (32 * 1024 if has_pages else 0)


def can_collapse():
    """Whether the system gives shared memory a huge page on request."""
    setting = HUGE_PAGES.with_name("shmem_enabled")
    version = [int(number) for number in re.findall(r"\d+", os.uname().release)[:2]]
    return version >= [6, 1] and setting.exists() and "[deny]" not in setting.read_text()
