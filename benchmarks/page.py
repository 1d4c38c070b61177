"""What it costs a node that somebody looks at its page.

python benchmarks/page.py        prints the processor time of three idle nodes, without an open page and with one

The page is open in Chromium, on the first node; run it from the project's folder.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from pathlib import Path
from typing import Final

sys.path.insert(0, str(Path(__file__).parents[1]))

from tests.server.admin.browser import Browser

from ourodb.testing import cluster
from ourodb.testing.ring import Ring

SECONDS: Final = 60.0
TICKS: Final = os.sysconf("SC_CLK_TCK")
KEYSPACES: Final = {"on the ring": "", "with leaders": " AND consistency = 'global'"}


def percent_used(ring: Ring) -> list[float]:
    """Of a core, by node, over a while."""

    def used() -> list[float]:
        texts = [Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split() for node in ring.nodes]
        return [(int(fields[11]) + int(fields[12])) / TICKS for fields in texts]

    before, started = used(), time.monotonic()
    time.sleep(SECONDS)
    passed = time.monotonic() - started
    return [100 * (now - then) / passed for now, then in zip(used(), before, strict=True)]


def tell(what: str, percents: list[float]) -> None:
    print(f"{what:32}", *(f"{percent:5.2f} %" for percent in percents), flush=True)


async def main() -> None:
    with cluster(nodes=3, options=["--gossip-ms=1000"]) as ring:
        session = ring.connect()
        for number, rest in enumerate(KEYSPACES.values()):
            replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}"
            session.execute(f"CREATE KEYSPACE k{number} WITH replication = {replication}{rest}")
            session.execute(f"CREATE TABLE k{number}.rows (id int PRIMARY KEY)")
        session.cluster.shutdown()
        tell("no page", percent_used(ring))
        async with Browser() as browser:
            await browser.open(f"http://{ring.nodes[0].admin}/")
            await browser.until("document.querySelector('#keyspace').length === 3")
            for number, name in enumerate(KEYSPACES):
                await browser.run(
                    f"document.querySelector('#keyspace').value = 'k{number}';"
                    " document.querySelector('#keyspace').dispatchEvent(new Event('change'))"
                )
                tell(f"page open, keyspace {name}", await asyncio.to_thread(percent_used, ring))
        tell("no page", percent_used(ring))


if __name__ == "__main__":
    asyncio.run(main())
