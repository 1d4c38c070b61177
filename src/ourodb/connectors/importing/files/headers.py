"""Tells titles, a header and its units from the first rows of a table.

A name above a column of numbers or dates proves a header. Without that proof, a line is a row if it resembles the lines
below it, and a line above it is a title only if it can't be a row.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from ourodb.base import limits
from ourodb.connectors.importing.files.cells import MISSING, Record, filled
from ourodb.connectors.importing.files.survey import NULL_WORDS, looks_typed
from ourodb.connectors.importing.files.text import COMMENT_MARKS

_YEAR: Final = re.compile(r"(?:19|20)\d\d")
_IDENTIFIER: Final = re.compile(r"[a-z][A-Za-z_]*")
_USUAL_NAME: Final = re.compile(
    r"(?:(?:first|last|full|user) ?|[a-z]+_)?(?:id|name|key|code|type|title|e-?mail|description)",
    re.IGNORECASE,
)
_CODE: Final = re.compile(r"[<>~]?\d+[A-Z]?|[A-Z]\d{3,}|[A-Z]+-\d{3,}|\S+@\S+\.\w+|https?://\S+")
_UNIT: Final = re.compile(
    r"[(\[].*[)\]]|\D*[%°€$£¥µ²³/].{0,6}|in \w+|[kcmn]?[gmlst]|[kMGh]?(?:Wh?|Pa|Hz|V)"
    r"|h|min|pcs|years|days|EUR|USD|GBP|CHF"
)
_NAMES_LIKE_NULLS: Final = ("Na", "na", "nat", "NAT", "nil", "missing", "Missing")


def _values(records: Sequence[Record], index: int) -> list[str]:
    cells = (cells[index] for _, cells in records if index < len(cells))
    return [cell for cell in cells if cell.strip() and cell.strip().lower() not in NULL_WORDS]


def is_all_typed(records: Sequence[Record], index: int) -> bool:
    values = _values(records, index)
    return bool(values) and all(map(looks_typed, values))


def _names(cells: Sequence[str]) -> list[int]:
    return [
        index
        for index in filled(cells)
        if cells[index] in _NAMES_LIKE_NULLS or cells[index].strip().lower() not in NULL_WORDS
    ]


def _has_digit(cell: str) -> bool:
    return any(map(str.isdigit, cell))


def _shape(cell: str) -> str:
    return re.sub(r"\d+", "9", re.sub(r"[A-Z]+", "A", cell))


def _has_series(head: Sequence[Record]) -> bool:
    """Whether the numbers of the first record name columns: years in even steps, or their positions."""
    first, body = head[0][1], head[1 : limits.FILE_TITLE_RECORDS_MAX]
    typed = [index for index in filled(first) if looks_typed(first[index])]
    below = [value for index in typed for value in _values(body, index)]
    if len(typed) > 1 and [first[index] for index in filled(first)] == list(map(str, range(len(typed)))):
        return not all(value.lstrip("-").isdigit() for value in below)
    if len(typed) > 1 and [first[index] for index in typed] == list(map(str, range(1, len(typed) + 1))):
        return bool(below) and not any(map(looks_typed, below))
    if not typed or not body or not all(_YEAR.fullmatch(first[index]) for index in typed):
        return False
    if len(typed) == 1:
        return bool(below) and not any(map(looks_typed, below))
    steps = {int(first[b]) - int(first[a]) for a, b in pairwise(typed)} - {0}
    return len(steps) == 1 and not (below and all(map(_YEAR.fullmatch, below)))


def is_proven_header(head: Sequence[Record]) -> bool:
    first = head[0][1]
    body = [record for record in head[1:] if record[1] != first]
    typed = [index for index in filled(first) if looks_typed(first[index])]
    names = [
        index
        for index in sorted(typed_columns(body).intersection(_names(first)).difference(typed))
        if not _CODE.fullmatch(first[index])
        and first[index] not in _values(body, index)
        and (not _has_digit(first[index]) or (not typed and is_all_typed(body, index)))
    ]
    if not typed:
        recurs = len(first) > 2 and any(first[index] in _values(body, index) for index in _names(first))
        return len(names) > recurs
    names = [index for index in names if is_all_typed(body[: limits.FILE_TITLE_RECORDS_MAX], index)]
    return _has_series(head) or (bool(names) and (names[0] < typed[0] or len(names) > len(typed)))


def _is_value(cell: str, below: Sequence[str]) -> bool:
    """PostgreSQL's booleans, paths, versions and addresses name no column."""
    return {cell, *below} == {"t", "f"} or bool(re.match(r"[A-Z]:\\|\\\\|\d+(?:\.\d+){2}", cell))


def _has_usual_name(first: Sequence[str], body: Sequence[Record]) -> bool:
    return any(
        _USUAL_NAME.fullmatch(first[index])
        and (below := _values(body, index))
        and not any(_USUAL_NAME.fullmatch(one) for one in below)
        for index in _names(first)
    )


def has_sign_of_header(head: Sequence[Record]) -> bool:
    """Whether anything tells the first record from the others."""
    first, body = head[0][1], head[1:]
    return (
        is_proven_header(head)
        or _has_usual_name(first, body)
        or any(cells == first for _, cells in body)
        or not typed_columns(body).isdisjoint(_names(first))
    )


def is_likely_header(head: Sequence[Record], *, is_expected: bool) -> bool:
    """Of a first record that nothing proves to be one.

    Args:
        is_expected: the format has a header as a rule; COPY's text and INTO OUTFILE have none.
    """
    first, body = head[0][1], head[1:]
    names, typed = _names(first), typed_columns(body).intersection(range(len(first)))
    if not names or not _is_wordy(first) or any(cell is MISSING for cell in first[1:]):
        return False
    if any(_is_value(first[index], _values(body, index)) for index in names):
        return False
    are_all_names = set(names) >= set(range(1, len(first)))
    if are_all_names and _has_usual_name(first, body):
        return True
    if not is_expected:
        are_names = [all(map(_IDENTIFIER.fullmatch, filter(None, cells))) for _, cells in head if any(cells)]
        return len(names) == len(first) and are_names[0] and not any(are_names[1:])
    if any(cells == first for _, cells in body):
        return True
    if not first[0] and len(names) == len(first) - 1 and len(set(_values(body, 0))) == len(body):
        typed.discard(0)  # pandas and R give the labels of the rows no name.
    if len(typed) > 1 and all(index in names and is_all_typed(body, index) for index in typed):
        return True  # Codes name the columns of a matrix.
    for index in names:
        cell, below = first[index], _values(body, index)
        is_alike = _has_digit(cell) and sum(_shape(one) == _shape(cell) for one in below) * 2 > (
            0 if index in typed else len(below)
        )
        if cell in below or is_alike or (_CODE.fullmatch(cell) and any(map(_CODE.fullmatch, below))):
            return False
    return all(index in names and not _CODE.fullmatch(first[index]) for index in typed)


def has_units(body: Sequence[Record]) -> bool:
    """Whether the first record below a header gives the units of its numbers."""
    cells = body[0][1]
    words = [index for index in filled(cells) if cells[index].strip().lower() not in NULL_WORDS]
    if not words or len(cells) == 1 or not _is_wordy(cells) or not typed_columns(body[1:]).issuperset(words):
        return False
    are_many = len({cells[index] for index in words if cells[index].isalpha()}) > 1
    return are_many or any(_UNIT.fullmatch(cells[index].strip()) for index in words)


def _is_wordy(cells: Sequence[str]) -> bool:
    return not any(looks_typed(cell) for cell in cells)


def usual_length(records: Sequence[Record]) -> int:
    lengths = Counter(len(cells) for _, cells in records)
    return max(lengths, key=lambda length: (lengths[length], length), default=0)


def typed_columns(records: Sequence[Record]) -> set[int]:
    """Those in which most values are numbers, dates or the like."""
    balance: Counter[int] = Counter()
    for _, cells in records[: limits.FILE_TITLE_RECORDS_MAX]:
        for index in filled(cells):
            if cells[index].strip().lower() not in NULL_WORDS:
                balance[index] += 1 if looks_typed(cells[index]) else -1
    return {index for index, count in balance.items() if count > 0 or (count == 0 and len(records) > 1)}


def is_set_apart(record: Record, following: int) -> bool:
    """Whether an empty line lies between a record and the line of the next."""
    return following > record[0] + 1 + "".join(record[1]).count("\n")


def first_of_table(head: Sequence[Record]) -> int:
    """The index of the first record that is no title."""
    usual = usual_length(head)
    fullest = max(len(filled(cells)) for _, cells in head if len(cells) == usual)
    top = head[: limits.FILE_TITLE_RECORDS_MAX + 3]
    wordy = [_is_wordy(cells) or _has_series(top[at:]) for at, (_, cells) in enumerate(top)]
    index = 0
    while index < len(top) - 1 and _is_title(top[index:], wordy[index:], usual, fullest):
        index += 1
    if not index or (usual > 1 and is_proven_header(head[index:])):
        return index
    has_header = is_likely_header(head[index:], is_expected=True) or is_proven_header(head[index:])
    if usual == 1 and " " not in head[index - 1][1][0]:
        has_header = False
    while index and _could_be_row(head[index - 1 :], usual, is_above_header=has_header):
        index, has_header = index - 1, False
    return index


def _is_title(records: Sequence[Record], wordy: Sequence[bool], usual: int, fullest: int) -> bool:
    """A title has less in it than the table's rows, or is set apart from a header below it.

    Args:
        records: the one in question, and those below.
        usual, fullest: the cells that most records have, and the most that are filled in one of those.
    """
    cells = records[0][1]
    count = len(filled(cells))
    is_apart = is_set_apart(records[0], records[1][0])
    if fullest == 1:
        is_above_header = len(records) > 2 and wordy[1] and not is_set_apart(records[1], records[2][0])
        return is_above_header and (is_apart or not wordy[2])
    if count == 1 and cells[0].strip() and fullest > 2:
        return True
    headers = [
        at for at in range(1, len(records)) if wordy[at] and len(filled(records[at][1])) >= max(count, 2)
    ]
    if not headers:
        return False
    first = cells[filled(cells)[0]].strip()
    is_label = first.endswith(":") or first.startswith(("#", "//")) or (not wordy[0] and count <= 2)
    is_sparse = count * 2 < fullest or (count == 1 and bool(cells[0].strip()))
    is_odd = is_label or is_sparse or is_apart or len(cells) < usual
    if is_odd and any(len(filled(records[at][1])) > count for at in headers):
        return True
    # A row of words looks like a header too. A header has words where the rows have numbers or dates.
    header = headers[0]
    typed = typed_columns(records[header + 1 :])
    names = {
        at for at in filled(records[header][1]) if records[header][1][at].strip().lower() not in NULL_WORDS
    }
    if not typed or not typed <= names:
        return False
    if not wordy[0]:
        return is_odd and is_set_apart(records[header - 1], records[header][0])
    return is_odd or len(cells) != usual or (header == 1 and len(names) > count)


def _could_be_row(records: Sequence[Record], usual: int, *, is_above_header: bool) -> bool:
    """Of the first record, which looks like a title."""
    cells = records[0][1]
    present = filled(cells)
    first = cells[present[0]].strip()
    if is_set_apart(records[0], records[1][0]) or first.endswith(":") or first.startswith(COMMENT_MARKS):
        return False
    if len(present) > 1:
        return len(cells) == usual or not cells[present[1]].startswith(" ")
    if len(cells) != usual or looks_typed(first):
        return len(cells) == usual
    is_misplaced = (
        usual > 1 and is_all_typed(records[1:], present[0]) and (" " in first or not _has_digit(first))
    )
    return not is_above_header and not is_misplaced
