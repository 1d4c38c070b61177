"""The history of the schema: what the keyspaces with leaders were at each moment of their retention.

A restore as of a moment takes the tables that a keyspace had then, and reads their rows as of then. Nodes keep the rows
of the incarnations that the history names (``replication.ranges.replica.truncated``). All of it exists only from
RELEASE_3 on.

A change has its submitter's time, or a later one: the times of a keyspace ascend in the order of the log. A range's
leader stamps all writes later than the last change that it knows of, and it knows of the change that made a table
before it writes to it. A transaction commits no earlier than its parts were stamped. So at no moment has a transaction
committed whose table is still to be made. A write to a truncated or dropped table may be stamped after that change;
then it is gone at every moment, as it is in the present.

A history begins with its keyspace, or when the cluster reaches RELEASE_3, and ends with its keyspace. The log has no
clock, so old versions go when a command brings a time.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from operator import attrgetter
from types import MappingProxyType

from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.cluster.metadata import rule_levels
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.difference import changed
from ourodb.cql.schema.model import GLOBAL, Keyspace, Schema, Table, copy_of
from ourodb.cql.schema.versions import History, former_part, undone, version_of


def retention_s(view: ClusterView, keyspace: Keyspace) -> int:
    """For how long nodes keep the past of a keyspace with leaders: long enough that one backup may fail."""
    schedule = view.backups.schedule
    if schedule is None or keyspace.name in schedule.without:
        return keyspace.history_seconds
    return max(keyspace.history_seconds, 2 * schedule.every_s)


def known_since_us(view: ClusterView, name: str) -> int | None:
    """The earliest moment at which a keyspace is known; None: it has no history, so only its present is."""
    history = view.histories.get(name)
    return None if history is None else history.since_us


def keyspace_at(view: ClusterView, name: str, at_us: int) -> Keyspace | None:
    """A keyspace with the objects and incarnations that it had at a moment; None if its history doesn't reach it."""
    history = view.histories.get(name)
    if history is None or at_us < history.since_us:
        return None
    return undone(view.schema.keyspaces[name], history.after(at_us))


def kept_tables(view: ClusterView, name: str, after_us: int = 0) -> list[Table]:
    """The incarnations of a keyspace that ended after a moment, each with its last definition; oldest first."""
    history = view.histories.get(name)
    tables = []
    for version in () if history is None else history.after(after_us):
        if version.gone:
            former = former_part(view.schema.keyspaces[name], version).tables
            tables += [former[gone.table] for gone in version.gone]
    return tables


def recorded(before: ClusterView, after: ClusterView, at_us: int) -> ClusterView:
    """Return the view after a command, with the histories up to date.

    Args:
        at_us: the command's time; 0: it has none. If it changes a keyspace nevertheless, that one's history ends.
    """
    if not after.supports(rule_levels.SCHEMA_HISTORY) or (not at_us and after.schema is before.schema):
        return after
    # A backup under way needs the versions since its moment, however long it takes.
    now_us = at_us if after.backups.run is None else min(at_us, after.backups.run.began_us)
    timeline = after.timeline
    stamp_us = at_us and timeline.timestamp_at(at_us)
    keyspaces = after.schema.keyspaces
    gone, come, _, _ = changed(before.schema, after.schema)
    histories = copy_of(before.histories)
    for keyspace in gone:
        histories.pop(keyspace.name, None)
    for keyspace in (*come, *_due(after.schema, before.histories, timeline.timestamp_at(now_us))):
        name = keyspace.name
        history = _followed(before, keyspace, stamp_us) if keyspace.has_leaders else None
        if history is not None:
            # A retention that is raised brings nothing back.
            former = before.schema.keyspaces.get(name, keyspace)
            kept_s = min(retention_s(before, former), retention_s(after, keyspace))
            needed = history.after(timeline.timestamp_ago(now_us, kept_s * MICROS))
            histories[name] = history.without(len(history.versions) - len(needed))
    return replace(after, histories=_bounded(histories, keyspaces))


def _due(schema: Schema, histories: Mapping[str, History], now_us: int) -> list[Keyspace]:
    """The keyspaces with leaders that have no history, or one whose oldest version may be past the retention."""
    known = copy_of(histories)
    return [
        one
        for one in schema.keyspaces.values()
        if one.consistency == GLOBAL
        if (history := known.get(one.name)) is None
        or (history.versions and history.versions[0].until_us <= now_us - one.history_seconds * MICROS)
    ]


def _followed(before: ClusterView, keyspace: Keyspace, at_us: int) -> History | None:
    """A keyspace's history after a command."""
    former, history = before.schema.keyspaces.get(keyspace.name), before.histories.get(keyspace.name)
    if history is None:
        if not at_us:
            return None
        history = History(at_us, created_us=at_us if former is None else 0)
    if former is None or former is keyspace:
        return history
    version = version_of(former, keyspace, max(at_us, history.changed_us + 1))
    if version is None:
        return history
    return history.with_version(version) if at_us else None


def _bounded(histories: dict[str, History], names: Iterable[str]) -> Mapping[str, History]:
    """Shorten the largest histories until all fit, so that a busy keyspace doesn't cost the others theirs."""
    while sum(map(attrgetter("size"), histories.values())) > limits.SCHEMA_HISTORY_BYTES_MAX:
        name = max((name for name in names if name in histories), key=lambda name: histories[name].size)
        histories[name] = histories[name].without(1)
    return MappingProxyType(histories)
