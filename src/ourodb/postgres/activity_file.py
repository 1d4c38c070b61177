"""The file in which a server's backends count their work, and keep their latest slow statements.

``activity.c`` maps it, and has the same layout. The node only reads it, and its size is fixed, so no client
decides how much work the node has with it.
"""

from __future__ import annotations

import os
import struct
from collections import Counter
from typing import Any, Final, NamedTuple

from ourodb.base.observe.metrics import STEPS

COMMANDS: Final = ("select", "insert", "update", "delete", "other")
ERRORS: Final = (
    "serialization",
    "deadlock",
    "lock_timeout",
    "cancelled",
    "constraint",
    "resources",
    "limit",
    "connection",
    "system",
    "internal",
    "other",
)
REFUSALS: Final = ("connections", "authentication", "unavailable", "tls", "other")
"""The causes of refused logins."""
WAITS: Final = ("read", "lock", "transaction", "commit", "load")
LOOKUPS: Final = ("hit", "miss")
OUTCOMES: Final = ("commit", "abort")

Counts = Counter[tuple[str, str | int]]
"""Counters, keyed by the names in ``COUNTERS``."""
GAUGES: Final = 5
"""The numbers before the counters, which ``Activity`` names."""
COUNTERS: Final[list[tuple[str, str | int]]] = [
    ("logins", ""),
    *(("logins_refused", cause) for cause in REFUSALS),
    *(("cache", lookup) for lookup in LOOKUPS),
    *(("transactions", outcome) for outcome in OUTCOMES),
    ("statements_us", ""),
    *(("statements", command) for command in COMMANDS),
    *(("errors", error) for error in ERRORS),
    *((group, cause) for group in ("waits", "waits_us") for cause in WAITS),
    *(("steps", step) for step in range(STEPS)),
]
HEAD: Final = struct.Struct(f"=16xQ{GAUGES}Q{len(COUNTERS)}Q")
CERTIFICATE: Final = struct.Struct("=2q64s")
"""When a client's certificate expires, when it was last shown, and its name."""
SLOW_AT: Final = HEAD.size + CERTIFICATE.size
SLOW: Final = struct.Struct("=Q3q8s64s64s64s2048s")
SLOW_SLOTS: Final = 100
TABLE: Final = struct.Struct("=Q8x2Q")
"""A space, and the rows that were read and written in this slot."""
TABLE_SLOTS: Final = 2048
TABLES_AT: Final = SLOW_AT + SLOW_SLOTS * SLOW.size
TABLES_BYTES: Final = TABLE_SLOTS * TABLE.size
STATEMENT: Final = struct.Struct("=Q8x2Q")
"""A fingerprint, its calls, and their microseconds (``statement_stats.h``)."""
STATEMENT_SLOTS: Final = 1024
STATEMENT_TEXT_BYTES: Final = 1024
STATEMENTS_AT: Final = TABLES_AT + TABLES_BYTES
BEING_WRITTEN: Final = 1
EXAMPLE: Final = struct.Struct(f"=64s{STATEMENT_TEXT_BYTES}s")
EXAMPLES_AT: Final = STATEMENTS_AT + STATEMENT_SLOTS * STATEMENT.size


class StatementTotal(NamedTuple):
    """The sums of the statements that differ only in their values. ``text`` is the first of them, masked."""

    fingerprint: int
    database: str
    text: str
    calls: int
    total_us: int


def initial_content(slow_ms: int) -> bytes:
    """Return a new file's bytes. The file has no holes, since a backend would crash at one on a full disk."""
    return struct.pack("=q", slow_ms * 1000).ljust(EXAMPLES_AT + STATEMENT_SLOTS * EXAMPLE.size, b"\0")


def rows_between(before: bytes, after: bytes) -> dict[int, tuple[int, int]]:
    """The rows that were read and written in each space between two results of ``ActivityFile.tables``."""
    found: dict[int, tuple[int, int]] = {}
    for old, new in zip(TABLE.iter_unpack(before), TABLE.iter_unpack(after), strict=True):
        if old != new:
            read, written = found.get(new[0], (0, 0))
            found[new[0]] = read + new[1] - old[1], written + new[2] - old[2]
    return found


class ActivityFile:
    """Reads an open file."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._slow_written = 0
        self._numbers = [0] * SLOW_SLOTS

    def read(self) -> tuple[Counts, list[int], list[dict[str, Any]]]:
        """Return the counts, the gauges, and new slow statements."""
        written, *numbers = HEAD.unpack(self._bytes_at(0, HEAD.size))
        slow = self._new_slow() if written != self._slow_written else []
        self._slow_written = written
        return Counter(dict(zip(COUNTERS, numbers[GAUGES:], strict=True))), numbers[:GAUGES], slow

    def client_certificate(self) -> tuple[str, int, int]:
        """Return the name and end of the client's certificate that expires first, and when it was last shown."""
        expires_s, shown_s, name = CERTIFICATE.unpack(self._bytes_at(HEAD.size, CERTIFICATE.size))
        return _text(name), expires_s, shown_s

    def tables(self) -> bytes:
        return self._bytes_at(TABLES_AT, TABLES_BYTES)

    def top_statements(self, count: int) -> list[StatementTotal]:
        """Return the statements with the greatest total time since the server's start."""
        slots = enumerate(STATEMENT.iter_unpack(self._bytes_at(STATEMENTS_AT, EXAMPLES_AT - STATEMENTS_AT)))
        used = [
            (total_us, slot, key, calls)
            for slot, (key, calls, total_us) in slots
            if key > BEING_WRITTEN and calls
        ]
        found = []
        for total_us, slot, key, calls in sorted(used, reverse=True)[:count]:
            example = EXAMPLE.unpack(self._bytes_at(EXAMPLES_AT + slot * EXAMPLE.size, EXAMPLE.size))
            # Another statement may have taken the slot meanwhile.
            if (
                STATEMENT.unpack(self._bytes_at(STATEMENTS_AT + slot * STATEMENT.size, STATEMENT.size))[0]
                == key
            ):
                database, text = map(_text, example)
                found.append(StatementTotal(key, database, text.strip(), calls, total_us))
        return found

    def _bytes_at(self, offset: int, size: int) -> bytes:
        return os.pread(self._descriptor, size, offset).ljust(size, b"\0")

    def _new_slow(self) -> list[dict[str, Any]]:
        found = {}
        slots = SLOW.iter_unpack(self._bytes_at(SLOW_AT, SLOW_SLOTS * SLOW.size))
        for slot, (number, time_us, took_us, pid, *texts) in enumerate(slots):
            if number > self._numbers[slot]:
                self._numbers[slot] = number
                state, user, database, client, text = map(_text, texts)
                found[number] = {
                    "time_us": time_us,
                    "kind": "slow",
                    "user": user,
                    "client": client,
                    "request": None,
                    "keyspace": None,
                    "database": database,
                    "pid": pid,
                    "statement": text.strip(),
                    "ms": round(took_us / 1000, 1),
                    "error": f"SQLSTATE {state}" if state else None,
                }
        return [found[number] for number in sorted(found)]


def _text(field: bytes) -> str:
    return field.partition(b"\0")[0].decode(errors="replace")
