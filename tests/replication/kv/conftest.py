"""Lets the tests of open transactions set wrong clocks."""

from __future__ import annotations

import pytest
from tests.replication.kv.locking import trust_own_clocks


@pytest.fixture(autouse=True)
def own_clocks(monkeypatch: pytest.MonkeyPatch) -> None:
    trust_own_clocks(monkeypatch)
