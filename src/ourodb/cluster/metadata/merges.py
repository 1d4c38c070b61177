"""The part of the metadata state machine that merges a range into its left neighbour.

``BeginMerge`` seals the right range. ``FinishMerge`` gives its positions to the left one, and ``CancelMerge`` unseals
it. Both name the seal's epoch, so the first of them in the log decides. ``replication.ranges.placement.range_merge``
submits them.
"""

from __future__ import annotations

from dataclasses import replace
from types import MappingProxyType

from msgspec.structs import replace as changed

from ourodb.cluster.metadata import rule_levels
from ourodb.cluster.metadata.commands import BeginMerge, CancelMerge, FinishMerge
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.ranges import Range
from ourodb.errors import InvalidRequest


def left_of(view: ClusterView, right: Range) -> Range | None:
    """The range that ends where this one starts."""
    ranges = view.ranges.values()
    return next((one for one in ranges if one.end == right.start and one.keyspace == right.keyspace), None)


def neighbours(view: ClusterView, number: int) -> tuple[Range, Range]:
    """The range before one, and that one.

    Raises:
        InvalidRequest: the two can't merge, wherever their replicas are.
    """
    right = view.ranges.get(number)
    if right is None:
        raise InvalidRequest(f"there is no range {number}; ouro ranges shows them")
    if not view.supports(rule_levels.RANGE_MERGES):
        raise InvalidRequest("ranges can't be merged before the upgrade of all nodes is finished")
    left = left_of(view, right)
    if left is None:
        raise InvalidRequest(
            f"range {number} is the first of keyspace {right.keyspace}; name the second of the two ranges to merge"
        )
    if right.start in view.schema.keyspaces[right.keyspace].borders:
        raise InvalidRequest(
            f"a span of keyspace {right.keyspace} begins or ends where range {number} begins; change its spans with"
            " ALTER KEYSPACE first"
        )
    if view.backups.run is not None or view.restores.run is not None:
        work = "restore" if view.backups.run is None else "backup"
        raise InvalidRequest(f"ranges can't be merged during a {work}; try again when it has ended")
    return left, right


def mergeable(view: ClusterView, number: int) -> tuple[Range, Range]:
    """``neighbours``, which also raises while one of the two moves or merges."""
    left, right = neighbours(view, number)
    sealed = {one.start for one in view.ranges.values() if one.sealed and one.keyspace == right.keyspace}
    for one in (left, right):
        if one.target_replicas:
            raise InvalidRequest(f"range {one.id} is being moved to other nodes; try again when that is over")
        if one.start in sealed or one.end in sealed:
            raise InvalidRequest(f"range {one.id} is being merged; try again when that is over")
    return left, right


def begun(view: ClusterView, command: BeginMerge) -> ClusterView:
    """The view with a sealed range.

    Raises:
        InvalidRequest: the ranges can't merge now, or aren't those that the submitter has checked.
    """
    left, right = mergeable(view, command.range)
    if max(left.since, right.since) > command.checked or {*left.nodes} != {*right.nodes}:
        raise _changed_meanwhile(right.id)
    epoch = view.epoch + 1
    both = {left.id: changed(left, since=epoch), right.id: changed(right, since=epoch, sealed=epoch)}
    return replace(view, ranges=MappingProxyType({**view.ranges, **both}))


def finished(view: ClusterView, command: FinishMerge) -> ClusterView:
    """The view in which the left range has absorbed the sealed one.

    Raises:
        InvalidRequest: the merge was cancelled, or one of the ranges was split, moved or forced.
    """
    left, right = neighbours(view, command.range)
    if (
        not left.since == right.since == right.sealed == command.sealed
        or (left.generation, right.generation) != command.generations
        or max(left.forced, right.forced) > command.sealed
        or {*left.nodes} != {*right.nodes}
        or left.target_replicas
        or right.target_replicas
    ):
        raise _changed_meanwhile(right.id)
    ranges = {**view.ranges, left.id: left.merged_with(right, view.epoch + 1)}
    del ranges[right.id]
    return replace(view, ranges=MappingProxyType(ranges))


def cancelled(view: ClusterView, command: CancelMerge) -> ClusterView:
    """The view in which a sealed range serves again; unchanged if that merge has ended."""
    found = view.ranges.get(command.range)
    if found is None or found.sealed != command.sealed:
        return view
    return replace(view, ranges=MappingProxyType({**view.ranges, found.id: changed(found, sealed=0)}))


def _changed_meanwhile(number: int) -> InvalidRequest:
    return InvalidRequest(f"range {number} or the range before it has changed during the merge; try again")
