"""Encodes keys that contain a user type which has gained fields since the table was created.

The ordered form of a user type holds every field, nulls included, and has no terminator, so the decoder must know the
number of fields. When ALTER TYPE adds a field, keys stay as they are, and the table records how many fields they encode
(``Table.key_fields``). So old data keeps its key bytes in every hint, paging state and snapshot. A value whose later
fields are all null is encoded as if it had none. Any other has its later fields appended::

    original fields | 0xFF | rank | later fields up to the last that isn't null | END

0xFF is greater than whatever follows an ordered form in a key, so such a value sorts after the same one without later
fields, and before all greater ones. A bound that ends in 0xFF lies between the two. If a user type is the last field of
another, both may continue at the same place; the rank, greater for the inner one, says which does.

Complemented for DESC, a value with later fields would have to sort before its own prefix. So there the bytes before
0xFF are decremented by one, as a number: nothing else lies between that and the prefix itself.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from itertools import islice
from typing import Final

from ourodb.cql.schema.types import mapped
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.composite import TupleType, UserType, join_components
from ourodb.cql.types.ordered import (
    COMPLEMENT,
    EMPTY_BYTES,
    END,
    END_BYTES,
    NULL,
    NULL_BYTES,
    VALUE,
    VALUE_BYTES,
    bad_marker,
)
from ourodb.cql.types.vector import VectorType
from ourodb.errors import InvalidRequest

Encoder = Callable[[bytes], bytes]
Decoder = Callable[[bytes, int], tuple[bytes, int]]

MORE: Final = 0xFF
MORE_BYTES: Final = b"\xff"

MARKS_TRIED_MAX: Final = 256
"""The most candidates for the start of later fields that are tried in a descending key."""
# The rank that follows is bounded by the greatest nesting of types.
_MARKS: Final = re.compile(rb"\xff[\xbe-\xfe]")
_MARKS_DESC: Final = re.compile(rb"\xff[\x01-\x41]")


class GrownType(UserType):
    """A user type of which keys encode only the first fields in the usual way.

    Attributes:
        spelled: how many.
    """

    def __init__(self, user_type: UserType, spelled: int) -> None:
        super().__init__(
            user_type.keyspace, user_type.name, user_type.field_names, user_type.components, frozen=True
        )
        self._structure = (*self._structure, spelled)
        self._hash = hash(self._structure)
        self.spelled = spelled
        self._mark = bytes((MORE, MORE - _ending(self)))

    def encode_ordered(self, value: bytes) -> bytes:
        if not value:
            return EMPTY_BYTES
        parts = self.split(value)
        parts += [None] * (self.spelled - len(parts))
        while len(parts) > self.spelled and parts[-1] is None:
            parts.pop()
        encoded = [
            NULL_BYTES if part is None else component.encode_ordered(part)
            for component, part in zip(self.components, parts, strict=False)
        ]
        if len(parts) > self.spelled:
            encoded.insert(self.spelled, self._mark)
            encoded.append(END_BYTES)
        return VALUE_BYTES + b"".join(encoded)

    def decode_ordered(self, buf: bytes, offset: int) -> tuple[bytes, int]:
        if buf[offset] != VALUE:
            return super().decode_ordered(buf, offset)
        parts: list[bytes | None] = []
        offset += 1
        for component in self.components[: self.spelled]:
            part, offset = _decode_part(component, buf, offset)
            parts.append(part)
        if buf.startswith(self._mark, offset):
            offset += len(self._mark)
            for component in self.components[self.spelled :]:
                if buf[offset] == END:
                    break
                part, offset = _decode_part(component, buf, offset)
                parts.append(part)
            if buf[offset] != END:
                raise bad_marker(buf, offset)
            offset += 1
        parts += [None] * (len(self.components) - len(parts))
        return join_components(parts), offset


def key_type(part: CqlType, key_fields: Mapping[str, int]) -> CqlType:
    """Return a type as keys with these ``key_fields`` encode it; unchanged if it contains no grown user type."""
    if not key_fields:
        return part
    inner = mapped(part, lambda component: key_type(component, key_fields))
    if isinstance(inner, UserType):
        spelled = key_fields.get(inner.name, len(inner.components))
        if spelled < len(inner.components):
            return GrownType(inner, spelled)
    return inner


def key_codec(part: CqlType, descending: bool) -> tuple[Encoder, Decoder]:
    """Encoder and decoder of a clustering column whose type is a ``key_type``."""
    if not descending:
        return part.encode_ordered, part.decode_ordered
    if not _ends_grown(part):
        return part.encode_ordered_desc, part.decode_ordered_desc
    return lambda value: _encode_desc(part, value), lambda buf, offset: _decode_desc(part, buf, offset)


def _encode_desc(part: CqlType, value: bytes) -> bytes:
    form = part.encode_ordered(value)
    if not _ends_later(part, value):
        return form.translate(COMPLEMENT)
    for found in islice(_MARKS.finditer(form), MARKS_TRIED_MAX):
        at = found.start()
        if _is_whole(part, form[:at]):
            # The terminator keeps the later fields from being a prefix of another value's.
            later = (form[at + 1 :] + END_BYTES).translate(COMPLEMENT)
            return _plus(form[:at].translate(COMPLEMENT), -1) + MORE_BYTES + later
    raise InvalidRequest(
        f"A value of type {part.cql_name} has too many bytes 0xFF to be clustered in descending order"
    )


def _decode_desc(part: CqlType, buf: bytes, offset: int) -> tuple[bytes, int]:
    for found in islice(_MARKS_DESC.finditer(buf, offset + 1), MARKS_TRIED_MAX):
        at = found.start()
        spelled = _plus(buf[offset:at], 1).translate(COMPLEMENT)
        if _is_whole(part, spelled):
            form = spelled + MORE_BYTES + buf[at + 1 :].translate(COMPLEMENT)
            value, end = part.decode_ordered(form, 0)
            return value, offset + end + len(END_BYTES)
    return part.decode_ordered_desc(buf, offset)


def _ends_later(part: CqlType, value: bytes) -> bool:
    """Whether later fields are what the value's form ends with."""
    inner: CqlType | None = part
    last: bytes | None = value
    while inner is not None and last:
        if isinstance(inner, UserType | TupleType):
            fields = inner.split(last)
            count = inner.spelled if isinstance(inner, GrownType) else len(inner.components)
            if any(field is not None for field in fields[count:]):
                return True
            last = fields[count - 1] if len(fields) >= count else None
        elif isinstance(inner, VectorType):
            last = inner.split(last)[-1]
        inner = _last(inner)
    return False


def _is_whole(part: CqlType, form: bytes) -> bool:
    """Whether these bytes are the ordered form of a value, and all of it."""
    try:
        value, end = part.decode_ordered(form, 0)
        return end == len(form) and part.encode_ordered(value) == form
    except ValueError, IndexError:
        return False


def _plus(number: bytes, difference: int) -> bytes:
    return (int.from_bytes(number, "big") + difference).to_bytes(len(number), "big")


def _decode_part(component: CqlType, buf: bytes, offset: int) -> tuple[bytes | None, int]:
    return (None, offset + 1) if buf[offset] == NULL else component.decode_ordered(buf, offset)


def _last(part: CqlType) -> CqlType | None:
    """Return the type of the last component of this type's ordered form; None if the form has its own end."""
    if isinstance(part, GrownType):
        return part.components[part.spelled - 1]
    if isinstance(part, UserType | TupleType):
        return part.components[-1]
    return part.element if isinstance(part, VectorType) else None


def _ending(part: CqlType) -> int:
    """Count the nested user types, grown or not, that end where this type's form does. The count never changes."""
    count = 0
    inner: CqlType | None = part
    while inner is not None:
        count += isinstance(inner, UserType)
        inner = _last(inner)
    return count


def _ends_grown(part: CqlType) -> bool:
    inner: CqlType | None = part
    while inner is not None:
        if isinstance(inner, GrownType):
            return True
        inner = _last(inner)
    return False
