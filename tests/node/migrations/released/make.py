"""Make the store that the first release left, and what Cassandra answers of the same rows.

python -m tests.node.migrations.released.make                  store.tar.xz, by a node of the first release
python -m tests.node.migrations.released.make 127.0.0.1:9042   answers.out, by the Apache Cassandra 5 that runs there
"""

from __future__ import annotations

import sys
import tarfile
import tempfile
from pathlib import Path

from tests.goldens import script
from tests.harness.nodes import NodeProcess
from tests.harness.released import sources

HERE = Path(__file__).parent
STORE = HERE / "store.tar.xz"
KEYSPACE = "released"
OPTIONS = ("--secret", "of the first release")
LEFT_OUT = ("LOG", "LOCK")
"""Files that say nothing of what is stored."""


def main() -> None:
    if len(sys.argv) > 1:
        host, _, port = sys.argv[1].rpartition(":")
        record_answers(host, int(port))
    else:
        make_store()


def write_rows(host: str, port: int) -> script.Runner:
    """Carry out ``rows.cql`` in a keyspace of its own, which stays."""
    runner = script.Runner(host, port, KEYSPACE)
    for statement in script.parse((HERE / "rows.cql").read_text()):
        answer = runner.answer(statement)
        if "error" in answer:
            raise RuntimeError(f"{statement.text}\n{answer}")
    return runner


def record_answers(host: str, port: int) -> None:
    runner = write_rows(host, port)
    try:
        answers = [
            (statement, runner.answer(statement))
            for statement in script.parse((HERE / "answers.cql").read_text())
        ]
    finally:
        runner.close()
    (HERE / "answers.out").write_text(script.rendered(answers))


def make_store() -> None:
    with tempfile.TemporaryDirectory() as folder:
        released = {"PYTHONPATH": str(sources(Path(folder) / "sources"))}
        node = NodeProcess(Path(folder) / "data", *OPTIONS, environment=released).start()
        try:
            write_rows(node.host, node.port).leave()
        finally:
            node.stop()
        with tarfile.open(STORE, "w:xz") as archive:
            for path in sorted(node.data.iterdir()):
                if path.name not in LEFT_OUT:
                    archive.add(path, path.name)
    print(f"{STORE.name}: {STORE.stat().st_size} bytes")


if __name__ == "__main__":
    main()
