"""The sink that prints the feed's lines."""

from __future__ import annotations

import os
import select
import stat
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from ourodb.connectors.following.position_file import PositionFile
from ourodb.connectors.following.sink import Batch, FollowProblem, Table


class ReaderGone(FollowProblem):
    """The program at the other end of the pipe has ended, as ``head`` does."""


class Lines:
    """A file has its lines on disk before their position is saved. A pipe's reader may not have read them by then."""

    idle_s = 0.0
    waiting = 0

    def __init__(
        self, descriptor: int, position: Path | None, clear: Callable[[], None] = lambda: None
    ) -> None:
        """
        Args:
            clear: takes the line about the lag off a terminal, which shows that in place of positions.
        """
        self._descriptor = descriptor
        self._clear = clear
        self._is_terminal = os.isatty(descriptor)
        self._is_file = stat.S_ISREG(os.fstat(descriptor).st_mode)
        self._positions = PositionFile(position, self._sync)
        self.followed: list[str] = []

    def begin(self, tables: Sequence[Table]) -> dict[Table, str]:
        positions = self._positions.load(tables)
        self.followed = self._positions.followed
        if self._is_file and self._ends_within_a_line():
            self._print(b"\n")
        return positions

    def write(self, batches: Sequence[Batch]) -> None:
        lines = [line for batch in batches for line in batch.labelled()]
        if self._is_terminal and (lines := [line for line in lines if not line.startswith(b'{"position":')]):
            self._clear()
        self._print(b"\n".join([*lines, b""]))
        self._positions.note(batches)

    def finish(self) -> None:
        self._positions.save()

    def close(self) -> None:
        self._positions.close()

    def _ends_within_a_line(self) -> bool:
        """A follower that was killed while it wrote has left a part of a line, which mustn't spoil the next one."""
        with suppress(OSError), Path(f"/proc/self/fd/{self._descriptor}").open("rb") as file:
            file.seek(-1, os.SEEK_END)
            return file.read(1) != b"\n"
        return False

    def _print(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            try:
                rest = rest[os.write(self._descriptor, rest) :]
            except BlockingIOError:
                select.select([], [self._descriptor], [])
            except BrokenPipeError:
                raise ReaderGone from None
            except OSError as error:
                raise FollowProblem(f"can't write to standard output: {error.strerror}") from None

    def _sync(self) -> None:
        try:
            if self._is_file:
                os.fsync(self._descriptor)
        except OSError as error:
            raise FollowProblem(f"can't write to standard output: {error.strerror}") from None
