"""What the clients of this node's PostgreSQL servers have done, for the metrics, the page and ``/slow``.

The node reads the present server's ``activity_file`` whenever it measures its request rate, and for each report.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.observe.metrics import STEPS, Tally
from ourodb.node.member import Member
from ourodb.postgres.activity_file import ERRORS, WAITS, ActivityFile, Counts, StatementTotal, rows_between
from ourodb.postgres.cpu_use import CpuUse
from ourodb.postgres.session_monitor import SessionMonitor
from ourodb.replication.kv.messages.protocol import SPACE_BYTES

RATE_SAMPLES: Final = 5
SAMPLE_MS: Final = 900
"""Rates are means over this many samples, which are at least this far apart."""


class Activity:
    """The sums over all servers since the node's start.

    Attributes:
        counts: the counters as of the last ``refresh``.
        blocked: the backends that then waited for another transaction's row.
        clients: the clients that were then logged in.
        clients_max: how many sessions of ordinary roles the server admits; 0 without a server.
        slot_lag_s: how far the slowest replication slot is behind.
        checks_logins: 1 if the last server's rules keep anybody out.
    """

    def __init__(self, node: Member) -> None:
        self.counts: Counts = Counter()
        self.blocked = self.clients = self.clients_max = self.slot_lag_s = self.checks_logins = 0
        self.cpu = CpuUse()
        self.sessions = SessionMonitor()
        self._node = node
        self._file: ActivityFile | None = None
        self._of_former: Counts = Counter()
        self._samples = deque([(node.peers.now_ms(), self.counts)], maxlen=RATE_SAMPLES)
        self._table_samples: deque[tuple[int, bytes]] = deque(maxlen=RATE_SAMPLES)
        """Recent samples of the present server's row counts, each with its time."""
        if node.config.postgres:
            node.request_rate.of_postgres = self.tally

    @contextmanager
    def following(self, path: Path) -> Iterator[None]:
        """Read a server's file while that server runs."""
        with path.open("rb") as file:
            self._file = ActivityFile(file.fileno())
            self._table_samples.append((self._node.peers.now_ms(), self._file.tables()))
            try:
                yield
            finally:
                self.refresh()
                self._file, self._of_former = None, self.counts
                self.blocked = self.clients = self.clients_max = self.slot_lag_s = 0
                self._table_samples.clear()
                self.cpu.postmaster = None

    def refresh(self) -> None:
        if self._file is None:
            return
        counts, gauges, slow = self._file.read()
        self.blocked, self.clients, self.clients_max, self.slot_lag_s, self.checks_logins = gauges
        self.counts = self._of_former + counts
        for entry in slow:
            self._node.processor.journal.keep_slow(entry, ("database", "pid"))
        now_ms = self._node.peers.now_ms()
        if now_ms - self._samples[-1][0] >= SAMPLE_MS:
            self._samples.append((now_ms, self.counts))
            self._table_samples.append((now_ms, self._file.tables()))

    def client_certificate(self, now_s: float) -> tuple[str, int] | None:
        """Return the name and end of the certificate that expires first, of those that clients have lately shown."""
        if self._file is None:
            return None
        name, expires_s, shown_s = self._file.client_certificate()
        return (name, expires_s) if now_s - shown_s < limits.CLIENT_CERTIFICATE_KEPT_SECONDS else None

    def hottest_tables(self) -> list[tuple[str, float, float]]:
        """Spaces in hex, each with the rows that were lately read and written there in a second."""
        if self._file is None:
            return []
        since_ms, before = self._table_samples[0]
        seconds = max(self._node.peers.now_ms() - since_ms, SAMPLE_MS) / 1000
        found = sorted(rows_between(before, self._file.tables()).items(), key=lambda one: -sum(one[1]))
        return [
            (space.to_bytes(SPACE_BYTES).hex(), read / seconds, written / seconds)
            for space, (read, written) in found[: limits.HOT_SPOTS_TOLD]
        ]

    def top_statements(self) -> list[StatementTotal]:
        """Return the present server's statements with the greatest total time."""
        return [] if self._file is None else self._file.top_statements(limits.STATEMENTS_SENT_MAX)

    def tally(self) -> Tally:
        """Refresh, and return the times of all statements."""
        self.refresh()
        tally = Tally()
        tally.counts = [self.counts["steps", step] for step in range(STEPS)]
        tally.total_ns = self.counts["statements_us", ""] * 1000
        return tally

    def rates(self) -> dict[str, Any]:
        """Refresh, and return the rates and mean times of the last seconds."""
        self.refresh()
        since_ms, before = self._samples[0]
        seconds, new = max(self._node.peers.now_ms() - since_ms, SAMPLE_MS) / 1000, self.counts - before

        def rate(count: int) -> float:
            return round(count / seconds, 1)

        def mean_ms(total_us: int, count: int) -> float | None:
            return round(total_us / count / 1000, 3) if count else None

        statements = sum(new["steps", step] for step in range(STEPS))
        hits, misses = new["cache", "hit"], new["cache", "miss"]
        return {
            "clients": self.clients,
            "hit_percent": round(100 * hits / (hits + misses), 1) if hits + misses else None,
            "statements_per_s": rate(statements),
            "statement_ms": mean_ms(new["statements_us", ""], statements),
            "commits_per_s": rate(new["transactions", "commit"]),
            "aborts_per_s": rate(new["transactions", "abort"]),
            "errors_per_s": rate(sum(new["errors", error] for error in ERRORS)),
            "blocked": self.blocked,
            "waits": {
                cause: {
                    "waits_per_s": rate(new["waits", cause]),
                    "ms": mean_ms(new["waits_us", cause], new["waits", cause]),
                }
                for cause in WAITS
            },
        }
