"""The ids of prepared statements.

    16 bytes: MD5 of the statement's keyspace and text
    with bind markers: 4 bytes of a hash of their types, then for each user-defined type among these, in the order
        of appearance: u16 number of its fields | 4 bytes of a hash of their types

Drivers encode values by the types that came with the id, and most keep doing so whatever happens to the table. Because
the id contains the types, any node can detect a value that was encoded for an outdated type, even if it has never seen
the statement. A user-defined type that gained fields still reads older values, so older ids stay valid for it.

Release 0.1.0 gave only the first 16 bytes. These ids say nothing about types, and are valid, too: a client keeps them
while its cluster restarts, and most drivers fail if they get another id.

Source: Cassandra's ``QueryProcessor.computeId`` for the first 16 bytes.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable, Sequence
from typing import Final

from ourodb.cql.types.base import CqlType
from ourodb.cql.types.composite import UserType

STEM_BYTES: Final = 16
_HASH_BYTES: Final = 4
_FIELDS = struct.Struct(f">H{_HASH_BYTES}s")


def stem_of(text: str, keyspace: str | None) -> bytes:
    """The first 16 bytes of a statement's ids, which don't depend on its types.

    Args:
        keyspace: the session's keyspace, or None for a statement that names its own.
    """
    return hashlib.md5(f"{keyspace or ''}{text}".encode(), usedforsecurity=False).digest()


def statement_id(stem: bytes, types: Sequence[CqlType]) -> bytes:
    """The id that PREPARE returns, the same on all nodes.

    Args:
        types: the types of the bind markers.
    """
    return stem + _described(types, b"")


def fits(id: bytes, types: Sequence[CqlType]) -> bool:
    """Whether values that were encoded for this id can be bound to these types, as far as the id says."""
    fingerprint = id[STEM_BYTES:]
    return not fingerprint or fingerprint == _described(types, fingerprint)


def _described(types: Sequence[CqlType], fingerprint: bytes) -> bytes:
    """The part of the id after the stem. Describes a user-defined type with only the fields that ``told`` knows."""
    if not types:
        return b""
    parts = [_hash(types)]
    met: set[str] = set()

    def describe(inner: Iterable[CqlType]) -> None:
        for each in inner:
            fields = each.parts
            if isinstance(each, UserType):
                if each.name in met:
                    continue
                met.add(each.name)
                start = _HASH_BYTES + _FIELDS.size * (len(parts) - 1)
                if start + _FIELDS.size <= len(fingerprint):
                    fields = fields[: _FIELDS.unpack_from(fingerprint, start)[0]]
                parts.append(_FIELDS.pack(len(fields), _hash(fields)))
            describe(fields)

    describe(types)
    return b"".join(parts)


def _hash(types: Iterable[CqlType]) -> bytes:
    """Hash types by their names. Frozen and non-frozen types hash alike, because they are encoded alike."""
    names = ", ".join(each.frozen().cql_name for each in types)
    return hashlib.md5(names.encode(), usedforsecurity=False).digest()[:_HASH_BYTES]
