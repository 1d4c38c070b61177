"""The effects that a Raft machine returns, in the order in which the driver must carry them out.

Within one ``Output`` the order is always: at most one ``Persist``, at most one ``Restore``, any number of ``Send``, at
most one ``Apply``, at most one ``Confirmed``. So nothing is sent or applied before it is on disk.

The driver carries out one effect after another, one output after another, and waits for the fsync of each ``Persist``.
Meanwhile it may hand the machine further events; their effects queue up behind. A driver may stop at any point, also in
the middle of an output, and loses nothing that another machine relies on. After a failed ``Persist`` the state on disk
is unknown: the driver drops the machine and its queue, and starts again from the disk.

With a machine that overlaps (``Raft``), only ``Send`` waits for the fsync of earlier ``Persist`` effects, and the
driver reports each fsync (``Raft.persisted``). ``Restore``, ``Apply`` and ``Confirmed`` keep their order and don't
wait: a majority has their entries on disk already. This needs a store in which a write survives a crash only if all
earlier ones do, as in one with a single write-ahead log.
"""

from __future__ import annotations

from typing import TypeAlias

import msgspec

from ourodb.base.ports import NodeId
from ourodb.cluster.raft.messages import Entry, Message, Snapshot


class Persist(msgspec.Struct):
    """Put on disk, all or nothing, and fsync.

    Attributes:
        term, vote: replace those on disk.
        truncate_from: first delete all entries on disk from this index on.
        entries: then add these; they continue what is left.
        snapshot: replaces the one on disk, and the entries up to its index.
    """

    term: int
    vote: NodeId | None
    truncate_from: int | None
    entries: tuple[Entry, ...]
    snapshot: Snapshot | None


class Send(msgspec.Struct):
    """Send a message, which may get lost."""

    to: NodeId
    message: Message


class Apply(msgspec.Struct):
    """These entries are committed: apply them. Ascending and gapless from one Apply or Restore to the next."""

    entries: tuple[Entry, ...]


class Restore(msgspec.Struct):
    """Replace the state machine's state with this snapshot."""

    snapshot: Snapshot


class Confirmed(msgspec.Struct):
    """The machine was still the leader when it began the rounds up to this number (``Raft.confirm``).

    All entries committed by then are in an earlier Apply or Restore. It waits for those, and for no fsync.
    """

    round: int


Effect: TypeAlias = Persist | Send | Apply | Restore | Confirmed


class Output(msgspec.Struct):
    """The effects of one event.

    Attributes:
        effects: to be carried out in order.
        ahead: to be sent at once, without waiting for an fsync; only a machine that overlaps has any.
    """

    effects: list[Effect]
    ahead: list[Send] = []
