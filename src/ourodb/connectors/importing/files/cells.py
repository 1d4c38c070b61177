"""What the formats without declared types have in common: rows of text."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Protocol, TypeVar

from ourodb.base import limits
from ourodb.connectors.importing.accounts import Account
from ourodb.connectors.importing.files.text import Place
from ourodb.connectors.importing.source import ROW_NUMBER, Unreadable

T = TypeVar("T")

Record = tuple[int, list[str]]
"""The line where it begins, and its cells."""


class Exact(str):
    """A number that the file stores as a number, in Python's spelling. Its point is a decimal point."""

    __slots__ = ()


class Nested(str):
    """An array or an object, as JSON."""

    __slots__ = ()


class Rows(Protocol):
    """A table of text.

    Attributes:
        line: what the format calls a line.
        is_typed: its strings are meant as text, even if they look like numbers or like null.
    """

    line: str
    is_typed: bool

    def columns(self) -> list[str]:
        """The names; a row has one cell for each."""

    def unnamed(self) -> list[str]:
        """The columns without a header; they are left out if they have no values either."""

    def survey(self) -> Iterator[Record | Unreadable]:
        """The first pass. It settles where the table ends; rows may be shorter while more columns turn up."""

    def rows(self, place: Place) -> Iterator[Record | Unreadable]: ...

    def account(self, *, is_plain: bool) -> Account | None:
        """None if the format's rows aren't lines.

        Args:
            is_plain: take each line below the header for a row, without reading it; the caller checks the sum.
        """

    def place(self) -> Place | None:
        """After the row that ``rows`` gave last; None if the format can't go on in the middle."""


class Missing(str):
    """No value, in a format that has empty strings too."""

    __slots__ = ()


MISSING = Missing()


def distinct_names(names: Iterable[str]) -> list[str]:
    """A repeated name gets a number; an empty one is called after its position."""
    cleaned = [" ".join(name.split()) for name in names]
    taken, reserved = {ROW_NUMBER}, set(cleaned)
    distinct = []
    for position, given in enumerate(cleaned, 1):
        name = base = given or f"column_{position}"
        number = 1
        while name in taken or (name != given and name in reserved):
            number += 1
            name = f"{base}_{number}"
        taken.add(name)
        distinct.append(name)
    return distinct


def batches(items: Iterable[T], size: Callable[[T], int], count_max: int = 0) -> Iterator[list[T]]:
    count_max, characters_max = count_max or limits.FILE_BATCH_ROWS_MAX, limits.FILE_BATCH_CHARACTERS_MAX
    batch: list[T] = []
    characters = 0
    for item in items:
        batch.append(item)
        characters += size(item)
        if len(batch) >= count_max or characters >= characters_max:
            yield batch
            batch, characters = [], 0
    if batch:
        yield batch


def size_of(record: Record | Unreadable) -> int:
    """Empty cells take memory too."""
    return len(record.text) if isinstance(record, Unreadable) else len(",".join(record[1])) + 1


def filled(cells: Sequence[str]) -> list[int]:
    return [index for index, cell in enumerate(cells) if cell.strip()]
