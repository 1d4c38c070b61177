"""Types the commands of a page into a terminal, and compares their results with what the page says."""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Iterator

from tests.manual.expected import Does, Interrupts, NotTyped, Shows, can_be_typed, expected_of
from tests.manual.pages import README, Command, commands, simple_commands
from tests.manual.terminal import Result, Terminal

SHOWN_SECONDS_MAX = 240
AGAIN_AFTER_S = 0.5
NUMBER = re.compile(
    r"just now|\d{6}-[0-9a-f]{8}|\b[0-9a-f]{16}\b|~?\b\d[\d.,:]*(?: (?:[KMGT]?i?B|m?s|min|h|d)\b)?(?: ago)?"
)
OPENS_PSQL = re.compile(r"ouro psql(?: -d \w+)?")
GIVES_STATEMENTS = {"-e", "--execute", "-f", "--file", "--help", "<"}


class Reader:
    """Types what pages say, and fails the test where the result isn't what they say."""

    def __init__(self, terminal: Terminal) -> None:
        self._terminal = terminal
        self._shell: tuple[str, tuple[str, ...]] = ("ouro shell", ())
        self._psql = "ouro psql"

    def read(self, page: str) -> None:
        """Type a page's commands, and then stop the nodes that it has started with ``ouro serve``.

        Each block of CQL or SQL gets a new session of the ``ouro shell`` or ``ouro psql`` that the page opened last.
        """
        self._shell, self._psql = ("ouro shell", ()), "ouro psql"
        for command in typed(commands(page)):
            self.follow(command)
        self._terminal.interrupt()

    def follow(self, command: Command, instead: Does | None = None) -> None:
        does = instead or expected_of(command)
        assert isinstance(does, Does)
        assert can_be_typed(command), f"{command}\ncan't be typed; say why in tests/manual/expected.py"
        for step in does.before:
            self.step(step, f"before {command}")
        result = self._type(command, does)
        print(f"{command}\n{result.output}")
        told = f"{command}\nended with {result.code}, and printed:\n{result.output}"
        assert result.code == does.code, told
        assert _finds(does.says, result.output), f"{told}\nwithout {does.says}"
        is_exact = command.language == "postgresql" and not does.varies
        missing = lines_missing(command.printed, result.output, is_exact=is_exact)
        assert not missing, f"{told}\nwithout {missing}"
        for step in does.after:
            self.step(step, f"after {command}")

    def begin(self) -> None:
        """Type the README up to where it has created its table of CQL."""
        for command in typed(commands(README)):
            self.follow(command)
            if command.language == "cql":
                return

    def _type(self, command: Command, does: Does) -> Result:
        terminal, text = self._terminal, command.text
        for placeholder, value in does.values.items():
            text = text.replace(placeholder, value)
        if command.file:
            return terminal.type(f"cat {shlex.quote(str(terminal.file(text)))} > {command.file}")
        if command.language == "postgresql":
            return terminal.type(f"{self._psql} -v ON_ERROR_STOP=1 < {shlex.quote(str(terminal.file(text)))}")
        if OPENS_PSQL.fullmatch(text):
            self._psql = text
        if command.language == "python":
            program = "pytest -p no:cacheprovider" if text.startswith("def test_") else "python"
            return terminal.type(f"{program} {shlex.quote(str(terminal.file(text, '.py')))}")
        if command.language == "shell":
            (first, *others) = simple_commands(text)
            if others or first[0] != "ouro" or "shell" not in first or GIVES_STATEMENTS & set(first):
                return terminal.type(text, does.answers)
            self._shell, text = (text.partition(" #")[0], does.answers), ""
        shell, answers = self._shell
        return terminal.type(f"{shell} -f {shlex.quote(str(terminal.file(text)))}", answers)

    def step(self, step: str | Shows | Interrupts, when: str) -> None:
        if isinstance(step, Interrupts):
            self._terminal.interrupt(step.words)
            return
        if isinstance(step, str):
            result = self._terminal.type(step)
            assert result.code == 0, f"{when}\n{step}\nended with {result.code}:\n{result.output}"
            return
        deadline = time.monotonic() + SHOWN_SECONDS_MAX
        while True:
            output = self._terminal.type(step.text).output
            if all(_finds(pattern, output) for pattern in step.patterns):
                return
            assert time.monotonic() < deadline, f"{when}\n{step.text}\nlacks {step.patterns}:\n{output}"
            time.sleep(AGAIN_AFTER_S)


def typed(found: Iterator[Command]) -> list[Command]:
    """The commands that a test types, and the files that it saves."""
    return [
        command
        for command in found
        if (command.file or command.language in ("shell", "cql", "postgresql", "python"))
        and not isinstance(expected_of(command), NotTyped)
    ]


def lines_missing(transcript: str, output: str, *, is_exact: bool = False) -> list[str]:
    """Lines of a transcript that weren't printed. Widths and line breaks may differ, and numbers unless it is exact."""

    def plain(text: str) -> str:
        text = re.sub(r"([━─-])\1+", r"\1", text)
        return " ".join((text if is_exact else NUMBER.sub("N", text)).split())

    return [line for line in transcript.splitlines() if plain(line) not in plain(output)]


def _finds(pattern: str, output: str) -> bool:
    return re.search(pattern, output, re.DOTALL | re.MULTILINE) is not None
