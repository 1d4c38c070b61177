"""A ring on which two machines have seats."""

from __future__ import annotations

import pytest
from tests.harness.seated import Serving
from tests.replication.kv.locking import many_ranges


@pytest.fixture
def many() -> Serving:
    return many_ranges()
