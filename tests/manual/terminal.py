"""A reader's machine: one bash in a fresh folder, with a network and processes of its own.

The network is loopback alone, which has the addresses of the pages, 10.0.0.x, too. So the usual ports are free, and no
command reaches anything but what the test has started. The bash is the first process of its namespace: when its input
ends, however the test ended, the kernel ends all that it has started.
"""

from __future__ import annotations

import os
import re
import select
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import pytest
from tests.harness import fork
from tests.harness.namespaces import need_namespaces

UNSHARE = ("unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")
PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
INHERITED = ("PYTHONPATH", "SSL_CERT_FILE", "OURODB_CC")
COMMAND_SECONDS_MAX = 240
LOOK_EVERY_S = 0.1
SERVES = re.compile(r"(\w+=\S* +)*ouro serve\b(?!.*--help)")
READY = re.compile(rb"^OuroDB \S+ ready", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Result:
    """Of a command.

    Attributes:
        code: 0 also of a node that is ready, and goes on.
        output: standard output and error together.
    """

    code: int
    output: str


class Terminal:
    """Types commands, one after the other."""

    def __init__(self, folder: Path, *, is_forked: bool = False) -> None:
        """Skips the test where there are no namespaces. With ``is_forked``, ``ouro`` skips its imports (``fork``)."""
        need_namespaces()
        tried = subprocess.run([*UNSHARE, "true"], capture_output=True, text=True, check=False)
        if tried.returncode:
            pytest.skip(f"no namespaces for processes here: {tried.stderr.strip()}")
        self._home = folder
        self._numbers = count(1)
        self._nodes: dict[str, int] = {}
        (folder / "fresh").mkdir()
        self._bash = subprocess.Popen(
            [*UNSHARE, "bash"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            bufsize=0,
            start_new_session=True,
            cwd=folder / "fresh",
            env={
                **{name: os.environ[name] for name in INHERITED if name in os.environ},
                "PATH": fork.search_path() if is_forked else PATH,
                "HOME": str(folder),
                "TMPDIR": str(folder),
                "LANG": "C.UTF-8",
            },
        )
        # With job control (-m) a node in the background hears Ctrl-C, as it would in a window of its own.
        begun = self.type("set -m -o pipefail; ip link set lo up && ip address add 10.0.0.1/24 dev lo")
        assert begun.code == 0, begun.output
        # Its COPY makes a Unix socket in TMPDIR, and a path below pytest's folders can be too long for that.
        self.type('cqlsh() { TMPDIR=/tmp command cqlsh "$@"; }')

    @property
    def pid(self) -> int:
        """A process in the terminal's network namespace."""
        return self._bash.pid

    def close(self) -> None:
        """End all processes."""
        self._bash.kill()
        self._bash.communicate()

    def type(self, text: str, answers: Sequence[str] = ()) -> Result:
        """Run a command to its end; ``ouro serve`` until it is ready, and then it goes on.

        Args:
            answers: typed at the keyboard, one for each question.
        """
        serves = SERVES.match(text)
        script, output = self.file(f"exec env {text}\n" if serves else f"{text}\n"), self.file("")
        line = f". {shlex.quote(str(script))} >>{shlex.quote(str(output))} 2>&1"
        try:
            code = self._serve(text, line, output) if serves else self._run(line, output, answers)
        except TimeoutError:
            pytest.fail(f"{text}\nhasn't ended in {COMMAND_SECONDS_MAX} s:\n{output.read_text()}")
        return Result(code, output.read_text(encoding="utf-8"))

    def file(self, text: str, suffix: str = "") -> Path:
        """A new file, outside the reader's folder."""
        path = self._home / f"typed{next(self._numbers)}{suffix}"
        path.write_text(text, encoding="utf-8")
        return path

    def interrupt(self, words: str = "") -> None:
        """Press Ctrl-C for the nodes of ``ouro serve`` that have these words in their commands."""
        meant = [text for text in self._nodes if words in text]
        assert meant or not words, f"no node runs with {words}"
        for text in meant:
            self._ask(f"kill -INT -- -{self._nodes[text]}; echo $?")
        for text in meant:
            code = self._ask(f"wait {self._nodes.pop(text)}; echo $?")
            assert code == 0, f"after Ctrl-C this ended with {code}: {text}"

    def _run(self, line: str, output: Path, answers: Sequence[str]) -> int:
        if not answers:
            return self._ask(f"{line} </dev/null; echo $?")
        keyboard, device = os.openpty()
        try:
            self._send(f"{line} <{os.ttyname(device)}; echo $?")
            left, answered = list(answers), b""
            for _ in _looks():
                if (code := self._number(0)) is not None:
                    return code
                if left and (said := output.read_bytes()) != answered and said.endswith(b": "):
                    os.write(keyboard, f"{left.pop(0)}\n".encode())
                    answered = said
            raise TimeoutError
        finally:
            os.close(keyboard)
            os.close(device)

    def _serve(self, text: str, line: str, output: Path) -> int:
        pid = self._ask(f"{line} </dev/null & echo $!")
        for _ in _looks():
            if READY.search(output.read_bytes()):
                self._nodes[text] = pid
                return 0
            if self._ask(f"kill -0 {pid}; echo $?"):
                return self._ask(f"wait {pid}; echo $?")
        raise TimeoutError

    def _ask(self, line: str) -> int:
        """The number that bash prints for a line."""
        self._send(line)
        number = self._number(COMMAND_SECONDS_MAX)
        if number is None:
            raise TimeoutError
        return number

    def _send(self, line: str) -> None:
        assert self._bash.stdin is not None
        self._bash.stdin.write(f"{line}\n".encode())

    def _number(self, timeout_s: float) -> int | None:
        assert self._bash.stdout is not None
        has_come = select.select([self._bash.stdout], [], [], timeout_s)[0]
        return int(self._bash.stdout.readline()) if has_come else None


def _looks() -> Iterator[None]:
    """Again and again, for as long as a command may take."""
    deadline = time.monotonic() + COMMAND_SECONDS_MAX
    while time.monotonic() < deadline:
        yield
        time.sleep(LOOK_EVERY_S)
