"""Chooses the nodes whose copies make a backup, and the spans to read from each. It is pure.

A span of a keyspace with leaders needs one copy. A range of the ring needs half of its replicas, rounded up, in each
data centre. Those that are left out are then a majority neither in a data centre nor of all, so the chosen ones meet
every LOCAL_QUORUM and every QUORUM.

Of a range's replicas only those with the longest past are taken: one that has fetched its rows lately lacks the moments
before that. Pasts that cover the keyspace's retention count as equal, since nodes forget at different times.

Few nodes are chosen, since a file travels whole for any span that it overlaps. The nodes of the last backup come first,
in the same order: they get the same spans again, and the target has most of their files. The rest is a greedy set
cover.

Every node takes a snapshot, so a restore chooses among these later (``most_recent``). With leaders it reads only the
replica with the highest log index. Merging could only do harm: a lagging replica may still have a row whose tombstone
the others have already purged. After a split or a merge between two snapshots, positions have copies from several
logs. The log that took them over last counts: by ``Range.grown``, or without it by the higher number.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

from msgspec.structs import replace

from ourodb.backup.manifest import Span
from ourodb.base.ports import MICROS, NodeId
from ourodb.cluster.metadata.history import known_since_us, retention_s
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.moves import Stage
from ourodb.cluster.topology.placement import Placement, ReplicaSet
from ourodb.cql.schema.model import Keyspace
from ourodb.errors import OuroError

T = TypeVar("T")

Offers = Mapping[NodeId, Sequence[Span]]
"""The nodes that can be copied, each with the spans of keyspaces with leaders for which it counts."""


class Uncovered(OuroError):
    """Some rows of a keyspace are on too few of the nodes that can be copied.

    Attributes:
        nodes: the replicas that are lacking.
    """

    def __init__(self, keyspace: str, what: str, nodes: Iterable[NodeId]) -> None:
        super().__init__(what)
        self.keyspace = keyspace
        self.nodes = tuple(nodes)


class _Need(NamedTuple):
    """So many copies out of these nodes."""

    nodes: tuple[NodeId, ...]
    copies: int


def choose(
    view: ClusterView,
    keyspaces: Iterable[Keyspace],
    offers: Offers,
    *,
    moment_us: int = 0,
    since_us: int = 0,
    preferred: Sequence[int] = (),
    avoided: Collection[int] = (),
) -> dict[NodeId, list[Span]]:
    """Return the spans to read from each chosen node, in the order in which the nodes were chosen.

    Args:
        moment_us: of this backup.
        since_us: the moment of the last backup; a replica whose past reaches back to it goes before all others.
        avoided: chosen only where no other node will do.
    Raises:
        Uncovered: the offers aren't enough.
    """
    needs: dict[_Need, list[Span]] = {}
    for keyspace in keyspaces:
        if keyspace.has_leaders:
            found = _needs_with_leaders(
                view, keyspace.name, offers, since_us, _promised_us(view, keyspace, moment_us), avoided
            )
        else:
            found = _needs_of_ring(view, keyspace, offers)
        for need, span in found:
            needs.setdefault(need, []).append(span)
    lacking = {need: need.copies for need in needs}
    places = {node: place for place, node in enumerate(preferred)}
    chosen: dict[NodeId, list[Span]] = {}
    while lacking:
        gains: Counter[NodeId] = Counter()
        for need in lacking:
            gains.update({node: len(needs[need]) for node in need.nodes if node not in chosen})
        *_, best = min(
            (node in avoided, places.get(node, len(preferred)), -gain, node) for node, gain in gains.items()
        )
        met = [need for need in lacking if best in need.nodes]
        chosen[best] = joined(span for need in met for span in needs[need])
        for need in met:
            lacking[need] -= 1
            if not lacking[need]:
                del lacking[need]
    return chosen


def most_recent(replicas: Sequence[tuple[Mapping[str, Any], T]]) -> T:
    """The first copy with the most entries of the newest log, given the entry of ``ranges_held`` for each."""
    has_epochs = all("grown" in range_ for range_, _ in replicas)
    _, newest = max((range_["grown"] if has_epochs else 0, range_["id"]) for range_, _ in replicas)
    return max((one for one in replicas if one[0]["id"] == newest), key=lambda one: one[0]["applied"])[1]


def holders(spans: Sequence[tuple[bytes, bytes | None, T]]) -> Iterator[tuple[bytes, bytes | None, list[T]]]:
    """Cut all positions at the bounds of these (start, end, holder), and list the holders of each part in order."""
    starts = sorted({b"", *(bound for span in spans for bound in span[:2] if bound is not None)})
    found: list[list[T]] = [[] for _ in starts]
    for start, end, holder in spans:
        for part in found[bisect_left(starts, start) : None if end is None else bisect_left(starts, end)]:
            part.append(holder)
    return zip(starts, [*starts[1:], None], found, strict=True)


def joined(spans: Iterable[Span]) -> list[Span]:
    """Sort spans that don't overlap, and join the neighbours. The past of two is known since the later time."""
    found: list[Span] = []
    for span in sorted(spans, key=lambda span: (span.keyspace, span.start)):
        if found and (found[-1].keyspace, found[-1].end) == (span.keyspace, span.start):
            found[-1] = replace(found[-1], end=span.end, since_us=max(found[-1].since_us, span.since_us))
        else:
            found.append(span)
    return found


def is_switched(view: ClusterView) -> bool:
    """Whether a move is under way whose new replicas are read already."""
    return view.move is not None and view.move.stage is Stage.SWITCHED


def read_placement(view: ClusterView, keyspace: Keyspace) -> Placement:
    """The placement that reads use. Only its replicas are sure to have all acknowledged writes."""
    before, after = view.placements(keyspace)
    return after if after is not None and is_switched(view) else before


def _needs_of_ring(view: ClusterView, keyspace: Keyspace, offers: Offers) -> Iterator[tuple[_Need, Span]]:
    for start, end, replicas in read_placement(view, keyspace).ranges():
        span = Span(keyspace.name, start, end)
        if not replicas.nodes and offers:
            # No row can be there. A reader learns that from any copy.
            yield _Need(tuple(sorted(offers)), 1), span
        for data_center, nodes in _groups(replicas):
            need = _Need(tuple(sorted(node for node in nodes if node in offers)), (len(nodes) + 1) // 2)
            if len(need.nodes) < need.copies:
                what = (
                    f"some rows of keyspace {keyspace.name} need {need.copies} of their {len(nodes)} replicas in"
                    f" data centre {data_center}"
                )
                raise Uncovered(keyspace.name, what, (node for node in nodes if node not in offers))
            yield need, span


def _groups(replicas: ReplicaSet) -> Iterable[tuple[str, tuple[NodeId, ...]]]:
    """The groups of replicas in which a client may ask for a quorum."""
    return replicas.by_dc.items()


def _promised_us(view: ClusterView, keyspace: Keyspace, moment_us: int) -> int | None:
    """The earliest moment that a backup should have of a keyspace; None if its schema has no history."""
    known_us = known_since_us(view, keyspace.name)
    return None if known_us is None else max(known_us, moment_us - retention_s(view, keyspace) * MICROS)


def _longest(past: Mapping[NodeId, int], since_us: int, promised_us: int | None) -> tuple[NodeId, ...]:
    """The replicas that know as much of a span's past as is of use, given since when each knows it."""
    best_us = min(past.values())
    enough_us = max(past.values()) if promised_us is None else max(best_us, promised_us)
    if since_us and best_us <= since_us:
        enough_us = min(enough_us, since_us)
    return tuple(node for node, known_us in past.items() if known_us <= enough_us)


def _needs_with_leaders(
    view: ClusterView,
    keyspace: str,
    offers: Offers,
    since_us: int,
    promised_us: int | None,
    avoided: Collection[int],
) -> Iterator[tuple[_Need, Span]]:
    """Cut the keyspace at the bounds of all offers, since the nodes may know of different splits."""
    offered = [
        (span.start, span.end, (node, span.since_us))
        for node in sorted(offers)
        for span in offers[node]
        if span.keyspace == keyspace
    ]
    for start, end, replicas in holders(offered):
        past = dict(replicas)
        if not past:
            range_ = next(one for one in view.ranges.values() if one.keyspace == keyspace and one.has(start))
            what = f"range {range_.id} of keyspace {keyspace} needs a replica that has all its changes"
            raise Uncovered(keyspace, what, range_.nodes)
        sound = {node: known_us for node, known_us in past.items() if node not in avoided}
        yield _Need(_longest(sound or past, since_us, promised_us), 1), Span(keyspace, start, end)
