"""What release 3 wrote, read by this one. If this fails, an upgrade loses rows, backups, or a follower's changes."""

from __future__ import annotations

import json
from decimal import Decimal

import pytest
from tests.backup.commands import answer, ouro_here
from tests.goldens import script
from tests.harness.released import unpack
from tests.harness.ring import connect_to, eventually
from tests.node.migrations.backups.make import MOMENT
from tests.node.migrations.release_3.make import ARCHIVE, KEYSPACES, follow
from tests.node.migrations.released.make import HERE as RELEASED
from tests.node.migrations.released.make import KEYSPACE

pytestmark = pytest.mark.slow


@pytest.fixture
def written(tmp_path):
    unpack(ARCHIVE, tmp_path / "written")
    return tmp_path / "written"


def followed(folder):
    """The colors by keyspace and id, as a consumer of the folder's events has them."""
    newest = {}
    for event in map(json.loads, (folder / "events.jsonl").read_text().splitlines()):
        if "op" in event:
            newest[event["source"]["keyspace"], event["key"]["id"]] = event
        elif event.get("scan") == "end":
            for key, one in list(newest.items()):
                if event["table"] == f"{key[0]}.items" and one["version"] < event["version"]:
                    del newest[key]
    return {key: one["after"]["color"] for key, one in newest.items() if one["after"]}


def check_rows(node, *more):
    runner = script.Runner(node.host, node.port, KEYSPACE, is_new=False)
    answers = [runner.answer(one) for one in script.parse((RELEASED / "answers.cql").read_text())]
    runner.leave()
    assert answers == script.recorded(RELEASED / "answers.out")
    expected = [("SELECT * FROM bank.accounts", [(1, 300, "Amy")]), *more]
    for name in KEYSPACES:
        expected += [
            (f"SELECT id FROM {name}.items WHERE price = 1.50", [(1,)]),
            (f"SELECT * FROM {name}.by_color", [("red", 1), ("red", 3)]),
            (f"SELECT rate FROM {name}.rates WHERE id = 1 AND rate = 2.50", [(Decimal("2.50"),)]),
            (f"UPDATE {name}.counts SET n = n + 20 WHERE id = 1", []),
            (f"SELECT n FROM {name}.counts", [(1020,)]),
        ]
    session = connect_to(node, port=node.port)
    with session.cluster:
        eventually(lambda: len(session.execute('SELECT * FROM system."IndexInfo"').all()) >= 2, "indexes")
        assert [(text, list(map(tuple, session.execute(text)))) for text, _ in expected] == expected


@pytest.mark.smoke
def test_the_store_opens_whole_and_its_follower_goes_on(written, own_node):
    (written / "data").rename(own_node.data)
    check_rows(own_node.start())
    follow(own_node, written)
    assert followed(written) == {(name, number): "red" for name in KEYSPACES for number in (1, 3)}


@pytest.mark.smoke
def test_the_backup_is_restored_whole_and_as_of_a_moment(written, own_node):
    target, moment = str(written / "target"), (written / MOMENT).read_text()
    assert answer(ouro_here("backup", "verify", target, "--json"))["whole"]
    restore = ("restore", target, "--data", str(own_node.start().data), "--json")
    answer(ouro_here(*restore))
    answer(ouro_here(*restore, "--keyspace", "bank=then", "--at", moment))
    check_rows(own_node, ("SELECT * FROM then.accounts", [(1, 500)]), ("SELECT * FROM then.drafts", [(7,)]))


@pytest.mark.smoke
def test_the_snapshot_is_restored(written, own_node):
    snapshot, admin = written / "data" / "snapshots" / "kept", f"{own_node.host}:{own_node.admin_port}"
    own_node.start()
    answer(ouro_here("restore", str(snapshot), "--into", admin, "--json"))
    check_rows(own_node)
