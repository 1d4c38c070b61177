"""Make the backup that is kept of this code's format.

python -m tests.node.migrations.backups.make

Run it once for each new format; the backups of earlier formats stay as they are.
"""

from __future__ import annotations

import tarfile
import tempfile
import time
from pathlib import Path

from tests.backup.commands import back_up
from tests.node.migrations.released.make import KEYSPACE, write_rows

from ourodb.backup.contents.moments import moment_text
from ourodb.backup.manifest import ENCRYPTED_FORMAT
from ourodb.cli.backup.keys import generate
from ourodb.testing import cluster

HERE = Path(__file__).parent
MOMENT = "moment.txt"
"""Beside the target: the time between BEFORE and AFTER."""
KEY = "key.txt"
"""Beside an encrypted target: its private key, which opens nothing else."""

ONE_REPLICA = "{'class': 'SimpleStrategy', 'replication_factor': 1}"
BEFORE = (
    f"CREATE KEYSPACE bank WITH replication = {ONE_REPLICA} AND consistency = 'global'",
    "CREATE TABLE bank.accounts (id int PRIMARY KEY, cents bigint)",
    "CREATE TABLE bank.drafts (id int PRIMARY KEY)",
    "INSERT INTO bank.accounts (id, cents) VALUES (1, 500)",
    "INSERT INTO bank.drafts (id) VALUES (7)",
)
AFTER = (
    "ALTER TABLE bank.accounts ADD owner text",
    "UPDATE bank.accounts SET cents = 300, owner = 'Amy' WHERE id = 1",
    "DROP TABLE bank.drafts",
)


def main() -> None:
    with cluster(nodes=1) as ring, tempfile.TemporaryDirectory() as scratch:
        folder, node = Path(scratch), ring.nodes[0]
        write_rows(node.address, node.port).leave()
        for statement in BEFORE:
            ring.session.execute(statement)
        time.sleep(1)
        (folder / MOMENT).write_text(moment_text(time.time_ns() // 1000))
        time.sleep(1)
        for statement in AFTER:
            ring.session.execute(statement)
        back_up(
            ring, folder / "target", KEYSPACE, "bank", options=["--encrypt-to", generate(str(folder / KEY))]
        )
        with tarfile.open(HERE / f"format-{ENCRYPTED_FORMAT}.tar.xz", "x:xz") as archive:
            for path in sorted(folder.iterdir()):
                archive.add(path, path.name)


if __name__ == "__main__":
    main()
