"""The two sides: a plain PostgreSQL with two standbys, and three nodes, with the same programs and settings."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from benchmarks.harness import postgres_cluster
from benchmarks.harness.meter import Meter
from benchmarks.harness.nodes import production_ring
from benchmarks.postgres.applications.runs import Run
from benchmarks.postgres.applications.session import Session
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
HALVED_KEYS_MIN: Final = 16
LOCALE: Final = [option for option in INITDB_OPTIONS if re.search("locale|lc-|encoding", option)]


def _is_in_place(report: dict[str, Any]) -> bool:
    return not report["moves_to"] and report["leader"] == report["should_lead"]


class Plain:
    name = "PostgreSQL"

    def __init__(self, programs: Path, url: str, folders: Sequence[Path]) -> None:
        self.programs, self.urls, self.folders = programs, [url], folders
        self.meter = Meter(postgres_cluster.postmasters(folders))

    @property
    def machines(self) -> list[int]:
        return postgres_cluster.postmasters(self.folders)

    def restart(self) -> None:
        for folder in self.folders:
            postgres_cluster.run(
                self.programs / "pg_ctl", "-D", folder, "-l", folder / "log", "-t", 600, "restart"
            )
        self.meter = Meter(self.machines)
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

    @property
    def machines(self) -> list[int]:
        return [node.pid for node in self._ring.nodes]

    def restart(self) -> None:
        for node in self._ring.nodes:
            node.stop()
        self._ring.start()
        self._find_servers()

    def begin_range_at(self, database: int, filenode: int) -> None:
        space = f"0x{database:08x}{filenode:08x}"
        start, number = max(
            (start, each["id"]) for each in self._ranges() if (start := each["from"] or "") <= space
        )
        if start != space:
            self._split(number, space)

    def halve_ranges(self) -> None:
        """Split each range that has enough rows, and wait until replicas and leaders are in their places."""
        for each in self._ranges():
            if each["from"] and each["keys"] >= HALVED_KEYS_MIN:
                self._split(each["id"], None)
        until(lambda: all(map(_is_in_place, self._ranges())), lambda: "the ranges still move")

    def kill_oracle(self) -> None:
        first = min(self._ranges(), key=lambda each: each["from"] or "")
        self._ring.nodes[first["leader"] - 1].kill()

    def _split(self, number: int, at: str | None) -> None:
        """The cluster may begin to move the range at any time, and then refuses."""
        refusals: list[RingError] = []

        def is_split() -> bool:
            (found,) = self._ring.nodes[0].status("/ranges", {"range": number})["ranges"]
            try:
                self._ring.nodes[found["should_lead"] - 1].status("/split", {"range": number, "at": at})
            except RingError as refusal:
                refusals.append(refusal)
                return False
            return True

        until(is_split, lambda: str(refusals[-1]), pause_s=0.2)

    def _ranges(self) -> list[dict[str, Any]]:
        ranges: list[dict[str, Any]] = self._ring.nodes[0].status("/ranges", {"keyspace": POSTGRES_KEYSPACE})[
            "ranges"
        ]
        return ranges

    def counter(self, metric: str) -> float:
        """The sum over all nodes."""
        total = 0.0
        for node in self._ring.nodes:
            with stream(node.admin, "/metrics", who=self._ring.operator) as response:
                total += sum(map(float, re.findall(rf"(?m)^{metric} (\S+)$", response.read().decode())))
        return total

    def _find_servers(self) -> None:
        self.meter = Meter(self.machines)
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


def _settings(run: Run) -> tuple[str, ...]:
    return (*SETTINGS, f"shared_buffers={run.buffers_mib}MB")


@contextmanager
def plain_side(run: Run) -> Iterator[Plain]:
    programs, settings = find_programs(), (*_settings(run), *PLAIN_SETTINGS)
    with postgres_cluster.replicated(programs, settings, LOCALE) as (url, folders):
        yield Plain(programs, url, folders)


@contextmanager
def our_side(run: Run, nodes: int = 3) -> Iterator[Nodes]:
    settings = f"--postgres-settings={' '.join(_settings(run))}"
    with production_ring(f"--memory-mb={run.node_mib}", settings, nodes=nodes) as ring:
        yield Nodes(find_programs(), ring)
