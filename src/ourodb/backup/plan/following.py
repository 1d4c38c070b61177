"""Decides, before a restore with ``--follow`` begins, whether a standby could go on from where that restore ends."""

from __future__ import annotations

from dataclasses import replace

from ourodb.backup.log import forks
from ourodb.backup.log.segments import Gap
from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.plan.options import RestoreError, RestoreOptions
from ourodb.backup.plan.search import RestorePoint, find
from ourodb.backup.targets.target import Target
from ourodb.cluster.metadata.restore_state import Follow
from ourodb.cluster.metadata.seat_rules import had_one_server
from ourodb.config import expanded
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import StoreDamaged


def find_to_follow(options: RestoreOptions, target: Target, warnings: list[str]) -> list[RestorePoint]:
    """As ``find`` and ``with_follow``. The remedy of a plain restore, an earlier moment, is none for a standby."""
    try:
        return with_follow(find(options, target, warnings), options, target)
    except StoreDamaged as error:
        if not options.follow:
            raise
        raise StoreDamaged(
            f"{error}. But no standby can pass a fault in the change log; for --follow, back the primary up anew"
        ) from error


def with_follow(found: list[RestorePoint], options: RestoreOptions, target: Target) -> list[RestorePoint]:
    """Add what ``--follow`` asks for to PostgreSQL's keyspace. Raises RestoreError."""
    if not options.follow:
        return found
    if all(one.choice.source != POSTGRES_KEYSPACE for one in found):
        raise RestoreError(
            "--follow replays only PostgreSQL's data, and this restore has none; the change log has no keyspaces of CQL"
        )
    return [
        replace(one, follow=_follow(one, options, target)) if one.choice.source == POSTGRES_KEYSPACE else one
        for one in found
    ]


def _follow(point: RestorePoint, options: RestoreOptions, target: Target) -> Follow:
    saved, log = point.saved, point.log
    timeline = timeline_of(saved.view) if log is None else log.head.timeline
    if not timeline:
        raise RestoreError(
            f"no change log continues backup {saved.backup.name}, so there is nothing to follow; add --continuous to"
            " the primary's schedule of backups, and wait for its next backup"
        )
    primary = saved.view if log is None else log.head
    # Only then does a change of the catalog have an entry, from which the standby's servers learn of it.
    if had_one_server(saved.view) if log is None else not log.head.all_serve:
        raise RestoreError(
            "only one node of the primary served PostgreSQL at that moment, and a standby cluster can't follow that;"
            " upgrade the primary, and try again after its next backup"
        )
    address = target.address if target.has_scheme else f"file://{target.address}"
    return Follow(address, timeline, _key_file(options), primary.mode_epoch)


def check_log_goes_on(target: Target, timeline: str, at_us: int) -> None:
    """Raises RestoreError or StoreError if a standby at this position would stop before the log's end."""
    try:
        forks.route(target, timeline, at_us)
        if ahead := forks.chain(target, timeline, at_us):
            timeline, at_us = ahead[-1].timeline, ahead[-1].at_us
        forks.check_goes_on(target, timeline, at_us)
    except (Gap, forks.Diverged) as error:
        cause = str(error) if isinstance(error, Gap) else "the primary's change log has begun anew since"
        raise RestoreError(
            f"a standby couldn't go on from that moment: {cause}; leave out --at and --backup, or wait for the"
            " primary's next backup"
        ) from error


def _key_file(options: RestoreOptions) -> str:
    paths = [expanded(name.removeprefix("@")).absolute() for name in options.identity_files]
    if len(paths) > 1 or not all(path.is_file() for path in paths):
        raise RestoreError(
            "with --follow, the nodes read the private keys themselves; put all keys into one regular file that has the"
            " same path on every node, and name it with one --identity"
        )
    return str(paths[0]) if paths else ""
