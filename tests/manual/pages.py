"""The pages of the manual, and the commands in them.

Commands stand in blocks, indented or fenced. A block of SQL, CQL or Python is one command; in a block for the shell
each line is one. In a transcript they begin with ``$``, and the lines after each are its output. The output of a
``sql`` block is the ``text`` block directly after it.

A fence can have attributes after its language, which readers don't see: ``file=pay.py`` saves the block under that
name, and ``on=db1,db2`` names the machines that run it.
"""

from __future__ import annotations

import re
import shlex
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
README = "README.md"
CONTENTS = "docs/README.md"
THREE_MACHINES = "docs/operations/three-machines.md"
STANDBY_GUIDES = ("docs/postgresql/read-replicas.md", "docs/operations/losing-a-region.md")
"""They start clusters of their own."""
ON_POSTGRESQL = (
    "docs/postgresql/",
    "docs/migrating/",
    "docs/operations/point-in-time.md",
    "docs/operations/sizing-postgresql.md",
    "docs/operations/storage.md",
    "docs/reference/differences.md",
)
"""Prefixes of the pages whose examples need a cluster that serves PostgreSQL."""

BLOCK = re.compile(
    r"^```(?P<language>\w*)(?P<attributes>.*)\n(?P<fenced>(?s:.*?))^```$"
    r"|(?<=\n\n)(?P<indented>(?: {4}.*\n|\n(?= {4}))+)",
    re.MULTILINE,
)
OUTPUT = re.compile(r"\n\n```text\n(.*?)```", re.DOTALL)
SHELL_LINE = re.compile(r"^(?:.*\\\n)*.+", re.MULTILINE)
TRANSCRIPT = re.compile(r"^\$ (?P<typed>(?:.*\\\n)*.+)\n(?P<printed>(?:(?!\$ ).*\n)*)", re.MULTILINE)
CQL = re.compile(r"[A-Z]{3,}\s")
QUOTED = re.compile(r"`([^`]+)`")
FIRST_CELL = re.compile(r"^\| (`.*?) \|", re.MULTILINE)
VARIABLE = re.compile(r"\w+=")
LANGUAGES = {"sh": "shell", "bash": "shell", "sql": "postgresql"}


@dataclass(frozen=True, slots=True)
class Command:
    """What a reader types.

    Attributes:
        language: "shell", "cql", "postgresql" or "python"; of a file that the page shows, "toml" or "yaml".
        text: with its comment.
        printed: what a transcript shows after it.
        file: the name under which the reader saves the text, instead of typing it.
        machines: where the reader types it, if the page has several.
    """

    page: str
    line: int
    language: str
    text: str
    printed: str = ""
    file: str = ""
    machines: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.page}:{self.line}: {self.text.splitlines()[0]}"


@cache
def pages() -> list[str]:
    """The README, then the pages of docs/ in the order of the manual's contents."""
    there = sorted(path.relative_to(ROOT).as_posix() for path in (ROOT / "docs").rglob("*.md"))
    return list(dict.fromkeys([README, CONTENTS, *listed_pages(), *there]))


def listed_pages() -> list[str]:
    """The pages of docs/ that the manual's contents list, in order."""
    linked = re.findall(r"^\| \[.*?\]\((\w\S+\.md)\)", text_of(CONTENTS), re.MULTILINE)
    return [f"docs/{page}" for page in linked]


def text_of(page: str) -> str:
    return (ROOT / page).read_text(encoding="utf-8")


def prose_of(page: str) -> str:
    """Without its blocks; lines keep their numbers."""
    return BLOCK.sub(lambda block: "\n" * block[0].count("\n"), text_of(page))


def commands(page: str, text: str | None = None) -> Iterator[Command]:
    """Those of the page's blocks, in order."""
    text = text_of(page) if text is None else text
    for block in BLOCK.finditer(text):
        part = "indented" if block["indented"] else "fenced"
        body, first = textwrap.dedent(block[part]), _line(text, block.start(part))
        language = LANGUAGES.get(block["language"], block["language"])
        attributes = dict(word.split("=") for word in (block["attributes"] or "").split())
        command = partial(Command, page, machines=tuple(attributes.get("on", "").replace(",", " ").split()))
        if "file" in attributes:
            yield command(first, language, body, file=attributes["file"])
        elif body.startswith("$ "):
            for found in TRANSCRIPT.finditer(body):
                line = first + body.count("\n", 0, found.start())
                yield command(line, "shell", found["typed"], found["printed"])
        elif part == "indented" and CQL.match(body):
            yield command(first, "cql", body)
        elif part == "indented" or language == "shell":
            for found in SHELL_LINE.finditer(body):
                if not found[0].startswith("#"):
                    yield command(first + body.count("\n", 0, found.start()), "shell", found[0])
        elif language == "postgresql" and (output := OUTPUT.match(text, block.end())):
            yield command(first, language, body, output[1])
        elif language not in ("", "text", "mermaid"):
            yield command(first, language, body)


def quoted(page: str) -> Iterator[Command]:
    """All that stands in backticks, in prose and tables."""
    prose = prose_of(page)
    for found in QUOTED.finditer(prose):
        yield Command(page, _line(prose, found.start()), "shell", " ".join(found[1].split()))


def rows(page: str) -> Iterator[Command]:
    """The commands of ``ouro`` that rows of tables begin with. A reader picks one, so they have no order."""
    prose = prose_of(page)
    for cell in FIRST_CELL.finditer(prose):
        for text in QUOTED.findall(cell[1]):
            if text.startswith("ouro "):
                yield Command(page, _line(prose, cell.start()), "shell", text)


def simple_commands(text: str) -> Iterator[list[str]]:
    """The words of each program that a line for the shell runs, without the variables that are set before it."""
    lexer = shlex.shlex(text.replace("\\\n", " "), posix=True, punctuation_chars="();|&")
    lexer.whitespace_split = True
    words: list[str] = []
    for word in [*lexer, ";"]:
        if word and not word.strip("();|&"):
            if words:
                yield words
            words = []
        elif words or not VARIABLE.match(word):
            words.append(word)


def _line(text: str, offset: int) -> int:
    return text.count("\n", 0, offset) + 1
