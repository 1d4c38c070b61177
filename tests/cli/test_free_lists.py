"""The allocator of blocks, in a process of its own. Broken, objects overlap, or a node keeps what it has freed."""

import os
import subprocess
import sys

import pytest
from tests.harness.native import CHECKS, SUFFIX, build

pytestmark = pytest.mark.slow

CHURN = """
import ctypes, random
from concurrent.futures import ThreadPoolExecutor
from free_lists import use_free_lists

# A CDLL releases the GIL.
raw = ctypes.CDLL(None)
raw.PyMem_RawMalloc.restype = ctypes.c_void_p
raw.PyMem_RawFree.argtypes = [ctypes.c_void_p]
shared = [bytes(size) for size in range(400, 2200)]
use_free_lists()
use_free_lists()

def churn(seed):
    draw = random.Random(seed)
    for _ in range(10_000):
        at, made = draw.randrange(len(shared)), draw.randbytes(1) * draw.randrange(400, 2200)
        block = raw.PyMem_RawMalloc(len(made))
        ctypes.memmove(block, made, len(made))
        old, shared[at] = shared[at], made if at % 2 else bytearray(made).__iadd__(made[:at])
        assert old.count(old[0]) == len(old) and ctypes.string_at(block, len(made)) == made
        raw.PyMem_RawFree(block)
    return "whole"

with ThreadPoolExecutor() as threads:
    others = threads.map(churn, (1, 2))
    print(churn(0), *others)
"""

KEEP = """
import ctypes
from free_lists import use_free_lists

class Info(ctypes.Structure):
    _fields_ = [("before", ctypes.c_int * 7), ("used", ctypes.c_int), ("after", ctypes.c_int * 2)]

info = ctypes.CDLL(None).mallinfo
info.restype = Info
use_free_lists()
before = info().used
objects = [b"x" * size for size in range(400, 3000) for _ in range(10)]
del objects
print(info().used - before)
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    folder = tmp_path_factory.mktemp("free_lists")
    build("ourodb.cli.free_lists", folder / f"free_lists{SUFFIX}", CHECKS)
    return lambda script, **variables: subprocess.check_output(
        [sys.executable, "-c", script], cwd=folder, text=True, env=os.environ | variables
    )


@pytest.mark.parametrize("allocator", ["default", "debug", "malloc"])
def test_threads_free_and_resize_each_others_blocks(run, allocator):
    assert run(CHURN, PYTHONMALLOC=allocator).split() == ["whole"] * 3


def test_about_two_mib_are_kept(run):
    assert 1.5 < int(run(KEEP)) / (1 << 20) < 2.2
