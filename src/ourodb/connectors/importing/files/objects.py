"""Reads JSON: an object in each line, an array of objects, an object with such an array in it, or pandas' frames.

Each key of the objects is a column. Numbers keep their digits, and nested values their JSON.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from decimal import Decimal
from itertools import islice
from typing import Any, Final

import msgspec

from ourodb.base import limits
from ourodb.connectors.importing.accounts import Account
from ourodb.connectors.importing.files.cells import MISSING, Exact, Nested, Record
from ourodb.connectors.importing.files.contents import Contents
from ourodb.connectors.importing.files.options import Options, shown
from ourodb.connectors.importing.files.text import (
    START,
    Lines,
    Place,
    count_lines,
    open_lines,
    printable,
    undecoded,
)
from ourodb.connectors.importing.source import ROW_NUMBER, Unreadable
from ourodb.connectors.problems import ImportProblem

_LINES: Final = "lines"
_VALUES: Final = "values"
"""The option ``records`` is one of these, one of ``frames.ORIENTS``, or a dot and the key of the array."""
_SPACE: Final = re.compile(r"[\s\ufeff\x1e\x1a]*")
_CHUNK_CHARACTERS: Final = 2**16


class _Repeated:
    """An object in which a key stands twice with different values. It is no dict, so the encoder refuses it."""

    def __init__(self, key: str) -> None:
        self.key = key


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any] | _Repeated:
    members = dict(pairs)
    if len(members) < len(pairs):
        for key, value in pairs:
            if members[key] is not value and members[key] != value:
                return _Repeated(key)
    return members


_DECODER: Final = json.JSONDecoder(
    parse_float=Decimal, parse_constant=Decimal, object_pairs_hook=_object, strict=False
)
_ENCODER: Final = msgspec.json.Encoder(decimal_format="number")


def is_json(contents: Contents, options: Options) -> bool:
    with open_lines(contents, options) as lines:
        start = lines.stream.read(4096)
    is_named = re.search(r"\.(?:nd)?jsonl?(?:\.\w+)?$", contents.label, re.IGNORECASE)
    return bool(is_named or re.match(r'[\s\ufeff\x1e]*(?:\[\s*[{\]]|\{\s*["}])', start))


class _Document:
    """Walks through JSON of any length, and decodes one value at a time."""

    def __init__(self, lines: Lines, options: Options) -> None:
        self._read = lines.stream.read
        self._options = options
        self._text = ""
        self._at = self._counted = 0
        self._line = 1

    @property
    def line(self) -> int:
        self._line += self._text.count("\n", self._counted, self._at)
        self._counted = self._at
        return self._line

    def _more(self) -> bool:
        more = self._read(max(_CHUNK_CHARACTERS, len(self._text) - self._at))
        self._line, self._text = self.line, self._text[self._at :] + more
        self._at = self._counted = 0
        return bool(more)

    def peek(self, ahead: int = 1) -> str:
        """The next characters that aren't space; nothing at the end."""
        while True:
            space = _SPACE.match(self._text, self._at)
            self._at = space.end() if space else self._at
            if self._at + ahead <= len(self._text) or not self._more():
                return self._text[self._at : self._at + ahead]

    def take(self, character: str) -> bool:
        is_there = self.peek() == character
        self._at += is_there
        return is_there

    def broken(self, cause: str) -> ImportProblem:
        return self._options.problem(f"line {self.line} isn't valid JSON: {cause}")

    def value(self) -> tuple[Any, str]:
        self.peek()
        while True:
            try:
                value, end = _DECODER.raw_decode(self._text, self._at)
            except json.JSONDecodeError as error:
                offset = error.pos - self._at
                if len(self._text) - self._at < limits.FILE_RECORD_CHARACTERS_MAX and self._more():
                    continue
                if len(self._text) - self._at >= limits.FILE_RECORD_CHARACTERS_MAX and (
                    error.msg.startswith("Unterminated") or len(self._text) - error.pos < 10
                ):
                    raise self._options.problem(
                        f"the value in line {self.line} doesn't end within {limits.FILE_RECORD_CHARACTERS_MAX:,}"
                        " characters; write one object for each row (in pandas, orient='records')"
                    ) from None
                self._at += offset
                raise self.broken(f"{error.msg}, at {shown(self._text[self._at : self._at + 30])}") from None
            except (ValueError, ArithmeticError, RecursionError) as error:
                raise self.broken(str(error)) from None
            length = end - self._at
            # A number may go on in the next chunk.
            if len(self._text) - end > 2 or not self._more():
                self._at += length
                return value, self._text[self._at - length : self._at]

    def items(self, closing: str) -> Iterator[None]:
        """Stop before each item of the array or object that has just been opened."""
        while not self.take(closing):
            if not self.peek():
                raise self.broken(f"the file ends before the closing {closing}")
            yield
            if not self.take(",") and self.peek() not in (closing, ""):
                raise self.broken(f"a comma or {closing} is missing before {shown(self.peek(30))}")

    def members(self) -> Iterator[str]:
        for _ in self.items("}"):
            key = self.value()[0]
            if not isinstance(key, str) or not self.take(":"):
                raise self.broken("an object's member needs a key in quotes and a colon")
            yield key

    def has_objects(self) -> bool:
        return re.match(r"\[\s*\{", self.peek(1024)) is not None

    def skip(self) -> None:
        if self.take("["):
            for _ in self.items("]"):
                self.value()
        else:
            self.value()


class Objects:
    """The ``Rows`` of a JSON file.

    Args:
        wanted: the columns to read, if they are known; a survey finds them.
    """

    line = "line"
    is_typed = True

    def __init__(self, contents: Contents, options: Options, wanted: list[str] | None = None) -> None:
        self._contents = contents
        self._options = options
        self._lines: Lines | None = None
        self._is_surveying = False
        self._positions = {name: position for position, name in enumerate(wanted or ())}
        self._records = options.get("records") or options.found("records", self._find_records())
        if self._records not in (_LINES, _VALUES, *ORIENTS) and not self._records.startswith("."):
            raise options.problem(
                f"the option records has to be {_LINES}, {_VALUES}, {', '.join(ORIENTS)},"
                " or a path such as .data"
            )

    def _find_records(self) -> str:
        with open_lines(self._contents, self._options) as lines:
            start = lines.stream.read(limits.FILE_BATCH_CHARACTERS_MAX).lstrip("\ufeff\x1e \t\r\n")
        head = [line.strip(" \t\x1e,") for line in re.split(r"[\r\n]+", start, maxsplit=20)[:20]]
        is_named = re.search(r"\.(?:ndjson|jsonl)(?:\.\w+)?$", self._contents.label, re.IGNORECASE)
        if start.startswith("["):
            return _VALUES
        whole = [line for line in head if line.startswith("{") and line.endswith("}")]
        has_lines = (whole[:1] == head[:1] or not start.startswith("{")) and (len(whole) > 1 or is_named)
        if has_lines and not _is_unfinished(head[0]):
            return _VALUES if re.search(r"\}\s*\{", head[0]) and len(whole) == 1 else _LINES
        try:
            return self._find_in_document()
        except ImportProblem:
            if has_lines and not re.match(r"[^\r\n]*(?:,\s*[\r\n]|[\r\n]\s*,)", start):
                return _LINES  # Only the first line is broken.
            raise

    def _find_frame(self) -> str:
        options = self._options
        with open_lines(self._contents, options) as lines:
            document = _Document(lines, options)
            orients = orients_of(document.value()[0]) if document.peek() else []
        as_one = f"{options.flag('records', _VALUES)} makes the whole file one row"
        if len(orients) > 1:
            raise options.problem(
                f"it is an object of objects; choose one:\n  {options.flag('records', 'columns')} makes each a column,"
                f" as pandas means it\n  {options.flag('records', 'index')} makes each a row\n  {as_one}"
            )
        if orients:
            options.note(f"it is read as pandas writes a table with orient={orients[0]!r}; {as_one}")
        return orients[0] if orients else _VALUES

    def _find_in_document(self) -> str:
        with open_lines(self._contents, self._options) as lines:
            document = _Document(lines, self._options)
            arrays = _arrays(document, "") if document.take("{") else iter(())
            paths = list(islice(arrays, 5))
            more = sum(1 for _ in arrays)
            if document.peek():
                return _VALUES
        if all(re.fullmatch(r"\..+\.\d+", path) for path in paths):
            records = self._find_frame()
            if records != _VALUES or not paths:
                return records
        if paths == [".schema.fields", ".data"]:  # As pandas writes it with orient="table".
            paths.reverse()
        others = "".join(f"; {self._options.flag('records', path)} takes another" for path in paths[1:])
        others += f"; there are {more:,} more" if more else ""
        self._options.note(
            f"the rows are the objects in {paths[0]}, and the rest is left out{others};"
            f" {self._options.flag('records', _VALUES)} makes the whole file one row"
        )
        return paths[0]

    def columns(self) -> list[str]:
        return list(self._positions)

    def unnamed(self) -> list[str]:
        return []

    def survey(self) -> Iterator[Record | Unreadable]:
        self._is_surveying = True
        yield from self.rows(START)
        self._is_surveying = False

    def place(self) -> Place | None:
        return self._lines.place() if self._lines and self._records == _LINES else None

    def rows(self, place: Place) -> Iterator[Record | Unreadable]:
        with open_lines(self._contents, self._options, place) as self._lines:
            if self._records == _LINES:
                yield from self._of_lines(self._lines)
                return
            document = _Document(self._lines, self._options)
            while self._records in ORIENTS and document.peek():
                yield from self._of_frame(document.line, *document.value())
            while document.peek():
                for _ in [None] if self._records == _VALUES else self._at_arrays(document):
                    for _ in document.items("]") if document.take("[") else [None]:
                        document.peek()
                        yield self._row(document.line, *document.value())
                document.take(",")

    def account(self, *, is_plain: bool) -> Account | None:
        if self._records != _LINES:
            return None
        account = Account(self._options.label, count_lines(self._contents, self._options))
        if not is_plain:
            with open_lines(self._contents, self._options) as lines:
                for line in lines:
                    if line.strip(" \t\r\n\x1e") in ("", ","):
                        account.leave_out(lines.number, lines.number, "empty")
        account.rows = account.rest()
        return account

    def _of_frame(self, line: int, frame: Any, text: str) -> Iterator[Record | Unreadable]:
        rows = rows_of(frame, self._records)
        if rows is None:
            raise self._options.problem(
                f"the value in line {line} isn't a table by {self._records}; change the option records"
            )
        if reason := undecoded(text, self._options):
            raise self._options.problem(reason)
        return (self._row(line, row, ascii(row)) for row in rows)

    def _at_arrays(self, document: _Document) -> Iterator[None]:
        """Go through one of the file's values. There may be many, such as the pages of an answer."""
        line, has_array = document.line, False
        for _ in _seek(document, self._records) if document.take("{") else ():
            has_array = True
            yield
        if not has_array:
            raise self._options.problem(
                f"the value in line {line} has no array {self._records}; change the option records"
            )

    def _of_lines(self, lines: Lines) -> Iterator[Record | Unreadable]:
        for line in lines:
            text = line.strip(" \t\r\n\x1e").removesuffix(",")
            if not text:
                continue
            try:
                value = _DECODER.decode(text)
            except (ValueError, ArithmeticError, RecursionError) as error:
                cause = (
                    f"{error.msg} at character {error.pos + 1}"
                    if isinstance(error, json.JSONDecodeError)
                    else error
                )
                yield Unreadable(f"line {lines.number}", f"it isn't valid JSON: {cause}", printable(text))
            else:
                yield self._row(lines.number, value, text)

    def _row(self, line: int, value: Any, text: str) -> Record | Unreadable:
        reason = undecoded(text, self._options)
        if isinstance(value, _Repeated):
            reason = f"it has the key {shown(value.key)} twice"
        elif not isinstance(value, dict):
            reason = 'it is no object with keys, such as {"id": 1}'
        elif not reason:
            try:
                return line, self._cells(value, has_escapes="\\ud" in text or "\\uD" in text)
            except UnicodeError:
                reason = "it has half of a surrogate pair, which is no character"
            except TypeError, RecursionError:
                reason = "a nested value is too deep, or has a key twice"
        return Unreadable(f"line {line}", reason, printable(text))

    def _cells(self, members: dict[str, Any], *, has_escapes: bool) -> list[str]:
        if has_escapes:
            _ENCODER.encode(members)
        positions = self._positions
        cells: list[str] = [MISSING] * len(positions)
        for key, value in members.items():
            name = key if key in positions else _name(key)
            if name not in positions:
                if not self._is_surveying:
                    continue
                if len(positions) == limits.FILE_COLUMNS_MAX:
                    raise self._options.problem(
                        f"its objects have more than {len(positions):,} different keys"
                    )
                positions[name] = len(cells)
                cells.append(MISSING)
            cells[positions[name]] = value if type(value) is str else _cell(value)
        return cells


def _is_unfinished(line: str) -> bool:
    """Whether it is the valid beginning of a longer value."""
    try:
        _DECODER.decode(line)
    except (ValueError, ArithmeticError, RecursionError) as error:
        return isinstance(error, json.JSONDecodeError) and 0 < len(line) == error.pos
    return False


def _name(key: str) -> str:
    return f'"{key}"' if key in ("", ROW_NUMBER) else key


def _cell(value: Any) -> str:
    if value is None:
        return MISSING
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int | Decimal):
        return Exact(value)
    return Nested(_ENCODER.encode(value).decode())


def _arrays(document: _Document, prefix: str) -> Iterator[str]:
    """The paths of the arrays of objects in an open object."""
    for key in document.members():
        if prefix.count(".") < 3 and document.take("{"):
            yield from _arrays(document, f"{prefix}.{key}")
            continue
        if document.has_objects():
            yield f"{prefix}.{key}"
        document.skip()


def _seek(document: _Document, path: str) -> Iterator[None]:
    """Go through an open object, and stop before each array at the path."""
    for key in document.members():
        if path == f".{key}" and document.peek() == "[":
            yield
        elif path.startswith(f".{key}.") and document.take("{"):
            yield from _seek(document, path[len(key) + 1 :])
        else:
            document.skip()


# The shapes in which pandas' ``to_json`` writes a table as one object

ORIENTS: Final = ("columns", "index", "split")


def orients_of(frame: Any) -> list[str]:
    """The shapes that a value has. The labels of rows are whole numbers unless the table had an index of its own."""
    if _is_split(frame):
        return ["split"]
    if not _is_nested(frame):
        return []
    first = next(iter(frame.values()))
    if not first or any(inner.keys() != first.keys() for inner in frame.values()):
        return []
    if all(map(str.isdigit, first)):
        return ["columns"]
    if all(map(str.isdigit, frame)):
        return ["index"]
    return ["columns", "index"] if len(frame) > 1 and len(first) > 1 else []


def rows_of(frame: Any, orient: str) -> Iterator[dict[str, Any]] | None:
    """None if the value has another shape. Labels become a column unless they count the rows from 0."""
    if not (_is_split(frame) if orient == "split" else _is_nested(frame)):
        return None
    if orient == "split":
        names = list(map(str, frame["columns"]))
        labels = frame.get("index", range(len(frame["data"])))
        rows = (dict(zip(names, row, strict=True)) for row in frame["data"])
    else:
        inner = list(dict.fromkeys(key for members in frame.values() for key in members))
        names, labels = (list(frame), inner) if orient == "columns" else (inner, list(frame))
        rows = (
            {name: frame[name].get(label) for name in names} if orient == "columns" else frame[label]
            for label in labels
        )
    if all(str(label) == str(position) for position, label in enumerate(labels)):
        return rows
    index = "index"
    while index in names:
        index += "_"
    return ({index: label, **row} for label, row in zip(labels, rows, strict=True))


def _is_nested(frame: Any) -> bool:
    return isinstance(frame, dict) and bool(frame) and all(isinstance(one, dict) for one in frame.values())


def _is_split(frame: Any) -> bool:
    if not isinstance(frame, dict) or frame.keys() - {"index"} != {"columns", "data"}:
        return False
    if not all(isinstance(one, list) for one in frame.values()):
        return False
    names, data = frame["columns"], frame["data"]
    return (
        len({str(name) for name in names if not isinstance(name, dict)}) == len(names)
        and ("index" not in frame or len(frame["index"]) == len(data))
        and all(isinstance(row, list) and len(row) == len(names) for row in data)
    )
