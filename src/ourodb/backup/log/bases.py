"""Tells which timeline of the change log continues a backup. As in PostgreSQL, such a backup is a *base backup*."""

from __future__ import annotations

from typing import NamedTuple

from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.manifest import Backup
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.cql.schema.names import POSTGRES_KEYSPACE


class Base(NamedTuple):
    """What prunes and reports need to know of a backup.

    Attributes:
        timeline: empty if no change log continues it.
        is_whole: no object of it is known to be missing or damaged.
    """

    name: str
    timeline: str
    moment_us: int
    ended_us: int
    is_whole: bool


def base_of(backup: Backup, *, is_whole: bool) -> Base:
    return Base(backup.name, timeline_after(backup), backup.cut.moment_us, backup.ended_us, is_whole)


def timeline_after(backup: Backup) -> str:
    """The timeline that continues a backup; empty if it was taken in none, or lacks PostgreSQL's keyspace."""
    if backup.encryption is not None:
        return backup.encryption.timeline
    has_keyspace = any(
        span.keyspace == POSTGRES_KEYSPACE for copy in backup.cut.copies for span in copy.spans
    )
    return timeline_of(decode_view(backup.cut.view)) if has_keyspace else ""
