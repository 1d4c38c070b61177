"""Copies large objects between two databases, in either direction.

No log tells of their changes, so each pass compares all objects by their hashes, and writes those that differ. There
may be millions, and one may exceed the memory. So both sides list them in the order of their OIDs, a batch at a time,
and a large one travels in pieces.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple

from ourodb.base import limits
from ourodb.connectors.moving.database import grants
from ourodb.connectors.moving.renaming import rename
from ourodb.connectors.postgresql.session import Session

Commit = Callable[[], AbstractContextManager[None]]


class LargeObject(NamedTuple):
    """``rights`` has the statements that give it its owner, its comment and its privileges."""

    oid: int
    size: int
    checksum: str
    rights: str


def _piece(oid: int | str, offset: int) -> str:
    return f"lo_get({oid}, {offset}, {limits.MOVE_IN_OBJECT_PIECE_BYTES})"


def _listed(session: Session) -> Iterator[LargeObject]:
    last = -1
    while batch := session.rows(
        f"""SELECT oid, length(head), md5(head), concat(
            format('ALTER %s OWNER TO %s;', thing, lomowner::regrole),
            ' COMMENT ON ' || thing || ' IS ' || quote_literal(obj_description(oid, 'pg_largeobject')) || ';',
            ' ' || {grants("lomacl", "thing")})
        FROM (SELECT * FROM pg_largeobject_metadata WHERE {f"oid > '{last}'" if last >= 0 else "true"}
                ORDER BY oid LIMIT {limits.MOVE_IN_OBJECTS_MAX}) AS batch,
            concat('LARGE OBJECT ', oid) AS thing, {_piece("oid", 0)} AS head
        ORDER BY oid"""
    ):
        for row in batch:
            yield _with_further_pieces(session, LargeObject(*row))
        last = batch[-1][0]


def _with_further_pieces(session: Session, found: LargeObject) -> LargeObject:
    """The application may delete the object meanwhile, and the next pass then notices that."""
    size = found.size
    while size == limits.MOVE_IN_OBJECT_PIECE_BYTES and (
        further := session.rows(
            f"""SELECT length(piece), md5('{found.checksum}' || md5(piece))
            FROM pg_largeobject_metadata, {_piece("oid", found.size)} AS piece WHERE oid = '{found.oid}'"""
        )
    ):
        [(size, checksum)] = further
        found = found._replace(size=found.size + size, checksum=checksum)
    return found


def checksum(session: Session) -> str:
    """Of all objects, with their rights."""
    total = hashlib.sha256()
    for one in _listed(session):
        total.update(ascii(one).encode())
    return total.hexdigest()


def copy(source: Session, target: Session, commit: Commit, renamed: Mapping[str, str]) -> str:
    """Write what differs, and return the source's checksum.

    Args:
        renamed: the target's names for roles of the source.
    """
    total, writer = hashlib.sha256(), _Writer(source, target, commit)
    present = _listed(target)
    own = next(present, None)
    for one in _listed(source):
        total.update(ascii(one).encode())
        wanted = one._replace(rights=rename(one.rights, renamed))
        is_there = False
        while own and own.oid <= wanted.oid:
            is_there = own == wanted
            if not is_there:
                writer.delete(own.oid, is_replaced=own.oid == wanted.oid)
            own = next(present, None)
        if not is_there:
            writer.add(wanted)
    while own:
        writer.delete(own.oid, is_replaced=False)
        own = next(present, None)
    writer.flush()
    return total.hexdigest()


class _Writer:
    """Gathers changes of the target into transactions. An object and its replacement share one."""

    def __init__(self, source: Session, target: Session, commit: Commit) -> None:
        self._source, self._target, self._commit = source, target, commit
        self._deleted: list[int] = []
        self._added: list[LargeObject] = []
        self._bytes = 0

    def delete(self, oid: int, *, is_replaced: bool) -> None:
        self._deleted.append(oid)
        if not is_replaced:
            self._flush_if_full()

    def add(self, wanted: LargeObject) -> None:
        self._added.append(wanted)
        self._bytes += wanted.size
        self._flush_if_full()

    def _flush_if_full(self) -> None:
        count = len(self._deleted) + len(self._added)
        if count >= limits.MOVE_IN_OBJECTS_MAX or self._bytes >= limits.MOVE_IN_OBJECT_PIECE_BYTES:
            self.flush()

    def flush(self) -> None:
        if not self._deleted and not self._added:
            return
        with self._commit():
            if self._deleted:
                self._target.rows(f"SELECT count(lo_unlink(oid)) FROM unnest({_array(self._deleted)}) AS oid")
            if self._added:
                self._create(self._added)
        self._deleted, self._added, self._bytes = [], [], 0

    def _create(self, added: Sequence[LargeObject]) -> None:
        """An object that the source has lost meanwhile arrives empty, and the next pass deletes it."""
        heads = self._read([one.oid for one in added], 0)
        values = ", ".join(rf"({one.oid}::oid, '\x{heads.get(one.oid, '')}'::bytea)" for one in added)
        self._target.rows(
            f"SELECT count(lo_from_bytea(oid, head)) FROM (VALUES {values}) AS heads (oid, head)"
        )
        step = limits.MOVE_IN_OBJECT_PIECE_BYTES
        for one in added:
            for offset in range(step, one.size, step):
                piece = self._read([one.oid], offset).get(one.oid, "")
                self._target.rows(rf"SELECT lo_put({one.oid}, {offset}, '\x{piece}')")
        self._target.rows(" ".join(one.rights for one in added))

    def _read(self, oids: Sequence[int], offset: int) -> dict[int, str]:
        """A piece of each object, in hex."""
        found = self._source.rows(
            f"""SELECT oid, encode({_piece("oid", offset)}, 'hex') FROM pg_largeobject_metadata
            WHERE oid = ANY ({_array(oids)})"""
        )
        return {row[0]: row[1] for row in found}


def _array(oids: Sequence[int]) -> str:
    return f"'{{{','.join(map(str, oids))}}}'::oid[]"
