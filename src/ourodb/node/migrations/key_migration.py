"""Reads the keys that 0.1.0 wrote before a user type gained fields.

0.1.0 encoded every field that a user type had when it wrote a key, so it couldn't read its own earlier keys after
an ALTER TYPE ... ADD. The rows are still there: such a key is one of the same table with fewer fields in its types.
``Respelling`` decodes it as that, and returns the key that the table uses for the record now.

Inside a list, a set or a map the start of the next element may look like one more field. If a key can be read in two
ways, the reading without such a field wins.

``old_keys`` rewrites these keys in a node's store, ``RestoredKeys`` those in the rows of a snapshot.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import islice, product
from operator import itemgetter
from typing import Final

from ourodb.cql.schema.model import Table, frozen_map
from ourodb.cql.schema.types import fields_in_keys, mapped, type_of_paths
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import ListType, MapType, SetType
from ourodb.cql.types.composite import TupleType, UserType
from ourodb.cql.types.ordered import VALUE_BYTES
from ourodb.cql.types.vector import VectorType
from ourodb.errors import InvalidRequest
from ourodb.storage.records.key_types import key_type
from ourodb.storage.records.keys import (
    ELEMENT_MARK,
    HEADER,
    RANGE_TOMBSTONE,
    RANGE_TOMBSTONE_BYTE,
    STATIC_ELEMENT,
    TableKeys,
)
from ourodb.storage.records.mutation import KeyedRecord, Mutation
from ourodb.storage.records.record import CorruptRecord, decode_range, encode_range

SPELLINGS_MAX: Final = 1024
"""How many encodings of a table's keys are tried, those with the most fields first."""

_UNREADABLE = (ValueError, IndexError, struct.error, InvalidRequest)
_COLUMN = struct.Struct(">H")


class Respelling:
    """The keys of one table, however many fields its types had when they were written.

    Attributes:
        is_needed: the keys contain user types.
    """

    __slots__ = ("_before", "_keys", "_paths", "_tried", "is_needed")

    def __init__(self, table: Table) -> None:
        self.is_needed = bool(fields_in_keys(table))
        self._keys = TableKeys(table)
        self._before = _plain_spellings(table)
        self._tried: list[TableKeys] = []
        paths = {column_id: type_of_paths(column.type) for column_id, column in table.by_id.items()}
        self._paths = {
            column_id: key_type(part, table.key_fields).decode_ordered
            for column_id, part in paths.items()
            if part is not None
        }

    def can_read(self, suffix: bytes, record: bytes) -> bool:
        """Whether the key parses in the table's current encoding; it may still have meant other values."""
        kind = suffix[0]
        if not self.is_needed or kind == HEADER:
            return True
        keys = self._keys
        try:
            if kind == RANGE_TOMBSTONE:
                keys.bound_values(suffix[1:])
                keys.bound_values(decode_range(record)[0])
                return True
            at = 1
            if kind != STATIC_ELEMENT:
                at = keys.clustering_end(suffix, 1)
                if at == len(suffix):
                    return True
                if suffix[at] != ELEMENT_MARK:
                    return False
                at += 1
            decode = self._paths.get(suffix[at] << 8 | suffix[at + 1])
            return decode is None or decode(suffix, at + _COLUMN.size)[1] == len(suffix)
        except _UNREADABLE:
            return False

    def respelled(self, suffix: bytes, record: bytes) -> KeyedRecord | None:
        """The record under the key that the table uses for it now.

        Returns:
            None: its key can't be read.
        """
        if not self.is_needed or suffix[0] == HEADER:
            return suffix, record
        doubtful: KeyedRecord | None = None
        for keys in self._spellings():
            try:
                found, is_sure = self._read(keys, suffix, record)
            except _UNREADABLE:
                continue
            if is_sure:
                return found
            doubtful = doubtful or found
        return doubtful

    def _spellings(self) -> Iterator[TableKeys]:
        """The current encoding, then the earlier ones; each is built once."""
        yield self._keys
        yield from self._tried
        for keys in self._before:
            self._tried.append(keys)
            yield keys

    def _read(self, keys: TableKeys, suffix: bytes, record: bytes) -> tuple[KeyedRecord, bool]:
        """The record under the table's own key, and whether that is the only way to read the one it has.

        Raises:
            any of _UNREADABLE: the key isn't in the encoding of ``keys``.
        """
        if suffix[0] != RANGE_TOMBSTONE:
            own, is_sure = self._of_row(keys, suffix)
            return (own, record), is_sure
        end, deletion = decode_range(record)
        low, low_is_sure = self._of_bound(keys, suffix[1:])
        high, high_is_sure = self._of_bound(keys, end)
        return (RANGE_TOMBSTONE_BYTE + low, encode_range(high, deletion)), low_is_sure and high_is_sure

    def _of_row(self, keys: TableKeys, suffix: bytes) -> tuple[bytes, bool]:
        at = 1
        is_sure = True
        before = after = b""
        if suffix[0] != STATIC_ELEMENT:
            values, at = keys.clustering_values(suffix, 1)
            before, after = keys.clustering(values), self._keys.clustering(values)
            _check(before == suffix[1:at])
            is_sure = _are_sure([column.type for column in keys.table.clustering], values)
            if at == len(suffix):
                return suffix[:1] + after, is_sure
            _check(suffix[at] == ELEMENT_MARK)
            at += 1
        (column_id,) = _COLUMN.unpack_from(suffix, at)
        head = suffix[:1] + after + suffix[1 + len(before) : at + _COLUMN.size]
        encoded = suffix[at + _COLUMN.size :]
        column = keys.table.by_id.get(column_id)
        part = None if column is None else type_of_paths(column.type)
        if part is None:
            return head + encoded, is_sure
        path = keys.element_path(column_id, encoded)
        _check(keys.encoded_path(column_id, path) == encoded)
        return head + self._keys.encoded_path(column_id, path), is_sure and _are_sure([part], [path])

    def _of_bound(self, keys: TableKeys, bound: bytes) -> tuple[bytes, bool]:
        values, after = keys.bound_values(bound)
        _check(keys.bound(values, after) == bound)
        is_sure = _are_sure([column.type for column in keys.table.clustering], values)
        return self._keys.bound(values, after), is_sure


class RestoredKeys:
    """Rewrites the old keys in the rows of a snapshot."""

    __slots__ = ("_last",)

    def __init__(self) -> None:
        self._last: tuple[Table, Respelling] | None = None

    def respelled(self, mutation: Mutation, table: Table) -> Mutation:
        """The mutation with the table's current keys.

        Raises:
            CorruptRecord: a key can't be read.
        """
        if self._last is None or self._last[0] is not table:
            self._last = table, Respelling(table)
        respelling = self._last[1]
        if not respelling.is_needed:
            return mutation
        writes = []
        for write in mutation.writes:
            found = write if not write[0] or respelling.can_read(*write) else respelling.respelled(*write)
            if found is None:
                raise CorruptRecord("a key can't be read")
            writes.append(found)
        return Mutation(mutation.incarnation, mutation.position, sorted(writes, key=itemgetter(0)))


def _plain_spellings(table: Table) -> Iterator[TableKeys]:
    """The encodings that 0.1.0 may have used for the table's keys, those with the most fields first."""
    table = replace(table, key_fields=frozen_map({}))
    fields = fields_in_keys(table)
    for counts in islice(product(*[range(count, 0, -1) for count in fields.values()]), SPELLINGS_MAX):
        chosen = dict(zip(fields, counts, strict=True))
        columns = {
            name: replace(column, type=_cut(column.type, chosen)) for name, column in table.columns.items()
        }
        yield TableKeys(replace(table, columns=frozen_map(columns)))


def _cut(part: CqlType, fields: Mapping[str, int]) -> CqlType:
    part = mapped(part, lambda inner: _cut(inner, fields))
    if not isinstance(part, UserType) or fields.get(part.name, len(part.components)) == len(part.components):
        return part
    kept = fields[part.name]
    return UserType(
        part.keyspace,
        part.name,
        part.field_names[:kept],
        part.components[:kept],
        frozen=not part.is_multicell,
    )


def _check(is_so: bool) -> None:
    if not is_so:
        raise ValueError("it was spelled in another way")


def _are_sure(types: Sequence[CqlType], values: Sequence[bytes]) -> bool:
    """Whether these values can be read in only one way.

    Raises:
        InvalidRequest: they aren't of these types.
    """
    for part, value in zip(types, values, strict=False):
        if part.validator is not None:
            part.validator(value)
    return not any(_is_doubtful(part, value) for part, value in zip(types, values, strict=False))


def _is_doubtful(part: CqlType, value: bytes) -> bool:
    """Whether a user type in the value has a later field that may be the next element of a list, a set or a map, whose
    bytes begin with a marker; or has no field at all, and may be an empty one.
    """
    if isinstance(part, UserType):
        fields = part.split(value)
        if not fields or any(field is not None and field[:1] == VALUE_BYTES for field in fields[1:]):
            return True
        return any(
            field is not None and _is_doubtful(component, field)
            for component, field in zip(part.components, fields, strict=False)
        )
    if not value:
        return False
    if isinstance(part, TupleType):
        components = zip(part.components, part.split(value), strict=False)
        return any(field is not None and _is_doubtful(component, field) for component, field in components)
    if isinstance(part, MapType):
        return any(_is_doubtful(part.key, k) or _is_doubtful(part.element, v) for k, v in part.split(value))
    if isinstance(part, ListType | SetType | VectorType):
        return any(_is_doubtful(part.element, element) for element in part.split(value))
    return False
