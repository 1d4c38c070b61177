"""The sandbox process's main loop: answers one request after another until the node closes the connection."""

from __future__ import annotations

import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Any

import msgspec

from ourodb.base.children import parent_connection
from ourodb.base.limits import FUNCTION_RESULT_BYTES_MAX
from ourodb.cql.types import parse_class_name
from ourodb.query.analysis.ddl_functions import source_of
from ourodb.server.sandbox import cage

# What functions may import: nothing can be read later on.
PRELOADED = (
    "array", "base64", "binascii", "bisect", "calendar", "collections", "colorsys", "cmath", "datetime", "decimal",
    "difflib", "encodings.idna", "encodings.latin_1", "encodings.utf_16", "enum", "fractions", "functools", "hashlib",
    "heapq", "html", "ipaddress", "itertools", "json", "math", "operator", "random", "re", "statistics", "string",
    "textwrap", "time", "traceback", "unicodedata", "urllib.parse", "uuid", "zlib", "zoneinfo",
)  # fmt: skip
TEXT_MAX = 500
KEEPALIVE_S = 0.2
"""How often a process with many calls sends an empty keepalive, so that silence means one long step."""


class TookTooLong(BaseException):
    """Ends a call that timed out; a BaseException, so that a function's ``except Exception`` can't catch it."""


def _alarm(number: int, frame: object) -> None:
    raise TookTooLong


class Compiled:
    """A compiled user function, which takes and returns encoded values."""

    def __init__(self, definition: dict[str, Any]) -> None:
        names: dict[str, Any] = {}
        source = source_of(definition["names"], definition["body"])
        exec(compile(source, f"<{definition['name']}>", "exec"), names)  # noqa: S102
        self._function: Callable[..., Any] = names["function"]
        self._types = [parse_class_name(name) for name in definition["types"]]
        self._returns = parse_class_name(definition["returns"])
        self._called_on_null = definition["called_on_null"]

    def __call__(self, arguments: Sequence[bytes | None]) -> bytes | None:
        if None in arguments and not self._called_on_null:
            return None
        given = [
            None if value is None else type_.decode(value)
            for type_, value in zip(self._types, arguments, strict=True)
        ]
        result = self._function(*given)
        return None if result is None else self._returns.encode(result)


class Folded:
    """An aggregate, from the arguments of all rows to its result."""

    def __init__(self, definition: dict[str, Any]) -> None:
        self._step = Compiled(definition["step"])
        self._final = None if definition["final"] is None else Compiled(definition["final"])
        self._initial = definition["initial"]
        self._keeps_on_null = not definition["step"]["called_on_null"]

    def __call__(self, rows: Sequence[Sequence[bytes | None]]) -> bytes | None:
        state: bytes | None = self._initial
        for row in rows:
            if self._keeps_on_null and None in row:
                continue
            state = self._step((state, *row))
        return state if self._final is None else self._final((state,))


def _compute(
    function: Compiled | Folded | str, rows: list[list[bytes | None]], seconds: float
) -> tuple[bytes | None, str | None]:
    """Run one call under the timeout, and return (result, None) or (None, error text)."""
    if isinstance(function, str):
        return None, function
    signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        return (function(rows) if isinstance(function, Folded) else function(rows[0])), None
    except TookTooLong:
        return None, f"took longer than {seconds:g} s"
    except BaseException as error:
        # Whatever it raises is the caller's to hear.
        return None, f"{type(error).__name__}: {error}"[:TEXT_MAX]
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


def _made(definition: dict[str, Any]) -> Compiled | Folded | str:
    try:
        return Folded(definition) if "step" in definition else Compiled(definition)
    except Exception as error:
        return f"{type(error).__name__}: {error}"[:TEXT_MAX]


def _results(question: bytes, seconds: float, keepalives: Connection) -> list[Any]:
    """Run all calls of a request, and return their outcomes in order."""
    definitions, calls = msgspec.msgpack.decode(question)
    made = [_made(definition) for definition in definitions]
    results = []
    size = 0
    said = time.monotonic()
    for number, rows in calls:
        if time.monotonic() - said > KEEPALIVE_S:
            keepalives.send_bytes(b"")
            said = time.monotonic()
        value, failure = _compute(made[number], rows, seconds)
        size += len(value or b"")
        if size > FUNCTION_RESULT_BYTES_MAX:
            value, failure = (
                None,
                f"all results have more than {FUNCTION_RESULT_BYTES_MAX >> 20} MiB together",
            )
        results.append((value, failure))
    return results


def main() -> None:
    connection, seconds, memory_mb = parent_connection(), float(sys.argv[2]), int(sys.argv[3])
    signal.signal(signal.SIGALRM, _alarm)
    for name in PRELOADED:
        with suppress(ImportError):
            __import__(name)
    try:
        cage.enter(memory_mb << 20)
    except (cage.CannotBeHeld, OSError, ValueError) as error:
        connection.send_bytes(str(error).encode())
        return
    connection.send_bytes(b"")
    with suppress(EOFError, OSError):
        while True:
            results = _results(connection.recv_bytes(), seconds, connection)
            connection.send_bytes(msgspec.msgpack.encode(results))
