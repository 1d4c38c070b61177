"""Clocks of nodes that are set while they run, by libfaketime (Debian's package ``faketime``)."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from ourodb import cli
from ourodb.base import limits
from ourodb.base.children import child_command
from ourodb.client.local.process import start_detached

PLACES = ("/usr/lib/*/faketime/libfaketimeMT.so.1", "/usr/lib*/faketime/libfaketimeMT.so.1")
READ_AGAIN_SECONDS = 1
"""How soon a node sees that its clock was set."""


def libfaketime() -> str | None:
    """Its path, where there is one."""
    return next((str(path) for place in PLACES for path in Path("/").glob(place.lstrip("/"))), None)


def need_libfaketime() -> str:
    """Its path; the test is skipped where there is none."""
    found = libfaketime()
    if found is None:
        pytest.skip("no libfaketime here (package faketime), so the clocks of nodes can't be set")
    return found


class Clocks:
    """How far the clock of each node is ahead of this machine's."""

    def __init__(self, folder: Path) -> None:
        self._library = need_libfaketime()
        self._folder = folder

    def environment(self, number: int) -> Mapping[str, str]:
        """For a node, by its number from 1 on."""
        self.set(number, 0)
        return {
            "LD_PRELOAD": self._library,
            "FAKETIME_TIMESTAMP_FILE": str(self._file(number)),
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            # Else waits with a deadline, of which the interpreter's own lock is one, end at once or late.
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            "FAKETIME_CACHE_DURATION": str(READ_AGAIN_SECONDS),
        }

    def give_to_nodes(self, monkeypatch: pytest.MonkeyPatch, *, lets_time_pass: bool = False) -> None:
        """Let all nodes that start from now on have the first clock.

        Args:
            lets_time_pass: they take each step for time that has passed, in place of holding it back.
        """
        environment = self.environment(1)

        def start(arguments: Sequence[str], log: Path, given: Mapping[str, str]) -> subprocess.Popen[bytes]:
            paths = [given.get("PYTHONPATH") or os.environ.get("PYTHONPATH"), str(Path(__file__).parents[2])]
            own = {**environment, "PYTHONPATH": os.pathsep.join(filter(None, paths))}
            command = child_command([lets_time_pass, *arguments], entry=f"{__name__}:main")
            return start_detached(command, log, {**given, **own})

        monkeypatch.setattr("ourodb.testing.ring.start_node", start)

    def set(self, number: int, ahead_s: int) -> None:
        """Set the clock of a node."""
        new = self._file(number).with_suffix(".new")
        new.write_text(f"{ahead_s:+d}s\n")
        new.replace(self._file(number))

    def _file(self, number: int) -> Path:
        return self._folder / f"clock{number}"


def main() -> None:
    """``ouro``, whose arguments follow ``lets_time_pass``."""
    if sys.argv.pop(1) == "True":
        limits.CLOCK_HOLD_S_MAX = 0
    cli.main()
