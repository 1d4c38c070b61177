"""Fits the ``leaders`` and ``spans`` of a restored keyspace to the data centres of the cluster that gets it."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from msgspec import structs

from ourodb.cql.schema.keyspaces import centers_with_replicas
from ourodb.cql.schema.model import Keyspace, Replication
from ourodb.errors import InvalidRequest


def located(
    keyspace: Keyspace, centers: Collection[str], *, may_relocate: bool
) -> tuple[Keyspace, list[str]]:
    """The keyspace without what this cluster can't obey, and a warning for each such part.

    Args:
        keyspace: with the replication that it gets here.
        may_relocate: the operator gave that replication, so it may replace that of a span.
    Raises:
        InvalidRequest: a span needs a data centre that the cluster lacks.
    """
    warnings = []

    def possible(owner: str, leaders: tuple[str, ...], replication: Replication) -> tuple[str, ...]:
        held = centers_with_replicas(replication)
        if lost := [center for center in leaders if center not in held]:
            warnings.append(
                f"{owner} no longer prefers leaders in {', '.join(lost)}: its replication names none there"
            )
        return tuple(center for center in leaders if center in held)

    leaders = possible(f"keyspace {keyspace.name}", keyspace.leaders, keyspace.replication)
    spans = []
    for span in keyspace.spans:
        owner, kept = f"keyspace {keyspace.name}: the span {span}", span
        if unknown := [center for center, _ in span.replicas if center not in centers]:
            lack = f"{owner} has replicas in {', '.join(unknown)}, where this cluster has no nodes"
            if not may_relocate:
                raise InvalidRequest(f"{lack}; with --replication it gets the keyspace's replicas instead")
            warnings.append(f"{lack}; it gets the keyspace's replicas")
            kept = structs.replace(span, replicas=())
        kept = structs.replace(
            kept, leaders=possible(owner, kept.leaders, kept.replication or keyspace.replication)
        )
        if kept.replicas or kept.leaders:
            spans.append(kept)
    return replace(keyspace, leaders=leaders, spans=tuple(spans)), warnings
