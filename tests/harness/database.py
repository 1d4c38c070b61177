"""What the servers of PostgreSQL and MariaDB share in tests: a folder, a port and a process."""

from __future__ import annotations

import itertools
import shutil
import signal
import subprocess
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

from tests.harness.guard import GUARD
from tests.harness.nodes import free_port

from ourodb.testing.process import until


class Database(ABC):
    """One server; as a context manager it runs, and is removed at the end.

    Attributes:
        settings: may be changed while it doesn't run.
    """

    STOP: signal.Signals
    CRASH: signal.Signals

    def __init__(self, port: int | None, settings: dict[str, str]) -> None:
        self.port = port or free_port()
        self.settings = settings
        self.process: subprocess.Popen[bytes] | None = None
        self.folder = Path(tempfile.mkdtemp(prefix=f"ouro-{type(self).__name__.lower()}-"))
        self._numbers = itertools.count(1)

    @abstractmethod
    def start(self) -> Self:
        """Start it, and wait until it takes connections."""

    @abstractmethod
    def connect(self) -> Any: ...

    def stop(self) -> None:
        """As an operator does."""
        self._end(self.STOP)

    def kill(self) -> None:
        """As in a crash: the next start recovers from the log."""
        self._end(self.CRASH)

    def __enter__(self) -> Self:
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def output(self) -> str:
        """What the server has logged."""
        return (self.folder / "log").read_text(errors="replace")

    def _end(self, how: signal.Signals) -> None:
        if self.process is not None:
            self.process.send_signal(how)
            self.process.wait()
            self.process = None

    def close(self) -> None:
        self.kill()
        shutil.rmtree(self.folder)

    def _spawn(self, command: Sequence[object], **options: Any) -> subprocess.Popen[bytes]:
        with (self.folder / "log").open("ab") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            return subprocess.Popen(list(map(str, command)), start_new_session=True, **streams, **options)

    def _wait_until_ready(self, refusal: type[Exception]) -> Self:
        def connects() -> bool:
            try:
                self.connect().close()
            except refusal:
                assert self.process.poll() is None, self.output
                return False
            return True

        GUARD.process(self.process.pid)
        until(connects, lambda: self.output)
        return self
