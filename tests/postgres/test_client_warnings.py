"""If this fails, ``ouro status`` is silent while PostgreSQL's clients fail, or cries wolf at their own mistakes."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from ourodb.postgres.client_warnings import warnings_of_clients
from ourodb.postgres.run_folder import explained


@pytest.mark.parametrize(
    ("counts", "clients", "told"),
    [
        ({}, 89, ""),
        ({}, 90, "nearly full: 90 of its 100"),
        ({("logins_refused", "connections"): 1}, 100, "raise max_connections"),
        ({("logins_refused", "connections"): 1}, 5, "CONNECTION LIMIT"),
        ({("logins_refused", "authentication"): 9}, 0, ""),
        ({("logins_refused", "authentication"): 10, ("logins", ""): 200}, 0, ""),
        ({("logins_refused", "authentication"): 10, ("logins", ""): 20}, 0, "10 of 30 logins"),
        ({("failures", "no_heartbeat"): 10, ("statements", "select"): 90}, 1, "with the cause no_heartbeat"),
        ({("failures", "deadlock"): 10}, 1, ""),
        ({("errors", "constraint"): 500, ("errors", "other"): 500}, 1, ""),
        ({("errors", "resources"): 10, ("statements", "select"): 2_000}, 1, ""),
        ({("errors", "resources"): 10, ("statements", "select"): 90}, 1, "10 of 100 statements"),
    ],
)
def test_what_needs_attention(counts: dict[Any, int], clients: int, told: str) -> None:
    found = warnings_of_clients(Counter(counts), clients, 100)
    assert len(found) == bool(told)
    assert told in str(found)


def test_only_a_full_temporary_disk_is_called_so(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", "/scratch")
    assert explained('could not write to file "pg_wal/xlogtemp.7": Disk quota exceeded').startswith(
        "the disk of /scratch is full (Disk quota exceeded)"
    )
    for other in ("could not create semaphores: No space left on device", "could not bind IPv4 address"):
        assert explained(other) == other
