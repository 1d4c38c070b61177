"""A store of the first release, opened by this one. If this fails, an upgrade loses data, or shows other data."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.goldens import script
from tests.harness.nodes import NodeProcess
from tests.harness.released import unpack
from tests.node.migrations.released.make import KEYSPACE, OPTIONS, STORE

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent


@pytest.mark.smoke
def test_opens_whole(tmp_path: Path) -> None:
    data = tmp_path / "data"
    unpack(STORE, data)
    node = NodeProcess(data, *OPTIONS).start()
    try:
        runner = script.Runner(node.host, node.port, KEYSPACE, is_new=False)
        statements = script.parse((HERE / "answers.cql").read_text())
        answers = [runner.answer(statement) for statement in statements]
        runner.leave()
    finally:
        node.stop()
    recorded = script.recorded(HERE / "answers.out")
    assert len(recorded) == len(answers)
    for statement, answer, expected in zip(statements, answers, recorded, strict=True):
        assert answer == expected, statement.text
