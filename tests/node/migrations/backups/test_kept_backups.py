"""Backups of every format, restored by this code. If this fails, an upgrade makes an operator's backups useless."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.goldens import script
from tests.harness.released import unpack
from tests.node.migrations.backups.make import HERE, KEY, MOMENT
from tests.node.migrations.released.make import HERE as RELEASED
from tests.node.migrations.released.make import KEYSPACE

from ourodb.backup.manifest import ENCRYPTED_FORMAT, FORMAT
from ourodb.testing import cluster

pytestmark = pytest.mark.slow


@pytest.mark.gate
@pytest.mark.parametrize("number", [FORMAT, ENCRYPTED_FORMAT])
def test_it_is_restored_whole_and_as_of_an_earlier_moment(number: int, tmp_path: Path) -> None:
    unpack(HERE / f"format-{number}.tar.xz", tmp_path)
    target, moment = str(tmp_path / "target"), (tmp_path / MOMENT).read_text()
    key = ["--identity", str(tmp_path / KEY)] if number == ENCRYPTED_FORMAT else []
    assert answer(ouro_here("backup", "verify", target, *key, "--json"))["whole"]
    with cluster(nodes=1) as ring:
        answer(ouro_here("restore", target, *home(ring), *key, "--json"))
        answer(
            ouro_here(
                "restore", target, *home(ring), *key, "--keyspace", "bank=then", "--at", moment, "--json"
            )
        )

        tables = ("bank.accounts", "then.accounts", "then.drafts")
        rows = [[tuple(row) for row in ring.session.execute(f"SELECT * FROM {table}")] for table in tables]
        assert rows == [[(1, 300, "Amy")], [(1, 500)], [(7,)]]

        runner = script.Runner(ring.nodes[0].address, ring.nodes[0].port, KEYSPACE, is_new=False)
        answers = [runner.answer(one) for one in script.parse((RELEASED / "answers.cql").read_text())]
        runner.leave()
    assert answers == script.recorded(RELEASED / "answers.out")
