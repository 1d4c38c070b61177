"""Wraps messages to the terminal's width, between words, and keeps commands whole so that they can be copied.

A pipe or a file gets each message as one line, for ``grep``. This module imports no library, because a node that can't
start also reports through it.
"""

from __future__ import annotations

import io
import json
import os
import re
import shutil
import sys
from collections.abc import Sequence
from typing import IO, Any, Final, cast

INDENT: Final = "  "
"""The indentation of continuation lines."""

_WORD: Final = r"""(?:(?<!\w)'[^']*'|"[^"]*"|\S)+"""
"""As a shell takes it: quotes keep blanks together."""
_OPTION: Final = rf"--?[a-z][\w-]*(?: +(?!-){_WORD})?"
_IN_A_COMMAND: Final = re.compile(rf"{_OPTION}(?!\S)|{_WORD}")
_IN_A_SENTENCE: Final = re.compile(r"\S*`[^`]+`\S*|\(?\bouro [a-z-].*?(?:[,;:.)]+(?= )|(?= \()|$)|\S+")
_COMMAND: Final = re.compile(r" +(\S*ouro|\S+ -m ourodb\.cli) [a-z-]")
"""A line that is indented, and is nothing but a command."""
_INSTALLS: Final = re.compile(r"`[^`]* install ")
"""Such a command may be longer than any line. The terminal wraps it, so that it can be copied."""


def width(file: IO[str] | None = None) -> int:
    """Columns of the terminal, unless COLUMNS says otherwise; 80 where there is none."""
    if file is not None and not os.environ.get("COLUMNS"):
        try:
            return os.get_terminal_size(file.fileno()).columns or 80
        except OSError, ValueError:
            pass
    return shutil.get_terminal_size().columns


def folded(text: str, columns: int) -> str:
    """The text in lines of at most so many columns. A word that is longer, such as a path, stays whole."""
    return "\n".join(line if len(line) <= columns else _folded(line, columns) for line in text.split("\n"))


def _folded(line: str, columns: int) -> str:
    margin = line[: len(line) - len(line.lstrip(" "))]
    # A shell reads on after a backslash.
    end = " \\" if _COMMAND.match(line) else ""
    room = columns - len(end)
    lines: list[str] = []
    for piece in (_IN_A_COMMAND if end else _IN_A_SENTENCE).findall(line):
        fits = len(margin + INDENT + piece) <= room or _INSTALLS.match(piece)
        for word in [piece] if fits else re.findall(_WORD, piece) if end else piece.split():
            if lines and len(lines[-1]) + 1 + len(word) <= room:
                lines[-1] += f" {word}"
            else:
                lines.append(margin + (INDENT if lines else "") + word)
    return f"{end}\n".join(lines)


def say(text: str, file: IO[str] | None = None) -> None:
    """Print a message on standard output, or on ``file``."""
    file = file or sys.stdout
    print(folded(text, width(file)) if file.isatty() else text, file=file, flush=True)


def say_json(report: object) -> None:
    print(json.dumps(report))


def say_result(report: object, *lines: str, as_json: bool) -> None:
    """Print a command's result: its report for programs, or its lines for people."""
    if as_json:
        say_json(report)
    elif lines:
        say("\n".join(lines))


def refuse(text: str, code: int = 2) -> int:
    """Print why a command fails, and return its exit code."""
    sys.stderr.write(f"{text}\n")
    return code


def agrees(question: str) -> bool:
    """Ask at a terminal, where Enter means yes. Without one the answer is no."""
    if not (os.isatty(0) and sys.stderr.isatty()):
        return False
    print(question, "[Y/n]", end=" ", file=sys.stderr, flush=True)
    answer = sys.stdin.readline()
    return bool(answer) and answer.strip().lower() in ("", "y", "yes")


def set_encoding_errors(errors: str) -> None:
    """Choose what standard output does with a character that its encoding lacks."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors=errors)


def nodes_are(nodes: Sequence[object]) -> str:
    return f"node {nodes[0]} is" if len(nodes) == 1 else f"nodes {', '.join(map(str, nodes))} are"


class Folding:
    """A stream that wraps what is written to a terminal.

    Attributes:
        terminal: the underlying stream, for text that is already laid out.
    """

    def __init__(self, terminal: IO[str]) -> None:
        self.terminal = terminal

    def write(self, text: str) -> int:
        self.terminal.write(folded(text, width(self.terminal)))
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.terminal, name)


def folding(file: IO[str]) -> IO[str]:
    """Return a stream that wraps what is written to this one, if that is a terminal."""
    return cast("IO[str]", Folding(file)) if file.isatty() else file
