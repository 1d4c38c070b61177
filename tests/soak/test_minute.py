"""If this fails, nodes lose rows while faults, schema changes and backups meet, or ``make soak-hours`` can't run."""

from __future__ import annotations

import pytest
from tests.harness import conda
from tests.soak import journal, verdict
from tests.soak.run import FAULTS, ROUND_S_MIN, soak

from ourodb.postgres.library import find_library

pytestmark = pytest.mark.slow


@pytest.mark.timeout(900)
def test_a_cycle_of_faults_loses_nothing(tmp_path):
    find_library(conda.programs("postgresql"))
    soak(tmp_path, len(FAULTS) * ROUND_S_MIN, seed=1)
    entries = journal.read(tmp_path)
    assert verdict.problems(entries) == [], "\n".join(verdict.summary(entries))
