"""What a cluster of 0.6.0 and its standby have left when they were killed under load.

``python -m tests.postgres.stored.killed`` has made the archive with that release. Neither may change, nor may the rows
that ``tests.node.migrations.clients`` write. The archive has:

- ``primary``: three stores. One node died first, so the others have hints. They also have the flushed intents of a
  committed and of an open transaction, and the unresolved intents and the records of commits of CQL and of PostgreSQL.
  The first node has saved these in its store, and the second has them only in its ranges' logs.
- ``target``: a backup and the change log.
- ``standby``: the store of a one-node standby, which died before the log's last segments were written.
- ``writes.json``: by client, what was acknowledged at each of these moments, and what was sent.
"""

from __future__ import annotations

import json
import tarfile
import time
from contextlib import ExitStack, chdir
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.backup.commands import answer, home
from tests.harness.released import RELEASE_7, unpack
from tests.node.migrations.clients import (
    LedClient,
    RingClient,
    SqlClient,
    wait_for_writes,
    writing,
)
from tests.node.migrations.crashes import kill_together, stored_in
from tests.postgres.standby.pairs import MARKS, caught_up
from tests.postgres.stored import stalling
from tests.postgres.stored.large import FLUSHING
from tests.postgres.stored.released import released_cluster, released_ouro
from tests.postgres.stored.serving import STORE

from ourodb.testing.process import until

ARCHIVE = Path(__file__).with_name("format-4.tar.xz")
TARGET = "/proc/self/cwd/target"
"""The clusters have stored their target's path. This one leads into the working directory, wherever that is."""
OPTIONS = ("--durability=group", "--postgres-servers=all")
ACCOUNTS = """
CREATE TABLE accounts (id int PRIMARY KEY, cents int);
INSERT INTO accounts SELECT n, 0 FROM generate_series(1, 600) n;
CREATE EXTENSION ourodb;
SELECT ourodb.split('accounts', 300), ourodb.split('purses', 3)
"""
UNRESOLVED = "UPDATE accounts SET cents = id WHERE id > 200; DELETE FROM accounts WHERE id > 550"
"""The large commit. It follows the end of the change log."""

INTENT_TABLES = b"\xc0"
"""The first byte of the keys of intents and transaction records; the first four name the keyspace."""
TAG_AT = 27
"""The byte of such a row that is 0 for an intent."""
FLUSHED, NAME_BYTES, BLOCK = b"flushed/", 28, 0xFF
CHUNK_BYTES = 16_000


def check_contents(folder: Path) -> None:
    """The unpacked archive has what the module's docstring lists."""
    first, second, _ = nodes = sorted((folder / "primary").iterdir())
    (standby,) = (folder / "standby").iterdir()
    for node in (*nodes, standby):
        assert stored_in(node, "metadata")[b"store/format"] == b"5"
    assert stored_in(first, "hints")
    for node in (first, second):
        flushed = [key.removeprefix(FLUSHED) for key in stored_in(node, "log") if key.startswith(FLUSHED)]
        assert len({key[:NAME_BYTES] for key in flushed if key[NAME_BYTES] == BLOCK}) >= 2
    data = stored_in(first, "data")
    kinds = {(key[:4], bool(row[TAG_AT])) for key, row in data.items() if key.startswith(INTENT_TABLES)}
    assert len(kinds) == 4, f"CQL and PostgreSQL each have intents and records: {kinds}"
    story = SqlClient.STORY.encode() * (CHUNK_BYTES // len(SqlClient.STORY) - 2)
    for rows in (data, stored_in(standby, "data")):
        assert sum(story in row and len(row) < CHUNK_BYTES + 100 for row in rows.values()) >= 3
    assert any(b"replayed/" in key for key in stored_in(standby, "data"))
    assert len(list(folder.glob("target/backups/*.json"))) == 1
    assert segments(folder)
    writes = json.loads((folder / "writes.json").read_text())["SqlClient"]
    assert 0 < len(writes["backup"]) < len(writes["standby"]) < len(writes["log"]) < len(writes["kill"])


def segments(folder: Path) -> list[Path]:
    return [path for path in (folder / "target" / "log").rglob("*") if path.is_file()]


def run_and_kill(primary, standby, folder: Path) -> dict:
    """Returns the content of ``writes.json``."""
    clients = [on_ring := RingClient(primary), led := LedClient(primary), sql := SqlClient(primary)]
    writes = {type(client).__name__: {} for client in clients}

    def note(moment: str) -> None:
        for client in clients:
            writes[type(client).__name__][moment] = sorted(set(client.acknowledged))

    on_ring.connect(0)
    led.connect(1)
    for client in clients:
        client.set_up()
    primary.psql(ACCOUNTS, MARKS)
    with writing(clients), ExitStack() as transactions:
        wait_for_writes(clients, 4)
        note("backup")
        answer(
            released_ouro(primary, "backup", TARGET, *home(primary), "--every=1h", "--continuous", "--json")
        )
        until(lambda: any(folder.glob("target/backups/*.json")))
        answer(released_ouro(standby, "restore", TARGET, *home(standby), "--replace", "--follow", "--json"))
        standby.wait_for_postgres()
        note("standby")
        caught_up(primary, standby)
        kill_together(standby.nodes)

        primary.nodes[2].kill()
        until(lambda: sum(one["state"] == "UP" for one in primary.nodes[0].status()["members"]) == 2)
        wait_for_writes(clients, 6)
        note("log")
        count = len(segments(folder))
        until(lambda: len(segments(folder)) >= count + 4)

        transactions.enter_context(sql.left_open(1, FLUSHING))
        stalling.NO_FLUSHED.touch()
        primary.psql(FLUSHING, UNRESOLVED, url=primary.postgres_url(node=0))
        stalling.NO_INTENTS.touch()
        # Each client commits once more, and then waits for its own intents.
        time.sleep(2)
        kill_together(primary.nodes)
    note("kill")
    for client in clients:
        writes[type(client).__name__]["sent"] = client.sent
    return writes


def write() -> None:
    def started(nodes: int):
        entry = f"{stalling.__name__}:on_demand_and_saving"
        return released_cluster(nodes, *OPTIONS, entry=entry, release=RELEASE_7)

    with TemporaryDirectory() as scratch, chdir(scratch), started(3) as primary, started(1) as standby:
        folder = Path(scratch)
        second = primary.nodes[1]
        second.stop()
        second.entry = f"{stalling.__name__}:on_demand"
        primary.start()
        primary.let_all_serve()
        (folder / "writes.json").write_text(json.dumps(run_and_kill(primary, standby, folder)))
        with tarfile.open(folder / ARCHIVE.name, "x:xz", preset=9) as archive:
            for name in ("writes.json", "target"):
                archive.add(name)
            for name, ring in (("primary", primary), ("standby", standby)):
                for path in (path for node in ring.nodes for one in STORE for path in node.data.glob(one)):
                    archive.add(path, name / path.relative_to(ring.folder))
        unpack(folder / ARCHIVE.name, folder / "unpacked")
        check_contents(folder / "unpacked")
        with ARCHIVE.open("xb") as kept:
            kept.write((folder / ARCHIVE.name).read_bytes())


if __name__ == "__main__":
    write()
