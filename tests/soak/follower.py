"""``ouro follow``, restarted whenever it ends, and the tables that its lines add up to."""

from __future__ import annotations

import json
import subprocess
import threading
import zlib
from collections import Counter, defaultdict
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

from tests.soak.journal import Journal

from ourodb.base.children import child_command


class Follower:
    """
    Attributes:
        marks_s: the last mark of each table.
        counts: of events and scans.
    """

    def __init__(self, folder: Path, arguments: Sequence[str], journal: Journal) -> None:
        self.marks_s: dict[str, float] = {}
        self.counts: Counter[str] = Counter()
        self.process: subprocess.Popen[bytes] | None = None
        self._command = child_command(
            ["follow", *arguments, "--quiet", "--position", folder / "position.json"]
        )
        self._log = folder / "follower.log"
        self._journal = journal
        self._tables: dict[str, dict[int, dict[int, tuple[int, int]]]] = defaultdict(dict)
        """(checksum or cents, version) of each row."""
        self._closed = threading.Event()

    def run(self) -> None:
        while not self._closed.wait(1):
            self._journal.step("follower", self._follow)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()

    def close(self) -> None:
        self._closed.set()
        self.kill()

    def partition(self, table: str, key: int) -> dict[int, int]:
        return {row: value for row, (value, _) in self._tables[table].get(key, {}).copy().items()}

    def table(self, table: str) -> dict[int, dict[int, int]]:
        return {key: self.partition(table, key) for key in self._tables[table].copy()}

    def _follow(self) -> None:
        with (
            self._log.open("ab") as log,
            subprocess.Popen(self._command, stdout=subprocess.PIPE, stderr=log) as self.process,
        ):
            for line in self.process.stdout:
                if line.endswith(b"\n"):
                    self._take(json.loads(line))
        if self.process.returncode >= 0:
            self._journal.problems("follower", [f"it ended by itself with {self.process.returncode}"])

    def _take(self, line: dict[str, Any]) -> None:
        if "op" in line:
            self.counts["events"] += 1
            table = self._tables["{keyspace}.{table}".format(**line["source"])]
            partition, row = table.setdefault(line["key"]["p"], {}), line["key"].get("c", 0)
            if (after := line["after"]) is None:
                partition.pop(row, None)
            else:
                value = after["cents"] if "cents" in after else zlib.crc32(bytes.fromhex(after["v"][2:]))
                partition[row] = value, line["version"]
        elif line.get("scan") == "end":
            self.counts["scans"] += 1
            table = self._tables[line["table"]]
            for key, partition in table.items():
                table[key] = {row: kept for row, kept in partition.items() if kept[1] >= line["version"]}
        elif line.get("mark"):
            self.marks_s[line["table"]] = datetime.fromisoformat(line["mark"]).timestamp()
