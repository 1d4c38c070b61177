"""What a node stores about itself: its identity, whether it stopped cleanly, and whether it was removed.

The host id names the node for ever. The counter incarnation grows after each unclean stop, because the last increments
of a counter shard may then be lost, and a shard must never go back in time (see ``storage.records.counter``). It grows
at least to the wall clock's second, so a store that was restored from a snapshot doesn't reuse an incarnation.
"""

from __future__ import annotations

from dataclasses import dataclass
from uuid import UUID

import msgspec

from ourodb.base.ports import Random, Store, value_of
from ourodb.errors import StoreDamaged
from ourodb.storage.engine.families import METADATA

KEY = b"node/identity"
CLEAN_KEY = b"node/clean"
REMOVED_KEY = b"node/removed"
SECOND_CLUSTER = "second-cluster"
"""A file in the data folder of a node that has founded its cluster by mistake; it holds the reason to stop."""
TOKENS = 16
TOKEN_SPAN = 1 << 64
TOKEN_LEAST = -(1 << 63)


@dataclass(frozen=True, slots=True)
class Identity:
    """A node's identity, as read at its start.

    Attributes:
        counter_incarnation: of this run of the node.
        asked: the security that it required of its clients (``cql.auth.demands``) when it last served them. Empty: it
            hasn't served any. None: the release that ran last didn't record it.
        stop_note: what the last run left for this one, if it stopped cleanly.
    """

    host_id: UUID
    counter_incarnation: int
    asked: str | None = None
    stop_note: bytes = b""


class _Stored(msgspec.Struct):
    host_id: bytes
    tokens: list[int]
    counter_incarnation: int
    paging_key: bytes
    """This release reads neither it nor ``tokens``; both belong to the format."""
    asked: str | None = None
    keeps_marks: bool = False
    """Older releases drop this field when they start. Their writes are in no mark and no index of changes."""


def load_identity(store: Store, random: Random, now_s: int) -> Identity:
    """Read the node's identity; at its first start, create and store it.

    The migrations must have run before, since it records that ``keeps_marks``.

    Args:
        now_s: seconds since 1970.
    Raises:
        StoreDamaged: it can't be read.
        StoreError: it can't be written.
    """
    encoded = value_of(store, METADATA, KEY)
    mark = value_of(store, METADATA, CLEAN_KEY)
    if encoded is None:
        host_id = UUID(bytes=random.bytes(16), version=4).bytes
        stored = _Stored(host_id, _tokens(random), 1, random.bytes(32), asked="")
    else:
        stored = _decode(encoded)
        if mark is None:
            stored.counter_incarnation = _next(stored.counter_incarnation, now_s)
    stored.keeps_marks = True
    store.apply(((METADATA, KEY, msgspec.msgpack.encode(stored)), (METADATA, CLEAN_KEY, None)))
    # A power loss must not bring back the mark of a clean stop, or void marks of tables, once this run has written.
    store.sync_now()
    host, note = UUID(bytes=stored.host_id), (mark or b"")[1:]
    return Identity(host, stored.counter_incarnation, stored.asked, note)


def keeps_marks(store: Store) -> bool:
    """Whether the release that ran last has kept the tables' marks and the indexes of changes up to date.

    Raises:
        StoreDamaged: the identity can't be read.
    """
    encoded = value_of(store, METADATA, KEY)
    return encoded is not None and _decode(encoded).keeps_marks


def renew_counter_incarnation(store: Store, now_s: int) -> int:
    """Store and return the node's next counter incarnation. It is written with the batch of this loop pass.

    Args:
        now_s: seconds since 1970.
    Raises:
        StoreError: it can't be written.
    """
    stored = _present(store)
    stored.counter_incarnation = _next(stored.counter_incarnation, now_s)
    store.apply(((METADATA, KEY, msgspec.msgpack.encode(stored)),))
    return stored.counter_incarnation


def note_asked(store: Store, asked: str) -> None:
    """Store the security that the node requires of the clients it is about to serve.

    Raises:
        StoreError: it can't be written.
    """
    stored = _present(store)
    if stored.asked != asked:
        stored.asked = asked
        store.apply(((METADATA, KEY, msgspec.msgpack.encode(stored)),))


class Removed(msgspec.Struct, frozen=True):
    """What a node stores once it was removed from the cluster.

    Attributes:
        number: its former node id; 0: unknown.
        owes: it may have hints and logged batches that the members still need.
        owes_rows: it may have rows that the members still need.
    """

    number: int = 0
    owes: bool = True
    owes_rows: bool = True


def note_removed(store: Store, removed: Removed) -> None:
    """Store for the next run that the node was removed.

    Raises:
        StoreError: it can't be written.
    """
    store.apply(((METADATA, REMOVED_KEY, msgspec.msgpack.encode(removed)),))
    store.settle()


def read_removed(store: Store) -> Removed | None:
    """What ``note_removed`` stored; None if it was never called."""
    encoded = value_of(store, METADATA, REMOVED_KEY)
    return None if encoded is None else msgspec.msgpack.decode(encoded, type=Removed)


def mark_clean_stop(store: Store, note: bytes = b"") -> None:
    """Mark a clean stop, as the last write of a run. Only the next run gets the note."""
    store.apply(((METADATA, CLEAN_KEY, b"\x01" + note),))
    store.settle()


def _present(store: Store) -> _Stored:
    encoded = value_of(store, METADATA, KEY)
    assert encoded is not None
    return _decode(encoded)


def _decode(encoded: bytes) -> _Stored:
    try:
        return msgspec.msgpack.decode(encoded, type=_Stored)
    except msgspec.MsgspecError as error:
        raise StoreDamaged(
            f"this node's identity can't be read: {error}; restore the node from a snapshot"
        ) from error


def _next(incarnation: int, now_s: int) -> int:
    """An incarnation that this store never had, even if it was restored from a snapshot."""
    return max(incarnation + 1, now_s)


def _tokens(random: Random) -> list[int]:
    """Evenly spread from a random first one: a node alone owns everything anyhow."""
    first = int.from_bytes(random.bytes(8), "big")
    step = TOKEN_SPAN // TOKENS
    return sorted((first + i * step) % TOKEN_SPAN + TOKEN_LEAST for i in range(TOKENS))
