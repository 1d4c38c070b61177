"""Encodes a whole view: the snapshot that a node starts from, and that a node far behind is sent.

Format: one byte of version, then msgpack, deflated; the schema is nested as ``schema.snapshot`` writes it. Fields may
be added with defaults; anything else is a new version.
"""

from __future__ import annotations

import zlib
from types import MappingProxyType
from typing import Final
from uuid import UUID

import msgspec

from ourodb import limits
from ourodb.auth.model import Access, Role
from ourodb.cluster.metadata.operations import Operation
from ourodb.cluster.metadata.view import ClusterView, by_id
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.moves import Move, Stage, Wish, ring_after
from ourodb.cluster.topology.placement import Ring
from ourodb.cluster.topology.ranges import Range
from ourodb.errors import StoreDamaged
from ourodb.ports import NodeId
from ourodb.schema.model import Replication
from ourodb.schema.snapshot import decode_schema, encode_schema

VERSION: Final = 1


class _Move(msgspec.Struct, frozen=True):
    id: int
    kind: str
    tokens: list[tuple[NodeId, tuple[int, ...]]]
    stage: int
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
    removed: list[UUID]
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
    put_off: tuple[Wish, ...] = ()


# The hook is for the options of a replication, which are a read-only mapping.
_encoder = msgspec.msgpack.Encoder(enc_hook=dict, order="deterministic")
_decoder = msgspec.msgpack.Decoder(_View)


def encode_view(view: ClusterView) -> bytes:
    """Views that the same entries led to give equal bytes, on nodes of one version."""
    written = _View(
        view.epoch,
        view.cluster_id,
        view.cluster_name,
        encode_schema(view.schema),
        list(view.members.values()),
        view.voters,
        view.next_node,
        list(view.removed),
        list(view.recent.items()),
        view.recoveries,
        None if view.move is None else _written_move(view.move),
        view.wishes,
        view.moved,
        suspects=sorted(view.suspects.items()),
        is_healing_paused=view.is_healing_paused,
        operations=view.operations,
        ranges=list(view.ranges.values()),
        next_range=view.next_range,
        knows=view.feature_level,
        access=_written_access(view.access) if view.access else None,
        put_off=view.put_off,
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


def _written_move(move: Move) -> _Move:
    return _Move(
        move.id,
        move.kind,
        sorted(move.tokens.items()),
        int(move.stage),
        move.since,
        move.copied,
        move.keyspace,
        move.replication,
        move.skipped,
    )


def _read_move(move: _Move) -> Move:
    return Move(
        move.id,
        move.kind,
        MappingProxyType(dict(move.tokens)),
        Stage(move.stage),
        move.since,
        move.copied,
        move.keyspace,
        move.replication,
        move.skipped,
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
    move = None if read.move is None else _read_move(read.move)
    return ClusterView(
        epoch=read.epoch,
        cluster_id=read.cluster_id,
        cluster_name=read.cluster_name,
        schema=decode_schema(read.schema),
        members=members,
        voters=read.voters,
        next_node=read.next_node,
        removed=tuple(read.removed),
        recent=MappingProxyType(dict(read.recent)),
        recoveries=read.recoveries,
        ring=Ring(tuple(members.values())),
        move=move,
        wishes=read.wishes,
        moved=read.moved,
        next_ring=None if move is None else ring_after(members, move),
        suspects=MappingProxyType(dict(read.suspects)),
        is_healing_paused=read.is_healing_paused,
        operations=read.operations,
        ranges=MappingProxyType({one.id: one for one in read.ranges}),
        next_range=read.next_range,
        feature_level=read.knows,
        access=_read_access(read.access),
        put_off=read.put_off,
    )
