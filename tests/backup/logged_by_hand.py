"""Targets with backups and a change log, put together without a cluster. Times are hours after ``BEGAN_US``."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

from tests.backup.by_hand import DAY_US
from tests.cluster.metadata.changes import CLUSTER, begun
from xxhash import xxh3_128_hexdigest

from ourodb.backup.log import segments
from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.manifest import Backup, Copy, Cut, File, Span
from ourodb.backup.targets import publication, upload
from ourodb.backup.targets.encryption import Encryptor
from ourodb.backup.targets.target import Target
from ourodb.backup.targets.transfers import Meter
from ourodb.cluster.metadata import change_log
from ourodb.cluster.metadata.backups import Backups, ChangeLog, Schedule
from ourodb.cluster.metadata.commands import BeginTimeline
from ourodb.cluster.metadata.snapshot import encode_view
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE

HOUR_US = DAY_US // 24
BEGAN_US = 20_000 * DAY_US
"""2024-10-04."""


def at(hour: float) -> int:
    return BEGAN_US + round(hour * HOUR_US)


def in_timeline(number: int) -> ClusterView:
    """A cluster with PostgreSQL's keyspace and a continuous schedule. Each number gives another timeline."""
    view = begun()
    app = view.schema.keyspaces["app"]
    rows = replace(app.tables["t"], keyspace=POSTGRES_KEYSPACE, name=POSTGRES_TABLE)
    keyspace = replace(app, name=POSTGRES_KEYSPACE, tables={POSTGRES_TABLE: rows})
    schedule = Schedule("s3://bucket/prefix", 3600, since_us=at(0), log=ChangeLog((number, at(0))))
    view = replace(view, schema=view.schema.with_keyspace(keyspace), backups=Backups(schedule))
    return change_log.begun(view, BeginTimeline(change_log.derived_timeline(view), at(0), at(0)))


def put_backup(
    target: Target,
    view: ClusterView,
    hour: float,
    recipients: Sequence[str] = (),
    *,
    has_postgres: bool = True,
) -> Backup:
    """A backup with one object of its own, or none if it is encrypted."""
    name = publication.begin(target, "ab")
    files = [] if recipients else [File("f", len(name), xxh3_128_hexdigest(name.encode()))]
    files = upload.upload(target, name, upload.stock_of(target), files, lambda _: [name.encode()], Meter())
    copy = Copy(1, (Span(POSTGRES_KEYSPACE if has_postgres else "app"),), files=tuple(files))
    cut = Cut(CLUSTER, at(hour), encode_view(view), (copy,), () if has_postgres else (POSTGRES_KEYSPACE,))
    if recipients:
        publication.note_encrypted(target)
    return publication.publish(target, Backup(name, "", at(hour), cut), "", lambda: True, recipients)


def put_log(
    target: Target, view: ClusterView, hours: Sequence[float], recipients: Sequence[str] = ()
) -> None:
    """A segment between each two of these hours."""
    encryptor = Encryptor(recipients, CLUSTER) if recipients else None
    for after, until in pairwise(hours):
        segments.write(target, encryptor, segments.Head(timeline_of(view), at(after), at(until)), [b"a page"])


def segment_until(target: Target, view: ClusterView, hour: float) -> str:
    """The path of the segment that ends then."""
    return next(one.path for one in segments.listed(target, timeline_of(view)) if one.at_us == at(hour))


def logged(target: Target, view: ClusterView) -> tuple[float, float] | None:
    """The hours from which and to which a timeline has segments. Raises Gap if it lacks one between them."""
    listed = [*segments.listed(target, timeline_of(view))]
    if not listed:
        return None
    chain = segments.chain(target, timeline_of(view), listed[0].after_us)
    return (chain[0].after_us - BEGAN_US) / HOUR_US, (chain[-1].at_us - BEGAN_US) / HOUR_US
