"""How much a compressed transaction of MySQL raises the peak memory of `ouro import --follow`.

Each transaction meets a fresh follower, which writes into one node. Random bytes hardly shrink, so their event is
as large. The exit code is 1 if a peak grows by more than 50 MB.

    python -m tests.harness.conda
    python benchmarks/binlog.py --megabytes 200
"""

from __future__ import annotations

import argparse
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from random import Random

sys.path.insert(0, str(Path(__file__).parents[1]))

from tests.harness import conda
from tests.harness.mariadb import MariaDB

from ourodb.testing import cluster
from ourodb.testing.ring import Ring

GROWTH_MB_MAX = 50
ROW_BYTES = 500_000
TABLES = "CREATE TABLE marks (id INT PRIMARY KEY); CREATE TABLE loads (id INT PRIMARY KEY, body LONGBLOB)"


def peak_mb(process: subprocess.Popen[str]) -> float:
    status = Path(f"/proc/{process.pid}/status").read_text()
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) * 1024 / 1e6


def write(server: MariaDB, database: str, megabytes: int, *, is_random: bool) -> None:
    draw = Random(1)
    with server.connect(database) as connection:
        connection.begin()
        for id_ in range(megabytes * 10**6 // ROW_BYTES):
            body = f"x'{draw.randbytes(ROW_BYTES - 5000).hex()}'" if is_random else "''"
            # The padding leaves compression something to gain.
            connection.query(f"INSERT INTO loads VALUES ({id_}, RPAD({body}, {ROW_BYTES}, REPEAT('x', 999)))")
        connection.commit()


def growth_mb(server: MariaDB, ring: Ring, megabytes: int, *, is_followed: bool, is_random: bool) -> float:
    name, node = server.new_database(TABLES), ring.nodes[0]
    command = [
        sys.executable,
        "-c",
        "from ourodb.cli import main; main()",
        "import",
        server.url(name),
        "--follow",
    ]
    command.append(f"--hosts={node.address}:{node.port}")
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(
            command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ) as follower,
    ):
        try:
            assert any("Following" in line for line in follower.stdout or ()), "the follower has ended"
            # This sets the peak back to the present size.
            Path(f"/proc/{follower.pid}/clear_refs").write_text("5")
            before = peak_mb(follower)
            write(
                server, name if is_followed else server.new_database(TABLES), megabytes, is_random=is_random
            )
            server.run(name, "INSERT INTO marks VALUES (1)")
            while not ring.session.execute(f"SELECT id FROM {name}.marks WHERE id = 1", timeout=60).one():
                assert follower.poll() is None, follower.communicate()[0]
                time.sleep(0.5)
            return peak_mb(follower) - before
        finally:
            follower.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--megabytes", type=int, default=200, help="of each transaction, unpacked")
    parser.add_argument("--mysqld", type=Path, default=conda.FOLDER / "mysql/bin/mysqld")
    asked, most = parser.parse_args(), 0.0
    with (
        MariaDB(program=asked.mysqld, binlog_transaction_compression="ON") as server,
        cluster(nodes=1) as ring,
    ):
        for is_followed, place in ((False, "another database"), (True, "a followed table")):
            for is_random, content in ((False, "one letter"), (True, "random bytes")):
                grown = growth_mb(server, ring, asked.megabytes, is_followed=is_followed, is_random=is_random)
                print(
                    f"{asked.megabytes} MB of {content} in {place}: the peak grows by {grown:.0f} MB",
                    flush=True,
                )
                most = max(most, grown)
    sys.exit(most > GROWTH_MB_MAX)


if __name__ == "__main__":
    main()
