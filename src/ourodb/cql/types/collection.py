"""Lists, sets and maps.

On the wire: an [int] count, then each element, of a map key and value in turn, as [int] length and bytes. Sets and
maps are kept in the order of their elements and keys; clients may send them in any (``in_type_order``).

A *multicell* collection keeps each element in a cell of its own and has no wire form in the store; a frozen one is
one value. The bytes are the same for both.

Source: native_protocol_v5.spec, 6.x; Cassandra's ``CollectionSerializer`` and its children.
"""

from __future__ import annotations

import heapq
import struct
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import cycle, islice
from operator import lt
from typing import Any, Final

from ourodb.base.limits import SLICE_UNITS_MAX
from ourodb.cql.types.base import MARSHAL, CqlType, not_a_value, short
from ourodb.cql.types.ordered import (
    EMPTY_BYTES,
    END,
    END_BYTES,
    VALUE,
    VALUE_BYTES,
    decode_empty,
)
from ourodb.errors import InvalidRequest

_INT: Final = struct.Struct(">i")
_pack_int: Final = _INT.pack
_unpack_int: Final = _INT.unpack_from

SORTED_AT_ONCE: Final = 16 * SLICE_UNITS_MAX
"""Keys that ``in_order`` sorts in one piece."""


class CollectionType(CqlType):
    """A list, set or map.

    Attributes:
        element: type of the elements of a list or set, of the values of a map: what its cells hold.
    """

    def __init__(
        self, kind: str, marshal_class: str, code: int, parts: tuple[CqlType, ...], frozen: bool
    ) -> None:
        if frozen:
            parts = tuple(part.frozen() for part in parts)
        names = ", ".join(part.cql_name for part in parts)
        bare = f"{MARSHAL}{marshal_class}({','.join(part.bare_class_name for part in parts)})"
        full = f"{MARSHAL}{marshal_class}({','.join(part.class_name for part in parts)})"
        super().__init__(
            (parts, frozen),
            cql_name=f"frozen<{kind}<{names}>>" if frozen else f"{kind}<{names}>",
            class_name=f"{MARSHAL}FrozenType({bare})" if frozen else full,
            bare_class_name=bare,
            option=short(code) + b"".join(part.option for part in parts),
            is_multicell=not frozen,
            is_collection=True,
            allows_empty=False,
            needs_ordering=kind != "list",
            parts=parts,
        )
        self.element: CqlType = parts[-1]
        self._kind = kind

    def frozen(self) -> CollectionType:
        made: Callable[..., CollectionType] = type(self)
        return made(*self.parts, frozen=True) if self.is_multicell else self

    def _typed(self, value: bytes) -> Iterable[tuple[CqlType, bytes]]:
        """Each element with its type; of a map, keys and values in turn."""
        return zip(cycle(self.parts), split_collection(value, self._kind))

    def validate(self, value: bytes) -> None:
        for part, element in self._typed(value):
            if part.validator is not None:
                part.validator(element)

    def encode_ordered(self, value: bytes) -> bytes:
        if not value:
            return EMPTY_BYTES
        elements = [part.encode_ordered(element) for part, element in self._typed(value)]
        return VALUE_BYTES + b"".join(elements) + END_BYTES

    def decode_ordered(self, buf: bytes, offset: int) -> tuple[bytes, int]:
        if buf[offset] != VALUE:
            return decode_empty(buf, offset)
        elements = []
        offset += 1
        while buf[offset] != END:
            for part in self.parts:
                element, offset = part.decode_ordered(buf, offset)
                elements.append(element)
        return _joined(len(elements) // len(self.parts), elements), offset + 1


class _SequenceType(CollectionType):
    """What lists and sets share."""

    _brackets: str

    def split(self, value: bytes) -> list[bytes]:
        """Elements of a serialized value; they themselves aren't validated.

        Raises:
            InvalidRequest: the bytes aren't a collection.
        """
        return split_collection(value, self._kind)

    def split_result(self, value: bytes) -> Sequence[bytes | None]:
        """As ``split``, for a value that is shown: the lists of ``ttl`` and ``writetime`` may have nulls."""
        try:
            return self.split(value)
        except InvalidRequest:
            return _split_with_nulls(value, self._kind)

    def join(self, elements: Sequence[bytes]) -> bytes:
        """The serialized value with these elements, which for a set are in type order."""
        return join_collection(elements)

    def decode(self, value: bytes) -> list[Any] | None:
        if not value:
            return None
        decode = self.element.decode
        return [decode(element) for element in split_collection(value, self._kind)]

    def literal(self, value: bytes) -> str:
        if not value:
            return "null"
        literal = self.element.literal
        inside = ", ".join(["null" if one is None else literal(one) for one in self.split_result(value)])
        return f"{self._brackets[0]}{inside}{self._brackets[1]}"

    def _encode_elements(self, obj: Any) -> list[bytes]:
        if isinstance(obj, (str, bytes, Mapping)) or not isinstance(obj, Iterable):
            raise not_a_value(self, obj)
        return [_encode_part(self.element, element) for element in obj]


class ListType(_SequenceType):
    """Objects: any iterable in, list out."""

    _brackets = "[]"

    def __init__(self, element: CqlType, *, frozen: bool = False) -> None:
        super().__init__("list", "ListType", 0x20, (element,), frozen)

    def encode(self, obj: Any) -> bytes:
        return join_collection(self._encode_elements(obj))

    def in_type_order(self, value: bytes) -> bytes:
        if not self.needs_ordering or not value:
            return value
        return join_collection([self.element.in_type_order(element) for element in split_collection(value)])


class SetType(_SequenceType):
    """Objects: any iterable in, list in type order out."""

    _brackets = "{}"

    def __init__(self, element: CqlType, *, frozen: bool = False) -> None:
        super().__init__("set", "SetType", 0x22, (element,), frozen)

    def encode(self, obj: Any) -> bytes:
        return join_collection(self.sort(self._encode_elements(obj)))

    def sort(self, elements: Iterable[bytes]) -> list[bytes]:
        """Elements in type order, each once; of those that compare equal, the first."""
        by_order: dict[bytes, bytes] = {}
        encode = self.element.encode_ordered
        for element in elements:
            by_order.setdefault(encode(element), element)
        return [by_order[order] for order in in_order(by_order)]

    def in_type_order(self, value: bytes) -> bytes:
        if not value:
            return value
        elements = split_collection(value, "set")
        if self.element.needs_ordering:
            elements = [self.element.in_type_order(element) for element in elements]
        elif _is_in_order([self.element.encode_ordered(element) for element in elements]):
            return value
        return join_collection(self.sort(elements))


class MapType(CollectionType):
    """Objects: a mapping or an iterable of pairs in, a list of pairs in type order of the keys out.

    Attributes:
        key: type of the keys. That of the values is ``element``.
    """

    def __init__(self, key: CqlType, value: CqlType, *, frozen: bool = False) -> None:
        super().__init__("map", "MapType", 0x21, (key, value), frozen)
        self.key: CqlType = self.parts[0]

    def split(self, value: bytes) -> list[tuple[bytes, bytes]]:
        """Entries of a serialized value; they themselves aren't validated.

        Raises:
            InvalidRequest: the bytes aren't a map.
        """
        parts = split_collection(value, "map")
        return list(zip(parts[::2], parts[1::2], strict=True))

    def join(self, entries: Sequence[tuple[bytes, bytes]]) -> bytes:
        """The serialized value with these entries, in type order of their keys."""
        return join_map(entries)

    def sort(self, entries: Iterable[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
        """Entries in type order of the keys, the last value of each key."""
        by_order: dict[bytes, tuple[bytes, bytes]] = {}
        encode = self.key.encode_ordered
        for key, value in entries:
            order = encode(key)
            by_order[order] = (by_order[order][0] if order in by_order else key, value)
        return [by_order[order] for order in in_order(by_order)]

    def encode(self, obj: Any) -> bytes:
        items = obj.items() if isinstance(obj, Mapping) else obj
        try:
            pairs = [(key, value) for key, value in items]
        except TypeError, ValueError:
            raise not_a_value(self, obj) from None
        return join_map(
            self.sort((_encode_part(self.key, k), _encode_part(self.element, v)) for k, v in pairs)
        )

    def decode(self, value: bytes) -> list[tuple[Any, Any]] | None:
        if not value:
            return None
        decode_key, decode_value = self.key.decode, self.element.decode
        return [(decode_key(key), decode_value(element)) for key, element in self.split(value)]

    def literal(self, value: bytes) -> str:
        if not value:
            return "null"
        key_literal, value_literal = self.key.literal, self.element.literal
        inside = [f"{key_literal(key)}: {value_literal(element)}" for key, element in self.split(value)]
        return "{" + ", ".join(inside) + "}"

    def in_type_order(self, value: bytes) -> bytes:
        if not value:
            return value
        entries = self.split(value)
        if self.key.needs_ordering or self.element.needs_ordering:
            entries = [(self.key.in_type_order(k), self.element.in_type_order(v)) for k, v in entries]
        elif _is_in_order([self.key.encode_ordered(key) for key, _ in entries]):
            return value
        return join_map(self.sort(entries))


def split_collection(value: bytes, kind: str = "list") -> list[bytes]:
    """Elements of a serialized list or set; keys and values in turn of a map.

    Work and memory are bounded by the length of ``value``, whatever count it claims to have.

    Raises:
        InvalidRequest: the bytes aren't a collection.
    """
    length = len(value)
    if length < 4:
        raise InvalidRequest(f"Not enough bytes to read a {kind}")
    count = _unpack_int(value)[0] * (2 if kind == "map" else 1)
    if count < 0:
        raise InvalidRequest(f"The data cannot be deserialized as a {kind}")
    if count > (length - 4) // 4:
        raise InvalidRequest(f"Not enough bytes to read a {kind}")
    elements = []
    start = 4
    for _ in range(count):
        if start + 4 > length:
            raise InvalidRequest(f"Not enough bytes to read a {kind}")
        size = _unpack_int(value, start)[0]
        if size < 0:
            raise InvalidRequest("Null value read when not allowed")
        start += 4
        end = start + size
        if end > length:
            raise InvalidRequest(f"Not enough bytes to read a {kind}")
        elements.append(value[start:end])
        start = end
    if start != length:
        raise InvalidRequest(f"Unexpected extraneous bytes after {kind} value")
    return elements


def _split_with_nulls(value: bytes, kind: str) -> list[bytes | None]:
    elements: list[bytes | None] = []
    start = 4
    while start + 4 <= len(value):
        size = _unpack_int(value, start)[0]
        start += 4 + max(size, 0)
        elements.append(None if size < 0 else value[start - size : start])
    if start != len(value) or len(elements) != _unpack_int(value)[0]:
        raise InvalidRequest(f"The data cannot be deserialized as a {kind}")
    return elements


def join_collection(elements: Sequence[bytes]) -> bytes:
    """The serialized list or set of these elements."""
    return _joined(len(elements), elements)


def join_map(entries: Sequence[tuple[bytes, bytes]]) -> bytes:
    """The serialized map of these entries."""
    return _joined(len(entries), [part for entry in entries for part in entry])


def _joined(count: int, elements: Sequence[bytes]) -> bytes:
    blocks = [_pack_int(count)]
    for start in range(0, len(elements), SLICE_UNITS_MAX):
        parts = []
        for element in elements[start : start + SLICE_UNITS_MAX]:
            parts.append(_pack_int(len(element)))
            parts.append(element)
        blocks.append(b"".join(parts))
    return b"".join(blocks)


def in_order(keys: Collection[bytes]) -> Iterable[bytes]:
    """As ``sorted``, with very many in pieces: while one is sorted, no other thread can run."""
    if len(keys) <= SORTED_AT_ONCE:
        return sorted(keys)
    unordered = list(keys)
    starts = range(0, len(unordered), SORTED_AT_ONCE)
    return heapq.merge(*[sorted(unordered[start : start + SORTED_AT_ONCE]) for start in starts])


def _is_in_order(ordered: Sequence[bytes]) -> bool:
    """Whether each is greater than the one before."""
    return all(map(lt, ordered, islice(ordered, 1, None)))


def _encode_part(type_: CqlType, obj: Any) -> bytes:
    if obj is None:
        raise InvalidRequest("null is not supported inside collections")
    return type_.encode(obj)
