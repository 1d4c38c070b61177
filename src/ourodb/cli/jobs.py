"""The hidden commands that run as jobs (``backup.jobs``): each reads a request, and prints lines of JSON."""

import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import typer

from ourodb.cli.admin import beside
from ourodb.client.admin import AdminError
from ourodb.client.credentials import current
from ourodb.errors import OuroError, StoreDamaged

T = TypeVar("T")


def backup_job(folder: Path) -> None:
    """Hash and upload a node's copy."""
    from ourodb.backup.runner.upload_job import Request, run_job

    with _job(Request) as request:
        run_job(folder, request, _print)


def backup_probe() -> None:
    """Try the target of a schedule, or of a future standby."""
    from ourodb.backup.runner.probes import Probe, take_step
    from ourodb.cli.backup.keys import identities_of

    with _job(Probe) as probe:
        take_step(probe, identities_of([probe.key_file] if probe.key_file else None))


def backup_scheduled() -> None:
    """Take a scheduled backup; the leader of the metadata log runs this."""
    from ourodb.backup.clients import connect
    from ourodb.backup.runner.runner import Runner
    from ourodb.backup.targets.target import Target
    from ourodb.cli.backup.reports import last_copies
    from ourodb.cluster.metadata.backups import Schedule

    with _job(dict[str, Any]) as request:
        current.key, schedule = request["key"], msgspec.convert(request["schedule"], Schedule)
        target, client = Target(schedule.target), connect([request["admin"]])
        runner = Runner(
            client,
            target,
            schedule.keep_s,
            schedule.without,
            schedule.rate,
            run=request["run"],
            recipients=schedule.recipients,
            continues=schedule.last_us > 0,
        )
        outcome = runner.take()
        _print({"warnings": [*outcome.warnings, *(last_copies(outcome.pruned) if outcome.pruned else ())]})


def backup_archiver() -> None:
    """Write the change log's segments; the node with the lowest seat runs this."""
    from ourodb.backup.clients import connect, lineage_of
    from ourodb.backup.log.archiver import Archiver, Request
    from ourodb.backup.targets.ownership import Lineage
    from ourodb.postgres.change_source import ChangeSource

    with _job(dict[str, Any]) as job:
        current.key, request = job["key"], msgspec.convert(job["request"], Request)

        def lineage() -> Lineage | None:
            # Commits go on for a while without the metadata log's majority, and so must the change log.
            try:
                return lineage_of(connect([job["admin"]]))
            except AdminError:
                return None

        Archiver(request, partial(ChangeSource, Path(job["socket"]), job["seat"]), lineage, _print).run()


def backup_claims() -> None:
    """Find out whether a standby has taken the target over."""
    from ourodb.backup.log.claim_check import Request, is_claimed

    with _job(Request) as request:
        _print({"is_claimed": is_claimed(request)})


def standby_replayer() -> None:
    """Replay the primary's change log; in a standby cluster, the node with the lowest seat runs this."""
    from ourodb.backup.standby.replayer import Replayer, Request
    from ourodb.cli.backup.keys import identities_of
    from ourodb.client.key_client import KeyClient
    from ourodb.postgres.folder import FORMAT
    from ourodb.replication.kv.messages.protocol import REPLAYER

    with _job(dict[str, Any]) as job:
        current.key, request = job["key"], msgspec.convert(job["request"], Request)
        identities = identities_of([key_file] if (key_file := request.standby.key_file) else None)
        connect = partial(KeyClient, Path(job["socket"]), job["seat"], REPLAYER)
        replayer = Replayer(request, connect, _print, FORMAT, identities)
        signal.signal(signal.SIGTERM, lambda number, frame: replayer.stop())
        replayer.run()


def snapshot_check(folder: Path) -> None:
    """Finish a new snapshot's store, and look for damage in it."""
    from ourodb.backup.snapshot import finish_store

    with _job(object):
        finish_store(folder)


def standby_promotion() -> None:
    """Promote a standby cluster; the node with the lowest seat runs this."""
    from ourodb.backup.standby import replayer
    from ourodb.backup.standby.promotion import Promoter, Request
    from ourodb.backup.targets.target import Target
    from ourodb.cli.backup.keys import identities_of
    from ourodb.client.key_client import KeyClient
    from ourodb.postgres.folder import FORMAT
    from ourodb.replication.kv.messages.protocol import REPLAYER

    with _job(dict[str, Any]) as job:
        request = msgspec.convert(job["request"], Request)
        standby = request.standby
        try:
            identities = identities_of([standby.key_file] if standby.key_file else None)
        except OuroError:
            # What has been replayed needs no key.
            if not request.promotion.is_forced:
                raise
            identities = None
        connect = partial(KeyClient, Path(job["socket"]), job["seat"], REPLAYER)
        replay = replayer.Request(standby, job["scratch"])
        promoter = Promoter(
            request,
            Target(standby.target, identities),
            lambda report: replayer.Replayer(replay, connect, report, FORMAT, identities),
            _print,
        )
        _print(promoter.run())


def restore_job() -> None:
    """Load the rows that a node misses of a restore."""
    from ourodb.backup.load.loader import Request, run_job

    with _job(Request) as request:
        current.key = request.key
        if not request.key:
            beside(request.data)
        run_job(request, lambda sent: _print({"bytes": sent}))


JOBS = (
    backup_job,
    backup_probe,
    backup_scheduled,
    backup_archiver,
    backup_claims,
    standby_replayer,
    standby_promotion,
    snapshot_check,
    restore_job,
)


@contextmanager
def _job(kind: type[T]) -> Iterator[T]:
    """Give the block its request. If it fails, print the error, and exit with 1."""
    from ourodb.backup.targets.target import TargetError

    try:
        yield msgspec.json.decode(sys.stdin.buffer.read(), type=kind)
    except (OuroError, AdminError, OSError, msgspec.MsgspecError) as error:
        is_damage, is_final = isinstance(error, StoreDamaged), isinstance(error, TargetError)
        _print({"error": str(error), "is_damage": is_damage, "is_final": is_final})
        raise typer.Exit(1) from None


def _print(line: object) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(line) + b"\n")
    sys.stdout.buffer.flush()
