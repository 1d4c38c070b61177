"""A large store keeps its data files open, and leaves most descriptors to connections."""

import resource

import pytest

from ourodb.base import limits
from ourodb.storage.engine.rocks_setup import open_engine


@pytest.mark.parametrize(("allowed", "kept"), [(1_024, 512), (4_000, 1_000)])
def test_the_engine_may_keep_a_quarter_of_the_allowed_files_open(tmp_path, allowed, kept):
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, before[1]))
    try:
        open_engine(tmp_path, limits.MEMTABLE_BYTES, limits.BLOCK_CACHE_BYTES).close()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
    assert f"max_open_files={kept}\n" in max(tmp_path.glob("OPTIONS-*")).read_text()
