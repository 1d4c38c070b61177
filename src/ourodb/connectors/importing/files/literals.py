"""Reads collections, tuples and user types as CQL and cqlsh spell them: ``{'a': [1, 2]}``.

CQL's parser won't do, since cqlsh puts no quotes around dates, times and the names of fields, and writes nothing for a
field that is null. So the type decides what comes next.

Source: cqlshlib/formatting.py.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from ourodb.connectors.importing.values import plain_encoder
from ourodb.cql.syntax.lexer import unquote_name, unquote_string
from ourodb.cql.types import (
    ASCII,
    BLOB,
    TEXT,
    CqlType,
    ListType,
    MapType,
    SetType,
    TupleType,
    UserType,
    VectorType,
)
from ourodb.cql.types.composite import join_components

_SIGN: Final = re.compile(r"\s*+(.?)")
_STRING: Final = re.compile(r"\s*+((?:'[^']*+')++)")
_WORD: Final = re.compile(r"\s*+(\d\d:\d\d:[\d.]++|[\w.+-]++)")
_HEX: Final = re.compile(r"\s*+0[xX](\w*+)")
_NAME: Final = re.compile(r'\s*+((?:"[^"]*+")++|\w++)')
_NULL: Final = re.compile(r"\s*+(null|NULL|None|)\s*+(?=[,)}])")


class _Scanner:
    def __init__(self, text: str) -> None:
        self._text = text
        self._offset = 0

    def peek(self, pattern: re.Pattern[str]) -> str | None:
        return found[1] if (found := pattern.match(self._text, self._offset)) else None

    def take(self, pattern: re.Pattern[str]) -> str:
        if not (found := pattern.match(self._text, self._offset)):
            raise ValueError
        self._offset = found.end()
        return found[1]

    def expect(self, sign: str) -> None:
        if self.take(_SIGN) != sign:
            raise ValueError

    def items(self, brackets: str) -> Iterator[None]:
        """Stop before each item between the brackets, for the caller to take it."""
        self.expect(brackets[0])
        if self.peek(_SIGN) != brackets[1]:
            yield
            while self.peek(_SIGN) == ",":
                self.expect(",")
                yield
        self.expect(brackets[1])


_Read = Callable[[_Scanner], bytes]


def literal_reader(type_: CqlType) -> Callable[[str], bytes]:
    """The reader returns a cell. It raises Unfit, or one of ``values.FAILURES``."""
    read = _reader(type_)

    def whole(text: str) -> bytes:
        scanner = _Scanner(text)
        cell = read(scanner)
        scanner.expect("")
        type_.validate(cell)
        return cell

    return whole


def _reader(type_: CqlType) -> _Read:
    parts = list(map(_reader, type_.parts))
    if isinstance(type_, UserType):
        return partial(_fields, dict(zip(type_.field_names, parts, strict=True)))
    if isinstance(type_, TupleType):
        return lambda scanner: join_components(
            [_nullable(read, scanner) for _, read in zip(scanner.items("()"), parts, strict=True)]
        )
    if isinstance(type_, MapType):
        return partial(_map, type_, parts[0], parts[1])
    if isinstance(type_, SetType):
        return lambda scanner: type_.join(type_.sort([parts[0](scanner) for _ in scanner.items("{}")]))
    if isinstance(type_, ListType | VectorType):
        return lambda scanner: type_.join([parts[0](scanner) for _ in scanner.items("[]")])
    if type_ == BLOB:
        return lambda scanner: bytes.fromhex(scanner.take(_HEX))
    encode, is_text = plain_encoder(type_), type_ in (TEXT, ASCII)
    return lambda scanner: encode(
        unquote_string(scanner.take(_STRING)) if is_text or scanner.peek(_STRING) else scanner.take(_WORD)
    )


def _nullable(read: _Read, scanner: _Scanner) -> bytes | None:
    if scanner.peek(_NULL) is None:
        return read(scanner)
    scanner.take(_NULL)
    return None


def _map(type_: MapType, read_key: _Read, read: _Read, scanner: _Scanner) -> bytes:
    pairs = []
    for _ in scanner.items("{}"):
        key = read_key(scanner)
        scanner.expect(":")
        pairs.append((key, read(scanner)))
    if len(distinct := type_.sort(pairs)) < len(pairs):
        raise ValueError
    return type_.join(distinct)


def _fields(readers: dict[str, _Read], scanner: _Scanner) -> bytes:
    cells: dict[str, bytes | None] = {}
    for _ in scanner.items("{}"):
        name = scanner.take(_NAME)
        name = unquote_name(name) if name.startswith('"') else name
        if name not in readers or name in cells:
            raise ValueError
        scanner.expect(":")
        cells[name] = _nullable(readers[name], scanner)
    return join_components([cells.get(name) for name in readers])
