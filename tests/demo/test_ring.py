"""``make demo-cql`` from its first line to its last, with a tenth of the flights of one month.

Were this to fail, the tour in CQL would be broken: the ring that is started, the node that dies and comes back
with every row, or the partition after which both sides agree again.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness import fork

from ourodb.client.local.ring import LocalRing

pytestmark = pytest.mark.slow

SECONDS_MAX = 600


@pytest.mark.timeout(SECONDS_MAX + 20)
def test_the_demo_tells_its_whole_story(tmp_path: Path, small_demo: Path) -> None:
    folder = tmp_path / "ring"
    environment = {name: value for name, value in os.environ.items() if not name.startswith("OURO_")}
    try:
        process = subprocess.run(
            [*fork.PYTHON, small_demo / "flights.py", "--data", folder, "--months", "1"],
            capture_output=True,
            text=True,
            env={**environment, "COLUMNS": "80"},
            cwd=tmp_path,
            timeout=SECONDS_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired:
        # Its nodes are on their own.
        subprocess.run([sys.executable, "-m", "ourodb.cli", "down", "--kill", "--data", folder], check=False)
        raise
    told = process.stdout
    assert process.returncode == 0, told + process.stderr
    assert told.index("6. A fourth node joins") < told.index("3 nodes are up and agreed")
    assert [line for line in told.splitlines() if len(line) > 80 or "…" in line] == []
    # Each node's primary and secondary ranges.
    assert len(re.findall(r"127\.0\.0\.[123]:\d+ +[█░]{24,64} ", told)) == 3
    assert "15. Can somebody else have the code UA?" in told
    # The node dies, reads and writes go on, hints wait and are delivered.
    before, _, after = told.partition("Payments have leaders")
    seconds = re.findall(r"^ +\d+ +([\d,]+) +([\d,]+) +(\d+) +([\d,]+) *(.*)$", before, re.MULTILINE)
    assert len(seconds) >= 9
    dead = seconds[4:9]
    assert any(reads != "0" for reads, *_ in dead)
    assert any(writes != "0" for _, writes, *_ in dead)
    assert max(int(hints.replace(",", "")) for *_, hints, _ in seconds) > 0
    assert seconds[-1][3] == "0"
    assert "DOWN" in told
    assert "127.0.0.3 has all" in " ".join(told.split())
    # Payments go on without their leader, and not a cent is missing at any time.
    assert re.search(r"[\d,]+ payments were made\. The 24 accounts held\s+24,000\.00\s+together", after)
    words = " ".join(told.split())
    assert "their shard has grown past 1 MiB, and has split by itself" in words
    # The partition: one side refuses to decide, both go on with what may differ, and then agree.
    assert "refused: Cannot achieve consistency level" in words
    assert told.count("see 40 pictures, and 7,500 cents") == 2
    # Nobody looks, so nothing is left running.
    ring = LocalRing.load(folder)
    # The ring has reshaped itself.
    assert re.search(r"All [\d,]+ rows that were acknowledged meanwhile are there", words)
    # Each move is a bar and a sentence, however long it takes.
    growth = told.partition("and another is gone for good")[2]
    assert growth.count("━" * 24) == len(re.findall(r"In these \d+ s: [\d,]+ reads", growth)) == 2
    assert [node.name for node in ring.nodes] == ["node1", "node3", "node4"]
    assert [ring.pid(node) for node in ring.nodes] == [None, None, None]
