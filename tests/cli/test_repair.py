"""``ouro repair`` while its nodes go away. If this fails, it waits for ever for a ring that was stopped."""

from __future__ import annotations

import pytest
from tests.harness.nodes import free_port

from ourodb.cli import repair
from ourodb.client import admin
from ourodb.client.admin import NoAnswerError

pytestmark = pytest.mark.slow


def test_it_gives_up_when_no_node_answers_any_more(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admin, "SILENCE_SECONDS_MAX", 0)
    with pytest.raises(NoAnswerError):
        repair._watch(
            admin.AdminClient([f"127.0.0.1:{free_port()}"]),
            {"keyspace": None, "waits": "rows change hands", "nodes": {}},
        )
