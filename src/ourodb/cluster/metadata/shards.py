"""The part of the metadata state machine that edits the spans of PostgreSQL's keyspace.

``ALTER KEYSPACE`` replaces a whole list, so two servers would undo each other's changes. A span without replicas and
leaders only keeps its borders.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import pairwise
from types import MappingProxyType
from typing import Final

from msgspec import structs

from ourodb.base import limits
from ourodb.cluster.metadata.commands import PlaceShards, Shard
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.changes import AlterKeyspace
from ourodb.cql.schema.model import Keyspace, Span
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import InvalidRequest

SPANS_MAX: Final = 3 * limits.SPANS_MAX
"""Rewrites and copies need room beside what users have asked for."""
_LAST: Final = b"\xff" * (limits.GATEWAY_KEY_BYTES_MAX + 1)
"""Stands for an open end."""


def border_of(key: bytes) -> bytes:
    """The position at which a range begins with a key."""
    return b"\x20%b\x00\x01" % key.replace(b"\x00", b"\x00\xff") if key else b""


def key_at(border: bytes | None) -> bytes:
    return _LAST if border is None else border[1:].partition(b"\x00\x01")[0].replace(b"\x00\xff", b"\x00")


def shards_of(view: ClusterView) -> list[Shard]:
    spans = view.schema.keyspaces[POSTGRES_KEYSPACE].spans
    return [Shard(key_at(span.start), key_at(span.end), span.replicas, span.leaders) for span in spans]


def within(shards: Iterable[Shard], first: bytes, end: bytes) -> list[Shard]:
    """Their parts between two keys."""
    met = [each for each in shards if max(each.first, first) < min(each.end, end)]
    return [structs.replace(each, first=max(each.first, first), end=min(each.end, end)) for each in met]


def _outside(shards: Sequence[Shard], first: bytes, end: bytes) -> list[Shard]:
    return within(shards, b"", first) + within(shards, end, _LAST)


def _painted(shards: Sequence[Shard], new: Shard) -> list[Shard]:
    """The borders inside the new shard stay. So do the rules there, unless it has one."""
    former = {each.first: each for each in within(shards, new.first, new.end)}
    borders = sorted({new.first, new.end, *former, *(each.end for each in former.values())})
    kept = {} if new.replicas or new.leaders else former
    parts = [
        kept.get(first) or structs.replace(new, first=first, end=end) for first, end in pairwise(borders)
    ]
    return _outside(shards, new.first, new.end) + parts


def _span_of(shard: Shard) -> Span:
    first = f"0x{shard.first.hex()}" if shard.first else ""
    end, before = (None, "") if shard.end == _LAST else (border_of(shard.end), f"0x{shard.end.hex()}")
    return Span(border_of(shard.first), end, first, before, shard.replicas, shard.leaders)


def _check(view: ClusterView, keyspace: Keyspace, shard: Shard) -> None:
    known = sorted({member.data_center for member in view.members.values()})
    for center in (*dict(shard.replicas), *shard.leaders):
        if center not in known:
            raise InvalidRequest(
                f"no node is in the data center '{center}'; the cluster has {', '.join(known)}"
            )
        if center not in (dict(shard.replicas) or keyspace.replication.options):
            raise InvalidRequest(f"the leaders can't be in '{center}' without replicas there; name those too")


def change_of(view: ClusterView, command: PlaceShards) -> AlterKeyspace:
    """Raises ``InvalidRequest`` for an unknown data centre, or too many spans."""
    keyspace, shards = view.schema.keyspaces[POSTGRES_KEYSPACE], shards_of(view)
    for first, end in command.cleared:
        shards = _outside(shards, first, end)
    for shard in command.shards:
        _check(view, keyspace, shard)
        shards = _painted(shards, shard)
    if command.shards and len(shards) > SPANS_MAX:
        raise InvalidRequest(
            f"with their copies, all relations can have {SPANS_MAX} parts; see ourodb.shards"
        )
    spans = tuple(map(_span_of, sorted(shards, key=lambda shard: shard.first)))
    return AlterKeyspace(POSTGRES_KEYSPACE, spans=spans, sharding=keyspace.sharding)


def with_freed_borders(before: ClusterView, view: ClusterView) -> ClusterView:
    """The view in which ranges may merge by themselves where a span no longer begins or ends."""
    freed = (
        before.schema.keyspaces[POSTGRES_KEYSPACE].borders - view.schema.keyspaces[POSTGRES_KEYSPACE].borders
    )
    ranges = {
        one.id: structs.replace(one, is_automatic=True)
        for one in view.ranges.values()
        if one.keyspace == POSTGRES_KEYSPACE and one.start in freed
    }
    return replace(view, ranges=MappingProxyType({**view.ranges, **ranges})) if ranges else view
