"""What a follower asks of a sink, and what it hands over."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Final, NamedTuple, Protocol

from msgspec import json

from ourodb.cql.schema.names import qualified
from ourodb.errors import OuroError

EVENT: Final = b'{"op":'
"""How the line of an event begins."""

Say = Callable[[str], None]
"""Tells the operator something."""


class FollowProblem(OuroError):
    """The follower can't go on; the text names the cause, and says what to do."""


class Away(FollowProblem):
    """A node or the sink can't be reached, or is busy. The same call may succeed later.

    Attributes:
        pause_s: how long the server has asked to be left alone.
    """

    def __init__(self, text: str, pause_s: float = 0.0) -> None:
        super().__init__(text)
        self.pause_s = pause_s


class SinkChanged(FollowProblem):
    """The stored positions don't hold for the sink any more. The follower starts over with ``Sink.begin``."""


class Table(NamedTuple):
    """A table of the cluster; it prints as CQL writes it."""

    keyspace: str
    name: str

    def __str__(self) -> str:
        return qualified(self.keyspace, self.name)


class Events(NamedTuple):
    """Lines of events that follow each other.

    Attributes:
        columns: the line that describes their columns.
    """

    columns: bytes
    lines: list[bytes]


class Scan(NamedTuple):
    """The beginning or the end of a scan, which both have its version."""

    columns: bytes
    version: int
    is_end: bool


@dataclass(slots=True)
class Batch:
    """A piece of one table's stream.

    Attributes:
        columns: the last line about columns before this batch.
        lines: without their line ends.
        position: stands for these lines and all before them. It is empty if the batch ends within a large round.
        mark: the last one among the lines, if they have any.
        waits_for: why the node makes no progress, if it says so.
        has_news: there are other lines than positions.
        is_first: of a connection. Its position has the version from which the stream counts, so it is stored before
            any row of the stream goes out.
    """

    table: Table
    columns: bytes = b""
    lines: list[bytes] = field(default_factory=list)
    position: str = ""
    mark: str = ""
    waits_for: str = ""
    events: int = 0
    size: int = 0
    has_news: bool = False
    is_first: bool = False

    def add(self, later: Batch) -> None:
        """Append the batch that follows this one."""
        self.lines += later.lines
        self.position = later.position or self.position
        self.mark = later.mark or self.mark
        self.events += later.events
        self.size += later.size
        self.has_news |= later.has_news
        self.is_first |= later.is_first

    def steps(self) -> Iterator[Events | Scan]:
        """What a copy of the table has to carry out, in order. A scan that is resumed doesn't begin again."""
        columns = self.columns
        events: list[bytes] = []
        for is_event, lines in groupby(self.lines, lambda line: line.startswith(EVENT)):
            if is_event:
                events += lines
                continue
            for line in lines:
                said = json.decode(line)
                if "position" in said or said.get("resumed"):
                    continue
                if events:
                    yield Events(columns, events)
                    events = []
                if "columns" in said:
                    columns = line
                elif "scan" in said:
                    yield Scan(columns, said["version"], is_end=said["scan"] == "end")
        if events:
            yield Events(columns, events)

    def labelled(self) -> list[bytes]:
        """The lines for a reader of several tables: those that aren't events name their table, too."""
        label = b',"table":%b}' % json.encode(str(self.table))
        return [line if line.startswith(EVENT) else line[:-1] + label for line in self.lines]


class Sink(Protocol):
    """Where the changes go. Its methods raise ``Away`` if they may succeed later, and else ``FollowProblem``.

    Attributes:
        idle_s: batches that have nothing but positions are worth a write this often.
        waiting: rows that it has refused, and keeps.
        followed: the tables, as CQL writes them, that had a position before ``begin``, even one that is void now.
    """

    idle_s: float
    waiting: int
    followed: list[str]

    def begin(self, tables: Sequence[Table]) -> dict[Table, str]:
        """Take over from any other follower. Returns the tables that it takes, each with its position or ""."""

    def write(self, batches: Sequence[Batch]) -> None:
        """Deliver the lines, and then store the positions. Each table has one batch at most."""

    def finish(self) -> None:
        """Do what was put off; the follower ends in order."""

    def close(self) -> None:
        """Raises nothing."""
