"""If this fails, rows read back differ from what CQL says they are: the store in memory against the model."""

from __future__ import annotations

import pytest
from hypothesis import HealthCheck, settings
from tests.harness.run import IS_FULL
from tests.storage.machine import RowsMachine

pytestmark = [pytest.mark.slow, pytest.mark.soak(also=True)]

TestRowsInMemory = RowsMachine.TestCase
TestRowsInMemory.settings = settings(
    max_examples=100 if IS_FULL else 15,
    stateful_step_count=40,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)
