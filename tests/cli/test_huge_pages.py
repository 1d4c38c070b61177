"""The allocator of arenas, in a process of its own: it can't be taken out again."""

import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness.native import CHECKS, SUFFIX, build

SCRIPT = """
import re
from huge_pages import use_huge_pages

def advised_mib():
    maps = re.findall(r"^Size: +(\\d+) kB.*?^VmFlags:(.*?)$", open("/proc/self/smaps").read(), re.M | re.S)
    return sum(int(size) for size, flags in maps if "hg" in flags.split()) // 1024

older = [b"%400d" % number for number in range(10_000)]
use_huge_pages()
use_huge_pages()
del older
for _ in range(3):
    objects = [b"%400d" % number for number in range(50_000)]
    assert list(map(int, objects)) == list(range(50_000))
    full = advised_mib()
    del objects
    print(full, advised_mib())
"""


@pytest.mark.slow
@pytest.mark.skipif(
    not Path("/sys/kernel/mm/transparent_hugepage").exists(), reason="there are no huge pages"
)
def test_objects_lie_on_huge_pages_that_go_back_to_the_kernel(tmp_path: Path) -> None:
    build("ourodb.cli.huge_pages", tmp_path / f"huge_pages{SUFFIX}", CHECKS)
    printed = subprocess.check_output([sys.executable, "-c", SCRIPT], cwd=tmp_path, text=True)
    sizes = [tuple(map(int, line.split())) for line in printed.splitlines()]
    assert len(sizes) == 3
    assert all(16 <= full <= 30 and left <= 8 for full, left in sizes), sizes
