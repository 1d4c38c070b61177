"""The audit log: one JSON object per line, in the node's data folder.

A full file is renamed with the time of its end, and only the newest of those are kept.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import structlog

log = structlog.get_logger()

NAME: Final = "audit.log"
BYTES_MAX: Final = 64 << 20
FILES_MAX: Final = 20


class AuditFile:
    """One node's audit log. The lines of one loop pass are written together."""

    def __init__(self, folder: Path, arm: Callable[[], None]) -> None:
        """
        Args:
            arm: schedules a call of ``flush``.
        """
        self._arm = arm
        self._path = folder / NAME
        self._lines: list[str] = []
        self._trouble = ""

    def write(self, entry: Mapping[str, Any]) -> None:
        """Buffer one line; ``flush`` writes it."""
        time = datetime.fromtimestamp(entry["time_us"] / 1e6, UTC).isoformat(timespec="milliseconds")
        said = {name: value for name, value in entry.items() if name != "time_us" and value is not None}
        self._arm()
        self._lines.append(json.dumps({"time": time, **said}, ensure_ascii=False, default=str))

    def flush(self) -> None:
        """Write the buffered lines."""
        if not self._lines:
            return
        lines, self._lines = self._lines, []
        try:
            # Opened each time, so that other programs may move it away.
            with self._path.open("a", encoding="utf-8", errors="backslashreplace") as file:
                file.write("\n".join(lines) + "\n")
                is_full = file.tell() > BYTES_MAX
            if is_full:
                self._put_aside()
        except OSError as error:
            if str(error) != self._trouble:
                log.error("what was done can't be written down", path=str(self._path), reason=str(error))
            self._trouble = str(error)
        else:
            self._trouble = ""

    def _put_aside(self) -> None:
        time = datetime.now(UTC).strftime("%Y%m%dT%H%M%S%f")
        self._path.rename(self._path.with_name(f"audit-{time}.log"))
        for old in sorted(self._path.parent.glob("audit-*.log"))[:-FILES_MAX]:
            old.unlink(missing_ok=True)
