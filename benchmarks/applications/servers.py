"""The two sides: a plain PostgreSQL with two standbys, and three nodes, with the same programs and settings."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

import postgres_cluster
from postgresql import production_ring

from applications.meter import Meter
from applications.runs import Run
from applications.session import Session
from ourodb.client.admin import stream
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.postgres.folder import INITDB_OPTIONS
from ourodb.postgres.programs import find_programs
from ourodb.testing.process import until
from ourodb.testing.ring import Ring, RingError

SETTINGS: Final = (
    "jit=off",
    "autovacuum=off",
    "max_parallel_maintenance_workers=0",
    "max_parallel_workers_per_gather=0",
)
PLAIN_SETTINGS: Final = ("timezone=UTC", "checkpoint_timeout=1h", "wal_keep_size=4GB")
"""The primary keeps its log for a standby that falls behind while the big table fills."""
LOCALE: Final = [option for option in INITDB_OPTIONS if re.search("locale|lc-|encoding", option)]


class Plain:
    name = "PostgreSQL"

    def __init__(self, programs: Path, url: str, folders: Sequence[Path]) -> None:
        self.programs, self.urls, self.folders = programs, [url], folders
        self.meter = Meter(postgres_cluster.postmasters(folders))

    def restart(self) -> None:
        for folder in self.folders:
            postgres_cluster.run(
                self.programs / "pg_ctl", "-D", folder, "-l", folder / "log", "-t", 600, "restart"
            )
        self.meter = Meter(postgres_cluster.postmasters(self.folders))
        streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
        with connected(self, "public") as session:
            until(
                lambda: session.value(streaming) == len(postgres_cluster.STANDBYS),
                lambda: "a standby doesn't follow",
            )


class Nodes:
    name = "OuroDB"

    def __init__(self, programs: Path, ring: Ring) -> None:
        self.programs, self.folders = programs, [node.data for node in ring.nodes]
        self._ring = ring
        self._find_servers()

    def restart(self) -> None:
        # The active server stops second: it still has a majority, and no other node can take over.
        active = self._ring.wait_for_postgres()
        first, last = (node for node in self._ring.nodes if node is not active)
        for node in (first, active, last):
            node.stop()
        self._ring.start()
        self._find_servers()

    def begin_range_at(self, database: int, filenode: int) -> None:
        node, space = self._ring.nodes[0], f"0x{database:08x}{filenode:08x}"
        start, number = max(
            (start, each["id"])
            for each in node.status("/ranges")["ranges"]
            if each["keyspace"] == POSTGRES_KEYSPACE and (start := each["from"] or "") <= space
        )
        if start != space:
            node.status("/split", {"range": number, "at": space})

    def counter(self, metric: str) -> float:
        """The sum over all nodes."""
        total = 0.0
        for node in self._ring.nodes:
            with stream(node.admin, "/metrics", who=self._ring.operator) as response:
                total += sum(map(float, re.findall(rf"(?m)^{metric} (\S+)$", response.read().decode())))
        return total

    def _find_servers(self) -> None:
        self.meter = Meter([node.pid for node in self._ring.nodes])
        self.urls: list[str] = []
        for node in self._ring.nodes:
            with suppress(RingError):
                self._ring.psql("SELECT", url=self._ring.postgres_url(node=node.number))
                # The ring's own URL has short timeouts, which a long COPY on a busy machine can exceed.
                self.urls.append(f"postgresql://postgres@{node.address}:{self._ring.postgres_port}/postgres")
        if not self.urls:
            raise RingError("no node serves PostgreSQL")


Side = Plain | Nodes


def connected(side: Side, schema: str, client: int = 0, prepares: bool = False) -> closing[Session]:
    """Clients are dealt out to all servers that take logins."""
    return closing(Session(side.programs, side.urls[client % len(side.urls)], schema, prepares))


@contextmanager
def both_sides(run: Run) -> Iterator[tuple[Plain, Nodes]]:
    programs, settings = find_programs(), (*SETTINGS, f"shared_buffers={run.buffers_mib}MB")
    with (
        postgres_cluster.replicated(programs, (*settings, *PLAIN_SETTINGS), LOCALE) as (url, folders),
        production_ring(f"--memory-mb={run.node_mib}", f"--postgres-settings={' '.join(settings)}") as ring,
    ):
        yield Plain(programs, url, folders), Nodes(programs, ring)
