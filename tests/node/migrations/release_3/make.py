"""Make what release 3 leaves behind: a data folder with a snapshot, a backup, and a follower's position.

python -m tests.node.migrations.release_3.make

The node and the commands run from the released sources, which git has.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from tests.harness.nodes import NodeProcess
from tests.harness.released import RELEASE_3, sources
from tests.harness.ring import connect_to
from tests.node.migrations.backups.make import AFTER, BEFORE, MOMENT, ONE_REPLICA
from tests.node.migrations.released.make import LEFT_OUT, write_rows

from ourodb.backup.contents.moments import moment_text

ARCHIVE = Path(__file__).parent / "written.tar.xz"
KEYSPACES = ("bank", "shop")
IN_EACH = (
    "CREATE TABLE {}.items (id int PRIMARY KEY, price decimal, color text) WITH cdc = true",
    "CREATE INDEX ON {}.items (price)",
    (
        "CREATE MATERIALIZED VIEW {0}.by_color AS SELECT id, color FROM {0}.items"
        " WHERE color IS NOT NULL AND id IS NOT NULL PRIMARY KEY (color, id)"
    ),
    "CREATE TABLE {}.rates (id int, rate decimal, PRIMARY KEY (id, rate))",
    "CREATE TABLE {}.counts (id int PRIMARY KEY, n counter)",
    "INSERT INTO {}.items (id, price, color) VALUES (1, 1.50, 'red')",
    "INSERT INTO {}.items (id, price, color) VALUES (2, 7, 'blue')",
    "INSERT INTO {}.rates (id, rate) VALUES (1, 2.50)",
    "UPDATE {}.counts SET n = n + 1000 WHERE id = 1",
)
AFTER_THE_POSITION = (
    "DELETE FROM {}.items WHERE id = 2",
    "INSERT INTO {}.items (id, price, color) VALUES (3, 0.1, 'red')",
)


def ouro(node, *arguments):
    """What a command of the node's own release prints."""
    done = subprocess.run(
        [sys.executable, "-m", "ourodb.cli", *map(str, arguments), "--data", node.data],
        env={**os.environ, **node.environment},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def follow(node, folder):
    """Append the changes since the folder's position to its events."""
    with (folder / "events.jsonl").open("a") as events:
        events.write(ouro(node, "follow", *KEYSPACES, "--position", folder / "position.json", "--no-wait"))


def in_each(statements):
    return [statement.format(keyspace) for keyspace in KEYSPACES for statement in statements]


def write(node, folder):
    write_rows(node.host, node.port).leave()
    session = connect_to(node, port=node.port)
    for statement in (*BEFORE, f"CREATE KEYSPACE shop WITH replication = {ONE_REPLICA}", *in_each(IN_EACH)):
        session.execute(statement)
    follow(node, folder)
    (folder / MOMENT).write_text(moment_text(time.time_ns() // 1000))
    time.sleep(1)
    for statement in (*AFTER, *in_each(AFTER_THE_POSITION)):
        session.execute(statement)
    session.cluster.shutdown()
    ouro(node, "backup", folder / "target")
    ouro(node, "snapshot", "kept")


def main():
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch, "written")
        folder.mkdir()
        released = {"PYTHONPATH": str(sources(Path(scratch), RELEASE_3))}
        node = NodeProcess(folder / "data", environment=released).start()
        try:
            write(node, folder)
        finally:
            node.stop()
        left_out = {f"./data/{name}" for name in LEFT_OUT} | {f"./{node.log_path.name}"}
        with tarfile.open(ARCHIVE, "w:xz") as archive:
            archive.add(folder, ".", filter=lambda one: None if one.name in left_out else one)


if __name__ == "__main__":
    main()
