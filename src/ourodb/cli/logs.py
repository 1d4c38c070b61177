"""``ouro logs``: prints the logs of a local ring's nodes, merged by time.

A line without a time, such as one of a traceback, stays behind the line before it. A pipe or a file gets the lines
unchanged, apart from the node's name in front if there are several nodes.
"""

from __future__ import annotations

import heapq
import os
import re
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from ourodb.cli.admin import tell_which
from ourodb.cli.output import refuse, say
from ourodb.cli.shell.output import harmless
from ourodb.client.local.layout import DEFAULT_FOLDER, LayoutError
from ourodb.client.local.numbers import chosen, numbers_of
from ourodb.client.local.ring import LocalRing, shown

LOOK_EVERY_S: Final = 0.2
BLOCK_BYTES: Final = 1 << 16
OF_SERVE: Final = "Nodes of `ouro serve` log to its standard error"

_TIME: Final = re.compile(r'(?:^|"timestamp": ")(\d{4}-\d\d-\d\dT[\d:.]+)Z')


def logs(folder: Path, node: str | None, *, count: int, follow: bool) -> int:
    """Print the last lines; returns the exit code.

    Args:
        node: as ``chosen`` takes it.
        count: of lines, of all nodes together.
        follow: go on with what they say from now on, until Ctrl-C.
    """
    try:
        ring = LocalRing.load(folder)
    except LayoutError as error:
        return refuse(f"ouro logs: {error}. {OF_SERVE}")
    try:
        meant = ring.plan.nodes if node is None else chosen(ring, node, numbers_of(ring))
    except LayoutError as error:
        return refuse(f"ouro logs: {error}")
    files = {ring.called(one): ring.log(one) for one in meant}
    if not any(path.exists() for path in files.values()):
        return refuse(f"ouro logs: ouro up has started no such node in {shown(folder)}. {OF_SERVE}")
    if shown(folder) == DEFAULT_FOLDER:
        tell_which(f"the ring in {DEFAULT_FOLDER}")
    ends = dict.fromkeys(files, 0)
    try:
        last = _merged(_news(files, ends, count))
        _print(last[max(len(last) - count, 0) :], files)
        while follow:
            time.sleep(LOOK_EVERY_S)
            _print(_merged(_news(files, ends, None)), files)
    except KeyboardInterrupt:
        pass
    except BrokenPipeError:
        # The reader has enough; nothing is left to be written at exit.
        sys.stdout = None
    except OSError as error:
        return refuse(f"ouro logs: can't read {error.filename}: {error.strerror}")
    return 0


def _news(files: Mapping[str, Path], ends: dict[str, int], count: int | None) -> dict[str, list[str]]:
    """By node, its whole lines that haven't been read.

    Args:
        ends: by node, the offset up to which its log has been read; moved on.
        count: so many of the last ones will do; None: all.
    """
    found = {}
    for name, path in files.items():
        try:
            file = path.open("rb")
        except FileNotFoundError:
            continue
        with file:
            start = size = file.seek(0, os.SEEK_END)
            # A log that is shorter than it was has been emptied.
            first = ends[name] if ends[name] <= size else 0
            blocks: list[bytes] = []
            breaks = 0
            while start > first and (count is None or breaks <= count):
                length = min(BLOCK_BYTES, start - first)
                start = file.seek(start - length)
                blocks.append(file.read(length))
                breaks += blocks[-1].count(b"\n")
        *lines, unfinished = b"".join(reversed(blocks)).split(b"\n")
        ends[name] = size - len(unfinished)
        found[name] = [line.decode(errors="replace") for line in lines[start > first :]]
    return found


def _merged(lines: Mapping[str, Sequence[str]]) -> list[tuple[str, str]]:
    """(node, line) by time."""

    def timed(name: str) -> Iterator[tuple[str, str, str]]:
        moment = ""
        for line in lines[name]:
            if found := _TIME.search(line):
                moment = found[1]
            yield moment, name, line

    return [(name, line) for _, name, line in heapq.merge(*map(timed, lines), key=lambda one: one[0])]


def _print(lines: Sequence[tuple[str, str]], files: Mapping[str, Path]) -> None:
    for name, line in lines:
        say(harmless(f"{name} | {line}" if len(files) > 1 else line))
