"""Encodes a whole view: the snapshot that a node starts from, and that a node far behind is sent.

Format: one byte of version, then msgpack, deflated; the schema is nested as ``cql.schema.snapshot`` writes it. Fields
may be added with defaults; anything else is a new version. A field that has the name of one in the view is copied from
it, and back (``recast``).
"""

from __future__ import annotations

import zlib
from types import MappingProxyType
from typing import Final
from uuid import UUID

import msgspec

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.base.timeline import NO_STEPS, Timeline
from ourodb.cluster.metadata.backups import Backups
from ourodb.cluster.metadata.operations import Operation
from ourodb.cluster.metadata.restore_state import Restores
from ourodb.cluster.metadata.seat_state import Seat
from ourodb.cluster.metadata.standby_state import Outcome, Standby
from ourodb.cluster.metadata.view import ClusterView, by_id
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.moves import Move, Stage, Wish, ring_after
from ourodb.cluster.topology.placement import Ring
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.auth.model import Access, Role
from ourodb.cql.schema.model import Replication, recast
from ourodb.cql.schema.snapshot import decode_schema, encode_schema
from ourodb.cql.schema.versions import History
from ourodb.errors import StoreDamaged

VERSION: Final = 1


class _Move(msgspec.Struct, frozen=True):
    id: int
    kind: str
    tokens: list[tuple[NodeId, tuple[int, ...]]]
    stage: Stage
    since: int
    copied: tuple[NodeId, ...]
    keyspace: str = ""
    replication: Replication | None = None
    skipped: tuple[NodeId, ...] = ()


class _Access(msgspec.Struct, frozen=True):
    roles: list[Role]
    grants: list[tuple[str, str, tuple[str, ...]]]


class _View(msgspec.Struct, frozen=True, omit_defaults=True):
    epoch: int
    cluster_id: UUID
    cluster_name: str
    schema: bytes
    members: list[Member]
    voters: tuple[NodeId, ...]
    next_node: NodeId
    removed: tuple[UUID, ...]
    recent: list[tuple[bytes, bytes]]
    recoveries: int
    move: _Move | None = None
    wishes: tuple[Wish, ...] = ()
    moved: int = 0
    suspects: list[tuple[NodeId, tuple[NodeId, ...]]] = []
    is_healing_paused: bool = False
    operations: tuple[Operation, ...] = ()
    ranges: list[Range] = []
    next_range: int = 1
    knows: int = 0
    access: _Access | None = None
    histories: dict[str, History] = {}
    put_off: tuple[Wish, ...] = ()
    restores: Restores | None = None
    backups: Backups | None = None
    seat: Seat | None = None
    all_serve: bool = False
    seats: list[Seat] = []
    absent: tuple[NodeId, ...] = ()
    timeline: Timeline | None = None
    standby: Standby | None = None
    mode_epoch: int = 0
    last_promotion: Outcome | None = None


# The hook is for the options of a replication, which are a read-only mapping.
_encoder = msgspec.msgpack.Encoder(enc_hook=dict, order="deterministic")
_decoder = msgspec.msgpack.Decoder(_View)


def encode_view(view: ClusterView) -> bytes:
    """Views that the same entries led to give equal bytes, on nodes of one version."""
    move = view.move
    written = recast(
        view,
        _View,
        schema=encode_schema(view.schema),
        members=list(view.members.values()),
        recent=list(view.recent.items()),
        move=None if move is None else recast(move, _Move, tokens=sorted(move.tokens.items())),
        suspects=sorted(view.suspects.items()),
        ranges=list(view.ranges.values()),
        histories=dict(view.histories),
        knows=view.feature_level,
        restores=None if view.restores == Restores() else view.restores,
        access=_written_access(view.access) if view.access else None,
        backups=None if view.backups == Backups() else view.backups,
        seat=view.seat if view.seat.number else None,
        seats=list(view.seats.values()),
        absent=() if move is None else move.absent,
        timeline=view.timeline if view.timeline.count else None,
    )
    return bytes([VERSION]) + zlib.compress(_encoder.encode(written), 1)


def _written_access(access: Access) -> _Access:
    return _Access(list(access.roles.values()), [(*named, said) for named, said in access.grants.items()])


def _read_access(access: _Access | None) -> Access:
    if access is None:
        return Access()
    return Access(
        MappingProxyType({role.name: role for role in access.roles}),
        MappingProxyType({(role, resource): said for role, resource, said in access.grants}),
    )


def decode_view(encoded: bytes) -> ClusterView:
    """Inverse of ``encode_view``.

    Raises:
        StoreDamaged: the bytes are no view, or one of a newer format.
    """
    if not encoded or encoded[0] != VERSION:
        found = encoded[0] if encoded else "nothing"
        raise StoreDamaged(
            f"The snapshot of the metadata log has format {found}; this version of OuroDB reads format {VERSION}. "
            "Start the version that wrote it, or restore a snapshot of this node's data."
        )
    try:
        inflater = zlib.decompressobj()
        plain = inflater.decompress(encoded[1:], limits.METADATA_VIEW_BYTES_MAX)
        if not inflater.eof:
            raise ValueError("it is cut short or too long")
        read = _decoder.decode(plain)
    except (msgspec.MsgspecError, zlib.error, ValueError) as error:
        raise StoreDamaged(
            f"The snapshot of the metadata log can't be read: {error}. Restore a snapshot of this node's data."
        ) from error
    members = by_id({member.id: member for member in read.members})
    move = None
    if read.move is not None:
        move = recast(read.move, Move, tokens=MappingProxyType(dict(read.move.tokens)), absent=read.absent)
    return recast(
        read,
        ClusterView,
        schema=decode_schema(read.schema),
        members=members,
        recent=MappingProxyType(dict(read.recent)),
        ring=Ring(tuple(members.values())),
        move=move,
        next_ring=None if move is None else ring_after(members, move),
        suspects=MappingProxyType(dict(read.suspects)),
        ranges=MappingProxyType({one.id: one for one in read.ranges}),
        histories=MappingProxyType(read.histories),
        feature_level=read.knows,
        restores=read.restores or Restores(),
        access=_read_access(read.access),
        backups=read.backups or Backups(),
        seat=read.seat or Seat(),
        timeline=read.timeline or NO_STEPS,
        seats=MappingProxyType({seat.number: seat for seat in read.seats}),
    )
