"""What a killed cluster of 0.6.0 and its standby have stored opens whole.

If this fails, an upgrade loses or tears a commit, or leaves an operator without the change log or the standby.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness.nodes import crashes_in
from tests.harness.released import unpack
from tests.node.migrations.clients import LedClient, RingClient, SqlClient, check_once_led
from tests.postgres.rings import postgres_ring, unstarted_ring
from tests.postgres.standby.pairs import promote
from tests.postgres.stored.killed import ARCHIVE, TARGET, check_contents

from ourodb.testing.process import RingError, until
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow

ACCOUNTS = "SELECT count(*), sum(cents) FROM accounts"
BEFORE_THE_LARGE_COMMIT = "600|0"
AFTER_THE_LARGE_COMMIT = f"550|{sum(range(201, 551))}"


@pytest.fixture
def sample(postgres_programs, tmp_path, monkeypatch) -> Path:
    """The unpacked archive, which is the working directory of the nodes that the test starts."""
    unpack(ARCHIVE, tmp_path)
    monkeypatch.chdir(tmp_path)
    return tmp_path


@contextmanager
def started_on(stores: Path) -> Iterator[Ring]:
    folders = list(stores.iterdir())
    with closing(unstarted_ring("--durability=group", nodes=len(folders))) as ring:
        for folder in folders:
            folder.move_into(ring.folder)
        ring.plan = ring.plan.formed()
        ring.start()
        yield ring
        assert [line for node in ring.nodes for line in crashes_in(node)] == []


def client_at(kind, ring: Ring, moment: str):
    """The client, with the writes that it knew to be acknowledged at a moment."""
    client, writes = kind(ring), json.loads(Path("writes.json").read_text())[kind.__name__]
    client.sent, client.acknowledged = writes["sent"], set(writes[moment])
    if kind is not SqlClient:
        client.connect(len(ring.nodes) - 1)
    return client


@pytest.mark.gate
def test_it_has_what_it_is_kept_for(sample):
    check_contents(sample)


@pytest.mark.gate
def test_the_stores_have_every_commit_whole_and_the_backup_restores(sample):
    kinds = (RingClient, LedClient, SqlClient)
    (sample / "target").copy(sample / "copy")
    with started_on(sample / "primary") as ring:
        on_ring, _, sql = clients = [client_at(kind, ring, "kill") for kind in kinds]
        on_ring.wait_for_batches()
        found = {client: check_once_led(client) for client in clients}
        for node in ring.nodes:
            assert sql.stored(node.number) == found[sql]
            assert ring.psql(ACCOUNTS, url=ring.postgres_url(node=node.number)) == AFTER_THE_LARGE_COMMIT
        ring.psql("UPDATE shelves SET cans = 0", "UPDATE accounts SET cents = -1")
        sql.write_everywhere()
        for client in clients:
            client.write()
            client.check(found[client] | client.acknowledged)

        (name,) = (path.stem for path in sample.glob("copy/backups/*.json"))
        answer(
            ouro_here("restore", str(sample / "copy"), *home(ring), "--backup", name, "--replace", "--json")
        )
        ring.wait_for_postgres()
        for kind in kinds:
            assert check_once_led(client_at(kind, ring, "backup")) < client_at(kind, ring, "log").acknowledged
        assert ring.psql(ACCOUNTS) == BEFORE_THE_LARGE_COMMIT


@pytest.mark.gate
def test_the_change_log_restores(sample):
    with postgres_ring() as ring:
        answer(ouro_here("restore", TARGET, *home(ring), "--postgres", "--replace", "--json"))
        ring.wait_for_postgres()
        sql = client_at(SqlClient, ring, "log")
        sql.write_everywhere()
        sql.check()
        assert ring.psql(ACCOUNTS) == BEFORE_THE_LARGE_COMMIT


@pytest.mark.gate
def test_the_standby_follows_to_the_end_of_the_log_and_is_promoted(sample):
    with started_on(sample / "standby") as ring:
        assert ring.psql("SELECT pg_is_in_recovery()") == "t"
        with pytest.raises(RingError, match="read-only"):
            ring.psql("DELETE FROM accounts")
        sql = client_at(SqlClient, ring, "log")
        last = f"SELECT FROM payments WHERE number = {max(sql.acknowledged)}"
        until(lambda: ring.psql(f"SELECT EXISTS ({last})") == "t", ring.nodes[0].last_words, pause_s=0.3)
        promote(ring)
        sql.write_everywhere()
        sql.check()
        assert ring.psql(ACCOUNTS) == BEFORE_THE_LARGE_COMMIT
