"""Keeps a standby cluster's queries away from the DDL that the replayer commits.

On the primary, DDL held its table locks on all servers. Without them here, replay could change a column's type under an
open transaction, which would see both types. So each entry of the catalog's log notes its ``ACCESS EXCLUSIVE`` locks,
as PostgreSQL's WAL does, and the replayer broadcasts these and the DDL barrier before it commits. Each server cancels
the holders once its ``max_standby_streaming_delay`` has passed (``servers/replay_delay.c``).
See "Conflicts with queries" in docs/internals/standby.md.
"""

from __future__ import annotations

import struct
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from ourodb.base import limits
from ourodb.client.key_client import GatewayError, KeyClient
from ourodb.replication.kv.messages import protocol

_LENGTH: Final = struct.Struct(">i")
_LOCKS_NOTE: Final = protocol.ENTRIES + b"l"
_NOTED_LOCK: Final = struct.Struct(">II")
"""A database, and one of its relations. The relation 0 says that the database must have no session."""

# A LockRequest of transaction/lock_broadcasts.h: the four fields, type and method of a LOCKTAG; a mode; a kind; a role.
_REQUEST: Final = struct.Struct("=IIIHBBiiI")
_LOCK, _NO_SNAPSHOTS, _END_SESSIONS, _REPLAY = 0, 2, 5, 6
_RELATION, _OBJECT = 0, 8
_DEFAULT_LOCK_METHOD: Final = 1
_ACCESS_SHARE, _ACCESS_EXCLUSIVE = 1, 8
_PG_CLASS, _PG_DATABASE = 1259, 1262

_LOCK_TABLE_FULL: Final = "53200"
_PASSING: Final = ("40P01", "53400", "55006")
"""A deadlock with a query, no free lock proxy, and a session that is slow to end."""


def _lock(tag_type: int, fields: tuple[int, int, int], mode: int = _ACCESS_EXCLUSIVE) -> bytes:
    return _REQUEST.pack(*fields, 0, tag_type, _DEFAULT_LOCK_METHOD, mode, _LOCK, 0)


def _task(kind: int, first: int, second: int = 0) -> bytes:
    return _REQUEST.pack(first, second, 0, 0, 0, 0, 0, kind, 0)


def _first_cells(data: bytes, count: int) -> list[bytes]:
    """The first cells of an entry's beginning, as far as they are whole. A null counts as empty."""
    cells: list[bytes] = []
    at = 0
    while len(cells) < count and at + _LENGTH.size <= len(data):
        first = at + _LENGTH.size
        at = first + max(_LENGTH.unpack_from(data, at)[0], 0)
        if at <= len(data):
            cells.append(data[first:at])
    return cells


class Locks:
    """What the entries of one replayed commit need.

    If there are more table locks than a server has room for, the *fallback* locks their whole databases instead, and
    ends the sessions there.

    Attributes:
        head: the number of the last entry; 0: there is none.
    """

    def __init__(self) -> None:
        self.head = 0
        self._entry_count = 0
        self._beginnings: dict[int, bytes] = {}
        """The first pieces of each entry whose note isn't whole yet."""
        self._relations: set[tuple[int, int]] = set()
        self._emptied: set[int] = set()
        """The databases that were dropped, renamed or copied."""
        self._locked_whole: set[int] = set()
        """The databases of the fallback."""

    def add(self, key: bytes, value: bytes) -> None:
        """Take a piece of an entry. The pieces of one entry must come in their order."""
        number, piece = struct.unpack(">QI", key[len(protocol.ENTRIES) :])
        self.head = max(self.head, number)
        if piece == 1:
            self._entry_count += 1
            self._beginnings[number] = b""
        if number not in self._beginnings:
            return
        self._beginnings[number] += value
        cells = _first_cells(self._beginnings[number], 4)
        if len(cells) == 4:
            del self._beginnings[number]
            self._note(*cells[1:])

    def _note(self, own_database: bytes, key: bytes, value: bytes) -> None:
        if key != _LOCKS_NOTE:
            # A server of 0.5.0 has written the entry, so any table of its database may have been locked.
            self._locked_whole.add(struct.unpack("=I", own_database)[0])
            return
        for database, relation in _NOTED_LOCK.iter_unpack(value):
            if not relation:
                self._emptied.add(database)
            elif database not in self._locked_whole:
                self._relations.add((database, relation))
        if len(self._relations) > limits.REPLAYED_LOCKS_MAX:
            self.fall_back()

    @property
    def is_full(self) -> bool:
        """Whether the replayer should merge no further segment into this commit."""
        count = self._entry_count + len(self._relations)
        return count >= limits.MERGED_LOCKS_MAX or bool(self._locked_whole)

    def fall_back(self) -> bool:
        """Replace the table locks by those of their databases. False: there are none."""
        relations, self._relations = self._relations, set()
        self._locked_whole.update(database for database, _ in relations)
        return bool(relations)

    def requests(self) -> list[bytes]:
        """What each lock proxy is to do, in order. It looks nothing up, so the objects needn't exist there.

        The barrier comes last, since statements pay a request while it is up. The fallback first gives the running
        queries their delay.
        """
        requests = [_task(_NO_SNAPSHOTS, database) for database in sorted(self._locked_whole)]
        requests += [_lock(_RELATION, (*relation, 0)) for relation in sorted(self._relations)]
        for database in sorted(self._emptied | self._locked_whole):
            requests += [_lock(_OBJECT, (0, _PG_DATABASE, database)), _task(_END_SESSIONS, database)]
        return [*requests, _lock(_OBJECT, (0, _PG_CLASS, 0), _ACCESS_SHARE)]


def _broadcast(store: KeyClient, requests: list[bytes], flags: int = 0) -> None:
    first = struct.pack(">II", 0, limits.REPLAY_DEADLOCK_MS)
    store.ask(protocol.BROADCAST_LOCKS, [first, *requests], flags=flags)


def _take(store: KeyClient, locks: Locks, seen_s: float, is_urgent: bool) -> None:
    """A failed broadcast releases all its locks, so the queries of a deadlock go on before the next one."""
    while True:
        waited_ms = min(max(int(1000 * (time.monotonic() - seen_s)), 0), 2**32 - 1)
        requests = [_task(_REPLAY, waited_ms, is_urgent), *locks.requests()]
        try:
            _broadcast(store, requests, protocol.NO_WAIT | protocol.PATIENT)
        except GatewayError as error:
            state = str(error)[:5] if error.status == protocol.RELAYED else ""
            may_pass = error.status == protocol.DEADLOCK or state in _PASSING
            if not may_pass and not (state == _LOCK_TABLE_FULL and locks.fall_back()):
                raise
            time.sleep(limits.REPLAY_LOCK_PAUSE_MS / 1000)
        else:
            return


@contextmanager
def resolving(store: KeyClient, locks: Locks, seen_s: float, is_urgent: bool = False) -> Iterator[None]:
    """Hold the locks on all servers around a commit on the same connection, until each has adopted its entries.

    The locks must outlast the commit's outcome. So after any exception but a ``GatewayError``, which is an outcome,
    they stay until the caller closes the connection. That ends the seat if the commit is still in flight.

    Args:
        seen_s: when the oldest of the changes arrived, by ``time.monotonic``. The delay counts from then.
        is_urgent: cancel the queries at once, as for a promotion.
    """
    if not locks.head:
        yield
        return
    _take(store, locks, seen_s, is_urgent)
    try:
        yield
    except GatewayError:
        _broadcast(store, [])
        raise
    _broadcast(store, [])
