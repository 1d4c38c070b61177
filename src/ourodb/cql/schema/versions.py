"""The former versions of a keyspace's tables, types, functions and aggregates.

A ``Version`` has only what one change of the schema replaced or removed, and the names of what it made. So it is small
however large the keyspace is. Undoing the versions after a moment gives the keyspace as it was then. The keyspace's own
options aren't versioned.

Snapshots of the view and manifests of backups store these classes as they are, so the names of their fields never
change.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from operator import attrgetter
from types import MappingProxyType
from typing import Any, Final, TypeVar

import msgspec
from msgspec import structs

from ourodb.cql.schema.difference import difference
from ourodb.cql.schema.model import Keyspace, Schema, Signature, Table
from ourodb.cql.schema.snapshot import decode_schema, encode_schema
from ourodb.cql.types import CqlType, UserType

_KINDS: Final = ("tables", "types", "functions", "aggregates")
"""The fields that ``Keyspace`` and ``Version`` share."""

Name = TypeVar("Name")


class Gone(msgspec.Struct, array_like=True, frozen=True):
    """An incarnation that a change ended.

    Attributes:
        is_truncated: the table went on with another one; else it was dropped or replaced.
    """

    table: str
    incarnation: int
    is_truncated: bool


class Version(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a keyspace had until one change.

    Attributes:
        until_us: the time of the change.
        tables, types, functions, aggregates: the names of those that it made, altered or removed.
        former: those of them that were there before, with the types that they use (``cql.schema.snapshot``).
    """

    until_us: int
    tables: tuple[str, ...] = ()
    types: tuple[str, ...] = ()
    functions: tuple[Signature, ...] = ()
    aggregates: tuple[Signature, ...] = ()
    former: bytes = b""
    gone: tuple[Gone, ...] = ()

    @property
    def size(self) -> int:
        """Its bytes when it is stored."""
        return len(msgspec.msgpack.encode(self))


def version_of(before: Keyspace, after: Keyspace, until_us: int) -> Version | None:
    """What a change took from a keyspace; None if it changed none of its objects."""
    names: dict[str, Any] = {
        kind: _changed(getattr(before, kind), getattr(after, kind)) for kind in _KINDS[1:]
    }
    old, new = difference(before.listed, after.listed)
    names["tables"] = _changed({one.name: one for one in old}, {one.name: one for one in new})
    if not any(names.values()):
        return None
    former: dict[str, Any] = {kind: _among(getattr(before, kind), names[kind]) for kind in _KINDS}
    if not any(former.values()):
        return Version(until_us, **names)
    tables: Iterable[Table] = former["tables"].values()
    used = [column.type for table in tables for column in table.columns.values()]
    used += [dropped.type for table in tables for dropped in table.dropped.values()]
    former["types"] = _among(before.types, _types_in([*used, *former["types"].values()]))
    part = Keyspace(before.name, before.replication, **former)
    gone = [
        Gone(table.name, table.incarnation, now is not None and now.id == table.id)
        for table in tables
        if (now := after.tables.get(table.name)) is None or now.incarnation != table.incarnation
    ]
    encoded = encode_schema(Schema(keyspaces={part.name: part}))
    return Version(until_us, former=encoded, gone=tuple(gone), **names)


def undone(keyspace: Keyspace, versions: Sequence[Version]) -> Keyspace:
    """The keyspace before its last changes.

    Args:
        versions: of these changes, oldest first.
    """
    objects = {kind: dict(getattr(keyspace, kind)) for kind in _KINDS}
    for version in reversed(versions):
        part = former_part(keyspace, version)
        for kind in _KINDS:
            former = getattr(part, kind)
            for name in getattr(version, kind):
                if name in former:
                    objects[kind][name] = former[name]
                else:
                    del objects[kind][name]
    frozen: dict[str, Any] = {kind: MappingProxyType(objects[kind]) for kind in _KINDS}
    return replace(keyspace, **frozen)


def former_part(keyspace: Keyspace, version: Version) -> Keyspace:
    """A keyspace that has only the objects in ``version.former``."""
    if not version.former:
        return Keyspace(keyspace.name, keyspace.replication)
    return decode_schema(version.former).keyspaces[keyspace.name]


def _changed(before: Mapping[Name, object], after: Mapping[Name, object]) -> tuple[Name, ...]:
    if before is after:
        return ()
    differing = [name for name, old in before.items() if (new := after.get(name)) is not old and new != old]
    return (*differing, *[name for name in after if name not in before])


def _among(objects: Mapping[Name, Any], names: Iterable[Name]) -> dict[Name, Any]:
    return {name: objects[name] for name in names if name in objects}


def _types_in(parts: list[CqlType]) -> list[str]:
    """The names of the user types among and inside these, sorted."""
    found: set[str] = set()
    while parts:
        part = parts.pop()
        if isinstance(part, UserType):
            if part.name in found:
                continue
            found.add(part.name)
        parts += part.parts
    return sorted(found)


class History(msgspec.Struct, frozen=True, omit_defaults=True):
    """The versions of one keyspace.

    Attributes:
        since_us: they reach back to this time.
        created_us: when the keyspace was created; 0: before its history began.
        versions: oldest first; their times ascend strictly.
        size: the sum of theirs.
        emptied_us: the time of the last change that ended an incarnation.
        lost_us: that of the last such change whose version isn't kept any more.
    """

    since_us: int
    created_us: int = 0
    versions: tuple[Version, ...] = ()
    size: int = 0
    emptied_us: int = 0
    lost_us: int = 0

    @property
    def changed_us(self) -> int:
        """The keyspace has had its present objects at least since this time."""
        return self.versions[-1].until_us if self.versions else self.since_us

    def after(self, at_us: int) -> tuple[Version, ...]:
        """The versions of the changes after a moment."""
        return self.versions[bisect_right(self.versions, at_us, key=attrgetter("until_us")) :]

    def with_version(self, version: Version) -> History:
        """The history after another change."""
        assert version.until_us > self.changed_us
        emptied_us = version.until_us if version.gone else self.emptied_us
        versions, size = (*self.versions, version), self.size + version.size
        return structs.replace(self, versions=versions, size=size, emptied_us=emptied_us)

    def without(self, count: int) -> History:
        """The history without its oldest versions."""
        if not count:
            return self
        old = self.versions[:count]
        lost_us = max((version.until_us for version in old if version.gone), default=self.lost_us)
        size = self.size - sum(version.size for version in old)
        return structs.replace(
            self, since_us=old[-1].until_us, versions=self.versions[count:], size=size, lost_us=lost_us
        )
